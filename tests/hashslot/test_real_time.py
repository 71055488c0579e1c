"""Tests of the waits and clients of the package while a test has frozen the time."""

from __future__ import annotations

import contextlib
import importlib.util
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import freezegun
import pytest
import redis
import time_machine

import hashslot
from hashslot import real_time


@contextlib.contextmanager
def patched() -> Iterator[None]:
    names = ("time", "time_ns", "monotonic", "clock_gettime", "sleep")
    with mock.patch.multiple(time, **dict.fromkeys(names, lambda *_: 1)):
        yield


FREEZERS = {
    "freezegun": lambda: freezegun.freeze_time("2020-01-01"),
    "time-machine": lambda: time_machine.travel("2020-01-01", tick=False),
    "mock": patched,
}


@pytest.mark.parametrize("freeze", FREEZERS.values(), ids=FREEZERS)
def test_the_clocks_run_also_if_imported_in_frozen_time(freeze: Callable[[], Any]) -> None:
    began_us = time.time_ns() // 1000
    with freeze():
        late = importlib.util.module_from_spec(real_time.__spec__)
        real_time.__spec__.loader.exec_module(late)
        for module in (real_time, late):
            before = module.monotonic()
            module.sleep(0.01)
            assert module.monotonic() - before >= 0.009
            assert module.unix_us() > began_us


def test_no_module_measures_time_with_a_clock_that_tests_freeze() -> None:
    pattern = re.compile(r"\btime\.(monotonic|sleep|perf_counter)\(|^from time import", re.MULTILINE)
    users = {path.name for path in Path(hashslot.__file__).parent.glob("*.py") if pattern.search(path.read_text())}
    assert users <= {"fork_server.py"}  # It has its own process.


@pytest.mark.slow
def test_a_cluster_with_tls_starts_fails_over_and_times_out_in_frozen_time() -> None:
    with freezegun.freeze_time("2020-01-01"), hashslot.Cluster(3, 1, tls=True) as cluster:
        client = cluster.client()
        client.set("order", "paid")
        cluster.wait_for_replicas()
        refusal = mock.patch.object(redis.Redis, "execute_command", side_effect=redis.ConnectionError)
        with refusal, pytest.raises(redis.exceptions.RedisClusterException):
            client.nodes_manager.initialize()  # A failed look for masters begins a pause in redis-py.
        cluster.kill(cluster.master_of("order"))
        assert client.get("order") == b"paid"
        with pytest.raises(TimeoutError):
            cluster.wait_for(lambda: False, timeout=0.05)
