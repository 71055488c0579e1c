"""The FAILOVER command: a master passes its role to one of its replicas without losing a write.

This is the state machine of the command: pause writes, wait until a replica has all data, become its replica, and tell
it (PSYNC … FAILOVER) to become master.

During a failover (``state.failover`` is not NONE) writes are paused and REPLICAOF is refused. Writes resume at its
end, whatever the result. Unlike Redis, the master admits replicas while it waits for one, because it would wait
for ever for a target whose link has dropped.

See Redis 7.0 replication.c (failoverCommand, updateFailoverStatus, abortFailover).
"""

from __future__ import annotations

from cluster.store.replication.effects import Effect, Log, PauseWrites, ResumeWrites
from cluster.store.replication.feed import ReplicationFeed
from cluster.store.replication.replica import Replica, ReplicaState
from cluster.store.replication.role import Role
from cluster.store.replication.state import FailoverState, ReplicationState


class FailoverRefused(Exception):
    """FAILOVER cannot start. Its text is the error for the client."""


class CoordinatedFailover:
    def __init__(self, state: ReplicationState, feed: ReplicationFeed, role: Role, effects: list[Effect]) -> None:
        self._state = state
        self._feed = feed
        self._role = role
        self._effects = effects
        self._target: tuple[str, int] | None = None
        self._force = False

    def start(self, target: tuple[str, int] | None, timeout_ms: int, force: bool, now_ms: int) -> None:
        """Start a failover. ``timeout_ms`` 0 means no timeout. Raises FailoverRefused."""
        if self._state.failover is not FailoverState.NONE:
            raise FailoverRefused("FAILOVER already in progress.")
        if self._state.is_replica:
            raise FailoverRefused("FAILOVER is not valid when server is a replica.")
        if not self._feed.counted_replicas():
            raise FailoverRefused("FAILOVER requires connected replicas.")
        if force and (not timeout_ms or target is None):
            raise FailoverRefused("FAILOVER with force option requires both a timeout and target HOST and IP.")
        if target is None:
            self._log("FAILOVER requested to any replica.")
        else:
            replica = self._feed.find(*target)
            if replica is None:
                raise FailoverRefused("FAILOVER target HOST and PORT is not a replica.")
            if replica.state is not ReplicaState.ONLINE:
                raise FailoverRefused("FAILOVER target replica is not online.")
            self._log(f"FAILOVER requested to {target[0]}:{target[1]}.")
        self._target = target
        self._state.failover_deadline_ms = now_ms + timeout_ms if timeout_ms else None
        self._force = force
        self._state.failover = FailoverState.WAIT_FOR_SYNC
        self._effects.append(PauseWrites())

    def abort(self, reason: str, now_ms: int) -> None:
        """Stop the failover and remain master."""
        if self._state.failover is FailoverState.NONE:
            return
        to = f"{self._target[0]}:{self._target[1]}" if self._target else "any replica"
        self._log(f"FAILOVER to {to} aborted: {reason}")
        if self._state.failover is FailoverState.IN_PROGRESS:
            self._role.unset_master(now_ms)
        self.finish()

    def finish(self) -> None:
        """Reset the state at the end of a failover, successful or not."""
        self._target = None
        self._state.failover_deadline_ms = None
        self._force = False
        self._state.failover = FailoverState.NONE
        self._effects.append(ResumeWrites())

    def update(self, now_ms: int, *, is_moving_keys: bool) -> None:
        """Check the timeout, and continue if a replica has all data. Call this before each sleep and once a second."""
        if self._state.failover is not FailoverState.WAIT_FOR_SYNC:
            return
        deadline_ms = self._state.failover_deadline_ms
        if deadline_ms is not None and deadline_ms <= now_ms:
            if not self._force:
                self.abort("Replica never caught up before timeout", now_ms)
                return
            assert self._target is not None
            self._log(f"FAILOVER to {self._target[0]}:{self._target[1]} time out exceeded, failing over.")
            self._hand_over(self._target, now_ms)
            return
        candidates = self._candidates()
        if candidates and all(replica.incomplete_offset for replica in candidates):
            self.abort("A command of this master has failed on the replica", now_ms)  # It would never catch up.
            return
        offset = self._state.master_repl_offset
        online = (each for each in candidates if each.state is ReplicaState.ONLINE)
        replica = next((each for each in online if each.acknowledged_offset == offset), None)
        if replica is None or is_moving_keys:  # The replica would keep a key that MIGRATE has moved.
            return
        if self._target is None:
            self._target = (replica.host, replica.announced.listening_port)
        self._log(f"Failover target {self._target[0]}:{self._target[1]} is synced, failing over.")
        self._hand_over(self._target, now_ms)

    def _log(self, text: str) -> None:
        self._effects.append(Log("notice", text))

    def _candidates(self) -> list[Replica]:
        replicas = self._feed.counted_replicas() if self._target is None else [self._feed.find(*self._target)]
        return [replica for replica in replicas if replica is not None and not replica.leaving]

    def _hand_over(self, target: tuple[str, int], now_ms: int) -> None:
        self._state.failover = FailoverState.IN_PROGRESS
        self._role.set_master(*target, now_ms)
