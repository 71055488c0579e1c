"""The checks of ``restore``, and the plan that results from them. Nothing here changes the target."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterable, Set
from functools import partial
from typing import Final, TypeAlias

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import call_text
from cluster.admin.console import Console
from cluster.admin.errors import Refused
from cluster.admin.loading.key_loader import KeyLoader, Presence, bounded, key_name, key_text
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.libraries import compare_libraries
from cluster.admin.loading.payloads import CannotHold, Entry, count_keys, has_expired, shape_of
from cluster.admin.loading.restore_capacity import Needs, SampledShapes, require_capacity
from cluster.admin.loading.restore_coverage import slots_to_spare, uncovered_slots
from cluster.admin.loading.restore_files import Portion, RestoreFiles, Unreadable
from cluster.admin.loading.restore_users import UserPlan, plan_users
from cluster.admin.loading.selection import Selection, selected_keys, short_slots_text
from cluster.admin.nodes.clocks import OWN_CLOCK
from cluster.admin.nodes.copy_checks import SET_THE_CLOCKS
from cluster.admin.nodes.databases import total_keys
from cluster.admin.nodes.indexes import Indexes
from cluster.admin.nodes.node_table import ALL_SLOTS, slots_text
from cluster.admin.printable import printable_name
from cluster.base.clock import unix_ms
from cluster.slots.hashing import key_slot

_KB: Final = 1024
_KEYSPACE_LINE: Final = re.compile(r"^db\d+:keys=(\d{1,20}),expires=(\d{1,20})", re.MULTILINE)
UNCHANGED: Final = "Nothing was changed."
_KEEP_HINT: Final = (
    f"{UNCHANGED} --missing adds only the keys that the target lacks. --slots and --match choose a part of the backup."
)
_Reader: TypeAlias = Callable[[bytes], Iterable[Portion]]
_SKIP_HINT: Final = "--skip-unreadable restores the rest."


@attrs.frozen
class RestoreOptions:
    replace: bool = False
    only_checks: bool = False
    users: bool | None = None  # --users or --no-users.
    slots: Set[int] | None = None
    patterns: tuple[bytes, ...] = ()
    only_missing: bool = False
    overwrites: bool = False
    skips_unreadable: bool = False
    accept: bool = False

    @property
    def is_partial(self) -> bool:
        """Whether the options ask for a part of the backup, which goes into a target that is in use."""
        has_selection = bool(self.patterns) or (self.slots is not None and self.slots != ALL_SLOTS)
        return self.only_missing or self.overwrites or has_selection


@attrs.define
class Plan:
    """The changes that a restore makes."""

    selection: Selection
    needs: Needs
    keys: int = 0
    expired: int = 0
    present: int = 0  # So many of ``keys`` stay as the target has them.
    databases: set[int] = attrs.field(factory=set)
    unsupported: dict[str, list[Entry]] = attrs.field(factory=lambda: defaultdict(list))
    """The keys, without values, for each kind of value that the target cannot hold."""
    keys_to_delete: Counter[Address] = attrs.field(factory=Counter)
    """The number of keys that each master deletes."""
    libraries: dict[bytes, bytes] = attrs.field(factory=dict)
    indexes: Indexes = attrs.field(factory=dict)
    replaces_libraries: bool = False
    new_libraries: set[bytes] = attrs.field(factory=set)
    differing_libraries: set[bytes] = attrs.field(factory=set)
    users: UserPlan = attrs.field(factory=UserPlan)


def check_files(console: Console, files: RestoreFiles, loader: KeyLoader | None, options: RestoreOptions) -> Plan:
    """Read all files. Raises Refused if one is unreadable, or has a value that the target cannot hold."""
    if options.slots is not None:
        files.keep_only(options.slots)
        files.takes_hidden_keys = True
    console.info(f">>> Checking {console.count(len(files.files), 'RDB file')}")
    while True:
        try:
            plan = _scan_files(console, files, loader, options)
            break
        except Unreadable as error:
            can_skip = files.skip(error)
            if not (options.skips_unreadable and can_skip):
                raise Refused(str(error), _SKIP_HINT if can_skip else "") from None
    if plan.unsupported and not options.skips_unreadable:
        lines = (
            f"\n  {key_text(keys[0])} is {kind} (such keys: {len(keys)})" for kind, keys in plan.unsupported.items()
        )
        raise Refused(f"[ERR] The target cannot hold some values. {UNCHANGED}" + "".join(lines), _SKIP_HINT)
    skipped = [("file", path, reason) for path, reason in files.skipped.items()]
    for kind, entries in plan.unsupported.items():
        skipped += [("key", key_name(entry), f"The target cannot hold {kind}.") for entry in entries]
        plan.selection.spared.update((entry.database, entry.key) for entry in entries)
    for kind, name, reason in skipped:
        console.warn(f"*** WARNING: Skipping the {kind} {name}: {reason}")
    if files.skipped_slots:
        console.warn(f"*** WARNING: No key of the slots {short_slots_text(files.skipped_slots)} is restored.")
    for module in sorted(files.skipped_modules):
        console.left_out("setting", module, "This module's data outside of keys, such as indexes, cannot be restored.")
    for warning in dict.fromkeys(files.warnings):
        console.warn(f"*** WARNING: {warning}")
    plan.libraries = {} if options.patterns else files.libraries
    plan.indexes = {} if options.patterns else files.indexes
    console.line(f"Keys: {plan.keys}, expired keys: {plan.expired}, function libraries: {len(plan.libraries)}")
    console.result(
        {
            "files": [file.path for file in files.files],
            "keys": plan.keys,
            "expired_keys": plan.expired,
            "function_libraries": len(plan.libraries),
            "estimated_bytes": plan.needs.total_bytes,
            "skipped": [{"kind": kind, "name": name, "reason": reason} for kind, name, reason in skipped],
        }
    )
    if not plan.keys and (options.patterns or (options.slots is not None and options.slots != ALL_SLOTS)):
        raise Refused(f"[ERR] The backup has none of {plan.selection} (expired: {plan.expired}). {UNCHANGED}")
    return plan


def _scan_files(console: Console, files: RestoreFiles, loader: KeyLoader | None, options: RestoreOptions) -> Plan:
    files.open()
    with console.progress("Checking (KB)", files.total_bytes // _KB) as bar:
        files.verify(lambda done: bar.show(done // _KB, "checksums"))
        plan = _count(files, partial(files.scan_files, lambda done: bar.show(done // _KB, "keys")), loader, options)
        if files.has_shared_slots:
            entries = partial(files.entries, lambda done: bar.show(done // _KB, "keys in several files"))
            plan = _count(files, entries, loader, options)
    plan.selection.slots = plan.selection.slots - slots_to_spare(files)
    return plan


def _count(files: RestoreFiles, read: _Reader, loader: KeyLoader | None, options: RestoreOptions) -> Plan:
    slots = ALL_SLOTS if options.slots is None else options.slots
    selection = Selection(slots - files.skipped_slots, options.patterns)
    plan, now_ms = Plan(selection, Needs.at(loader)), unix_ms()
    # Decoding doubles the time. A manifest shows that the values come unchanged from a running server.
    deletes = options.replace and loader is not None and any(map(total_keys, loader.infos.values()))
    decodes_all = options.only_checks or (deletes and not all(file.source for file in files.files))
    find_shape = shape_of if decodes_all else SampledShapes().of if plan.needs.has_limit else None
    # The keys in a chunk are only counted. Not even streams are decoded then, which is too little before a deletion.
    routes = loader.routes() if loader and selection.is_everything and not (find_shape or deletes) else b""
    plain_version = loader.format.plain_version if loader and not find_shape else None

    def admit(slot: int, entry: Entry) -> bool:
        try:
            if loader is not None:
                loader.check(entry)
            if find_shape is not None:
                plan.needs.add(slot, entry, find_shape(entry))
        except CannotHold as kind:
            plan.unsupported[str(kind)].append(entry._replace(body=b""))
            return False
        return True

    for portion in read(routes):
        chosen = _chosen(portion, selection)
        alive = _alive(chosen, now_ms)
        held = [pair for pair in alive if (plain_version is not None and plain_version(pair[1])) or admit(*pair)]
        if find_shape is None:
            plan.needs.add_roughly(held)
        plan.expired += len(chosen) - len(alive)
        plan.keys += count_keys(entry for _, entry in held)
        plan.databases.update(entry.database for _, entry in held[:1])
    return plan


def _chosen(portion: Portion, selection: Selection) -> Portion:
    if selection.is_everything:
        return portion
    return [(slot, entry) for slot, entry in portion if selection.has(entry.database, entry.key, slot)]


def _alive(portion: Portion, now_ms: int) -> Portion:
    return [pair for pair in portion if not has_expired(pair[1], now_ms)]


def batches(
    console: Console, label: str, files: RestoreFiles, part: Selection, routes: bytes = b"", with_expired: bool = False
) -> Generator[list[Entry], None, None]:
    """Yield the selected keys in batches of one database, and show the progress. ``routes`` allows chunks."""
    now_ms = unix_ms()
    with console.progress(label, files.total_bytes // _KB) as bar:
        for portion in files.entries(lambda done: bar.show(done // _KB), routes if part.is_everything else b""):
            chosen = _chosen(portion, part)
            entries = [entry for _, entry in (chosen if with_expired else _alive(chosen, now_ms))]
            yield from bounded(entries, [entry.size + len(entry.key) for entry in entries])


def check_target(console: Console, files: RestoreFiles, plan: Plan, loader: KeyLoader, options: RestoreOptions) -> None:
    """Complete the plan. Raises Refused if the restore would fail, or would lose keys that it must keep."""
    _require_same_time(console, files, plan, loader)
    if plan.databases:
        loader.require_database(max(plan.databases))
    freed: Counter[Address] | None = Counter() if options.is_partial else None  # None: all keys make room.
    if options.replace:
        freed = _plan_deletion(files, plan, loader, options)
    elif options.is_partial and not options.overwrites:
        _plan_additions(console, files, plan, loader, options.only_missing)
    require_capacity(loader, plan.needs, freed, [file.source[1] for file in files.files if file.source])
    loader.require_writable()
    if options.replace:
        loader.require_deletable(everything=plan.selection.is_everything)
    elif not options.is_partial:
        _require_no_foreign_keys(console, files, plan, loader)
    _plan_libraries(console, files, plan, loader.router, options)
    if files.manifest is not None and (options.users or (options.users is None and not options.is_partial)):
        plan.users = plan_users(loader, files.manifest, files.user_lines(), is_forced=bool(options.users))
    _report_unresponsive_nodes(console, plan, loader)


def _require_same_time(console: Console, files: RestoreFiles, plan: Plan, loader: KeyLoader) -> None:
    """Raise Refused if a key has expired by one clock but not by another. The CLI or the target would drop it."""
    for node in loader.surveys:
        if node.clock and (lead_ms := node.clock.lead_ms(OWN_CLOCK) or -OWN_CLOCK.lead_ms(node.clock)):
            early_ms, late_ms = sorted((now_ms := unix_ms(), now_ms + lead_ms))
            for batch in batches(console, "Checking expiry times (KB)", files, plan.selection, with_expired=True):
                for entry in batch:
                    if has_expired(entry, late_ms) and not has_expired(entry, early_ms):
                        relation = f"{abs(lead_ms) / 1000:.0f} seconds {'ahead of' if lead_ms > 0 else 'behind'}"
                        raise Refused(
                            f"[ERR] The clock of {node.address} is {relation} this machine, so the key "
                            f"{key_text(entry)} has expired by one clock, but not by the other.",
                            SET_THE_CLOCKS,
                        )


def _plan_deletion(
    files: RestoreFiles, plan: Plan, loader: KeyLoader, options: RestoreOptions
) -> Counter[Address] | None:
    """Count the keys that go, and return their memory on each master. Raises Refused if no file covers one."""
    router, selection = loader.router, plan.selection
    uncovered = uncovered_slots(files, router, trusts_bare_files=options.slots is not None) & selection.slots
    if selection.is_everything and not uncovered:
        plan.keys_to_delete.update({address: sum(_count_keys(router, [address])) for address in router.masters})
        return None
    freed: Counter[Address] = Counter()
    exposed = 0
    for address, database, keys in selected_keys(router, selection):
        plan.keys_to_delete[address] += len(keys)
        exposed += sum(key_slot(key) in uncovered for key in keys)
        if plan.needs.has_limit and not selection.is_everything:
            sizes = router.run(database, [(key, (b"MEMORY", b"USAGE", key)) for key in keys])
            freed[address] += sum(size for size in sizes if type(size) is int)
    if exposed:
        is_known = all(file.owned is not None for file in files.files)
        covered = slots_text(selection.slots - uncovered).replace("[", "").replace("]", "")
        verb = "do not" if is_known else "do not seem to"
        raise Refused(
            f"[ERR] The files {verb} cover the slots {short_slots_text(uncovered)}, "
            f"in which the target would lose {exposed} keys.",
            f"{UNCHANGED} Add the other files, or specify the slots that the files cover"
            + (f": --slots {covered}" if is_known and covered else " with --slots."),
        )
    return None if selection.is_everything else freed


def _plan_additions(console: Console, files: RestoreFiles, plan: Plan, loader: KeyLoader, only_missing: bool) -> None:
    """Count only the keys that the target lacks. Raises Refused for another value, unless ``only_missing``."""
    plan.needs = Needs.at(loader)
    for batch in batches(console, "Comparing (KB)", files, plan.selection):
        for entry, state in zip(batch, loader.presence(batch) if only_missing else loader.compare(batch), strict=True):
            if state is Presence.ABSENT:
                if plan.needs.has_limit:
                    plan.needs.add(key_slot(entry.key), entry, shape_of(entry))
                else:
                    plan.needs.add_roughly([(key_slot(entry.key), entry)])
            elif state is Presence.DIFFERENT:
                raise Refused(f"[ERR] The target's key {key_text(entry)} differs from the backup.", _KEEP_HINT)
            else:
                plan.present += 1


def _require_no_foreign_keys(console: Console, files: RestoreFiles, plan: Plan, loader: KeyLoader) -> None:
    """Raise Refused unless the files have every key of the target, with the same value and expiry time."""
    router = loader.router
    persistent, expiring = _count_keys(router, router.masters)
    if not persistent + expiring:
        return
    refusal = f"[ERR] The target is not empty (keys: {persistent + expiring})"
    own_persistent = own_expiring = 0
    # A server counts an expired key until a command asks for that key.
    for batch in batches(console, "Comparing (KB)", files, plan.selection, with_expired=True):
        own_expiring += loader.count_unfinished(batch)
        for entry, state in zip(batch, loader.compare(batch), strict=True):
            if state is Presence.DIFFERENT:
                raise Refused(f"{refusal}, and its key {key_text(entry)} differs from the backup.", _KEEP_HINT)
            if state is Presence.SAME and entry.expire_ms is None:
                own_persistent += 1
            elif state is not Presence.ABSENT:
                own_expiring += 1
    persistent, expiring = _count_keys(router, router.masters)  # Keys may have expired meanwhile.
    if foreign := max(persistent - own_persistent, 0) + max(expiring - own_expiring, 0):
        raise Refused(f"{refusal}. Keys that are not in the backup: {foreign}.", _KEEP_HINT)
    console.line(f"The target has {own_persistent + own_expiring} of these keys already, and no others.")


def _count_keys(router: KeyRouter, masters: Iterable[Address]) -> tuple[int, int]:
    """Return the numbers of keys without and with an expiry time."""
    texts = (call_text(router.link(address), "INFO", "keyspace") for address in masters)
    rows = [(int(keys), int(expiring)) for text in texts for keys, expiring in _KEYSPACE_LINE.findall(text)]
    return sum(keys - expiring for keys, expiring in rows), sum(expiring for _, expiring in rows)


def _plan_libraries(
    console: Console, files: RestoreFiles, plan: Plan, router: KeyRouter, options: RestoreOptions
) -> None:
    plan.replaces_libraries = options.replace and not options.is_partial
    wanted, differing = compare_libraries(router, plan.libraries, replace=plan.replaces_libraries)
    if differing and not (options.replace or options.is_partial):
        name, address = next(iter(differing.items()))
        raise Refused(
            f"[ERR] {address} has different code in the function library '{printable_name(name)}'.", _KEEP_HINT
        )
    plan.differing_libraries = set(differing)
    plan.new_libraries = {name for names in wanted.values() for name in names} - differing.keys()
    for name in sorted(files.disputed_libraries if plan.libraries and not options.is_partial else ()):
        console.left_out("library", printable_name(name), "The files have several versions of it. Only one is loaded.")


def _report_unresponsive_nodes(console: Console, plan: Plan, loader: KeyLoader) -> None:
    """Name the nodes that could not be checked. The restore goes on, because a lost machine is a usual cause for it."""
    router = loader.router
    concerned = {router.owners[slot] for slot in plan.needs.slots}
    for replica in loader.replicas:
        if not replica.unreachable_reason:
            continue
        if plan.users.has_own_users:
            console.left_out(
                "node", str(replica.address), f"It is not checked, and gets no users. {replica.unreachable_reason}"
            )
        elif replica.master in concerned and router.is_cluster:
            console.left_out("node", str(replica.address), f"This replica is not checked. {replica.unreachable_reason}")
        elif replica.master in concerned:  # Its master lists it as connected, so WAIT shows that it has the keys.
            console.warn(f"*** WARNING: The replica {replica.address} is not checked. {replica.unreachable_reason}")
