"""Writing keys to a target, and comparing them with what the target has. ``restore`` and ``import`` share this.

A chunk that the target refuses is sent again key by key, so that only single keys need redirections and messages.
Expiry times are absolute. A value too large for RESTORE is built under a temporary name in the same slot, so that no
client sees a part of it. That key has the expiry time ``_UNFINISHED_MS``, which shows that nothing has replaced it.
"""

from __future__ import annotations

import bisect
import contextlib
import enum
import hashlib
import itertools
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Generic, TypeAlias, TypeVar

from cluster.admin.address import Address
from cluster.admin.connection import ErrorReply, Reply, call, exchange
from cluster.admin.errors import AdminError, CannotConnect, ConnectionLost, Refused, ReplyError
from cluster.admin.loading.equality import value_mismatch
from cluster.admin.loading.key_router import RETRY_TIMEOUT_MS, Command, KeyRouter, Request, Work
from cluster.admin.loading.payloads import (
    FOOTER_BYTES,
    CannotHold,
    Entry,
    Format,
    chunk_command,
    entry_of,
    module_of,
    sealed,
    single_keys,
)
from cluster.admin.loading.replicas import find_replicas
from cluster.admin.nodes.copy_checks import Account, Survey, require_fit, survey
from cluster.admin.nodes.node_config import read_number
from cluster.admin.nodes.types import has_type, module_names
from cluster.admin.nodes.versions import hashslot_release, is_hashslot, release, version_text
from cluster.admin.printable import printable_name
from cluster.base.clock import unix_ms
from cluster.base.machine import MACHINE
from cluster.slots.hash_tags import tag_of_slot
from cluster.slots.hashing import key_slot
from cluster.store.persistence.added_types import added_type_in, is_only_for_hashslot

T = TypeVar("T")

_UNFINISHED_MS: Final = 70_368_744_177_001
BATCH_KEYS: Final = 1024
BATCH_BYTES: Final = 1 << 20
GUESSED_BYTES: Final = 1 << 14
"""The size of a key at a server that refuses MEMORY USAGE."""
_SLOWEST_BYTES_PER_S: Final = 1 << 20
_LIMITS: Final = {"proto-max-bulk-len": 512 << 20, "client-query-buffer-limit": 1 << 30}
"""The defaults, for a target that refuses CONFIG."""
_PAUSE_S: Final = 0.1
_NAME_BYTES: Final = 100
_EMPTY_STRING: Final = b"\0\0"
_FIRST_WITH_CHUNKS: Final = (0, 9)
_Batch: TypeAlias = tuple[list[Entry], list[Request], list[Entry]]
"""The keys that fit into a RESTORE, those commands, and the larger keys."""


class Presence(enum.Enum):
    ABSENT = enum.auto()
    SAME = enum.auto()
    DIFFERENT = enum.auto()
    NOT_COMPARED = enum.auto()


class ReadAhead(Generic[T]):
    """An iterator whose next item can be made early, while the program would wait for replies."""

    def __init__(self, items: Iterator[T]) -> None:
        self._items = items
        self._ready: list[T] = []
        self._error: AdminError | None = None

    def fetch(self) -> None:
        """Prefetch the next item.

        An error is deferred until that item is requested, so the current one finishes first.
        """
        if not self._ready and self._error is None:
            try:
                self._ready += itertools.islice(self._items, 1)
            except AdminError as error:
                self._error = error

    def __iter__(self) -> Iterator[T]:
        self.fetch()
        while self._ready:
            yield self._ready.pop()
            self.fetch()
        if self._error is not None:
            raise self._error


