"""The checks of a server's replicas, between two steps of its process.

Always      A server that is not in step with its own master accepts no replica: a replica of it would count as up to
            date, whatever the age of the data. A server that gets a new replication id or another data set disconnects
            its replicas, because only the answer to their next PSYNC tells them. history.py finds gaps in a stream.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.replication.replica import Replica, ReplicaState

if TYPE_CHECKING:
    from cluster.simulation.machines.server import SimulatedServer


class Streams:
    """The replicas of one server, each with the history that the server has named to it."""

    def __init__(self, server: SimulatedServer) -> None:
        self._server = server
        self._told: dict[Replica, tuple[str, int] | None] = {}
        self._was_in_step = True

    def check(self) -> None:
        """Check the replicas that are connected now."""
        server, replication = self._server, self._server.replication
        state, known = replication.state, self._told
        history, self._told = (state.replid, state.data_set_number), {}
        for replica in replication.feed.replicas:
            if replica.leaving:
                continue
            if replica not in known and not self._was_in_step and not state.serves_fresh_data:
                server.world.checker.fail(f"{server} accepts a replica while it is not in step with its own master")
            if known.get(replica) not in (None, history):
                server.world.checker.fail(f"{server} has another history or data set, and has not told its replica")
            self._told[replica] = None if replica.state is ReplicaState.WAIT_BGSAVE_START else history
        self._was_in_step = state.serves_fresh_data
