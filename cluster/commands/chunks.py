"""``RESTORE key 0 payload CHUNK [REPLACE]``, which loads all keys of a chunk (store/persistence/chunks.py) or none.

The request passes the checks of a RESTORE of ``key``, and the handler repeats those that depend on the key for the keys
of the chunk. It neither redirects nor waits for them: after any error, the sender can restore the keys one by one.

Replicas and the append-only file get an ordinary command for each key, so that any server can read them.
"""

from __future__ import annotations

from typing import Any

from cluster.base import errors
from cluster.base.errors import CommandError, RdbError
from cluster.base.resp.encode import OK
from cluster.slots.hashing import key_slot
from cluster.store.persistence.chunks import read_chunk
from cluster.store.persistence.dump_payload import dump
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.session import Session


def has_indexes(client: Session) -> bool:
    """Return whether the node has search indexes, with which many writes at once could stall it for long."""
    return client.server.search is not None and bool(client.server.search.followers)


def restore_chunk(client: Session, argv: list[bytes]) -> bytes:
    """Handle RESTORE with the option CHUNK."""
    replaces = len(argv) == 6 and argv[5].lower() == b"replace"
    if argv[2] != b"0" or len(argv) != 5 + replaces:
        raise CommandError(errors.SYNTAX)
    if client.imported_slots is None and (not may_block(client) or has_indexes(client)):
        raise CommandError(b"ERR RESTORE takes no chunk in a transaction or script, or on a node with search indexes")
    try:
        keys = read_chunk(argv[3], client.server.settings, has_crc=client.imported_slots is None)
    except RdbError as damage:
        raise CommandError(f"ERR {damage}".encode()) from damage
    names = [entry[0] for entry in keys]
    _require_access(client, argv, names)
    if not replaces and (len(set(names)) < len(names) or any(client.db.exists(name) for name in names)):
        raise CommandError(errors.BUSYKEY)
    _store(client, keys, names)
    return OK


def _require_access(client: Session, argv: list[bytes], names: list[bytes]) -> None:
    """Raise CommandError unless the client could restore each key here and now."""
    server = client.server
    if not client.user.is_unrestricted:
        cmd = server.commands.resolve_replicated(argv)
        assert cmd is not None
        for name in names:
            request = [argv[0], name, b"0", b""]
            if (denial := server.acl.check(client.user, cmd, request, client.db.index)) is not None:
                server.acl_adapter.note_denial(client, denial.reason, denial.subject(request))
                raise CommandError(denial.reply_text())
    served = client.imported_slots or server.dispatcher.slots.served
    is_held = client.imported_slots is None and server.pauses.holds_write_to(set())  # By a MIGRATE.
    if is_held or not all(served[key_slot(name)] for name in names):
        raise CommandError(b"CROSSSLOT The chunk has a key in a slot that is not stable on this node")


def _store(client: Session, keys: list[tuple[bytes, Any, int | None]], names: list[bytes]) -> None:
    db, is_replicated, seen = client.db, client.db.keyspace.collects_effects, 0
    effects: list[tuple[int, list[bytes]]] = []
    for index, (key, value, expire_ms) in enumerate(keys):
        if index == seen:
            seen = db.look_ahead(names, index)
        at_ms: int = 0 if expire_ms is None else max(expire_ms, 1)
        has_replaced = client.imported_slots is None and db.remove(key)  # No client can tell that in a hidden slot.
        if not (at_ms and client.is_already_expired(at_ms)):
            db.put(key, value)
            if at_ms:
                db.set_expiry(key, at_ms)
            db.notify("g", b"restore", key)
            if is_replicated:
                effects.append((db.index, _effect(client, key, value, at_ms)))
        elif has_replaced:
            db.changed(key)
            db.notify("g", b"del", key)
            effects.append((db.index, [b"DEL", key]))
    client.propagated_commands = []
    if is_replicated and effects:
        client.server.dispatcher.replicate_apart(client, effects)


def _effect(client: Session, key: bytes, value: Any, at_ms: int) -> list[bytes]:
    if client.imported_slots is not None and type(value) is bytes:  # SET is faster, and hidden keys cause no events.
        return [b"SET", key, value, b"PXAT", b"%d" % at_ms] if at_ms else [b"SET", key, value]
    return [b"RESTORE", key, b"%d" % at_ms, dump(value, client.server.settings, compress=False), b"REPLACE", b"ABSTTL"]
