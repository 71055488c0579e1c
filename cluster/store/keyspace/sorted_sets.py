"""Sorted set values: members and their scores.

One class implements both of Redis's encodings, "listpack" and "skiplist". The change is one-way and follows
zset-max-listpack-*.

Both encodings have the scores in a ranked table. No score is NaN. As in Redis, a score of -0 becomes 0 when a compact
set gets it, and stays -0 if it came in a listpack: old Redis versions wrote such scores.

Source: t_zset.c (zsetAdd, zsetConvert, zzlInsertAt), debug.c (xorObjectDigest). Units: limits in bytes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import ClassVar, Final, final

from cluster.base.native.members import RANKED_TABLE, RankedTable, in_order
from cluster.base.settings import Settings
from cluster.store.keyspace.digest import EMPTY_DIGEST, mix, xor
from cluster.store.keyspace.members import SMALL_MEMBERS, members_bytes

_ZSET_TYPE: Final = (3).to_bytes(4, "big")


@final
class SortedSetValue:
    """A sorted set. The command that removes its last member removes the key."""

    __slots__ = ("is_compact", "scores")

    type_name: ClassVar[bytes] = b"zset"

    def __init__(self, scores: RankedTable | None = None, is_compact: bool = True) -> None:
        self.scores = RANKED_TABLE() if scores is None else scores
        """The members with their scores, in order. Only :meth:`put` may add to it."""
        self.is_compact = is_compact

    @classmethod
    def of(
        cls, scores: Mapping[bytes, float] | RankedTable, settings: Settings, *, is_listpack: bool = False
    ) -> SortedSetValue:
        """Create a sorted set with these scores in the encoding that the settings require. A table is not copied.

        ``is_listpack``: the scores were read from a listpack, so that a compact set takes them as they are.
        """
        longest = settings.zset_max_listpack_value
        is_compact = len(scores) <= settings.zset_max_listpack_entries and all(len(name) <= longest for name in scores)
        keeps_scores = is_listpack or not is_compact
        if keeps_scores and isinstance(scores, RANKED_TABLE):
            return cls(scores, is_compact)
        table = RANKED_TABLE()
        for member, score in scores.items():
            table.set(member, score if keeps_scores else score + 0.0)
        return cls(table, is_compact)

    def put(self, member: bytes, score: float, settings: Settings) -> float | None:
        """Set the score of a member; return the score that it had, or None."""
        scores = self.scores
        before = scores.get(member)
        if before is None and self.is_compact:
            self.is_compact = (
                len(member) <= settings.zset_max_listpack_value and len(scores) < settings.zset_max_listpack_entries
            )
        if before is None or before != score:
            scores.set(member, score + 0.0 if self.is_compact else score)  # The sum replaces -0 by 0.
        return before

    def expand(self) -> None:
        """Convert a compact set to the other encoding."""
        self.is_compact = False

    def __len__(self) -> int:
        return len(self.scores)

    def __contains__(self, member: bytes) -> bool:
        return member in self.scores

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the members in ascending order of scores."""
        return (member for member, _score in in_order(self.scores))

    def scan(self, cursor: int, count: int) -> tuple[int, list[tuple[bytes, float]]]:
        """Return the next cursor and some members with their scores (ZSCAN). A small set is returned at once."""
        if self.is_compact or len(self.scores) <= SMALL_MEMBERS:
            return 0, list(in_order(self.scores))
        return self.scores.scan(cursor, count)

    # As any value: see CollectionValue ----------------------------------------------------------------------

    def encoding(self) -> bytes:
        return b"listpack" if self.is_compact else b"skiplist"

    def free_effort(self) -> int:
        return 1 if self.is_compact else len(self)

    def copy(self) -> SortedSetValue:
        return SortedSetValue(self.scores.copy(), self.is_compact)

    def mix_into_digest(self, digest: bytes) -> bytes:
        digest = mix(digest, _ZSET_TYPE)
        for member, score in self.scores.items():
            digest = xor(digest, mix(mix(EMPTY_DIGEST, member), b"%.17g" % score))
        return digest

    def memory_bytes(self, samples: int) -> int:
        return members_bytes(self.scores)
