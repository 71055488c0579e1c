"""The table of chores: an operator's routines, with the real tool and the steps of the how-to pages.

A chore begins in a calm cluster. After it, the cluster must serve every item.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.simulation.machines.server import PORT
from cluster.simulation.operators.tool import contact
from cluster.simulation.swarm.node import EVERYSEC_MS, Node, Shard
from cluster.simulation.swarm.world import TAGS, World


class Chore(NamedTuple):
    """A row of the table."""

    text: str
    perform: Callable[[World], None]
    weight: int = 1


def _choose_move(world: World) -> tuple[int, Shard, Shard]:
    """Return a slot with keys, its shard, and another shard. A shard with an absent node takes part."""
    owners = {
        slot: shard
        for slot in TAGS.values()
        for shard in world.shards
        if shard.master.state.owners[slot] is shard.master.state.myself
    }
    moves = [(slot, source, target) for slot, source in owners.items() for target in world.shards if target != source]
    return world.rng.choice([move for move in moves if all(node.shard in move for node in world.away)])


def _choose_ordinary_move(world: World) -> tuple[int, Shard, Shard] | None:
    moves = (_choose_move(world) for _ in range(20))
    return next((move for move in moves if move[1].is_ordinary and move[2].is_ordinary), None)


def _move(world: World, slot: int, target: Shard, *options: str) -> None:
    def words() -> tuple[str | int, ...]:
        return "reshard", world.contact(), "--to", target.master.node_id, "--ranges", slot, *options

    def has_moved() -> bool:
        return target.master.state.owners[slot] is target.master.state.myself

    is_troubled = world.troubles > 0
    has_succeeded = world.try_tool(*words())
    assert has_succeeded or is_troubled, f"reshard fails without a fault: {world.tool.lines[-3:]}"
    world.calm_down()
    if is_troubled and not has_moved():
        world.call_tool(*words())
        world.calm_down()
    assert has_moved(), f"reshard has succeeded, but slot {slot} has not moved"


def _save(world: World, node: Node) -> None:
    world.wait(lambda: world.command(node, "SAVE") != b"OK", f"{node} cannot save")


def save_everywhere(world: World) -> None:
    """Bring all data into the nodes' files. The tool promises that neither for MIGRATE nor for RESTORE."""
    world.rest()
    settings = world.nodes[0].server.settings
    if settings.appendonly:
        world.run(0 if settings.appendfsync == "always" else EVERYSEC_MS)
    elif settings.save:
        for node in world.present:
            _save(world, node)
    world.is_writing = True


def _reshard(world: World) -> None:
    slot, _, target = _choose_move(world)
    _move(world, slot, target)


def _reshard_key_by_key(world: World) -> None:
    if move := _choose_ordinary_move(world):
        _move(world, move[0], move[2], "--key-by-key", "--pipeline", "1")
        save_everywhere(world)


