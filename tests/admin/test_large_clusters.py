"""The work of the CLI in large clusters, whose node tables differ in their times and in the order of their rows."""

from __future__ import annotations

import asyncio
import io
import resource
from collections import Counter, deque
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.admin.address import Address
from cluster.admin.command_line import parse
from cluster.admin.commands import RUNNERS
from cluster.admin.connection import Argument, Credentials, Reply
from cluster.admin.errors import Refused
from cluster.admin.inspection.history_merge import EventReport, merge
from cluster.admin.nodes.view import load_view
from cluster.admin.open_files import raise_open_files_limit
from cluster.admin.watch import live_poller
from cluster.admin.watch.live_model import LiveModel, Report
from cluster.admin.watch.live_text import node_table, slot_map
from cluster.base.resp.replies import ReplyReader
from cluster.extensions.history.events import Event, EventKind, Party
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import FakeUser, person_at
from tests.support.costs import counted_calls

CONTACT = Address("10.0.0.1", 1)
INFO = b"cluster_enabled:1\r\nmaster_link_status:up\r\n"
REPLIES = {"INFO": INFO, "CLUSTER INFO": b"cluster_state:ok\r\n", "DBSIZE": 0, "CLUSTER COUNTKEYSINSLOT": 0}


class PlayedCluster:
    """Healthy nodes on the ports from 1 on: the masters, and then a replica of each."""

    def __init__(self, size: int) -> None:
        self.requests: Counter[str] = Counter()
        self.down: set[int] = set()
        self._lines = []
        masters = size // 2
        for index in range(size):
            port, shard = index + 1, index % masters
            role = "master -" if index < masters else f"slave {shard + 1:040x}"
            slots = f" {shard * 16384 // masters}-{(shard + 1) * 16384 // masters - 1}" if index < masters else ""
            self._lines.append(f"{port:040x} 10.0.0.1:{port}@9 {role} TIME TIME {shard} connected{slots}\n")

    def reply(self, address: Address, command: tuple[Argument, ...]) -> Reply:
        name = f"CLUSTER {command[1]!s}" if command[0] == "CLUSTER" else str(command[0])
        self.requests[name] += 1
        if name != "CLUSTER NODES":
            return REPLIES.get(name, [])
        text = "".join(self._lines[address.port - 1 :] + self._lines[: address.port - 1])
        return text.replace("@9 ", "@9 myself,", 1).replace("TIME", str(self.requests[name])).encode()

    def user(self) -> FakeUser:
        user = person_at(ModelCluster())
        user.context.open_link = lambda address, _credentials: PlayedLink(self, address)
        return user


class PlayedLink:
    def __init__(self, cluster: PlayedCluster, address: Address) -> None:
        self.address = address
        self._cluster = cluster
        self._replies: deque[Reply] = deque()

    def send(self, *command: Argument) -> None:
        self._replies.append(self._cluster.reply(self.address, command))

    def receive(self, timeout_s: float = 0) -> Reply:
        return self._replies.popleft()

    def close(self) -> None:
        pass


class PlayedPoller(live_poller.Poller):
    def __init__(self, cluster: PlayedCluster) -> None:
        super().__init__(Credentials())
        self.cluster = cluster
        self.model = LiveModel(CONTACT)

    async def _connect(self, address: Address) -> Any:
        return None, io.BytesIO()

    async def _call(self, address: Address, *commands: tuple[str, ...]) -> list[Any]:
        if address.port in self.cluster.down:
            raise ConnectionResetError
        return [self.cluster.reply(address, command) for command in commands]

    def poll(self) -> set[int]:
        """Run a round, and return the ports of the nodes that are not shown as working."""
        picture = self.model.update(asyncio.run(self.ask(self.model.addresses(), 1)), 0)
        return {node.address.port for node in picture.nodes.values() if not node.is_working}


def run(user: FakeUser, command: str) -> bool:
    name, *options = command.split()
    return RUNNERS[name](user.context, parse([name, str(CONTACT), *options])[1])


@pytest.mark.isolated
@pytest.mark.parametrize("command", ["check", "doctor", f"rebalance --simulate --weight {1:040x}=1.1"])
def test_a_line_of_a_node_table_costs_few_calls(command: str) -> None:
    def calls_for(size: int) -> int:
        cluster = PlayedCluster(size)
        with counted_calls() as calls:
            assert run(cluster.user(), command)
        assert cluster.requests["CLUSTER NODES"] <= 2.5 * size  # Two per node as in redis-cli, and one per transfer.
        return calls.count

    run(PlayedCluster(2).user(), command)  # It imports the modules.
    small, medium, large = map(calls_for, (12, 24, 36))
    # The second difference leaves only the calls that grow with the square of the size.
    assert (large - 2 * medium + small) / (2 * 12**2) < 5


