"""The effects of replication: values that say what the server has to do. The adapter performs them.

Every input of the engine returns its effects. The adapter performs them at once and in order. That can cause another
input: after :class:`CloseReplica` the adapter calls ``session_closed``. The effects of this input come before the rest
of the first list. Only ``before_sleep`` must not be called meanwhile, because the stream would overtake itself.

See Redis 7.0 replication.c: its calls into networking.c, rdb.c and blocked.c.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, TypeAlias

from cluster.store.replication.replica import RdbRequirement, Replica
from cluster.store.replication.server_view import SaveInfo

if TYPE_CHECKING:
    from cluster.store.replication.waits import AckWaiter

LogLevel = Literal["debug", "verbose", "notice", "warning"]


class Value:
    """The base of effects. They are equal if they have the same type and fields.

    Every node has these classes from its start. They take 60 kB of memory; as classes of attrs they would take 290 kB.
    """

    __slots__: tuple[str, ...] = ()

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and all(getattr(self, name) == getattr(other, name) for name in self.__slots__)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in self.__slots__)})"


class Log(Value):
    """A line for the log, with Redis's text."""

    __slots__ = __match_args__ = ("level", "text")

    def __init__(self, level: LogLevel, text: str) -> None:
        self.level = level
        self.text = text


# --- replicas --------------------------------------------------------------------------------------------------------


class SendStream(Value):
    """Send parts of the stream at once, before the replies of this event-loop iteration.

    The adapter then sends the parts that ``ReplicationFeed.next_parts`` returns, until it returns none.
    """

    __slots__ = __match_args__ = ("parts",)

    def __init__(self, parts: list[tuple[Replica, bytes]]) -> None:
        self.parts = parts


class SendStreamSoon(Value):
    """Call ``before_sleep`` again soon, because a replica that is behind can get more of the stream."""

    __slots__ = ()


class SendToReplica(Value):
    """Queue bytes that are not part of the stream after the replica's earlier output."""

    __slots__ = __match_args__ = ("replica", "data")

    def __init__(self, replica: Replica, data: bytes) -> None:
        self.replica = replica
        self.data = data


class AttachReplica(Value):
    """Treat a connection as one of a replica from now on. ``session_closed`` gets this record at its end."""

    __slots__ = __match_args__ = ("replica",)

    def __init__(self, replica: Replica) -> None:
        self.replica = replica


class CloseReplica(Value):
    """Disconnect a replica: at once, or after everything was sent."""

    __slots__ = __match_args__ = ("replica", "when_sent")

    def __init__(self, replica: Replica, when_sent: bool = False) -> None:
        self.replica = replica
        self.when_sent = when_sent


class DelaySmallPackets(Value):
    """Switch TCP_NODELAY off for a replica's connection (repl-disable-tcp-nodelay)."""

    __slots__ = __match_args__ = ("replica",)

    def __init__(self, replica: Replica) -> None:
        self.replica = replica


class AnswerWait(Value):
    """Answer a client that is blocked in WAIT with the number of replicas that have its writes."""

    __slots__ = __match_args__ = ("waiter", "replicas")

    def __init__(self, waiter: AckWaiter, replicas: int) -> None:
        self.waiter = waiter
        self.replicas = replicas


class CollectEffects(Value):
    """Start or stop collecting the effects of commands for the stream."""

    __slots__ = __match_args__ = ("is_wanted",)

    def __init__(self, is_wanted: bool) -> None:
        self.is_wanted = is_wanted


# --- snapshots -------------------------------------------------------------------------------------------------------


class StartSnapshot(Value):
    """Fork a child that makes a snapshot, and then call ``snapshot_started`` with this effect.

    The child writes ``dbfilename``. With ``is_streamed``, it sends the snapshot to the replicas instead, followed by an
    EOF mark.
    """

    __slots__ = __match_args__ = ("info", "replicas", "requirement", "is_streamed")

    def __init__(
        self, info: SaveInfo, replicas: tuple[Replica, ...], requirement: RdbRequirement, is_streamed: bool
    ) -> None:
        self.info = info
        self.replicas = replicas
        self.requirement = requirement
        self.is_streamed = is_streamed


class SendSnapshotFile(Value):
    """Send the finished snapshot file to a replica, and then call ``file_sent``.

    If the file cannot be opened, the adapter logs that and disconnects the replica.
    """

    __slots__ = __match_args__ = ("replica",)

    def __init__(self, replica: Replica) -> None:
        self.replica = replica


class RemoveSnapshotFile(Value):
    """Delete ``dbfilename``, which exists only because replicas needed it."""

    __slots__ = ()


class KillSnapshotChild(Value):
    """Kill the child that writes a snapshot, because no replica waits for it any more."""

    __slots__ = ()


# --- the master and the role -----------------------------------------------------------------------------------------


class ConnectToMaster(Value):
    """Connect to the master at this address. A :class:`MasterConnection` decides what happens on the link."""

    __slots__ = __match_args__ = ("host", "port")

    def __init__(self, host: str, port: int) -> None:
        self.host = host
        self.port = port


class DropMasterLink(Value):
    """Close the connection to the master in any state, and accept no more data from it."""

    __slots__ = ()


class SendToMaster(Value):
    """Send bytes over the established link. Without a link, there is nothing to do."""

    __slots__ = __match_args__ = ("data",)

    def __init__(self, data: bytes) -> None:
        self.data = data


class RoleChanged(Value):
    """Note that ``state.is_replica`` or ``state.serves_fresh_data`` may have changed."""

    __slots__ = ()


class UnblockClients(Value):
    """Send -UNBLOCKED to blocked clients, because this server becomes a replica."""

    __slots__ = ()


class PauseWrites(Value):
    """Pause writes for a coordinated failover, until :class:`ResumeWrites`."""

    __slots__ = ()


class ResumeWrites(Value):
    """End the pause of :class:`PauseWrites`. Other pauses stay."""

    __slots__ = ()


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