def _fix(world: World) -> None:
    if move := _choose_ordinary_move(world):
        slot, source, target = move[0], move[1].master, move[2].master
        world.command(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        world.command(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
        for key in world.command(source, "CLUSTER", "GETKEYSINSLOT", slot, 1):
            world.command(source, "MIGRATE", target.ip, PORT, key, 0, 1000)
        world.run(500)
        world.call_tool("fix", world.contact())
        assert not source.state.migrating and not target.state.importing, f"fix has left slot {slot} open"
        world.calm_down()
        save_everywhere(world)


def _failover(world: World) -> None:
    node, is_troubled = world.rng.choice([node for node in world.present if not node.is_master]), world.troubles > 0
    reply = world.command(node, "CLUSTER", "FAILOVER")
    if not is_troubled:
        world.wait(lambda: not node.is_master, f"{node} is no master; CLUSTER FAILOVER has answered {reply!r}")


def _rolling_restart(world: World) -> None:
    nodes = world.rng.choice(world.shards).nodes
    for node in world.rng.sample(nodes, len(nodes)):
        stop(world, node)
        node.start()
        world.calm_down()


def stop(world: World, node: Node) -> None:
    """Send SIGTERM, and wait for the end of the process."""
    world.trace("world", f"SIGTERM to {node}")
    node.terminate()
    world.wait(lambda: node.is_running, f"{node} has not stopped")


def _add_empty(world: World, node: Node, master: Node) -> None:
    node.replace_folder({})
    node.start()
    world.wait(lambda: not node.is_ready, f"{node} does not start")
    world.call_tool("add-node", contact(node), contact(master), "--master-id", master.node_id)
    world.wait(lambda: node.is_master or node.place is None, f"{node} has not copied {master}")


def replace_machines(world: World, lost: list[Node]) -> None:
    """Follow "Replace a lost machine" for nodes that are away, and whose shards have masters."""
    old_ids = [node.node_id for node in lost]
    for node in lost:
        _add_empty(world, node, node.shard.master)
        world.away.remove(node)
    world.calm_down()
    for node, old_id in zip(lost, old_ids, strict=True):
        world.call_tool("del-node", contact(node.shard.master), old_id)


def _remove_and_add(world: World) -> None:
    node = world.rng.choice([node for node in world.present if not node.is_master])
    master = node.shard.master
    world.call_tool("del-node", contact(master), node.node_id)
    stop(world, node)
    _add_empty(world, node, master)


def _restore(world: World) -> None:
    folder, end_backup = f"/backup-{world.now_ms}", world.judge.begin_backup()
    world.call_tool("backup", world.contact(), folder)
    backup = end_backup()
    world.tool.disk.lose_power()
    world.run(700)
    if world.rng.random() < 0.5:
        _reshard(world)
    world.stop_clients()
    has_succeeded, lines = world.try_tool("restore", world.contact(), folder, "--replace"), world.tool.lines
    left_out = [line for line in lines if "Left out" in line]
    names_absent_replica = len(left_out) == 1 and any(contact(node) in left_out[0] for node in world.away)
    assert has_succeeded or (names_absent_replica and "Restored" in lines[-1]), f"restore fails: {lines[-3:]}"
    world.judge.restored(backup)
    save_everywhere(world)


def _promote(world: World, node: Node) -> None:
    def lacks_slots() -> bool:
        return not all(other.state.nodes[node.node_id].slot_count for other in world.present)

    if lacks_slots():
        reply = world.command(node, "CLUSTER", "FAILOVER", "TAKEOVER")
        world.wait(lacks_slots, f"{node} has not taken over; TAKEOVER has answered {reply!r}")
        world.run(500)


def _take_over(world: World, survivors: list[Node], lost: list[Node]) -> None:
    """Follow "Recover without a majority". A survivor that is away starts after the others are lost."""
    for node in lost:
        world.trace("world", f"{node} is lost for good")
        world.judge.failed[node] = "takeover"
        node.kill()
    world.away = list(lost)
    for node in survivors:
        node.start()
    world.run(2000)
    for node in survivors:
        _promote(world, node)
    replace_machines(world, lost)


def lose_majority(world: World, survivor: Node) -> None:
    """Lose all members of a durable shard but one, and recover from that one."""
    _take_over(world, [survivor], [node for node in survivor.shard.nodes if node is not survivor])


def _durable_takeover(world: World) -> None:
    members = [node for node in world.nodes if not node.shard.is_ordinary]
    lose_majority(world, world.rng.choice([node for node in members if not node.is_master]))


def _ordinary_takeover(world: World) -> None:
    shards = [shard for shard in world.shards if shard.is_ordinary][:2]
    survivors = [node for shard in shards for node in shard.nodes if not node.is_master]
    _take_over(world, survivors, [shard.master for shard in shards])


CHORES: Final = {
    "reshard": Chore("A slot moves as a whole.", _reshard, weight=6),
    "reshard-key-by-key": Chore("A slot moves key by key between ordinary shards.", _reshard_key_by_key, weight=2),
    "fix": Chore("A move key by key is left half done, and fix ends it.", _fix),
    "failover": Chore("A replica gets CLUSTER FAILOVER.", _failover),
    "rolling-restart": Chore("The nodes of a shard restart one after another.", _rolling_restart),
    "remove-and-add": Chore("del-node removes a replica, and add-node adds it again, empty.", _remove_and_add),
    "restore": Chore("A backup is taken while clients write, and later replaces all data.", _restore),
    "durable-takeover": Chore("Two members are lost, and the third gets TAKEOVER.", _durable_takeover),
    "ordinary-takeover": Chore("Two masters are lost, and their replicas get TAKEOVER.", _ordinary_takeover),
}
