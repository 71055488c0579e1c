"""The blocking list commands (serveClientBlockedOnList in t_list.c).

They are replicated as LPOP, RPOP, LMOVE or RPOPLPUSH. In Redis 7.0, serving a blocked client does not count as a change
for snapshots, because the push that caused it already counts.
"""

from __future__ import annotations

from cluster.base.native.kernel import bulk, bulk_array
from cluster.commands.lists import PopMany, parse_side
from cluster.store.keyspace.lists import ListValue
from cluster.store.sessions.blocking import Pop, parse_seconds, pop_or_block
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session


class _PopOne(Pop):
    """The request of BLPOP and BRPOP."""

    def __init__(self, keys: list[bytes], left: bool) -> None:
        super().__init__("list", ListValue, keys)
        self._left = left

    def take(self, client: Session, key: bytes) -> tuple[bytes, list[bytes]] | None:
        elements = client.db.list_to_change(key)
        if not elements.exists():
            return None
        return bulk_array([key, elements.pop(self._left)]), [b"LPOP" if self._left else b"RPOP", key]


class _Move(Pop):
    """The blocking form of ``words``, the LMOVE or RPOPLPUSH that is replicated."""

    def __init__(self, words: list[bytes], from_left: bool, to_left: bool) -> None:
        super().__init__("list", ListValue, [words[1]], destination=words[2])
        self._words = words
        self._from_left = from_left
        self._to_left = to_left

    def take(self, client: Session, key: bytes) -> tuple[bytes, list[bytes]] | None:
        source = client.db.list_to_change(key)
        if not source.exists():
            return None
        return bulk(source.move(self._words[2], self._from_left, self._to_left)), self._words


@command("blpop")
def blpop(client: Session, argv: list[bytes]) -> bytes | None:
    return pop_or_block(client, _PopOne(argv[1:-1], left=True), parse_seconds(client, argv[-1]))


@command("brpop")
def brpop(client: Session, argv: list[bytes]) -> bytes | None:
    return pop_or_block(client, _PopOne(argv[1:-1], left=False), parse_seconds(client, argv[-1]))


@command("blmpop")
def blmpop(client: Session, argv: list[bytes]) -> bytes | None:
    return pop_or_block(client, PopMany(argv[2:]), parse_seconds(client, argv[1]))


@command("blmove")
def blmove(client: Session, argv: list[bytes]) -> bytes | None:
    move = _Move([b"LMOVE", *argv[1:5]], parse_side(argv[3]), parse_side(argv[4]))
    return pop_or_block(client, move, parse_seconds(client, argv[5]))


@command("brpoplpush")
def brpoplpush(client: Session, argv: list[bytes]) -> bytes | None:
    move = _Move([b"RPOPLPUSH", argv[1], argv[2]], from_left=False, to_left=True)
    return pop_or_block(client, move, parse_seconds(client, argv[3]))
