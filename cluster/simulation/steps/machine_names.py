"""The names by which a step means machines. A name is looked up when its step runs.

``node3``, ``sentinel0``    that machine
``shard3``                  the nodes of the shard of node3, its master first
``master3``                 the master of that shard
``replica3``, ``replica3b`` its first and its second other node
``replicas3``               all its other nodes
``shard-of-NAME`` …         the same four for the first machine of any name
``stranger-of-NAME``        a replica of an ordinary shard other than that machine's
``all``, ``nodes`` …        the rows of ``_GROUPS``; ``any-master`` and the like draw one machine of such a group
other names                 the machines that the step ``name`` has given them
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from typing import Final

from cluster.simulation.machines.node import Node
from cluster.simulation.world import World

_GROUPS: Final[dict[str, Callable[[World], list[Node]]]] = {
    "all": lambda world: [machine for machine in world.machines if machine not in world.away],
    "nodes": lambda world: world.present,
    "sentinels": lambda world: list(world.sentinels),
    "masters": lambda world: [node for node in world.present if any(map(node.claims, world.slots))],
    "replicas": lambda world: [node for node in world.present if node.is_ready and not node.is_master],
    "members": lambda world: [node for node in world.present if node.is_durable],
    "leaders": lambda world: [node for node in world.present if node.leads],
    "ordinary-nodes": lambda world: [node for node in world.present if not node.is_durable],
    "ordinary-masters": lambda world: [node for node in _GROUPS["masters"](world) if not node.is_durable],
    "spare-nodes": lambda world: [node for node in world.present if _is_spare(world, node)],
}
_PARTS: Final = {"shard": slice(None), "master": slice(1), "replica": slice(1, 2), "replicas": slice(1, None)}
_MACHINE: Final = re.compile(r"(node|sentinel)\d+")
_STRANGER: Final = "stranger-of-"
_PART_OF_SHARD: Final = re.compile(r"(?P<part>shard|master|replicas?)(?:(?P<index>\d+)(?P<second>b?)|-of-(?P<of>.+))")
FIXED_NAMES: Final = (*_GROUPS, *(f"any-{group[:-1]}" for group in _GROUPS if group.endswith("s")))
"""The names that have no number, and need no step that gives them."""


def is_name(word: str, given: Collection[str]) -> bool:
    """Return whether a word is a name of machines, in a script whose steps have given these names."""
    if word in given or word in FIXED_NAMES or _MACHINE.fullmatch(word):
        return True
    if word.startswith(_STRANGER):
        return is_name(word.removeprefix(_STRANGER), given)
    found = _PART_OF_SHARD.fullmatch(word)
    return found is not None and (found["of"] is None or is_name(found["of"], given))


def unknown_machine_in(world: World, word: str) -> str | None:
    """Return the machine that a name means by its number, if the world has never had that machine."""
    if found := _PART_OF_SHARD.fullmatch(word):
        return unknown_machine_in(world, found["of"] or f"node{found['index']}")
    return word if word not in world.names and _MACHINE.fullmatch(word) and not machines_named(world, word) else None


def machines_named(world: World, word: str) -> list[Node] | None:
    """Return the machines that a word stands for, or None if it is no name of machines."""
    if word in world.names:
        return world.names[word]
    if word in _GROUPS:
        return _GROUPS[word](world)
    if word.startswith("any-") and f"{word[4:]}s" in _GROUPS:
        group = _GROUPS[f"{word[4:]}s"](world)
        return world.rng.sample(group, min(1, len(group)))
    if _MACHINE.fullmatch(word):
        return [host for host in world.network.hosts.values() if isinstance(host, Node) and host.name == word]
    if word.startswith(_STRANGER):
        own = machines_named(world, f"shard-of-{word.removeprefix(_STRANGER)}") or []
        return [node for node in _GROUPS["replicas"](world) if node not in own and not node.is_durable][:1]
    if found := _PART_OF_SHARD.fullmatch(word):
        nodes = machines_named(world, found["of"] or f"node{found['index']}")
        return world.shard_of(nodes[0])[slice(2, 3) if found["second"] else _PARTS[found["part"]]] if nodes else []
    return None


def _is_spare(world: World, node: Node) -> bool:
    """Return whether the world can converge without this node."""
    others = [other for other in world.shard_of(node) if other is not node and other not in world.away]
    if node.is_durable:
        return len(others) >= node.shard.shard_config.quorum
    if not node.is_master:
        return not any(other.master is node for other in world.nodes if other is not node)
    voters = sum(other.in_cluster and other.state.myself.slot_count > 0 for other in world.present)
    return bool(others) and (voters >= 3 or bool(world.sentinels))
