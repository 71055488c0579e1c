"""Scripts of clusters that bootstrap themselves from ``cluster-members``."""

from __future__ import annotations

import signal

import pytest

from cluster.base.errors import CommandError
from cluster.base.net.hosts import without_colons
from cluster.gossip.extensions.causes import CLUSTER_STOPPER
from cluster.node.bootstrap import LOOKUPS_MAX
from cluster.node.metrics.own import _add_shard
from cluster.node.metrics.page import Page
from cluster.node.metrics.readiness import reason_to_wait
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR, NODES_CONF, PLAIN_PORT, PORT, Node
from cluster.simulation.operator import updates
from cluster.simulation.script import perform
from cluster.simulation.steps.members import move
from cluster.simulation.world import World

LIMIT_MS = 10_000
WHOLE = f"expect-whole {LIMIT_MS}; check"


def machines(count: int, replicas: int, **settings: int | str) -> World:
    world = World(1, **{"appendfsync": "always"} | settings)
    perform(world, f"list-members {count} {replicas}")
    return world


def formed(count: int, replicas: int, **settings: int | str) -> World:
    """Return a cluster with some acknowledged writes, which all replicas have."""
    world = machines(count, replicas, **settings)
    perform(world, "start nodes; expect-whole 5000; clients log; wait 50; writes off; check")
    return world


def give_list(nodes: list[Node], entries: str) -> None:
    for node in nodes:
        node.directives["cluster_members"] = entries


def field(node: Node, name: str) -> str:
    lines = node.command("CLUSTER", "INFO", wait_ms=2000).decode().splitlines() if node.has_started else ()
    fields = dict(line.split(":") for line in lines if line.startswith("cluster_members_"))  # As redis-py does.
    return fields.get(f"cluster_members_{name}", "")


def data_of(node: Node) -> dict[str, object]:
    return {str(item): value for item in node.world.clients.items if (value := item.value_on(node))}


def await_reason(node: Node, words: str) -> None:
    """Wait until the log and CLUSTER INFO name a cause."""
    node.world.run_until(lambda: node.has_logged(words), LIMIT_MS)
    assert without_colons(words) in field(node, "waits")


@pytest.mark.slow
def test_members_behind_proxies_name_each_other_by_their_own_addresses() -> None:
    world = machines(3, 2)
    perform(world, f"hide-callers; start nodes; {WHOLE}; wait 1000")
    master, addresses = world.nodes[0].master, {node.ip for node in world.nodes}

    for node in world.nodes:
        assert {peer.ip for peer in node.state.nodes.values()} == addresses
        assert not node.has_logged("Address updated")
    assert {row[0].decode() for row in master.command("ROLE")[2]} == addresses - {master.ip}


@pytest.mark.slow
@pytest.mark.parametrize("proxy", ["", "node0"])
def test_newcomers_join_through_a_proxy_while_the_members_have_the_shorter_list(proxy: str) -> None:
    world = formed(3, 2)

    perform(world, f"hide-callers {proxy}; list-members 6 2; start nodes; {WHOLE}")

    assert len(world.nodes[0].settings.cluster_members) == 3


def lose_disks(*nodes: Node) -> None:
    for node in nodes:
        perform(node.world, f"kill {node}; erase {node}; start {node}")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["check", "doctor"])
def test_cluster_forget_is_not_advised_for_a_node_that_is_joining_through_a_proxy(command: str) -> None:
    world = machines(3, 2, cluster_node_timeout=15_000)
    perform(world, f"hide-callers; start nodes; {WHOLE}")
    new = next(node for node in world.nodes if not node.is_master)
    lose_disks(new)

    def knowing_role_but_no_address() -> list[Node]:
        entries = {node: node.state.find(new.node_id) for node in world.nodes if new.has_started and node is not new}
        return [node for node, entry in entries.items() if entry and entry.is_replica and not entry.has_address]

    world.run_until(lambda: bool(knowing_role_but_no_address()), LIMIT_MS)
    perform(world, f"freeze {new}")  # Otherwise the verification of its address ends before the command.
    world.cli.call(command, contact(knowing_role_but_no_address()[0]))

    assert knowing_role_but_no_address()
    assert not world.cli.has_printed(f"CLUSTER FORGET {new.node_id}")


