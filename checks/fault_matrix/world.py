"""A simulated cluster without the simulator's invariant checker, which knows the design and allows its limits."""

from __future__ import annotations

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import LOOPBACK, Endpoint
from cluster.simulation.world import World

_FOREVER_MS = 10**8


class BareWorld(World):
    """Machines and a network. Nothing restarts a process that has exited."""

    checker_class = Rule  # type: ignore[assignment]  # The base class ignores all events.
    crash_timeout_ms = -1  # The server's default.

    def ask(self, node: Node, *words: Word, timeout_ms: int) -> Reply:
        """Send a command from the node's own machine. Return the reply, or None after the timeout."""
        replies: list[Reply] = []
        connection = Connection(node, PORT)
        connection.send([list(words)], replies.extend)
        node.process.run_now()
        if not replies:
            self.scheduler.run_until(self.now_ms + timeout_ms, lambda: bool(replies))
        connection.close()
        return replies[0] if replies else None

    def add_firewall(self, node: Node, ports: tuple[int, ...], *, is_outgoing: bool, refuses: bool) -> None:
        """Block the connections to these ports that the node opens, or that it accepts, including established ones."""
        network, connect = self.network, self.network.connect
        sink = Host(network, "sink", "10.8.0.1")
        sink.is_powered = refuses  # It has no listener, so it refuses connections, or drops them while it is off.

        def is_blocked(end: Endpoint, ip: str, port: int) -> bool:
            return port in ports and ip != LOOPBACK and (end.host is node if is_outgoing else ip == node.ip)

        def filtered_connect(end: Endpoint, ip: str, port: int) -> None:
            connect(end, sink.ip if is_blocked(end, ip, port) else ip, port)

        network.connect = filtered_connect  # type: ignore[method-assign]
        for end in [end for host in self.nodes for end in host.endpoints]:
            if end.is_outbound and end.peer and is_blocked(end, end.peer.host.ip, end.port):
                if refuses:
                    network.reset(end)
                else:
                    end.late_ms = end.peer.late_ms = _FOREVER_MS
