"""The source's link: a server in the test's process, with a real child, sends to a socket that the test reads."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from cluster.base.resp.encode import bulk
from cluster.base.resp.replies import INCOMPLETE, ReplyReader
from cluster.base.settings import OutputBufferLimit
from cluster.node.migration import export_link
from cluster.node.migration.adapter import MigrationAdapter
from cluster.node.migration.export_link import ExportLinks
from cluster.slots.migration_effects import Link
from cluster.store.persistence.child import ChildProcess
from tests.support.sessions import ServerHarness
from tests.support.waiting import PATIENCE
from tests.support.wire import encode

ALL_SLOTS = (1 << 16384) - 1
SYNCSLOTS = [b"CLUSTER", b"SYNCSLOTS"]
MEGABYTE = bytes(1 << 20)


class _Migrations(SimpleNamespace):
    buffer_bytes = MigrationAdapter.buffer_bytes


class Source:
    """A server with one link, and the target's end of that link."""

    def __init__(self, bench: ServerHarness, nursery: trio.Nursery, listener: socket.socket) -> None:
        self.bench, self.client, self._listener = bench, bench.connect(), listener
        self.server: Any = bench.server
        self.server.nursery = nursery
        self.server.keyspace.has_slots = True
        for database in self.server.keyspace.databases:
            database.table = database._new_table()
        self.links = ExportLinks(self.server)
        self.server.migrations = _Migrations(
            exports=self.links, wake=lambda: None, engine=SimpleNamespace(is_busy=False)
        )
        self.link = Link("name", ALL_SLOTS, "peer", is_hashslot=True)
        self.target: socket.socket
        self.received: list[list[bytes]] = []
        self.has_ended = False
        self._reader = ReplyReader()

    async def until(self, condition: Callable[[], object], *, reads: bool = True) -> None:
        """Run passes and tasks until the condition holds. The target reads meanwhile, unless ``reads`` is False."""
        while not condition():
            self.bench.run()
            self.links.flush()
            await trio.sleep(0.001)  # The pause between two polls: tasks and the child run meanwhile.
            with contextlib.suppress(BlockingIOError):
                while reads and not self.has_ended:
                    data = self.target.recv(1 << 20)
                    self.has_ended = not data
                    self._reader.feed(data)
            while (command := self._reader.gets()) is not INCOMPLETE:
                self.received.append(command)

    async def connect(self) -> None:
        node = SimpleNamespace(ip="127.0.0.1", port=self._listener.getsockname()[1], second_port=0)
        self.server.cluster = SimpleNamespace(find=lambda _id: node)
        self.links.connect(self.link)
        await trio.lowlevel.wait_readable(self._listener)
        self.server.cluster = None
        self.target = await self.accept()

    async def accept(self) -> socket.socket:
        await trio.lowlevel.wait_readable(self._listener)
        connection = self._listener.accept()[0]
        connection.setblocking(False)
        return connection

    async def establish(self) -> None:
        await self.connect()
        await self.until(lambda: self.link.is_connected)
        self.target.send(b"+OK\r\n")
        await self.until(lambda: self.link.reply)
        self.link.takes_data = True

    def fork(self) -> ChildProcess:
        self.links.send_snapshot(self.link)
        self.links.flush()
        snapshot = self.links._connections[self.link].snapshot
        assert snapshot is not None
        return snapshot.child


@contextlib.asynccontextmanager
async def _source(settings: dict[str, Any]) -> AsyncIterator[Source]:
    with ServerHarness(**settings) as bench, socket.create_server(("127.0.0.1", 0)) as listener:
        with trio.fail_after(PATIENCE):
            async with trio.open_nursery() as nursery:
                source = Source(bench, nursery, listener)
                yield source
                if source.links.has(source.link):
                    source.links.close(source.link)
                    source.links.flush()
                source.target.close()
        # The nursery has ended by itself: no task and no child is left.
        assert not source.links.buffer_bytes
        assert not bench.server.reactor.busy_tasks
        assert not bench.server.keyspace.collects_effects


def play(story: Callable[[Source], Awaitable[None]], **settings: Any) -> None:
    async def main() -> None:
        async with _source(settings) as source:
            await story(source)

    trio.run(main)