@pytest.mark.slow
def test_six_members_form_the_cluster_of_create_in_spite_of_the_full_sync_delay() -> None:
    world = machines(6, 1, repl_diskless_sync_delay=5)
    for node, zone in zip(world.nodes, "aabbcc", strict=True):
        node.directives["availability_zone"] = zone

    perform(world, "start nodes; expect-whole 4000")

    masters = [node.state.myself for node in world.nodes if node.state.myself.is_master]
    assert [(node.config_epoch, node.slot_count) for node in masters] == [(1, 5461), (3, 5462), (5, 5461)]
    assert all(master.replicas[0].ip != world.nodes[2 * zone + 1].ip for zone, master in enumerate(masters))
    assert [field(node, "entry") for node in world.nodes] == [f"node{index}/{PORT}" for index in range(6)]


@pytest.mark.parametrize(
    ("step", "words"),
    [
        ("nodes cluster-members node0:6379 node1:6379 late:6379", "waiting for late:6379 (its name does not resolve"),
        ("nodes cluster-members node0:6379 node1:6379 node2:6379@7", "its bus port 7 does not accept connections"),
        ("nodes cluster-members node0:6379 node1:6379 10.0.0.1:6379", "both resolve to this node"),
        ("node0 cluster-members node1:6379 node2:6379", "no entry of cluster-members resolves to this node"),
        ("node0 cluster-replicas 1", "3 members with cluster-replicas 1 cannot form a cluster"),
        ("node0 cluster-replicas 2", "has different values of cluster-members or cluster-replicas"),
    ],
)
@pytest.mark.slow
def test_a_node_names_the_cause_for_which_no_cluster_forms(step: str, words: str) -> None:
    world = machines(3, 0)

    perform(world, f"set {step}; start nodes")

    await_reason(world.nodes[0], words)
    assert [field(node, "state") for node in world.nodes] == ["empty"] * 3


@pytest.mark.slow
def test_the_order_of_a_list_is_free_and_config_set_can_repair_it() -> None:
    world = machines(3, 0)
    perform(world, "set node1 cluster-members node1:6379 node2:6379; start nodes")
    await_reason(world.nodes[0], "node1:6379 has different values")

    world.nodes[1].command("CONFIG", "SET", "cluster-members", "NODE2:6379,node1:6379 node0:6379")

    perform(world, WHOLE)
    with pytest.raises(CommandError, match="by a restart"):
        world.nodes[1].command("CONFIG", "SET", "cluster-members", "")


@pytest.mark.ci
def test_a_resolver_that_hangs_costs_few_threads_and_does_not_delay_the_stop() -> None:
    world = machines(3, 0)
    give_list(world.nodes, " ".join(f"name{number}:6379" for number in range(40)))

    perform(world, "slow-names 600_000; start node0; wait 3000")

    assert len(world.nodes[0].process.threads) == 1 + LOOKUPS_MAX
    perform(world, "terminate node0; expect node0 not-running 500")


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
def test_durable_writes_do_not_begin_without_a_replica_that_is_joining_through_a_proxy() -> None:
    """The replica would still be an ordinary one, which other masters could elect without the committed writes."""
    world = machines(3, 2)
    perform(world, "hide-callers; start nodes; expect-whole 5000")
    master = world.nodes[0].master
    replica = next(node for node in world.nodes if node is not master)
    former_id = replica.node_id
    perform(world, f"switch {master} no; wait 200")
    lose_disks(replica)
    world.run_until(lambda: former_id not in master.state.nodes and replica.replication.state.link_up, LIMIT_MS)

    perform(world, f"partition {replica}; switch {master} yes; wait 300")

    assert not master.is_durable
    perform(world, f"repair-network; switch-until-accepted {master} yes")
    assert replica.node_id in master.shard.shard_config.members


@pytest.mark.slow
def test_durable_writes_stay_off_if_they_are_switched_off_directly_after_the_bootstrap() -> None:
    world = formed(3, 2)
    master = next(node for node in world.nodes if node.is_master)

    perform(world, f"send {master} CONFIG SET durable-writes no; wait 500")

    assert master.command("CONFIG", "GET", "durable-writes")[1] == b"no"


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
def test_a_node_that_was_reset_stays_outside_until_its_directory_is_empty() -> None:
    world = formed(3, 2)
    node = world.nodes[2]
    perform(world, "send node0 node1 CLUSTER FORGET id:node2; wait 100; send node2 CLUSTER RESET; wait 200")
    perform(world, "kill node2; start node2")

    await_reason(node, "this node was reset")
    assert len(node.state.nodes) == 1

    lose_disks(node)
    perform(world, WHOLE)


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


