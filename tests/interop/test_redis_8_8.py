"""Commands and data of Redis 8.8, compared with that server."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.interop.test_hand_over import hand_over, members
from tests.interop.test_newer_data import all_data, data
from tests.support.differential.pair import RawReplies
from tests.support.every_type import FAR_MS, run
from tests.support.replication import follow, link_is, replication
from tests.support.servers import OurNode, RealRedis, Server, hashslot_cli, make_server
from tests.support.waiting import eventually

pytestmark = pytest.mark.newer_servers

_PARAGRAPHS = Path(__file__).with_name("redis_8_8_requests.txt").read_text().strip().split("\n\n")
_TOPICS = [
    [[word.encode() for word in shlex.split(request)] for request in re.split("[;\n]", text.partition("\n")[2])]
    for text in _PARAGRAPHS
]
_CALM_MS = 20_000
_OPTIONS_BEHIND_FIELDS = [
    ("HSETEX", "h", "FIELDS", 2, "a", 1, "FIELDS", 2, "FNX", "PXAT", FAR_MS),
    ("HPEXPIREAT", "h", FAR_MS + 1, "FIELDS", 1, "a", "GT"),
    ("HSETEX", "h", "FIELDS", 1, "a", 3, "KEEPTTL"),
]


@pytest.fixture(scope="module")
def real() -> Iterator[Server]:
    with make_server("redis-8.8", repl_diskless_sync_delay=0) as server:
        yield server


@pytest.fixture(scope="module", autouse=True)
def old() -> Iterator[Server]:
    """A cluster of one node. It starts before all tests, because a new master serves only after two seconds."""
    with make_server("redis-8.8", cluster=True, cluster_node_timeout=_CALM_MS) as server:
        server.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        yield server


def catch_up(master: Server) -> None:
    with master.raw() as connection:
        connection.call("SET", "mark", 1)
        connection.call("WAIT", 1, 0)


@pytest.mark.real_redis
def test_replies_are_equal_and_redis_7_runs_the_effects(real: Server) -> None:
    with OurNode(repl_diskless_sync_delay=0) as ours, RealRedis() as replica:
        follow(replica, ours)
        with closing(RawReplies(ours.port)) as left, closing(RawReplies(real.port)) as right:
            for protocol, requests in ((protocol, requests) for protocol in (b"2", b"3") for requests in _TOPICS):
                for connection in (left, right):
                    connection.pipeline((b"HELLO", protocol), (b"FLUSHALL",))
                for request in requests:
                    assert left.ask(*request) == right.ask(*request), request
                catch_up(ours)
                real.call("SET", "mark", 1)
                assert data(ours, (0,)) == data(real, (0,)) == data(replica, (0,))
        assert "CRITICAL" not in replica.log_text()


def test_a_replica_follows_under_any_setting_and_names_what_it_cannot_hold(real: Server) -> None:
    real.call("FLUSHALL")
    run(real, all_data())
    with OurNode(compatible_with="valkey-9.1") as ours, real.raw() as writer:
        follow(ours, real)
        assert data(ours) == data(real)
        for requests in (*_TOPICS, _OPTIONS_BEHIND_FIELDS):
            real.call("FLUSHALL")
            for request in requests:
                writer.ask(*request)
            catch_up(real)
            assert data(ours, (0,)) == data(real, (0,))
        real.call("DEBUG", "REPLICATE", "CLUSTER", "SETSLOT", 1, "STABLE")  # It fails here, but changes no data.
        catch_up(real)
        assert "replica_failed_command" not in replication(ours)

        for request in (["MULTI"], ["ARSET", "rows", 0, "x"], ["SET", "k", 1], ["EXEC"]):
            writer.call(*request)
        eventually(lambda: replication(ours).get("replica_failed_command") == "arset")

        ours.call("REPLICAOF", "NO", "ONE")
        with ours.raw() as client:
            assert "not support an array" in str(client.ask("RESTORE", "rows", 0, real.call("DUMP", "rows")))
        ours.call("RESTORE", "copy", 0, real.call("DUMP", "h"))
        ours.call("REPLICAOF", "127.0.0.1", real.port)
        eventually(
            lambda: "an array of Redis 8 in the key 'rows'" in replication(ours).get("replica_failed_snapshot", "")
        )
        real.call("DEL", "rows")
        link_is(ours, "up")
        assert not [field for field in replication(ours) if field.startswith("replica_failed")]


def test_hand_over_refuses_an_array_and_works_without_it(old: Server) -> None:
    with OurNode(cluster=True, cluster_node_timeout=_CALM_MS, compatible_with="redis-8.0") as new:
        eventually(lambda: old.cluster_info()["cluster_state"] == "ok")
        old.call("ARSET", "rows", 0, "x")
        refusal = hashslot_cli("hand-over", "--yes", old.address, new.address)
        assert "rows is an array" in refusal.stderr.replace('"', "")
        assert members([old]) == {old.port}

        old.call("DELEX", "rows")
        old.call("CONFIG", "RESETSTAT")  # Otherwise ARSET would count as a command that clients need.
        run(old, _OPTIONS_BEHIND_FIELDS)
        expected = data(old, (0,))
        hand_over([old], [new])
        assert data(new, (0,)) == expected
