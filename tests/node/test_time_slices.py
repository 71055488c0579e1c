"""Tests of the time-slicing rule: only one single command keeps a node from its bus, its replicas and its Sentinels.

The reactor and the timers run under trio. Only slow commands move the clock.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

import pytest
import trio

from cluster.base import clock
from cluster.node.execution import dispatch
from cluster.node.replication.master_link import ReplicaLink
from cluster.node.replication.master_stream import MasterStream
from cluster.node.time_slices import WORK_NS
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from tests.support.fake_clock import FakeClock
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import encode

SLOW_MS = 400
BAD_BULK = b"-ERR Protocol error: expected '$', got ':'\r\n"
HALF_A_CHUNK = "x" * (dispatch.CHUNK_BYTES // 2)
NEW_LINK_ROUNDS = 8
"""The rounds of trio that the stand-in for the bus needs for one answer."""


class Scene:
    """A server whose KEYS, DEL and LPOP are slow, and a stand-in for its bus."""

    def __init__(self, bench: ServerHarness, still_time: FakeClock, monkeypatch: pytest.MonkeyPatch) -> None:
        self.bench, self.server, self._time = bench, bench.server, still_time
        self.done: list[bytes] = []
        """The names of the slow pieces of work, in the order in which they ran."""
        self.after_work: Callable[[], object] = lambda: None
        self._answers_ms = [clock.monotonic_ms()]
        for name in (b"keys", b"del", b"lpop"):
            monkeypatch.setattr(self.server.commands.find(name), "handler", lambda _client, argv: self.work(argv[1]))

    def work(self, name: bytes) -> bytes:
        self._time.pass_ms(SLOW_MS)
        self.done.append(name)
        self.after_work()
        return b"+%b\r\n" % name

    def client(self, *requests: tuple[str, ...]) -> HarnessClient:
        """Connect a client that has sent these requests."""
        client = self.bench.connect()
        client.say(b"".join(encode(*request) for request in requests))
        return client

    def blocked_client(self, *requests: tuple[str, ...]) -> HarnessClient:
        """Connect a client that has piled up these requests behind a blocking one."""
        client = self.bench.connect()
        assert client.pipeline(("BLPOP", "list", "0"), *requests) == b""
        return client

    def unblock(self, client: HarnessClient) -> None:
        """End the wait of a client without a reply, in a batch of the bus."""

        def read_batch() -> bool:
            self.server.sessions.unblock(client.session, b"")
            return False

        self.server.reactor.call_and_flush(read_batch)

    def run(self, pieces: int, *tasks: Any) -> None:
        """Run the server until so many slow pieces are done, and the replies have left."""

        async def main() -> None:
            async with trio.open_nursery() as nursery:
                for task in (self.server.reactor.run, self.server.timers.run, *tasks):
                    nursery.start_soon(task)
                for _ in range(1000):
                    await self._answer()
                    if len(self.done) >= pieces:
                        break
                for _ in range(6):
                    await self._answer()
                nursery.cancel_scope.cancel()

        trio.run(main)
        assert len(self.done) == pieces

    async def _answer(self) -> None:
        began_ms = clock.monotonic_ms()
        for _ in range(NEW_LINK_ROUNDS):
            await trio.lowlevel.checkpoint()
        if clock.monotonic_ms() == began_ms:
            self._answers_ms.append(began_ms)

    @property
    def longest_silence_ms(self) -> int:
        return max(later - earlier for earlier, later in pairwise(self._answers_ms))


@pytest.fixture
def scene(still_time: FakeClock, monkeypatch: pytest.MonkeyPatch) -> Iterator[Scene]:
    with ServerHarness() as bench:
        yield Scene(bench, still_time, monkeypatch)
        assert bench.server.statistics.internal_errors == 0


def slow(name: str, count: int, command: str = "KEYS") -> list[tuple[str, ...]]:
    return [(command, f"{name}{number}") for number in range(count)]


def replies(name: str, count: int) -> bytes:
    return "".join(f"+{name}{number}\r\n" for number in range(count)).encode()


def test_the_bus_is_served_between_the_requests_of_many_clients(scene: Scene) -> None:
    clients = [scene.client(request) for request in slow("a", 30)]
    scene.run(30)
    assert scene.longest_silence_ms == SLOW_MS
    assert b"".join(client.read() for client in clients) == replies("a", 30)


@pytest.mark.parametrize(("command", "in_a_row"), [("KEYS", 1), ("LPOP", 2)])
def test_the_bus_is_served_within_a_pipeline(scene: Scene, command: str, in_a_row: int) -> None:
    """LPOP counts as quick, so its calls are timed together."""
    client = scene.client(*slow("a", 12, command))
    scene.run(12)
    assert scene.longest_silence_ms == in_a_row * SLOW_MS
    assert client.read() == replies("a", 12)


def test_pipelines_take_turns(scene: Scene) -> None:
    """The rest of the first one joins the line before the second one is read."""
    scene.client(*slow("a", 3))
    scene.client(*slow("b", 3))
    scene.run(6)
    assert scene.done == [b"a0", b"a1", b"b0", b"a2", b"b1", b"b2"]


def test_a_transaction_is_one_piece(scene: Scene) -> None:
    scene.client(("MULTI",), *slow("a", 3), ("EXEC",))
    scene.client(*slow("b", 1))
    scene.run(4)
    assert scene.done == [b"a0", b"a1", b"a2", b"b0"]


def test_timers_and_clients_take_turns(scene: Scene) -> None:
    for _ in range(10):
        scene.server.timers.call_at(clock.monotonic_ms(), lambda: scene.work(b"timer"))  # type: ignore[arg-type]
    scene.client(*slow("a", 10))
    scene.run(20)
    assert scene.longest_silence_ms == SLOW_MS
    assert 4 <= scene.done[:10].count(b"timer") <= 6


def test_the_bus_is_served_between_unblocked_clients(scene: Scene) -> None:
    """The reactor sleeps when the wait ends, and no socket wakes it."""
    clients = [scene.client(("BLPOP", "list", "0"), *slow(name, 3)) for name in "abc"]
    scene.bench.run()

    async def unblock() -> None:
        for _ in range(5):
            await trio.lowlevel.checkpoint()
        for client in clients:
            scene.server.sessions.unblock(client.session, b"")

    scene.run(9, unblock)
    assert scene.longest_silence_ms == SLOW_MS
    assert [client.read() for client in clients] == [replies(name, 3) for name in "abc"]


def test_a_request_that_blocks_keeps_the_rest_of_its_pipeline_waiting(scene: Scene) -> None:
    client = scene.client(*slow("a", 2), ("BLPOP", "list", "0"), ("ECHO", "last"))
    scene.run(2)
    assert client.read() == replies("a", 2)
    scene.bench.connect().ask("RPUSH", "list", "x")
    assert client.read() == encode("list", "x") + b"$4\r\nlast\r\n"


def test_a_time_slice_takes_only_a_part_of_a_long_queue_and_keeps_its_order(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The requests pile up behind a BLPOP. A pause postpones one of them in the middle of a part."""
    monkeypatch.setattr(dispatch, "PIPELINE_MAX", 4)
    counts = [("INCR", "n")] * 5
    client = scene.client(("BLPOP", "list", "0"))
    scene.bench.run()
    requests = [*slow("a", 2), *counts, ("CLIENT", "PAUSE", "9000", "WRITE"), *counts, ("ECHO", "last")]
    client.say(b"".join(encode(*request) for request in requests))
    scene.bench.run()
    sizes: list[int] = []
    run_requests = scene.server.dispatcher.run_requests

    def note_size(session: Any, part: list[list[bytes]], *more: Any) -> int:
        sizes.append(len(part))
        return run_requests(session, part, *more)

    monkeypatch.setattr(scene.server.dispatcher, "run_requests", note_size)

    async def unblock() -> None:
        await trio.lowlevel.checkpoint()  # The reactor has started then.
        scene.server.sessions.unblock(client.session, b"")

    scene.run(2, unblock)
    assert client.read() == replies("a", 2) + b":1\r\n:2\r\n:3\r\n:4\r\n:5\r\n+OK\r\n"
    assert sizes[0] == len(requests) and max(sizes[1:]) == 4  # The first call gets the parsed input.
    scene.bench.connect().ask("CLIENT", "UNPAUSE")
    assert client.read() == b":6\r\n:7\r\n:8\r\n:9\r\n:10\r\n$4\r\nlast\r\n"


