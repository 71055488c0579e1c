"""Settings and users that a node's next start or its successor lacks: ``shutdown`` and ``hand-over`` refuse."""

from __future__ import annotations

import io
import shlex
from pathlib import Path

import pytest

from cluster.admin.address import Address
from cluster.admin.errors import Refused
from cluster.admin.membership.shutdown_plan import Report, cautions, unsaved_changes
from tests.support.clusters import ClusterFixture
from tests.support.loading import tool
from tests.support.servers import OurNode
from tests.support.waiting import eventually

USER = ("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")


def unsaved(node: OurNode) -> tuple[str, str]:
    info = node.info("unsaved")
    return str(info["unsaved_directives"]), str(info["unsaved_users"])


@pytest.mark.slow
def test_a_node_tells_the_changes_that_its_files_lack(tmp_path: Path) -> None:
    (users := tmp_path / "users.acl").write_text("")
    with OurNode(aclfile=str(users)) as node:
        assert unsaved(node) == ("", "0")
        node.call("CONFIG", "SET", "maxmemory-samples", 7, "hz", 20)
        node.call("CONFIG", "SET", "maxmemory-samples", 5)
        node.call(*USER)
        assert unsaved(node) == ("hz", "1")
        node.call("CONFIG", "REWRITE")
        assert unsaved(node) == ("", "1")
        node.call("ACL", "SAVE")
        assert unsaved(node) == ("", "0")


@pytest.mark.ci
def test_a_stop_is_refused_until_the_start_finds_the_same_files_and_users() -> None:
    with ClusterFixture(1, appendonly="yes") as cluster:
        (node,) = cluster.nodes
        node.call("CONFIG", "SET", "appendonly", "no")
        node.call(*USER)
        with pytest.raises(Refused, match="would undo changes to appendonly and users"):
            tool("shutdown", node.address, "--yes")

        node.call("CONFIG", "REWRITE")
        node.call("SAVE")
        assert "a later crash can load this old snapshot" in tool("shutdown", node.address, "--yes")
        node.wait_exit()
        lines = (node.directory / "redis.conf").read_text()
        assert "appendonly no" in lines and "user app on" in lines


@pytest.mark.ci
def test_a_stop_is_refused_if_only_the_file_has_appendonly() -> None:
    with ClusterFixture(1) as cluster:
        (node,) = cluster.nodes
        with (node.directory / "redis.conf").open("a") as file:
            file.write("\nappendonly yes\n")
        with pytest.raises(Refused, match="would undo changes to appendonly"):
            tool("shutdown", node.address, "--yes")
        node.call("CONFIG", "SET", "appendonly", "yes")
        assert "appendonly" not in unsaved(node)[0]


@pytest.mark.slow
@pytest.mark.parametrize("saves_by_hand", [False, True])
def test_without_persistence_the_snapshot_of_a_stop_counts_until_the_next_write(saves_by_hand: bool) -> None:
    with ClusterFixture(1, save='""') as cluster:
        (node,) = cluster.nodes
        node.call("SET", "k", "old")
        if saves_by_hand:
            node.call("SAVE")
        assert ("a later crash" in tool("shutdown", node.address, "--yes")) == saves_by_hand
        node.wait_exit()
        for _ in range(2):  # A start without a write does not use the snapshot up.
            node.kill9()
            node.start()
            cluster.wait_ok()
            assert node.call("GET", "k") == b"old"
        node.call("DEL", "k")
        eventually(lambda: not (node.directory / "dump.rdb.one-start").exists())
        node.kill9()
        node.start()
        assert node.call("DBSIZE") == saves_by_hand
        assert (node.directory / "dump.rdb.outdated").exists() != saves_by_hand


@pytest.mark.slow
def test_a_hand_over_does_not_pass_what_it_may_not_compare() -> None:
    with ClusterFixture(1, appendonly="yes") as cluster, OurNode(cluster=True) as new:
        new.call("ACL", "SETUSER", "default", "-config", "-acl")
        out = io.StringIO()
        with pytest.raises(Refused, match=r"(?s)appendonly 'no' instead.*may lack users") as refusal:
            tool("hand-over", cluster.nodes[0].address, new.address, "--yes", out=out)
        assert "--acl-user" not in refusal.value.hint
        assert "would undo its changes of users" in str(refusal.value)


@pytest.mark.slow
def test_a_hand_over_is_refused_until_its_advice_has_made_the_nodes_equal() -> None:
    with ClusterFixture(1, appendonly="yes") as cluster, OurNode(cluster=True) as new:
        (old,) = cluster.nodes
        old.call(*USER)
        old.call("ACL", "SETUSER", "reader", "on", "+get")
        new.call("ACL", "SETUSER", "reader", "on", "+ping")
        new.call("FUNCTION", "LOAD", "#!lua name=own\nredis.register_function('f', function() end)")
        with pytest.raises(Refused) as refusal:
            tool("hand-over", old.address, new.address, "--yes")
        for loss in ("appendonly 'no' instead", "lacks the user app", "rules for the user reader", "its library own"):
            assert loss in str(refusal.value)

        new.call("FUNCTION", "FLUSH")
        for command in refusal.value.hint.splitlines()[1:]:
            tool(*shlex.split(command)[1:])
        tool("hand-over", old.address, new.address, "--yes")
        assert new.call("AUTH", "app", "secret") == b"OK"
        assert new.call("CONFIG", "GET", "appendonly")[1] == b"yes"


@pytest.mark.parametrize(("fields", "is_lost"), [({"durable_writes": "yes"}, False), ({}, True)])
def test_shutdown_knows_that_nodes_conf_keeps_durable_writes(fields: dict[str, str], is_lost: bool) -> None:
    report = Report(Address("h", 7000), (), {"unsaved_directives": "durable-writes", **fields})
    assert len(list(unsaved_changes([report]))) == is_lost


@pytest.mark.parametrize(
    ("name", "is_refused"),
    [
        *((name, True) for name in ("protected-mode", "cluster-token", "tls-auth-clients", "masterauth", "save")),
        *((name, False) for name in ("hz", "loglevel", "maxmemory-samples", "metrics-port")),
    ],
)
def test_shutdown_refuses_an_unsaved_protection_and_only_warns_of_tuning(name: str, is_refused: bool) -> None:
    report = Report(Address("h", 7000), (), {"unsaved_directives": name})
    assert len(list(unsaved_changes([report]))) == is_refused
    assert list(cautions([report])) == [f"h:7000 will lose the change of {name}."] * (not is_refused)
