"""Migrates one slot key by key, as redis-cli --cluster reshard does, or atomically between durable (Raft) shards."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Sequence
from typing import Any, Final

from hashslot.cluster_views import View, master_of_slots, views_of
from hashslot.errors import ReplyError
from hashslot.server import Server, ask_all
from hashslot.waits import Wait

ASK_PATIENCE_S: Final = 5.0
"""The time after which an ASK redirection counts as one that its client will never follow."""
_KEYS_PER_MIGRATE: Final = 100
_TIMEOUT_S: Final = 30
_POLL_S: Final = 0.005
_END_STATES: Final = (b"success", b"failed", b"cancelled")
_SETSLOT_ATTEMPTS: Final = 10
"""Valkey waits two seconds for its replicas in each attempt, which may be too short on a busy machine."""
_ASK_COUNT: Final = re.compile(rb"^errorstat_ASK:count=(\d+)", re.MULTILINE)
_ASKING_COUNT: Final = re.compile(rb"^cmdstat_asking:calls=(\d+)", re.MULTILINE)


class SlotMove:
    """The migration of one slot from one shard to another. :meth:`locate` finds their masters after a failover."""

    def __init__(self, slot: int, source: Server, target: Server, views: dict[Server, View]) -> None:
        self.slot = slot
        self.source = source
        self.target = target
        self.is_open = False
        self.overwritten: list[bytes] = []
        """The keys that existed on both masters, although no failover or restart explains that."""
        self._views = views
        self._shards = (views[source].slots, views[target].slots)
        self._opened_on: object = None
        self._expects_duplicates = False

    def locate(self, views: dict[Server, View]) -> None:
        """Take the current masters of both shards as source and target. Raises LookupError if one has none."""
        by_name = {node.name: node for node in views}
        self.source, self.target = (
            master_of_slots(views, slots) if slots else by_name[end.name]
            for slots, end in zip(self._shards, (self.source, self.target), strict=True)
        )
        self._views = views

    @property
    def has_new_masters(self) -> bool:
        """True if a failover or a restart has replaced a process on which the slot was opened."""
        return self._opened_on != (self.source.pid, self.target.pid)

    @property
    def is_atomic(self) -> bool:
        """True if the slot can only move atomically."""
        return b"durable_writes:" in self.source.call("CLUSTER", "INFO")

    def migrate_atomically(self, while_waiting: Callable[[], None] = lambda: None) -> None:
        """Move the slot with CLUSTER MIGRATESLOTS."""
        earlier = _jobs(self.source)
        where = ("SLOTSRANGE", self.slot, self.slot, "NODE", self._views[self.target].id)
        self.source.call("CLUSTER", "MIGRATESLOTS", *where)
        ends = (self.source, self.target)
        wait_until(
            lambda: all(job[b"state"] in _END_STATES for end in ends for job in _jobs(end).values()),
            f"slot {self.slot} has not reached {self.target.name}",
            while_waiting,
        )
        for name, job in _jobs(self.source).items():
            if name not in earlier and job[b"state"] != b"success":
                raise OSError(f"slot {self.slot} has not moved: {job[b'message'].decode()}")

    def open(self) -> None:
        """Mark the slot as importing and migrating. The source then answers ASK for keys that it does not have.

        Call it again for new masters, because the replicas of Redis 7.0 do not know of open slots.
        """
        if self.is_open:
            self._expects_duplicates |= self.has_new_masters
        else:
            self._expects_duplicates = bool(self.target.call("CLUSTER", "COUNTKEYSINSLOT", self.slot))
        if not self._views[self.target].slots >> self.slot & 1:
            if self._views[self.target].owner_of(self.slot) != self._views[self.source].id:
                self._set(self.target, "NODE", self.source)  # Redis 7.0 ignores claims to a slot that it imports.
            self._set(self.target, "IMPORTING", self.source)
            try:
                self._set(self.source, "MIGRATING", self.target)
            except (OSError, ReplyError):
                if not self.is_open:
                    self.target.call("CLUSTER", "SETSLOT", self.slot, "STABLE")
                raise
        self.is_open = True
        self._opened_on = (self.source.pid, self.target.pid)

    def keys(self) -> list[bytes]:
        """Return the keys that the source still has."""
        count = self.source.call("CLUSTER", "COUNTKEYSINSLOT", self.slot)
        found: list[bytes] = self.source.call("CLUSTER", "GETKEYSINSLOT", self.slot, count)
        return found

    def move(self, keys: Sequence[bytes]) -> None:
        """Move some keys. Of a key on both masters, the source's value stays, because clients see that one."""
        for first in range(0, len(keys), _KEYS_PER_MIGRATE):
            part = keys[first : first + _KEYS_PER_MIGRATE]
            try:
                self._migrate(part)
            except ReplyError as refusal:
                if "BUSYKEY" not in refusal.text:
                    raise
                duplicates = sorted(set(part).intersection(self.keys()))
                self._migrate(part, "REPLACE")
                if not self._expects_duplicates:
                    self.overwritten += duplicates

    def _migrate(self, keys: Sequence[bytes], *options: str) -> None:
        username, password = self.target.access.operator
        login = ("AUTH2", username or "default", password) if password else ()
        where = (self.target.host, self.target.port, "", 0, _TIMEOUT_S * 1000)
        self.source.call("MIGRATE", *where, *options, *login, "KEYS", *keys)

    def finish(self, while_waiting: Callable[[], None] = lambda: None) -> None:
        """Move the remaining keys, and make the target the owner of the slot."""
        while keys := self.keys():
            self.move(keys)
        masters = [node for node, view in self._views.items() if "master" in view.flags]
        # The target's claim wins only if its new epoch is greater than every epoch that it knows.
        wait_until(
            lambda: self._knows_epochs(masters),
            f"{self.target.name} does not know the newest config epochs",
            while_waiting,
        )
        for node in (self.target, self.source):
            self._set(node, "NODE", self.target)
        self.is_open = False
        for node in masters:
            if node not in (self.source, self.target):
                with contextlib.suppress(OSError, ReplyError):  # Gossip tells it too.
                    self._set(node, "NODE", self.target)

    def _knows_epochs(self, masters: list[Server]) -> bool:
        views = views_of(masters)
        known = views[self.target].epochs
        return all(known[view.id] >= view.epochs[view.id] for view in views.values() if view.slots)

    def _set(self, node: Server, state: str, other: Server) -> None:
        for attempts_left in reversed(range(_SETSLOT_ATTEMPTS)):
            try:
                node.call("CLUSTER", "SETSLOT", self.slot, state, self._views[other].id)
                return
            except ReplyError as refusal:
                if not attempts_left or not refusal.text.startswith("NOREPLICAS"):
                    raise


