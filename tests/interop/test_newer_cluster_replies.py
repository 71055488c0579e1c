"""One cluster node of Redis 8 or Valkey 9, and one of ours in that compatibility mode: the same requests, the same
replies.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

from cluster.slots.hash_tags import tag_of_slot
from tests.support.clusters import SLOTS, key_slot
from tests.support.servers import NEWER_KINDS, Kind, OurNode, Server, make_server
from tests.support.waiting import eventually
from tests.support.wire import encode

pytestmark = pytest.mark.newer_servers

ME, OTHER, SHARD = "a" * 40, "b" * 40, "c" * 40
NODES_CONF = f"""\
{ME} 127.0.0.1:1@2,,tls-port=0,shard-id={SHARD} myself,master - 0 0 1 connected 0-16383
{OTHER} 127.0.0.1:3@4,,tls-port=0,nodename=other,shard-id={"d" * 40} master - 0 0 0 disconnected
vars currentEpoch 1 lastVoteEpoch 0
"""
FOR_BOTH = f"""
    CLUSTER MYSHARDID; CLUSTER MEET x x; CLUSTER MEET x 1 x; CLUSTER MEET x 0; CLUSTER MEET x 60000; CLUSTER MEET x 1
    CLUSTER FAILOVER FORCE FORCE; CLUSTER FAILOVER x; CLUSTER REPLICATE NO ONE; CLUSTER REPLICATE NO x
    SELECT 9; SET k 1; MOVE k 0; MOVE k 9; MOVE k x; COPY k {{k}}2 DB 9; SWAPDB 0 0
    RPUSH {{k}}l 1 2; SET {{k}}1 5; SORT {{k}}l BY {{k}}* GET # GET {{k}}*; SORT {{k}}l BY *; SORT {{k}}l GET {{x}}*
    SORT {{k}}l GET k; SORT {{k}}l GET {{}}{{k}}*; CLUSTER SETSLOT 1 MIGRATING {ME}; CLUSTER SETSLOT 1 STABLE
    CLUSTER SETSLOT 1 STABLE TIMEOUT 5; CLUSTER SETSLOT 1 STABLE TIMEOUT; CLUSTER SETSLOT 1 STABLE TIMEOUT -1
    CLUSTER SETSLOT 1 STABLE TIMEOUT x; CLUSTER SETSLOT 1 STABLE x; CLUSTER SETSLOT 1 NODE
    CONFIG SET cluster-announce-human-nodename a#b; CONFIG SET cluster-announce-client-ipv4 x
    CONFIG SET cluster-announce-client-ipv4 10.1.1.1 cluster-announce-client-port 9 availability-zone z
    CONFIG SET cluster-announce-port 8 cluster-announce-bus-port 7
    CLUSTER FORGET {OTHER}; CLUSTER FORGET {OTHER}; CLUSTER FORGET {SHARD}; CLUSTER SLOTS; CLUSTER SHARDS; CLUSTER NODES
"""
FOR_VALKEY = f"""
    SET k 0; COPY k k DB 1; SET {{k}}2 x; MOVE {{k}}2 2; SELECT 2; CLUSTER GETKEYSINSLOT 7629 9; SELECT 3
    CLUSTER COUNTKEYSINSLOT 7629; CLUSTER SETSLOT 7629 NODE {OTHER}; CLUSTER SETSLOT 7629 MIGRATING {OTHER}; GET k
    MULTI; SELECT 1; GET k; EXEC; MULTI; GET k; SELECT 3; GET k; EXEC; MOVE k 3; COPY k k DB 3
    CLUSTER SETSLOT 7629 STABLE
    CLUSTER SLOT-STATS SLOTSRANGE 7628 7630; CLUSTER SLOT-STATS SLOTSRANGE 2 1; CLUSTER SLOT-STATS SLOTSRANGE 1
    CLUSTER SLOT-STATS ORDERBY KEY-COUNT LIMIT 3; CLUSTER SLOT-STATS ORDERBY key-count ASC LIMIT 2
    CLUSTER SLOT-STATS ORDERBY cpu-usec; CLUSTER SLOT-STATS ORDERBY key-count LIMIT 0
    CLUSTER SLOT-STATS ORDERBY key-count ASC DESC; CLUSTER SLOT-STATS ORDERBY key-count LIMIT
    CLUSTERSCAN 0; CLUSTERSCAN 1; CLUSTERSCAN 0 SLOT 0 MATCH k; CLUSTERSCAN 0-{{k}}-0 SLOT 7629; CLUSTERSCAN 0-{{k}}-x
    CLUSTERSCAN 0-{{k}}-0 SLOT 1; CLUSTERSCAN x-{{k}}-7 MATCH k TYPE string; CLUSTERSCAN 0-{{k}}-0 MATCH k TYPE set
    CLUSTERSCAN 0-{{k}}-0 MATCH {{b}}*; CLUSTERSCAN 0 TYPE x; CLUSTERSCAN 0 COUNT 0; CLUSTERSCAN 0 SLOT 1 SLOT 1
    CLUSTERSCAN 0 NOVALUES; CLUSTER FLUSHSLOT x; CLUSTER FLUSHSLOT 1 x; CLUSTER FLUSHSLOT 1 SYNC x
    SELECT 0; FLUSHDB; CLUSTER RESET; CLUSTER FLUSHSLOT 7629 ASYNC; CLUSTER SLOT-STATS SLOTSRANGE 7629 7629
