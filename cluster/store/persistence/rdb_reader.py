"""Reads an RDB file or stream incrementally.

:class:`RdbParser` gets bytes in chunks of any size and passes keys to an :class:`RdbSink`. It reads files that the
event loop loads between two iterations, snapshots from a replica's socket, and files with an AOF after the RDB part.

Any input leads to keys, a request for more bytes, or an RdbError with the offset and Redis's text. Besides what the
sink keeps, the parser needs memory only for twice the current entry, or 32 MiB. Keys are passed on before the checksum
at the end is known. A caller that cannot use partial data must discard it after an RdbError.

Entries are decoded directly from the buffer. If it ends inside a list or a large set, hash or sorted set, the parser
keeps the elements so far and continues with the next bytes. Any other entry is decoded again from its start, once there
are at least twice as many bytes, and as many as the entry is known to need. The total time therefore stays linear.
Such entries include hashes with expiring fields, and lists in the layouts from before Redis 7.0. A stream is skipped
first, which is much cheaper, and is decoded again only when its end has arrived.

See rdbLoadRioWithLoadingCtx in rdb.c.

``*_ms`` is in Unix milliseconds, ``idle_s`` is in seconds, and offsets are in bytes.
"""

from __future__ import annotations

import contextlib
import enum
from collections.abc import Callable, Iterator
from typing import Any, BinaryIO, Final

import attrs

from cluster.base.errors import RdbError, UnknownRdbFormat
from cluster.base.native.snapshots import read_keys
from cluster.base.resp.integers import atoll
from cluster.base.settings import Settings
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import is_node_id, ranges_to_bits
from cluster.store.persistence.crc64 import crc64
from cluster.store.persistence.hash_templates import read_template
from cluster.store.persistence.rdb_cursor import UNREADABLE, Cursor, ShortRead
from cluster.store.persistence.rdb_format import (
    AFTER_REDIS_8_10,
    BLESS_IS_IGNORED,
    FIRST_OPCODE,
    FIRST_VERSION_WITH_CHECKSUM,
    MAGIC,
    TEMPLATE_VERSIONS,
    VALKEY_9_VERSION,
    VALKEY_MAGIC,
    VALKEY_VERSIONS,
    ModuleOpcode,
    Opcode,
    describe_newer,
    is_newer,
    lacking_feature,
    module_type_name,
    rdb_error,
)
from cluster.store.persistence.rdb_imports import ImportPending, check_aux, check_key
from cluster.store.persistence.rdb_values import DECODERS, DEFAULTS, EmptyValue, Reader
from cluster.store.persistence.stream_extent import STREAM_VERSIONS, skip_stream
from cluster.store.persistence.value_reader import is_value_type, read_value

HEADER_BYTES: Final = 9
SHORT_READ: Final = "Short read or OOM loading DB. Unrecoverable error, aborting now."
CHECKSUM_BYTES: Final = 8
READ_CHUNK_BYTES: Final = 1 << 20
_VERSIONS: Final = {MAGIC: range(1, VALKEY_9_VERSION), VALKEY_MAGIC: VALKEY_VERSIONS}
_COMPRESSED_MAGIC: Final = b"VCS"
_EMPTY_KEYS_LOGGED: Final = 10
_SHOWN_KEY_BYTES: Final = 100
_KEYS_AT_ONCE: Final = 256
_AHEAD_BYTES: Final = 32 << 20
_REPAIRED_KEYS_LOGGED: Final = 5
INDEXES_OF_REDIS: Final = "ft_index0"
_INDEX_NAMES_LOGGED: Final = 100


class Progress(enum.Enum):
    """The reasons for which :meth:`RdbParser.parse` returns."""

    NEED_DATA = "need data"
    PAUSED = "paused"
    """The requested number of keys was read; more can be parsed at once."""
    DONE = "done"


