"""The clients in WAIT, and the request for acknowledgements that feed.py sends for them."""

from __future__ import annotations

from cluster.store.replication.effects import (
    AnswerWait,
    Effect,
)
from cluster.store.replication.replica import Replica, ReplicaState


class AckWaiter:
    """A client that is blocked in WAIT. It gets its answer when enough replicas have acknowledged."""

    def __init__(self, session: object, offset: int, replicas: int) -> None:
        self.session = session
        """The client's session, which only the adapter uses."""
        self.offset = offset
        self.replicas = replicas
        self.request: list[bytes] | None = None
        """A request that the client runs in place of getting the answer."""


class Waits:
    """The clients that wait for the replicas of one feed."""

    def __init__(self, replicas: list[Replica], effects: list[Effect]) -> None:
        self._replicas = replicas
        self._effects = effects
        self.waiters: list[AckWaiter] = []
        self.requests_acks = False
        self.requests_syncs = False

    def replicas_acked(self, offset: int) -> int:
        """Return the number of online replicas that have acknowledged the stream up to ``offset``.

        Writes from before the first replica have the offset 0. Redis 7.0 counts a replica for them as soon as the
        snapshot is sent, which the replica may never load.
        """
        online = (each for each in self._replicas if each.state is ReplicaState.ONLINE and each.has_acknowledged)
        return sum(replica.acknowledged_offset >= offset and not replica.is_reader for replica in online)

    def request_acks(self) -> None:
        """Request an acknowledgement from all replicas before the next sleep; one request serves all callers."""
        self.requests_acks = True

    def request_syncs(self) -> None:
        """Like :meth:`request_acks`, and ask the replicas to sync their append-only files and acknowledge again."""
        self.requests_acks = self.requests_syncs = True

    def wait_for_acks(self, waiter: AckWaiter) -> None:
        self.waiters.append(waiter)
        self.request_acks()

    def stop_waiting(self, waiter: AckWaiter) -> None:
        if waiter in self.waiters:
            self.waiters.remove(waiter)

    def answer(self) -> None:
        """Answer the clients for which enough replicas have acknowledged."""
        for waiter in tuple(self.waiters):
            acked = self.replicas_acked(waiter.offset)
            if acked >= waiter.replicas:
                self.stop_waiting(waiter)
                self._effects.append(AnswerWait(waiter, acked))
