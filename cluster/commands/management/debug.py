"""DEBUG: commands with which tests and developers inspect the server or make it fail (debug.c).

Each subcommand has a function that takes the arguments after the name. The functions are registered in a table.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Iterable
from itertools import chain
from typing import NoReturn

from cluster.base import clock, errors
from cluster.base.compat.table import IN_ALL, IN_NEWER, CompatModes
from cluster.base.errors import CommandError
from cluster.base.machine import MACHINE
from cluster.base.native.members import in_order
from cluster.base.resp.encode import OK, array, bulk, error, integer, simple
from cluster.commands.encodings import reported_encoding
from cluster.commands.management.help_texts import help_of
from cluster.commands.management.table_statistics import describe_database, describe_table
from cluster.store.keyspace import digest, values
from cluster.store.keyspace.effects import ReplicasOnly
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.persistence.dump_payload import dump
from cluster.store.sessions.arguments import parse_bounded, parse_integer, read_double
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import REPLY_BUFFER_KEPT_MS, Session

Subcommand = Callable[[Session, list[bytes]], bytes | None]

_SUBCOMMANDS: dict[bytes, tuple[range, CompatModes, Subcommand]] = {}


def subcommand(
    name: bytes, least: int, most: int | None = None, *, known: CompatModes = IN_ALL
) -> Callable[[Subcommand], Subcommand]:
    """Register ``DEBUG <name>`` with ``least`` to ``most`` arguments; without ``most`` exactly ``least``."""

    def register(function: Subcommand) -> Subcommand:
        _SUBCOMMANDS[name] = (range(least, (least if most is None else most) + 1), known, function)
        return function

    return register


@command("debug", Flag.PROTECTED)
def debug(client: Session, argv: list[bytes]) -> bytes | None:
    name, arguments = argv[1].lower(), argv[2:]
    accepted, known, function = _SUBCOMMANDS.get(name, (range(0), IN_ALL, None))
    if function is not None and len(arguments) in accepted and client.server.settings.compatible_with in known:
        try:
            return function(client, arguments)
        except _UnknownSubcommand:
            pass
    raise errors.subcommand_syntax_error(b"DEBUG", argv[1])


class _UnknownSubcommand(Exception):
    """Raised when the first argument is unknown to the subcommand."""


_ANY = 1 << 20


# Time and crashes -----------------------------------------------------------------------------------------------


@subcommand(b"sleep", 1)
def _sleep(client: Session, arguments: list[bytes]) -> bytes:
    """Stop the whole server for a number of seconds, as a slow disk or a busy machine would."""
    clock.stand_still(max(read_double(arguments[0]) or 0.0, 0.0))
    if not client.is_script:  # The time does not advance during a script.
        client.db.keyspace.now_ms = clock.unix_ms()
    return OK


@subcommand(b"segfault", 0, _ANY)
def _segfault(client: Session, arguments: list[bytes]) -> NoReturn:
    _crash(client, signal.SIGSEGV)


@subcommand(b"panic", 0, _ANY)
def _panic(client: Session, arguments: list[bytes]) -> NoReturn:
    client.server.log.warning("------------------------------------------------")
    client.server.log.warning("!!! Software Failure. Press left mouse button to continue")
    client.server.log.warning("Guru Meditation: called by Unix user 'DEBUG PANIC'")
    client.server.log.warning("------------------------------------------------")
    _crash(client, signal.SIGABRT)


@subcommand(b"assert", 0, _ANY)
def _assert(client: Session, arguments: list[bytes]) -> NoReturn:
    client.server.log.warning("=== ASSERTION FAILED ===")
    client.server.log.warning("==> debug.py: '1 == 2' is not true")
    _crash(client, signal.SIGABRT)


@subcommand(b"oom", 0, _ANY)
def _oom(client: Session, arguments: list[bytes]) -> NoReturn:
    client.server.log.warning("Out Of Memory allocating a test value!")
    _crash(client, signal.SIGABRT)


def _crash(client: Session, number: signal.Signals) -> NoReturn:
    """Write a crash report to the log and end the process by a signal."""
    log = client.server.log
    log.warning("=== REDIS BUG REPORT START: Cut & paste starting from here ===")
    log.warning(f"Hashslot crashed by signal: {int(number)}, si_code: 0")
    log.warning("=== REDIS BUG REPORT END ===")
    if number is signal.SIGABRT and client.server.settings.use_exit_on_panic:
        os._exit(1)
    MACHINE.process.die_by_signal(number)


@subcommand(b"restart", 0, _ANY)
def _restart(client: Session, arguments: list[bytes]) -> bytes | None:
    """Save configuration and data, then start a new process after a delay in milliseconds."""
    delay_ms = _restart_delay_ms(arguments)
    server = client.server
    try:
        if server.config.path is not None:
            server.config.rewrite()
        is_prepared = server.stopping.prepare_restart()
    except CommandError as refusal:
        server.log.warning(f"Can't restart: {refusal.message.decode(errors='replace')}")
        is_prepared = False
    if not is_prepared:
        raise CommandError(b"ERR failed to restart the server. Check server logs.")
    server.stopping.restart(delay_ms)
    return None


@subcommand(b"crash-and-recover", 0, _ANY)
def _crash_and_recover(client: Session, arguments: list[bytes]) -> bytes | None:
    """Start a new process after a delay in milliseconds without saving anything."""
    client.server.stopping.restart(_restart_delay_ms(arguments))
    return None


def _restart_delay_ms(arguments: list[bytes]) -> int:
    return max(parse_integer(arguments[0]) if arguments else 0, 0)


@subcommand(b"log", 1)
def _log(client: Session, arguments: list[bytes]) -> bytes:
    client.server.log.warning(f"DEBUG LOG: {arguments[0].decode('utf-8', 'backslashreplace')}")
    return OK


@subcommand(b"error", 1)
def _error(client: Session, arguments: list[bytes]) -> bytes:
    return error(arguments[0])


# Switches -------------------------------------------------------------------------------------------------------


@subcommand(b"set-active-expire", 1)
def _set_active_expire(client: Session, arguments: list[bytes]) -> bytes:
    client.server.debug.active_expire = arguments[0] != b"0"
    return OK


@subcommand(b"pause-cron", 1)
def _pause_cron(client: Session, arguments: list[bytes]) -> bytes:
    client.server.cron.paused = arguments[0] != b"0"
    return OK


@subcommand(b"leak", 1)
@subcommand(b"quicklist-packed-threshold", 1)
@subcommand(b"client-eviction", 0)
@subcommand(b"dict-resizing", 1, known=IN_NEWER)
def _accepted(client: Session, arguments: list[bytes]) -> bytes:
    """Accept a subcommand for a part of Redis that does not exist here."""
    return OK


@subcommand(b"set-disable-deny-scripts", 1)
def _set_disable_deny_scripts(client: Session, arguments: list[bytes]) -> bytes:
    client.server.scripting.allow_all_commands(arguments[0] != b"0")
    return OK


@subcommand(b"replybuffer", 2)
def _replybuffer(client: Session, arguments: list[bytes]) -> bytes:
    """Set the time after which an idle client's reply buffer counts as shrunk (CLIENT LIST's rbs), or turn it off."""
    option, value = arguments[0].lower(), arguments[1].lower()
    server = client.server
    if option == b"peak-reset-time":
        words = {b"never": None, b"reset": REPLY_BUFFER_KEPT_MS}
        server.debug.reply_buffer_kept_ms = words[value] if value in words else parse_integer(value)
    elif option == b"resizing":
        server.debug.reply_buffer_kept_ms = None if parse_integer(value) == 0 else REPLY_BUFFER_KEPT_MS
    else:
        raise _UnknownSubcommand
    return OK


@subcommand(b"aof-flush-sleep", 1)
def _aof_flush_sleep(client: Session, arguments: list[bytes]) -> bytes:
    """Set the delay before each write to the append-only file, in microseconds."""
    client.server.aof.flush_sleep_us = max(parse_integer(arguments[0]), 0)
    return OK


@subcommand(b"set-skip-checksum-validation", 1)
def _set_skip_checksum_validation(client: Session, arguments: list[bytes]) -> bytes:
    client.server.debug.skip_checksum_validation = arguments[0] != b"0"
    return OK


@subcommand(b"config-rewrite-force-all", 0)
def _config_rewrite_force_all(client: Session, arguments: list[bytes]) -> bytes:
    client.server.config.rewrite(force_all=True)
    return OK


# Data -----------------------------------------------------------------------------------------------------------


@subcommand(b"digest", 0)
def _digest(client: Session, arguments: list[bytes]) -> bytes:
    return simple(client.db.keyspace.digest().hex().encode())


@subcommand(b"digest-value", 0, _ANY)
def _digest_value(client: Session, arguments: list[bytes]) -> bytes:
    db = client.db
    parts = []
    for key in arguments:
        value = db.claim(key)
        found = digest.EMPTY_DIGEST
        if value is not None:
            found = values.mix_value(found, value, expires=db.expire_at(key) is not None)
        parts.append(simple(found.hex().encode()))
    return array(parts)


@subcommand(b"populate", 1, 3)
def _populate(client: Session, arguments: list[bytes]) -> bytes:
    count = parse_bounded(arguments[0], 0, INT64_MAX, errors.OUT_OF_RANGE_POSITIVE)
    prefix = arguments[1] if len(arguments) > 1 else b"key"
    size = parse_bounded(arguments[2], 0, INT64_MAX, errors.OUT_OF_RANGE_POSITIVE) if len(arguments) > 2 else 0
    db = client.db
    # As documented, the keys are not replicated. They also do not count for save points.
    collected, db.keyspace.collects_effects = db.keyspace.collects_effects, False
    for number in range(count):
        key = b"%b:%d" % (prefix, number)
        if db.claim(key) is None:
            value = b"value:%d" % number
            db.store(key, value[:size].ljust(size, b"\0") if size else value)
            db.changed(key, 0)
    db.keyspace.collects_effects = collected
    client.propagated_commands = []
    return OK


@subcommand(b"reload", 0, 3)
def _reload(client: Session, arguments: list[bytes]) -> bytes:
    options = {argument.upper() for argument in arguments}
    if not options <= {b"NOSAVE", b"NOFLUSH", b"MERGE"}:
        raise CommandError(b"ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.")
    if b"NOSAVE" not in options and not client.server.saving.save(is_in_transaction=client.in_exec):
        raise CommandError(b"ERR")
    if not client.server.loader.reload(
        client.server.sessions.by_id[client.id], flush=b"NOFLUSH" not in options, merge=b"MERGE" in options
    ):
        raise CommandError(b"ERR Error trying to load the RDB dump")
    client.server.log.warning("DB reloaded by DEBUG RELOAD")
    return OK


@subcommand(b"loadaof", 0)
def _loadaof(client: Session, arguments: list[bytes]) -> bytes:
    server = client.server
    if not server.aof_adapter.load_now(server.sessions.by_id[client.id]):
        os._exit(1)  # The old data set is gone, and the new one is incomplete.
    server.log.warning("Append Only File loaded by DEBUG LOADAOF")
    return OK


@subcommand(b"object", 1)
def _object(client: Session, arguments: list[bytes]) -> bytes:
    value = client.db.peek(arguments[0])
    if value is None:
        raise CommandError(errors.NO_SUCH_KEY)
    serialized = len(dump(value, client.server.settings)) - 11
    idle_ms = client.db.idle_ms(arguments[0])
    # Each lookup creates a new string object. Use the database's address, which is stable like that of a Redis object.
    return simple(
        b"Value at:%#x refcount:%d encoding:%b serializedlength:%d lru:%d lru_seconds_idle:%d"
        % (
            MACHINE.process.address_of(client.db),
            values.reference_count(value),
            reported_encoding(client, arguments[0], value),
            serialized,
            (client.db.keyspace.now_ms - idle_ms) // 1000 % (1 << 24),  # Redis's clock has 24 bits.
            idle_ms // 1000,
        )
    )


@subcommand(b"sdslen", 1)
def _sdslen(client: Session, arguments: list[bytes]) -> bytes:
    value = client.db.lookup_for_write(arguments[0])
    if value is None:
        raise CommandError(errors.NO_SUCH_KEY)
    if not isinstance(value, (bytes, bytearray)) or values.encoding(value) == b"int":
        raise CommandError(b"ERR Not an sds encoded string.")
    key_size, size = len(arguments[0]), len(value)
    return simple(
        b"key_sds_len:%d, key_sds_avail:0, key_zmalloc: %d, val_sds_len:%d, val_sds_avail:0, val_zmalloc: %d"
        % (key_size, key_size, size, size)
    )


@subcommand(b"htstats", 1, _ANY)
def _htstats(client: Session, arguments: list[bytes]) -> bytes:
    if len(arguments) > (_ANY if client.server.settings.compat_mode.has_htstats_full else 1):
        raise _UnknownSubcommand
    index = parse_integer(arguments[0])
    databases = client.db.keyspace.databases
    if not 0 <= index < len(databases):
        raise CommandError(b"ERR Out of range database")
    return client.encoder.verbatim(describe_database(databases[index]).encode())


@subcommand(b"htstats-key", 1, _ANY)
def _htstats_key(client: Session, arguments: list[bytes]) -> bytes:
    if len(arguments) > (_ANY if client.server.settings.compat_mode.has_htstats_full else 1):
        raise _UnknownSubcommand
    value = client.db.lookup_for_write(arguments[0])
    if value is None:
        raise CommandError(errors.NO_SUCH_KEY)
    if reported_encoding(client, arguments[0], value) not in (b"hashtable", b"skiplist"):
        raise CommandError(b"ERR The value stored at the specified key is not represented using an hash table")
    return client.encoder.verbatim(describe_table(len(value)).encode())


@subcommand(b"listpack", 1)
def _listpack(client: Session, arguments: list[bytes]) -> bytes:
    """Print the entries of a value with a compact encoding in their order, one in each line."""
    key = arguments[0]
    value = client.db.lookup_for_write(key)
    if value is None or not reported_encoding(client, key, value).startswith(b"listpack"):
        raise _other_layout(client, key, b"listpack")
    entries: Iterable[bytes | float] = value
    if isinstance(value, HashValue):
        entries = chain.from_iterable(value.scan(0, len(value))[1])
    elif isinstance(value, SortedSetValue):
        entries = chain.from_iterable(in_order(value.scores))
    with contextlib.suppress(OSError):
        print(*(repr(entry).removeprefix("b") for entry in entries), sep="\n", flush=True)
    return simple(b"Listpack structure printed on stdout")


@subcommand(b"quicklist", 1, 2)
def _quicklist(client: Session, arguments: list[bytes]) -> bytes:
    raise _other_layout(client, arguments[0], b"quicklist")


def _other_layout(client: Session, key: bytes, layout: bytes) -> CommandError:
    """Return the error for a question about Redis's memory layout, which does not apply here."""
    if client.db.claim(key) is None:
        return CommandError(errors.NO_SUCH_KEY)
    return CommandError(b"ERR Not a %b encoded object." % layout)


