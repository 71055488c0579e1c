"""The faults of one run: each begins at its request, and runs its steps in the background.

Each fault draws from a random stream of its own, so removing one keeps the choices of the others. A disruptive fault
waits for a later request while another disruptive fault lasts, or while a durable shard recovers. A recovery fault
also waits for healthy servers, because losing a master whose only replica is still syncing would be permanent.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Final

from cluster.simulation.application.call_sites import CallSite, current_sites
from cluster.simulation.application.instance import AppInstance
from cluster.simulation.script import begin_step, steps_in
from cluster.simulation.steps.flow import Wait
from cluster.simulation.system.scheduler import EPOCH_MS
from cluster.simulation.tables.applications import ROWS, SENTENCES, Disturbance
from cluster.simulation.testing import membership, recovery, steps
from cluster.simulation.testing.plans import Planned, RequestCounts
from cluster.simulation.testing.servers import Servers
from cluster.simulation.testing.steps import REPLY, Hit
from cluster.simulation.testing.traffic import Request, Traffic
from cluster.slots.hashing import key_slot

STEPS: Final = steps.STEPS | recovery.STEPS
_POLL_MS: Final = 2
_MACHINE: Final = re.compile(r"(node|sentinel|app)\d+")


class Faults:
    """The faults of a plan, and the account of what they have done."""

    def __init__(self, world: Servers, traffic: Traffic, plan: Sequence[Planned], wanted: list[AppInstance]) -> None:
        self._world, self._traffic, self._waiting, self._wanted = world, traffic, list(plan), wanted
        self.is_armed = False
        """True while requests count, and faults begin."""
        self.request_counts = RequestCounts()
        self.accounts: dict[Planned, list[str]] = {}
        """The lines of a report for each fault that has begun."""
        self.first_trigger: tuple[CallSite, ...] = ()
        """The source lines of the request at which the first fault began."""
        self.triggers: dict[Planned, tuple[str, int]] = {}
        """The sender and the time of the request at which each fault began."""
        self._has_disruptive_fault = False
        self._latest_key = b""
        traffic.on_request = self._count

    def _count(self, request: Request) -> None:
        self._latest_key = request.key or self._latest_key
        if not self.is_armed:
            return
        counts = self.request_counts.counts
        counts[request.name] += 1
        if request.is_write:
            self.request_counts.writes.add(request.name)
        if has_new_key := _writes_new_key(request):
            self.request_counts.new_keys.append((request.name, counts[request.name]))
        for fault in [each for each in self._waiting if each.command == request.name]:
            if ROWS[fault.row].awaits_new_key and not has_new_key:
                continue
            if fault.number <= counts[request.name] and self._admits(ROWS[fault.row], request):
                self._begin(fault, request)

    def _admits(self, row: Disturbance, request: Request) -> bool:
        if not row.is_disruptive_fault:
            return True
        if request.node not in (self._world.nodes if row.needs_healthy_servers else self._world.machines):
            return False  # The request goes to a machine that has left, or to a Sentinel, which has no shard.
        needs_health = row.needs_healthy_servers or self._world.setup.is_durable
        return not self._has_disruptive_fault and (not needs_health or membership.is_healthy(self._world))

    def _begin(self, fault: Planned, request: Request) -> None:
        world, is_disruptive_fault = self._world, ROWS[fault.row].is_disruptive_fault
        self._waiting.remove(fault)
        self._has_disruptive_fault |= is_disruptive_fault
        if not self.accounts:
            self.first_trigger = current_sites()
        self.accounts[fault] = []
        self._note(fault, str(request))
        rng = Random(f"fault {world.seed} {fault}")
        begin_ms = world.now_ms
        self.triggers[fault] = request.instance.name, begin_ms - EPOCH_MS
        hit = Hit(
            world,
            request,
            rng,
            list(self._wanted),
            may_restart=lambda: request.instance in self._wanted,
            is_run_active=lambda: self.is_armed,
            recent_key=lambda: request.key if request.key and world.now_ms == begin_ms else self._latest_key,
        )
        waits = _waits_of(fault, hit, f"x{len(self.accounts)}")

        def advance() -> None:
            usual, world.rng, world.on_step = world.rng, rng, lambda words: self._note(fault, _sentence(words))
            try:
                wait = next(waits, None)
            finally:
                world.rng, world.on_step = usual, lambda _words: None
            if wait is None:
                world.scripts -= 1
                self._has_disruptive_fault &= not is_disruptive_fault
            else:
                self._after(wait, hit, advance)

        world.scripts += 1
        world.scheduler.after(0, advance)  # The instance's thread must not run the steps.

    def _after(self, wait: Wait, hit: Hit, action: Callable[[], None]) -> None:
        scheduler, actions = self._world.scheduler, [action]

        def once() -> None:
            if actions:
                actions.pop()()

        def poll(condition: Callable[[], object]) -> None:
            if actions:
                once() if condition() else scheduler.after(_POLL_MS, lambda: poll(condition))

        scheduler.after(wait.limit_ms, once)
        if wait is REPLY:
            self._traffic.at_next_send(hit.server_end, once)
        elif wait.until is not None:
            poll(wait.until)

    def _note(self, fault: Planned, text: str) -> None:
        if text:
            self.accounts[fault].append(f"{(self._world.now_ms - EPOCH_MS) / 1000:7.3f} s  {text}")


def _writes_new_key(request: Request) -> bool:
    if not (request.is_write and request.key and request.node.is_master):
        return False
    return all(database.peek(request.key) is None for database in request.node.server.keyspace.databases)


def _waits_of(fault: Planned, hit: Hit, name: str) -> Iterator[Wait]:
    """Run the steps of a fault, and yield their waits. ``name`` stands for the victim."""
    world, row = hit.world, ROWS[fault.row]
    world.names |= {f"{name}a": [hit.request.node], "any-machine": [hit.rng.choice(world.machines)]}
    world.names["first-machine"] = [(world.sentinels or world.nodes)[0]]
    text = f"name {row.victim} ={{x}}; {row.steps}" if row.is_disruptive_fault else row.steps
    for step in steps_in(text.format(x=name, slot=key_slot(hit.request.key))):
        first, *words = step.split()
        yield from (STEPS[first](hit, *words) or ()) if first in STEPS else begin_step(world, step)


def _sentence(words: list[str]) -> str:
    machines = [word for word in words[1:] if _MACHINE.fullmatch(word)]
    values = words[1 + len(machines) :]
    return SENTENCES.get(words[0], "").format(*values, who=" and ".join(machines), words=" ".join(values))
