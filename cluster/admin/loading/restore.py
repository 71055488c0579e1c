"""``restore``: load RDB files into a running cluster of any shape, or into a single server.

Invariants  All checks come before the first write.
            Without ``replace``, no value is lost: each key at the target must be in the files, with the same value and
            expiry time. An interrupted restore leaves only such keys, so it can be repeated.
            With ``replace``, the keys and functions of the target become those of the files.
"""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final

import attrs

from cluster.admin.address import Address
from cluster.admin.backups.manifest import verify
from cluster.admin.cli_context import Context
from cluster.admin.connection import call_text
from cluster.admin.console import Console
from cluster.admin.errors import AdminError, Refused
from cluster.admin.loading.key_loader import KeyLoader, Presence, bounded, key_text
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.payloads import CannotHold, Entry
from cluster.admin.loading.restore_extras import NoMemory, create_users, load_libraries, missing_libraries
from cluster.admin.loading.restore_files import Files, find_files
from cluster.admin.loading.restore_room import memory_of, require_room
from cluster.clock import unix_ms
from cluster.slots.hashing import SLOT_COUNT

_ROUNDS: Final = 3
_KB: Final = 1024
_KEYSPACE_LINE: Final = re.compile(r"^db\d+:keys=(\d{1,20}),expires=(\d{1,20})", re.MULTILINE)
_REPLACE_HINT: Final = "Nothing was changed. With --replace, all keys of the target are deleted first."


@attrs.frozen
class RestoreOptions:
    """The options of the command."""

    replace: bool = False
    only_checks: bool = False
    with_users: bool = True


@attrs.define
class Plan:
    """The keys that a restore writes."""

    keys: int = 0
    expired: int = 0
    databases: set[int] = attrs.field(factory=set)
    bytes_by_slot: list[int] = attrs.field(factory=lambda: [0] * SLOT_COUNT)
    misfits: Counter[str] = attrs.field(factory=Counter)
    """The number of keys for each kind of value that the target cannot hold."""
    examples: dict[str, str] = attrs.field(factory=dict)
    """A key for each of these kinds."""


def restore(context: Context, contact: Address | None, paths: Sequence[str], options: RestoreOptions) -> bool:
    """Check the files and the target, and load the files. Without ``contact``, only check the files."""
    console = context.console
    with contextlib.ExitStack() as stack:
        files = stack.enter_context(contextlib.closing(find_files(paths)))
        loader = None
        if contact is not None:
            loader = KeyLoader(
                stack.enter_context(contextlib.closing(KeyRouter(context, contact, context.credentials)))
            )
        plan = _check_files(console, files, loader)
        if loader is not None:
            _check_target(console, files, plan, loader, options.replace)
        if loader is None or options.only_checks:
            console.ok("[OK] The files are intact" + (f", and can be restored to {contact}." if contact else "."))
            return True
        try:
            _load(console, files, loader, options.replace)
        except AdminError as error:
            error.hint = f"{error.hint} The restore is incomplete. Mend the cause, and repeat the command.".strip()
            raise
        console.result({"users": create_users(loader.router, files.user_lines() if options.with_users else ())})
        console.ok(f"[OK] Restored {plan.keys} keys to {contact}.")
        return True


