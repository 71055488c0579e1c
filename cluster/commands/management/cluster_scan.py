"""CLUSTERSCAN: one cursor for the keys of all nodes.

A cursor is ``<process>-{<hash tag>}-<position>``. Clients route it like a key, so it reaches the owner of its slot. The
position is valid only in the process that made it; another process begins the slot again.

A table lists the keys of a slot, but has no cursor within a slot. So a call returns whole slots. A slot with a large
share of all keys is instead picked out of a SCAN of the table.

Source: clusterscanCommand in cluster.c of Valkey 9.1.
"""

from __future__ import annotations

from typing import Final

import attrs

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.scan_order import POSITIONS, position_of
from cluster.base.resp.encode import array, bulk, bulk_array
from cluster.commands.management.cluster_shared import cluster_state, parse_slot
from cluster.slots.hash_tags import pattern_slot, tag_of_slot
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.glob import matcher
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.scanning import visible_keys
from cluster.store.sessions.session import Session

_WHOLE_SLOT_KEYS: Final = 1000
_WHOLE_SLOT_SHARE: Final = 100
"""A slot is returned whole if it has at most 1000 keys, or at most a hundredth of all."""
_TYPES: Final = (b"string", b"list", b"set", b"zset", b"hash", b"stream")
_MISPLACED: Final = {
    b"novalues": b"ERR NOVALUES option can only be used in HSCAN",
    b"noscores": b"ERR NOSCORES option can only be used in ZSCAN",
}


@attrs.define
class _Options:
    count: int = 10
    pattern: bytes = b"*"
    wanted_type: bytes | None = None
    slot: int | None = None


@command("clusterscan", Flag.TOUCHES_ARBITRARY_KEYS)
def clusterscan(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTERSCAN <cursor> [MATCH <pattern>] [COUNT <count>] [TYPE <type>] [SLOT <slot>]."""
    state = cluster_state(client)
    options = _parse_options(argv[2:])
    only = {slot for slot in (options.slot, pattern_slot(options.pattern)) if slot is not None}
    first, last = max(only, default=0), min(only, default=SLOT_COUNT - 1)
    process = client.server.run_id[:6].encode()
    slot, position = (-1, 0) if argv[1] == b"0" else _parse_cursor(argv[1], process)
    if slot >= 0 and options.slot not in (None, slot):
        raise CommandError(b"ERR Cursor slot mismatch with SLOT argument")

    keys: list[bytes] = []
    if slot < first:
        slot, position = first, 0
    else:
        owner = state.owners[slot]
        while slot <= last and len(keys) < options.count and state.owners[slot] is owner:
            position, found = _scan_slot(client.db, slot, position, options.count)
            keys += found
            if position:
                break
            slot += 1
            if slot - 1 in state.importing:  # This node has no keys of the owner's other slots.
                break
    cursor = b"0" if slot > last else b"%b-{%b}-%d" % (process if position else b"0", tag_of_slot(slot), position)
    matches = matcher(options.pattern)
    keys = visible_keys(client.db, list(filter(matches, keys)), options.wanted_type)
    return array([bulk(cursor), bulk_array(keys)])


def _scan_slot(db: Database, slot: int, position: int, count: int) -> tuple[int, list[bytes]]:
    """Return the next position in a slot, or 0 at its end, and some of its keys."""
    size = db.visible_slot_size(slot)
    if size <= _WHOLE_SLOT_KEYS or size <= max(count, len(db) // _WHOLE_SLOT_SHARE):
        keys = db.visible_slot_keys(slot, -1)
        return 0, [key for key in keys if position_of(key) >= position] if position else keys
    position, keys = db.scan(position, count * len(db) // size)
    return position, [key for key in keys if key_slot(key) == slot]


def _parse_cursor(text: bytes, process: bytes) -> tuple[int, int]:
    """Return the slot and the position in it."""
    match text.split(b"-", 2):
        case [maker, tag, position] if position.isdigit() and len(position) <= 20 and int(position) < 1 << 64:
            return key_slot(tag), int(position) if maker == process and int(position) < POSITIONS else 0
    raise CommandError(b"ERR Invalid cursor")


def _parse_options(words: list[bytes]) -> _Options:
    options = _Options()
    rest = iter(words)
    for word in rest:
        match word.lower(), next(rest, None):
            case b"count", bytes(text) if parse_integer(text) > 0:
                options.count = parse_integer(text)
            case b"match", bytes(text):
                options.pattern = text
            case b"type", bytes(text):
                if text.lower() not in _TYPES:
                    raise CommandError(b"ERR unknown type name '%b'" % errors.quoted(text))
                options.wanted_type = text.lower()
            case b"slot", bytes(text):
                if options.slot is not None:
                    raise CommandError(b"ERR SLOT option can only be specified once")
                options.slot = parse_slot(text)
            case name, _:
                raise CommandError(_MISPLACED.get(name, errors.SYNTAX))
    return options
