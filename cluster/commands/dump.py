"""DUMP, RESTORE and RESTORE-ASKING: a value in serialized form.

RESTORE is replicated with an absolute expiry time, or as DEL if the value has already expired. A payload that only
Redis or only Valkey accepts is replicated in the format of Redis 7.0, followed by the expiry times of its fields.

Source: cluster.c of Redis 7.0. Units: milliseconds; expiry times are Unix time.
"""

from __future__ import annotations

from typing import Final

from cluster.base import errors
from cluster.base.compat.families import Family
from cluster.base.errors import CommandError, RdbError
from cluster.base.resp.encode import OK, bulk
from cluster.base.resp.quoting import quote
from cluster.commands.chunks import restore_chunk
from cluster.commands.large_values import COMPLETE, OUT_OF_ORDER, PIECE, PartialValue
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.persistence.added_types import AddedType, added_type_of
from cluster.store.persistence.aof_base_writer import commands_of, field_time_commands
from cluster.store.persistence.chunks import CHUNK
from cluster.store.persistence.dump_payload import dump as dump_value
from cluster.store.persistence.dump_payload import only_reader, version_of
from cluster.store.persistence.dump_payload import restore as restore_value
from cluster.store.persistence.rdb_format import describe_newer, is_newer
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import Session


@command("dump")
def dump(client: Session, argv: list[bytes]) -> bytes:
    value = client.db.read(argv[1])
    if value is None:
        return client.encoder.null
    return bulk(dump_value(value, client.server.settings))


@command("restore", Flag.IMPORTS_LATE)
def restore(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]."""
    return restore_chunk(client, argv) if len(argv) > 4 and argv[4] == CHUNK else _restore(client, argv)


@command("restore-asking", Flag.IMPORTS_LATE)
def restore_asking(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle RESTORE-ASKING, the RESTORE that MIGRATE sends to a node that imports the slot."""
    partial, client.partial_value = client.partial_value, None
    if len(argv) > 5 and argv[4] == PIECE and may_block(client):
        return _take_piece(client, argv, partial)
    if len(argv) > 4 and argv[4] == COMPLETE and partial is not None:
        return _restore(client, [*argv[:4], *argv[5:]], partial.value_with(argv[1], argv[3]))
    return _restore(client, argv)


def _take_piece(client: Session, argv: list[bytes], partial: PartialValue | None) -> bytes:
    """Add a piece to the large value that this connection is sending (large_values.py)."""
    if argv[5] == b"0":
        partial = PartialValue(argv[1], argv[3])
    elif partial is None:
        raise CommandError(OUT_OF_ORDER)
    partial.value_with(argv[1], argv[5])
    partial.add(argv[6:], client.server.settings)
    client.partial_value = partial
    client.propagated_commands = []
    return OK


class RestoreOptions:
    """The options of RESTORE. IDLETIME and FREQ set the key's usage, which eviction considers."""

    def __init__(self, words: list[bytes]) -> None:
        """Parse the words after the payload. Raises CommandError."""
        self.replace = False
        self.absolute_ttl = False
        self.idle_seconds: int | None = None
        self.frequency: int | None = None
        rest = iter(words)
        for word in rest:
            match word.lower():
                case b"replace":
                    self.replace = True
                case b"absttl":
                    self.absolute_ttl = True
                case b"idletime" if self.frequency is None and (text := next(rest, None)) is not None:
                    self.idle_seconds = parse_integer(text)
                    if self.idle_seconds < 0:
                        raise CommandError(b"ERR Invalid IDLETIME value, must be >= 0")
                case b"freq" if self.idle_seconds is None and (text := next(rest, None)) is not None:
                    self.frequency = parse_integer(text)
                    if not 0 <= self.frequency <= 255:
                        raise CommandError(b"ERR Invalid FREQ value, must be >= 0 and <= 255")
                case _:
                    raise CommandError(errors.SYNTAX)


_NO_OPTIONS: Final = RestoreOptions([])