@pytest.mark.slow
def test_a_time_slice_parses_only_a_piece_of_the_input_that_a_blocked_client_has_piled_up(scene: Scene) -> None:
    count = encode("INCR", "n")
    counts = 4 * dispatch.CHUNK_BYTES // len(count)
    client = scene.client(("BLPOP", "list", "0"))
    scene.bench.run()
    assert client.send(encode("KEYS", "a") + encode("CLIENT", "REPLY", "OFF") + count * counts) == b""
    assert client.send(encode("CLIENT", "REPLY", "ON") + encode("GET", "n") + b"*1\r\n:1\r\n") == b""
    unparsed: list[int] = []
    scene.after_work = lambda: unparsed.append(client.session.parser.buffered_bytes)

    async def unblock() -> None:
        await trio.lowlevel.checkpoint()  # The reactor has started then.
        scene.server.sessions.unblock(client.session, b"")

    scene.run(1, unblock)
    assert unparsed[0] > 2 * dispatch.CHUNK_BYTES
    assert client.read() == b"+a\r\n+OK\r\n$%d\r\n%d\r\n" % (len(str(counts)), counts) + BAD_BULK
    assert client.closed


def test_clients_that_a_bus_message_unblocks_get_a_time_slice(scene: Scene) -> None:
    scene.unblock(scene.blocked_client(*slow("a", 3)))
    assert len(scene.done) == 1 and scene.server.run_queue.has_clients


