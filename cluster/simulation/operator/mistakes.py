"""Runs CLI commands that would lose data, and checks that each fails without changing a key or forgetting a node."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Final

from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.external_server import ExternalServer
from cluster.simulation.machines.node import Node
from cluster.simulation.operator.canary_keys import canary_keys_in, differences, importers_of, owner_of
from cluster.simulation.operator.job import Words
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World

_HIGH_EPOCH: Final = 1000


class _Mistakes:
    """The mistakes that fit a world. Each method yields the commands of one kind, and prepares what they need."""

    def __init__(self, world: World) -> None:
        self._world, self._rng = world, world.rng
        self._running = [node for node in world.present if node.is_ready]
        self._owners = list(dict.fromkeys(owner_of(world, slot) for slot in world.slots))
        self._in_cluster = self._owners[0].in_cluster
        self._contact = contact(self._rng.choice(self._running) if self._in_cluster else self._owners[0])
        self._directory = world.cli.last_backup[0] if world.cli.last_backup else ""
        self._filled = sorted({item.slot for item, value in canary_keys_in(world).items() if value is not None})
        """The slots with keys that no client deletes."""

    def _removals(self, node: Node) -> Iterator[Words]:
        """Yield the commands that empty a node."""
        others = [other for other in self._running if other is not node]
        if others:
            yield "del-node", contact(self._rng.choice(others)), node.node_id
        masters = [other for other in self._owners if other in others and other is not node.master]
        if masters and node.is_ready:
            yield "replicate", contact(node), self._rng.choice(masters).node_id

    def remove_owner(self) -> Iterator[Words]:
        if self._in_cluster:
            yield from self._removals(self._rng.choice(self._owners))

    def ignore_open_slot(self) -> Iterator[Words]:
        for slot in self._world.slots:
            for target in importers_of(self._world, slot):
                if any(item.value_on(target) for item in self._world.cli.canary_keys if item.slot == slot):
                    source = owner_of(self._world, slot)
                    yield from self._removals(target)
                    yield self._rng.choice(
                        [
                            ("reshard", self._contact, "--to", target.node_id, "--ranges", slot),
                            ("del-node", contact(target), source.node_id, "--move-slots"),
                            ("rebalance", self._contact, "--weight", f"{source.node_id}=0"),
                        ]
                    )

    def ignore_outage(self) -> Iterator[Words]:
        for master in self._owners:
            if not master.is_running:
                yield from self._removals(master)
                replicas = [node for node in self._running if node.master is master]
                if len(replicas) == 1 and any(item.value_on(replicas[0]) for item in self._world.cli.canary_keys):
                    yield from self._removals(replicas[0])
                yield "fix", self._contact
                if self._rng.random() < 0.5:  # The CLI tries for some seconds.
                    yield "backup", self._contact, f"/partial-{self._world.now_ms}"

    def import_from_itself(self) -> Iterator[Words]:
        yield "import", self._contact, "--from", contact(self._rng.choice(self._running)), "--replace"

    def overwrite_backup(self) -> Iterator[Words]:
        if self._directory:
            yield "backup", self._contact, self._directory

    def restore_damaged_backup(self) -> Iterator[Words]:
        if self._directory:
            disk, copy = self._world.cli.disk, f"/damaged-{self._world.now_ms}"
            files = {path.replace(self._directory, copy): data for path, data in disk.files(self._directory).items()}
            path = self._rng.choice([path for path in files if path.endswith(".rdb")])
            data, middle = files[path], len(files[path]) * 3 // 4
            flipped = data[:middle] + bytes([data[middle] ^ 1]) + data[middle + 1 :]
            for name, content in (files | {path: self._rng.choice((None, data[:middle], flipped))}).items():
                disk.write(name, content)
            yield "restore", self._contact, copy, "--replace"

    def restore_one_shard_as_all(self) -> Iterator[Words]:
        if self._directory:
            shard = self._rng.choice(json.loads(self._read("manifest.json"))["shards"])
            if any(all(not first <= slot <= last for first, last in shard["slots"]) for slot in self._filled):
                yield "restore", self._contact, f"{self._directory}/{shard['file']['name']}", "--replace"

    def add_stranger(self) -> Iterator[Words]:
        """Yield commands that add a node of another cluster, which has keys and claims a slot."""
        owner = self._rng.choice(self._owners)
        if self._directory and self._filled and self._in_cluster and not owner.settings.cluster_members:
            stranger = ExternalServer(self._world, in_cluster=True, snapshot=self._read("shard-1.rdb"))
            if stranger.key_count:
                yield "add-node", contact(stranger), self._contact, "--master-id", owner.node_id
            stranger.try_command("CLUSTER", "SET-CONFIG-EPOCH", _HIGH_EPOCH)
            stranger.try_command("CLUSTER", "ADDSLOTS", slot := self._rng.choice(self._filled))
            if stranger.claims(slot) and owner_of(self._world, slot).is_ready:
                yield "meet", self._contact, contact(stranger)
            stranger.kill()

    def _read(self, name: str) -> bytes:
        return self._world.cli.disk.read(f"{self._directory}/{name}") or b""


_OF_LEFTOVERS: Final = (_Mistakes.ignore_open_slot, _Mistakes.ignore_outage)
"""The mistakes that need a rare state, and that the operator always makes in it."""
_USUAL: Final[list[Callable[[_Mistakes], Iterator[Words]]]] = [
    _Mistakes.remove_owner,
    _Mistakes.import_from_itself,
    _Mistakes.overwrite_backup,
    _Mistakes.restore_damaged_backup,
    _Mistakes.restore_one_shard_as_all,
    _Mistakes.add_stranger,
]


def _acquaintances(world: World) -> set[tuple[Node, Node]]:
    """Return each node of the cluster with each that it knows."""
    nodes = [node for node in world.present if node.in_cluster]
    return {(node, other) for node in nodes for other in nodes if other.node_id in node.state.nodes}


def mistakes(world: World, _nodes: list[Node], count: int = 0) -> None:
    """Make all mistakes that an open slot or a missing master allows, and so many kinds of others."""
    kinds, before = _Mistakes(world), canary_keys_in(world)
    for kind in (*_OF_LEFTOVERS, *world.rng.sample(_USUAL, count)):
        for words in kind(kinds):
            known = _acquaintances(world)
            if world.cli.call(*words) == 0:
                world.fail(f"the CLI does not refuse {' '.join(map(str, words))}: {world.cli.lines[-2:]}")
            if wrong := differences(before, canary_keys_in(world)):
                world.fail(f"the CLI has refused {words[0]}, but {wrong[0]}")
            if not known <= _acquaintances(world):
                world.fail(f"the CLI has refused {words[0]}, but the cluster has other nodes")


STEPS: Final[Steps] = {"mistakes": mistakes}
