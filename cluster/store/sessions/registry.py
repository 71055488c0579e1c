"""The command table: one row with all metadata for each command and subcommand.

A handler is declared with ``@command("client|setname")``. Its arity, flags, key positions and ACL categories are those
of the server that ``compatible-with`` names (records.py), and the command exists where that server has it. The
declaration adds other properties. It also holds the metadata of a command that no such server has (see metadata.py).

A command without a handler is not in the table: COMMAND does not list it, and it is an unknown command.

Handler contract: ``handler(client, argv) -> bytes | None``. The bytes are the whole encoded reply. None means that the
reply comes later, because the client was blocked, or never. To refuse a request a handler raises CommandError. Handlers
never await.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple, final

from cluster.base.compat.table import COMPAT_MODES, VALKEY_9_1
from cluster.store.sessions import records as recorded

if TYPE_CHECKING:
    from cluster.store.acl.checks import ChannelArguments
    from cluster.store.sessions.metadata import Metadata
    from cluster.store.sessions.session import Session

Handler = Callable[["Session", list[bytes]], bytes | None]
Positions = list[tuple[int, list[str]]]
"""(index into argv, flags such as RO, access, RW, update, delete, insert)"""
KeyFinder = Callable[[list[bytes]], Positions | None]
"""Finds the keys of a request. None stands for a request that the handler refuses before it uses a key."""


class Flag:
    """The flags of COMMAND INFO and, from PROTECTED on, flags that only a handler's declaration sets.

    They are bare numbers, because testing a member of an enum takes longer than many commands.
    """

    WRITE: Final = 1 << 0
    READONLY: Final = 1 << 1
    DENYOOM: Final = 1 << 2
    ADMIN: Final = 1 << 3
    PUBSUB: Final = 1 << 4
    NOSCRIPT: Final = 1 << 5
    BLOCKING: Final = 1 << 6
    LOADING: Final = 1 << 7
    STALE: Final = 1 << 8
    SKIP_MONITOR: Final = 1 << 9
    SKIP_SLOWLOG: Final = 1 << 10
    ASKING: Final = 1 << 11
    FAST: Final = 1 << 12
    NO_AUTH: Final = 1 << 13
    NO_MULTI: Final = 1 << 14
    MOVABLEKEYS: Final = 1 << 15
    ALLOW_BUSY: Final = 1 << 16
    NO_ASYNC_LOADING: Final = 1 << 17
    NO_MANDATORY_KEYS: Final = 1 << 18
    MODULE: Final = 1 << 19
    PROTECTED: Final = 1 << 20
    """Refused unless enable-debug-command or enable-module-command allows it."""
    MAY_REPLICATE: Final = 1 << 21
    """May change data or send to replicas without being a write command. CLIENT PAUSE WRITE delays it."""
    TOUCHES_ARBITRARY_KEYS: Final = 1 << 22
    """Keys that expire during the command are unrelated: each deletion is replicated on its own."""
    RUNS_SCRIPT: Final = 1 << 23
    """The flags declared by the script decide what the command may do."""
    ENDS_TRANSACTION: Final = 1 << 24
    """Runs inside MULTI instead of being queued, even when memory is exhausted."""
    NOT_QUEUED: Final = 1 << 25
    """Runs inside MULTI instead of being queued; its handler then refuses it."""
    ALLOWED_WHEN_SUBSCRIBED: Final = 1 << 26
    """Allowed for RESP2 clients that have subscriptions."""
    REPORTS_MEMORY: Final = 1 << 27
    """Reports the used memory. Therefore the buffers are counted for maxmemory before it."""
    IMPORTS_LATE: Final = 1 << 28
    """May need code that a node imports at its first use."""


LATENCY_BUCKETS: Final = 64
_BUCKET_MIN: Final = 6


class Declaration(NamedTuple):
    """The arguments of :func:`command` for one handler."""

    handler: Handler | None = None
    flags: tuple[int, ...] = ()
    channels: ChannelArguments | None = None
    find_keys: KeyFinder | None = None
    metadata: Metadata | None = None
    docs: dict[str, Any] | None = None


_UNDECLARED: Final = Declaration()


_USES_DATA: Final = {
    **dict.fromkeys((b"exec", b"cluster|setslot", b"cluster|getkeysinslot", b"cluster|countkeysinslot"), True),
    **dict.fromkeys((b"cluster|migrateslots", b"cluster|cancelslotmigrations"), True),
    **dict.fromkeys((b"dbsize", b"lolwut"), False),  # Tools ask for DBSIZE as they do for INFO, also in an outage.
}
"""The commands whose flags and keys do not tell whether they use data."""


@final
class Command:
    """One row of the table. ``name`` is the full lower-case name, ``client|setname`` for a subcommand."""

    __slots__ = (
        "acl_categories",
        "acl_names",
        "arity",
        "calls",
        "concerns_node",
        "declaration",
        "ends_transaction",
        "failed_calls",
        "first_key",
        "flags",
        "grows_much",
        "handler",
        "has_key_range",
        "has_keys",
        "implies_asking",
        "is_allowed_when_subscribed",
        "is_exec",
        "is_may_replicate",
        "is_never_queued",
        "is_quick",
        "is_shard_pubsub",
        "is_write",
        "key_count_at",
        "key_step",
        "last_key",
        "latencies",
        "name",
        "nanoseconds",
        "record",
        "rejected_calls",
        "reports_memory",
        "runs_script",
        "single_key",
        "subcommands",
        "touches_arbitrary_keys",
        "uses_data",
        "uses_only_keys",
    )

    def __init__(self, record: list[Any], handler: Handler | None, declaration: Declaration = _UNDECLARED) -> None:
        name, arity, flags, first, last, step, categories, _tips, specs, _subcommands = record
        declared = declaration.flags
        self.record = record
        self.declaration = declaration
        self.name = name.lower().encode()
        # Redis records no arity for the commands of modules. Routing and ACL rely on the key being there.
        self.arity: int = -2 if arity == -1 and "module" in flags and specs else arity
        self.first_key: int = first
        self.last_key: int = last
        self.key_step: int = step
        self.acl_categories: list[str] = categories
        self.acl_names: tuple[bytes, ...] = (self.name,)
        """The commands that ACL rules must allow; other ones if ACL rules cannot name this command."""
        self.flags: int = _union(tuple(flags), declared)
        self.has_keys = bool(specs)
        self.implies_asking: bool = "asking" in flags
        self.is_write: bool = "write" in flags
        self.is_may_replicate: bool = self.is_write or Flag.MAY_REPLICATE in declared
        self.is_shard_pubsub: bool = self.has_keys and "pubsub" in flags
        self.runs_script: bool = Flag.RUNS_SCRIPT in declared
        self.ends_transaction: bool = Flag.ENDS_TRANSACTION in declared
        self.is_never_queued: bool = self.ends_transaction or Flag.NOT_QUEUED in declared
        self.is_allowed_when_subscribed: bool = Flag.ALLOWED_WHEN_SUBSCRIBED in declared
        self.touches_arbitrary_keys: bool = Flag.TOUCHES_ARBITRARY_KEYS in declared
        self.reports_memory: bool = Flag.REPORTS_MEMORY in declared
        self.is_exec: bool = self.name == b"exec"
        self.uses_data: bool = _USES_DATA.get(
            self.name, self.is_write or "readonly" in flags or (self.has_keys and not self.is_shard_pubsub)
        )
        """True if a durable shard holds the reply until a majority has the data."""
        self.handler = handler
        self.subcommands: dict[bytes, Command] | None = None
        movable = "movablekeys" in flags
        self.single_key: bool = first == 1 and last == 1 and len(specs) == 1 and not movable
        self.has_key_range: bool = first > 0 and not movable
        """True if ``first_key``, ``last_key`` and ``key_step`` tell all keys."""
        is_counted = bool(specs) and specs[-1]["find_keys"]["type"] == "keynum"
        self.key_count_at: int = specs[-1]["begin_search"]["spec"]["index"] if is_counted else 0
        """The position of ``numkeys``, which the keys follow; 0 if the command has none."""
        if is_counted:
            self.key_step = specs[-1]["find_keys"]["spec"]["keystep"]
        is_admin = "admin" in flags or self.name == b"migrate"
        self.uses_only_keys: bool = self.has_keys and not (is_admin or self.runs_script or self.is_shard_pubsub)
        """True if the command uses nothing but its keys. Earlier writes need not be propagated before it runs."""
        self.concerns_node: bool = is_admin or not (
            self.has_keys or self.is_exec or self.flags & (Flag.FAST | Flag.READONLY)
        )
        """True if the command may leave work for the cluster bus or for replication."""
        is_fast = "fast" in flags or self.name == b"set"
        self.is_quick: bool = is_fast and not self.flags & (Flag.BLOCKING | Flag.NOSCRIPT | Flag.ADMIN)
        """True if consecutive calls may be timed together: the command is short, never waits and has no secret."""
        self.grows_much: bool = self.is_write and not is_fast
        """True if a short request may add much data. Therefore maxmemory is checked after it."""
        self.calls = 0
        self.nanoseconds = 0
        self.rejected_calls = 0
        self.failed_calls = 0
        self.latencies: list[int] = []
        """Number of calls by duration: bucket n counts 2**(n-1) to 2**n - 1 ns. Empty before the first call."""

    @property
    def usec(self) -> int:
        """Microseconds spent in all calls."""
        return self.nanoseconds // 1000

    def accepts(self, argument_count: int) -> bool:
        """Return whether a request of ``argument_count`` words (the name included) fits the arity."""
        return argument_count == self.arity if self.arity > 0 else argument_count >= -self.arity

    def note_durations(self, total_ns: int, calls: int, in_histogram: bool) -> None:
        """Add the time of ``calls`` runs; equal commands of a pipeline are recorded with their average."""
        self.nanoseconds += total_ns
        if in_histogram and calls:
            bucket = max((total_ns if calls == 1 else total_ns // calls).bit_length(), _BUCKET_MIN)
            try:
                self.latencies[bucket] = self.latencies[bucket] + calls  # mypyc would add objects for +=.
            except IndexError:
                self.latencies = [0] * LATENCY_BUCKETS
                self.latencies[bucket] = calls

    def reset_statistics(self) -> None:
        """Reset calls and times (CONFIG RESETSTAT)."""
        self.calls = self.nanoseconds = self.rejected_calls = self.failed_calls = 0
        self.latencies = []


@cache
def _union(names: tuple[str, ...], declared: tuple[int, ...]) -> int:
    """Join the recorded flags with those of the declaration."""
    flags = 0
    for name in names:
        flags |= Flag.SKIP_SLOWLOG if name == "skip_commandlog" else getattr(Flag, name.upper())  # Valkey's name.
    for flag in declared:
        flags |= flag
    return flags


_declarations: dict[str, Declaration] = {}


def command(
    name: str,
    *flags: int,
    channels: ChannelArguments | None = None,
    find_keys: KeyFinder | None = None,
    metadata: Metadata | None = None,
) -> Callable[[Handler], Handler]:
    """Declare the handler of the command ``name``, in lower case; ``container|subcommand`` for a subcommand.

    ``flags``: flags that COMMAND INFO does not show. ``channels``: the arguments that are channels. ``find_keys``:
    finds the keys of a command whose key specs are incomplete or search for a keyword. ``metadata``: for a command that
    is not recorded.
    """

    def register(handler: Handler) -> Handler:
        docs = None if metadata is None else metadata.docs
        _declarations[name] = Declaration(handler, flags, channels, find_keys, metadata, docs)
        return handler

    return register


def declare_container(name: str, metadata: Metadata) -> None:
    """Declare a command that is not recorded and consists only of subcommands."""
    _declarations[name] = Declaration(metadata=metadata, docs=metadata.docs)


_ATOMIC_MIGRATIONS: Final = (
    b"cluster|cancelslotmigrations",
    b"cluster|getslotmigrations",
    b"cluster|migrateslots",
    b"cluster|syncslots",
)
_PROPAGATED_BESIDE_WRITES: Final = frozenset(
    b"select multi exec ping replconf publish spublish pfcount cluster|setslot cluster|syncslots".split()
)


class CommandTable:
    """All commands that this server implements, by lower-case name."""

    def __init__(self, rows: Iterable[Command]) -> None:
        self.by_name: dict[bytes, Command] = {row.name: row for row in rows}
        self._by_original_name: dict[bytes, Command] = dict(self.by_name)
        # Names are looked up as clients write them: GET and get are found here, Get only by ``find``.
        self.by_spelling: dict[bytes, Command] = dict(self.by_name)
        self.by_spelling.update((name.upper(), row) for name, row in self.by_name.items())
        self.of_other_compat_modes: dict[bytes, Command] = {}
        """Commands that clients cannot use, by their full name. A master or an AOF may still have them."""
        self.cached_listings: dict[object, bytes] = {}
        """The reply to COMMAND for each protocol's encoder, until the table changes."""

    def find(self, name: bytes) -> Command | None:
        """Return the row of a top-level command, in any case, or None."""
        row = self.by_spelling.get(name)
        return self.by_name.get(name.lower()) if row is None else row

    def resolve(self, argv: list[bytes]) -> Command | None:
        """Return the row that a request runs: for a container command that of the subcommand."""
        row = self.find(argv[0])
        if row is None or row.subcommands is None or len(argv) < 2:
            return row
        return row.subcommands.get(argv[1].lower())

    def resolve_replicated(self, argv: list[bytes]) -> Command | None:
        """Return the row for a command of the master or of an append-only file, which may be of any compatibility
        mode.
        """
        others = self.of_other_compat_modes
        row = self.resolve(argv) or others.get(argv[0].lower()) or others.get(b"|".join(argv[:2]).lower())
        return row or self._resolve_renamed(argv)

    def _resolve_renamed(self, argv: list[bytes]) -> Command | None:
        """Return the row of a renamed or disabled command, if servers propagate it under its original name.

        For example, an expiry is logged as DEL even if clients have no DEL. Commands that are never propagated, such as
        CONFIG and EVAL, stay disabled for a master too.
        """
        row = self._by_original_name.get(argv[0].lower())
        if row is not None and row.subcommands is not None and len(argv) > 1:
            row = row.subcommands.get(argv[1].lower())
        if row is None or row.name == b"migrate":
            return None
        return row if row.is_write or row.name in _PROPAGATED_BESIDE_WRITES else None

    def all_rows(self) -> Iterable[Command]:
        """Iterate over commands and their subcommands."""
        for row in self.by_name.values():
            yield row
            if row.subcommands:
                yield from row.subcommands.values()

    def used_rows(self) -> list[Command]:
        """Return the commands and subcommands that were called, or refused, since the statistics were reset."""
        used = []
        for row in self.by_name.values():
            if row.calls or row.rejected_calls or row.failed_calls:
                used.append(row)
            if row.subcommands is not None:
                for subrow in row.subcommands.values():
                    if subrow.calls or subrow.rejected_calls or subrow.failed_calls:
                        used.append(subrow)
        return used

    def offer(self, name: bytes) -> None:
        """Add a subcommand that only one mode of the server has. Its metadata names its permissions."""
        declaration = _declarations[name.decode()]
        assert declaration.metadata is not None
        row = Command(declaration.metadata.record(name.decode()), declaration.handler, declaration)
        row.acl_names = tuple(needed.encode() for needed in declaration.metadata.permissions)
        self._add_subcommand(row)

    def offer_atomic_migrations(self) -> None:
        """Add Valkey's subcommands for atomic slot migrations, in a compatibility mode that lacks them.

        ACL rules cannot name them there, because Redis could not read such rules. They count as CLUSTER SETSLOT.
        """
        for name in _ATOMIC_MIGRATIONS:
            self._borrow(name, b"cluster|setslot")

    def offer_slot_stats(self) -> None:
        """Add CLUSTER SLOT-STATS, which ``rebalance --by requests`` needs, in a compatibility mode that lacks it."""
        self._borrow(b"cluster|slot-stats", b"cluster|countkeysinslot")

    def _borrow(self, name: bytes, acl_name: bytes) -> None:
        row = self.of_other_compat_modes.get(name)
        if row is not None:
            row.acl_names = (acl_name,)
            self._add_subcommand(row)

    def _add_subcommand(self, row: Command) -> None:
        container_name, _, subname = row.name.partition(b"|")
        container = self._by_original_name.get(container_name)
        if container is not None and container.subcommands is not None:
            container.subcommands[subname] = row
            self.cached_listings.clear()

    def rename(self, old: bytes, new: bytes) -> None:
        """Apply the rename-command directive; an empty ``new`` removes the command. Unknown names are ignored."""
        row = self.by_name.pop(old.lower(), None)
        if row is None:
            return
        self.cached_listings.clear()
        for spelling in [key for key, value in self.by_spelling.items() if value is row]:
            del self.by_spelling[spelling]
        if new:
            self.by_name[new.lower()] = row
            self.by_spelling[new.lower()] = self.by_spelling[new.upper()] = row


