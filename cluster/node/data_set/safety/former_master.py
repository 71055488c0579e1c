"""Checks whether a replica's former master is alive, and so still has the keys that the replica discards."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.node.data_set.evidence import Evidence

if TYPE_CHECKING:
    from cluster.node.server import Server

VALID_MS: Final = 600_000
"""The time for which the evidence is valid. The former master may fail while the new one does not answer."""
HELLO_MS: Final = 2500
"""The longest gap in the stream of a healthy master under Sentinel. Each Sentinel publishes every two seconds."""


class FormerMaster:
    """The master that one server has left last."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._evidence = Evidence.NONE
        self._left_ms = 0
        self._version: object = None

    def note_leaving(self) -> None:
        """Note the state of the present master, before this server follows another one."""
        if self._server.replication.state.master is not None:
            self._evidence, self._left_ms = self._of_linked_master(), clock.monotonic_ms()
            self._version = self._server.data.history_tracker.version

    def _of_linked_master(self) -> Evidence:
        """Return the evidence of a link that is up. The link to a lost machine stays up until ``repl-timeout``."""
        server, stream = self._server, self._server.replication.state
        if server.cluster is None:
            assert stream.master is not None
            # Without Sentinels, an idle master sends only its pings.
            ping_ms = 0 if server.replication.is_monitored() else server.settings.repl_ping_replica_period * 1000
            is_unresponsive = clock.monotonic_ms() - stream.master.last_interaction_ms > ping_ms + HELLO_MS
            return Evidence.NONE if is_unresponsive else Evidence.LINKED_MASTER
        living = {(node.ip, node.port): node for node in server.cluster.nodes.values() if not node.is_suspected}
        if (master := living.get((stream.master_host or "", stream.master_port))) is None:
            return Evidence.NONE
        # A master that has lost its last slot erases its keys too, and keeps them only if it saves its data.
        return Evidence.LIVING_MASTER if master.slot_count else Evidence.LINKED_MASTER

    def note_arrival(self) -> None:
        """Forget the former master, because the stream of another has begun.

        The former one may resync from that master.
        """
        self._evidence = Evidence.NONE

    def evidence(self) -> Evidence:
        """Return the evidence that the former master has the present data set."""
        is_current = self._version == self._server.data.history_tracker.version
        return self._evidence if is_current and clock.monotonic_ms() - self._left_ms < VALID_MS else Evidence.NONE
