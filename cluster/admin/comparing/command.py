"""``compare``: opens the sides that the user has named, and reports what differs."""

from __future__ import annotations

import argparse
import contextlib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from cluster.admin.address import Address, is_url, parse_address, parse_url
from cluster.admin.cli_context import Context
from cluster.admin.comparing.lookups import NoTouchLinks
from cluster.admin.comparing.pairs import CATCH_UP_MS
from cluster.admin.comparing.scan import Outcome, compare_sides
from cluster.admin.comparing.sides import Backup, Node, Servers
from cluster.admin.comparing.suspects import SUSPECTS_MAX
from cluster.admin.connection import Credentials
from cluster.admin.contacts import first_answering
from cluster.admin.errors import Aborted, NodeError, Refused, UsageError
from cluster.admin.loading.equality import Mismatch
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.replicas import Replica, find_replicas, open_router
from cluster.admin.loading.restore_files import find_files
from cluster.admin.loading.source_account import SourceAccount
from cluster.admin.loading.source_login import source_login
from cluster.admin.nodes.copy_checks import Survey
from cluster.admin.nodes.failing_replicas import failure_of
from cluster.admin.nodes.memory import evicts
from cluster.admin.nodes.node_config import followers
from cluster.admin.passwords import without_logins
from cluster.admin.printable import printable_name
from cluster.admin.tls import TlsOptions
from cluster.base.machine import MACHINE
from cluster.base.shell_commands import Placeholder, cli_command

_TIMEOUT_S: Final = 60
_PHRASES: Final = {
    Mismatch.MISSING: "is missing from {target}",
    Mismatch.EXTRA: "is missing from {source}",
    Mismatch.TYPE: "has a different type in {target}",
    Mismatch.VALUE: "has a different value in {target}",
    Mismatch.GROUPS: "has different consumer groups, consumers or pending entries in {target}",
    Mismatch.FIELD_TTL: "has a field with a different expiry time in {target}",
    Mismatch.TTL: "has a different expiry time in {target}",
    Mismatch.OPAQUE: "is undecided, because its bytes differ in {target}, and this program cannot decode its type",
}
_LIBRARY_PHRASES: Final = {
    Mismatch.MISSING: "is missing from a master of {target}",
    Mismatch.EXTRA: "is missing from a master of {source}",
    Mismatch.VALUE: "has different code in {target}",
}
_RESTLESS: Final = "is undecided, because it kept changing and never agreed with {target}"


class Operand(NamedTuple):
    """An argument of the command: a server with its login, or else the path of a backup."""

    text: str
    address: Address | None
    credentials: Credentials
    database: int | None  # The one that its URL names.


def compare(context: Context, arguments: argparse.Namespace) -> bool:
    """Run the command. Raises Refused unless the data is equal."""
    operands = [_operand(context, arguments, word) for word in arguments.words]
    if len(operands) != (1 if arguments.replicas else 2):
        two = cli_command("compare", Placeholder("source"), Placeholder("target"))
        raise UsageError(f"[ERR] Give two data sets, or one address and --replicas: {two}")
    if not any(operand.address for operand in operands):
        raise UsageError("[ERR] Give the address of a server. A backup can only be compared with one.")
    operands[0] = operands[0]._replace(credentials=source_login(arguments, operands[0].credentials))
    if any(operand.database is not None for operand in operands):
        operands = [operand._replace(database=operand.database or 0) for operand in operands]
    with contextlib.ExitStack() as stack:
        comparison = _Comparison(context, stack, arguments.yes)
        pairs = list(comparison.shards(operands[0])) if arguments.replicas else [comparison.sides(*operands)]
        comparison.run(pairs)
    return True


