"""Tests of a configuration file that several servers use. Locks of two descriptors conflict even within a process."""

from __future__ import annotations

import errno
import fcntl
import os
import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster.base import system
from cluster.base.errors import CommandError
from cluster.base.machine import MACHINE
from cluster.node.config.command_line import LaunchOptions, parse_command_line
from cluster.node.config.live import Config
from cluster.node.sentinel import configuration
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import SentinelState

SAVED_ID = "a" * 40
Start = Callable[[], Config]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "sentinel.conf"
    path.write_text(
        f"logfile /dev/null\nsentinel myid {SAVED_ID}\nsentinel monitor m 10.0.0.1 6379 2\n"
        f"sentinel known-sentinel m 10.0.0.2 26379 {'b' * 40}\n"
    )
    return path


@pytest.fixture
def start(file: Path) -> Iterator[Start]:
    configs: list[Config] = []

    def load() -> Config:
        configs.append(Config.load(LaunchOptions(config_path=str(file), sentinel_mode=True), locks_file=True))
        return configs[-1]

    yield load
    for config in configs:
        config.file_lock.release()


def failing(code: int) -> Callable[..., None]:
    def fail(*_arguments: object, **_options: object) -> None:
        raise OSError(code, os.strerror(code))

    return fail


@pytest.fixture
def mounted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MACHINE.files, "rename", failing(errno.EBUSY))


def state_of(config: Config) -> SentinelState:
    engine = SentinelEngine(SentinelState(), random.Random(0), 0)
    configuration.load(engine, config)
    engine.started(0)
    return engine.state


def test_a_sentinel_adopts_neither_myid_nor_known_sentinel_from_a_file_in_use(start: Start) -> None:
    first, second = state_of(start()), state_of(start())
    assert (first.my_id, len(first.masters["m"].sentinels)) == (SAVED_ID, 1)
    assert second.my_id not in ("", SAVED_ID)
    assert not second.masters["m"].sentinels


@pytest.mark.usefixtures("mounted")
def test_a_sentinel_with_a_mounted_file_of_its_own_saves_and_keeps_its_id(start: Start, file: Path) -> None:
    config = start()
    config.rewrite()
    assert "CONFIG REWRITE" in file.read_text()
    config.file_lock.release()
    assert state_of(start()).my_id == SAVED_ID


@pytest.mark.usefixtures("mounted")
@pytest.mark.parametrize("program", ["redis-server", "redis-sentinel"])
def test_the_image_never_overwrites_a_mounted_file(file: Path, monkeypatch: pytest.MonkeyPatch, program: str) -> None:
    monkeypatch.setenv("HASHSLOT_IMAGE", "redis")
    file.write_text(text := "logfile /dev/null\n")
    config = Config.load(parse_command_line([program, str(file)]))
    with pytest.raises(CommandError, match="Rewriting config file: Device or resource busy"):
        config.rewrite()
    assert file.read_text() == text


@pytest.mark.usefixtures("mounted")
def test_config_rewrite_never_overwrites_a_shared_file_in_place(start: Start, file: Path) -> None:
    first, second, before = start(), start(), file.read_text()
    for config in first, second:
        with pytest.raises(CommandError, match="shared with another server"):
            config.rewrite()
    second.file_lock.release()
    assert start().file_lock.is_shared, "the refusal has cost the first server its lock"
    assert file.read_text() == before


@pytest.mark.usefixtures("mounted")
def test_a_shared_file_is_not_overwritten_while_the_other_server_restarts(start: Start) -> None:
    first, second = start(), start()
    first.file_lock.release()
    with pytest.raises(CommandError, match="shared with another server"):
        second.rewrite()


def test_the_lock_follows_a_file_that_config_rewrite_replaces(start: Start) -> None:
    start().rewrite()
    second = start()
    assert second.file_lock.is_shared
    second.rewrite()  # As in Redis.


@pytest.mark.usefixtures("mounted")
def test_a_file_that_an_editor_has_replaced_is_still_found_shared(start: Start, file: Path) -> None:
    first = start()
    file.with_name("new").write_text(file.read_text())
    file.with_name("new").replace(file)
    start()
    with pytest.raises(CommandError, match="shared with another server"):
        first.rewrite()


@pytest.mark.usefixtures("mounted")
@pytest.mark.parametrize("flock", [failing(errno.ENOLCK), lambda *_: None], ids=["fails", "excludes nobody"])
def test_a_mounted_file_is_not_overwritten_without_working_locks(start, file, monkeypatch, flock) -> None:
    monkeypatch.setattr(fcntl, "flock", flock)
    before = file.read_text()
    with pytest.raises(CommandError, match="no working locks"):
        start().rewrite()
    assert file.read_text() == before


@pytest.mark.usefixtures("mounted")
@pytest.mark.parametrize("options", ["nolock,local_lock=all", "local_lock=flock", "nobrl", "local_lock=none"])
def test_a_mounted_file_is_not_overwritten_if_other_machines_miss_its_lock(start, file, monkeypatch, options) -> None:
    device = f"{os.major(file.stat().st_dev)}:{os.minor(file.stat().st_dev)}"
    mounts = (
        "35 1 0:999999 / /other rw - nfs server:/other rw,local_lock=all\n"
        f"36 1 {device} /sentinel.conf /etc/sentinel.conf rw - nfs server:/export rw,vers=3,{options},addr=192.0.2.1"
    )
    monkeypatch.setattr(system, "read_setting", {"/proc/self/mountinfo": mounts}.get)
    before, config = file.read_text(), start()
    if options == "local_lock=none":
        config.rewrite()
    else:
        with pytest.raises(CommandError, match="no working locks"):
            config.rewrite()
    assert (file.read_text() != before) is (options == "local_lock=none")


def test_a_sentinel_without_working_locks_replaces_its_file_and_keeps_its_id(start: Start, monkeypatch) -> None:
    monkeypatch.setattr(fcntl, "flock", failing(errno.ENOLCK))
    config = start()
    config.rewrite()
    assert state_of(config).my_id == SAVED_ID


def test_a_shared_file_is_found_on_nfs_where_an_exclusive_lock_needs_write_access(start: Start, monkeypatch) -> None:
    def flock(descriptor: int, operation: int, real=fcntl.flock) -> None:
        is_read_only = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY
        (failing(errno.EBADF) if operation & fcntl.LOCK_EX and is_read_only else real)(descriptor, operation)

    monkeypatch.setattr(fcntl, "flock", flock)
    assert state_of(start()).my_id != state_of(start()).my_id
