"""Files and addresses from another time, or of another node, do not decide what a start serves or advises."""

from __future__ import annotations

import socket

import pytest

from cluster.simulation.machines.node import DIR, NODES_CONF
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.replication import in_sync
from tests.support.servers import OurNode
from tests.support.simulated_restarts import SNAPSHOTS
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import encode

pytestmark = pytest.mark.slow
LIBRARY = "#!lua name=old\nredis.register_function('f', function() return 1 end)"


@pytest.mark.ci
def test_old_nodes_conf_deletes_no_refilled_key_of_a_slot_that_has_returned() -> None:
    world = World(1, cluster_node_timeout=15_000, failover_behavior="default", **SNAPSHOTS)
    perform(world, "cluster 2 1 1")
    master, other, slot = world.nodes[0], world.nodes[1], key_slot(b"b")
    master.command("SET", "b", "old")
    master.command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", other.node_id)
    perform(world, "wait 3000; send node0 SAVE; copy-folder node0")
    other.command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", master.node_id)
    perform(world, "wait 3000; send node0 SET b new; wait 200; kill node0; put-back node0")
    assert master.disk.read(f"{DIR}/dump.rdb") and master.disk.read(NODES_CONF)

    perform(world, "start node0; wait 3000")

    assert master.server.data.refill.source
    perform(world, "tool fix at:node1; wait 3000")
    assert [node.command("GET", "b") for node in (master, other) if node.serves(slot)] == [b"new"]


def test_node_without_nodes_conf_drops_the_shared_indexes_and_functions_but_keeps_its_users() -> None:
    with OurNode(cluster=True, save='""', cluster_share_users="yes", cluster_share_functions="yes") as node:
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: node.cluster_info()["cluster_state"] == "ok")
        node.call("FT.CREATE", "people", "SCHEMA", "name", "TEXT")
        node.call("FUNCTION", "LOAD", LIBRARY)
        node.call("ACL", "SETUSER", "app", "on")
        eventually(lambda: len(list(node.directory.glob("nodes.conf.[ifu][ns]*s"))) >= 2)
        node.stop()
        (node.directory / "nodes.conf").unlink()

        node.start()

        assert node.call("FT._LIST") == node.call("FUNCTION", "LIST") == []
        assert b"app" in node.call("ACL", "USERS")


def test_snapshot_of_a_full_sync_is_removed_from_a_shared_directory() -> None:
    with ClusterFixture(masters=1, replicas=1) as cluster:
        master, replica = cluster.nodes
        master.call("SET", "key", "x")
        replica.stop()
        replica.directives |= {"dir": str(master.directory), "save": '""'}
        replica.directives["cluster-config-file"] = str(replica.directory / "nodes.conf")
        master.call("CONFIG", "SET", "save", "")

        replica.start()
        in_sync(master, replica)

        assert not (master.directory / "dump.rdb").exists()


def test_command_that_undoes_a_refill_names_the_bound_address() -> None:
    world = World(1, **SNAPSHOTS)
    perform(world, "cluster 1")
    node = world.nodes[0]
    node.kill()
    node.directives["bind"] = node.ip
    perform(world, "start node0; wait 100")

    assert node.ip in node.inside(lambda: node.server.data.erase_guard.files.restore_command("", is_empty=True))


def test_password_is_not_sent_to_another_program_at_the_address_of_a_former_replica() -> None:
    with OurNode(password="secret") as master, OurNode(password="secret", replicaof=f"127.0.0.1 {master.port}") as old:
        master.call("SET", "key", "x")
        in_sync(master, old)
        master.kill9()
        master.start()
        assert master.call("GET", "key") == b"x", "a replica that calls gets the login"
        in_sync(master, old)
        old.stop()
        master.stop()

        with socket.create_server(("127.0.0.1", old.port)) as listener:
            listener.settimeout(PATIENCE)
            master.start(wait=False)
            with listener.accept()[0] as connection:
                assert connection.recv(1000) == encode("REPLCONF", "REFILL", "STATUS")
