"""The base class of the checker's rules, with the events that a rule can hear."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.simulation.clients.connection import Reply
    from cluster.simulation.clients.items import Item, Value
    from cluster.simulation.machines.node import Node
    from cluster.simulation.machines.sentinel import Sentinel
    from cluster.simulation.system.network import Endpoint
    from cluster.simulation.world import World


class Rule:
    """One rule. It watches the world, and calls ``world.fail`` when it is broken.

    A rule reads the state of the machines, and never the script. So it holds for any script, and for tests.
    Only two rules act: exits.py repairs files and restarts servers, and indexes.py sends queries.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self._init_state()

    def _init_state(self) -> None:
        """Create the attributes in which the rule records what it has seen."""

    # -- processes --------------------------------------------------------------------------------------

    def before_start(self, node: Node) -> None:
        """Called when a process of a server or a Sentinel is about to start."""

    def started(self, node: Node) -> None:
        """Called when a server has loaded its files."""

    def after_iteration(self, node: Node) -> None:
        """Called when a server has run, and waits again."""

    def before_call(self, node: Node, is_fork: bool) -> None:
        """Called within an event-loop iteration of a started server, before it forks or uses a descriptor."""

    def dropped_data(self, node: Node) -> None:
        """Called when a replica has given up its data set for a full sync."""

    def synced(self, node: Node, is_full: bool) -> None:
        """Called when a replica has completed a sync, before it runs the first command of the stream."""

    def on_log(self, node: Node, text: str) -> None:
        """Called with each line of a server's log."""

    def on_sentinel_log(self, sentinel: Sentinel, text: str) -> None:
        """Called with each line of a Sentinel's log."""

    def ended(self, node: Node) -> None:
        """Called when a server's process has ended. Its memory can still be inspected."""

    def lost_power(self, node: Node) -> None:
        """Called at a power failure, after the process has ended."""

    # -- the network ------------------------------------------------------------------------------------

    def on_packet(self, sender: Node, receiver: Node, kind: int, packet: bytes) -> None:
        """Called with each cluster bus message that a node sends."""

    def on_data(self, end: Endpoint, data: bytes) -> None:
        """Called with all other bytes that a machine sends."""

    def requested(self, node: Node, command: str) -> None:
        """Called with each command that an operator sends from a node's own machine."""

    def request_refused(self, node: Node, command: str) -> None:
        """Called if the reply to such a command is an error."""

    # -- clients ----------------------------------------------------------------------------------------

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        """Called when a master acknowledges a write."""

    def committed(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        """Called when a member of a durable shard returns or acknowledges a value under the durability guarantee."""

    def confirmed(self, item: Item, node: Node, reply: Reply) -> None:
        """Called with the reply to the WAIT or WAITAOF that follows a write."""

    # -- time -------------------------------------------------------------------------------------------

    def poll(self) -> None:
        """Look at the world: every 50 ms, and before the network is repaired."""

    def why_not_converged(self) -> str:
        """Return why the world has not converged yet, beyond the reasons of convergence.py."""
        return ""

    def converged(self) -> None:
        """Called when the world has converged. The clients now read every item."""

    def at_rest(self) -> None:
        """Called after convergence, once the clients have read every item and are idle, and replicas are in sync."""
