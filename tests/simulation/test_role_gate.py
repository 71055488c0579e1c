"""Routines in which a role change that Redis would not make could lose writes that Redis keeps."""

from __future__ import annotations

import pytest

from checks.fault_matrix.world import BareWorld
from cluster.simulation import convergence
from cluster.simulation.checkers.operator_acts import RESTORE
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR
from cluster.simulation.script import perform

pytestmark = pytest.mark.ci

KEY = tag_of(0).decode()
SNAPSHOT = f"{DIR}/dump.rdb"
NO_PERSISTENCE = "set node3 save ''; send node3 CONFIG SET save ''"


def cluster(**settings: object) -> BareWorld:
    """Return a cluster with save points, whose master node0 and replica node3 have saved the value ``saved``."""
    world = BareWorld(1, **{"cluster_node_timeout": 15_000, "appendonly": False, "save": "3600 1"} | settings)
    perform(world, f"cluster 2 1 1; send node0 SET {KEY} saved; wait 500; send node0 node3 SAVE")
    return world


def outcome(world: BareWorld, steps: str) -> tuple[str, object]:
    """Return the master of the key and its value, once the cluster has converged after the steps."""
    perform(world, f"{steps}; wait 500")
    world.run_while(lambda: convergence.why_not_converged(world))
    master = next(node for node in world.nodes if node.claims(0))
    return str(master), master.command("GET", KEY)


def doctor(world: BareWorld) -> str:
    world.run(1200)  # A safety snapshot gets its verdict after the full sync.
    world.cli.call("doctor", contact(world.nodes[1]))
    return "\n".join(world.cli.lines)


def test_an_early_successor_saves_at_once() -> None:
    world = cluster()
    perform(world, f"send node0 SET {KEY} new; send node0 SAVE; wait 300; kill node0; expect node3 serving 1500")

    steps = f"wait 500; kill node3; start node3; expect node3 serving 4000; send node3 APPEND {KEY} er; start node0"

    assert outcome(world, steps) == ("node3", b"newer")


@pytest.mark.parametrize("behavior", ["hashslot", "redis"])
def test_an_empty_replica_does_not_replace_a_late_master(behavior: str) -> None:
    world = cluster(cluster_node_timeout=1000, failover_behavior=behavior)
    perform(world, f"{NO_PERSISTENCE}; wait 200; stop node3; stop node0; erase node3 data")

    assert outcome(world, "start node3; wait 8000; start node0") == ("node0", b"saved")


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_the_snapshot_of_another_shard_is_no_backup(end: str) -> None:
    world = cluster()
    perform(world, f"send node1 SET {tag_of(6000).decode()} foreign; send node1 SAVE; {end} node0")
    perform(world, "expect node3 serving 1500")
    world.nodes[0].disk.write(SNAPSHOT, world.nodes[1].disk.read(SNAPSHOT))
    world.nodes[0].disk.write(world.nodes[0].record_path, RESTORE)

    assert outcome(world, "start node0") == ("node3", b"saved")


@pytest.mark.parametrize("obstacle", ["wait 1", NO_PERSISTENCE, "fill-disk node3; send node3 BGSAVE"])
@pytest.mark.parametrize("loss", ["wait 1", "erase node0 data"])
def test_a_restarted_master_keeps_its_role_and_data_whatever_its_replica_persists(obstacle: str, loss: str) -> None:
    steps = f"send node0 SET {KEY} unsaved; wait 100; {obstacle}; wait 1200; kill node0; {loss}; start node0"

    assert outcome(cluster(), f"{steps}; expect node0 serving 4000; repair-disk node3") == ("node0", b"unsaved")


def test_a_stopping_successor_does_not_wait_for_the_former_master_that_stops_too() -> None:
    world = cluster()
    former, successor = world.nodes[0], world.nodes[3]
    former.shut_down()
    world.run_until(lambda: former.replication.state.link_up, 1500)
    perform(world, f"freeze node0; send node3 SET {KEY} last")  # As during its final snapshot.

    successor.shut_down()

    world.run_until(lambda: not successor.is_running, 500)
    assert b"last" in (successor.disk.read(SNAPSHOT) or b"")


def test_a_former_master_disconnects_before_its_final_save_and_reconnects_if_that_fails(monkeypatch) -> None:
    """A successor that runs Redis waits for every connected replica when it is stopped."""
    world = cluster()
    former, successor = world.nodes[0], world.nodes[3]
    former.shut_down()
    world.run_until(lambda: former.replication.state.link_up, 1500)
    (first,) = successor.replication.feed.replicas
    monkeypatch.setattr(type(former.server.saving), "save", lambda *_: False)

    world.run(3000)

    (second,) = successor.replication.feed.replicas
    assert second is not first and former.replication.state.link_up


@pytest.mark.parametrize(
    "steps",
    [
        "stop node0; wait 1500; start node0",
        "kill node0; wait 1500; start node0",
        f"send node0 SET {KEY} unsaved; wait 100; kill node0; start node0",
        "fill-disk node0; send node0 BGSAVE; wait 7000; repair-disk node0; send node0 SAVE",
        "tool shutdown at:node0; until nodes exit; start node1 node2 node3; wait 9000; start node0",
    ],
    ids=["shutdown", "crash", "old snapshot", "full disk", "cluster-wide shutdown"],
)
def test_failover_behavior_redis_changes_no_role(steps: str) -> None:
    world = cluster(cluster_node_timeout=3000, failover_behavior="redis")

    assert outcome(world, steps) == ("node0", b"saved")


@pytest.mark.parametrize("behavior", ["default", "hashslot"])
@pytest.mark.parametrize(
    "steps",
    [
        "stop node0; wait 1500",
        "kill node0; wait 1500",
        "tool shutdown at:node0; until nodes exit; start node1 node2 node3; wait 9000",
    ],
    ids=["shutdown", "crash", "cluster-wide shutdown"],
)
def test_only_failover_behavior_hashslot_promotes_a_replica_where_redis_does_not(steps: str, behavior: str) -> None:
    world = cluster(cluster_node_timeout=3000, failover_behavior=behavior)

    perform(world, steps)

    assert world.nodes[3].is_master is (behavior == "hashslot")


def test_doctor_reports_the_writes_that_a_declared_restore_discards_until_their_file_is_deleted() -> None:
    world = cluster()
    former, successor = world.nodes[0], world.nodes[3]
    backup = former.disk.read(SNAPSHOT)
    perform(world, f"send node0 SET {KEY} bad; stop node0; expect node3 serving 1500; send node3 SET {KEY} discarded")
    former.disk.write(SNAPSHOT, backup)
    former.disk.write(former.record_path, RESTORE)

    assert outcome(world, "start node0") == ("node0", b"saved")

    perform(world, "stop node3; start node3; wait 1500")
    (path,) = [path for path in successor.disk.files(DIR) if path.endswith(".txt")]
    assert b"discarded" in (successor.disk.read(path) or b"") and path in doctor(world)
    successor.disk.write(path, None)
    assert path not in doctor(world)