@subcommand(b"structsize", 0)
def _structsize(client: Session, arguments: list[bytes]) -> bytes:
    sizes = f"bits:64 robj:0 dictentry:0 bytes:{sys.getsizeof(b'')} dict:{sys.getsizeof({})} int:{sys.getsizeof(1)}"
    return simple(sizes.encode())


@subcommand(b"stringmatch-test", 0)
def _stringmatch_test(client: Session, arguments: list[bytes]) -> bytes:
    return simple(b"Apparently Redis did not crash: test passed")


# Replication and cluster ----------------------------------------------------------------------------------------


@subcommand(b"change-repl-id", 0)
def _change_repl_id(client: Session, arguments: list[bytes]) -> bytes:
    client.server.log.warning("Changing replication IDs after receiving DEBUG change-repl-id")
    client.server.replication.state.note_ancestor()
    client.server.replication.state.change_replication_id()
    client.server.replication.state.clear_replication_id2()
    return OK


@subcommand(b"replicate", 1, _ANY)
def _replicate(client: Session, arguments: list[bytes]) -> bytes:
    """Send a command to the replicas without running it here. Their data sets then differ from this one."""
    client.db.keyspace.propagate(client.db.index, ReplicasOnly(arguments))
    return OK


@subcommand(b"drop-cluster-packet-filter", 1)
def _drop_cluster_packet_filter(client: Session, arguments: list[bytes]) -> bytes:
    kind = parse_integer(arguments[0])
    if client.server.cluster is not None:
        client.server.cluster.dropped_message_type = kind
    return OK


