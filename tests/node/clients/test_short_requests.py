"""Tests of the priority of short requests over batch clients. Only commands move the clock."""

import pytest
import trio

from cluster.base import clock
from cluster.node.clients.short_requests import ShortShare
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

PIPELINE_COMMANDS = 20
PADDING = "x" * 300
"""Makes a pipeline longer than the input of a short request."""


class Node(trio.abc.Instrument):
    """A server on which ``ECHO "name milliseconds padding"`` takes that long."""

    def __init__(self, bench, still_time, monkeypatch):
        self.bench, self._time = bench, still_time
        self.done = []
        self.done_at_yields = set()
        """The length of ``done`` whenever a task has yielded. A polling task would depend on trio's random order."""
        self.after = {}
        """The functions that are called after the commands of these names."""
        command = bench.server.commands.find(b"echo")
        monkeypatch.setattr(command, "handler", self._work)
        monkeypatch.setattr(command, "is_quick", False)

    def _work(self, _client, argv):
        name, milliseconds, *_ = argv[1].decode().split(" ")
        self._time.pass_ms(int(milliseconds))
        self.done.append(name)
        self.after.get(name, lambda: None)()
        return b"+%b\r\n" % name.encode()

    def after_task_step(self, _task):
        self.done_at_yields.add(len(self.done))

    def batch(self, name, milliseconds):
        client = self.bench.connect()
        client.say(b"".join(encode("ECHO", f"{name} {milliseconds} {PADDING}") for _ in range(PIPELINE_COMMANDS)))
        return client

    def run(self, is_done):
        async def main():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.bench.server.reactor.run)
                for _ in range(100_000):
                    await trio.lowlevel.checkpoint()
                    if is_done():
                        break
                nursery.cancel_scope.cancel()

        trio.run(main, instruments=[self])
        assert is_done()


@pytest.fixture
def node(still_time, monkeypatch):
    with ServerHarness() as bench:
        yield Node(bench, still_time, monkeypatch)
        assert bench.server.statistics.internal_errors == 0


@pytest.mark.parametrize("command_ms", [1, 10], ids=["in the reactor", "in the run queue"])
def test_short_request_waits_for_at_most_one_of_ten_pipelines(node, command_ms):
    batches = [node.batch(f"batch{number}", command_ms) for number in range(10)]
    node.bench.connect().say(encode("ECHO", "short 0"))

    node.run(lambda: len(node.done) == 10 * PIPELINE_COMMANDS + 1)

    assert node.done.index("short") <= PIPELINE_COMMANDS
    assert [client.read() for client in batches] == [b"+batch%d\r\n" % n * PIPELINE_COMMANDS for n in range(10)]


@pytest.mark.parametrize("command_ms", [1, 10], ids=["in the reactor", "in the run queue"])
def test_batch_clients_keep_nine_tenths_of_the_time_beside_endless_short_requests(node, command_ms):
    for _ in range(30):
        node.batch("batch", command_ms)
    short = node.bench.connect()
    node.after["short"] = lambda: short.say(encode("ECHO", "short 2"))
    node.after["short"]()
    began_ms, batch_ms, ends_ms = clock.monotonic_ms(), 30 * PIPELINE_COMMANDS * command_ms, []
    node.after["batch"] = lambda: ends_ms.append(clock.monotonic_ms())

    node.run(lambda: len(ends_ms) == 30 * PIPELINE_COMMANDS)

    assert batch_ms >= 0.9 * (ends_ms[-1] - began_ms)
    assert node.done[:-PIPELINE_COMMANDS].count("short") >= 10


def test_short_request_behind_a_pipeline_of_its_own_connection_keeps_its_place(node):
    node.batch("other", 1)
    client = node.batch("own", 1)
    node.after["other"] = lambda: node.after.pop("other") and client.say(encode("ECHO", "last 0"))

    node.run(lambda: "last" in node.done)

    assert node.done[-2:] == ["own", "last"] and node.done.count("own") == PIPELINE_COMMANDS


@pytest.mark.parametrize(
    ("has_forked", "stall_ms", "goes_first"), [(True, 10, True), (False, 10, False), (True, 60, False)]
)
def test_request_that_waits_for_a_short_fork_runs_before_the_other_tasks(node, has_forked, stall_ms, goes_first):
    waiting = node.bench.connect()

    def stall():
        waiting.say(encode("ECHO", "waiting 0"))
        if has_forked:
            node.bench.server.reactor.note_fork()

    node.after["stall"] = stall
    node.bench.connect().say(encode("ECHO", f"stall {stall_ms}"))

    node.run(lambda: "waiting" in node.done)

    assert (1 not in node.done_at_yields) == goes_first


def test_credit_of_short_requests_returns_soon_after_one_very_slow_command():
    share = ShortShare()
    share.spend(60 * 10**9)
    assert not share.has_credit()

    share.earn(10**9)

    assert share.has_credit()
