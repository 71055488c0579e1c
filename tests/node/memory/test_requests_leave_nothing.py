"""Tests that no request leaves memory behind: all commands, valid and invalid, alone and inside others.

The tests look for reference cycles, because reference counts free all other memory, and the collector examines only
few objects. To find other leaks, they send the same requests again and compare the used memory.
"""

from __future__ import annotations

import gc
import tracemalloc
from collections.abc import Iterator
from itertools import islice, pairwise
from pathlib import Path
from random import Random

import pytest

from cluster.store.keyspace.reclaim import RECLAIMER
from tests.support.costs import traced_memory
from tests.support.differential import grammar
from tests.support.differential.vocabulary import Request
from tests.support.sessions import HarnessClient, ServerHarness

pytestmark = pytest.mark.slow

_NOT_ASKED = frozenset(
    b"bgrewriteaof bgsave client|pause debug failover migrate monitor psync replconf replicaof save shutdown slaveof "
    b"script|debug sync".split()
)
"""Commands that end, fork or stop the process, or make a replica of a client. They are sent with invalid arguments."""
_FORKING = ((b"bgrewriteaof",), (b"bgsave",), (b"sync",))
"""Commands that fork without any argument. A server without trio cannot watch the child."""
_SLOW = ((b"pfselftest",),)
_COLLECT_EVERY = 20
_TIMES = 2
_CLEAN: tuple[Request, ...] = ((b"FLUSHALL",), (b"SCRIPT", b"FLUSH"), (b"FUNCTION", b"FLUSH"), (b"SLOWLOG", b"RESET"))


