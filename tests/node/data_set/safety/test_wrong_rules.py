"""Three rules about who keeps data are made wrong, so that nodes erase the only copy of some keys.

The steps of docs/how-to/recover-from-a-safety-snapshot.md must then bring back every erased key, with its value.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable

import pytest

from cluster.admin.membership import data_checks
from cluster.extensions.durability.takeover_slots import TakeoverSlots
from cluster.failover.extensions.slot_owners import SlotOwners
from cluster.gossip.effects import DeleteKeysInSlots
from cluster.gossip.ownership.extensions import stale_keys
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.script import perform
from cluster.simulation.world import World
from cluster.store.recovery.safety_snapshots import State
from tests.extensions.durability import test_spared_members, test_takeover_slots
from tests.node.data_set.safety.harness import LIMIT_MS, SLOT, Scene, kept_by
from tests.support.simulated import accepts_queries

pytestmark = pytest.mark.slow
Values = dict[str, bytes | None]


def values(node: Node, keys: Iterable[str]) -> Values:
    return {key: node.command("GET", key, wait_ms=1000) for key in keys}


def write(node: Node, keys: Iterable[str], value: str) -> Values:
    for key in keys:
        assert node.command("SET", key, value, wait_ms=1000) == b"OK"
    return dict.fromkeys(keys, value.encode())


def reported(node: Node) -> list[str]:
    return [f"{DIR}/{file.name}" for file in kept_by(node) if file.state in (State.MISSING, State.UNVERIFIED)]


def follow_the_page(world: World, member: Node, *keepers: Node) -> None:
    """Bring back the keys that some nodes have erased. ``member`` is any node of the cluster."""
    tool, files = world.cli, []
    world.run_until(lambda: all(map(reported, keepers)), LIMIT_MS)
    for keeper in keepers:
        status = tool.call("doctor", contact(keeper))
        assert status == 1 or all(file.state is not State.MISSING for file in kept_by(keeper))
        files += [(keeper, path) for path in reported(keeper)]
        assert all(path in " ".join(tool.lines) for path in reported(keeper))

    for keeper, path in files:
        tool.disk.write(path, keeper.disk.read(path))
        assert tool.call("lost-writes", contact(member), path) == 0, tool.lines
        for words in [shlex.split(line)[1:] for line in tool.lines if line.lstrip().startswith("redis-cluster-cli ")]:
            if "--match" in words:  # The operator takes the file's values for all keys.
                del words[words.index("--match") : words.index("--match") + 2]
            tool.call(*words)  # The status is 1 if a lost node does not answer.
        assert tool.call("lost-writes", contact(member), path) == 0
        assert any("adds nothing" in line for line in tool.lines), tool.lines
        keeper.disk.write(path, None)

    world.run_until(lambda: not any(map(reported, keepers)), LIMIT_MS)


def test_an_initiator_claims_slots_that_have_left_its_shard(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TakeoverSlots, "settle", lambda self: self._shard.shard_config.slots)
    monkeypatch.setattr(SlotOwners, "obstacle", lambda *_ends, **_facts: "")  # As at a source of 0.8.
    story = test_takeover_slots.Story(is_other_durable=False)
    changed, created = ([f"{{06S}}{name}{number}" for number in range(10)] for name in ("changed", "created"))
    write(story.master, changed, "old")
    story.run(200)
    story.miss_loss(story.initiator)
    expected = write(story.other, changed + created, "new")
    assert not story.take_over(story.initiator)
    spare, initiator = story.world.add_node(), contact(story.initiator)
    story.until(lambda: spare.has_started)
    assert story.world.cli.call("add-node", contact(spare), initiator, "--master-id", initiator) == 0
    story.until(story.initiator.admits_clients)
    assert values(story.initiator, expected) == dict.fromkeys(changed, b"old") | dict.fromkeys(created)
    assert [node.command("CLUSTER", "COUNTKEYSINSLOT", 0) for node in story.others] == [0, 0, 0]

    follow_the_page(story.world, story.initiator, story.other)

    assert values(story.initiator, expected) == expected


@pytest.mark.ci
def test_a_master_with_an_old_directory_wipes_its_shard(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        stale_keys, "note_lost_slots", lambda ctx, _claimant, slots, **_: ctx.emit(DeleteKeysInSlots(tuple(slots)))
    )
    scene = Scene.of_cluster("snapshot", masters=2, cluster_node_timeout=3000)
    world, (master, replica) = scene.world, scene.shard
    expected = write(master, [f"{{f}}{number}" for number in range(20)], "never moved")
    master.command("SAVE")
    backup = master.disk.files(DIR)
    move = ("--to", world.nodes[1].node_id, "--ranges", SLOT, "--key-by-key")
    assert world.cli.call("reshard", contact(master), *move) == 0
    scene.stop(master)
    for name in ("dump.rdb", "nodes.conf"):  # With its sidecar file, the old snapshot would not count as restored.
        master.disk.write(f"{DIR}/{name}", backup[f"{DIR}/{name}"])
    master.disk.write(f"{DIR}/nodes.conf.files", b"restore")
    perform(
        world, "cut node0 node1 node3; start node0; wait 300; repair-network"
    )  # The master hears its replica first.
    world.run_until(lambda: replica.state.myself.is_replica and replica.replication.state.link_up, LIMIT_MS)
    world.run_until(lambda: accepts_queries(master), LIMIT_MS)
    assert master.command("DBSIZE") == replica.command("DBSIZE") == 0

    follow_the_page(world, master, master, replica)

    assert values(master, expected) == expected


@pytest.mark.ci
def test_del_node_erases_the_member_that_a_takeover_has_spared(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data_checks, "sole_writes", lambda *_: "")
    shard, fuller, initiator = test_spared_members.with_superseded_member()
    assert (shard.values(fuller), shard.values(initiator)) == ([1], [2])
    shard.world.cli.call("del-node", contact(initiator), fuller.node_id)
    assert not fuller.key_count

    follow_the_page(shard.world, initiator, fuller)

    assert shard.values(initiator) == [1]