def _jobs(node: Server) -> dict[bytes, dict[bytes, Any]]:
    """Return the atomic slot migrations that a node lists, by their names."""
    jobs = [dict(zip(row[::2], row[1::2], strict=True)) for row in node.call("CLUSTER", "GETSLOTMIGRATIONS")]
    return {job[b"name"]: job for job in jobs}


class Redirections:
    """Counts the ASK redirections that clients have yet to follow, from the statistics of the servers.

    A master must not import a slot again while a client is still on its way from the previous import. Suppose that A
    answers ASK while the slot moves to B, and that the slot returns to A and starts to move to B again before the
    client arrives. B then accepts the client's ASKING while the key is still on A, and creates a second key. The
    protocol has no defence against this, and a real resharding never turns round so quickly.
    """

    def __init__(self) -> None:
        self._counted: dict[int, int] = {}
        """The ASK replies less the ASKING requests of each process."""
        self._pending = 0

    def are_followed(self, nodes: Sequence[Server]) -> bool:
        """Return whether an ASKING and its command have arrived for each ASK."""
        # Reading the requests first can only count too many redirections as pending.
        arrived = ask_all(nodes, ("INFO", "commandstats"), ("CLIENT", "LIST"))
        sent = ask_all(nodes, ("INFO", "errorstats"))
        for node, (commands, _), (errors,) in zip(nodes, arrived, sent, strict=True):
            balance = sum(map(int, _ASK_COUNT.findall(errors))) - sum(map(int, _ASKING_COUNT.findall(commands)))
            self._pending += balance - self._counted.get(node.pid, 0)
            self._counted[node.pid] = balance
        self._pending = max(self._pending, 0)
        return not self._pending and not any(b" cmd=asking " in clients for _, clients in arrived)

    def give_up(self) -> None:
        """Stop waiting for the redirections so far."""
        self._pending = 0


def wait_until(condition: Callable[[], object], problem: str, while_waiting: Callable[[], None] = lambda: None) -> None:
    """Wait for a step of a migration, in any thread. Raises TimeoutError with the text ``problem``."""
    wait = Wait("a slot migration", lambda: problem)
    while not condition():
        if wait.elapsed_s > _TIMEOUT_S:
            raise TimeoutError(problem)
        while_waiting()
        wait.sleep(_POLL_S)
