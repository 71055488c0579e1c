"""Stories of clusters that form themselves from ``cluster-members``."""

from __future__ import annotations

from functools import partial
from unittest import mock

import pytest

from cluster.causes import CLUSTER_STOPPER
from cluster.errors import CommandError
from cluster.hosts import without_colons
from cluster.node.forming import LOOKUPS_MAX
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import DIR, PORT
from cluster.simulation.members.world import MembersWorld
from cluster.simulation.runs import plan_run, run
from cluster.simulation.world import World

LIMIT_MS = 10_000


def machines(masters: int, replicas: int, **settings: int | str) -> MembersWorld:
    world = MembersWorld(1, cluster_replicas=replicas, **settings)
    world.start_cluster(masters, replicas)
    return world


def formed(masters: int, replicas: int, **settings: int | str) -> MembersWorld:
    """Return a cluster with some acknowledged writes."""
    world = machines(masters, replicas, **settings)
    world.heal()
    world.run_until(world.is_whole, 5000)
    world.history.run_clients()
    world.run(500)
    world.check_healed()
    world.history.is_writing = False
    return world


def field(node: SimulatedNode, name: str) -> str:
    lines = node.command("CLUSTER", "INFO").decode().splitlines() if node.has_started else ()
    fields = dict(line.split(":") for line in lines if line.startswith("cluster_members_"))  # As redis-py does.
    return fields.get(f"cluster_members_{name}", "")


def await_reason(node: SimulatedNode, words: str) -> None:
    """Wait until the log and CLUSTER INFO name a cause."""
    node.world.run_until(lambda: any(words in line for line in node.log), LIMIT_MS)
    assert without_colons(words) in field(node, "waits")


def lose_disks(world: MembersWorld, *nodes: SimulatedNode) -> None:
    for node in nodes:
        node.kill()
        world.empty_disk(node)
        node.start()


