"""The commands for atomic slot migrations: their place in the table, their errors, and the report of a move."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base.compat.table import COMPAT_MODES, VALKEY_9_1
from tests.support.clusters import ClusterFixture
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_each_setting_has_the_commands_with_the_permissions_of_an_administrator(compat_mode: str) -> None:
    with OurNode(cluster=True, compatible_with=compat_mode) as node, node.raw() as client:
        assert node.call("CLUSTER", "GETSLOTMIGRATIONS") == []
        assert b"GETSLOTMIGRATIONS" in node.call("CLUSTER", "HELP")
        assert b"summary" in node.call("COMMAND", "DOCS", "cluster|migrateslots")[1]
        node.call("ACL", "SETUSER", "app", "on", "nopass", "+@all", "-@admin")
        client.call("AUTH", "app", "")
        for words in (("CANCELSLOTMIGRATIONS",), ("MIGRATESLOTS", "SLOTSRANGE", "0"), ("SYNCSLOTS", "ACK")):
            assert str(client.ask("CLUSTER", *words)).startswith("NOPERM")
        client.call("AUTH", "default", "")
        assert (client.ask("ACL", "SETUSER", "app", "+cluster|migrateslots") == b"OK") == (compat_mode == VALKEY_9_1)


def test_a_strict_node_lacks_the_commands_of_another_server() -> None:
    with OurNode(cluster=True, strict_compatibility="yes") as node:
        assert b"GETSLOTMIGRATIONS" not in node.call("CLUSTER", "HELP")
        with pytest.raises(ReplyError, match="unknown subcommand"):
            node.call("CLUSTER", "GETSLOTMIGRATIONS")


def test_a_move_is_refused_or_waits_for_the_end_of_a_pause_and_is_reported() -> None:
    with ClusterFixture(masters=2) as cluster, cluster.nodes[0].raw() as client:
        source, target = cluster.prevent_failovers().nodes
        source_id, target_id = cluster.node_id(source), cluster.node_id(target)
        for words, text in (
            ((16383, 16383, "NODE", target_id), "ERR Slots are not served by this node."),
            ((0, 0, "NODE", source_id), "ERR Target node can not be this node."),
            ((0, 16384, "NODE", target_id), "ERR Invalid or out of range slot"),
            ((0, 0, "NODE"), "ERR syntax error"),
            ((0, 16383), "ERR Requested slots span multiple shards"),
        ):
            assert str(client.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *words)) == text
        source.call("SET", "b", "value")

        source.call("CLIENT", "PAUSE", 100_000, "WRITE")
        client.send("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 3999, 5000, 5000, "NODE", target_id)
        eventually(lambda: b" flags=b " in source.call("CLIENT", "LIST"))
        source.call("CLIENT", "UNPAUSE")
        assert client.reply() == b"OK"

        client.call("HELLO", 3)
        eventually(lambda: client.call("CLUSTER", "GETSLOTMIGRATIONS")[0][b"state"] == b"success")
        (report,) = client.call("CLUSTER", "GETSLOTMIGRATIONS")
        assert report[b"slot_ranges"] == b"0-3999 5000-5000"
        assert (report[b"source_node"].decode(), report[b"target_node"].decode()) == (source_id, target_id)
        assert [report[name] for name in (b"keys_total", b"keys_done", b"remaining_ms", b"attempts")] == [1, 1, 0, 1]
        assert (source.call("DBSIZE"), target.call("GET", "b")) == (0, b"value")


@pytest.mark.ci
def test_migration_fails_until_the_target_has_the_same_library_code() -> None:
    with ClusterFixture(masters=2) as cluster:
        source, target = cluster.prevent_failovers().nodes
        old, new = (f"#!lua name=shop\nredis.register_function('f', function() return {n} end)" for n in (1, 2))
        source.call("FUNCTION", "LOAD", new)
        target.call("FUNCTION", "LOAD", old)
        source.call("SET", "b", "value")
        migrate = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", cluster.node_id(target))

        source.call(*migrate)
        eventually(lambda: b"failed" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        assert "different code in the library 'shop'" in str(source.call("CLUSTER", "GETSLOTMIGRATIONS"))
        assert (source.call("GET", "b"), source.call("FCALL", "f", 1, "b")) == (b"value", 2)

        target.call("FUNCTION", "LOAD", "REPLACE", new)
        source.call(*migrate)
        eventually(lambda: any(b"success" in job for job in source.call("CLUSTER", "GETSLOTMIGRATIONS")))
        assert (target.call("GET", "b"), target.call("FCALL", "f", 1, "b")) == (b"value", 2)


def test_debug_holds_a_move_between_full_caches_and_the_target_gets_a_library() -> None:
    cache: dict[str, Any] = {"maxmemory": "4mb", "maxmemory_policy": "allkeys-lru", "repl_backlog_size": "16kb"}
    with ClusterFixture(masters=2, compatible_with=VALKEY_9_1, enable_debug_command="yes", **cache) as cluster:
        source, target = cluster.prevent_failovers().nodes

        def states(node: Server) -> list[bytes]:
            return [job[job.index(b"state") + 1] for job in node.call("CLUSTER", "GETSLOTMIGRATIONS")]

        for node, version, name in ((target, 2, "shop"), (source, 3, "new")):
            code = f"#!lua name={name}\nredis.register_function('{name}', function() return {version} end)"
            node.call("FUNCTION", "LOAD", code)
        for node, tag, count in ((source, "b", 10), (target, "a", 50)):
            for number in range(count):
                node.call("SETRANGE", f"{{{tag}}}{number}", 100_000, "x")
        assert target.info("stats")["evicted_keys"] != "0"
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        target.call("DEBUG", "SLOTMIGRATION", "PREVENT-FAILOVER", 1)

        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", cluster.node_id(target))
        eventually(lambda: states(source) == [b"waiting-to-pause"])
        source.call("SET", "b", "late")
        eventually(lambda: target.call("CLUSTER", "COUNTKEYSINSLOT", 3300) == 11)
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
        eventually(lambda: states(source) == [b"failover-granted"])
        assert source.info("clients")["paused_reason"] == "slot_migration_in_progress"
        assert states(target) == [b"failover-requested"]
        target.call("DEBUG", "SLOTMIGRATION", "PREVENT-FAILOVER", 0)
        eventually(lambda: states(source) == [b"success"])

        assert [target.call("FCALL", name, 1, "b") for name in ("shop", "new")] == [2, 3]
        source.call("CONFIG", "SET", "cluster-slot-migration-log-max-len", 0)
        assert states(source) == []
