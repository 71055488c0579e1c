"""XNACK of Redis 8.8: a consumer releases pending entries, so that others can claim them at once.

Replicas get an XCLAIM for the reserved consumer of released entries (store/keyspace/consumer_groups.py). XCLAIM cannot
pass on an entry that was deleted from the stream, so such an entry is acknowledged instead.
"""

from __future__ import annotations

from typing import Any, Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.kernel import id_text
from cluster.base.resp.encode import integer
from cluster.commands.stream_arguments import GROUP_ARGUMENT, IDS_ARGUMENTS, later_metadata, parse_id
from cluster.commands.stream_groups import claimed_from
from cluster.commands.stream_reading import claim_effect
from cluster.store.keyspace.stream_ids import StreamId
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_bounded, parse_integer
from cluster.store.sessions.metadata import option
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_COUNT_CHANGES: Final = {b"SILENT": -1, b"FAIL": 0, b"FATAL": INT64_MAX}
"""The number that each mode adds to the count of deliveries. The count stays between 0 and INT64_MAX."""
_ARGUMENTS: Final[list[dict[str, Any]]] = [
    GROUP_ARGUMENT,
    {**option("mode", SILENT="pure-token", FAIL="pure-token", FATAL="pure-token"), "flags": []},
    *IDS_ARGUMENTS,
    option("count", RETRYCOUNT="integer"),
    option("force", FORCE="pure-token"),
]


def _parse(words: list[bytes]) -> tuple[list[StreamId], int | None, bool]:
    """Parse the arguments after the mode: the ids, RETRYCOUNT, and whether FORCE is given. Raises CommandError."""
    retry_count: int | None = None
    forces = False
    texts: list[bytes] = []
    place = 0
    while place < len(words):
        word = words[place].upper()
        place += 1
        if word == b"FORCE":
            forces = True
        elif word == b"RETRYCOUNT" and place < len(words):
            retry_count = parse_integer(words[place])
            if retry_count < 0:
                raise CommandError(b"ERR Invalid RETRYCOUNT value, must be >= 0")
            place += 1
        elif word == b"IDS" and place < len(words):
            count = parse_bounded(words[place], 1, INT64_MAX, b"ERR numids must be a positive integer")
            if count >= len(words) - place:
                raise CommandError(b"ERR number of IDs doesn't match numids")
            texts = words[place + 1 : place + 1 + count]
            place += 1 + count
        else:
            raise CommandError(b"ERR Unrecognized XNACK option '%b'" % errors.quoted(words[place - 1]))
    if not texts:
        raise CommandError(b"ERR syntax error, expected IDS keyword")
    return [parse_id(text) for text in texts], retry_count, forces


@command(
    "xnack", metadata=later_metadata(-7, "8.8.0", "Release pending entries for other consumers", "update", _ARGUMENTS)
)
def xnack(client: Session, argv: list[bytes]) -> bytes:
    """Handle XNACK key group SILENT|FAIL|FATAL IDS numids id [id ...] [RETRYCOUNT count] [FORCE]."""
    client.server.replication.note_command_of_redis_8_8(client)
    db, key, group_name = client.db, argv[1], argv[2]
    stream, group = claimed_from(db.stream_to_change(key), argv)
    change = _COUNT_CHANGES.get(argv[3].upper())
    if change is None:
        raise CommandError(b"ERR mode must be SILENT, FAIL, or FATAL")
    ids, retry_count, forces = _parse(argv[4:])
    effects: list[list[bytes]] = []
    for entry_id in ids:
        pending = group.pending.get(entry_id)
        if stream.find(entry_id) is None:
            if group.forget(entry_id):
                effects.append([b"XACK", key, group_name, id_text(entry_id)])
        elif pending is not None or forces:
            count = retry_count
            if count is None:
                count = min(max((0 if pending is None else pending.delivery_count) + change, 0), INT64_MAX)
            effects.append(claim_effect(key, group_name, group, id_text(entry_id), group.release(entry_id, count)))
    client.propagated_commands = effects
    db.count_changes(len(effects))
    if effects:
        client.server.blocking.signal(db, key)
    return integer(len(effects))