@pytest.mark.slow
def test_a_node_that_was_removed_in_its_absence_says_so() -> None:
    world = formed(3, 2)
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
def test_a_cluster_made_by_hand_gets_the_list_node_by_node_and_then_heals() -> None:
    world = World(1, appendfsync="always")
    perform(world, "cluster 2 2 2; clients log; wait 50; writes off; list-members 6 1")
    for node in world.nodes:
        perform(world, f"kill {node}; start {node}; wait 300")
    perform(world, f"{WHOLE}; wait 1000")

    lose_disks(world.nodes[0])

    perform(world, f"{WHOLE}; expect-no-loss")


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
def test_an_empty_node_joins_neither_of_two_clusters_in_its_list() -> None:
    world = machines(6, 2)
    both = str(world.nodes[0].directives["cluster_members"])
    for half in (world.nodes[:3], world.nodes[3:]):
        give_list(half, " ".join(f"{node}:{PORT}" for node in half))
    perform(world, "start nodes")
    world.run_until(lambda: all(field(node, "state") == "member" for node in world.nodes), LIMIT_MS)
    give_list(world.nodes, both)
    for node in world.nodes:
        node.command("CONFIG", "SET", "cluster-members", both)

    lose_disks(world.nodes[1])

    await_reason(world.nodes[1], "are in different clusters")
    await_reason(world.nodes[0], "is in another cluster")
    assert [len(node.state.nodes) for node in world.nodes] == [3, 1, 3, 3, 3, 3]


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


@pytest.mark.ci
def test_a_node_with_keys_is_not_taken_into_a_cluster() -> None:
    world = formed(3, 0)
    node = world.nodes[1]
    data = data_of(node)
    node.kill()
    node.disk.write(NODES_CONF, None)
    node.start()

    await_reason(node, "this node has keys or slots")
    assert (data_of(node), len(node.state.nodes)) == (data, 1)


@pytest.mark.slow
def test_new_members_form_a_shard_while_the_others_have_the_shorter_list() -> None:
    world = formed(6, 1)
    perform(world, "list-members 7 1; start node6")
    await_reason(world.nodes[6], "a new shard needs 2 new members, and the list has 1")

    perform(world, "list-members 8 1; start node7")
    world.nodes[6].command("CONFIG", "SET", "cluster-members", world.nodes[7].directives["cluster_members"])

    perform(world, WHOLE)
    assert [node.state.myself.slot_count for node in world.nodes[6:]] == [0, 0]


# -- neighbours, spares and reasons ---------------------------------------------------------------


def readiness(node: Node) -> str:
    return (reason_to_wait(node.server) or "ready") if node.has_started else "down"


def update(nodes: list[Node]) -> None:
    """Restart the nodes as a StatefulSet does: from the last one on, and each when the one before is ready."""
    for node in reversed(nodes):
        perform(node.world, f"terminate {node}; expect {node} not-running 30_000; start {node}")
        node.world.run_until(lambda node=node: readiness(node) == "ready", LIMIT_MS)


@pytest.mark.slow
def test_nodes_that_start_before_the_longer_list_do_not_block_the_update() -> None:
    world = formed(3, 2)
    short = str(world.nodes[0].directives["cluster_members"])
    perform(world, "list-members 6 2")
    new, longer = world.nodes[3:], str(world.nodes[0].directives["cluster_members"])
    give_list(new, short)
    perform(world, "start nodes")
    world.run_until(lambda: all(readiness(node) == "ready" for node in new), LIMIT_MS)
    await_reason(new[0], "no entry of cluster-members resolves to this node")

    give_list(new, longer)
    update(new)

    perform(world, f"{WHOLE}; expect-no-loss")


@pytest.mark.slow
def test_a_removed_node_does_not_block_the_update_to_the_shorter_list() -> None:
    world = formed(3, 2)
    perform(world, "send node0 node1 CLUSTER FORGET id:node2; wait 100; send node2 CLUSTER RESET; wait 200")
    assert readiness(world.nodes[2]) == "ready"

    give_list(world.nodes, f"node0:{PORT} node1:{PORT}")
    update(world.nodes)

    assert [field(node, "state") for node in world.nodes] == ["member", "member", "empty"]  # It has begun anew.


@pytest.mark.slow
@pytest.mark.parametrize("started", [(0, 1, 2), (2,)])
def test_a_new_deployment_stays_out_of_its_neighbours_cluster_in_spite_of_an_outdated_name(
    started: tuple[int, ...],
) -> None:
    world = formed(3, 2)
    first = list(world.nodes)
    second = [world.new_node(**node.directives) for node in first]
    del world.nodes[3:]  # The checker and the clients know only the first deployment.
    names = {node.name: twin.ip for node, twin in zip(first, second, strict=True)}
    first[2].kill()
    for twin in second:
        twin.names = names | {"node1": first[1].ip}
    for index in started:
        second[index].start()

    await_reason(second[2], "node1:6379 may belong to another cluster")
    world.run(2000)

    assert (field(second[2], "state"), len(first[0].state.nodes)) == ("empty", 3)
    assert readiness(second[2]) != "ready"
    perform(world, f"start node2; {WHOLE}")


