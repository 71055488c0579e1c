"""The blocking sorted set commands (t_zset.c; serveClientsBlockedOnSortedSetKey in blocked.c).

They are replicated as ZPOPMIN and ZPOPMAX.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.commands.sorted_sets import PopRequest, checked_sorted_set, pop_members, pop_word
from cluster.keyspace.sorted_sets import SortedSetValue
from cluster.resp.encode import array, bulk
from cluster.sessions.blocking import KeyWaiter, may_block, parse_deadline
from cluster.sessions.registry import command
from cluster.sessions.session import Session

_Take = Callable[[bytes, SortedSetValue], tuple[bytes, list[bytes]]]
"""Function ``take(key, value)`` that removes members and returns the reply and the command to replicate."""


def _run(client: Session, keys: list[bytes], deadline_ms: int | None, take: _Take) -> bytes | None:
    """Take members from the first key that has any, or block the client."""
    db = client.db
    for key in keys:
        value = checked_sorted_set(db.lookup_for_write(key))
        if value is not None:
            reply, effect = take(key, value)
            client.propagated_commands = [effect]
            return reply
    if not may_block(client):
        return client.encoder.null_array

    def serve(key: bytes, _value: object) -> bytes:
        value = checked_sorted_set(db.lookup_for_write(key))
        assert value is not None
        reply, effect = take(key, value)
        db.keyspace.propagate(db.index, effect)
        return reply

    client.server.blocking.wait(
        KeyWaiter(client, db, "zset", tuple(dict.fromkeys(keys)), SortedSetValue, serve), deadline_ms
    )
    return None


def _pop(client: Session, argv: list[bytes], *, greatest: bool) -> bytes | None:
    def take(key: bytes, value: SortedSetValue) -> tuple[bytes, list[bytes]]:
        ((member, score),) = pop_members(client.db, key, value, 1, greatest=greatest)
        return array([bulk(key), bulk(member), client.encoder.double(score)]), [pop_word(greatest=greatest), key]

    return _run(client, argv[1:-1], parse_deadline(client, argv[-1]), take)


@command("bzpopmin")
def bzpopmin(client: Session, argv: list[bytes]) -> bytes | None:
    return _pop(client, argv, greatest=False)


@command("bzpopmax")
def bzpopmax(client: Session, argv: list[bytes]) -> bytes | None:
    return _pop(client, argv, greatest=True)


@command("bzmpop")
def bzmpop(client: Session, argv: list[bytes]) -> bytes | None:
    request = PopRequest(argv[2:])

    def take(key: bytes, value: SortedSetValue) -> tuple[bytes, list[bytes]]:
        return request.take(client, key, value)

    return _run(client, request.keys, parse_deadline(client, argv[1]), take)
