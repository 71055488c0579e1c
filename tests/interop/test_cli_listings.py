"""``slowlog``, ``bigkeys`` and the large clients of ``doctor``, on a cluster of Hashslot and Redis 7.0."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.slots.hashing import key_slot
from tests.support.clusters import ClusterFixture
from tests.support.servers import Server
from tests.support.waiting import eventually
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.real_redis
TAGS = b"{b}", b"{a}"


@pytest.fixture(scope="module")
def masters() -> Iterator[list[Server]]:
    with ClusterFixture(masters=2, replicas=0, kind=["ours", "real"]) as cluster:
        cluster.prevent_failovers()
        yield cluster.nodes


def run(name: str, node: Server, capsys: pytest.CaptureFixture[str], *options: str) -> dict[str, Any]:
    assert main([name, node.address, "--json", *options]) == 0
    return json.loads(capsys.readouterr().out)


def test_bigkeys_merges_hashslot_and_redis(masters: list[Server], capsys: pytest.CaptureFixture[str]) -> None:
    ours, real = masters
    for node, tag in zip(masters, TAGS, strict=True):
        node.call("MSET", *(word for number in range(2000) for word in (tag + b"%d" % number, "small")))
    ours.call("SET", b"{b}\x1b\n\xff", "x" * 3_000_000)
    real.call("RPUSH", "{a}list", *["x" * 1000] * 2000)

    keys = run("bigkeys", ours, capsys, "--count=2")["keys"]

    assert [(key["key"], key["type"], key["slot"], key["node"]) for key in keys] == [
        (r"{b}\x1b\x0a\xff", "string", key_slot(b"b"), ours.address),
        ("{a}list", "list", key_slot(b"a"), real.address),
    ]


def test_slowlog_merges_hashslot_and_redis(masters: list[Server], capsys: pytest.CaptureFixture[str]) -> None:
    for node, tag in zip(masters, TAGS, strict=True):
        node.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
        with node.client(client_name="worker") as client:
            client.get(tag + b"\x1b")

    entries = run("slowlog", masters[0], capsys, "--count=1000")["entries"]

    assert entries == sorted(entries, key=lambda entry: -entry["duration_us"])
    assert {(one["node"], one["client_name"], *one["command"]) for one in entries if one["command"][0] == "GET"} == {
        (masters[0].address, "worker", "GET", r"{b}\x1b"),
        (masters[1].address, "worker", "GET", r"{a}\x1b"),
    }


@pytest.mark.parametrize("index", [0, 1], ids=["ours", "real"])
def test_doctor_names_a_client_that_reads_no_replies(
    masters: list[Server], capsys: pytest.CaptureFixture[str], index: int
) -> None:
    node, key = masters[index], TAGS[index] + b"report"
    node.call("SET", key, "x" * 1_000_000)
    with node.raw() as slow:
        slow.sendall(b"CLIENT SETNAME report-job\r\n" + b"GET %b\r\n" % key * 40)
        eventually(lambda: int(node.info("memory")["mem_clients_normal"]) > 20_000_000)

        findings = run("doctor", node, capsys)["findings"]

    assert [one["nodes"] for one in findings if "the client report-job" in one["text"]] == [[node.address]]
