"""An application has virtual clocks and seeded randomness under all their names, and all is as before afterwards."""

from __future__ import annotations

import _thread
import dataclasses
import datetime as dates
import gc
import importlib
import logging
import os
import pickle
import queue
import random
import secrets
import socket
import sys
import threading
import time
import uuid
from datetime import date, datetime
from pathlib import Path
from random import random as draw
from time import monotonic, sleep
from typing import Any

import pytest
import time_machine

from cluster.simulation.application import hosting, locks
from cluster.simulation.application.refusals import CannotSimulate
from cluster.simulation.application.scheduling import call_unpatched


@dataclasses.dataclass
class Order:
    made: datetime = dataclasses.field(default_factory=datetime.now)
    clock = time.time


def read(clock: Any = time.time) -> float:
    return clock()


@pytest.mark.ci
def test_all_clocks_show_the_time_of_the_machine(stage: Any) -> None:
    def main() -> None:
        begin = monotonic(), time.perf_counter_ns()
        sleep(60)
        assert (round(monotonic() - begin[0], 6), time.perf_counter_ns() - begin[1]) == (60, 60 * 10**9)
        now = time.time()
        assert now == read() == Order().clock() == Order().made.timestamp()
        assert abs(logging.makeLogRecord({}).created - now) < 1e-6
        assert time.gmtime().tm_year == date.today().year == datetime.today().year == int(time.strftime("%Y")) == 2023
        moment = pickle.loads(pickle.dumps(datetime.now(dates.UTC)))
        assert type(moment) is datetime
        assert (moment.timestamp(), moment.replace(tzinfo=None)) == (now, datetime.utcnow())

    with stage() as s:
        s.run(main)
        before_ms = s.world.now_ms
        sleep(0.1)
        assert s.world.now_ms - before_ms == 100


@pytest.mark.ci
def test_a_loop_that_only_reads_the_clock_lets_time_pass(stage: Any) -> None:
    def main() -> float:
        end = time.time() + 0.5
        while time.time() < end:
            pass
        return time.time() - end

    with stage() as s:
        assert 0 <= s.run(main)[0] < 0.01


@pytest.mark.ci
def test_each_instance_and_each_start_has_its_own_random_streams(stage: Any) -> None:
    def main() -> Any:
        first = draw()
        sleep(0.01)
        random.seed()
        return first, draw(), random.Random().random(), os.urandom(8), uuid.uuid4(), uuid.uuid1(), secrets.token_hex()

    def results(seed: int) -> Any:
        with stage(seed) as s:
            s.run(main, instances=2)
            s.hosts.instances[0].start()
            sleep(1)
            return [*s.results, main()]

    state, first = random.getstate(), results(1)
    assert first == results(1)
    assert {len(set(column)) for column in zip(*first, *results(2), strict=True)} == {8}
    assert random.getstate() == state


@pytest.mark.ci
def test_other_threads_keep_the_real_system(stage: Any) -> None:
    question, answer = socket.socketpair()
    seen: list[Any] = []
    reading, writing = os.pipe()

    def look() -> None:
        os.read(reading, 1)
        seen.extend([os.getpid(), datetime.now().year > 2023, time.time() > real_s])
        answer.send(b"x")

    real_s, pid, thread = time.time(), os.getpid(), threading.Thread(target=look)
    thread.start()
    with question, answer:
        with stage():
            os.write(writing, b"x")
            thread.join()
            assert os.getpid() != pid
        assert (seen, question.recv(1)) == ([pid, True, True], b"x")
    os.close(reading)
    os.close(writing)


@pytest.mark.ci
def test_a_mock_of_a_clock_has_no_effect_in_a_run_and_none_after_its_end(stage: Any) -> None:
    def seconds() -> list[float]:
        with stage():
            begin = monotonic()
            time.sleep(60)
            return [round(clock() - begin) for clock in (monotonic, time.monotonic)]

    calls: list[float] = []
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(time, "sleep", calls.append)
        assert seconds() == [60, 60]
        with stage():
            call_unpatched(time.sleep, 0)  # As a thread outside the run calls it.
    assert seconds() == [60, 60]
    with stage():
        call_unpatched(time.sleep, 0)
    assert calls == [0]


@pytest.mark.slow
def test_time_machine_has_no_effect_in_a_run(stage: Any) -> None:
    with stage():
        usual = read()
    with time_machine.travel(0), stage():
        assert read() == usual


def test_a_python_that_ignores_the_replaced_locks_is_refused(stage: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    others = {path: row for path, row in hosting._PATCHER._names.items() if path not in locks.PATCHES}
    monkeypatch.setattr(hosting._PATCHER, "_names", others)
    with pytest.raises(CannotSimulate, match="the locks of this Python"), stage():
        pass


def test_all_names_are_as_before_after_a_run(stage: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "late_module.py").write_text("from time import sleep\nclass Late:\n    sleep = sleep\n")
    monkeypatch.syspath_prepend(tmp_path)
    owners = (time, os, socket, socket.socket, threading, threading.Thread, threading.Condition, _thread.LockType)
    owners += (datetime, queue, Order, sys.modules[__name__])
    before = [dict(vars(owner)) for owner in owners], read.__defaults__, gc.isenabled()
    with stage() as s:
        s.run(lambda: importlib.import_module("late_module").Late().sleep(50))
        lock, kept = threading.RLock(), time.time
    late = sys.modules.pop("late_module")
    assert ([dict(vars(owner)) for owner in owners], read.__defaults__, gc.isenabled()) == before
    assert late.sleep is late.Late.sleep is time.sleep
    with lock:
        assert time.gmtime(kept()).tm_year > 2023
