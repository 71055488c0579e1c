"""Tests of the cron: periods, failing tasks, active expiry, idle clients."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from cluster.base import clock, system
from cluster.node.cron import Cron
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.reclaim import RECLAIMER
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness


def _fail() -> None:
    raise ZeroDivisionError


def _with_jobs(bench: ServerHarness, *jobs: tuple[int, object]) -> Cron:
    cron = Cron(bench.server)
    cron._jobs = list(jobs)  # type: ignore[arg-type]
    cron._due_ms = [0] * len(jobs)
    return cron


def test_each_job_has_its_period(bench: ServerHarness) -> None:
    runs: list[str] = []
    cron = _with_jobs(bench, (100, lambda: runs.append("often")), (1000, lambda: runs.append("seldom")))
    for now_ms in range(100_000, 103_000, 100):
        cron.run_due(now_ms)
    assert runs.count("often") == 30 and runs.count("seldom") == 3


def test_idle_server_runs_the_jobs_of_each_second_also_after_a_late_round(bench: ServerHarness) -> None:
    """One of them sends a replica's ACK, for which CONFIG SET durable-writes waits less than two seconds."""
    runs: list[int] = []
    cron = _with_jobs(bench, (1000, lambda: runs.append(bench.server.event_loop.now_ms)))
    bench.server.event_loop.is_idle = True
    for now_ms in 100_100, 101_000, 102_020, 103_000:
        cron.run_due(now_ms)
    assert runs == [100_100, 101_000, 102_020, 103_000]


@pytest.mark.usefixtures("exceptions_in_bench")
def test_a_job_that_raises_is_counted_and_the_others_run(bench: ServerHarness) -> None:
    runs: list[int] = []
    cron = _with_jobs(bench, (100, _fail), (100, lambda: runs.append(1)))
    cron.run_due(100_000)
    assert runs == [1] and bench.server.statistics.internal_errors == 1


def test_a_trim_runs_in_short_slices_after_the_jobs_and_leaves_no_timer(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, still_time: FakeClock
) -> None:
    spent_us = 0

    def steps() -> Iterator[None]:
        nonlocal spent_us
        for _ in range(7):
            spent_us += 100
            yield

    cron, timers = Cron(bench.server), bench.server.timers
    monkeypatch.setattr(clock, "monotonic_us", lambda: spent_us)
    monkeypatch.setattr(system, "release_free_memory_in_steps", steps)
    monkeypatch.setattr(system, "resident_bytes", lambda: (0, 1 << 40))

    cron.run_due(clock.monotonic_ms())
    progress_us = [spent_us]
    for _ in range(3):
        still_time.pass_ms(1)
        timers.run_due(clock.monotonic_ms())
        progress_us.append(spent_us)

    assert progress_us == [0, 300, 600, 700]
    assert len(timers) == 0


@pytest.mark.parametrize("is_loading", [False, True])
def test_a_load_holds_back_a_scheduled_rewrite(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, is_loading: bool
) -> None:
    rewrites, start = bench.server.aof.rewrites, Mock()
    monkeypatch.setattr(rewrites, "start", start)
    rewrites.scheduled = True
    if is_loading:
        bench.server.loader.begin_loading(0)

    Cron(bench.server).run_due(clock.monotonic_ms())

    assert start.called is not is_loading


def _store_expired(bench: ServerHarness, count: int) -> None:
    database = bench.server.keyspace.databases[0]
    for number in range(count):
        key = b"%d" % number
        database.put(key, b"v")
        database.set_expiry(key, 1)


def test_expired_keys_go_without_anybody_asking_each_replicated_by_itself(bench: ServerHarness) -> None:
    units: list[list[tuple[int, list[bytes]]]] = []
    bench.server.event_loop.replicate = units.append  # type: ignore[method-assign, assignment]
    bench.server.keyspace.collects_effects = True
    _store_expired(bench, 3)
    cron = Cron(bench.server)
    cron.run_due(clock.monotonic_ms())
    assert len(bench.server.keyspace.databases[0]) == 0
    assert sorted(units) == [[(0, [b"DEL", b"%d" % number])] for number in range(3)]


@pytest.mark.slow
@pytest.mark.parametrize("is_lazy", [False, True])
def test_what_a_large_value_leaves_is_freed_at_once_or_later(
    bench: ServerHarness, still_time: FakeClock, is_lazy: bool
) -> None:
    client = bench.connect()
    client.ask("CONFIG", "SET", "lazyfree-lazy-expire", "yes" if is_lazy else "no")
    for start in range(0, 60_000, 10_000):
        client.ask("SADD", "s", *(f"m{number}" for number in range(start, start + 10_000)))
    client.ask("PEXPIRE", "s", "1")
    still_time.pass_ms(2)
    cron = Cron(bench.server)
    cron._expire_slice()
    while client.ask("DBSIZE") != b":0\r\n":
        cron._expire_slice()
    assert bool(RECLAIMER) is is_lazy
    RECLAIMER.drain(60_000_000)


