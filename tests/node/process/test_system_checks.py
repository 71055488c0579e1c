"""Tests of the checks of the operating system: --check-system, and the warnings at the start."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.base.settings import Settings
from cluster.node.monitoring.log import Log
from cluster.node.process import system_checks
from cluster.node.process.system_checks import (
    log_environment,
    print_checks,
    warn_of_backlog,
    warn_of_small_maxmemory,
)
from tests.support.real_servers import require_real_redis
from tests.support.servers import REPOSITORY

WORST = {
    "current_clocksource": "xen",
    "available_clocksource": "xen tsc",
    "overcommit_memory": "0",
    "enabled": "[always] madvise never",
    "somaxconn": "128",
}


@pytest.fixture
def worst_system(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system_checks, "read_setting", lambda path: WORST[Path(path).name])


@pytest.mark.slow
@pytest.mark.real_redis
def test_check_system_answers_as_redis_server_does() -> None:
    require_real_redis()
    real = subprocess.run(["redis-server", "--check-system"], capture_output=True, text=True, check=False)
    command = [sys.executable, "-m", "cluster.node", "--check-system"]
    ours = subprocess.run(command, capture_output=True, text=True, check=False, cwd=REPOSITORY)

    # Debian's server adds a remark about jemalloc and overcommit. The measured clock speed differs.
    wanted = re.sub(r" Being disabled, it can can also [^ ]+( [^ ]+)*? see https://[^ ]+", "", real.stdout)
    assert ours.stdout.partition("[xen-clocksource]")[2] == wanted.partition("[xen-clocksource]")[2] != ""
    assert ours.stdout.startswith("[slow-clocksource]...")
    assert ours.returncode == ("WARNING" in ours.stdout)


def test_every_failed_check_is_explained(worst_system: None, capsys: pytest.CaptureFixture[str]) -> None:
    assert not print_checks()
    text = capsys.readouterr().out
    for name, words in (
        ("xen-clocksource", "Your system is configured to use the 'xen' clocksource"),
        ("overcommit", "Memory overcommit must be enabled!"),
        ("THP", "You have Transparent Huge Pages (THP) support enabled in your kernel."),
    ):
        assert f"[{name}]...WARNING:\n{words}" in text


def test_what_cannot_be_read_is_skipped(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    def refuse(*_arguments: object) -> None:
        raise OSError(1, "Operation not permitted")

    monkeypatch.setattr(system_checks, "read_setting", lambda _path: None)
    monkeypatch.setattr("resource.getrusage", refuse)
    assert print_checks()
    assert capsys.readouterr().out == "".join(
        f"[{name}]...skipped\n" for name in ("slow-clocksource", "xen-clocksource", "overcommit", "THP")
    )


def test_a_start_warns_of_each(worst_system: None, tmp_path: Path) -> None:
    settings = Settings(logfile=str(tmp_path / "log"), maxmemory=512)
    log = Log(settings)
    warn_of_backlog(settings, log)
    log_environment(log, without_huge_pages=False)
    warn_of_small_maxmemory(settings, log)

    lines = [line.partition(" # ")[2] for line in (tmp_path / "log").read_text().splitlines()]
    assert lines[0] == (
        "WARNING: The TCP backlog setting of 511 cannot be enforced because /proc/sys/net/core/somaxconn is set to the "
        "lower value of 128."
    )
    assert [line[:30] for line in lines[1:]] == [
        "Server initialized",
        "WARNING Memory overcommit must",
        "WARNING You have Transparent H",
        "WARNING Your system is configu",
        "WARNING: You specified a maxme",
    ]


@pytest.mark.parametrize("wanted", [True, False])
def test_huge_pages_are_kept_away_or_warned_of(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wanted: bool) -> None:
    monkeypatch.setattr(system_checks, "read_setting", lambda path: "[always] madvise never" if "huge" in path else "1")
    calls: list[bool] = []

    def disable() -> bool:
        calls.append(True)
        return True

    monkeypatch.setattr(system_checks, "disable_huge_pages", disable)
    log_environment(Log(Settings(logfile=str(tmp_path / "log"))), without_huge_pages=wanted)

    assert ("Transparent Huge Pages" in (tmp_path / "log").read_text()) is not wanted
    assert calls == [True] * wanted


@pytest.mark.slow
@pytest.mark.linux
def test_a_node_does_without_huge_pages_where_they_are_forced() -> None:
    code = (
        "from cluster.base.system import disable_huge_pages as disable; import ctypes;"
        "print(disable(), ctypes.CDLL(None).prctl(42, 0, 0, 0, 0))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, cwd=REPOSITORY, check=True)

    assert done.stdout == "True 1\n"
