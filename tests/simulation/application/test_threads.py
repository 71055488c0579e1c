"""The threads, locks, signals and kills of an application."""

from __future__ import annotations

import asyncio
import gc
import os
import queue
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from typing import Any

import pytest

from cluster.simulation.application import scheduling
from cluster.simulation.application.refusals import CannotSimulate

LOCK, CONDITION, POOL = threading.Lock(), threading.Condition(), ThreadPoolExecutor(2)


@pytest.mark.ci
def test_the_seed_decides_the_order_of_threads(stage: Any) -> None:
    def work(number: int) -> int:
        with LOCK:
            time.sleep(0.01)
        return number

    def main() -> Any:
        with ThreadPoolExecutor(5) as pool:
            futures = [pool.submit(work, number) for number in range(5)]
            first = [future.result() for future in as_completed(futures)]
        return first, [future.result() for future in as_completed(futures)], POOL.submit(work, 7).result()

    def order(seed: int) -> str:
        with stage(seed) as s:
            return repr(s.run(main, instances=2))

    orders = [order(seed) for seed in (1, 2, 3)]
    assert orders == [order(seed) for seed in (1, 2, 3)]
    assert len(set(orders)) == 3


def test_a_global_lock_keeps_threads_apart_but_not_instances(stage: Any) -> None:
    def hold() -> None:
        with LOCK:
            time.sleep(1)

    def main() -> int:
        begin, thread = time.monotonic(), threading.Thread(target=hold)
        thread.start()
        hold()
        thread.join()
        return round(time.monotonic() - begin)

    with stage() as s:
        assert s.run(main, instances=3) == [2, 2, 2]


def test_waits_end_in_virtual_time(stage: Any) -> None:
    def notify() -> None:
        with CONDITION:
            CONDITION.notify()

    def main() -> int:
        begin = time.monotonic()
        assert not threading.Event().wait(1) and not threading.Semaphore(0).acquire(timeout=1)
        for items in (queue.Queue(), queue.SimpleQueue()):
            with pytest.raises(queue.Empty):
                items.get(timeout=1)
            threading.Timer(1, items.put, [7]).start()
            assert items.get() == 7
        threading.Timer(1, notify).start()
        with CONDITION, CONDITION:
            assert CONDITION.wait(5)
        assert threading.current_thread() is threading.main_thread()
        return round(time.monotonic() - begin)

    with stage() as s:
        assert s.run(main) == [7]


def test_a_process_outlasts_main_for_its_threads_but_not_for_daemons(stage: Any) -> None:
    seen: list[int] = []

    def main() -> None:
        threading.Timer(1, seen.append, [1]).start()
        threading.Thread(target=lambda: (time.sleep(2), seen.append(2)), daemon=True).start()

    with stage() as s:
        s.run(main)
        time.sleep(3)
    assert seen == [1]


@pytest.mark.ci
def test_an_event_connects_the_test_with_its_instances(stage: Any) -> None:
    stop = threading.Event()
    with stage() as s:
        instances = [s.start(stop.wait) for _ in range(3)]
        time.sleep(1)
        instances[0].kill()
        stop.set()
        time.sleep(0.01)
        assert [instance.has_finished for instance in instances] == [False, True, True]


def test_a_killed_instance_runs_no_code_until_the_run_ends(stage: Any) -> None:
    seen: list[str] = []

    def main() -> Any:
        with LOCK:
            try:
                yield "started"
                time.sleep(100)
            finally:
                seen.append("finally")
                yield "too late"

    count = threading.active_count()
    with stage() as s:
        instance = s.start(main)
        time.sleep(1)
        assert "time.sleep(100)" in instance.where()
        instance.kill()
        instance.start()
        time.sleep(1)
        assert (seen, s.results) == ([], ["started"] * 2)
    assert (len(s.results), threading.active_count(), LOCK.locked()) == (2, count, False)


def test_code_that_catches_everything_does_not_hang_the_end(stage: Any, caplog: pytest.LogCaptureFixture) -> None:
    def blocking() -> None:
        while True:
            try:
                time.sleep(1)
            except BaseException:
                pass

    async def stubborn() -> None:
        while True:
            try:
                await asyncio.sleep(1)
            except BaseException:
                pass

    async def tidy() -> None:
        try:
            await asyncio.gather(asyncio.sleep(50), asyncio.to_thread(time.sleep, 50))
        finally:
            await asyncio.sleep(1)

    with stage() as s:
        instances = [s.start(main) for main in (blocking, stubborn, tidy)]
        time.sleep(2)
        assert "in tidy" in instances[2].where()
    assert not any(instance.is_running or instance.has_finished for instance in instances)
    del s, instances
    gc.collect()
    assert caplog.records == []


