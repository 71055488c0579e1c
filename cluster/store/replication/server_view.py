"""The replication engine's read-only view of the server and of its replicas' connections.

Every call returns the current value without blocking; the engine requests changes through effects (effects.py).
cluster.node implements these interfaces, and tests use fakes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

import attrs

from cluster.store.replication.history import ReplicationHistory

OPEN_SLOTS_FIELD: Final = b"cluster-slot-states"
NOTED_SLOTS_FIELD: Final = b"hashslot-open-slots"
"""The aux field used instead if the master replicates CLUSTER SETSLOT inside a PING. Replicas that ignore such a PING
also ignore this field, so they never open a slot that they would not close.
"""


class ReplicaSession(Protocol):
    """The connection of a replica, or of a client that may become one."""

    id: int
    address: str
    """``ip:port`` of the client, or the path of a Unix socket."""
    last_active_ms: int
    """The time at which the client last sent data."""

    def output_bytes(self) -> int:
        """Return the number of bytes that the kernel has not accepted yet."""

    @property
    def unsent(self) -> Sequence[bytes | memoryview]:
        """The pieces that contain these bytes."""


@attrs.frozen
class SaveInfo:
    """The position of a snapshot in the replication stream, as stored in its aux fields."""

    replid: str
    offset: int
    stream_database: int
    open_slots: str = ""
    """The slots that the shard imports or migrates at this position. Only snapshots for replicas have them."""
    open_slots_field: bytes = OPEN_SLOTS_FIELD
    has_missed_data: bool = False
    """True if the master has started without data, and has given up on a replica that may have had some."""
    failed_command: bytes = b""
    """The command before this position that has failed on the saving replica, if any."""


class ServerView(Protocol):
    """The rest of the server as replication sees it."""

    def synced_offset(self, applied_offset: int) -> int | None:
        """Return how much of the applied stream the append-only file has on disk; None without such a file."""

    def has_keys(self) -> bool:
        """Return True if any database has a key."""

    def history(self) -> ReplicationHistory:
        """Return the replication history of the data set."""

    def is_monitored(self) -> bool:
        """Return True if a Sentinel has subscribed to its channel on this server."""

    def writes_paused(self) -> bool:
        """Return True while clients are paused. The stream must not grow then."""

    def is_moving_keys(self) -> bool:
        """Return True while a MIGRATE has sent keys that it has yet to delete."""

    def is_master_unconfirmed(self) -> bool:
        """Return whether this replica of a cluster has data, and the bus has no sign of its master at that address."""

    def manual_failover_in_progress(self) -> bool:
        """Return True while a manual failover of the cluster stops this master's writes."""

    def child_is_active(self) -> bool:
        """Return True if a child process (snapshot, AOF rewrite) runs, or has ended and was not handled yet.

        At most one such child runs at a time.
        """

    def disk_snapshot_is_running(self) -> bool:
        """Return True if the child writes a snapshot file (for BGSAVE or for replicas)."""

    def stream_snapshot_is_running(self) -> bool:
        """Return True if the child sends a snapshot to replicas."""

    def describe_session(self, session: ReplicaSession) -> str:
        """Return the client's line in CLIENT LIST, for the log."""
