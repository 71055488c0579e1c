"""The kind of a shard: ordinary or durable.

Callers read ``is_durable``. Two of its consequences have names of their own, because many callers outside
cluster/extensions/durability/ rest on them.
"""

from typing import Final, NamedTuple


class ShardRules(NamedTuple):
    """The rules of one kind of shard."""

    is_durable: bool
    """The shard has durable writes. Its members elect their master, and a majority of them commits each write."""
    can_lose_data: bool
    """A master with less data can replace one with more. The guards for risks, empty masters and backups apply."""
    commits_slots: bool
    """The shard's own log has its slots, also the open ones. It gains and loses a slot only by a committed entry."""


ORDINARY: Final = ShardRules(is_durable=False, can_lose_data=True, commits_slots=False)
DURABLE: Final = ShardRules(is_durable=True, can_lose_data=False, commits_slots=True)