def _check_files(console: Console, files: Files, loader: KeyLoader | None) -> Plan:
    console.info(f">>> Checking {len(files.files)} RDB files")
    with console.progress("Checking (KB)", files.total_bytes // _KB) as bar:
        if files.manifest is not None:
            verify(files.folder, files.manifest, lambda done: bar.show(done // _KB, "checksums"))
        plan = _plan(files.survey(lambda done: bar.show(done // _KB, "keys")), loader)
        if files.has_shared_slots:
            plan = _plan(files.entries(lambda done: bar.show(done // _KB, "keys in several files")), loader)
    for warning in dict.fromkeys(files.warnings):
        console.warn(f"*** WARNING: {warning}")
    console.line(f"Keys: {plan.keys}, expired keys: {plan.expired}, function libraries: {len(files.libraries)}")
    console.result(
        {
            "files": [file.path for file in files.files],
            "keys": plan.keys,
            "expired_keys": plan.expired,
            "function_libraries": len(files.libraries),
            "estimated_bytes": sum(plan.bytes_by_slot),
        }
    )
    return plan


def _plan(entries: Iterable[tuple[int, Entry]], loader: KeyLoader | None) -> Plan:
    plan, now_ms = Plan(), unix_ms()
    for slot, entry in entries:
        if _has_expired(entry, now_ms):
            plan.expired += 1
            continue
        plan.keys += 1
        plan.databases.add(entry.database)
        plan.bytes_by_slot[slot] += memory_of(entry)
        try:
            if loader is not None:
                loader.check(entry)
        except CannotHold as kind:
            plan.misfits[str(kind)] += 1
            plan.examples.setdefault(str(kind), key_text(entry))
    return plan


def _has_expired(entry: Entry, now_ms: int) -> bool:
    return entry.expire_ms is not None and entry.expire_ms < now_ms


def _check_target(console: Console, files: Files, plan: Plan, loader: KeyLoader, replace: bool) -> None:
    if plan.misfits:
        lines = (f"\n  {plan.examples[kind]} is {kind} (such keys: {count})" for kind, count in plan.misfits.items())
        raise Refused("[ERR] The target cannot hold some values. Nothing was changed." + "".join(lines))
    if plan.databases:
        loader.require_database(max(plan.databases))
    require_room(loader, plan.bytes_by_slot)
    loader.require_writable()
    if replace:
        loader.require_flushable()
    else:
        missing_libraries(loader.router, files.libraries)
        _require_no_foreign_keys(console, files, loader)


def _require_no_foreign_keys(console: Console, files: Files, loader: KeyLoader) -> None:
    """Raise Refused unless the files have every key of the target, with the same value and expiry time."""
    lasting, expiring = _count_keys(loader.router)
    if not lasting + expiring:
        return
    refusal = f"[ERR] The target is not empty (keys: {lasting + expiring})"
    own_lasting = own_expiring = 0
    # A server counts an expired key until a command asks for that key.
    for batch in _batches(console, "Comparing (KB)", files, with_expired=True):
        for entry, state in zip(batch, loader.compare(batch), strict=True):
            if state is Presence.DIFFERENT:
                raise Refused(f"{refusal}, and its key {key_text(entry)} differs from the backup.", _REPLACE_HINT)
            if state is Presence.SAME and entry.expire_ms is None:
                own_lasting += 1
            elif state is not Presence.ABSENT:
                own_expiring += 1
    lasting, expiring = _count_keys(loader.router)  # Keys may have expired meanwhile.
    if foreign := max(lasting - own_lasting, 0) + max(expiring - own_expiring, 0):
        raise Refused(f"{refusal}. Keys that are not in the backup: {foreign}.", _REPLACE_HINT)
    console.line(f"The target has {own_lasting + own_expiring} of these keys already, and no others.")


def _count_keys(router: KeyRouter) -> tuple[int, int]:
    """Return the numbers of the target's keys without and with an expiry time."""
    texts = (call_text(router.link(address), "INFO", "keyspace") for address in router.masters)
    rows = [(int(keys), int(expiring)) for text in texts for keys, expiring in _KEYSPACE_LINE.findall(text)]
    return sum(keys - expiring for keys, expiring in rows), sum(expiring for _, expiring in rows)


def _batches(console: Console, label: str, files: Files, *, with_expired: bool = False) -> Iterator[list[Entry]]:
    """Yield the keys in batches of one database, and show the progress."""
    now_ms = unix_ms()
    with console.progress(label, files.total_bytes // _KB) as bar:
        entries = (entry for _, entry in files.entries(lambda done: bar.show(done // _KB)))
        for _, group in groupby(entries, lambda entry: entry.database):
            alive = (entry for entry in group if with_expired or not _has_expired(entry, now_ms))
            yield from bounded(alive, lambda entry: entry.size + len(entry.key))


def _clear(console: Console, files: Files, loader: KeyLoader) -> None:
    """Replace the functions, and delete the keys. If the target refuses the functions, it still has its keys."""
    router = loader.router
    sources = dict.fromkeys(router.masters, tuple(files.libraries.values()))
    full = {}  # These masters take functions only after the deletion.
    for address, own in sources.items():
        try:
            load_libraries(router, {address: own}, "FLUSH")
        except NoMemory:
            full[address] = own
    console.info(f">>> Deleting the {sum(_count_keys(router))} keys of the target")
    loader.flush()
    load_libraries(router, full, "FLUSH")


def _load(console: Console, files: Files, loader: KeyLoader, replace: bool) -> None:
    """Write all keys. Begin again after a failover, because the new master may lack acknowledged writes."""
    router = loader.router
    for _ in range(_ROUNDS):
        if replace:
            _clear(console, files, loader)
        else:
            load_libraries(router, missing_libraries(router, files.libraries), "APPEND")
        console.info(f">>> Restoring to {len(router.masters)} masters")
        for batch in _batches(console, "Restoring (KB)", files):
            loader.write(batch, replace=True)
        if router.settle():
            break
        console.warn("*** WARNING: A master has failed or was replaced, and may have lost keys. Beginning again.")
    else:
        raise Refused(f"[ERR] A master has failed or was replaced in each of {_ROUNDS} tries.")
    if evicted := loader.evicted_keys():
        raise Refused(f"[ERR] The target has evicted {evicted} keys, because maxmemory is too low.")