def test_piled_up_requests_that_are_refused_use_up_a_time_slice_too(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a failover, every request of a paused client gets MOVED. No command runs, so none is timed."""
    monkeypatch.setattr(dispatch, "error", lambda _message: scene.work(b"refused"))
    client = scene.blocked_client(*[("GET", "key", HALF_A_CHUNK)] * 12)
    scene.unblock(client)
    assert len(scene.done) <= 3
    scene.run(12)
    assert client.read() == b"+refused\r\n" * 12


def test_piled_up_publications_do_not_go_ahead_of_the_run_queue(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """A piece has as few of them as a Sentinel sends."""
    monkeypatch.setattr(scene.server.commands.find(b"publish"), "handler", lambda _client, argv: scene.work(argv[1]))
    scene.unblock(scene.blocked_client(*[("PUBLISH", "a", HALF_A_CHUNK)] * 12))
    scene.client(("KEYS", "b"))
    scene.run(13)
    assert scene.done.index(b"b") <= 3


def test_a_delay_does_not_repeat_for_each_piece_of_a_long_pipeline(scene: Scene, still_time: FakeClock) -> None:
    scene.server.settings.enable_debug_command = "yes"
    client = scene.bench.connect()
    assert client.ask("DEBUG", "FAULT", "DELAY", "100") == b"+OK\r\n"
    assert client.pipeline(*[("SET", "key", HALF_A_CHUNK)] * 12) == b""
    for _ in range(2):  # The first delay is for the first read, and the second one for the rest.
        still_time.pass_ms(100)
        scene.server.timers.run_due(clock.monotonic_ms())
        scene.bench.run()
    assert client.read() == b"+OK\r\n" * 12


@pytest.mark.parametrize(("requests", "pieces_ahead"), [(["PING"], 0), (["DBSIZE"], 7), (["PING"] * 17, 7)])
def test_a_sentinel_goes_ahead_of_the_run_queue(scene: Scene, requests: list[str], pieces_ahead: int) -> None:
    for request in slow("a", 10):
        scene.client(request)
    sentinel = scene.bench.connect()
    unanswered: list[bytes] = []

    def ask_and_listen() -> None:
        if len(scene.done) == 3:
            sentinel.say(b"".join(map(encode, requests)))
        elif len(scene.done) > 3 and not sentinel.session.sent_bytes:
            unanswered.append(scene.done[-1])

    scene.after_work = ask_and_listen
    scene.run(10)
    assert len(unanswered) == pieces_ahead
    assert sentinel.read().count(b"\r\n") == len(requests)


def test_a_sentinel_that_was_read_waits_for_no_further_slow_piece(scene: Scene) -> None:
    """A timer waits for its time slice when the event-loop iteration reads the PING."""
    scene.client(*slow("a", 1))
    sentinel = scene.client(("PING",))
    heard: list[bytes] = []

    def listen() -> None:
        heard.append(sentinel.read())
        if len(heard) == 1:
            scene.server.timers.call_at(0, lambda: scene.work(b"timer"))  # type: ignore[arg-type]

    scene.after_work = listen
    scene.run(2)
    assert heard == [b"", b"+PONG\r\n"]


def test_the_acknowledgements_of_a_replica_go_ahead_of_the_run_queue(scene: Scene) -> None:
    for request in slow("a", 6):
        scene.client(request)
    link = scene.bench.connect()
    replica = link.session.replica = Replica(link.session, Announcement(), ReplicaState.ONLINE, since_ms=0, ack_ms=0)
    seen: list[int] = []

    def acknowledge() -> None:
        seen.append(link.session.commands_run)
        link.say(encode("REPLCONF", "ACK", 0) * 20)

    scene.after_work = acknowledge
    scene.run(6)
    assert link.session.replica is replica and seen == [0, 20, 40, 60, 80, 100]


def test_the_requests_of_a_client_that_has_left_still_run(scene: Scene) -> None:
    scene.client(*slow("a", 5)).close()
    scene.run(5)
    assert not scene.server.sessions.by_id


def test_no_later_reply_takes_the_place_of_one_that_could_not_be_sent(scene: Scene) -> None:
    """Without memory, the kernel refuses one send, and the connection stays open."""
    output = scene.server.reactor.output
    send_reply = output._send_reply

    def refuse_once(_fd: int, _out: list[bytes]) -> int:
        output._send_reply = send_reply
        raise OSError(errno.ENOBUFS, "No buffer space available")

    output._send_reply = refuse_once
    client = scene.client(*slow("a", 3))
    scene.run(3)
    assert client.read() == b"" and not scene.server.sessions.by_id


def test_a_client_in_the_run_queue_is_not_read_and_does_not_count_as_blocked(scene: Scene) -> None:
    scene.client(*slow("a", 1))
    scene.client(*slow("b", 1))
    waiting = scene.client(("ECHO", "1"))
    seen: list[tuple[int, bool]] = []

    def send_more() -> None:
        seen.append((waiting.session.received_bytes, waiting.session.is_blocked()))
        if len(seen) == 1:
            scene.server.timers.call_at(0, lambda: waiting.say(encode("ECHO", "2")))  # type: ignore[arg-type]

    scene.after_work = send_more
    scene.run(2)
    assert seen[1] == (len(encode("ECHO", "1")), False)
    assert waiting.read() == b"$1\r\n1\r\n$1\r\n2\r\n"


def test_a_command_that_serves_other_clients_serves_the_run_queue(scene: Scene) -> None:
    """A busy script does that. The line may hold the request that ends it."""
    scene.client(*slow("a", 1))
    busy, waiting = scene.client(*slow("b", 1)), scene.client(("DBSIZE",))
    heard: list[bytes] = []

    def pump() -> None:
        if scene.done[-1] == b"b0":
            scene.server.reactor.pump(busy.session)
            heard.append(waiting.read())

    scene.after_work = pump
    scene.run(2)
    assert heard == [b":0\r\n"]


def test_every_time_slice_lets_the_node_notice_a_stall(scene: Scene) -> None:
    """The beginning of an event-loop iteration calls ``keep_alive``, so no request of a pipeline runs on the knowledge
    of the first.
    """
    ages_ms: list[int] = []
    scene.after_work = lambda: ages_ms.append(clock.monotonic_ms() - scene.server.event_loop.now_ms)
    scene.client(*slow("a", 4))
    scene.run(4)
    assert ages_ms == [SLOW_MS] * 4


def test_quick_requests_of_many_clients_share_one_iteration(scene: Scene) -> None:
    """So they share one fsync, and one mark of a durable shard."""
    clients = [scene.client(*[("INCR", "n")] * 10) for _ in range(50)]
    scene.run(0)
    assert scene.server.statistics.iterations == 1 and clients[-1].read().endswith(b":500\r\n")


@pytest.mark.parametrize("parts", [1, 100])
def test_large_replies_wait_when_the_time_slice_is_used_up(scene: Scene, still_time: FakeClock, parts: int) -> None:
    value = bytes(100_000 // parts)
    scene.server.keyspace.databases[0].put(b"big", value)
    large, small = scene.bench.connect(), scene.bench.connect()
    time_slices, reactor = scene.server.time_slices, scene.server.reactor
    time_slices.begin(clock.monotonic_ns())
    for client in (large, small):
        client.session.write_scheduled = True
        reactor.output.scheduled.append(client.session)
    scene.server.dispatcher.receive(large.session, encode("GET", "big") * parts)
    scene.server.dispatcher.receive(small.session, encode("PING"))
    still_time.pass_ms(WORK_NS // 1_000_000 + 1)
    reactor.output.flush()
    assert (large.read(), small.read()) == (b"", b"+PONG\r\n")
    time_slices.end(clock.monotonic_ns())
    scene.bench.run()
    assert large.read() == b"$%d\r\n%b\r\n" % (len(value), value) * parts


@pytest.mark.parametrize("command", ["DEL", "KEYS"])
def test_a_replica_serves_its_bus_between_the_commands_of_its_master(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    """Writes such as DEL run in batches, and other commands one by one."""
    applied: list[bytes] = []
    monkeypatch.setattr(MasterStream, "_applied", lambda _stream, pieces: applied.extend(pieces))
    data = b"".join(encode(*request) for request in slow("m", 20, command))
    ours, theirs = socket.socketpair()
    with ours, theirs:
        session = scene.server.sessions.add(ours)
        session.is_master_link = session.write_scheduled = True
        link = ReplicaLink(scene.server, "127.0.0.1", 1)
        link._stream = MasterStream(scene.server, session)
        link._stream._parser.feed(data)
        ahead: list[int] = []
        scene.after_work = lambda: ahead.append(len(scene.done) - b"".join(applied).count(b"*"))
        scene.run(20, link._apply)
    assert scene.longest_silence_ms == SLOW_MS
    assert b"".join(applied) == data and ahead == [1] * 20
