"""CONFIG SET dir: the files follow, and a start from either directory finds what Redis would find."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.replication.data_files import Provenance
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.story import perform
from cluster.simulation.world import World
from tests.support.servers import OurNode
from tests.support.simulated_clusters import given_cluster
from tests.support.wire import ReplyError

pytestmark = pytest.mark.slow

NEW = "/new"


def given_master(**settings: int | bool | str) -> tuple[World, Node]:
    world = given_cluster(1, 1, enable_protected_configs=True, **settings)
    master = world.nodes[0]
    master.disk.make_directory(NEW)
    master.command("SET", "before", 1)
    world.run(1500)
    return world, master


def names_in(node: Node, directory: str) -> set[str]:
    return {path.removeprefix(directory + "/") for path in node.disk.files(directory)}


def rewrite_aof(node: Node) -> None:
    node.command("BGREWRITEAOF")
    node.world.run_until(lambda: not node.server.aof.rewrites.is_in_progress)


def crash_and_start_alone(node: Node, directory: str) -> None:
    """Restart from a directory, without a replica that could supply the data."""
    node.world.nodes[1].kill()
    node.kill()
    node.directives["dir"] = directory
    node.start()
    node.world.run_until(lambda: not node.is_starting)


def key_count(node: Node) -> int:
    return len(node.server.keyspace.databases[0])


def test_all_files_follow() -> None:
    world, master = given_master(appendonly=True, cluster_share_users=True, cluster_share_functions=True)
    node_id = master.node_id
    master.command("ACL", "SETUSER", "app", "on")
    master.command("SAVE")
    world.run(300)

    master.command("CONFIG", "SET", "dir", NEW)
    master.command("SAVE")
    master.command("CLUSTER", "SAVECONFIG")
    rewrite_aof(master)
    left = master.disk.files(DIR)
    master.command("SET", "after", 1)
    world.run(1500)

    assert master.disk.files(DIR) == left
    assert {name for name in names_in(master, DIR) - names_in(master, NEW) if ".aof.1." not in name} == set()
    crash_and_start_alone(master, NEW)
    assert (master.node_id, key_count(master)) == (node_id, 2)
    assert master.server.acl.find(b"app") is not None
    assert master.server.own_files.loaded.provenance is Provenance.OWN
    assert not master.server.erase_guard.files


@pytest.mark.ci
def test_the_former_directory_gets_all_writes_until_the_aof_is_rewritten() -> None:
    world, master = given_master(appendonly=True)
    node_id = master.node_id

    master.command("CONFIG", "SET", "dir", NEW)
    master.command("CLUSTER", "SAVECONFIG")
    master.command("SET", "after", 1)
    world.run(1500)

    crash_and_start_alone(master, DIR)
    assert (master.node_id, key_count(master)) == (node_id, 2)
    assert master.server.own_files.loaded.provenance is Provenance.OWN


@pytest.mark.ci
def test_a_snapshot_whose_aof_has_stayed_behind_is_no_restored_backup() -> None:
    world, master = given_master(appendonly=True)
    master.command("CONFIG", "SET", "dir", NEW)
    master.command("SAVE")
    master.command("CLUSTER", "SAVECONFIG")
    master.command("SET", "after", 1)
    world.run(2500)

    crash_and_start_alone(master, NEW)

    assert key_count(master) == 1 and not master.server.own_files.loaded.is_deliberate


def test_a_node_that_saves_elsewhere_and_returns_keeps_its_own_files() -> None:
    _, master = given_master(appendonly=False, save="3600 1")
    master.command("SAVE")
    master.command("SET", "after", 1)

    master.command("CONFIG", "SET", "dir", NEW)
    master.command("SAVE")
    master.command("CLUSTER", "DELSLOTS", 0)
    master.world.run(100)
    master.command("CONFIG", "SET", "dir", DIR)

    crash_and_start_alone(master, DIR)
    assert master.state.myself.slot_count == 16383
    assert master.server.own_files.loaded.provenance is Provenance.OWN


@pytest.mark.ci
@pytest.mark.parametrize(
    ("appendonly", "change", "stop"),
    [
        (False, f"dir {NEW}", ""),
        (True, f"dir {NEW}", ""),
        (True, f"dir {NEW}; send node0 BGREWRITEAOF", ""),
        (False, "dbfilename other.rdb", ""),
        (False, "dbfilename other.rdb; send node0 SAVE", "NOSAVE"),
    ],
)
def test_a_start_with_the_former_setting_causes_no_failback(appendonly: bool, change: str, stop: str) -> None:
    world, master = given_master(appendonly=appendonly, save="3600 1")
    successor = world.nodes[1]
    perform(world, f"send node0 SAVE; send node0 SET unsaved 1; send node0 CONFIG SET {change}; wait 500")

    perform(world, f"stop node0 {stop}; expect node1 master 500; send node1 SET after 1; start node0; wait 3000")

    assert successor.is_master and key_count(successor) == key_count(master) == 3
    assert "reason=backup" not in str(master.command("INFO", "persistence"))


@pytest.mark.ci
def test_a_start_from_an_intermediate_directory_causes_no_failback() -> None:
    world, master = given_master(appendonly=False, save="3600 1")
    master.disk.make_directory("/backup")
    perform(world, f"send node0 CONFIG SET dir {NEW}; send node0 SAVE; send node0 CLUSTER SAVECONFIG")
    master.directives["dir"] = NEW
    perform(world, "send node0 CONFIG SET dir /backup; send node0 SET later 1; wait 100")

    perform(world, "stop node0; expect node1 master 500; send node1 SET after 1; start node0; wait 3000")

    assert world.nodes[1].is_master and key_count(master) == 3


@pytest.mark.ci
def test_an_outdated_aof_in_the_present_directory_causes_no_failback() -> None:
    world, master = given_master(appendonly=True)
    master.command("CONFIG", "SET", "dir", NEW)
    rewrite_aof(master)
    perform(world, f"send node0 SET later 1; wait 100; send node0 CONFIG SET dir {DIR}")

    perform(world, "stop node0; expect node1 master 500; send node1 SET after 1; start node0; wait 3000")

    assert world.nodes[1].is_master and key_count(master) == 3


@pytest.mark.parametrize("change", [f"dir {NEW}", "dbfilename other.rdb"])
def test_a_backup_wins_if_the_final_save_was_sent_elsewhere_to_protect_it(change: str) -> None:
    world, master = given_master(appendonly=False, save="3600 1")
    master.command("SAVE")
    backup = master.disk.read(f"{DIR}/dump.rdb")
    perform(world, f"send node0 SET after 1; send node0 SAVE; send node0 CONFIG SET {change}")
    master.disk.write(f"{DIR}/dump.rdb", backup)

    perform(world, "stop node0; expect node1 master 500; start node0; expect node0 master 5000")

    assert key_count(master) == 1


def test_the_lock_of_nodes_conf_follows(tmp_path: Path) -> None:
    settings = {"cluster": True, "enable_protected_configs": "yes"}
    with OurNode(**settings) as one, OurNode(**settings) as other:
        first = one.call("CONFIG", "GET", "dir")[1]
        one.call("CONFIG", "SET", "dir", str(tmp_path))
        one.call("CLUSTER", "SAVECONFIG")

        for directory in (str(tmp_path), first):
            with pytest.raises(ReplyError, match="already used"):
                other.call("CONFIG", "SET", "dir", directory)

        one.call("CONFIG", "SET", "dir", first)
        assert other.call("CONFIG", "SET", "dir", str(tmp_path)) == b"OK"


def test_a_renamed_directory_stays_in_use(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    with OurNode(cluster=True, appendonly="yes", enable_protected_configs="yes", dir=str(old)) as node:
        old.rename(new)

        node.call("CONFIG", "SET", "dir", str(new))
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 99)

        assert "0-99" in (new / "nodes.conf").read_text()
        assert "until BGREWRITEAOF" not in node.log_text()
