"""HOTKEYS beside Redis 8.8, and ``redis-cluster-cli hotkeys`` on a cluster of both servers."""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from typing import Any

import pytest
from redis.commands.core import HotkeysMetricsTypes

from cluster.admin import cli_context
from cluster.admin.cli_context import Context
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.differential.pair import RawReplies
from tests.support.servers import Server, make_server
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.newer_servers

START = ("HOTKEYS", "START", "METRICS", 1, "NET")
_METRICS = "; 1; 0 a; x a; 3 CPU NET CPU; 2 CPU; 2 CPU cpu; 2 net net; 1 x; 2 x x; 2 CPU x; 1 cpu; 2 NET CPU"
_OPTIONS = """x; COUNT; COUNT 0; COUNT 65; COUNT x; COUNT 1 count 64; DURATION 0; DURATION 1000001; DURATION 1000000
SAMPLE 0; SAMPLE 2147483647; SAMPLE 2147483648; SLOTS; SLOTS 0; SLOTS x 1; SLOTS 16385 1; SLOTS 2 1; SLOTS 1 x
SLOTS 1 16384; SLOTS 2 1 1; SLOTS 1 150; SLOTS 1 1 SLOTS 1 2; SLOTS 4 9 3 1 2; SLOTS 1 1 SAMPLE 2"""
_REQUESTS = f"""HOTKEYS; HOTKEYS x; HOTKEYS GET x; HOTKEYS START; HOTKEYS START a b c; INFO hotkeys
HOTKEYS START METRICS 1 NET COUNT 5; HOTKEYS START; HOTKEYS RESET; SET a 1; MSET b 1 c 22 b 3; LPUSH a 1; GET; PING
SPUBLISH channel x; EVAL return(redis.call('get','c')) 1 d; EVAL x -1; EVAL x 5 a; BLPOP l 0.001; HOTKEYS GET
SET large {"x" * 200_000}; GET large; SELECT 1; GET a; SELECT 0; HOTKEYS STOP; GET a; HOTKEYS GET; HOTKEYS RESET
COMMAND INFO hotkeys|start hotkeys|stop hotkeys|get hotkeys|reset hotkeys|help"""


def split(text: str) -> list[str]:
    return re.split("[;\n]", text)


@pytest.mark.parametrize("is_cluster", [False, True])
def test_replies_are_equal_apart_from_times(is_cluster: bool) -> None:
    requests = ["CLUSTER ADDSLOTSRANGE 0 100 200 200"] if is_cluster else split(_REQUESTS)
    for words in (*split(_METRICS), *(f"2 CPU NET {options}" for options in split(_OPTIONS))):
        requests += [f"HOTKEYS START METRICS {words}", "HOTKEYS GET", "HOTKEYS STOP", "HOTKEYS RESET"]
    with (
        make_server("ours", cluster=is_cluster) as ours,
        make_server("redis-8.8", cluster=is_cluster) as real,
        closing(RawReplies(ours.port)) as left,
        closing(RawReplies(real.port)) as right,
    ):
        for protocol in (b"2", b"3"):
            for side in (left, right):
                side.ask(b"HELLO", protocol)
            for request in requests:
                replies = [side.ask(*request.encode().split()) for side in (left, right)]
                actual, expected = (re.sub(rb"(-[um]s\r\n:)\d+", rb"\1", reply) for reply in replies)
                assert actual == expected, request


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterFixture]:
    with ClusterFixture(masters=2, replicas=0, kind=["ours", "redis-8.8"]) as cluster:
        yield cluster.prevent_failovers()