@subcommand(b"clusterlink", 3)
def _clusterlink(client: Session, arguments: list[bytes]) -> bytes:
    server = client.server
    if server.engine is None or server.cluster is None:
        raise CommandError(b"ERR Debug option only available for cluster mode enabled setup!")
    direction = arguments[1].lower()
    node = server.cluster.nodes.get(arguments[2].decode("latin-1"))
    if node is None:
        raise CommandError(b"ERR Unknown node %b" % arguments[2])
    if arguments[0].lower() != b"kill" or direction not in (b"to", b"from", b"all"):
        raise CommandError(b"ERR Unknown direction %b" % arguments[1])
    server.engine.kill_links(node.node_id, direction in (b"to", b"all"), direction in (b"from", b"all"))
    return OK


@subcommand(b"slotmigration", 2)
def _slotmigration(client: Session, arguments: list[bytes]) -> bytes:
    """Stall slot migrations: on the source before it pauses writes, or on the target before it claims the slots."""
    migrations, option = client.server.migrations, arguments[0].lower()
    if option not in (b"prevent-pause", b"prevent-failover"):
        raise _UnknownSubcommand
    if migrations is not None:
        if option == b"prevent-pause":
            migrations.engine.debug.prevents_pause = arguments[1] != b"0"
        else:
            migrations.engine.debug.prevents_claim = arguments[1] != b"0"
        migrations.wake()
    return OK


