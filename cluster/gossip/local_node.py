"""The read-only interface through which the cluster engine queries its own node's replication state and keyspace.

Every method is cheap, has no side effects, and returns the current value.
"""

from __future__ import annotations

from typing import Protocol


class LocalNode(Protocol):
    """The rest of the node as the cluster engine sees it."""

    def replication_offset(self) -> int:
        """Return the replication offset in bytes: what a master has produced, or what a replica has processed."""

    def replication_history(self) -> str:
        """Return the text form of the data set's replication history. It is empty after a missed command."""

    def is_replicating(self) -> bool:
        """Return whether a master's address is set (``masterhost``), even if the link to it is down."""

    def master_link_age_ms(self, now_ms: int) -> int:
        """Return how old a replica's data may be.

        While the link to the master is up, this is the time since the master's last message, otherwise the time since
        the link went down. It is ``FOREVER_MS`` if there never was a link.
        """

    def master_link_lost_ms(self) -> int:
        """Return the time at which the link to the master went down; 0 while it is up, and if there never was one."""

    def replicas_heard_since(self, since_ms: int) -> int:
        """Return the number of replicas that receive the stream and have acknowledged it since this time."""

    def whole_stream_run_id(self) -> int | None:
        """Return the run id of the master's ended process, if this replica has proof that it has all its writes."""

    def is_in_sync(self) -> bool:
        """Return whether the link to the current master is up and its first synchronisation is done.

        Asked of replicas only.
        """

    def has_missed_command(self) -> bool:
        """Return whether a command of the master has failed on this data set. Asked of replicas only."""

    def has_synchronised(self) -> bool:
        """Return whether a synchronisation with the current master has finished, even if the link is down now."""

    def was_in_full_sync(self, at_ms: int) -> bool:
        """Return whether the last completed full sync, including its load, was under way at this time."""

    def has_complete_data(self, now_ms: int) -> bool:
        """Return whether the data set is complete. Asked of replicas only.

        It is not complete while a snapshot is loaded, after a load that was broken off, and before the first
        synchronisation of a replica that found no data on its disk.
        """

    def needed_memory_bytes(self) -> int:
        """Return the ``maxmemory`` that another node needs to replace this one without evicting keys."""

    def keys_in_slot(self, slot: int) -> int:
        """Return the number of keys that database 0 holds in ``slot``."""

    def is_database_empty(self) -> bool:
        """Return whether database 0 holds no key."""

    def slots_under_way(self) -> int:
        """Return a bit for each slot from which a MIGRATE has sent keys that it has not deleted yet."""

    def has_unreplicated_writes(self) -> bool:
        """Return whether a MIGRATE or a busy script will still add to the stream, even though writes are paused."""

    def populated_slots(self) -> list[int]:
        """Return the slots of database 0 that hold a key, ascending. Asked once, after loading."""
