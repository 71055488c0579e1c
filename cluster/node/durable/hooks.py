"""The hooks that commands, persistence and shutdown call on ``server.shard``, with defaults for an ordinary shard."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base.errors import CommandError

if TYPE_CHECKING:
    from cluster.store.sessions.session import Session


class ShardHooks:
    """The hooks of an ordinary shard, and of a server without cluster mode."""

    def info(self) -> str:
        """Return the lines for CLUSTER INFO."""
        return ""

    def reason_to_wait(self) -> str | None:
        """Return why this node does not count for a majority, or None."""
        return None

    def voters(self) -> tuple[str, ...]:
        """Return the ids of the nodes of which a majority must store a change; none in an ordinary shard."""
        return ()

    def check_promise(self) -> None:
        """Raise CommandError if no client can ask for replies that wait for a majority."""
        raise CommandError(b"ERR CLIENT DURABLE needs durable-writes on-request or yes")

    def has_promised(self, client: Session) -> bool:
        """Return whether a client has asked for replies that wait for a majority."""
        return False

    def holds_reply(self, client: Session) -> bool:
        """Let the reply to a command wait for a majority. Return False if the shard has no such wait."""
        client.is_durable_once = False
        return False

    def holds_message(self, client: Session, channel: bytes, payload: bytes, *, is_sharded: bool) -> bool:
        """Take a message for other nodes if it must wait for the writes before it. Otherwise return False."""
        return False

    def config_was_set(self, client: Session, argv: list[bytes]) -> None:
        """Note a successful CONFIG SET."""

    def slots_were_set(self) -> None:
        """Record that a command has added or deleted slots."""

    def admits_backup(self, client: Session) -> bool:
        """Return whether a backup may begin now. Raises CommandError."""
        return True

    def backup_was_taken(self, client: Session) -> None:
        """Record that the next reply to the client vouches for the data of its backup."""

    def majority_heard_ms(self) -> int:
        """Return the time at which a majority of the shard has last answered this master, or 0."""
        return 0

    def takes_marker(self, text: bytes) -> bool:
        """Take a log marker of the master's stream, or a saved position of the append-only file at the start, or return
        False.
        """
        return False

    def drops_data_with_gap(self) -> bool:
        """Give up data and link if a failed command of the stream demands that. Otherwise return False."""
        return False

    def keeps_old_file(self) -> bool:
        """Return whether no new append-only file may replace the old one, because the data set has no position."""
        return False

    def outlives_disk_errors(self) -> bool:
        """Return whether the process goes on where a failing disk ends that of Redis."""
        return False

    def file_error(self) -> int:
        """Return the number of the error for which the append-only file is being replaced, or 0."""
        return 0

    def keeps_expired_keys(self) -> bool:
        """Return whether a master loads its expired keys, because it is no master before it is elected."""
        return False

    def base_saved_position(self) -> str:
        """Return the position for the base of an append-only file, or nothing."""
        return ""

    def snapshot_saved_position(self) -> str:
        """Return the position and the shard configuration for a snapshot, or nothing."""
        return ""

    def check_persistence(self) -> None:
        """Raise ConfigError if CONFIG SET must not change how and where the append-only file is written."""

    def file_begun(self) -> None:
        """Write the position into a new append-only file."""

    def file_loaded(self, *, ends_with_saved_position: bool) -> None:
        """Note the end of the append-only file that this process has loaded."""

    def snapshot_received(self, saved_position: str) -> None:
        """Take the position from the master's snapshot, directly after its load."""

    def snapshot_loaded(self, replid: str, offset: int, saved_position: bytes) -> None:
        """Note the history and the saved position of the snapshot with which this process starts."""

    def data_loaded(self) -> None:
        """Take the position of the loaded data. Call this before the bus starts."""

    def process_ends(self, *, with_cluster: bool) -> None:
        """Save the position of the files with which this process ends. Nothing is acknowledged afterwards."""