class KeyLoader:
    """The writer of keys to a cluster or a single server."""

    def __init__(self, router: KeyRouter) -> None:
        """Ask the nodes what they accept. Raises Refused if the target cannot take keys."""
        self.router = router
        router.require_all_slots()
        self.surveys = [survey(router.link(address, may_load=True)) for address in router.masters]
        require_fit([], self.surveys)
        self.account = Account(is_target=True)
        self._review(self.surveys)
        self.infos = {node.address: node.info for node in self.surveys}
        """INFO of each master, from before the first write."""
        for address, info in self.infos.items():
            if info.get("role") != "master":
                raise Refused(f"[ERR] {address} is not a master.")
            router.stale_check.note(address, info)
        self.replicas = find_replicas(router, self.infos)
        self.all_infos = self.infos | {replica.address: replica.info for replica in self.replicas if replica.info}
        """INFO of each master and replica that answers."""
        for address, info in self.all_infos.items():
            if release(info) < (7, 0):
                raise Refused(f"[ERR] {address} has version {version_text(info)}. A target needs 7.0 or later.")
        limits = (min(read_number(router.link(address), *limit) for address in self.infos) for limit in _LIMITS.items())
        self.format = Format.of(list(self.all_infos.values()), *limits)
        self._modules: dict[str, bool] = {}
        self._changed_keys: set[tuple[int, bytes]] = set()

    def require_database(self, database: int) -> None:
        for address in self.all_infos:
            try:
                self.router.link(address, database, may_load=True)
            except ReplyError as error:
                directive = "cluster-databases" if self.router.is_cluster else "databases"
                raise Refused(
                    f"[ERR] There are keys for database {database}, which {address} does not have: {error.text}",
                    hint=f"It needs '{directive} {database + 1}'. Redis Cluster has only database 0.",
                ) from None

    def check(self, entry: Entry) -> None:
        """Raise CannotHold unless the target can store a value. A value that loses a part counts as left out."""
        if self.format.plain_version(entry) or entry.is_chunk or self.format.is_surely_held(entry):
            return
        self.format.check(entry)
        if (entry.database, entry.key) not in self._changed_keys:
            for change in self.format.changes(entry):
                self._changed_keys.add((entry.database, entry.key))
                self.router.context.console.left_out("key", key_name(entry), f"The stream arrives, but {change}.")
        module = module_of(entry)
        if module is None:
            return
        kind = added_type_in(entry.body)
        if module not in self._modules:
            body = self.format.payload(entry)[:-FOOTER_BYTES] if kind is not None and kind.is_portable else entry.body
            is_refused = str(self._try_value(body, _unused_key())).startswith("ERR")
            self._modules[module] = not is_refused and all(
                self._can_follow(replica.address, entry) for replica in self.replicas if replica.info
            )
        if not self._modules[module]:
            if kind is None:
                raise CannotHold(f"a value of the module type {module}")
            raise CannotHold(kind.noun + " of Hashslot" * is_only_for_hashslot(entry.body))

    def _can_follow(self, replica: Address, entry: Entry) -> bool:
        """Return whether a replica reads a module's value that the masters read. A replica refuses a trial write."""
        info, kind = self.all_infos[replica], added_type_in(entry.body)
        if kind is not None:
            is_readable = is_hashslot(info) or not is_only_for_hashslot(entry.body)
            return is_readable and has_type(self.router.link(replica, may_load=True), info, kind)
        master = next(iter(self.infos))
        return not is_hashslot(info) and self._module_names(replica) >= self._module_names(master)

    def _module_names(self, address: Address) -> set[str]:
        return module_names(self.router.link(address, may_load=True), self.all_infos[address])

    def require_writable(self) -> None:
        """Raise Refused if a master takes no keys, for another reason than its memory."""
        for owner, key in self._trial_keys():
            _require_accepted(owner, "RESTORE", self._try_value(_EMPTY_STRING, key))

    def require_disk_space(self) -> None:
        """Write and delete a key on each master. A master learns only from a write that its disk is full."""
        for owner, key in self._trial_keys():
            for command in ((b"RESTORE", key, b"1000", sealed(_EMPTY_STRING)), (b"DEL", key)):
                (reply,) = self.router.run(0, [(key, command)])
                if str(reply).startswith("MISCONF"):
                    raise Refused(f"[ERR] {owner} cannot store keys: {reply}", "No key was changed.")

    def _trial_keys(self) -> Iterator[tuple[Address | None, bytes]]:
        """Yield each master with slots, and an unused key in one of its slots."""
        owners = set(self.router.owners)
        while owners:
            key = _unused_key()
            if (owner := self.router.owners[key_slot(key)]) in owners:
                yield owner, key
                owners = (owners - {owner}) & set(self.router.owners)  # Slots may have moved.

    def require_deletable(self, *, everything: bool) -> None:
        """Raise Refused if a master would refuse to delete keys. The command is queued, and never executed."""
        command = ("FLUSHALL", "SYNC") if everything else ("DEL", _unused_key().decode())
        for address in self.router.masters:
            with contextlib.closing(self.router.new_link(address)) as link:
                if exchange(link, "MULTI") == b"OK":
                    _require_accepted(address, command[0], exchange(link, *command))

    def _try_value(self, body: bytes, key: bytes) -> Reply:
        """Send a value whose time has passed. A server decodes such a value, and stores nothing."""
        return self.router.run(0, [(key, (b"RESTORE", key, b"1", sealed(body), b"ABSTTL"))])[0]

    def routes(self) -> bytes:
        """Return ``routes`` for EntryParser, or nothing if a master takes no chunks. 255 masters can get some."""
        if any(hashslot_release(info) < _FIRST_WITH_CHUNKS for info in self.infos.values()):
            return b""
        numbers: dict[Address | None, int] = dict(zip(self.router.masters, range(1, 256), strict=False))
        return bytes(map(numbers.get, self.router.owners, itertools.repeat(0)))

    def write(self, entries: Sequence[Entry], *, replace: bool, meanwhile: Work | None = None) -> list[Entry]:
        """Write a batch of checked entries. Return those that were not written, because the target has their keys."""
        return self._write(self._prepare(entries, replace), replace, meanwhile)

    def overwrite(self, batches: Iterable[Sequence[Entry]]) -> None:
        """Write batches of checked entries. The next one is prepared while the target stores the present one."""
        prepared = ReadAhead(self._prepare(entries, True) for entries in batches)
        for batch in prepared:
            self._write(batch, True, prepared.fetch)

    def _prepare(self, entries: Sequence[Entry], replace: bool) -> _Batch:
        options = (b"REPLACE",) if replace else ()
        small, requests, large = [], [], []
        for entry in entries:
            key, expire_ms = entry.key, entry.expire_ms
            if version := self.format.plain_version(entry):
                payload = sealed(entry.body, version)
            elif entry.is_chunk:
                small.append(entry)
                requests.append((key, chunk_command(key, entry.body[1:]) + options))
                continue
            elif not self.format.fits(key, len(payload := self.format.payload(entry))):
                large.append(entry)
                continue
            words = (b"0", payload) if expire_ms is None else (b"%d" % max(expire_ms, 1), payload, b"ABSTTL")
            small.append(entry)
            requests.append((key, (b"RESTORE", key) + words + options))  # noqa: RUF005 - Unpacking builds a list first.
        return small, requests, large

    def _write(self, batch: _Batch, replace: bool, meanwhile: Work | None) -> list[Entry]:
        small, requests, large = batch
        busy: list[Entry] = []
        for entry in large:
            is_busy = not replace and self._run_one(entry, (b"EXISTS", entry.key))
            if is_busy or not self._write_in_parts(entry, replace):
                busy.append(entry)
        for entry, reply in zip(small, self._run(small, requests, meanwhile), strict=True):
            if reply == b"OK":
                continue
            if entry.is_chunk:
                busy += self.write(list(single_keys([entry])), replace=replace)
            elif str(reply).startswith("BUSYKEY"):
                busy.append(entry)
            else:
                raise self._refusal(entry, reply)
        return busy

    def add(self, entries: Sequence[Entry]) -> None:
        """Write the keys of a batch that the target lacks. A key that a client writes meanwhile stays."""
        states = zip(entries, self.presence(entries), strict=True)
        self.write([entry for entry, state in states if state is Presence.ABSENT], replace=False)

    def presence(self, entries: Sequence[Entry]) -> list[Presence]:
        """Return the states of a batch at the target, without a look at the values."""
        replies = self._run(entries, [(entry.key, (b"PEXPIRETIME", entry.key)) for entry in entries])
        for entry, reply in zip(entries, replies, strict=True):
            if isinstance(reply, ErrorReply):
                raise self._refusal(entry, reply)
        return [Presence.ABSENT if reply == -2 else Presence.NOT_COMPARED for reply in replies]

    def count_unfinished(self, entries: Sequence[Entry]) -> int:
        """Return the number of temporary keys that a killed run has left for a batch. Writing it deletes them."""
        large = [entry for entry in entries if not self.format.is_surely_held(entry)]
        return sum(self._run_one(entry, (b"EXISTS", entry.key)) for entry in map(_temporary, large))

    def _write_in_parts(self, entry: Entry, replace: bool) -> bool:
        """Build a value with several commands, and give it its name. Return False if a client has taken that name."""
        part = _temporary(entry)
        try:
            while not self._build(part):
                pass
            if entry.expire_ms is None:
                self._run_one(part, (b"PERSIST", part.key))
            else:
                self._run_one(part, (b"PEXPIREAT", part.key, b"%d" % entry.expire_ms))
            losses, rename = self.router.losses, (b"RENAME" if replace else b"RENAMENX", part.key, entry.key)
            (reply,) = self.router.run(entry.database, [(entry.key, rename)])
            # The key may have expired. After a lost connection, the caller writes the batch again.
            is_excused = self.router.losses != losses or (entry.expire_ms is not None and "no such key" in str(reply))
            if isinstance(reply, ErrorReply) and not is_excused:
                raise self._refusal(entry, reply)
            return bool(reply != 0)
        finally:
            with contextlib.suppress(AdminError):
                self._run_one(part, (b"UNLINK", part.key))

    def _build(self, part: Entry) -> bool:
        """Write a value at its temporary key. Return False after a lost connection, which may repeat a command."""
        router = self.router
        self._run_one(part, (b"UNLINK", part.key))
        losses = router.losses
        for number, command in enumerate(self.format.chunked_commands(part)):
            (reply,) = router.run(part.database, [(part.key, tuple(command))])
            if router.losses != losses:
                return False
            if isinstance(reply, ErrorReply):
                raise self._refusal(part, reply)
            if number == 0:
                self._run_one(part, (b"PEXPIREAT", part.key, b"%d" % _UNFINISHED_MS))
        if self._run_one(part, (b"PEXPIRETIME", part.key)) != _UNFINISHED_MS:
            raise self._refusal(part, "it was evicted or deleted while it was being written")
        return True

    def compare(self, entries: Sequence[Entry], tolerance_ms: int = 0) -> list[Presence]:
        """Compare a batch with the keys at the target. Expiry times may differ by ``tolerance_ms``."""
        requests = [(entry.key, (name, entry.key)) for entry in entries for name in (b"DUMP", b"PEXPIRETIME")]
        replies, now_ms = self._run(entries, requests), unix_ms()
        states = []
        for entry, payload, expire_ms in zip(entries, replies[::2], replies[1::2], strict=True):
            for reply in (payload, expire_ms):
                if isinstance(reply, ErrorReply):
                    raise self._refusal(entry, reply)
            if payload is None or expire_ms == -2:
                states.append(Presence.ABSENT)
            else:
                is_same = abs(expire_ms - (entry.expire_ms or -1)) <= tolerance_ms and not value_mismatch(
                    entry, entry_of(entry.database, entry.key, payload, None), now_ms
                )
                states.append(Presence.SAME if is_same else Presence.DIFFERENT)
        return states

    def reopen_account(self) -> None:
        """Forget all doubts, because every key is going to be written from now on. Evictions still count."""
        self.doubts().clear()

    def doubts(self) -> list[str]:
        """Return the reasons for which the present masters may lack keys that they have acknowledged.

        A master that restarts loses what it has not saved, and its replicas then copy that loss.
        """
        router = self.router
        deadline_ms = router.context.now_ms() + RETRY_TIMEOUT_MS
        waiting = router.masters
        while waiting:
            try:
                self._review([router.context.read_with_retries(survey, router.link(waiting[0], may_load=True))])
                del waiting[0]
            except (CannotConnect, ConnectionLost):  # The master may be about to return, or to be replaced.
                if router.context.now_ms() >= deadline_ms:
                    raise
                router.forget(waiting[0])
                router.context.sleep_s(_PAUSE_S)
                router.refresh()
                waiting = router.masters
        return self.account.doubts

    def _review(self, surveys: Iterable[Survey]) -> None:
        for node in surveys:
            row = self.router.rows.get(node.address)
            self.account.review(row and row.node_id, node)

    def flush(self) -> None:
        """Delete all keys. A key can move to a master that is done already, so every master gets the command twice."""
        for address in self.router.masters * 2:
            keys_s = int(self.infos.get(address, {}).get("used_memory", 0)) / _SLOWEST_BYTES_PER_S
            call(self.router.link(address), "FLUSHALL", "SYNC", timeout_s=self.router.timeout_s + keys_s)

    def _run(self, entries: Sequence[Entry], requests: Sequence[Request], meanwhile: Work | None = None) -> list[Reply]:
        slow_s = sum([entry.size for entry in entries]) / _SLOWEST_BYTES_PER_S
        return self.router.run(entries[0].database, requests, slow_s=slow_s, meanwhile=meanwhile) if requests else []

    def _run_one(self, entry: Entry, command: Command) -> Reply:
        (reply,) = self.router.run(entry.database, [(entry.key, command)])
        if isinstance(reply, ErrorReply):
            raise self._refusal(entry, reply)
        return reply

    def _refusal(self, entry: Entry, reply: Reply) -> Refused:
        return Refused(f"[ERR] The target refuses the key {key_text(entry)}: {reply}")


