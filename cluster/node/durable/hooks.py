"""The hooks that commands, persistence and shutdown call on ``server.shard``, with defaults for an ordinary shard."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base.errors import CommandError

if TYPE_CHECKING:
    from cluster.store.sessions.session import Session


class ShardHooks:
    """The hooks of an ordinary shard, and of a server without cluster mode."""

    # Status reports and shared records ask these.

    def info(self) -> str:
        """Return the shard's lines for CLUSTER INFO and the metrics."""
        return ""

    def reason_to_wait(self) -> str | None:
        """Return why the readiness probe fails: this node does not count for a majority. Otherwise return None."""
        return None

    def voters(self) -> tuple[str, ...]:
        """Return the ids of the nodes of which a majority must store a shared record; none in an ordinary shard."""
        return ()

    def majority_heard_ms(self) -> int:
        """Return for the plain port when a majority of the shard has last answered this master, or 0."""
        return 0

    # Command handlers call these, to decide which replies and messages wait until a majority has the data.

    def check_client_durable(self) -> None:
        """Raise CommandError if the shard refuses CLIENT DURABLE."""
        raise CommandError(b"ERR CLIENT DURABLE needs durable-writes on-request or yes")

    def is_durable_client(self, client: Session) -> bool:
        """Return whether a client has asked for replies that wait for a majority."""
        return False

    def holds_reply(self, client: Session) -> bool:
        """Let the reply to the current command wait for a majority. Return False if the shard has no such wait."""
        client.is_durable_once = False
        return False

    def holds_message(self, client: Session, channel: bytes, payload: bytes, *, is_sharded: bool) -> bool:
        """Take a Pub/Sub message for other nodes if it must wait for the writes before it. Otherwise return False."""
        return False

    def config_was_set(self, client: Session, argv: list[bytes]) -> None:
        """Let the reply to a CONFIG SET that has changed ``durable-writes`` wait for all members."""

    def slots_were_set(self) -> None:
        """Announce that a command has added or deleted slots, and let a script that has sent it wait for a majority."""

    def admits_backup(self, client: Session) -> bool:
        """Return whether a backup may begin now, or must wait for an election. Raises CommandError."""
        return True

    def backup_was_taken(self, client: Session) -> None:
        """Let the client's next reply wait until a majority has the data of its backup."""

    # The link to the master calls these.

    def takes_marker(self, text: bytes) -> bool:
        """Take a log marker of the stream, or at the start a saved position of the AOF. Otherwise return False."""
        return False

    def drops_data_with_gap(self) -> bool:
        """Give up data and link if a command of the stream has failed. Return False if the replica goes on."""
        return False

    def snapshot_received(self, saved_position: str) -> None:
        """Take the position from the master's snapshot, directly after its load."""

    # Persistence calls these. A member's files record its position in the shard's log.

    def check_persistence(self) -> None:
        """Raise ConfigError if CONFIG SET must not change how and where the AOF is written."""

    def aof_begun(self) -> None:
        """Write the position into a new AOF."""

    def base_saved_position(self) -> str:
        """Return the position for the base of an AOF, or nothing."""
        return ""

    def snapshot_saved_position(self) -> str:
        """Return the position and the shard configuration for a snapshot, or nothing."""
        return ""

    def keeps_old_file(self) -> bool:
        """Return whether no rewrite may replace the AOF, because the data set has no position."""
        return False

    def outlives_disk_errors(self) -> bool:
        """Return whether the process goes on where a failing disk ends that of Redis."""
        return False

    def file_error(self) -> int:
        """Return the errno for which the AOF is being replaced, or 0. Writes are refused meanwhile."""
        return 0

    # The start and the shutdown call these, in this order.

    def keeps_expired_keys(self) -> bool:
        """Return whether a master loads its expired keys, because it is no master before it is elected."""
        return False

    def snapshot_loaded(self, replid: str, offset: int, saved_position: bytes) -> None:
        """Note the history and the saved position of the snapshot with which this process starts."""

    def aof_loaded(self, *, ends_with_saved_position: bool) -> None:
        """Note whether the loaded data is exactly that of the last saved position, or has later writes."""

    def data_loaded(self) -> None:
        """Take the position of the loaded data, before the bus starts."""

    def process_ends(self, *, with_cluster: bool) -> None:
        """Save the position of the files with which this process ends. Nothing is acknowledged afterwards."""