class RdbSink:
    """The receiver of a file's contents. Subclasses override methods; those of this class ignore their input."""

    packing_limits: tuple[tuple[int, int, int], ...] | None = None
    """The size limits within which the native reader packs collections (keyspace.packed). None: never pack."""
    uses: list[tuple[bytes, int | None, int | None]] | None = None
    """The idle times and frequencies of the keys that :meth:`keys` gets next. None: such keys come one by one."""
    settings: Settings = DEFAULTS
    """The settings that decide on the encodings of collections."""

    def key(
        self,
        database: int,
        key: bytes,
        value: Any,
        expire_ms: int | None,
        idle_s: int | None,
        frequency: int | None,
    ) -> None:
        """Store a key."""

    def keys(self, database: int, keys: list[tuple[bytes, Any, int | None]]) -> None:
        """Store several keys, each with its value and expiry time."""
        for key, value, expire_ms in keys:
            self.key(database, key, value, expire_ms, None, None)

    def expired(self, database: int, key: bytes) -> None:
        """Handle a key that was dropped because it is expired."""

    def function(self, source: bytes) -> None:
        """Store the source of a function library."""
        self.log("warning", "The RDB file contains a function library, which is skipped: functions are not loaded here")

    def resize(self, database: int, keys: int, expires: int) -> None:
        """Take the file's numbers of keys and expiries in a database. They are only a hint and may be wrong."""

    def log(self, level: str, text: str) -> None:
        """Write a line to the log. ``level`` is a value of the loglevel directive."""


@attrs.define
class LoadCounts:
    """The results of a load so far."""

    keys_loaded: int = 0
    keys_expired: int = 0
    empty_keys_skipped: int = 0
    has_omissions: bool = False
    """True if a corrupt value was repaired, or a search index or the data of a module was skipped."""


@attrs.frozen
class LoadPolicy:
    """The options for reading a file."""

    verify_checksum: bool = True
    """The setting rdbchecksum."""
    drop_expired_before_ms: int | None = None
    """Keys with an earlier expiry are dropped. A master that loads its own file sets the current time. None keeps all
    keys: for a full synchronisation, where the master's DEL decides, and for the base of an AOF, where later commands
    decide."""
    database_count: int = 16
    total_bytes: int | None = None
    """The size of the whole input, if it is known. Lengths that lead beyond it are refused at once."""
    refuses_module_data: bool = False
    """True for a server, whose next save would destroy the auxiliary data of a module. Other readers log it."""
    accepts_damage: bool = True
    """True: repair damage that only Redis's deep checks find. False: such damage is an error (sanitize-dump-payload
    yes)."""