def _temporary(entry: Entry) -> Entry:
    """Return the entry under the name at which its value is built. Each run uses the same one."""
    digest = hashlib.sha256(entry.key).hexdigest().encode()
    return entry._replace(key=b"{%b}unfinished-restore:%b" % (tag_of_slot(key_slot(entry.key)), digest))


def _unused_key() -> bytes:
    return MACHINE.process.random_bytes(16).hex().encode()


def _require_accepted(address: Address | None, name: str, reply: Reply) -> None:
    if isinstance(reply, ErrorReply) and not str(reply).startswith(("OOM", "MOVED", "ASK")):
        raise Refused(f"[ERR] {address} refuses {name}: {reply}", "Nothing was changed.")


def key_text(entry: Entry) -> str:
    """Return the name of a key for a message."""
    name = printable_name(entry.key[:_NAME_BYTES]) + ("..." if len(entry.key) > _NAME_BYTES else "")
    return f"'{name}'" + (f" in database {entry.database}" if entry.database else "")


def key_name(entry: Entry) -> str:
    """Return the whole name of a key for a list of keys that were left out."""
    return printable_name(entry.key) + (f" in database {entry.database}" if entry.database else "")


def bounded(items: list[T], sizes: Iterable[int]) -> Iterator[list[T]]:
    """Yield lists of at most ``BATCH_KEYS`` items, each of which ends when it has ``BATCH_BYTES``."""
    totals, start = [0, *itertools.accumulate(sizes)], 0
    while start < len(items):
        end = min(bisect.bisect_left(totals, totals[start] + BATCH_BYTES), start + BATCH_KEYS)
        yield items[start:end]
        start = end