def test_a_stopped_instance_continues_later(stage: Any) -> None:
    with stage() as s:
        instance = s.start(lambda: time.sleep(1) or 1 / 0)
        time.sleep(0.5)
        instance.stop()
        time.sleep(5)
        assert not instance.has_finished
        instance.resume()
        time.sleep(0.01)
        assert isinstance(instance.failure, ZeroDivisionError)


def test_signals_reach_the_handlers_of_the_instance_only(stage: Any) -> None:
    def blocking() -> Any:
        stop = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: stop.set())
        return stop.wait(60)

    async def with_loop() -> Any:
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        return await stop.wait()

    real = signal.getsignal(signal.SIGTERM)
    with stage() as s:
        instances = [s.start(main) for main in (blocking, with_loop, lambda: time.sleep(60))]
        time.sleep(1)
        assert scheduling.call_unpatched(signal.getsignal, signal.SIGTERM) is real
        for instance in instances:
            instance.process.send_signal(signal.SIGTERM)
        time.sleep(1)
        assert (s.results, [instance.process.exit_code for instance in instances]) == (
            [True, True],
            [0, 0, -signal.SIGTERM],
        )


@pytest.mark.ci
def test_asyncio_runs_in_virtual_time_and_in_a_fixed_order(stage: Any) -> None:
    async def work() -> Any:
        loop = asyncio.get_running_loop()
        begin, woken = loop.time(), loop.create_future()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.sleep(9), 0.1)
        assert round(loop.time() - begin, 6) == 0.1
        threading.Timer(5, loop.call_soon_threadsafe, [woken.set_result, 1]).start()
        await woken
        done, _ = await asyncio.wait([asyncio.create_task(asyncio.sleep(1, number)) for number in range(20)])
        return [task.result() for task in done], [await each for each in asyncio.as_completed(map(echo, range(9)))]

    async def echo(number: int) -> int:
        return number

    def results() -> Any:
        with stage() as s:
            return [*s.run(work), asyncio.new_event_loop().run_until_complete(work())]

    assert results() == results()


def test_a_thread_that_never_yields_is_reported(stage: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    reading, writing = os.pipe()
    with pytest.raises(CannotSimulate, match="app0 has run for"), stage() as s:
        monkeypatch.setattr(scheduling, "WATCHDOG_S", 0.01)
        s.run(lambda: os.read(reading, 1))
    os.close(writing)
    os.close(reading)


@pytest.mark.ci
@pytest.mark.parametrize("caught", [Exception, BaseException])
def test_a_worker_that_retries_without_awaiting_does_not_hang_the_end(stage: Any, caught: type[BaseException]) -> None:
    async def listen() -> None:
        try:
            async with asyncio.timeout(None):  # It raises outside a task.
                await asyncio.sleep(99)
        except GeneratorExit:
            raise RuntimeError from None

    async def worker() -> None:
        while True:
            try:
                await listen()
            except caught:
                pass

    with stage() as s:
        s.start(worker)
        time.sleep(1)


@pytest.mark.parametrize("has_own_run", [False, True])
def test_a_thread_is_unchanged_by_a_refused_start_and_can_run_later(stage: Any, has_own_run: bool) -> None:
    def main() -> list[str]:
        calls: list[str] = []
        thread = threading.Thread(target=calls.append, args=["target"], daemon=False)
        if has_own_run:
            thread.run = lambda: calls.append("own run")
        run, size = thread.run, threading.stack_size(1 << 60)
        try:
            with pytest.raises(RuntimeError, match="can't start new thread"):
                thread.start()
        finally:
            threading.stack_size(size)
        assert (thread.run, thread.daemon) == (run, False)
        if sys.version_info < (3, 13):  # Later versions refuse a second start.
            thread.start()
            thread.join()
        else:
            thread.run()
        return calls

    with stage() as s:
        assert s.run(main) == [["own run" if has_own_run else "target"]]