class RdbParser:
    """An incremental parser; see the module's docstring."""

    def __init__(self, sink: RdbSink, policy: LoadPolicy | None = None, unix_s: int | None = None) -> None:
        self.sink = sink
        self.policy = policy or LoadPolicy()
        self.unix_s = unix_s
        """The current time, to log the file's age. None: do not log it."""
        self.version = 0
        self.aux: dict[bytes, bytes] = {}
        """The file's information about itself: redis-ver, ctime, repl-id, repl-offset …"""
        self.slot_imports: list[tuple[str, int]] = []
        """The imports that were open when Valkey saved the file: the name, and a bit for each slot."""
        self.counts = LoadCounts()
        self.done = False
        self.waits_for_imports = False
        """If True, :meth:`parse` pauses before an entry whose code is being imported, and sets ``awaits_import``."""
        self.awaits_import = False
        self._cursor = Cursor(b"", 0, 0, self.policy.accepts_damage)
        self.skipped_modules: list[str] = []
        """The modules whose auxiliary data was skipped."""
        self._repairs: dict[str, list[bytes]] = {}
        """The keys whose values were repaired, for each kind of damage."""
        self._templates: dict[bytes, list[bytes]] = {}
        self._has_blessed_keys = False
        self._pending: list[bytes] = []
        self._pending_bytes = 0
        self._wanted_bytes = HEADER_BYTES
        self._ended = False
        self._starved = True
        """True while the parser waits until ``_wanted_bytes`` are available."""
        self._crc = 0
        self._crc_position = 0
        self._database = 0
        self._expire_ms: int | None = None
        self._idle_s: int | None = None
        self._frequency: int | None = None
        self._unfinished: tuple[int, bytes, Reader] | None = None
        """The type code and the key of a partly read collection, and the function that reads the rest."""
        self._is_retry = False
        """True if the buffer ended inside the value that is read next."""

    # Input ------------------------------------------------------------------------------------------------------

    @property
    def offset(self) -> int:
        """The number of parsed bytes."""
        return self._cursor.offset

    def feed(self, chunk: bytes) -> None:
        """Add bytes. Call :meth:`parse` afterwards."""
        if chunk:
            self._pending.append(chunk)
            self._pending_bytes += len(chunk)

    def feed_end(self) -> None:
        """Mark the end of the input. An incomplete entry is an error from now on."""
        self._ended = True

    def leftover(self) -> bytes:
        """Return the bytes after the end of the RDB part (an AOF, an end mark). Call it when the parser is done."""
        return b"".join((self._cursor.data[self._cursor.position :], *self._pending))

    def _refill(self) -> bool:
        """Add the fed bytes to the buffer; return False if they are too few for the current entry."""
        cursor = self._cursor
        left = len(cursor.data) - cursor.position
        if self._pending_bytes == 0 or (left + self._pending_bytes < self._wanted_bytes and not self._ended):
            return False
        self._update_crc()
        rest = cursor.data[cursor.position :]
        data = b"".join((rest, *self._pending)) if rest or len(self._pending) != 1 else self._pending[0]
        self._cursor = Cursor(data, 0, cursor.offset, self.policy.accepts_damage)
        self._cursor.repairs = cursor.repairs
        self._crc_position = 0
        self._pending = []
        self._pending_bytes = 0
        return True

    def _update_crc(self) -> None:
        position = self._cursor.position
        if self.policy.verify_checksum and position > self._crc_position:
            with memoryview(self._cursor.data) as view:
                self._crc = crc64(view[self._crc_position : position], self._crc)
        self._crc_position = position

    def _fell_short(self, start: int, short: ShortRead) -> bool:
        """Return to ``start`` and wait for more bytes. Return True if more are available already.

        Raises RdbError if no more can come.
        """
        cursor = self._cursor
        available = len(cursor.data) - start
        needed = available + short.missing_bytes
        cursor.position = start
        total = self.policy.total_bytes
        if total is not None and cursor.offset + needed > total:
            raise self._end_of_file()
        self._wanted_bytes = max(needed, 2 * available)
        if total is not None:  # These bytes surely come. More of them save attempts at a large collection.
            wanted = max(self._wanted_bytes, min(16 * available, _AHEAD_BYTES))
            self._wanted_bytes = min(wanted, total - cursor.offset)
        if self._refill():
            return True
        if self._ended:
            raise self._end_of_file()
        return False

    def _end_of_file(self) -> RdbError:
        end = self._cursor.base_offset + len(self._cursor.data)
        self.sink.log("warning", SHORT_READ)
        return rdb_error(end, UNREADABLE)

    # Parsing ----------------------------------------------------------------------------------------------------

    def parse(self, max_keys: int | None = None) -> Progress:
        """Parse until the input ends, ``max_keys`` keys were read, or more bytes are needed."""
        if self._starved and not self._refill() and not self._ended:
            return Progress.NEED_DATA
        self._starved = self.awaits_import = False
        remaining = -1 if max_keys is None else max_keys
        while not self.done and remaining != 0:
            start = self._cursor.position
            try:
                if self.version == 0:
                    self._header()
                    continue
                if self._unfinished is None:
                    remaining -= self._entry()
                else:
                    self._value(*self._unfinished)
                    remaining -= 1
                remaining -= self._run_of_keys(remaining)
            except ShortRead as short:
                if not self._fell_short(start if self._unfinished is None else self._cursor.position, short):
                    self._starved = True
                    return Progress.NEED_DATA
            except ImportPending:
                self._cursor.position, self.awaits_import = start, True
                break
        return Progress.DONE if self.done else Progress.PAUSED

    def _header(self) -> None:
        cursor = self._cursor
        header = cursor.take(HEADER_BYTES)
        magic = next(filter(header.startswith, _VERSIONS), None)
        if header.startswith(_COMPRESSED_MAGIC):
            raise UnknownRdbFormat("Can't handle Valkey's lz4 and zstd files. Save this one with rdbcompression yes")
        if magic is None:
            raise UnknownRdbFormat("Wrong signature trying to load DB from file (offset 0)")
        version = atoll(header[len(magic) :])
        if version not in _VERSIONS[magic]:
            raise UnknownRdbFormat(f"Can't handle RDB format version {version} (offset {len(magic)})")
        self.version = version
        if is_newer(version):
            self.sink.log("warning", describe_newer(version))

    def _entry(self) -> bool:
        """Read one opcode or one key; return True for a key."""
        cursor = self._cursor
        code = cursor.byte()
        if is_value_type(code, self.version):
            if self.waits_for_imports:
                check_key(code, cursor)
            self._key(code)
            return True
        if lacking := lacking_feature(code, self.version):
            key = "" if code >= FIRST_OPCODE else f" in the key '{_readable(cursor.string()[:_SHOWN_KEY_BYTES])}'"
            raise RdbError(f"The RDB file has {lacking}{key}, which Hashslot does not support")
        handler = _OPCODES.get(code)
        if handler is None:
            raise cursor.error(f"Unknown RDB encoding type {code}")
        handler(self)
        return False

    def _key(self, code: int) -> None:
        key = self._cursor.string()
        if self._is_retry and code in STREAM_VERSIONS:
            self._await_stream(STREAM_VERSIONS[code])
        self._value(code, key, None)

    def _await_stream(self, version: int) -> None:
        """Raise ShortRead if the stream at the cursor is incomplete and more bytes can come."""
        cursor, total = self._cursor, self.policy.total_bytes
        if self._ended or (total is not None and cursor.base_offset + len(cursor.data) >= total):
            return
        with contextlib.suppress(RdbError):  # The decoder reports damage.
            try:
                skip_stream(Cursor(cursor.data, cursor.position), version)
            except ShortRead:
                raise ShortRead(1) from None  # An unchecked length must not get the file refused as truncated.

    def _value(self, code: int, key: bytes, read_rest: Reader | None) -> None:
        """Read a key's value, or the rest of it, and pass the key on."""
        cursor = self._cursor
        expire_ms = self._expire_ms
        self._unfinished, self._is_retry = None, False
        try:
            if read_rest is None:
                value = read_value(code, cursor, self.sink.settings, self._templates)
            else:
                _read, build = DECODERS[code]
                value = build(read_rest(cursor), self.sink.settings)
        except ShortRead as short:
            self._is_retry = True
            if short.read_rest is not None:
                self._unfinished = code, key, short.read_rest
            raise
        except EmptyValue:
            self._skip_empty(key)
        else:
            limit_ms = self.policy.drop_expired_before_ms
            if expire_ms is not None and limit_ms is not None and expire_ms < limit_ms:
                self.counts.keys_expired += 1
                self.sink.expired(self._database, key)
            else:
                self.counts.keys_loaded += 1
                self.sink.key(self._database, key, value, expire_ms, self._idle_s, self._frequency)
        if cursor.repairs is not None:
            self.counts.has_omissions = True
            for what in cursor.repairs:
                self._repairs.setdefault(what, []).append(key)
        self._expire_ms = self._idle_s = self._frequency = None

    def _run_of_keys(self, limit: int) -> int:
        """Pass on the next keys in the usual layouts, at most ``limit`` (negative: all); return their number.

        The result is the same as with :meth:`_entry`, which reads all that is incomplete, damaged or rare.
        """
        if self.done or not (self._expire_ms is self._idle_s is self._frequency is None):
            return 0
        cursor, sink = self._cursor, self.sink
        count = 0
        while count != limit:
            most = _KEYS_AT_ONCE if limit < 0 else min(limit - count, _KEYS_AT_ONCE)
            keys, cursor.position = read_keys(cursor.data, cursor.position, most, sink.packing_limits, sink.uses)
            if keys:
                sink.keys(self._database, self._without_expired(keys))
            count += len(keys)
            if len(keys) < most:
                break
        return count

    def _without_expired(self, keys: list[tuple[bytes, Any, int | None]]) -> list[tuple[bytes, Any, int | None]]:
        """Count the keys, and drop the expired ones if the policy says so."""
        limit_ms = self.policy.drop_expired_before_ms
        kept = keys if limit_ms is None else [entry for entry in keys if entry[2] is None or entry[2] >= limit_ms]
        if limit_ms is not None and len(kept) < len(keys):
            for key, _value, expire_ms in keys:
                if expire_ms is not None and expire_ms < limit_ms:
                    self.sink.expired(self._database, key)
        self.counts.keys_loaded += len(kept)
        self.counts.keys_expired += len(keys) - len(kept)
        return kept

    def _skip_empty(self, key: bytes) -> None:
        self.counts.empty_keys_skipped += 1
        if self.counts.empty_keys_skipped <= _EMPTY_KEYS_LOGGED:
            self.sink.log("warning", f"rdbLoadObject skipping empty key: {_readable(key)}")

    def _on_expire_time(self) -> None:
        self._expire_ms = int.from_bytes(self._cursor.take(4), "little", signed=True) * 1000

    def _on_expire_time_ms(self) -> None:
        expire_ms = self._cursor.milliseconds()
        self._expire_ms = None if expire_ms == -1 else expire_ms  # For Redis, -1 means that the key does not expire.

    def _on_frequency(self) -> None:
        self._frequency = self._cursor.byte()

    def _on_idle(self) -> None:
        self._idle_s = self._cursor.length()

    def _on_select(self) -> None:
        database = self._cursor.length()
        if database >= self.policy.database_count:
            raise RdbError(
                "FATAL: Data file was created with a Redis server configured to handle more than "
                f"{self.policy.database_count} databases. Exiting (offset {self.offset})"
            )
        self._database = database

    def _on_resize(self) -> None:
        keys = self._cursor.length()
        expires = self._cursor.length()
        self.sink.resize(self._database, keys, expires)

    def _on_hash_template(self) -> None:
        if self.version not in TEMPLATE_VERSIONS:
            raise self._cursor.error(f"Unknown RDB encoding type {Opcode.HASH_TEMPLATE.value}")
        template_id, names = read_template(self._cursor, self._templates)
        self._templates[template_id] = names

    def _on_no_evict(self) -> None:
        if self.version not in AFTER_REDIS_8_10:
            raise self._cursor.error(f"Unknown RDB encoding type {Opcode.NO_EVICT.value}")
        if not self._has_blessed_keys:
            self._has_blessed_keys = True
            self.sink.log("warning", BLESS_IS_IGNORED)

    def _on_slot_info(self) -> None:
        for _ in range(3):
            self._cursor.length()

    def _on_slot_import(self) -> None:
        cursor = self._cursor
        name, count = cursor.string().decode("latin-1"), cursor.length()
        ranges = [(cursor.length(), cursor.length()) for _ in range(count if count <= SLOT_COUNT else 0)]
        if not (is_node_id(name) and ranges and all(start <= end < SLOT_COUNT for start, end in ranges)):
            raise cursor.error("Invalid record of a slot import")
        self.slot_imports.append((name, ranges_to_bits(ranges)))

    def _on_aux(self) -> None:
        name = self._cursor.string()
        text = self._cursor.string()
        if self.waits_for_imports:
            check_aux(name, text)
        self.aux[name] = text
        line = describe_aux(name, text, self.unix_s)
        if line is not None:
            self.sink.log(*line)

    def _on_module_aux(self) -> None:
        cursor = self._cursor
        module = module_type_name(cursor.length())
        when_opcode = cursor.length()
        cursor.length()
        if when_opcode != ModuleOpcode.UINT:
            raise cursor.error("bad when_opcode")
        texts: list[bytes] = []
        if not cursor.skip_module_data(texts if module == INDEXES_OF_REDIS else None):
            return
        if module != INDEXES_OF_REDIS and self.policy.refuses_module_data:  # Indexes can be built again from the keys.
            raise cursor.error(f"The RDB file contains AUX module data I can't load: no matching module '{module}'")
        self.skipped_modules.append(module)
        self.counts.has_omissions = True
        self.sink.log("warning", _describe_skipped(module, texts))

    def _on_function2(self) -> None:
        self.sink.function(self._cursor.string())

    def _on_function(self) -> None:
        cursor = self._cursor
        name, engine = cursor.string(), cursor.string()
        if cursor.length():
            cursor.string()  # A description, which the final format does not have.
        self.sink.function(b"#!%b name=%b\n%b" % (engine, name, cursor.string()))

    def _on_end(self) -> None:
        cursor = self._cursor
        if self.version >= FIRST_VERSION_WITH_CHECKSUM:
            end = cursor.position
            stored = int.from_bytes(cursor.take(CHECKSUM_BYTES), "little")
            cursor.position = end
            self._update_crc()
            cursor.position = end + CHECKSUM_BYTES
            self._verify(stored)
        self.done = True
        for what, keys in self._repairs.items():
            self.sink.log("warning", describe_repair(what, keys))
        counts = self.counts
        line = f"Done loading RDB, keys loaded: {counts.keys_loaded}, keys expired: {counts.keys_expired}"
        if counts.empty_keys_skipped:
            self.sink.log("warning", f"{line}, empty keys skipped: {counts.empty_keys_skipped}.")
        else:
            self.sink.log("notice", f"{line}.")

    def _verify(self, stored: int) -> None:
        if not self.policy.verify_checksum:
            return
        if stored == 0:
            self.sink.log("warning", "RDB file was saved with checksum disabled: no check performed.")
        elif stored != self._crc:
            text = f"Wrong RDB checksum expected: ({self._crc:x}) but got ({stored:x})"
            self.sink.log("warning", f"{text}. Aborting now.")
            raise rdb_error(self.offset, f"RDB CRC error ({text})")


