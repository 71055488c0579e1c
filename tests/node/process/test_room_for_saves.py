"""Tests of the container's memory limit: reading it, and the warning that it leaves no room for a save."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.base import system
from cluster.base.machine import MACHINE
from tests.support.sessions import ServerHarness

MIB = 1 << 20


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/", {"memory.max": "100"}, 100),
        ("0::/", {"memory.max": "max"}, 0),
        ("0::/pod/box", {"pod/memory.max": "100", "pod/box/memory.max": "200"}, 100),
        ("4:memory:/docker/1f\n3:cpu:/x\n0::/", {"memory/memory.limit_in_bytes": "100"}, 100),
        ("4:cpu,memory:/a:b", {"memory/a:b/memory.limit_in_bytes": "100"}, 100),
        (
            "4:memory:/task/1f",
            {
                "memory/memory.limit_in_bytes": "200",
                "memory/memory.stat": "rss 1\nhierarchical_memory_limit 100\nswap 2",
            },
            100,
        ),
        ("", {"memory.max": "100"}, 0),
    ],
)
def test_the_memory_limit_is_read_from_both_cgroup_versions(tmp_path: Path, groups, files, expected) -> None:
    for name, text in {"proc/self/cgroup": groups, **{f"sys/fs/cgroup/{k}": v for k, v in files.items()}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert system.memory_limit_bytes(str(tmp_path)) == expected


def warnings_of_checks(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, *limits_mib: int) -> list[str]:
    lines: list[str] = []
    bench.server.log.on_line = lambda _level, text: lines.append(text)
    bench.server.memory.program_bytes = 10 * MIB
    for limit in limits_mib:
        monkeypatch.setattr(MACHINE.process, "memory_limit_bytes", lambda limit=limit: limit * MIB)
        bench.server.room_for_saves.check()
    return [line for line in lines if "The memory limit" in line]


@pytest.mark.parametrize(
    ("limits_mib", "count"), [([0], 0), ([110], 0), ([109], 1), ([109, 109, 111, 109], 1), ([109, 200, 109], 2)]
)
def test_maxmemory_without_room_for_a_save_is_logged_once(bench, monkeypatch, limits_mib, count) -> None:
    bench.server.config.set([(b"maxmemory", b"50mb"), (b"save", b"3600 1")])
    assert len(warnings_of_checks(bench, monkeypatch, *limits_mib)) == count


def test_data_without_room_for_a_save_is_logged_and_in_info(bench, client, monkeypatch) -> None:
    bench.server.config.set([(b"save", b"3600 1")])
    assert not warnings_of_checks(bench, monkeypatch, 11)
    client.ask("SET", "k", "x" * MIB)
    (warning,) = warnings_of_checks(bench, monkeypatch, 11)
    assert warning.endswith("Raise the limit."), "maxmemory 0 would mean no limit"
    assert b"hashslot_memory_limit:%d\r\nhashslot_memory_for_save:12" % (11 * MIB) in client.ask("INFO", "server")


def test_a_cache_that_never_saves_is_told_its_largest_safe_maxmemory(bench, client, monkeypatch) -> None:
    bench.server.config.set([(b"maxmemory", b"50mb"), (b"save", b"")])
    (warning,) = warnings_of_checks(bench, monkeypatch, 71)
    assert warning.endswith("set maxmemory to at most 30mb.")
    assert b"hashslot_safe_maxmemory:%d\r\n" % (30 * MIB) in client.ask("INFO", "server")
    client.ask("CONFIG", "SET", "maxmemory", "30mb")
    assert bench.server.room_for_saves.needed_bytes() <= 71 * MIB
