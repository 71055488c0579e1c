"""Attributes the CPU time and network bytes of commands to their keys, for HOTKEYS.

A command's cost is divided equally among its keys. The commands of a transaction count individually, whereas a script
counts as a whole for its declared keys. If it declares none, the CPU time of its commands counts for their keys.
"""

from __future__ import annotations

import resource
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.base.resp.encode import request_bytes
from cluster.commands.management.top_keys import TopKeys, bounded_name
from cluster.slots.hashing import key_slot
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.session import CLIENT_UNBLOCK_KINDS

if TYPE_CHECKING:
    from cluster.commands.management.hot_keys import TrackingOptions
    from cluster.node.server import Server
    from cluster.node.timers import Timer
    from cluster.store.sessions.registry import Command
    from cluster.store.sessions.session import Session

_TRUSTED_NS: Final = 50_000
"""Durations up to this count in full, because the CPU clock of some systems is coarse."""


@attrs.define
class Cost:
    """The total cost of some commands."""

    cpu_ns: int = 0
    net_bytes: int = 0

    def add(self, cpu_ns: int, net_bytes: int) -> None:
        self.cpu_ns += cpu_ns
        self.net_bytes += net_bytes


def _clocks_ms() -> tuple[int, int, int]:
    usage = MACHINE.process.usage(resource.RUSAGE_SELF)
    return clock.monotonic_ms(), int(usage.ru_utime * 1000), int(usage.ru_stime * 1000)


def _process_cpu_ns() -> int:
    usage = MACHINE.process.usage(resource.RUSAGE_SELF)
    return int((usage.ru_utime + usage.ru_stime) * 1e9)


class Collection:
    """The results since one HOTKEYS START."""

    def __init__(self, options: TrackingOptions) -> None:
        self.options = options
        self.started_unix_ms = clock.system_unix_ms()
        self.all_slots, self.selected_slots, self.sampled = Cost(), Cost(), Cost()
        self.by_cpu_ns, self.by_net_bytes = TopKeys(), TopKeys()
        self.attributed_bytes = 0
        self.overhead_ns = 0
        self._random = MACHINE.process.new_random()
        self._process_cpu_ns = _process_cpu_ns()
        self._started = _clocks_ms()
        self._stopped: tuple[int, int, int] | None = None

    def stop(self) -> None:
        self._stopped = _clocks_ms()

    def elapsed_ms(self) -> list[int]:
        """Return the duration of the tracking, and the process's user and system CPU time during it."""
        return [end - start for start, end in zip(self._started, self._stopped or _clocks_ms(), strict=True)]

    def without_preemption(self, elapsed_ns: int) -> int:
        """Limit a command's duration to the CPU time that the process has used since the previous command.

        Otherwise, one GET during which another process ran for 10 ms would outweigh thousands of GETs of a hot key.
        """
        before_ns, self._process_cpu_ns = self._process_cpu_ns, _process_cpu_ns()
        return min(elapsed_ns, max(self._process_cpu_ns - before_ns, _TRUSTED_NS))

    def add(self, keys: list[bytes], cpu_ns: int, net_bytes: int) -> None:
        """Count a command that has at least one key."""
        options = self.options
        self.all_slots.add(cpu_ns, net_bytes)
        if options.slots and key_slot(keys[0]) not in options.slots:
            return
        self.selected_slots.add(cpu_ns, net_bytes)
        if self._random.random() * options.sample_ratio >= 1:
            return
        self.sampled.add(cpu_ns, net_bytes)
        ns_each, bytes_each = cpu_ns // len(keys), net_bytes // len(keys)
        self.attributed_bytes += bytes_each * len(keys)
        for name in map(bounded_name, keys):
            if options.tracks_cpu:
                self.by_cpu_ns.add(name, ns_each)
            if options.tracks_net:
                self.by_net_bytes.add(name, bytes_each)


class HotKeys:
    """One server's tracking. Requests reach it only while ``Conditions.tracks_hot_keys`` is set."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._timer: Timer | None = None
        self.is_active = False
        self.collection: Collection | None = None

    def start(self, options: TrackingOptions) -> None:
        """Start tracking, and discard earlier results."""
        self.collection = Collection(options)
        self.is_active = True
        if options.duration_s:
            self._timer = self._server.timers.call_at(clock.monotonic_ms() + options.duration_s * 1000, self.stop)
        self._server.conditions.refresh()

    def stop(self) -> None:
        """Stop tracking, and keep the results."""
        assert self.collection is not None
        self.collection.stop()
        self.is_active = False
        if self._timer is not None:
            self._timer.cancel()
        self._server.conditions.refresh()

    def discard_results(self) -> None:
        self.collection = None

    def record(self, session: Session, cmd: Command, argv: list[bytes], cpu_ns: int, reply_bytes: int) -> None:
        """Count a command whose handler has returned."""
        if session.is_script:
            script = self._server.scripting.current
            if script is not None and script.argv[2] == b"0":
                self._add(cmd, argv, cpu_ns, 0)
        elif session.blocked is not None and session.blocked.kind in CLIENT_UNBLOCK_KINDS:
            self._add(cmd, argv, cpu_ns, 0)
        else:
            self._add(cmd, argv, cpu_ns, request_bytes(argv) + (0 if session.is_master_link else reply_bytes))

    def record_unblocked(self, session: Session, argv: list[bytes], reply: bytes | None) -> None:
        """Count the bytes of a command such as BLPOP when it is served. As in Redis, a timeout does not count."""
        cmd = self._server.commands.resolve(argv)
        if cmd is not None and reply is not None and reply != session.encoder.null_array:
            self._add(cmd, argv, 0, request_bytes(argv) + len(reply))

    def _add(self, cmd: Command, argv: list[bytes], cpu_ns: int, net_bytes: int) -> None:
        assert self.collection is not None
        began_ns = clock.monotonic_ns()
        if cmd.has_keys and not cmd.is_shard_pubsub and (keys := keys_of(cmd, argv)):
            if cpu_ns and self.collection.options.tracks_cpu:
                cpu_ns = self.collection.without_preemption(cpu_ns)
            self.collection.add(keys, cpu_ns, net_bytes)
            self.collection.overhead_ns += clock.monotonic_ns() - began_ns