@pytest.mark.slow
def test_a_member_names_the_master_that_it_waits_for() -> None:
    world = formed(3, 0)
    node = world.nodes[0]

    perform(world, "kill nodes; start node0")

    words = "the cluster has not been ok since this node started; no answer from master node1:6379 (its bus port"
    await_reason(node, words)
    assert words in readiness(node)
    perform(world, "start node2")
    await_reason(node, "the cluster is down; no answer from master node1:6379")
    assert readiness(node) == "ready"
    perform(world, f"start node1; {WHOLE}")
    assert [field(node, "waits") for node in world.nodes] == [""] * 3


@pytest.mark.slow
@pytest.mark.parametrize("order", ["SIGINT", "NOW", "ABORT"])
def test_an_operator_ends_the_wait_before_a_stop(order: str) -> None:
    world = formed(3, 2, cluster_stop_wait=60)
    node = world.nodes[0]
    perform(world, "kill node2; terminate node0; expect-log node0 'Serving on before the stop' 2000")
    stopping = node.server.stopping
    assert stopping.serves_until_ms - 60_000 == stopping.requested_ms

    if order == "SIGINT":
        node.process.send_signal(signal.SIGINT)
        node.process.run_now()
    else:
        node.try_command("SHUTDOWN", order)
    world.run(500)

    assert node.has_logged("ready to exit") == (order != "ABORT") and not stopping.serves_until_ms
    assert not world.nodes[1].state.nodes[node.node_id].waits_to_stop


@pytest.mark.slow
def test_by_default_the_last_copy_serves_on_in_spite_of_a_second_sigterm_and_ends_within_ten_seconds() -> None:
    world = formed(3, 2)

    perform(world, "stop node2; terminate node0; wait 2000; terminate node0; wait 4500; expect node0 serving")

    perform(world, "expect node0 not-running 1000")
    assert world.nodes[0].process.exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "waits"), [("appendonly no", False), ("cluster-stop-wait 0", False), ("appendonly yes", True)]
)
def test_the_last_copy_begins_its_stop_without_an_append_only_file_or_without_a_wait(setting: str, waits: bool) -> None:
    world = formed(6, 1)
    perform(world, f"stop replicas-of-node0; wait 100; send node0 CONFIG SET {setting}; terminate node0")
    assert world.nodes[0].has_logged("User requested shutdown") != waits


@pytest.mark.slow
@pytest.mark.parametrize(("count", "replicas"), [(3, 2), (6, 1)])
@pytest.mark.parametrize("gap_ms", [0, 30])
def test_by_default_all_nodes_stop_just_after_the_last_signal(count: int, replicas: int, gap_ms: int) -> None:
    world = formed(count, replicas)

    for node in world.nodes:
        perform(world, f"wait {gap_ms}; terminate {node}")

    perform(world, "expect nodes not-running 200")


@pytest.mark.slow
def test_the_peers_of_a_stopping_node_keep_its_hostname_and_zone() -> None:
    world = formed(6, 1, cluster_announce_hostname="db.example", availability_zone="north")
    master, *_, replica = sorted(world.nodes, key=lambda node: node.state.myself.is_replica)
    seen = master.state.nodes[replica.node_id]

    perform(world, f"stop {replica.name}; wait 100")

    assert (seen.is_stopping, seen.hostname, seen.profile.availability_zone) == (True, "db.example", "north")


@pytest.mark.slow
def test_update_ends_and_the_operator_repairs_a_shard_that_has_lost_all_its_data() -> None:
    world = formed(6, 1, appendonly=False, save="", cluster_stop_wait=0)
    perform(world, "name master0 =lost; name replica-of-lost =last; send lost CONFIG SET appendonly yes; wait 600")

    perform(world, "call-operator; kill lost; erase lost; start lost; update last")

    assert "not in sync" in str(reason_to_wait(world.names["last"][0].server))
    perform(world, "heal")


@pytest.mark.slow
def test_update_fails_at_an_empty_shard_whose_disk_no_fault_has_erased(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(updates, "WAIT_MS_MAX", 3000)
    world = formed(6, 1, appendonly=False, save="", cluster_stop_wait=0)
    perform(world, "name master0 =lost; name replica-of-lost =last; send lost CONFIG SET appendonly yes; wait 600")
    perform(world, "call-operator; kill lost; erase lost")
    world.names["lost"][0].disk.edited.clear()  # As if the node had deleted its own files.

    with pytest.raises(AssertionError, match="blocks the update"):
        perform(world, "start lost; update last")
