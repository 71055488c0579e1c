"""The effects of replication: values that say what the server has to do. The adapter performs them.

Every input of the engine returns its effects. The adapter performs them at once and in order. That can cause another
input: after :class:`CloseReplica` the adapter calls ``session_closed``. The effects of this input come before the rest
of the first list. Only ``before_sleep`` must not be called meanwhile, because the stream would overtake itself.

See Redis 7.0 replication.c: its calls into networking.c, rdb.c and blocked.c.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Literal, TypeAlias, dataclass_transform

from cluster.store.replication.replica import RdbRequirement, Replica
from cluster.store.replication.server_view import SaveInfo

if TYPE_CHECKING:
    from cluster.store.replication.waits import AckWaiter

LogLevel = Literal["debug", "verbose", "notice", "warning"]


@dataclass_transform()
class Value:
    """The base of effects, whose annotations are their fields. They are equal if they have the same type and fields.

    Every node has these classes from its start. They take 60 kB of memory; as classes of attrs they would take 290 kB.
    The three that are created for writes and for WAIT have a faster constructor of their own.
    """

    __match_args__: ClassVar[tuple[str, ...]] = ()
    __hash__ = None  # type: ignore[assignment]

    def __init_subclass__(cls) -> None:
        cls.__match_args__ = tuple(cls.__annotations__)  # type: ignore[misc]

    def __init__(self, *values: object, **named: object) -> None:
        vars(self).update(zip(self.__match_args__, values, strict=False), **named)

    def __eq__(self, other: object) -> bool:
        names = self.__match_args__
        return type(other) is type(self) and all(getattr(self, name) == getattr(other, name) for name in names)

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in self.__match_args__)
        return f"{type(self).__name__}({fields})"


class Log(Value):
    """A line for the log, with Redis's text."""

    level: LogLevel
    text: str


# --- replicas --------------------------------------------------------------------------------------------------------


class SendStream(Value):
    """Send parts of the stream at once, before the replies of this event-loop iteration.

    The adapter then sends the parts that ``ReplicationFeed.next_parts`` returns, until it returns none.
    """

    parts: list[tuple[Replica, bytes]]

    def __init__(self, parts: list[tuple[Replica, bytes]]) -> None:
        self.parts = parts


class SendStreamSoon(Value):
    """Call ``before_sleep`` again soon, because a replica that is behind can get more of the stream."""


class SendToReplica(Value):
    """Queue bytes that are not part of the stream after the replica's earlier output."""

    replica: Replica
    data: bytes


class AttachReplica(Value):
    """Treat a connection as one of a replica from now on. ``session_closed`` gets this record at its end."""

    replica: Replica


class CloseReplica(Value):
    """Disconnect a replica: at once, or after everything was sent."""

    replica: Replica
    when_sent: bool = False


class DelaySmallPackets(Value):
    """Switch TCP_NODELAY off for a replica's connection (repl-disable-tcp-nodelay)."""

    replica: Replica


class AnswerWait(Value):
    """Answer a client that is blocked in WAIT with the number of replicas that have its writes."""

    waiter: AckWaiter
    replicas: int

    def __init__(self, waiter: AckWaiter, replicas: int) -> None:
        self.waiter = waiter
        self.replicas = replicas


class CollectEffects(Value):
    """Start or stop collecting the effects of commands for the stream."""

    is_wanted: bool


# --- snapshots -------------------------------------------------------------------------------------------------------


class StartSnapshot(Value):
    """Fork a child that makes a snapshot, and then call ``snapshot_started`` with this effect.

    The child writes ``dbfilename``. With ``is_streamed``, it sends the snapshot to the replicas instead, followed by an
    EOF mark.
    """

    info: SaveInfo
    replicas: tuple[Replica, ...]
    requirement: RdbRequirement
    is_streamed: bool


class SendSnapshotFile(Value):
    """Send the finished snapshot file to a replica, and then call ``file_sent``.

    If the file cannot be opened, the adapter logs that and disconnects the replica.
    """

    replica: Replica


class RemoveSnapshotFile(Value):
    """Delete ``dbfilename``, which exists only because replicas needed it."""


class KillSnapshotChild(Value):
    """Kill the child that writes a snapshot, because no replica waits for it any more."""


# --- the master and the role -----------------------------------------------------------------------------------------


class ConnectToMaster(Value):
    """Connect to the master at this address. A :class:`MasterConnection` decides what happens on the link."""

    host: str
    port: int


class DropMasterLink(Value):
    """Close the connection to the master in any state, and accept no more data from it."""


class SendToMaster(Value):
    """Send bytes over the established link. Without a link, there is nothing to do."""

    data: bytes

    def __init__(self, data: bytes) -> None:
        self.data = data


class RoleChanged(Value):
    """Note that ``state.is_replica`` or ``state.serves_fresh_data`` may have changed."""


class UnblockClients(Value):
    """Send -UNBLOCKED to blocked clients, because this server becomes a replica."""


class PauseWrites(Value):
    """Pause writes for a coordinated failover, until :class:`ResumeWrites`."""


class ResumeWrites(Value):
    """End the pause of :class:`PauseWrites`. Other pauses stay."""


Effect: TypeAlias = (
    Log
    | SendStream
    | SendStreamSoon
    | SendToReplica
    | AttachReplica
    | CloseReplica
    | DelaySmallPackets
    | AnswerWait
    | CollectEffects
    | StartSnapshot
    | SendSnapshotFile
    | RemoveSnapshotFile
    | KillSnapshotChild
    | ConnectToMaster
    | DropMasterLink
    | SendToMaster
    | RoleChanged
    | UnblockClients
    | PauseWrites
    | ResumeWrites
)
