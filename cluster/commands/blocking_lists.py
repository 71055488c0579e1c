"""The blocking list commands (serveClientBlockedOnList in t_list.c).

They are replicated as LPOP, RPOP, LMOVE or RPOPLPUSH. In Redis 7.0, serving a blocked client does not count as a change
for snapshots, because the push that caused it already counts.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.commands.lists import PopRequest, after_removal, checked_list, move_element, parse_side
from cluster.keyspace.lists import ListValue
from cluster.native.table import LIST
from cluster.resp.encode import bulk, bulk_array
from cluster.sessions.blocking import KeyWaiter, may_block, parse_deadline
from cluster.sessions.registry import command
from cluster.sessions.session import Session

_Take = Callable[[bytes, ListValue], tuple[bytes, list[bytes]]]
"""Function ``take(key, value)`` that takes the elements and returns the reply and the command to replicate."""


def _run(
    client: Session,
    keys: list[bytes],
    deadline_ms: int | None,
    take: _Take,
    if_nothing: bytes,
    destination: bytes | None = None,
) -> bytes | None:
    """Take elements from the first key that has any, or block the client."""
    db = client.db
    for key in keys:
        value = checked_list(db.lookup_for_write(key))
        if value is not None:
            reply, effect = take(key, value)
            client.propagated_commands = [effect]
            return reply
    if not may_block(client):
        return if_nothing

    def serve(key: bytes, value: ListValue) -> bytes:
        reply, effect = take(key, value)
        db.keyspace.propagate(db.index, effect)
        return reply

    client.server.blocking.wait(
        KeyWaiter(client, db, "list", tuple(dict.fromkeys(keys)), ListValue, serve, destination=destination),
        deadline_ms,
    )
    return None


def _pop(client: Session, argv: list[bytes], *, left: bool) -> bytes | None:
    db = client.db

    def take(key: bytes, value: ListValue) -> tuple[bytes, list[bytes]]:
        element = value.pop_left() if left else value.pop_right()
        after_removal(client, key, value, 1, b"lpop" if left else b"rpop")
        return bulk_array((key, element)), [b"LPOP" if left else b"RPOP", key]

    deadline_ms, place = parse_deadline(client, argv[-1]), 0 if left else -1
    for key in argv[1:-1]:
        found = db.table.pop(key, LIST, place, place)
        if type(found) is list:
            db.members_removed(key, 1, "l", b"lpop" if left else b"rpop")
            client.propagated_commands = [[b"LPOP" if left else b"RPOP", key]]
            return bulk_array((key, found[0]))
        if key in db.table:
            break  # It has another value.
    return _run(client, argv[1:-1], deadline_ms, take, client.encoder.null_array)


@command("blpop")
def blpop(client: Session, argv: list[bytes]) -> bytes | None:
    return _pop(client, argv, left=True)


@command("brpop")
def brpop(client: Session, argv: list[bytes]) -> bytes | None:
    return _pop(client, argv, left=False)


@command("blmpop")
def blmpop(client: Session, argv: list[bytes]) -> bytes | None:
    request = PopRequest(argv[2:])

    def take(key: bytes, value: ListValue) -> tuple[bytes, list[bytes]]:
        return request.take(client, key, value)

    return _run(client, request.keys, parse_deadline(client, argv[1]), take, client.encoder.null_array)


def _move(
    client: Session, argv: list[bytes], words: list[bytes], *, from_left: bool, to_left: bool, timeout: bytes
) -> bytes | None:
    """Run the blocking form of ``words``, the non-blocking command that is replicated."""
    target_key = argv[2]

    def take(key: bytes, value: ListValue) -> tuple[bytes, list[bytes]]:
        element = move_element(client, key, target_key, value, from_left=from_left, to_left=to_left)
        return bulk(element), words

    return _run(client, [argv[1]], parse_deadline(client, timeout), take, client.encoder.null, target_key)


@command("blmove")
def blmove(client: Session, argv: list[bytes]) -> bytes | None:
    from_left, to_left = parse_side(argv[3]), parse_side(argv[4])
    return _move(client, argv, [b"LMOVE", *argv[1:5]], from_left=from_left, to_left=to_left, timeout=argv[5])


@command("brpoplpush")
def brpoplpush(client: Session, argv: list[bytes]) -> bytes | None:
    return _move(client, argv, [b"RPOPLPUSH", *argv[1:3]], from_left=False, to_left=True, timeout=argv[3])