def recorded_names() -> Iterator[bytes]:
    """Iterate over the commands of all compatibility modes, with or without a handler here: rename-command accepts
    them.
    """
    for compat_mode in COMPAT_MODES:
        for record in read_records(compat_mode):
            yield record[0].lower().encode()
    for name in recorded.BACKPORTED_FROM_REDIS_8_8:
        if "|" not in name:
            yield name.encode()


def read_records(compat_mode: str) -> list[list[Any]]:
    """Return the commands, each with its subcommands, that ACL rules may name."""
    importlib.import_module("cluster.commands.modules")
    later = {*recorded.BACKPORTED_FROM_REDIS_8_8, *recorded.ONLY_REPLICATED}
    declared = [
        _declared_record(each.metadata, name)
        for name, each in _declarations.items()
        if each.metadata is not None and not each.metadata.permissions and name not in later
    ]
    return recorded.with_additions(recorded.own_records(compat_mode), declared)


@cache
def _declared_record(metadata: Metadata, name: str) -> list[Any]:
    return metadata.record(name)


def module_commands() -> list[str]:
    """Return the names of the commands for JSON and search."""
    return [name for name, each in _declarations.items() if each.metadata and "module" in each.metadata.flags]


def _records_of_redis_8_8(names: Iterable[str]) -> list[list[Any]]:
    """Return the metadata that the handlers declare, or else Valkey's record of the same command."""
    of_valkey = {record[0]: record for record in recorded.changed_records(VALKEY_9_1)}
    return [
        of_valkey[name] if (metadata := _declarations[name].metadata) is None else _declared_record(metadata, name)
        for name in names
    ]