def test_an_idle_connection_does_not_keep_a_node_table() -> None:
    reader = ReplyReader()
    reader.feed(b"$100000\r\n%b\r\n+OK\r\n" % bytes(100_000))
    assert len(reader.gets()) == 100_000
    assert reader._buffer.__sizeof__() < 1000
    assert reader.gets() == b"OK"


def test_a_terminal_shows_progress() -> None:
    user = PlayedCluster(4).user()
    bars = user.context.console.progress_stream = io.StringIO()
    assert run(user, "check")
    assert bars.getvalue().count(" 0/4") == 2
    assert bars.getvalue().endswith("\r\033[K")


def test_a_terminal_shows_a_long_wait_unless_another_bar_is_there() -> None:
    context = PlayedCluster(2).user().context
    bars = context.console.progress_stream = io.StringIO()
    context.wait_until(lambda: False, 900, 100)
    with context.console.progress("Joining", 1):
        context.wait_until(lambda: False, 3000, 100)
    assert not bars.getvalue()
    context.wait_until(lambda: False, 3000, 100)
    assert bars.getvalue().endswith(" 2/3\r\033[K")


@pytest.mark.isolated
def test_merging_a_failover_costs_the_same_for_each_witness() -> None:
    def calls_for(size: int) -> int:
        failover = Event(EventKind.FAILOVER, 1, Party("new"), Party("former"))
        reports = [EventReport(Party(str(index)), (failover,)) for index in range(size)]
        with counted_calls() as calls:
            assert len(merge(reports)) == 1
        return calls.count

    assert calls_for(200) < 2.5 * calls_for(100)


def test_a_low_limit_of_open_files_is_raised_or_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resource, "getrlimit", Mock(return_value=(20, 4096)))
    monkeypatch.setattr(resource, "setrlimit", set_limit := Mock())
    raise_open_files_limit()
    set_limit.assert_called_once_with(resource.RLIMIT_NOFILE, (4096, 4096))
    with pytest.raises(Refused, match="only 20 files"):
        load_view(PlayedCluster(20).user().context, CONTACT)


@pytest.mark.parametrize("size", [20, 40])
def test_watch_reads_a_fixed_number_of_rows(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_poller, "_ROWS_PER_ROUND", 200)
    poller = PlayedPoller(cluster := PlayedCluster(size))
    poller.poll()
    cluster.requests.clear()
    assert poller.poll() == set()
    assert (cluster.requests["INFO"], cluster.requests["CLUSTER NODES"] * size) == (size, 200)

    cluster.down = {address.port for address in poller._sample}
    assert poller.poll() == poller.poll() == cluster.down
    assert cluster.requests["CLUSTER NODES"] * size == 400  # Other nodes have replaced the sample.


def test_watch_shows_one_failure_among_many_shards() -> None:
    poller = PlayedPoller(cluster := PlayedCluster(40))
    cluster.down = {17, 25}
    poller.poll()
    poller.poll()
    _heading, first, second, *_ = node_table(poller.model.picture, 100, 10)
    assert "10.0.0.1:17 " in first[2][0] and "10.0.0.1:5 " in second[2][0]
    assert [text for text, _style in slot_map(poller.model.picture, 2, 1)[0]] == [" ", "×"]


def test_the_work_of_watch_does_not_count_against_the_nodes() -> None:
    class SlowPoller(PlayedPoller):
        async def _connect(self, address: Address) -> Any:
            for _ in range(5 * address.port):
                await asyncio.sleep(0)
            return await super()._connect(address)

    addresses = [Address("10.0.0.1", port) for port in range(1, 31)]
    assert len(asyncio.run(SlowPoller(PlayedCluster(30)).ask(addresses, timeout_s=0))) == 30


def test_watch_writes_plain_lines_into_a_pipe(monkeypatch: pytest.MonkeyPatch) -> None:
    poller = PlayedPoller(cluster := PlayedCluster(4))
    for cluster.down in (set(), set(), {3}):
        poller.poll()

    async def two_reports(*_arguments: object) -> AsyncIterator[Report]:
        for _ in range(2):
            yield poller.model.report()

    monkeypatch.setattr(live_poller, "watch", two_reports)
    assert run(user := cluster.user(), "watch")
    assert (user.seen.count("10.0.0.1:3 does not answer"), user.seen.count("3 of 4 nodes")) == (1, 2)
    assert "\033" not in user.seen + user.complaints
