"""A fake server for tests of replication: sessions, facts that the test sets, and a shell that notes the effects."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from random import Random
from typing import assert_never

import attrs

from cluster.base.settings import Settings
from cluster.base.unexpected_exceptions import ReportException, reraise
from cluster.store.replication.effects import (
    AnswerWait,
    AttachReplica,
    CloseReplica,
    CollectEffects,
    ConnectToMaster,
    DelaySmallPackets,
    DropMasterLink,
    Effect,
    KillSnapshotChild,
    Log,
    PauseWrites,
    RemoveSnapshotFile,
    ResumeWrites,
    RoleChanged,
    SendSnapshotFile,
    SendStream,
    SendStreamSoon,
    SendToMaster,
    SendToReplica,
    StartSnapshot,
    UnblockClients,
)
from cluster.store.replication.history import ReplicationHistory
from cluster.store.replication.manager import Replication
from cluster.store.replication.replica import Announcement, Capability, Replica, ReplicaState
from cluster.store.replication.server_view import ReplicaSession

BOTH = Capability.EOF | Capability.PSYNC2


@attrs.define(eq=False)
class FakeSession:
    """A fake connection. While ``stuck`` is set, it sends nothing."""

    id: int = 1
    address: str = "10.0.0.9:50000"
    last_active_ms: int = 0
    sent: bytearray = attrs.field(factory=bytearray)
    stuck: bool = False
    closed: bool = False
    unsent: list[bytes | memoryview] = attrs.field(factory=list)

    def push(self, data: bytes) -> None:
        self.sent += data
        if self.stuck:
            self.unsent.append(data)

    def output_bytes(self) -> int:
        return sum(map(len, self.unsent))

    def drain(self) -> None:
        self.unsent.clear()


@attrs.define(eq=False)
class FakeServerView:
    """A ServerView whose values the tests and the fake shell set."""

    child: str = ""
    """The kind of child: ``disk``, ``stream``, ``other``, or empty without a child."""
    paused: bool = False
    holding_still: bool = False
    keys_exist: bool = False
    has_sentinels: bool = False
    offset_on_disk: int | None = None
    doubts_master: bool = False

    def synced_offset(self, applied_offset: int) -> int | None:
        return self.offset_on_disk

    def has_keys(self) -> bool:
        return self.keys_exist

    def history(self) -> ReplicationHistory:
        return ReplicationHistory()

    def is_monitored(self) -> bool:
        return self.has_sentinels

    def writes_paused(self) -> bool:
        return self.paused

    def is_moving_keys(self) -> bool:
        return False

    def is_master_unconfirmed(self) -> bool:
        return self.doubts_master

    def manual_failover_in_progress(self) -> bool:
        return self.holding_still

    def child_is_active(self) -> bool:
        return bool(self.child)

    def disk_snapshot_is_running(self) -> bool:
        return self.child == "disk"

    def stream_snapshot_is_running(self) -> bool:
        return self.child == "stream"

    def describe_session(self, session: ReplicaSession) -> str:
        return f"id={session.id}"


@attrs.define(eq=False)
class World:
    """The replication of one server, with fake surroundings and a clock that the test sets."""

    settings: Settings = attrs.field(factory=Settings)
    server_view: FakeServerView = attrs.field(factory=FakeServerView)
    now_ms: int = 1_000_000
    replication: Replication = attrs.field(init=False)
    effects: list[Effect] = attrs.field(factory=list)
    """All effects that were performed, except those that :meth:`sleep` has on each event-loop iteration."""
    fork_fails: bool = False
    flush_wanted: bool = False
    report_exception: ReportException = reraise
    _session_ids: int = 0

    def __attrs_post_init__(self) -> None:
        self.replication = Replication(self.settings, self.server_view, Random(7), self.report_exception)

    # --- inputs --------------------------------------------------------------------------------------------------

    def input(self, step: Callable[..., object], *arguments: object, **options: object) -> list[Effect]:
        """Call a method of the engine, with the present time if it takes one. Perform its effects and return them."""
        if "now_ms" in inspect.signature(step).parameters:
            options["now_ms"] = self.now_ms
        returned = step(*arguments, **options)
        effects = [*(returned if isinstance(returned, list) else ()), *self.replication.take()]
        self.perform(effects)
        return effects

    def write(self, *words: bytes, database: int = 0) -> None:
        """Replicate a command."""
        self.replication.feed.feed([(database, list(words))])

    def sleep(self) -> list[Effect]:
        """Do the work before the event loop sleeps."""
        return self.input(self.replication.before_sleep)

    def seconds(self, count: int) -> None:
        """Advance the clock. Call the cron and the work before sleeping once a second."""
        for _ in range(count):
            self.now_ms += 1000
            self.input(self.replication.cron)

    def disconnect(self, replica: Replica) -> None:
        """End the connection of a replica."""
        session_of(replica).closed = True
        self.input(self.replication.session_closed, replica.session.id, replica)

    # --- effects -------------------------------------------------------------------------------------------------

    @property
    def texts(self) -> list[str]:
        """The logged lines."""
        return [effect.text for effect in self.effects if isinstance(effect, Log)]

    @property
    def orders(self) -> list[Effect]:
        """The effects that are no log lines."""
        return [effect for effect in self.effects if not isinstance(effect, Log)]

    @property
    def to_master(self) -> bytes:
        """All bytes for the master."""
        return b"".join(effect.data for effect in self.effects if isinstance(effect, SendToMaster))

    @property
    def snapshots(self) -> list[StartSnapshot]:
        """The ordered snapshots."""
        return [effect for effect in self.effects if isinstance(effect, StartSnapshot)]

    def perform(self, effects: Iterable[Effect]) -> None:
        """Perform effects as a server does, as far as the engine notices that."""
        for effect in effects:
            self.effects.append(effect)
            match effect:
                case SendStream(parts):
                    while parts:
                        for replica, data in parts:
                            session_of(replica).push(data)
                        parts = self.replication.feed.next_parts()
                case SendStreamSoon():
                    self.flush_wanted = True
                case SendToReplica(replica, data):
                    session_of(replica).push(data)
                case CloseReplica(replica, when_sent):
                    if not when_sent:
                        self.disconnect(replica)
                case StartSnapshot():
                    if not self.fork_fails:
                        self.server_view.child = "stream" if effect.is_streamed else "disk"
                    self.input(self.replication.snapshot_started, effect, not self.fork_fails)
                case KillSnapshotChild():
                    self.server_view.child = ""
                case PauseWrites():
                    self.server_view.paused = True
                case ResumeWrites():
                    self.server_view.paused = False
                case Log() | AttachReplica() | DelaySmallPackets() | AnswerWait() | CollectEffects():
                    pass
                case SendSnapshotFile() | RemoveSnapshotFile() | UnblockClients() | RoleChanged():
                    pass
                case ConnectToMaster() | DropMasterLink() | SendToMaster():
                    pass
                case _:
                    assert_never(effect)

    # --- replicas ------------------------------------------------------------------------------------------------

    def session(self) -> FakeSession:
        self._session_ids += 1
        return FakeSession(id=self._session_ids, last_active_ms=self.now_ms)

    def replica(
        self,
        state: ReplicaState = ReplicaState.ONLINE,
        port: int = 7001,
        capabilities: Capability = BOTH,
        **announced: object,
    ) -> Replica:
        """Return a replica that is not registered with the feed yet."""
        return Replica(
            session=self.session(),
            announced=Announcement(listening_port=port, capabilities=capabilities, **announced),  # type: ignore[arg-type]
            state=state,
            since_ms=self.now_ms,
            ack_ms=self.now_ms,
        )

    def online_replica(self, port: int = 7001) -> Replica:
        """Return a replica that is in sync."""
        replica = self.replica(port=port)
        feed = self.replication.feed
        if feed.backlog is None:
            feed.create_backlog()
        feed.settle()
        assert feed.backlog is not None
        replica.cursor = feed.backlog.next_offset
        feed.add(replica)
        self.perform(self.replication.take())
        return replica


def sent(replica: Replica) -> bytes:
    """Return all bytes sent to a replica."""
    return bytes(session_of(replica).sent)


def session_of(replica: Replica) -> FakeSession:
    session = replica.session
    assert isinstance(session, FakeSession)
    return session


def command(*words: bytes) -> bytes:
    """Return a command as it is in the stream."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