def test_six_members_form_the_cluster_of_create_in_spite_of_the_delay_for_copies() -> None:
    world = machines(3, 1, repl_diskless_sync_delay=5)
    world.own_settings = {index: {"availability_zone": "abc"[index // 2]} for index in range(6)}

    world.heal()
    world.run_until(world.is_whole, 4000)

    masters = [node.state.myself for node in world.nodes if node.state.myself.is_master]
    assert [(node.config_epoch, node.slot_count) for node in masters] == [(1, 5461), (3, 5462), (5, 5461)]
    assert all(master.replicas[0].ip != world.nodes[2 * zone + 1].ip for zone, master in enumerate(masters))
    assert [field(node, "entry") for node in world.nodes] == [f"node{index}/{PORT}" for index in range(6)]


@pytest.mark.parametrize(
    ("own", "words"),
    [
        ({"cluster_members": "node0:6379 node1:6379 late:6379"}, "waiting for late:6379 (its name has no address"),
        ({"cluster_members": "node0:6379 node1:6379 node2:6379@7"}, "its bus port 7 accepts no connection"),
        ({"cluster_members": "node0:6379 node1:6379 10.0.0.1:6379"}, "both lead to this node"),
        ({"cluster_members": "node1:6379 node2:6379"}, "no entry of cluster-members leads to this node"),
        ({"cluster_replicas": 1}, "3 members with cluster-replicas 1 make no cluster"),
        ({"cluster_replicas": 2}, "has other values of cluster-members or cluster-replicas"),
    ],
)
def test_a_node_names_the_cause_for_which_no_cluster_forms(own: dict[str, int | bool | str], words: str) -> None:
    world = machines(3, 0)
    world.own_settings[0] = own
    if "node2" not in str(own) or "@" in str(own):
        world.settings["cluster_members"] = own.get("cluster_members", world.settings["cluster_members"])

    world.heal()

    await_reason(world.nodes[0], words)
    assert [field(node, "state") for node in world.nodes] == ["empty"] * 3


def test_the_order_of_a_list_is_free_and_config_set_can_mend_it() -> None:
    world = machines(3, 0)
    world.own_settings[1] = {"cluster_members": "node1:6379 node2:6379"}
    world.heal()
    await_reason(world.nodes[0], "node1:6379 has other values")

    world.nodes[1].command("CONFIG", "SET", "cluster-members", "NODE2:6379,node1:6379 node0:6379")

    world.run_until(world.is_whole, LIMIT_MS)
    with pytest.raises(CommandError, match="Only a restart"):
        world.nodes[1].command("CONFIG", "SET", "cluster-members", "")


def test_a_resolver_that_hangs_costs_few_threads_and_does_not_delay_the_stop() -> None:
    world = machines(3, 0)
    world.settings["cluster_members"] = " ".join(f"name{number}:6379" for number in range(40))
    world.network.lookup_ms = 600_000
    node = world.nodes[0]
    node.start()

    world.run(3000)
    assert len(node.process.threads) == 1 + LOOKUPS_MAX
    node.shut_down()

    world.run_until(lambda: not node.is_running, 500)


def test_a_master_without_a_copy_takes_its_slots_again_and_its_former_self_keeps_its_keys() -> None:
    world = formed(3, 0)
    node = world.nodes[1]
    files, writes = node.disk.files(DIR), node.writes()

    lose_disks(world, node)
    world.check_healed(LIMIT_MS)
    world.run(300)
    assert any("All its keys are lost" in line for line in node.log)
    assert node.server.events is not None
    assert any(b'"loss":"incomplete-copy"' in line for line in node.server.events.journal.lines())

    former = world.machines[3]
    former.disk.replace_files(DIR, files)
    former.start()
    await_reason(former, "an empty node has replaced this one")
    assert former.writes() == writes != {}
    assert not former.accepts_queries()
    assert world.is_whole()


def test_a_node_that_was_reset_stays_outside_until_its_directory_is_empty() -> None:
    world = formed(1, 2)
    node = world.nodes[2]
    for other in world.nodes[:2]:
        other.command("CLUSTER", "FORGET", node.node_id)
    world.run(100)
    node.command("CLUSTER", "RESET")
    world.run(200)
    node.kill()
    node.start()

    await_reason(node, "this node was reset")
    assert len(node.state.nodes) == 1

    lose_disks(world, node)
    world.check_healed(LIMIT_MS)


@pytest.mark.slow
@pytest.mark.parametrize(("masters", "replicas", "lost"), [(1, 2, (0, 1)), (1, 2, (1, 2)), (3, 1, (0, 1))])
def test_the_loss_of_most_disks_waits_for_a_takeover(masters: int, replicas: int, lost: tuple[int, int]) -> None:
    world = formed(masters, replicas)
    empty = [world.nodes[index] for index in lost]
    ids = {node.node_id for node in empty}
    takers = [node for node in world.nodes if node not in empty and (node.state.myself.master or node).node_id in ids]

    lose_disks(world, *empty)
    await_reason(empty[0], "If their disks cannot return, send CLUSTER FAILOVER TAKEOVER")
    world.run(2000)
    assert [field(node, "state") for node in empty] == ["empty"] * 2
    for node in world.nodes:
        with pytest.raises(CommandError, match=r"CLUSTERDOWN|MOVED"):
            node.command("SET", "key", "value")

    (takers or world.nodes)[0].command("CLUSTER", "FAILOVER", "TAKEOVER")
    world.check_healed(LIMIT_MS)


def test_a_survivor_that_has_forgotten_all_others_takes_new_members() -> None:
    world = formed(1, 2)
    survivor, *lost = world.nodes
    for node in lost:
        node.kill()
    world.run(1000)
    survivor.command("CLUSTER", "FAILOVER", "TAKEOVER")
    world.run(3000)
    for node in lost:
        survivor.command("CLUSTER", "FORGET", node.node_id)
    world.run(200)
    assert field(survivor, "state") == "member"

    lose_disks(world, *lost)

    world.check_healed(LIMIT_MS)
    world.history.check_end()


@pytest.mark.slow
def test_a_node_that_was_removed_in_its_absence_says_so() -> None:
    world = formed(1, 2)
    *others, node = world.nodes
    node.kill()
    for other in others:
        other.command("CLUSTER", "FORGET", node.node_id)

    node.start()
    world.run(7000)

    assert "have removed this node" in field(node, "waits")
    assert [field(other, "waits") for other in others] == ["", ""]


@pytest.mark.parametrize(
    ("files", "with_cluster"), [({"appendfsync": "everysec"}, False), ({"appendonly": "no", "save": "3600 1"}, True)]
)
def test_a_durable_shard_returns_from_a_regular_stop_without_one_disk(
    files: dict[str, str], with_cluster: bool
) -> None:
    world = formed(1, 2, cluster_node_timeout=15_000, **files)
    world.run(200)
    for node in world.nodes:
        if with_cluster:
            node.request([["CLIENT", "SETNAME", CLUSTER_STOPPER], ["SHUTDOWN", "SAVE", "NOW"]], lambda _replies: None)
        else:
            node.shut_down()
    world.run_until(lambda: not any(node.is_running for node in world.nodes), 30_000)
    world.empty_disk(next(node for node in world.nodes if node.state.myself.is_master))

    world.heal()

    world.run_until(world.is_whole, 5000)
    world.history.check_end()


@pytest.mark.slow
def test_a_cluster_made_by_hand_gets_the_list_node_by_node_and_then_heals() -> None:
    world = machines(3, 1)
    members = world.settings.pop("cluster_members")
    world.heal()
    world.run(200)
    with mock.patch.object(world, "is_healed", partial(World.is_healed, world)):
        world.create_cluster(3, 1)

    world.settings["cluster_members"] = members
    for node in world.nodes:
        node.kill()
        node.start()
        world.run(300)
    world.check_healed(LIMIT_MS)
    world.run(1000)
    lose_disks(world, world.nodes[0])

    world.check_healed(LIMIT_MS)


def test_in_a_list_of_addresses_an_empty_node_finds_its_former_self_after_a_swap() -> None:
    world = machines(1, 2)
    world.settings["cluster_members"] = " ".join(f"{node.ip}:{PORT}" for node in world.nodes)
    world.heal()
    world.run_until(world.is_whole, LIMIT_MS)
    one, other = world.nodes[:2]
    one.cut_power()
    other.cut_power()

    world.empty_disk(one)
    world.move({one: other.ip, other: one.ip}, 0)
    world.heal()

    world.check_healed(LIMIT_MS)


@pytest.mark.slow
def test_an_empty_node_at_the_outdated_address_of_a_silent_member_does_not_replace_it() -> None:
    world = formed(3, 1)
    moved, emptied = [node for node in world.nodes if node.state.myself.is_replica][:2]
    moved.kill()
    emptied.kill()
    world.empty_disk(emptied)
    with mock.patch.object(world, "publish"):
        world.move({emptied: moved.ip, moved: world.new_address()}, 0)

    emptied.start()
    world.run(5000)

    assert (field(emptied, "state"), field(emptied, "entry")) == ("empty", f"{moved.name}/{PORT}")
    world.publish(moved, 0)
    world.publish(emptied, 0)
    world.heal()
    world.check_healed(LIMIT_MS)


@pytest.mark.slow
def test_an_empty_node_joins_neither_of_two_clusters_in_its_list() -> None:
    world = machines(1, 2)
    world.list_machines(6)
    for index in range(6):
        first = index // 3 * 3
        world.own_settings[index] = {"cluster_members": " ".join(f"node{first + step}:{PORT}" for step in range(3))}
    with mock.patch.object(world.checker, "note_working_masters"):  # Two clusters are meant here.
        world.heal()
        world.run_until(lambda: all(field(node, "state") == "member" for node in world.nodes), LIMIT_MS)
        world.own_settings.clear()
        for node in world.nodes:
            node.command("CONFIG", "SET", "cluster-members", str(world.settings["cluster_members"]))

        lose_disks(world, world.nodes[1])

        await_reason(world.nodes[1], "are in different clusters")
        await_reason(world.nodes[0], "is in another cluster")
        assert [len(node.state.nodes) for node in world.nodes] == [3, 1, 3, 3, 3, 3]


@pytest.mark.slow
def test_a_replica_that_restarts_without_the_address_of_its_emptied_master_is_elected() -> None:
    world = formed(3, 1, cluster_node_timeout=15_000)
    replica, other = [node for node in world.nodes if node.state.myself.is_replica][:2]
    other.kill()  # This delays the election.
    former = replica.state.myself.master
    assert former is not None
    lose_disks(world, *(node for node in world.nodes if node.node_id == former.node_id))
    world.run_until(lambda: "noaddr" in replica.synced_nodes_conf(), LIMIT_MS)
    assert replica.state.myself.is_replica

    replica.kill()
    world.heal()

    world.check_healed(LIMIT_MS)
    world.history.check_end()


def test_a_node_with_keys_is_not_taken_into_a_cluster() -> None:
    world = formed(3, 0)
    node = world.nodes[1]
    writes = node.writes()
    node.kill()
    node.disk.write(f"{DIR}/nodes.conf", None)
    node.start()

    await_reason(node, "this node has keys or slots")
    assert (node.writes(), len(node.state.nodes)) == (writes, 1)


@pytest.mark.slow
def test_new_members_form_a_shard_while_the_others_have_the_shorter_list() -> None:
    world = formed(3, 1)
    world.list_machines(7)
    world.nodes[6].start()
    await_reason(world.nodes[6], "a new shard needs 2 new members, and the list has 1")

    world.list_machines(8)
    world.nodes[6].command("CONFIG", "SET", "cluster-members", str(world.settings["cluster_members"]))
    world.nodes[7].start()

    world.check_healed(LIMIT_MS)
    assert [node.state.myself.slot_count for node in world.nodes[6:]] == [0, 0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scenario", "seed"), [("founding", 90), ("founding", 132), ("founding", 20976), ("healing", 1), ("in-time", 1)]
)
def test_a_cluster_forms_among_faults(scenario: str, seed: int) -> None:
    run(plan_run(f"members-{scenario}", seed))