def _operand(context: Context, arguments: argparse.Namespace, word: str) -> Operand:
    """Parse an argument. A URL decides on TLS, and a login in it replaces the general one."""
    given = context.credentials
    if is_url(word):
        url = parse_url(word)
        login = given if url.password is None else Credentials(url.password, url.user)
        tls = TlsOptions.of(arguments) if url.is_tls else None
        return Operand(word, url.address, login._replace(tls=tls), url.database if url.names_database else None)
    if MACHINE.files.exists(word):
        return Operand(word, None, given, None)
    if (address := parse_address(first_answering(context, word))) is None:
        raise UsageError(f"[ERR] {without_logins(word)} is neither an address nor an existing backup.")
    return Operand(word, address, given, None)


def _owners(router: KeyRouter) -> list[Address]:
    """Return the masters that have slots. No client reaches the others."""
    owners = set(router.owners)
    return [address for address in router.masters if address in owners]


def _outsiders(router: KeyRouter, info: Mapping[str, str], members: Sequence[Replica]) -> list[Address]:
    """Return the replicas of a master that its cluster does not list, such as the old nodes after a hand-over."""
    listed = followers(info)
    is_complete = not router.is_cluster or len(listed) <= len(members)  # A member can have two addresses.
    return [] if is_complete else [address for address in listed if address not in router.rows]