"""


@contextmanager
def pair(compat_mode: Kind, **directives: Any) -> Iterator[tuple[Server, Server]]:
    directives |= {"cluster": True, "cluster_node_timeout": 600_000}
    servers = make_server(compat_mode, **directives), OurNode(compatible_with=compat_mode, **directives)
    with ExitStack() as stack:
        for server in servers:
            (server.directory / "nodes.conf").write_text(NODES_CONF)
            stack.enter_context(server)
        eventually(lambda: all(server.cluster_info()["cluster_state"] == "ok" for server in servers))
        yield servers


def replies(server: Server, script: str) -> list[str]:
    requests = [request.split() for request in script.strip().replace("\n", ";").split(";")]
    with server.raw() as connection:
        return [f"{' '.join(request)}: {connection.ask(*request)!r}" for request in requests]


def info_fields(server: Server) -> list[str]:
    """Return the names in CLUSTER INFO, without the counters of each type of message.

    A server also counts messages for a connection that is refused a moment later, so these counters appear by chance.
    """
    return [name for name in server.cluster_info() if not re.fullmatch(r"cluster_stats_messages_[^_]+_sent", name)]


@pytest.mark.parametrize("compat_mode", NEWER_KINDS)
def test_replies_and_nodes_conf(compat_mode: Kind) -> None:
    with pair(compat_mode) as (real, ours):
        assert replies(ours, FOR_BOTH) == replies(real, FOR_BOTH)
        assert info_fields(ours) == info_fields(real)

        ours.call("CLUSTER", "SAVECONFIG")
        real.stop()
        (real.directory / "nodes.conf").write_bytes((ours.directory / "nodes.conf").read_bytes())
        assert real.start().call("CLUSTER", "MYSHARDID") == SHARD.encode()


def test_databases_and_commands_of_valkey() -> None:
    with pair("valkey-9.1", cluster_databases=4) as (real, ours):
        assert replies(ours, FOR_VALKEY) == replies(real, FOR_VALKEY)

        found = []
        for server in (real, ours):
            replies(server, "CONFIG SET cluster-slot-stats-enabled yes; SET k value; GET k; PING; SETBIT k 8000000 1")
            ((slot, metrics),) = server.call("CLUSTER", "SLOT-STATS", "ORDERBY", "cpu-usec", "LIMIT", 1)
            assert metrics.pop(3) > 0
            found.append((slot, metrics))
        assert found[0] == found[1]


def test_slots_count_blocked_clients_messages_and_scripts() -> None:
    with pair("valkey-9.1", cluster_slot_stats_enabled="yes") as servers:
        found = []
        for server in servers:
            with server.raw() as blocked, server.raw() as subscriber:
                blocked.sendall(encode("BLPOP", "k", 0))
                subscriber.call("SSUBSCRIBE", "k")
                eventually(lambda server=server: int(server.info()["blocked_clients"]) == 1)  # type: ignore[misc]
                replies(server, "RPUSH k value; SPUBLISH k text")
                assert blocked.reply() == [b"k", b"value"]
            ((_, metrics),) = server.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 7629, 7629)
            server.call("EVAL", "#!lua\nreturn redis.call('GET', 'k')", 0)
            ((_, with_script),) = server.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 7629, 7629)
            found.append(metrics[4:] + with_script[4:6])
        assert found[0] == found[1]


def test_every_slot_has_a_tag() -> None:
    assert [key_slot(tag_of_slot(slot)) for slot in range(SLOTS)] == list(range(SLOTS))