@pytest.fixture(autouse=True)
def _own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture(autouse=True)
def _without_collector(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Turn the garbage collector off, because it would hide the cycles."""
    gc.collect()
    gc.freeze()
    gc.disable()
    monkeypatch.setattr(gc, "unfreeze", lambda: None)  # Each MEMORY PURGE would examine all of pytest's objects.
    yield
    gc.enable()


def _requests(random: Random) -> Iterator[Request]:
    """Yield several requests for each command."""
    writer = grammar.Writer(random)
    for name in grammar.COMMANDS:
        if name in _SLOW:
            continue
        yield (*name, b"invalid") if name in _FORKING else name
        if name[0] not in _NOT_ASKED and b"|".join(name) not in _NOT_ASKED:
            for _ in range(_TIMES):
                yield writer._written(name)


def _wrapped(request: Request) -> Iterator[tuple[Request, ...]]:
    """Yield a request alone, in a pipeline, in a transaction, and in scripts."""
    yield (request,)
    yield (request, (b"PING",), request)
    yield ((b"MULTI",), request, (b"GET", b"{t}l1"), (b"EXEC",))
    for function in (b"call", b"pcall"):
        yield ((b"EVAL", b"return redis.%b(unpack(ARGV))" % function, b"0", *request),)


def _ask(bench: ServerHarness, client: HarnessClient, requests: tuple[Request, ...]) -> HarnessClient:
    """Send requests. Return a client for the next ones: a new one if this client is blocked or disconnected."""
    client.pipeline(*requests)
    session = client.session
    if client.closed or session.blocked is not None or session.subscriptions is not None or session.transaction:
        client.close()
        bench.run()
        bench._clients.remove(client)
        return bench.connect()
    client.pipeline((b"RESET",), (b"SELECT", b"0"))
    return client


def _begin(client: HarnessClient) -> None:
    client.pipeline(*_CLEAN, *grammar.BEGINNING)


def _all(bench: ServerHarness, step: int = 1) -> Iterator[Request]:
    """Send all requests, or every ``step``-th one, in all ways. Yield each. Restore the data from time to time."""
    client = bench.connect()
    for number, request in enumerate(islice(_requests(Random(1)), 0, None, step)):
        if number % 50 == 0:
            client.pipeline(*_CLEAN, *grammar.BEGINNING)
        for requests in _wrapped(request):
            client = _ask(bench, client, requests)
        yield request
    client.pipeline(*_CLEAN)
    client.close()
    bench.run()
    bench._clients.remove(client)


@pytest.mark.usefixtures("exceptions_in_bench")  # Some commands need trio, which does not run here.
def test_no_request_leaves_a_cycle(bench: ServerHarness) -> None:
    bench.connect().ask("EVAL", "return 1", 0)
    gc.collect()  # Some versions of lupa leave cycles when they are imported.
    recent: list[Request] = []
    for request in _all(bench):
        recent.append(request)
        if len(recent) == _COLLECT_EVERY:
            assert not gc.collect(), f"one of {recent}"
            recent.clear()


Story = tuple[str, ...]
"""Requests of several clients in turn: "1 GET k" is one of the client 1, "1 bye" closes its connection."""

_STORIES: dict[str, Story] = {
    "a blocked client is served": ("1 BLPOP l 0", "2 RPUSH l v", "1 PING"),
    "blocked clients leave": ("1 BLPOP l 0", "2 BLMOVE l m LEFT LEFT 0", "3 XREAD BLOCK 0 STREAMS s $", "1 bye"),
    "a blocked client is unblocked": ("1 CLIENT ID", "1 BZPOPMIN z 0", "2 CLIENT UNBLOCK {id} ERROR", "1 PING"),
    "the group that a client waits for goes": (
        "2 XGROUP CREATE s g $ MKSTREAM",
        "1 XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
        "2 DEL s",
    ),
    "a client that waits for replicas leaves": ("1 SET k v", "1 WAIT 1 0", "1 bye"),
    "a subscriber leaves": ("1 SUBSCRIBE c", "2 PUBLISH c m", "3 PSUBSCRIBE *", "2 PUBLISH c m", "1 bye"),
    "a transaction meets a changed key": ("1 WATCH k", "1 MULTI", "1 GET k", "2 SET k v", "1 EXEC"),
    "a transaction is aborted": ("1 MULTI", "1 SET k v", "1 SET", "1 EXEC", "1 MULTI", "1 SET k v", "1 DISCARD"),
    "a client leaves its transaction": ("1 WATCH k", "1 MULTI", "1 SET k v", "1 bye", "2 SET k w"),
    "a client that tracks keys leaves": ("1 HELLO 3", "1 CLIENT TRACKING ON", "1 GET k", "2 SET k v", "1 bye"),
    "a monitor leaves": ("1 MONITOR", "2 SET k v", "1 bye", "2 SET k v"),
    "a client is killed": ("1 CLIENT ID", "1 BLPOP l 0", "2 CLIENT KILL ID {id}"),
    "a client's user is deleted": ("2 ACL SETUSER u on >p ~* +@all", "1 AUTH u p", "1 BLPOP l 0", "2 ACL DELUSER u"),
    "a function library is replaced": ("1 FUNCTION LOAD REPLACE {library}", "1 FCALL f 0", "1 FUNCTION FLUSH"),
    "a protocol error": ("1 SET k v", "1 *x"),
}
_LIBRARY = "#!lua name=l\nredis.register_function('f', function() return redis.call('GET') end)"


def _tell(bench: ServerHarness, story: Story) -> None:
    """Let clients ask what the story says, then disconnect all of them."""
    clients = {number: bench.connect() for number in "123"}
    identity = b""
    for line in story:
        number, *words = line.split()
        client = clients[number]
        if words == ["bye"]:
            client.close()
            bench.run()
        elif words[0].startswith("*"):
            client.send(words[0].encode() + b"\r\n")
        else:
            reply = client.ask(*(word.format(id=identity.decode(), library=_LIBRARY) for word in words))
            if words == ["CLIENT", "ID"]:
                identity = reply.strip(b":\r\n")
    for client in clients.values():
        client.close()
        bench.run()
        bench._clients.remove(client)


@pytest.fixture
def _traced(bench: ServerHarness) -> Iterator[None]:
    with traced_memory():
        yield


def _allocated(bench: ServerHarness) -> int:
    """Return the memory of Lua, and what Python has allocated during the test."""
    assert tracemalloc.is_tracing()
    scripting = bench.server.scripting
    return tracemalloc.get_traced_memory()[0] + scripting.eval_bytes() + scripting.functions.used_bytes()


def _used_after_cleaning(bench: ServerHarness) -> int:
    """Return used memory without data, and without what Lua's own collector has yet to free."""
    client = bench.connect()
    client.pipeline(*_CLEAN)
    client.close()
    bench.run()
    bench._clients.remove(client)
    for engine in (bench.server.scripting.engine, bench.server.scripting.functions.engine):
        engine._runtime.gccollect()
    return _allocated(bench)


def _growth_per_round(used: list[int]) -> int:
    """Return the smallest growth between two measurements, because a leak shows in every round.

    A single jump is no leak. When Python rebuilds a dict that is older than the trace, tracemalloc counts the new table
    but not the release of the old one. An example is the simulator's dict of all sockets of the process.
    """
    return min(after - before for before, after in pairwise(used))


@pytest.mark.parametrize("name", _STORIES)
@pytest.mark.usefixtures("_traced")
def test_clients_that_wait_subscribe_or_leave_keep_nothing(bench: ServerHarness, name: str) -> None:
    for _ in range(3):
        _tell(bench, _STORIES[name])
    gc.collect()
    used = [_used_after_cleaning(bench)]
    for _round in range(2):
        for _ in range(50):
            _tell(bench, _STORIES[name])
        assert not gc.collect()
        used.append(_used_after_cleaning(bench))
    assert _growth_per_round(used) < 50 * 500, used


@pytest.mark.usefixtures("_traced")
def test_the_same_requests_need_no_more_memory_the_next_time(bench: ServerHarness) -> None:
    used: list[int] = []
    asked = 0
    for _ in range(4):
        asked = sum(1 for _request in _all(bench, step=7))
        while RECLAIMER.drain(1_000_000):
            pass
        used.append(_allocated(bench))
    assert asked > 100
    # The slow log and the ACL log need some memory. Each request was sent in five ways.
    assert _growth_per_round(used[1:]) < 5 * 100 * asked, used


@pytest.mark.parametrize("script", ["return redis.call('GET')", "return redis.pcall('GET')", "return redis.sha1hex()"])
@pytest.mark.usefixtures("_traced")
def test_a_script_that_failed_leaves_not_even_its_arguments(bench: ServerHarness, script: str) -> None:
    client = bench.connect()
    client.ask("EVAL", script, 0)
    before = _allocated(bench)
    client.ask("EVAL", script, 0, b"x" * 10_000_000)
    client.ask("EVAL", "return 1", 0)  # Until then, Lua keeps the last ARGV.
    bench.server.scripting.engine._runtime.gccollect()
    assert _allocated(bench) - before < 1_000_000


def test_script_flush_frees_the_scripts(bench: ServerHarness) -> None:
    client = bench.connect()
    client.ask("EVAL", "return 1", 0)
    client.ask("SCRIPT", "FLUSH")
    engine = bench.server.scripting.engine
    before_bytes = engine.used_bytes()
    for number in range(200):
        client.ask("SCRIPT", "LOAD", f"return '{number}{'x' * 5000}'")
    assert engine.used_bytes() > before_bytes + 200_000

    client.ask("SCRIPT", "FLUSH")
    assert engine.used_bytes() < before_bytes + 50_000