@pytest.mark.ci
def test_output_is_messages_snapshot_and_then_writes_and_messages_in_their_order() -> None:
    async def story(source: Source) -> None:
        links, link, client = source.links, source.link, source.client
        client.ask("INCR", "counter")
        await source.establish()
        links.send(link, (b"FIRST",))
        links.send_snapshot(link)
        client.ask("INCR", "counter")  # Before the fork.
        links.flush()
        client.ask("INCR", "counter")
        links.send(link, (b"SECOND",))
        client.ask("RPUSH", "list", "a")
        await source.until(lambda: len(source.received) == 5)
        snapshot, writes = [b"SET", b"counter", b"2"], [[b"INCR", b"counter"], [b"RPUSH", b"list", b"a"]]
        assert source.received == [[*SYNCSLOTS, b"FIRST"], snapshot, writes[0], [*SYNCSLOTS, b"SECOND"], writes[1]]
        assert (link.keys, link.is_snapshot_sent, link.unsent_bytes) == (1, True, 0)
        assert link.data_bytes == sum(len(encode(*command)) for command in (snapshot, *writes))

    play(story)


def _info(own_offset: int, acknowledged: int) -> bytes:
    lines = (
        f"slave0:ip=127.0.0.1,port=1,state=online,offset={acknowledged},lag=1,type=replica",
        "slave1:ip=127.0.0.1,port=2,state=online,offset=0,lag=50,type=replica",
        "slave2:ip=127.0.0.1,port=3,state=wait_bgsave,offset=0,lag=0,type=replica",
        f"master_repl_offset:{own_offset}",
    )
    return bulk("\r\n".join(lines).encode())


@pytest.mark.parametrize("last_reply", [_info(200, 100), b"-NOPERM no\r\n", None], ids=["in step", "refusal", "end"])
def test_the_source_waits_for_the_working_replicas_of_valkey(last_reply: bytes | None) -> None:
    async def story(source: Source) -> None:
        source.link.is_hashslot = False
        await source.establish()
        source.target.send(encode(*SYNCSLOTS, b"REQUEST-PAUSE"))
        await source.until(lambda: source.link.messages)
        with await source.accept() as second:
            for reply in (_info(100, 99), last_reply):
                await trio.lowlevel.wait_readable(second)
                assert second.recv(100) == encode("INFO", "replication")
                assert source.link.awaits_replicas
                second.send(reply or b"")
            if last_reply is None:
                source.links.close(source.link)
                source.links.flush()
                await trio.lowlevel.wait_readable(second)
                assert second.recv(100) == b""
            else:
                await source.until(lambda: not source.link.awaits_replicas)
        assert not source.link.lost

    play(story)


def test_slots_without_keys_need_no_child_and_their_later_writes_follow() -> None:
    async def story(source: Source) -> None:
        await source.establish()
        source.links.send_snapshot(source.link)
        source.links.flush()
        assert source.link.is_snapshot_sent
        assert source.links._connections[source.link].snapshot is None

        source.client.ask("SET", "key", "value")
        await source.until(lambda: [b"SET", b"key", b"value"] in source.received)

    play(story)


def test_the_fork_waits_for_the_end_of_a_script() -> None:
    async def story(source: Source) -> None:
        await source.establish()
        source.server.scripting.is_busy = True
        source.links.send_snapshot(source.link)
        source.links.flush()
        assert not source.links.wants_effects
        source.server.scripting.is_busy = False
        source.links.flush()
        assert source.links.wants_effects

    play(story)


@pytest.mark.parametrize(
    ("answer", "is_connected", "reply"), [(b"+OK\r\n", True, b""), (b"-WRONGPASS no\r\n", False, b"-WRONGPASS no")]
)
def test_the_link_logs_in_first(answer: bytes, is_connected: bool, reply: bytes) -> None:
    async def story(source: Source) -> None:
        await source.connect()
        await source.until(lambda: source.received)
        assert source.received == [[b"AUTH", b"user", b"secret"]]
        assert not source.link.is_connected
        source.target.send(answer)
        await source.until(lambda: source.link.is_connected or source.link.reply)
        assert (source.link.is_connected, source.link.reply) == (is_connected, reply)

    play(story, masteruser="user", masterauth="secret")


@pytest.mark.parametrize("data", [b"-ERR no\r\n", b"+OK\r\n", b"*1\r\n:1\r\n", b"nonsense", b"$99999999\r\n"])
def test_other_input_than_messages_ends_the_link(data: bytes) -> None:
    async def story(source: Source) -> None:
        await source.establish()
        source.target.send(encode(*SYNCSLOTS, "request-pause") + data)
        await source.until(lambda: source.link.lost)
        assert source.link.messages == {b"REQUEST-PAUSE"}

    play(story)