class _Comparison:
    def __init__(self, context: Context, stack: contextlib.ExitStack, accepts_touch: bool) -> None:
        self._context, self._console = context, context.console
        self._stack = stack
        self._accepts_touch = accepts_touch
        self._links = NoTouchLinks(context.open_link)
        self._accounts: list[SourceAccount] = []
        self._counts = Counter[str]()
        self._rows: dict[str, list[dict[str, object]]] = {"differences": [], "undecided": []}
        self._doubts: list[str] = []

    def _router(self, operand: Operand) -> KeyRouter:
        assert operand.address is not None
        router = open_router(self._links.context(self._context, operand.credentials), operand.address)
        self._stack.callback(router.close)
        router.timeout_s = _TIMEOUT_S
        self._accounts.append(SourceAccount(router))
        return router

    def sides(self, *operands: Operand) -> tuple[Servers | Backup, Servers | Backup]:
        source, target = map(self._side, operands)
        run_ids = [{node.info.get("run_id") for node in side.surveys} for side in (source, target)]
        if run_ids[0] & run_ids[1] and operands[0].database == operands[1].database:
            raise Refused(
                f"[ERR] {source.name} and {target.name} lead to the same data, so comparing them would prove nothing.",
                f"To compare replicas with their masters: {cli_command('compare', source.name, '--replicas')}",
            )
        return source, target

    def _side(self, operand: Operand) -> Servers | Backup:
        if operand.address is not None:
            router = self._router(operand)
            return Servers(router, _owners(router), operand.database)
        files = self._stack.enter_context(contextlib.closing(find_files([operand.text])))
        return self._stack.enter_context(contextlib.closing(Backup(operand.text, files, operand.database)))

    def shards(self, operand: Operand) -> Iterator[tuple[Node, Node]]:
        """Yield each replica after its master."""
        router = self._router(operand)
        masters = {address: Node(router, address, operand.database) for address in _owners(router)}
        infos = {address: node.surveys[0].info for address, node in masters.items()}
        if not router.is_cluster and (info := infos[router.contact])["role"] != "master":
            its_master = f"{info.get('master_host')}:{info.get('master_port')}"
            raise Refused(f"[ERR] {router.contact} is a replica. Give the address of its master, {its_master}.")
        replicas = [replica for replica in find_replicas(router, infos) if replica.master in masters]
        found = {address: [replica for replica in replicas if replica.master == address] for address in masters}
        outsiders = {address: _outsiders(router, infos[address], found[address]) for address in masters}
        if not replicas and not any(outsiders.values()):
            raise Refused(f"[ERR] {router.contact} knows no replica, so there is nothing to compare.")
        account = self._accounts[-1]
        for address, master in masters.items():
            if not found[address] and not outsiders[address]:
                self._console.warn(f"*** WARNING: {address} has no replica.")
            for replica in found[address]:
                if replica.unreachable_reason or replica.info.get("loading") == "1":
                    self._console.left_out("node", str(replica.address), replica.unreachable_reason or "It is loading.")
                elif "replica_failed_command" in replica.info:
                    self._console.left_out("node", str(replica.address), f"It {failure_of(replica.info)}.")
                else:
                    account.include(replica.address)
                    yield master, Node(router, replica.address, operand.database)
            for outsider in outsiders[address]:
                try:
                    node = Node(self._router(operand._replace(address=outsider)), outsider, operand.database)
                except NodeError as error:
                    self._console.left_out("node", str(outsider), " ".join(str(error).split()))
                else:
                    self._accounts[-1].include(outsider)
                    yield master, node

    def run(self, pairs: Sequence[tuple[Servers | Backup, Servers | Backup]]) -> None:
        self._ask_before_touching([node for pair in pairs for side in pair for node in side.surveys])
        try:
            for source, target in pairs:
                self._console.info(f">>> Comparing {source.name} with {target.name}")
                self._report(compare_sides(self._context, source, target), source.name, target.name)
            self._doubts += [doubt for account in self._accounts for doubt in account.doubts()]
        finally:
            self._console.result({"keys": self._counts["keys"], **self._rows})
        self._conclude()

    def _ask_before_touching(self, nodes: Sequence[Survey]) -> None:
        """Ask before DUMP makes all keys of a cache look recently used, so that it would evict the wrong ones."""
        caches = {
            str(node.address)
            for node in nodes
            if node.address in self._links.touched
            and evicts(node.info)
            and node.info["maxmemory_policy"].endswith(("lru", "lfu"))
        }
        if caches and not self._accepts_touch:
            self._console.warn(
                f"*** WARNING: {', '.join(sorted(caches))} evicts by LRU or LFU, and does not accept CLIENT NO-TOUCH. "
                "Comparing counts as a use of every key there. --yes accepts that."
            )
            if not self._console.confirm("Compare anyway?"):
                raise Aborted("*** Not accepted. Nothing was read.")

    def _report(self, outcome: Outcome, source: str, target: str) -> None:
        self._counts["keys"] += outcome.key_count
        sides = {"source": source, "target": target}
        for database, key, mismatch, is_decided in outcome.keys:
            phrase = _PHRASES[mismatch] if is_decided or mismatch is Mismatch.OPAQUE else _RESTLESS
            name, place = printable_name(key), f" in database {database}" if database else ""
            self._console.line(f"The key '{name}'{place} {phrase.format_map(sides)}.")
            row = {"kind": "key", "name": name, "database": database, "how": mismatch.value}
            self._record("differences" if is_decided else "undecided", row | sides)
        for name, mismatch in outcome.libraries.items():
            self._console.line(f"The library '{printable_name(name)}' {_LIBRARY_PHRASES[mismatch].format_map(sides)}.")
            self._record(
                "differences", {"kind": "library", "name": printable_name(name), "how": mismatch.value, **sides}
            )
        if outcome.has_overflowed:
            self._doubts.append(f"More than {SUSPECTS_MAX} keys disagreed with {target}, so the scan stopped early")
        for name in outcome.lagging:
            self._doubts.append(f"{name} has not caught up with its master in {CATCH_UP_MS // 1000} seconds")

    def _record(self, verdict: str, row: dict[str, object]) -> None:
        self._counts[verdict] += 1
        if self._console.has_json:
            self._rows[verdict].append(row)

    def _conclude(self) -> None:
        counts = self._counts
        if counts["differences"] or counts["undecided"] or self._doubts or self._console.has_left_out:
            verdict = "The data differs" if counts["differences"] else "The data is not proven equal"
            totals = "Keys compared: {keys}, differences: {differences}, undecided: {undecided}".format_map(counts)
            raise Refused("[ERR] " + " ".join(f"{text}." for text in (verdict, totals, *self._doubts)))
        self._console.ok(f"[OK] The data is equal. Keys compared: {counts['keys']}.")
