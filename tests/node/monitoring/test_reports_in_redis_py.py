"""redis-py's own parsers read every report of a node and of a Sentinel, with all features on, in RESP2 and RESP3."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis
from redis.cluster import parse_cluster_shards, parse_cluster_slots

from tests.support.clusters import ClusterFixture, key_slot
from tests.support.durable import DurableCluster
from tests.support.ports import lease_port
from tests.support.replication import in_sync
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import Server
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

LIBRARY = "#!lua name=shop\nredis.register_function('total', function() return 1 end)"
Reports = dict[str, Callable[[Any], object]]

OF_EVERY_PROCESS: Reports = {
    "INFO": lambda client: client.info("everything")["redis_version"],
    "CLIENT LIST": lambda client: [int(each["id"]) for each in client.client_list()],
    "CLIENT INFO": lambda client: client.client_info()["id"],
    "ROLE": lambda client: client.role(),
    "COMMAND": lambda client: client.command()["ping"],
    "ACL LIST": lambda client: client.acl_list(),
    "ACL USERS": lambda client: client.acl_users(),
    "ACL CAT": lambda client: client.acl_cat(),
    "ACL WHOAMI": lambda client: client.acl_whoami(),
    "ACL GETUSER": lambda client: client.acl_getuser("default")["flags"],
}
OF_A_NODE: Reports = OF_EVERY_PROCESS | {
    "ACL GETUSER with selectors": lambda client: client.acl_getuser("shop")["selectors"],
    "ACL LOG": lambda client: client.acl_log()[0]["client-info"],
    "CONFIG GET": lambda client: client.config_get("*")["appendonly"],
    "MEMORY STATS": lambda client: client.memory_stats()["keys.count"],
    "SLOWLOG GET": lambda client: client.slowlog_get()[0]["command"],
    "LATENCY LATEST": lambda client: isinstance(client.latency_latest(), list),
    "CLIENT TRACKINGINFO": lambda client: client.client_trackinginfo(),
    "MODULE LIST": lambda client: isinstance(client.module_list(), list),
    "FUNCTION LIST": lambda client: client.function_list(),
    "FUNCTION STATS": lambda client: client.function_stats(),
    "LASTSAVE": lambda client: client.lastsave().year,
    "TIME": lambda client: client.time()[0],
    "XINFO STREAM": lambda client: client.xinfo_stream("jobs")["length"],
    "XINFO STREAM FULL": lambda client: client.xinfo_stream("jobs", full=True)["groups"],
    "XINFO GROUPS": lambda client: client.xinfo_groups("jobs")[0]["pending"],
    "XINFO CONSUMERS": lambda client: client.xinfo_consumers("jobs", "workers")[0]["pending"],
    "XPENDING": lambda client: client.xpending("jobs", "workers")["consumers"],
    "FT.INFO": lambda client: client.ft("orders").info(),
}
OF_A_CLUSTER: Reports = {
    "CLUSTER INFO": lambda client: client.cluster("INFO")["cluster_state"],
    "CLUSTER NODES": lambda client: [node["node_id"] for node in client.cluster("NODES").values()],
    "CLUSTER SLOTS": lambda client: parse_cluster_slots(client.cluster("SLOTS"), current_host="127.0.0.1")[0, 16383],
    "CLUSTER SHARDS": lambda client: parse_cluster_shards(client.cluster("SHARDS"))[0],
    "CLUSTER LINKS": lambda client: client.cluster("LINKS"),
}
OF_SENTINELS: Reports = {
    "SENTINEL MASTERS": lambda client: client.sentinel_masters()[NAME]["is_master"],
    "SENTINEL MASTER": lambda client: client.sentinel_master(NAME, return_responses=True)["port"],
    "SENTINEL SLAVES": lambda client: client.sentinel_slaves(NAME)[0]["is_slave"],
    "SENTINEL SENTINELS": lambda client: client.sentinel_sentinels(NAME, return_responses=True)[0]["is_sentinel"],
    "SENTINEL GET-MASTER-ADDR-BY-NAME": lambda client: client.sentinel_get_master_addr_by_name(
        NAME, return_responses=True
    )[1],
}


def unreadable(port: int, reports: Reports) -> list[str]:
    """Return the reports at which redis-py raises, or in which it does not find what they always have."""
    problems = []
    for protocol in (2, 3):
        with redis.Redis("127.0.0.1", port, protocol=protocol, client_name="a=b:c,d") as client:
            if "CLUSTER INFO" in reports:
                client.execute_command("READONLY")
            if loose := client.info("everything").get("__raw__"):
                problems.append(f"INFO in RESP{protocol} has lines without a name: {loose}")
            for name, read in reports.items():
                try:
                    assert read(client), "the report is empty"
                except Exception as failure:
                    problems.append(f"{name} in RESP{protocol}: {failure!r}")
    return problems


def use_all_features(master: Server, nodes: list[Server]) -> None:
    master.call("FUNCTION", "LOAD", LIBRARY)
    master.call("FT.CREATE", "orders", "ON", "JSON", "SCHEMA", "$.state", "AS", "state", "TAG")
    master.call("JSON.SET", "order:1", "$", '{"state": "paid"}')
    master.call("XADD", "jobs", "1-0", "task", "mail")
    master.call("XGROUP", "CREATE", "jobs", "workers", "0")
    master.call("XREADGROUP", "GROUP", "workers", "first", "STREAMS", "jobs", ">")
    for node in nodes:
        if node is not master:
            in_sync(master, node)
        node.call("ACL", "SETUSER", "shop", "on", ">secret", "~order:*", "+@read", "(%W~log:* +set)")
        with node.raw() as connection:
            connection.ask("AUTH", "shop", "wrong")


@contextlib.contextmanager
def cluster_with_all_features(compat_mode: str) -> Iterator[DurableCluster]:
    cluster = DurableCluster(
        create="none",
        cluster_replicas=2,
        compatible_with=compat_mode,
        appendonly="yes",
        cluster_token="a-token-that-is-long-enough-for-the-bus",
        cluster_share_users="yes",
        cluster_share_functions="yes",
        cluster_plain_name=NAME,
        cluster_announce_hostname="localhost",
        slowlog_log_slower_than=0,
        latency_monitor_threshold=1,
    )
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            for directive in ("cluster-plain-port", "metrics-port"):
                lease = lease_port()
                stack.callback(lease.release)
                node.directives[directive] = lease.port
            node.directives["cluster-members"] = " ".join(each.address for each in cluster.nodes)
        stack.enter_context(cluster)
        cluster.wait_in_sync(20)
        use_all_features(cluster.elected(), cluster.nodes)
        yield cluster


@pytest.mark.parametrize("compat_mode", ["redis-7.0", "redis-8.0", "valkey-9.1"])
@pytest.mark.release(except_for=["redis-7.0"])
def test_the_reports_of_a_cluster_and_of_its_plain_ports(compat_mode: str) -> None:
    with cluster_with_all_features(compat_mode) as cluster:
        master = cluster.elected()
        assert {"durable_position", "cluster_token", "cluster_members_state"} <= master.cluster_info().keys()
        for node in cluster.nodes:
            assert unreadable(node.port, OF_A_NODE | OF_A_CLUSTER) == []
        plain_port = int(master.call("CONFIG", "GET", "cluster-plain-port")[1])
        assert unreadable(plain_port, OF_A_NODE | OF_SENTINELS) == []


def test_the_reports_during_a_move_and_with_a_safety_snapshot() -> None:
    reports = OF_EVERY_PROCESS | {name: read for name, read in OF_A_CLUSTER.items() if name != "CLUSTER SLOTS"}
    with ClusterFixture(masters=2, save="3600 1") as cluster:
        source, target = cluster.prevent_failovers().nodes
        target_id = target.call("CLUSTER", "MYID")
        source.call("SET", "b", "only copy")
        target.call("CLUSTER", "SETSLOT", key_slot(b"b"), "NODE", target_id)
        target.call("CLUSTER", "BUMPEPOCH")
        eventually(lambda: "missing" in str(source.info("persistence").get("kept_file0")))
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE", target_id)
        eventually(lambda: target.call("CLUSTER", "GETSLOTMIGRATIONS"))
        target.call("CLUSTER", "SETSLOT", 10, "IMPORTING", source.call("CLUSTER", "MYID"))
        source.call("CLUSTER", "SETSLOT", 10, "MIGRATING", target_id)

        reports["CLUSTER GETSLOTMIGRATIONS"] = lambda client: client.execute_command("CLUSTER GETSLOTMIGRATIONS")
        reports["open slots"] = lambda client: any(node["migrations"] for node in client.cluster("NODES").values())
        assert unreadable(target.port, reports) == []
        reports["kept files"] = lambda client: client.info("persistence")["kept_file0"]["name"]
        assert unreadable(source.port, reports) == []


def test_the_reports_of_sentinels_and_of_their_servers() -> None:
    directives = {"appendonly": "yes", "slowlog_log_slower_than": 0}
    with SentinelGroup(sentinels=["ours", "ours"], nodes=["ours", "ours"], node_directives=directives) as group:
        use_all_features(group.master, group.nodes)
        for node in group.nodes:
            assert unreadable(node.port, OF_A_NODE) == []
        assert unreadable(group.sentinels[0].port, OF_EVERY_PROCESS | OF_SENTINELS) == []
