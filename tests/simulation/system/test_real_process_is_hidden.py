"""A simulated node shows nothing of the process that runs the simulator, and changes nothing there."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.base import system
from cluster.base.compat.table import IN_ALL
from cluster.base.machine import MACHINE
from cluster.base.machine.process import Platform
from cluster.node import config_changes
from cluster.node.metrics.answers import answer
from cluster.simulation.machines.node import DIR, PLAIN_PORT
from cluster.simulation.world import World

REPORTS = (
    "INFO everything",
    "MEMORY STATS",
    "MEMORY DOCTOR",
    "MEMORY MALLOC-STATS",
    "MEMORY USAGE key",
    "DEBUG OBJECT key",
    "LATENCY DOCTOR",
    "LATENCY HISTOGRAM",
    "SLOWLOG GET",
    "CLIENT LIST",
    "CONFIG GET *",
)


@pytest.fixture
def patch() -> Iterator[pytest.MonkeyPatch]:
    with pytest.MonkeyPatch.context() as patch:
        yield patch
    time.tzset()


def pretend(patch: pytest.MonkeyPatch, number: int) -> None:
    """Give the real process other facts for each number."""
    patch.setattr(system, "_statm_of", lambda _pid: -1)
    patch.setattr(system, "_peak_resident_bytes", lambda: number << 30)
    patch.setitem(vars(MACHINE.process), "platform", Platform(f"system {number}", number, "poll", "3", number))
    patch.setattr(sys, "argv", [f"/program-{number}"])
    patch.setenv("TZ", f"ZONE-{number}")
    time.tzset()


def shown(compat_mode: str) -> dict[str, Any]:
    """Return the reports, the metrics and the files of a node that has done some work. One file is its log."""
    world = World(1, nodes=1, compatible_with=compat_mode, logfile="log", metrics_port=9121, appendonly=True)
    node = world.nodes[0]
    world.run(500)
    node.command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    world.run(2500)
    node.command("RPUSH", "list", *range(5000))
    node.command("FLUSHALL", "ASYNC")
    node.command("EVAL", "return redis.call('SET', KEYS[1], 1)", 1, "key")
    node.command("BGSAVE")
    world.run(200)
    reports = {report: node.command(*report.split(), wait_ms=100) for report in REPORTS}
    assert None not in reports.values()
    reports["INFO everything"] = reports["INFO everything"].splitlines()
    assert b"lazyfreed_objects:1" in reports["INFO everything"]
    metrics = node.inside(lambda: answer(node.server, b"GET /metrics HTTP/1.1\r\n\r\n", "127.0.0.1")) or b""
    assert b"redis_memory_used_rss_bytes" in metrics
    assert {f"{DIR}/log", f"{DIR}/dump.rdb"} <= node.disk.files(DIR).keys()
    return reports | node.disk.files(DIR) | {"metrics": metrics.splitlines()}


@pytest.mark.parametrize("compat_mode", IN_ALL)
@pytest.mark.slow
def test_a_seed_gives_the_same_reports_and_files_in_any_process(patch: pytest.MonkeyPatch, compat_mode: str) -> None:
    pretend(patch, 1)
    first = shown(compat_mode)
    pretend(patch, 2)
    assert shown(compat_mode) == first


@pytest.mark.ci
def test_a_node_counts_only_the_values_that_it_has_freed_itself() -> None:
    world = World(1)
    busy, idle = world.add_node(), world.add_node()
    world.run(500)
    busy.command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    world.run(2500)
    busy.command("RPUSH", "list", *range(5000))
    busy.command("FLUSHALL", "ASYNC")
    idle.command("CONFIG", "RESETSTAT")
    counted = [b"lazyfreed_objects:1" in node.command("INFO", "memory").splitlines() for node in world.nodes]
    assert counted == [True, False]


def test_a_node_leaves_the_limits_and_the_title_of_the_real_process_alone(patch: pytest.MonkeyPatch) -> None:
    calls: list[object] = []
    patch.setattr(resource, "getrlimit", lambda _kind: (40, 40))
    patch.setattr(resource, "setrlimit", lambda *arguments: calls.append(arguments))
    patch.setattr(system, "local_port_count", lambda: calls.append("ports") or 1)
    patch.setattr(config_changes, "set_title", lambda *arguments, **_options: calls.append(arguments))
    world = World(1, cluster_plain_port=PLAIN_PORT)
    node = world.add_node()
    world.run(500)
    node.command("CONFIG", "SET", "maxclients", 20_000, "proc-title-template", "{port}")
    assert node.inside(lambda: node.server.plain is not None and node.server.plain.admission.has_room(100))
    assert calls == []


@pytest.mark.slow
def test_the_hashes_that_order_a_scan_are_fixed_unless_the_user_has_chosen_their_seed() -> None:
    program = "from cluster.simulation.system.hashes import fix_hashes; fix_hashes(); print(hash(b'key'))"
    unset = {name: value for name, value in os.environ.items() if name != "PYTHONHASHSEED"}
    by_default, with_zero, with_one = (
        subprocess.check_output([sys.executable, "-c", program], env=unset | chosen)
        for chosen in ({}, {"PYTHONHASHSEED": "0"}, {"PYTHONHASHSEED": "1"})
    )
    assert by_default == with_zero != with_one
