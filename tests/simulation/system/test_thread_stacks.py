"""The stack size of the simulator's threads."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from cluster.base.machine.loop import STACK_BYTES
from cluster.simulation.system.threads import start_with_large_stack

_WITH_STACKS_OF_MUSL = """
import threading

def nest(depth):
    return depth and 1 + sum(map(nest, [depth - 1]))  # Each level has frames in C, as a nested import has.

def work():
    print("depth", nest(300))
    return 0

threading.stack_size(128 << 10)
"""

_PROCESS = """
from random import Random
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Network
from cluster.simulation.system.scheduler import Scheduler

Host(Network(Scheduler(), Random(1)), "one", "10.0.0.1").run(work)
"""

_APPLICATION = """
import hashslot

def application():
    thread = threading.Thread(target=work)
    thread.start()
    thread.join()

@hashslot.simulate(servers="node", seeds=1, faults=())
def check(world):
    world.run(application)

check()
"""


def run(directory: Path, text: str) -> subprocess.CompletedProcess[str]:
    (program := directory / "program.py").write_text(_WITH_STACKS_OF_MUSL + text)
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    return subprocess.run(
        [sys.executable, program], env=environment, capture_output=True, text=True, check=False, timeout=100
    )


@pytest.mark.slow
@pytest.mark.parametrize("text", [_PROCESS, _APPLICATION], ids=["process", "application"])
def test_threads_are_not_limited_to_the_small_stacks_of_musl(tmp_path: Path, text: str) -> None:
    ended = run(tmp_path, text)
    assert ended.returncode == 0, ended.stderr
    assert "depth 300\n" in ended.stdout


@pytest.mark.slow
@pytest.mark.parametrize("line", ["check()", "    world.run(application)"], ids=["node", "application"])
def test_a_thread_that_cannot_start_is_an_error_and_no_hang(tmp_path: Path, line: str) -> None:
    too_large = line.removesuffix(line.lstrip()) + "threading.stack_size(1 << 60)"
    ended = run(tmp_path, _APPLICATION.replace(f"\n{line}", f"\n{too_large}\n{line}"))
    assert ended.returncode == 1
    assert "can't start new thread" in ended.stderr


@pytest.mark.parametrize(
    ("setting", "ulimit", "used"),
    [
        (0, 1 << 20, STACK_BYTES),
        (0, 64 << 20, 64 << 20),
        (0, resource.RLIM_INFINITY, STACK_BYTES),
        (1 << 20, 64 << 20, STACK_BYTES),
        (64 << 20, 1 << 20, 64 << 20),
    ],
)
def test_a_larger_size_of_the_user_is_used_and_the_setting_is_restored(
    monkeypatch: pytest.MonkeyPatch, setting: int, ulimit: int, used: int
) -> None:
    sizes = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (ulimit, resource.RLIM_INFINITY))
    monkeypatch.setattr(threading.Thread, "start", lambda _: sizes.append(threading.stack_size()))
    before = threading.stack_size(setting)
    try:
        start_with_large_stack(threading.Thread())
    finally:
        after = threading.stack_size(before)
    assert (sizes, after) == ([used], setting)