_OPCODES: Final[dict[int, Callable[[RdbParser], None]]] = {
    Opcode.EXPIRETIME: RdbParser._on_expire_time,
    Opcode.EXPIRETIME_MS: RdbParser._on_expire_time_ms,
    Opcode.FREQ: RdbParser._on_frequency,
    Opcode.IDLE: RdbParser._on_idle,
    Opcode.EOF: RdbParser._on_end,
    Opcode.SELECTDB: RdbParser._on_select,
    Opcode.RESIZEDB: RdbParser._on_resize,
    Opcode.HASH_TEMPLATE: RdbParser._on_hash_template,
    Opcode.NO_EVICT: RdbParser._on_no_evict,
    Opcode.SLOT_INFO: RdbParser._on_slot_info,
    Opcode.SLOT_IMPORT: RdbParser._on_slot_import,
    Opcode.AUX: RdbParser._on_aux,
    Opcode.MODULE_AUX: RdbParser._on_module_aux,
    Opcode.FUNCTION: RdbParser._on_function,
    Opcode.FUNCTION2: RdbParser._on_function2,
}


def describe_repair(what: str, keys: list[bytes]) -> str:
    """Return the log line about values with the same kind of damage."""
    names = ", ".join(f"'{_readable(key)}'" for key in keys[:_REPAIRED_KEYS_LOGGED])
    more = ", ..." if len(keys) > _REPAIRED_KEYS_LOGGED else ""
    return f"RDB: repaired {what}. Keys: {len(keys)} ({names}{more})"


