"""The commands for whole moves of slots: their place in the table, their errors, and the report of a move."""

from __future__ import annotations

import pytest

from cluster.dialects.table import DIALECTS, VALKEY_9_1
from tests.support.clusters import ClusterFixture
from tests.support.servers import OurNode
from tests.support.waiting import eventually
from tests.support.wire import ReplyError


@pytest.mark.parametrize("dialect", DIALECTS)
def test_each_setting_has_the_commands_with_the_permissions_of_an_administrator(dialect: str) -> None:
    with OurNode(cluster=True, compatible_with=dialect) as node, node.raw() as client:
        assert node.call("CLUSTER", "GETSLOTMIGRATIONS") == []
        assert b"GETSLOTMIGRATIONS" in node.call("CLUSTER", "HELP")
        assert b"summary" in node.call("COMMAND", "DOCS", "cluster|migrateslots")[1]
        node.call("ACL", "SETUSER", "app", "on", "nopass", "+@all", "-@admin")
        client.call("AUTH", "app", "")
        for words in (("CANCELSLOTMIGRATIONS",), ("MIGRATESLOTS", "SLOTSRANGE", "0"), ("SYNCSLOTS", "ACK")):
            assert str(client.ask("CLUSTER", *words)).startswith("NOPERM")
        client.call("AUTH", "default", "")
        assert (client.ask("ACL", "SETUSER", "app", "+cluster|migrateslots") == b"OK") == (dialect == VALKEY_9_1)


def test_a_strict_node_lacks_the_commands_of_another_server() -> None:
    with OurNode(cluster=True, strict_compatibility="yes") as node:
        assert b"GETSLOTMIGRATIONS" not in node.call("CLUSTER", "HELP")
        with pytest.raises(ReplyError, match="unknown subcommand"):
            node.call("CLUSTER", "GETSLOTMIGRATIONS")


def test_a_move_is_refused_or_waits_for_the_end_of_a_pause_and_is_reported() -> None:
    with ClusterFixture(masters=2) as cluster, cluster.nodes[0].raw() as client:
        source, target = cluster.calm().nodes
        source_id, target_id = cluster.node_id(source), cluster.node_id(target)
        for words, text in (
            ((16383, 16383, "NODE", target_id), "ERR Slots are not served by this node."),
            ((0, 0, "NODE", source_id), "ERR Target node can not be this node."),
            ((0, 16384, "NODE", target_id), "ERR Invalid or out of range slot"),
            ((0, 0, "NODE"), "ERR syntax error"),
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