def _restore(client: Session, argv: list[bytes], assembled: object = None) -> bytes | None:
    """Store the value of the payload, or else ``assembled``, which has arrived in pieces."""
    key, db = argv[1], client.db
    keyspace = db.keyspace
    options = RestoreOptions(argv[4:]) if len(argv) > 4 else _NO_OPTIONS
    doubts = client.server.keys_in_doubt
    if (not options.replace and db.exists(key)) or (doubts.by_slot and doubts.rejects_copy(db, key, argv[0])):
        raise CommandError(errors.BUSYKEY)
    ttl_ms = 0 if argv[2] == b"0" else parse_integer(argv[2])
    if ttl_ms < 0:
        raise CommandError(b"ERR Invalid TTL value, must be >= 0")
    value = assembled
    family: Family | None = None
    kind: AddedType | None = None
    if value is None:
        value, family = _restored(client, key, argv[3]), only_reader(argv[3])
        kind = None if isinstance(value, bytes) else added_type_of(value)
    if kind is not None:
        if client.server.replication.types.postpones_write(client):
            return None
        client.server.replication.types.admit_write(kind, client)
    if family is not None:
        client.server.replication.note_command_for(family, client)
        if is_newer(version := version_of(argv[3])):
            client.server.log.once(describe_newer(version))

    replaced = options.replace and db.remove(key)
    expire_at_ms = ttl_ms
    if ttl_ms and not options.absolute_ttl:
        expire_at_ms = min(ttl_ms + keyspace.now_ms, INT64_MAX)
    if expire_at_ms and client.is_already_expired(expire_at_ms):
        client.propagated_commands = []  # An expired value is not stored, but the old one is removed.
        if replaced:
            db.changed(key)
            db.notify("g", b"del", key)
            settings = client.server.settings
            unlinks = settings.lazyfree_lazy_server_del and settings.compat_mode.restore_may_unlink
            client.propagated_commands = [[b"UNLINK" if unlinks else b"DEL", key]]
        return OK

    db.put(key, value)
    if options.idle_seconds is not None or options.frequency is not None:
        db.set_use(key, options.idle_seconds, options.frequency)
    if expire_at_ms:
        db.set_expiry(key, expire_at_ms)
        if not options.absolute_ttl:
            client.propagated_commands = [[argv[0], key, b"%d" % expire_at_ms, *argv[3:], b"ABSTTL"]]
    # Redis reads a type that is not portable only in its own layout.
    if keyspace.collects_effects and (family is not None if kind is None else kind.is_portable):
        client.propagated_commands = _for_any_server(client, (client.propagated_commands or [argv])[0], value)
    if assembled is not None and keyspace.collects_effects:
        creation = [list(words) for words in commands_of(key, value, expire_at_ms or None)]
        client.propagated_commands = [[b"UNLINK", key], *creation]
    db.notify("g", b"restore", key)
    return OK


def _for_any_server(client: Session, request: list[bytes], value: object) -> list[list[bytes]]:
    """Return commands that have the effect of a RESTORE, and that both Redis and Valkey accept."""
    times: list[list[bytes]] = []
    if isinstance(value, ExpiringHash):
        times, value = list(field_time_commands(request[1], value)), value.without_times()
    return [[*request[:3], dump_value(value, client.server.settings), *request[4:]], *times]


_UNSUPPORTED: Final = b"ERR Bad data format: Hashslot does not support"


def _restored(client: Session, key: bytes, payload: bytes) -> object:
    """Return the value of any payload. Raises CommandError."""
    repairs: list[str] = []
    try:
        value = restore_value(
            payload,
            client.server.settings,
            check_crc=not client.server.debug.skip_checksum_validation,
            accepts_damage=_trusts_payloads(client),
            on_repair=repairs.append,
            may_pack=True,
        )
    except RdbError as damage:
        if damage.__cause__ is not None:
            client.server.log.verbose(f"Internal error in RDB reading offset 0 -> {damage.__cause__}")
        text = f"ERR {damage}".encode()
        if text.startswith(_UNSUPPORTED):
            text += b", which the key %b has" % quote(key[:100])
        raise CommandError(text) from damage
    if repairs:
        name = key.decode("utf-8", "backslashreplace")
        client.server.log.warning(f"RESTORE of '{name}': repaired {'. Repaired '.join(repairs)}.")
    return value


def _trusts_payloads(client: Session) -> bool:
    """Return whether corruption inside a payload is repaired instead of refused.

    This is so where Redis checks only the frame of a payload (sanitize-dump-payload), and for a master or an AOF,
    which have accepted the payload already.
    """
    server, wanted = client.server, client.server.settings.sanitize_dump_payload
    if server.loader.is_loading or (client.is_master_link and server.replication.state.is_replica):
        return True
    if wanted == "clients":
        return client.is_master_link or client.user.sanitizes_payload is False
    return wanted == "no"