def test_the_cause_of_a_target_that_closes_is_heard() -> None:
    async def story(source: Source) -> None:
        await source.establish()
        source.links.send(source.link, (b"ACK",))
        source.links.flush()
        source.target.send(encode(*SYNCSLOTS, "ABORT", "No room"))
        source.target.close()  # With unread input, so that the next send fails.
        source.links.send(source.link, (b"ACK",))
        source.links.flush()
        await source.until(lambda: source.link.lost, reads=False)
        assert source.link.failure == "No room"

    play(story)


@pytest.mark.ci
def test_ack_and_abort_overtake_a_slow_snapshot_and_closing_kills_the_child() -> None:
    async def story(source: Source) -> None:
        source.client.ask("MSET", "a", 1, "b", 1)
        await source.establish()
        child = source.fork()
        await source.until(lambda: source.received)
        source.client.ask("SET", "dropped", 1)
        source.links.send(source.link, (b"ACK",))
        await source.until(lambda: len(source.received) == 2)
        source.links.send(source.link, (b"ABORT", b"cause"))
        source.links.close(source.link)
        await source.until(lambda: source.has_ended and child.exit)
        assert source.received[1:] == [[*SYNCSLOTS, b"ACK"], [*SYNCSLOTS, b"ABORT", b"cause"]]
        assert child.exit is not None
        assert child.exit.was_killed_on_purpose

    play(story, rdb_key_save_delay=100_000_000)


@pytest.mark.ci
def test_a_child_that_dies_leaves_no_complete_snapshot() -> None:
    async def story(source: Source) -> None:
        source.client.ask("MSET", "a", 1, "b", 1)
        await source.establish()
        os.kill(source.fork().pid, signal.SIGKILL)
        await source.until(lambda: source.link.lost)
        assert source.link.lost.startswith("The snapshot has failed")
        assert not source.link.is_snapshot_sent

    play(story, rdb_key_save_delay=100_000_000)


@pytest.mark.ci
def test_a_vector_set_fails_a_move_to_valkey_by_its_name() -> None:
    async def story(source: Source) -> None:
        source.client.ask("VADD", "vectors", "VALUES", 1, 1, "element")
        source.link.is_hashslot = False
        await source.establish()
        source.fork()
        await source.until(lambda: source.link.failure)
        assert source.link.failure == "Key 'vectors' is a vector set, which Valkey cannot hold"
        assert not source.link.is_snapshot_sent

    play(story, compatible_with="redis-8.0")


@pytest.mark.ci
def test_a_target_that_does_not_read_stops_the_child_and_the_writes_have_a_limit() -> None:
    async def story(source: Source) -> None:
        links, link, server = source.links, source.link, source.server
        for number in range(32):
            server.keyspace.databases[0].load(b"%d" % number, MEGABYTE, None)
        await source.establish()
        source.fork()
        await source.until(lambda: link.unsent_bytes, reads=False)
        passes = server.statistics.iterations
        await source.until(lambda: server.statistics.iterations > passes + 50, reads=False)
        assert links.buffer_bytes < len(MEGABYTE)
        assert not link.is_snapshot_sent
        counted_bytes = server.memory.used_bytes() - server.memory_limit.not_counted_bytes()
        server.settings.client_output_buffer_limit["replica"] = OutputBufferLimit(5 * len(MEGABYTE) // 2, 0, 0)
        for _ in range(3):
            assert not link.failure
            server.event_loop.replicate([(0, [b"SET", b"0", MEGABYTE])])
            links.flush()
        assert link.failure == export_link.TOO_MANY_WRITES
        assert server.memory.used_bytes() - server.memory_limit.not_counted_bytes() == counted_bytes

    play(story)


@pytest.mark.ci
def test_a_long_snapshot_arrives_whole_and_counts_as_a_sign_of_life() -> None:
    async def story(source: Source) -> None:
        values = {b"%d" % number: os.urandom(1 << 20) for number in range(8)}
        for key, value in values.items():
            source.server.keyspace.databases[0].load(key, value, None)
        await source.establish()
        source.link.heard_ms = 0
        source.fork()

        def has_all() -> bool:
            source.links.send(source.link, (b"ACK",))
            return sum(command[0] == b"SET" for command in source.received) == len(values)

        await source.until(has_all)
        assert {command[1]: command[2] for command in source.received if command[0] == b"SET"} == values
        assert source.link.heard_ms

    play(story)
