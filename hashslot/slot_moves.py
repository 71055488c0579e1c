"""Migrates slots key by key, as redis-cli --cluster reshard does, or atomically between durable (Raft) shards."""

from __future__ import annotations

import dataclasses
import threading
from collections.abc import Sequence
from typing import Any, Final

from hashslot import real_time
from hashslot.errors import ReplyError
from hashslot.server import Server

_KEYS_PER_MIGRATE: Final = 100
_MIGRATE_TIMEOUT_MS: Final = 30_000
_POLL_SECONDS: Final = 0.01
_END_STATES: Final = (b"success", b"failed", b"cancelled")
_SETSLOT_ATTEMPTS: Final = 10
"""Valkey waits two seconds for its replicas in each attempt, which may be too short on a busy machine."""


@dataclasses.dataclass(frozen=True)
class SlotMove:
    """The migration of one slot from one master to another."""

    slot: int
    source: Server
    target: Server
    ids: dict[str, str]
    """The node id of each server, by its name."""
    masters: Sequence[Server]

    def run(self) -> None:
        """Move the slot with all its keys."""
        if b"durable_writes:" in self.source.call("CLUSTER", "INFO"):
            self._migrate_atomically()
        else:
            self.open()
            self.finish()

    def _migrate_atomically(self) -> None:
        earlier = _jobs(self.source)
        where = ("SLOTSRANGE", self.slot, self.slot, "NODE", self.ids[self.target.name])
        self.source.call("CLUSTER", "MIGRATESLOTS", *where)
        deadline = real_time.monotonic() + _MIGRATE_TIMEOUT_MS / 1000
        while any(
            job[b"state"] not in _END_STATES for end in (self.source, self.target) for job in _jobs(end).values()
        ):
            if real_time.monotonic() > deadline:
                raise TimeoutError(f"slot {self.slot} has not reached {self.target.name}")
            real_time.sleep(_POLL_SECONDS)
        for name, job in _jobs(self.source).items():
            if name not in earlier and job[b"state"] != b"success":
                raise OSError(f"slot {self.slot} has not moved: {job[b'message'].decode()}")

    def open(self) -> None:
        """Mark the slot as importing and migrating. The source then answers ASK for keys that it does not have."""
        self._set(self.target, "IMPORTING", self.source)
        self._set(self.source, "MIGRATING", self.target)

    def keys(self) -> list[bytes]:
        """Return the keys that the source still has."""
        count = self.source.call("CLUSTER", "COUNTKEYSINSLOT", self.slot)
        found: list[bytes] = self.source.call("CLUSTER", "GETKEYSINSLOT", self.slot, count)
        return found

    def move(self, keys: Sequence[bytes]) -> None:
        """Move some keys."""
        username, password = self.target.access.operator
        login = ("AUTH2", username or "default", password) if password else ()
        for first in range(0, len(keys), _KEYS_PER_MIGRATE):
            part = keys[first : first + _KEYS_PER_MIGRATE]
            where = (self.target.host, self.target.port, "", 0, _MIGRATE_TIMEOUT_MS)
            self.source.call("MIGRATE", *where, *login, "KEYS", *part)

    def finish(self) -> None:
        """Move the remaining keys, and make the target the owner of the slot."""
        while keys := self.keys():
            self.move(keys)
        others = [node for node in self.masters if node not in (self.source, self.target)]
        for node in (self.target, self.source, *others):
            self._set(node, "NODE", self.target)

    def _set(self, node: Server, state: str, other: Server) -> None:
        for attempts_left in reversed(range(_SETSLOT_ATTEMPTS)):
            try:
                node.call("CLUSTER", "SETSLOT", self.slot, state, self.ids[other.name])
                return
            except ReplyError as refusal:
                if not attempts_left or not refusal.text.startswith("NOREPLICAS"):
                    raise


def _jobs(node: Server) -> dict[bytes, dict[bytes, Any]]:
    """Return the atomic slot migrations that a node lists, by their names."""
    jobs = [dict(zip(row[::2], row[1::2], strict=True)) for row in node.call("CLUSTER", "GETSLOTMIGRATIONS")]
    return {job[b"name"]: job for job in jobs}


class SlotTraffic:
    """A thread that moves a slot back and forth between two masters until ``stop``."""

    def __init__(self, move: SlotMove) -> None:
        # The thread needs its own connections, because the test's thread uses those of the set.
        twins = {node: node.twin() for node in move.masters}
        there = dataclasses.replace(
            move, source=twins[move.source], target=twins[move.target], masters=list(twins.values())
        )
        self._moves = (there, dataclasses.replace(there, source=there.target, target=there.source))
        self._twins = twins.values()
        self._stops = threading.Event()
        self._thread = threading.Thread(target=self._run, name="hashslot slot traffic", daemon=True)
        self._failure: BaseException | None = None
        self.count = 0
        """The number of completed moves."""

    def start(self) -> None:
        """Start the thread, and wait for the first completed move."""
        arrived = threading.Event()
        self._arrived = arrived
        self._thread.start()
        arrived.wait()

    def stop(self) -> None:
        """Finish the current move and end the thread. Raises the exception that ended the thread, if any."""
        self._stops.set()
        self._thread.join()
        for twin in self._twins:
            twin.hang_up()
        if self._failure is not None:
            raise self._failure

    def _run(self) -> None:
        try:
            while not self._stops.is_set():
                self._moves[self.count % 2].run()
                self.count += 1
                self._arrived.set()
        except (ReplyError, OSError) as failure:
            self._failure = failure
        finally:
            self._arrived.set()