@subcommand(b"fault", 1, _ANY)
def _fault(client: Session, arguments: list[bytes]) -> bytes:
    """Inject a fault, or report a peer's failure without waiting for the node timeout (not in Redis)."""
    if arguments[0].lower() == b"unused":
        return client.server.faults.of_commands.describe_unused()
    try:
        client.server.faults.execute(arguments[0].lower(), [argument.decode("latin-1") for argument in arguments[1:]])
    except (LookupError, ValueError):
        raise _UnknownSubcommand from None
    return OK


# Protocol -------------------------------------------------------------------------------------------------------

_PROTOCOL_NAMES = b"string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false"


@subcommand(b"protocol", 1)
def _protocol(client: Session, arguments: list[bytes]) -> bytes:
    """Reply with a value of the given type, for tests of client libraries."""
    proto = client.encoder
    is_resp3 = proto.version == 3
    numbers = [integer(number) for number in range(3)]
    big = b"1234567999999999999999999999999999999"
    name = arguments[0].lower()
    if name == b"push":
        if not is_resp3:
            raise CommandError(b"ERR RESP2 is not supported by this command")
        client.push(proto.push([bulk(b"server-cpu-usage"), integer(42)]))
        return bulk(b"Some real reply following the push reply")
    attribute = b"|1\r\n" + bulk(b"key-popularity") + array([bulk(b"key:123"), integer(90)]) if is_resp3 else b""
    replies = {
        b"string": bulk(b"Hello World"),
        b"integer": integer(12345),
        b"double": proto.double(3.141),
        b"bignum": b"(%b\r\n" % big if is_resp3 else bulk(big),
        b"null": proto.null,
        b"array": array(numbers),
        b"set": proto.set(numbers),
        b"map": proto.map([part for number in range(3) for part in (integer(number), proto.boolean(number == 1))]),
        b"attrib": attribute + bulk(b"Some real reply following the attribute"),
        b"true": proto.boolean(True),
        b"false": proto.boolean(False),
        b"verbatim": proto.verbatim(b"This is a verbatim\nstring"),
    }
    if name not in replies:
        raise CommandError(b"ERR Wrong protocol type name. Please use one of the following: %b" % _PROTOCOL_NAMES)
    return replies[name]


@subcommand(b"help", 0)
def _help(client: Session, arguments: list[bytes]) -> bytes:
    return help_of(b"DEBUG", client, arguments)
