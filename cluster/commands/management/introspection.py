"""COMMAND and its subcommands: replies built from the recorded metadata (commandCommand … in server.c).

Only subcommands that have a handler here are listed, so that clients see the commands they can use.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from cluster.base import errors
from cluster.base.compat.table import COMPAT_MODES
from cluster.base.errors import CommandError
from cluster.base.resp.encode import Encoder, array, bulk, bulk_array, integer, simple
from cluster.base.secret_words import COMMANDS_WITH_SECRETS
from cluster.store.keyspace.glob import matches
from cluster.store.sessions.documentation import docs_of
from cluster.store.sessions.key_positions import InvalidKeys, key_positions
from cluster.store.sessions.modules import MODULES
from cluster.store.sessions.registry import Command, command
from cluster.store.sessions.session import Session

_KEPT_REPLIES: Final = 2048
"""The cache size, enough for all commands in both protocols. The metadata of a command never changes."""


def _statuses(proto: Encoder, words: list[str]) -> bytes:
    return proto.set([simple(word.encode()) for word in words])


def _encode(proto: Encoder, value: Any, *, field: str = "") -> bytes:
    """Encode a recorded value with the RESP type that Redis uses for this field."""
    if isinstance(value, dict):
        return proto.fields({name.encode(): _encode(proto, item, field=name) for name, item in value.items()})
    if isinstance(value, list):
        if field in {"flags", "doc_flags"}:
            return _statuses(proto, value)
        encoded = [_encode(proto, item) for item in value]
        return proto.set(encoded) if field == "history" else array(encoded)
    if isinstance(value, int):
        return integer(value)
    return bulk(value.encode())


def _subrows(row: Command) -> tuple[Command, ...]:
    return tuple(row.subcommands.values()) if row.subcommands else ()


def _info(client: Session, row: Command) -> bytes:
    return _encode_info(row, _subrows(row), client.encoder, client.server.settings.compatible_with)


@lru_cache(maxsize=_KEPT_REPLIES)
def _encode_info(row: Command, subrows: tuple[Command, ...], proto: Encoder, compat_mode: str) -> bytes:
    name, arity, flags, first, last, step, categories, tips, specs, _subcommands = row.record
    is_set = not subrows and COMPAT_MODES[compat_mode].has_empty_set_of_subcommands
    empty_or_array = (
        proto.set([]) if is_set else array([_encode_info(each, (), proto, compat_mode) for each in subrows])
    )
    return array(
        [
            bulk(name.encode()),
            integer(arity),
            _statuses(proto, flags),
            integer(first),
            integer(last),
            integer(step),
            _statuses(proto, categories),
            proto.set([bulk(tip.encode()) for tip in tips]),
            proto.set([_encode(proto, spec) for spec in specs]),
            empty_or_array,
        ]
    )


def _find(client: Session, name: bytes) -> Command | None:
    """Return the row of a command by its full name, ``container|subcommand`` included."""
    container, bar, subname = name.lower().partition(b"|")
    row = client.server.commands.find(container)
    if row is None or not bar:
        return row
    return (row.subcommands or {}).get(subname)


@command("command")
@command("command|info")
def command_info(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) <= 2:
        table = client.server.commands
        if client.encoder not in table.cached_listings:
            table.cached_listings[client.encoder] = array([_info(client, row) for row in table.by_name.values()])
        return table.cached_listings[client.encoder]
    rows = [_find(client, name) for name in argv[2:]]
    return array([client.encoder.null if row is None else _info(client, row) for row in rows])


@command("command|count")
def command_count(client: Session, argv: list[bytes]) -> bytes:
    return integer(len(client.server.commands.by_name))


@command("command|list")
def command_list(client: Session, argv: list[bytes]) -> bytes:
    rows = list(client.server.commands.all_rows())
    if len(argv) > 2:
        if len(argv) != 5 or argv[2].lower() != b"filterby":
            raise CommandError(errors.SYNTAX)
        kind, wanted = argv[3].lower(), argv[4]
        if kind == b"module":
            rows = [row for row in rows if f"@{MODULES.get(wanted.decode('latin-1'))}" in row.acl_categories]
        elif kind == b"aclcat":
            category = "@" + wanted.lower().decode("latin-1")
            rows = [row for row in rows if category in row.acl_categories]
        elif kind == b"pattern":
            rows = [row for row in rows if matches(wanted, row.name, ignore_case=True)]
        else:
            raise CommandError(errors.SYNTAX)
    return bulk_array([row.record[0].encode() for row in rows])


@command("command|docs")
def command_docs(client: Session, argv: list[bytes]) -> bytes:
    proto, compat_mode = client.encoder, client.server.settings.compatible_with
    if len(argv) == 2:
        rows: list[Command] = list(client.server.commands.by_name.values())
    else:
        rows = [row for name in argv[2:] if (row := _find(client, name)) is not None]
    pairs = [pair for row in rows if (pair := _encode_docs(row, _subrows(row), proto, compat_mode))]
    return proto.map_header(len(pairs)) + b"".join(pairs)


@lru_cache(maxsize=_KEPT_REPLIES)
def _encode_docs(row: Command, subrows: tuple[Command, ...], proto: Encoder, compat_mode: str) -> bytes:
    """Encode the name and the documentation of a row; nothing if it has none."""
    record = _doc_of(row, subrows, docs_of(compat_mode))
    return b"" if record is None else bulk(row.record[0].encode()) + _encode(proto, record)


def _doc_of(row: Command, subrows: tuple[Command, ...], docs: dict[str, Any]) -> Any | None:
    """Return the documentation of a row: recorded, or given where its handler is declared."""
    record = row.declaration.docs or docs.get(row.name.decode())
    if record is None:
        return None
    if row.subcommands is None:
        return record
    subdocs = {subrow.name.decode(): _doc_of(subrow, (), docs) for subrow in subrows}
    return {**record, "subcommands": {subname: doc for subname, doc in subdocs.items() if doc is not None}}


def _positions(client: Session, argv: list[bytes]) -> list[tuple[int, list[str]]]:
    """Return the key positions of the request ``argv[2:]``. Raises CommandError with the texts of COMMAND GETKEYS."""
    client.redact_after(argv, *COMMANDS_WITH_SECRETS)
    request = argv[2:]
    row = client.server.commands.resolve(request)
    if row is None:
        raise CommandError(b"ERR Invalid command specified")
    # A shard channel has a key spec, but is not a key.
    if not [spec for spec in row.record[8] if "not_key" not in spec["flags"]]:
        raise CommandError(b"ERR The command has no key arguments")
    if not row.accepts(len(request)):
        raise CommandError(b"ERR Invalid number of arguments specified for command")
    try:
        positions = key_positions(row, request)
    except InvalidKeys:
        raise CommandError(b"ERR Invalid arguments specified for command") from None
    # PFMERGE with one key has a second key spec that finds nothing. COMMAND GETKEYS refuses it, routing does not.
    is_cut = [spec for spec in row.record[8] if spec["begin_search"]["spec"].get("index", 0) >= len(request)]
    if is_cut or (not positions and "no_mandatory_keys" not in row.record[2]):
        raise CommandError(b"ERR Invalid arguments specified for command")
    return positions


@command("command|getkeys")
def command_getkeys(client: Session, argv: list[bytes]) -> bytes:
    return bulk_array([argv[2 + position] for position, _flags in _positions(client, argv)])


@command("command|getkeysandflags")
def command_getkeysandflags(client: Session, argv: list[bytes]) -> bytes:
    keys = _positions(client, argv)
    return array([array([bulk(argv[2 + position]), _statuses(client.encoder, flags)]) for position, flags in keys])
