"""A node with ``cluster-members`` has lost its disk, and starts empty to replace its former self."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.gossip.extensions.causes import CLUSTER_STOPPER
from cluster.node.metrics.own import _add_shard
from cluster.node.metrics.page import Page
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR, NODES_CONF, PLAIN_PORT, PORT
from cluster.simulation.script import perform
from cluster.simulation.steps.members import move
from tests.support.simulated_members import (
    LIMIT_MS,
    WHOLE,
    await_reason,
    data_of,
    field,
    formed,
    give_list,
    lose_disks,
    machines,
)


@pytest.mark.ci
def test_a_master_with_an_unmounted_volume_serves_nothing_until_it_starts_with_its_files() -> None:
    world = formed(3, 0)
    node = world.nodes[1]
    perform(world, "stop node1")
    files, data = node.disk.files(DIR), data_of(node)

    perform(world, "erase node1; start node1")
    await_reason(node, "Restart it with its volume")
    perform(world, "wait 3000; stop node1")
    node.disk.replace_files(DIR, files)

    perform(world, f"start node1; {WHOLE}")
    assert data_of(node) == data != {}


@pytest.mark.slow
def test_fix_gives_up_the_keys_of_a_lost_disk_and_lets_its_replacement_join() -> None:
    world = formed(3, 0)
    first, node, _ = world.nodes
    lose_disks(node)
    await_reason(node, "fix --fix-with-unreachable-masters")
    world.run(3000)

    world.cli.call("fix", contact(first), "--fix-with-unreachable-masters", "--yes")
    world.converge(5000)
    world.cli.call("rebalance", contact(first), "--use-empty-masters")

    assert node.state.myself.slot_count > 5000


@pytest.mark.slow
def test_doctor_advises_forget_before_fix_if_an_old_nodes_conf_gives_an_open_slot_to_a_replaced_master() -> None:
    """``fix`` refuses while a node lists the replaced master as an owner."""
    world = formed(3, 0)
    first, node, _ = world.nodes
    old_nodes_conf, slot = first.disk.read(NODES_CONF), min(slot for slot in world.slots if node.serves(slot))
    lose_disks(node)
    await_reason(node, "fix --fix-with-unreachable-masters")
    world.run(3000)
    world.cli.call("fix", contact(first), "--fix-with-unreachable-masters", "--yes")
    world.converge(5000)
    assert first.serves(slot)
    perform(world, f"writes on; wait 300; writes off; stop {first}")
    first.disk.write(NODES_CONF, old_nodes_conf)
    perform(world, f"start {first}; wait 3000")
    assert first.state.importing

    perform(world, "take-advice")

    assert first.serves(slot)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("loss", "remedy"),
    [
        ("erase node0 r", "take-advice"),
        ("erase node0", "take-advice"),
        ("erase node0", "wait 2000; send r CLUSTER FAILOVER FORCE; heal"),  # The advice of doctor.
    ],
)
def test_a_lost_disk_beside_an_empty_replica_awaits_the_operator_whose_advice_works(loss: str, remedy: str) -> None:
    world = formed(6, 1, appendonly=False, save="3600 1")
    perform(world, f"name replica-of-node0 =r; cut-power node0 r; {loss}; start node0 r")
    await_reason(world.nodes[0], "fix --fix-with-unreachable-masters")

    perform(world, f"{remedy}; expect node0 r in-shard-with-slots")


@pytest.mark.slow
@pytest.mark.parametrize(("count", "replicas", "lost"), [(3, 2, 1), (6, 1, 2)])
def test_the_operator_sends_one_takeover_after_most_masters_have_lost_their_disks(
    count: int, replicas: int, lost: int
) -> None:
    world = formed(count, replicas)
    perform(world, "send masters CONFIG SET durable-writes no; wait 300")
    masters = [node for node in world.nodes if node.is_master][:lost]
    lose_disks(*masters)
    await_reason(masters[0], "most masters are unreachable")

    perform(world, "take-advice; expect nodes in-shard-with-slots")

    assert sum(node.has_logged("Taking over the master") for node in world.nodes) == 1


@pytest.mark.slow
def test_a_lost_disk_while_a_master_enables_durable_writes_needs_a_takeover_by_its_replica() -> None:
    world = formed(6, 1)
    master, replica = world.shard_of(world.nodes[0])
    data = data_of(replica)
    master.command("CONFIG", "SET", "durable-writes", "yes")
    world.when(lambda: master.has_logged("this master is enabling durable writes"), 500, master.kill)
    perform(world, f"wait 500; erase {master}; start {master}; wait 3000")
    assert b"durable_position:none" in replica.command("CLUSTER", "INFO")

    perform(world, "take-advice; expect nodes in-shard-with-slots")

    assert data_of(master) == data_of(replica) == data


@pytest.mark.ci
def test_a_master_without_replica_and_persistence_takes_its_slots_again_and_its_former_self_keeps_its_keys() -> None:
    world = formed(3, 0, appendonly=False, save="")
    node = world.nodes[1]
    node.command("SAVE")
    files, data = node.disk.files(DIR), data_of(node)

    lose_disks(node)
    perform(world, f"{WHOLE}; wait 300")
    assert node.has_logged("All its keys are lost")
    assert node.server.events is not None
    assert any(b'"loss":"incomplete-copy"' in line for line in node.server.events.journal.lines())
    page = Page()
    _add_shard(page, node.server, node.state)
    assert f"hashslot_shard_lost_timestamp_seconds {node.server.events.shard_lost_unix_s()}\n" in page.text()
    assert 'hashslot_shard_keys{first_slot="5461",slots="5462"} 0\n' in page.text()
    world.cli.call("doctor", contact(node))
    assert [line for line in world.cli.lines if "keys are lost" in line and contact(node) in line]

    former = world.new_node(**node.directives)
    world.nodes.remove(former)  # No client knows this machine.
    former.disk.replace_files(DIR, files)
    former.start()
    await_reason(former, "an empty node has replaced this one")
    assert data_of(former) == data != {}
    assert not any(map(former.serves, world.slots))
    perform(world, "expect-whole 0")


@pytest.mark.ci
@pytest.mark.parametrize("is_master", [True, False])
def test_a_cache_recovers_if_it_loses_all_disks_again_while_a_replacement_joins_and_is_forgotten(
    is_master: bool,
) -> None:
    world = formed(6, 1, appendonly=False, save="")
    shard = world.shard_of(world.nodes[0])
    first, others = shard[not is_master], [node for node in world.nodes if node not in shard]
    perform(world, "name shard0 =lost; kill lost; erase lost; start lost")
    world.when(
        lambda: any(first.node_id in node.state.nodes for node in others), 5000, lambda: perform(world, "kill lost")
    )
    world.run_until(lambda: not first.is_running)
    for node in others:
        node.try_command("CLUSTER", "FORGET", first.node_id)

    perform(world, f"erase lost; start lost; {WHOLE}")


@pytest.mark.ci
def test_two_replacements_that_cannot_reach_each_other_get_the_slots_by_one_election() -> None:
    world = formed(6, 1, appendonly=False, save="")
    shard = world.shard_of(world.nodes[0])

    perform(world, "name shard0 =lost; kill lost; erase lost; start lost; until lost ready; wait 130; cut lost")
    perform(world, f"writes on; pace 50; wait 1500; expect-service slot0 3000; repair-network; {WHOLE}")

    assert sum(node.has_logged("Failover election won") for node in shard) == 1


@pytest.mark.parametrize("was_master", [True, False])
@pytest.mark.ci
@pytest.mark.release(except_for=["True"])
def test_a_replaced_node_at_the_address_of_its_successor_keeps_its_keys_and_leaves_the_master_alone(
    was_master: bool,
) -> None:
    """A former master hears of its successor in the pings for the replacement node.

    A former replica can continue the stream.
    """
    world = formed(6, 1, appendonly="no", save="3600 1")
    node = next(node for node in world.nodes if node.is_master == was_master)
    data = data_of(node)
    perform(world, f"send {node} SAVE; copy-folder {node}")
    lose_disks(node)
    perform(world, f"{WHOLE}; kill {node}; put-back {node}")
    master = next(other for other in world.shard_of(node) if other is not node)

    perform(world, f"start {node}; wait 1000")
    attempts = master.command("INFO", "commandstats").split(b"cmdstat_psync:")[1].split(b",")[0]
    perform(world, "writes on; wait 3000; writes off")

    assert node.has_logged("an empty node has replaced this one")
    assert data_of(node) == data != data_of(master)
    assert b"cmdstat_psync:%b," % attempts in master.command("INFO", "commandstats")
    assert not master.replication.feed.replicas
    world.cli.call("doctor", contact(node))
    assert "has been replaced by an empty node" in world.cli.lines[-1]
    assert not any("masterauth" in line for line in world.cli.lines)
    perform(world, f"take-advice; {WHOLE}")


@pytest.mark.slow
def test_a_plain_client_of_a_replica_waits_while_an_empty_node_has_the_address_of_the_master() -> None:
    world = formed(3, 2, cluster_plain_port=PLAIN_PORT)
    master, replica, _ = world.nodes
    replies: list[object] = []

    lose_disks(master)
    replica.request([["SET", "key", "value"]], replies.extend, PLAIN_PORT)

    world.run_until(lambda: replies, LIMIT_MS)
    assert replies == [b"OK"]


@pytest.mark.slow
@pytest.mark.parametrize(("count", "replicas", "lost"), [(3, 2, (0, 1)), (3, 2, (1, 2)), (6, 1, (0, 1))])
@pytest.mark.release(except_for=["3-2-lost0", "6-1-lost2"])
def test_the_loss_of_most_disks_waits_for_a_takeover(count: int, replicas: int, lost: tuple[int, int]) -> None:
    world = formed(count, replicas)
    empty = [world.nodes[index] for index in lost]
    taker = next(node for node in world.shard_of(empty[0]) if node not in empty)

    lose_disks(*empty)
    await_reason(empty[0], "If their disks cannot return, send CLUSTER FAILOVER TAKEOVER")
    world.run(2000)
    assert [field(node, "state") for node in empty] == ["empty"] * 2
    for node in world.nodes:
        with pytest.raises(CommandError, match=r"CLUSTERDOWN|MOVED"):
            node.command("SET", "key", "value")

    taker.command("CLUSTER", "FAILOVER", "TAKEOVER")
    perform(world, f"{WHOLE}; expect-no-loss")


@pytest.mark.slow
def test_a_survivor_that_has_forgotten_all_others_takes_new_members() -> None:
    world = formed(3, 2)
    survivor, *lost = world.nodes
    perform(world, "kill node1 node2; wait 1000; send node0 CLUSTER FAILOVER TAKEOVER; wait 3000")
    for node in lost:
        survivor.command("CLUSTER", "FORGET", node.node_id)
    world.run(200)
    assert field(survivor, "state") == "member"

    lose_disks(*lost)

    perform(world, f"{WHOLE}; expect-no-loss")


@pytest.mark.parametrize(
    ("files", "with_cluster"), [({"appendfsync": "everysec"}, False), ({"appendonly": "no", "save": "3600 1"}, True)]
)
@pytest.mark.slow
def test_a_durable_shard_returns_from_a_regular_stop_without_one_disk(
    files: dict[str, str], with_cluster: bool
) -> None:
    world = formed(3, 2, cluster_node_timeout=15_000, **files)
    world.run(200)
    for node in world.nodes:
        if with_cluster:
            node.request([["CLIENT", "SETNAME", CLUSTER_STOPPER], ["SHUTDOWN", "SAVE", "NOW"]], lambda _replies: None)
        else:
            node.shut_down()
    perform(world, "expect nodes not-running 30_000")
    master = next(node for node in world.nodes if node.state.myself.is_master)

    perform(world, f"erase {master}; start nodes; expect-whole 5000; expect-no-loss")


@pytest.mark.slow
def test_in_a_list_of_addresses_an_empty_node_finds_its_former_self_after_a_swap() -> None:
    world = machines(3, 2)
    give_list(world.nodes, " ".join(f"{node.ip}:{PORT}" for node in world.nodes))
    perform(world, f"start nodes; {WHOLE}")

    perform(world, "swap-addresses node0 node1; erase node0; start nodes")

    perform(world, WHOLE)


@pytest.mark.slow
def test_an_empty_node_at_the_outdated_address_of_an_unresponsive_member_does_not_replace_it() -> None:
    world = formed(6, 1)
    moved, emptied = [node for node in world.nodes if node.state.myself.is_replica][:2]
    outdated = dict(world.network.names)
    perform(world, f"kill {moved} {emptied}; erase {emptied}")
    move(world, {emptied: moved.ip, moved: "10.2.0.1"}, 0)
    world.run(1)
    world.network.names |= outdated

    emptied.start()
    world.run(5000)

    assert (field(emptied, "state"), emptied.server.bootstrap.engine.entry) == ("empty", f"{moved.name}:{PORT}")
    assert field(emptied, "entry") == ""  # The hostname contradicts it.
    perform(world, f"hide-name nodes 0; start nodes; {WHOLE}")


@pytest.mark.slow
def test_a_replica_that_restarts_without_the_address_of_its_emptied_master_is_elected() -> None:
    world = formed(6, 1, cluster_node_timeout=15_000)
    replica, other = [node for node in world.nodes if node.state.myself.is_replica][:2]
    other.kill()  # This delays the election.
    lose_disks(replica.master)
    world.run_until(lambda: "noaddr" in replica.synced_nodes_conf(), LIMIT_MS)
    assert replica.state.myself.is_replica

    replica.kill()

    perform(world, f"start nodes; {WHOLE}; expect-no-loss")
