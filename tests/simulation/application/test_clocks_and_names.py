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


@dataclasses.dataclass
class Order:
    made: datetime = dataclasses.field(default_factory=datetime.now)
    clock = time.time


def read(clock: Any = time.time) -> float:
    return clock()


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


def test_a_loop_that_only_reads_the_clock_lets_time_pass(stage: Any) -> None:
    def main() -> float:
        end = time.time() + 0.5
        while time.time() < end:
            pass
        return time.time() - end

    with stage() as s:
        assert 0 <= s.run(main)[0] < 0.01


def test_each_copy_and_each_start_has_its_own_random_streams(stage: Any) -> None:
    def main() -> Any:
        first = draw()
        sleep(0.01)
        random.seed()
        return first, draw(), random.Random().random(), os.urandom(8), uuid.uuid4(), uuid.uuid1(), secrets.token_hex()

    def results(seed: int) -> Any:
        with stage(seed) as s:
            s.run(main, copies=2)
            s.hosts.copies[0].start()
            sleep(1)
            return [*s.results, main()]

    state, first = random.getstate(), results(1)
    assert first == results(1)
    assert {len(set(column)) for column in zip(*first, *results(2), strict=True)} == {8}
    assert random.getstate() == state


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
