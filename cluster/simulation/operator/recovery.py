"""Steps that follow the manual's recovery procedures for a lost majority and erased keys.

In scripts, ``lost`` names the machines that are permanently gone, and ``survivors`` the nodes that must take over.
"""

from __future__ import annotations

import re
import shlex
from typing import Final

from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.external_server import ExternalServer
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.operator import advice, membership
from cluster.simulation.operator.backups import Restore
from cluster.simulation.operator.canary_keys import owner_of
from cluster.simulation.operator.job import forget_removed_nodes, master_of
from cluster.simulation.operator.loading import content_of, may_vanish
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World

_NOTICE_MS: Final = 1500
"""The time in which an operator notices that machines are gone."""
_SAFETY_SNAPSHOT: Final = re.compile(rf"{DIR}/lost-writes-[^/]*\.rdb")


# Recover without a majority ------------------------------------------------------------------------------------------


def _lose(world: World, lost: list[Node], survivors: list[Node]) -> None:
    for node in lost:
        node.kill()
    world.away += [node for node in lost if node not in world.away]
    world.names |= {"lost": lost, "survivors": survivors}


def lose_peers(world: World, nodes: list[Node]) -> None:
    """Lose all other members of a node's durable shard."""
    _lose(world, [other for other in world.shard_of(nodes[0]) if other is not nodes[0]], nodes[:1])


def lose_masters(world: World, _nodes: list[Node]) -> None:
    """Lose up to two masters of ordinary shards that have replicas."""
    replicas = [node for node in world.present if not node.is_master and not node.is_durable]
    replicas.sort(key=lambda node: node.replication.state.master_repl_offset)
    pairs = list({node.master: node for node in replicas}.items())[:2]
    _lose(world, [master for master, _ in pairs], [replica for _, replica in pairs])


def take_over(world: World, nodes: list[Node]) -> None:
    """Send TAKEOVER to survivors, one after the other, unless an election has made them masters."""
    world.run(_NOTICE_MS)
    for node in nodes:
        world.run_until(lambda: node.is_ready)  # noqa: B023
        if node.is_durable or not node.is_master:
            _take_over(world, node)


def _take_over(world: World, node: Node) -> None:
    lines = len(node.log)

    def is_done() -> bool:
        if node.is_durable:
            return any("taking over without a majority" in line for line in node.log[lines:])
        return all(other.state.nodes[node.node_id].slot_count for other in world.present)

    world.run_until(lambda: node.try_command("CLUSTER", "FAILOVER", "TAKEOVER") or is_done())
    world.run_while(lambda: not is_done(), f"{node} has not taken over")


def replace(world: World, nodes: list[Node]) -> None:
    """Add a new replica for each lost node, and remove the lost one."""
    for node in nodes:
        membership.add_node(world, [node])
        membership.del_node(world, [node])


def recover_and_return(world: World, nodes: list[Node], pause_ms: int) -> None:
    """Recover from one survivor. The fullest lost member then returns, and the operator tries to remove it."""
    files, survivor = world.checker.files, nodes[0]
    world.run_until(lambda: survivor.is_ready)
    fullest, *others = sorted(world.names["lost"], key=lambda node: node.shard.position, reverse=True)
    known = {item: item.history[: files[survivor].versions.get(item, 0) + 1] for item in world.clients.items}
    take_over(world, nodes)
    replace(world, others)
    fullest.start()
    world.run_until(lambda: fullest.is_ready)
    held = {item: item.value_on(fullest) for item in world.checker.replies.items_of_shard(survivor)}
    sole = {item: value for item, value in held.items() if value not in known[item] and not may_vanish(world, value)}
    world.run(pause_ms)
    status = world.cli.call("del-node", contact(master_of(world, survivor)), fullest.node_id)
    if erased := [str(item) for item, value in sole.items() if item.value_on(fullest) != value]:
        world.fail(f"{fullest} had the only copy of {erased}, and has erased it without an operator's command")
    if status == 0:
        world.retire(fullest)
        membership.add_node(world, nodes)
    else:
        world.away.remove(fullest)
        advice.take_advice(world, [])
        forget_removed_nodes(world)  # The returned member was down while the others were removed.


# Bring back erased keys ----------------------------------------------------------------------------------------------


def bring_back(world: World, _nodes: list[Node], rule: str) -> None:
    """Compare each safety snapshot with the cluster, restore it with ``--missing`` or ``--overwrite``, and delete
    it.
    """
    world.heal()
    for node in world.present:
        for path in filter(_SAFETY_SNAPSHOT.fullmatch, node.disk.files(DIR)):
            _bring_back(world, node, path, rule)


def _bring_back(world: World, node: Node, path: str, rule: str) -> None:
    cli, reader = world.cli.beside(node), ExternalServer(world, snapshot=node.disk.read(path))
    content = content_of(world, [reader])
    reader.kill()
    with world.clients.stopped():
        lasting = [item for item, value in content.items() if value is not None and not may_vanish(world, value)]
        lacking = [str(item) for item in lasting if item.value_on(owner_of(world, item.slot)) is None]
        if cli.call("lost-writes", contact(node), path):
            world.fail(f"lost-writes cannot compare {path}: {cli.lines[-3:]}")
    commands = [shlex.split(line)[1:] for line in cli.lines if line.endswith(" --missing")]
    if lacking and not any(words[0] == "restore" and path in words for words in commands):
        world.fail(f"the cluster lacks {lacking[:3]}, and lost-writes does not say how to restore them")
    if lasting:
        job = Restore(world, path, content, [rule])
        job.cli = cli
        job.execute()
    node.disk.write(path, None)
    node.disk.edited.discard(path)  # No start reads this file.


STEPS: Final[Steps] = {
    "lose-peers": lose_peers,
    "lose-masters": lose_masters,
    "take-over": take_over,
    "replace": replace,
    "recover-and-return": recover_and_return,
    "bring-back": bring_back,
}