@pytest.mark.slow
def test_a_large_value_is_freed_in_slices_before_its_key_goes(
    bench: ServerHarness, still_time: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The latency monitor reports all slices together as expire-cycle, and the work ends."""
    noted: list[int] = []
    monkeypatch.setattr(bench.server.latency, "note", lambda event, duration_us: noted.append(duration_us))
    client = bench.connect()
    for start in range(0, 60_000, 10_000):
        client.ask("SADD", "s", *(f"m{number}" for number in range(start, start + 10_000)))
    client.ask("PEXPIRE", "s", "1")
    still_time.pass_ms(2)
    still_time.per_look_ms = 1
    noted.clear()
    cron = Cron(bench.server)
    slices = 0
    while len(bench.server.keyspace.databases[0]):
        assert not noted
        cron._expire_slice()
        slices += 1
    assert 4 <= slices <= 20
    assert len(noted) == 1 and noted[0] >= 20_000
    assert RECLAIMER  # As after DEL, most of the value is freed later.
    still_time.per_look_ms = 0
    RECLAIMER.drain(60_000_000)


@pytest.mark.slow
def test_a_key_that_is_made_anew_meanwhile_stays(bench: ServerHarness, still_time: FakeClock) -> None:
    client = bench.connect()
    client.ask("SADD", "s", *(f"m{number}" for number in range(10_000)))
    client.ask("PEXPIRE", "s", "1")
    still_time.pass_ms(2)
    cron = Cron(bench.server)
    cron._expire_slice()
    assert client.ask("DBSIZE") == b":1\r\n"
    assert client.ask("SADD", "s", "new") == b":1\r\n"
    for _ in range(4):
        cron._expire_slice()
    assert client.ask("SMEMBERS", "s") == b"*1\r\n$3\r\nnew\r\n"
    assert not RECLAIMER


@pytest.mark.parametrize("obstacle", ["paused", "switched off", "replica"])
def test_and_stay_while_they_must(bench: ServerHarness, obstacle: str) -> None:
    server = bench.server
    _store_expired(bench, 3)
    if obstacle == "paused":
        server.pauses.pause(clock.monotonic_ms() + 60_000, writes_only=True)
    elif obstacle == "switched off":
        server.debug.active_expire = False
    else:
        server.keyspace.expiry_policy = ExpiryPolicy.HIDE
    Cron(server).run_due(clock.monotonic_ms())
    assert len(server.keyspace.databases[0]) == 3


def test_idle_clients_go_after_the_timeout_unless_they_wait(bench: ServerHarness, still_time: FakeClock) -> None:
    idle, waiting, busy, subscriber, watcher = clients = [bench.connect() for _ in range(5)]
    for client in clients:
        assert client.ask("PING") == b"+PONG\r\n"
    waiting.ask("WAIT", "1", "0")
    subscriber.ask("SUBSCRIBE", "channel")
    watcher.ask("MONITOR")
    bench.server.settings.timeout = 10
    now_ms = clock.monotonic_ms()
    for client in clients:
        client.session.last_active_ms = now_ms - 11_000
    busy.session.last_active_ms = now_ms - 9_000
    Cron(bench.server).run_due(now_ms)
    for client in clients:
        client.read()
    assert [client.closed for client in clients] == [True, False, False, False, False]
    assert idle.closed


def _runs(bench: ServerHarness, seconds: float, act: Callable[[], object] = lambda: None) -> int:
    """Return how often the cron runs its jobs in this virtual time, after ``act`` during a rest of the cron."""
    runs: list[int] = []
    cron = bench.server.cron = _with_jobs(bench, (0, lambda: runs.append(1)))

    async def main() -> None:
        bench.server.reactor._token = trio.lowlevel.current_trio_token()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cron.run)
            await trio.sleep(1.15)
            assert bench.server.event_loop.is_idle
            act()
            runs.clear()
            await trio.sleep(seconds)
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    return len(runs)


def test_an_idle_server_runs_its_jobs_once_a_second(bench: ServerHarness) -> None:
    assert _runs(bench, 0.5) == 0
    assert _runs(bench, 10) == 10


def test_a_request_ends_the_rest(bench: ServerHarness) -> None:
    assert _runs(bench, 0.15, lambda: bench.connect().ask("PING")) >= 1


@pytest.mark.parametrize(
    ("requests", "runs"),
    [
        (["GET a"], 0),
        (["HGETALL a"], 0),
        (["SET a 1"], 1),
        (["SET a 1", "GET a"], 1),
        (["SET a 1", "GET"], 1),
        (["CLIENT PAUSE 9000", "GET a"], 1),
        (["PFCOUNT a"], 1),
        (["XREAD BLOCK 0 STREAMS a $"], 1),
    ],
    ids=str,
)
def test_idle_mode_outlasts_only_a_single_read(bench: ServerHarness, requests: list[str], runs: int) -> None:
    assert _runs(bench, 0.1, lambda: bench.connect().pipeline(*(tuple(each.split()) for each in requests))) == runs


def test_idle_mode_ends_when_a_wait_times_out_and_a_write_follows(bench: ServerHarness) -> None:
    bench.connect().pipeline(("BLPOP", "list", "5"), ("SET", "a", "1", "PX", "30"))

    def time_out() -> None:
        bench.server.timers.run_due(clock.monotonic_ms() + 6000)
        bench.server.reactor.output.flush()
        assert bench.server.keyspace.dirty

    assert _runs(bench, 0.1, time_out) == 1


def test_a_signal_ends_the_rest(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(type(bench.server.stopping), "check", lambda _self: None)  # No job follows a finished shutdown.
    assert _runs(bench, 0.15, lambda: bench.server.stopping.signal("SIGTERM")) >= 1


def test_the_cron_does_not_rest_while_keys_expire(bench: ServerHarness) -> None:
    def store() -> None:
        _store_expired(bench, 1)
        bench.server.cron.leave_idle_mode()

    assert _runs(bench, 2, store) >= 19


def test_tasks_of_one_period_are_due_at_the_same_moment() -> None:
    """Then they wake the process only once, even if they began at different times and ended a little late."""
    assert {clock.next_beat(now_s, 100) for now_s in (7.1, 7.1004, 7.15, 7.1994)} == {7.2}
    assert clock.next_beat(7.2, 100) == clock.next_beat(7.1996, 100) == 7.3
    assert clock.next_beat(7.2, 2) == 7.202