@pytest.fixture
def masters(cluster: ClusterFixture) -> Iterator[list[Server]]:
    """Our node, which serves the keys b and c, and Redis, which serves a and d."""
    yield cluster.running
    for node in cluster.running:
        node.call("HOTKEYS", "STOP")
        node.call("HOTKEYS", "RESET")


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_tracks_selected_slots(masters: list[Server], protocol: int) -> None:
    for node, (selected, other) in zip(masters, [(b"b", b"c"), (b"a", b"d")], strict=True):
        with node.client(protocol=protocol) as client:
            client.hotkeys_start(list(HotkeysMetricsTypes), count=3, duration=600, slots=[key_slot(selected)])
            client.strlen(selected)
            client.strlen(other)
            assert client.info()["hotkeys-tracking-active"] == 1
            client.hotkeys_stop()
            reply: Any = client.hotkeys_get()
        assert reply[0][b"by-net-bytes"] == [selected, 27]
        assert reply[0][b"net-bytes-all-commands-selected-slots"] == 27
        assert reply[0][b"net-bytes-all-commands-all-slots"] == 54


Run = Callable[..., tuple[int, dict[str, Any], str]]


@pytest.fixture
def run(masters: list[Server], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Provide the CLI, which calls ``meanwhile`` instead of sleeping. It returns the status, the JSON and the text."""

    def run_cli(*options: str, meanwhile: Callable[[], object] = lambda: None) -> tuple[int, dict[str, Any], str]:
        monkeypatch.setattr(cli_context, "Context", partial(Context, sleep_s=lambda _: meanwhile()))
        status = main(["hotkeys", address(masters[0]), "--json", "--duration=600", *options])
        out, err = capsys.readouterr()
        return status, json.loads(out), err

    return run_cli


def address(node: Server) -> str:
    return f"127.0.0.1:{node.port}"


def test_the_cli_merges_the_masters(masters: list[Server], run: Run) -> None:
    ours, real = masters

    def load() -> None:
        ours.call("GET", "x" * 20_000 + "{c}")
        real.call("GET", b"{a}\x1b[2J\n\xff")
        ours.call("GET", "123")
        real.call("GET", "a")

    status, document, text = run("--by=net", "--count=3", meanwhile=load)

    assert status == 0
    assert [(key["key"][:20], key["slot"], key["node"]) for key in document["keys"]] == [
        ("x" * 20, key_slot(b"c"), address(ours)),
        (r"{a}\x1b[2J\x0a\xff", key_slot(b"a"), address(real)),
        ("123", key_slot(b"123"), address(ours)),
    ]
    assert text.split()[-4:] == ["27", str(key_slot(b"123")), address(ours), "123"]
    assert [node.call("HOTKEYS", "GET") for node in masters] == [None, None]


def test_the_cli_preserves_another_tracking(masters: list[Server], run: Run) -> None:
    ours, real = masters
    real.call(*START)
    status, document, _ = run("--replace", meanwhile=lambda: ours.call("GET", "b"))
    assert (status, [each["name"] for each in document["left_out"]]) == (1, [address(real)])
    assert [key["key"] for key in document["keys"]] == ["b"]
    assert real.call("HOTKEYS", "STOP") is not None

    stopped = real.call("HOTKEYS", "GET")
    assert run()[0] == 1
    assert real.call("HOTKEYS", "GET")[0][:12] == stopped[0][:12]
    assert run("--replace")[0] == 0


def test_the_cli_preserves_a_tracking_that_replaced_its_own(masters: list[Server], run: Run) -> None:
    def replace() -> None:
        masters[0].call("HOTKEYS", "STOP")
        masters[0].call("BLPOP", "b", "0.002")  # Start times are in milliseconds.
        masters[0].call(*START)

    assert run(meanwhile=replace)[0] == 1
    assert masters[0].call("HOTKEYS", "STOP") is not None


def test_the_cli_cleans_up_at_ctrl_c(masters: list[Server], run: Run) -> None:
    status, document, _ = run(meanwhile=lambda: signal.default_int_handler(signal.SIGINT, None))

    assert (status, document["error"]) == (1, "Interrupted.")
    assert [node.call("HOTKEYS", "GET") for node in masters] == [None, None]


def test_the_cli_says_why_a_node_lacks_the_command(capsys: pytest.CaptureFixture[str]) -> None:
    with make_server("ours", cluster=True, strict_compatibility="yes") as node:
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        assert main(["hotkeys", address(node), "--json"]) == 1

    assert "strict-compatibility" in json.loads(capsys.readouterr().out)["left_out"][0]["reason"]