def load_command_table(compat_mode: str, *, is_strict: bool = False) -> CommandTable:
    """Import every command module and join its handlers to the metadata. A strict table has no backported commands."""
    importlib.import_module("cluster.commands.handlers")
    importlib.import_module("cluster.commands.management.handlers")
    declared = dict(_declarations)
    borrows = COMPAT_MODES[compat_mode].borrows_commands and not is_strict
    records = recorded.with_additions(read_records(compat_mode), recorded.borrowed_records() if borrows else [])
    later = _records_of_redis_8_8(recorded.BACKPORTED_FROM_REDIS_8_8)
    offered = {} if is_strict else recorded.offered_from_redis_8_8(COMPAT_MODES[compat_mode].borrows_from_redis_8_8)
    records = recorded.with_additions(records, _records_of_redis_8_8(offered))
    of_modules = _records_of_redis_8_8(module_commands())
    records = recorded.with_additions(records, of_modules)
    if is_strict:
        records = [record for record in records if record not in of_modules]
    table = CommandTable([row for record in records if (row := _build_row(record, declared)) is not None])
    permissions, arities = (recorded.BACKPORTED_FROM_REDIS_8, recorded.BORROWED_ARITIES) if borrows else ({}, {})
    permissions = permissions | offered
    for each in table.all_rows():
        each.arity = arities.get(each.name, each.arity)
        if needed := permissions.get(each.name.decode()):
            each.acl_names = tuple(name.encode() for name in needed)
    only_replicated = _records_of_redis_8_8(recorded.ONLY_REPLICATED)
    for others in (*map(recorded.changed_records, COMPAT_MODES), later, of_modules, only_replicated):
        for record in recorded.flatten(others):
            if (declaration := declared.pop(record[0].lower(), None)) is not None:
                foreign = Command(record, declaration.handler, declaration)
                table.of_other_compat_modes[foreign.name] = foreign
    if not COMPAT_MODES[compat_mode].acl_repeats_rules:
        for name in module_commands():
            each = table.by_name.get(name.encode()) or table.of_other_compat_modes[name.encode()]
            stand_ins = recorded.STAND_INS_OF_MODULES.get(name, ("set" if each.is_write else "get",))
            each.acl_names = tuple(stand_in.encode() for stand_in in stand_ins)
    declared = {name: each for name, each in declared.items() if each.metadata is None}  # The others await offer().
    if declared:
        raise RuntimeError(f"handlers of commands without metadata: {sorted(declared)}")
    return table


def _build_row(record: list[Any], declared: dict[str, Declaration]) -> Command | None:
    subrows = [
        Command(subrecord, declaration.handler, declaration)
        for subrecord in record[9]
        if (declaration := declared.pop(subrecord[0], None)) is not None
    ]
    own = declared.pop(record[0].lower(), None)
    if own is None and not subrows:
        return None
    row = Command(record, None) if own is None else Command(record, own.handler, own)
    if record[9]:
        row.subcommands = {subrow.name.split(b"|", 1)[1]: subrow for subrow in subrows}
    return row
