"""``import``: copy the keys of a running server or cluster to another one.

The source keeps its keys, because they may be the only saved copy. No key is deleted at the target either.

Based on clusterManagerCommandImport in redis-cli.c, which lets the source send each key with MIGRATE. Here the keys
pass through this program, which converts them for the target.
"""

from __future__ import annotations

import argparse
import contextlib
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from cluster.admin.address import Address, Url, is_url, parse_address, parse_url
from cluster.admin.cli_context import Context
from cluster.admin.connection import Credentials, ErrorReply, call_text
from cluster.admin.errors import Refused, ReplyError, UsageError
from cluster.admin.interrupt import StopAtNextStep
from cluster.admin.loading.key_loader import GUESSED_BYTES, KeyLoader, Presence, ReadAhead, bounded, key_name, key_text
from cluster.admin.loading.key_router import KeyRouter, Work
from cluster.admin.loading.libraries import compare_libraries, load_libraries, read_libraries
from cluster.admin.loading.payloads import CannotHold, Entry, count_keys, entry_of, shape_of, single_keys
from cluster.admin.loading.replicas import open_target
from cluster.admin.loading.restore_capacity import capacity_error, costs_of, free_bytes, memory_of
from cluster.admin.loading.selection import scan
from cluster.admin.loading.source_account import SourceAccount
from cluster.admin.loading.source_login import source_login
from cluster.admin.loading.source_snapshot import read_snapshot
from cluster.admin.nodes.clocks import OWN_CLOCK, TOLERANCE_MS
from cluster.admin.nodes.copy_checks import require_fit
from cluster.admin.nodes.databases import key_counts
from cluster.admin.nodes.indexes import HiddenIndexes, create_indexes, read_indexes
from cluster.admin.nodes.memory import evicts
from cluster.admin.nodes.plain_shards import has_plain_port
from cluster.admin.nodes.versions import release
from cluster.admin.printable import printable_name
from cluster.admin.tls import TlsOptions
from cluster.base.clock import unix_ms
from cluster.slots.hashing import key_slot
from cluster.store.persistence.rdb_format import describe_newer, is_newer

_TRIES: Final = 10


@attrs.frozen
class ImportOptions:
    source: Address
    credentials: Credentials
    database: int = 0  # Of a single server. Its keys go to database 0.
    replace: bool = False
    timeout_ms: int = 60_000
    names_database: bool = False  # The URL has asked for one database, so the others are not missed.
    all_databases: bool = False
    with_functions: bool = True


def parse_options(arguments: argparse.Namespace, target: Credentials) -> ImportOptions:
    """Return the options. The source has its own login. A URL decides on TLS, or else --tls."""
    if arguments.from_ is None:
        raise UsageError(
            "[ERR] Option '--cluster-from' is required for subcommand 'import'.",
            brief="import needs a source, as in --from 127.0.0.1:6379.",
        )
    if arguments.timeout < 1:
        raise UsageError("[ERR] The timeout must be at least 1 millisecond.")
    if is_url(arguments.from_):
        url = parse_url(arguments.from_)
    elif (address := parse_address(arguments.from_)) is not None:
        url = Url(address, None, None, 0, target.tls is not None)
    else:
        raise UsageError(
            "[ERR] Invalid --cluster-from host. You need to pass a valid address (ie. 120.0.0.1:7000).",
            brief="--from takes an address such as 127.0.0.1:6379, or a URL.",
        )
    tls = TlsOptions.of(arguments) if url.is_tls else None
    login, names_database = source_login(arguments, Credentials(url.password, url.user, tls)), url.names_database
    if names_database and arguments.all_databases:
        raise UsageError("[ERR] The URL names one database, so --all-databases cannot be used.")
    return ImportOptions(
        url.address,
        login,
        url.database,
        arguments.replace,
        arguments.timeout,
        names_database,
        arguments.all_databases,
        not arguments.no_functions,
    )


