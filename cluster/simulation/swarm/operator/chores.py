"""The chores with the real tool."""

from __future__ import annotations

from typing import Final

from cluster.simulation.swarm.machines.node import Node
from cluster.simulation.swarm.machines.tool import contact
from cluster.simulation.swarm.steps.flow import Steps
from cluster.simulation.swarm.world import World


def reshard(world: World, _nodes: list[Node], *options: int | str) -> None:
    """Move a slot in use to another shard. A shard with an absent node takes part."""
    masters = [node for node in world.present if node.is_master and node.state.myself.slot_count]
    moves = [(slot, source, target) for source in masters for target in masters for slot in world.slots]
    moves = [move for move in moves if move[1] is not move[2] and move[1].claims(move[0])]
    near = [move for move in moves if any(node in world.shard_of(end) for node in world.away for end in move[1:])]
    slot, _, target = world.rng.choice(near or moves)

    def run() -> bool:
        master = world.shard_of(target)[0]
        words = ("reshard", contact(master), "--to", master.node_id, "--ranges", slot, *options)
        return master.claims(slot) or world.tool.call(*words) == 0

    is_troubled = world.scripts > 0
    has_succeeded = run()
    if is_troubled:
        world.heal()
        has_succeeded = run()
    world.calm_down()
    if not has_succeeded or not world.shard_of(target)[0].claims(slot):
        world.fail(f"reshard has not moved slot {slot}: {world.tool.lines[-3:]}")


STEPS: Final[Steps] = {"reshard": reshard}
