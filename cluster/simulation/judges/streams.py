"""The checks of replication streams, which a simulated server makes for each of its replicas.

Always      A server that is not in step with its own master accepts no replica: a replica of it would count as up to
            date, whatever the age of the data. The stream begins with the byte that +FULLRESYNC or +CONTINUE has named,
            and continues without a gap. An online replica has been sent all of it before the server sleeps. A server
            that gets a new replication id or another data set disconnects its replicas first, because only the answer
            to their next PSYNC tells them.
Failure     AssertionError, see checker.py.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs

from cluster.replication.replica import Replica, ReplicaState

if TYPE_CHECKING:
    from cluster.simulation.machines.replication import ReplicaConnection
    from cluster.simulation.machines.server import SimulatedServer


@attrs.define
class StreamPosition:
    """The position in a history from which a replica continues, according to the replies that it got."""

    replid: str = ""
    next_offset: int = 0
    """The offset of the next byte that the replica expects."""

    def note_reply(self, reply: bytes, requested_offset: int) -> None:
        """Take the position from a reply to PSYNC."""
        match reply.split():
            case [b"+CONTINUE", replid]:
                self.replid, self.next_offset = replid.decode(), requested_offset
            case [b"+FULLRESYNC", replid, offset]:
                self.replid, self.next_offset = replid.decode(), int(offset) + 1


def check_admission(server: SimulatedServer) -> None:
    """Check that ``server`` may accept a replica now."""
    state = server.replication.state
    if state.is_replica and not state.link_up:
        server.world.checker.fail(f"{server} accepts a replica while it is not in step with its own master")


def check_stream(server: SimulatedServer, connection: ReplicaConnection, replica: Replica, data: bytes) -> None:
    """Check that ``data`` continues the stream of a replica, and note it as sent."""
    position = connection.position
    assert replica.cursor is not None
    first = replica.cursor - len(data)
    if first != position.next_offset:
        server.world.checker.fail(f"{server} sends byte {first} to a replica that expects byte {position.next_offset}")
    position.next_offset = replica.cursor


def check_replicas(server: SimulatedServer) -> None:
    """Check that the connected replicas know the history of ``server``, and have been sent all of its stream."""
    feed, state = server.replication.feed, server.replication.state
    for connection in server.replica_connections():
        replica = connection.replica
        if replica is None or replica.leaving or replica.state is ReplicaState.WAIT_BGSAVE_START:
            continue
        if connection.position.replid != state.replid:
            server.world.checker.fail(f"{server} has a new replication id, and has not told its replica")
        if replica.state is not ReplicaState.ONLINE or replica.start_stream_on_ack or feed.backlog is None:
            continue
        if replica.cursor != feed.backlog.next_offset:
            server.world.checker.fail(f"{server} has no byte {replica.cursor} for its replica, which waits for it")


def check_replacement(server: SimulatedServer) -> None:
    """Check that no replica keeps the data that ``server`` is about to replace."""
    if any(replica is not None and not replica.leaving for replica in map(_replica_of, server.replica_connections())):
        server.world.checker.fail(f"{server} replaces its data, and leaves the old data to its replica")


def _replica_of(connection: ReplicaConnection) -> Replica | None:
    return connection.replica