def import_keys(context: Context, contact: Address, options: ImportOptions) -> bool:
    """Import the keys of the source. Raises Refused if some were left out."""
    context.console.info(f">>> Importing data from {options.source} to cluster {contact}")
    with (
        contextlib.closing(open_target(context, contact)) as target,
        contextlib.closing(KeyRouter(context, options.source, options.credentials)) as source,
    ):
        source.timeout_s = target.timeout_s = options.timeout_ms / 1000
        _Import(source, KeyLoader(target), options).run()
    return True


class _Import:
    def __init__(self, source: KeyRouter, loader: KeyLoader, options: ImportOptions) -> None:
        self._console = source.context.console
        self._source = source
        self._loader = loader
        self._options = options
        self._account = SourceAccount(source)
        self._infos = {node.address: node.info for node in self._account.surveys}
        self._has_exact_times = all(release(info) >= (7, 0) for info in self._infos.values())
        self._time_command = b"PEXPIRETIME" if self._has_exact_times else b"PTTL"
        self._evicts = any(map(evicts, loader.infos.values()))
        is_plain = any(map(has_plain_port, loader.infos.values()))
        self._keeps_databases = source.is_cluster or options.all_databases or (is_plain and not options.names_database)
        self._counts = Counter(imported=0, left_out=0)
        self._newer_versions: set[int] = set()

    def run(self) -> None:
        self._check()
        counts = self._count_keys()
        databases = sorted(counts) if self._keeps_databases else [self._options.database]
        if self._keeps_databases and databases:
            self._loader.require_database(databases[-1])
        for database in sorted(counts.keys() - databases):
            if self._options.names_database:
                self._console.warn(f"*** WARNING: DB {database} is not imported (keys: {counts[database]}).")
            else:
                advice = "--all-databases imports it. A URL that ends with /0 asks for database 0 alone."
                self._console.left_out("database", str(database), f"It has {counts[database]} keys. {advice}")
        for replica in self._loader.replicas:
            if replica.unreachable_reason and replica.master is not None:
                self._console.warn(
                    f"*** WARNING: The replica {replica.address} is not checked. {replica.unreachable_reason}"
                )
        if self._options.with_functions and self._has_exact_times:  # Functions came with Redis 7.0 too.
            self._copy_libraries()
        if 0 in databases:
            self._copy_indexes()
        try:
            with StopAtNextStep(self._console, "batch") as stop:
                may_sync = not self._account.have_slots_moved()  # An open slot needs redirections.
                self._import(databases, counts, may_sync, stop)
        finally:
            self._console.result({f"{name}_keys": count for name, count in self._counts.items()})
        self._conclude()

    # Before and after

    def _check(self) -> None:
        sources = self._account.surveys
        if not self._has_exact_times:  # The CLI then computes the expiry times by its own clock.
            sources = [node._replace(clock=OWN_CLOCK) for node in sources]
        require_fit(sources, self._loader.surveys)
        histories = {info.get("master_replid") for info in self._loader.infos.values()}
        for address, info in self._infos.items():
            if info.get("role") == "slave" and info.get("master_replid", "") in histories:
                raise Refused(f"[ERR] The source {address} is a replica of the target.")
            if info.get("master_link_status") == "down":
                self._console.left_out("node", str(address), "It has no link to its master, so it may lack keys.")
        self._loader.router.stale_check.require_confirmation()

    def _count_keys(self) -> Counter[int]:
        """Return the number of keys in each database of the source."""
        counts: Counter[int] = Counter()
        for address in self._source.masters:
            counts.update(key_counts(call_text(self._source.link(address), "INFO", "keyspace")))
        return counts

    def _copy_libraries(self) -> None:
        """Give the target the function libraries of the source. The keys do not depend on the success."""
        target, console = self._loader.router, self._console
        libraries: dict[bytes, bytes] = {}
        problems: dict[bytes, str] = {}
        try:
            for address in self._source.masters:
                for name, code in read_libraries(self._source.link(address)).items():
                    if libraries.setdefault(name, code) != code:
                        problems[name] = f"{address} has another version of it, which is not imported."
            wanted, differing = compare_libraries(target, libraries, replace=self._options.replace)
        except ReplyError as error:
            if libraries or not error.text.startswith("ERR unknown command"):
                console.left_out(
                    "library", "*", f"{error.address} answers: {error.text}. Use --no-functions to skip them."
                )
            return
        if not self._options.replace:
            problems |= {name: f"{address} has different code under this name." for name, address in differing.items()}
        for address, names in wanted.items():
            for name in names:
                try:
                    load_libraries(target.link(address), [libraries[name]])
                except ReplyError as error:
                    problems[name] = f"{address} refuses it: {error.text}"
        for name, reason in problems.items():
            console.left_out("library", printable_name(name), reason)

    def _copy_indexes(self) -> None:
        """Give the target the search indexes of the source, which all its masters have."""
        source, target = self._source, self._loader.router
        try:
            indexes = source.context.read_with_retries(read_indexes, source.link(source.masters[0]))
        except HiddenIndexes as hidden:
            self._console.left_out("index", "*", hidden.reason)
        except ReplyError as error:
            self._console.left_out("index", "*", f"{error.address} answers: {error.reason}")
        else:
            for name, reason in create_indexes(target.context, target.link(target.masters[0], 0), indexes):
                self._console.left_out("index", name, reason)

    def _conclude(self) -> None:
        console, counts = self._console, self._counts
        self._loader.router.stale_check.require_confirmation()
        problems = [f"{doubt}." for doubt in (*self._account.doubts(), *self._loader.doubts())]
        problems += ["Repeat the command."] * bool(problems)
        if counts["left_out"]:
            problems.append(f"Keys that were skipped: {counts['left_out']}.")
        if evicted := self._loader.account.evicted_keys:
            problems.append(f"The target has evicted {evicted} keys, because maxmemory is too low.")
        if console.has_left_out and not problems:
            problems.append("The items listed above were skipped.")
        if problems:
            raise Refused(f"[ERR] Imported {counts['imported']} keys. " + " ".join(problems))
        console.ok(f"[OK] Imported {console.count(counts['imported'], 'key')}.")

    # The keys

    def _import(self, databases: list[int], counts: Counter[int], may_sync: bool, stop: StopAtNextStep) -> None:
        for database in databases:
            self._console.warn(f"*** Importing {counts[database]} keys from DB {database}")
        done, total = 0, sum(counts[database] for database in databases)
        with self._console.progress("Importing", total) as bar:
            batches = ReadAhead(self._batches(databases, may_sync))
            for entries in batches:
                if stop.is_requested:
                    raise Refused("[ERR] Interrupted. Repeat the command to import the other keys.")
                self._copy(self._held(entries), batches.fetch)
                done += count_keys(entries)
                bar.show(min(done, total))

    def _batches(self, databases: list[int], may_sync: bool) -> Iterator[list[Entry]]:
        """Yield the keys of all masters, in batches whose values are small enough for this program's memory."""
        routes = b"" if self._evicts or self._console.is_verbose else self._loader.routes()  # Both need single keys.
        for address in self._source.masters:
            with contextlib.ExitStack() as stack:
                portions = read_snapshot(self._source, address, databases, routes, stack) if may_sync else None
                for part in portions or self._scan(address, databases):
                    is_moved = part and part[0].database and not self._keeps_databases
                    entries = [entry._replace(database=0) for entry in part] if is_moved else part
                    yield from bounded(entries, [entry.size for entry in entries])

    def _scan(self, address: Address, databases: list[int]) -> Iterator[list[Entry]]:
        for database in databases:
            # SCAN can repeat a key, whose second value could be taken for a conflict with the first.
            previous: set[bytes] = set()
            for found in scan(self._source, address, database):
                keys = [key for key in dict.fromkeys(found) if key not in previous]
                replies = self._source.run(database, [(key, (b"MEMORY", b"USAGE", key)) for key in keys])
                for batch in bounded(keys, [size if type(size) is int else GUESSED_BYTES for size in replies]):
                    previous = set(batch)
                    yield self._read(database, batch)

    def _copy(self, entries: list[Entry], meanwhile: Work) -> None:
        """Import some keys. Raises Refused if the target has one of them with another value."""
        conflicts: list[Entry] = []
        for _ in range(_TRIES):
            conflicts += self._write(entries, meanwhile)
            if busy := {entry.key for entry in conflicts}:
                entries = [entry for entry in single_keys(entries) if entry.key not in busy]
            if self._loader.router.settle():
                self._report_imported(entries)
                break
            self._loader.doubts()  # A master that has restarted may lose its role again before the end.
        else:
            for entry in single_keys(entries):
                self._leave_out(entry, "The target's master changes too often.")
        for entry in conflicts:
            self._leave_out(entry, "The target has a different value for it.")
        if conflicts:
            raise Refused(
                f"[ERR] The target has a different value for the key {key_text(conflicts[0])}: "
                "BUSYKEY Target key name already exists.",
                hint="--replace overwrites such keys.",
            )

    def _read(self, database: int, keys: Sequence[bytes]) -> list[Entry]:
        """Read the keys that still exist. This sends nothing to the target, so it can run during a write."""
        names = (b"DUMP", self._time_command)
        replies = self._source.run(database, [(key, (name, key)) for key in keys for name in names])
        for reply in replies:
            if type(reply) is ErrorReply:
                raise Refused(f"[ERR] Source {self._options.source} replied with error:\n{reply}")
        origin_ms = 0 if self._has_exact_times else unix_ms()
        return [
            entry_of(database, key, payload, None if time < 0 else origin_ms + time)
            for key, payload, time in zip(keys, replies[::2], replies[1::2], strict=True)
            if payload is not None and time != -2
        ]

    def _held(self, entries: list[Entry]) -> list[Entry]:
        """Return the keys that the target can hold, and name the others."""
        for version in {entry.version for entry in entries} - self._newer_versions:
            if is_newer(version):
                self._newer_versions.add(version)
                self._console.warn(f"*** WARNING: {describe_newer(version)}")
        held = []
        for entry in entries:
            try:
                self._loader.check(entry)
                size = self._memory_of(entry) if self._evicts else 0
            except CannotHold as kind:
                self._leave_out(entry, f"The target cannot hold {kind}.")
            else:
                held.append(entry._replace(size=size) if size > entry.size else entry)
        return held

    def _write(self, entries: list[Entry], meanwhile: Work) -> list[Entry]:
        """Write keys. Return those for which the target has another value."""
        loader, replace = self._loader, self._options.replace
        if self._evicts:
            self._require_capacity(entries)
        busy = loader.write(entries, replace=replace, meanwhile=meanwhile)
        states = list(zip(busy, loader.compare(busy, 0 if self._has_exact_times else TOLERANCE_MS), strict=True))
        loader.write([entry for entry, state in states if state is Presence.ABSENT], replace=True)
        return [entry for entry, state in states if state is Presence.DIFFERENT]

    def _memory_of(self, entry: Entry) -> int:
        """Return the memory that a key needs at its master. The reply to DUMP is compressed."""
        owner = self._loader.router.owners[key_slot(entry.key)]
        return memory_of(entry, shape_of(entry), costs_of(self._loader.all_infos.get(owner, {}) if owner else {}))

    def _require_capacity(self, entries: Sequence[Entry]) -> None:
        """Raise Refused before the target evicts keys."""
        target = self._loader.router
        needs: Counter[Address | None] = Counter()
        for entry in entries:
            needs[target.owners[key_slot(entry.key)]] += entry.size + len(entry.body)  # The request needs memory too.
        for address in target.masters:
            info = target.info(address, "memory")
            free = free_bytes(info)
            if free is not None and needs[address] > max(free, 0):
                raise capacity_error(address, info, needs[address], free)

    # Messages

    def _report_imported(self, entries: Sequence[Entry]) -> None:
        self._counts["imported"] += count_keys(entries)
        for entry in entries if self._console.is_verbose else ():
            self._console.verbose(
                f"Migrating {key_text(entry)} to {self._loader.router.owners[key_slot(entry.key)]}: OK"
            )

    def _leave_out(self, entry: Entry, reason: str) -> None:
        self._counts["left_out"] += 1
        self._console.left_out("key", key_name(entry), reason)