def _describe_skipped(module: str, texts: list[bytes]) -> str:
    """Return the log line about a module's auxiliary data. The layout of Redis's indexes is not documented."""
    line = f"The RDB file contains AUX module data of '{module}', which is skipped: "
    shown = dict.fromkeys(_readable(text.rstrip(b"\0")[:_SHOWN_KEY_BYTES]) for text in texts)
    names = [f"'{name}'" for name in shown if name and name.isprintable()][:_INDEX_NAMES_LOGGED]
    if not names:
        return f"{line}the module is unknown"
    line += f"the search index {names[0]} is missing, and so is any other. Create them again with FT.CREATE"
    others = ", ".join(names[1:])
    return f"{line}. The data also names these indexes, fields and prefixes: {others}" if others else line


def _readable(text: bytes) -> str:
    return text.decode("utf-8", "backslashreplace")


def describe_aux(name: bytes, text: bytes, unix_s: int | None) -> tuple[str, str] | None:
    """Return the log line (level, text) that Redis writes for an aux field, or None."""
    match name.lower():
        case _ if name.startswith(b"%"):
            return "notice", f"RDB '{_readable(name)}': {_readable(text)}"
        case b"redis-ver":
            return "notice", f"Loading RDB produced by version {_readable(text)}"
        case b"valkey-ver":
            return "notice", f"Loading RDB produced by Valkey version {_readable(text)}"
        case b"ctime":
            return None if unix_s is None else ("notice", f"RDB age {max(0, unix_s - atoll(text))} seconds")
        case b"used-mem":
            return "notice", f"RDB memory usage when created {atoll(text) / (1024 * 1024):.2f} Mb"
        case b"aof-preamble":
            return ("notice", "RDB has an AOF tail") if atoll(text) else None
        case b"aof-base":
            return ("notice", "RDB is base AOF") if atoll(text) else None
        case b"redis-bits" | b"lua" | b"repl-stream-db" | b"repl-id" | b"repl-offset" | b"slot-info":
            return None
        case b"cluster-slot-states" | b"durable-bookmark" | b"hashslot-moves" | b"hashslot-open-slots":
            return None
    return "debug", f"Unrecognized RDB AUX field: '{_readable(name)}'"


def load_slices(parser: RdbParser, file: BinaryIO, max_keys: int) -> Iterator[int]:
    """Parse the RDB part of ``file``. Yield the offset after every ``max_keys`` keys, after each chunk and at the end.

    If bytes after the RDB part (an AOF) were read already, :meth:`RdbParser.leftover` returns them.
    """
    while True:
        match parser.parse(max_keys):
            case Progress.DONE:
                yield parser.offset
                return
            case Progress.NEED_DATA:
                chunk = file.read(READ_CHUNK_BYTES)
                parser.feed(chunk)
                if not chunk:
                    parser.feed_end()
            case Progress.PAUSED:
                pass
        yield parser.offset
