"""The steps that configure and start the machines and the clients."""

from __future__ import annotations

from random import Random
from typing import Final

from cluster.simulation.machines import topologies
from cluster.simulation.machines.node import Node
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World


def configure(world: World, nodes: list[Node], directive: str, *words: int | str) -> None:
    """Put a directive into the files of these nodes, or without nodes into all files. The next start reads it."""
    value = words[0] if len(words) == 1 else " ".join(map(str, words))
    for configuration in [node.directives for node in nodes] or [world.settings]:
        configuration[directive.replace("-", "_")] = value


def cluster(world: World, _nodes: list[Node], *shards: int | str) -> None:
    """Start a cluster. Each value is a shard: its number of nodes, and perhaps ``durable-writes``, as in ``3:yes``."""
    parts = (str(shard).partition(":") for shard in shards)
    topologies.start_cluster(world, [topologies.Shape(int(size), mode) for size, _, mode in parts])


def servers(world: World, _nodes: list[Node], count: int, form: str = "") -> None:
    """Start a master without cluster mode and its replicas, perhaps as a ``chain`` or in ``one-directory``."""
    topologies.start_servers(world, count, form)


def watch(world: World, _nodes: list[Node], count: int, *options: str) -> None:
    """Start Sentinels. Each option is a word such as ``quorum=1``; those of SENTINEL DEBUG end with ``-period``."""
    pairs = {name: int(value) for name, _, value in (option.partition("=") for option in options)}
    periods = {name: pairs.pop(name) for name in list(pairs) if name.endswith("-period")}
    topologies.start_sentinels(world, count, pairs, topologies.SHORT_PERIODS | periods)


def follow(world: World, nodes: list[Node]) -> None:
    """Start a server without cluster mode that replicates a node."""
    follower = topologies.start_follower(world, nodes[0])
    world.names["follower"] = [follower]


def unfollow(world: World, nodes: list[Node]) -> None:
    """End such servers for good."""
    for follower in nodes:
        follower.kill()
        world.followers.remove(follower)


def load_time(world: World, nodes: list[Node], duration_ms: int) -> None:
    """Set the time in which these machines, or all, read a data file."""
    world.load_ms = world.load_ms if nodes else duration_ms
    for node in nodes or world.servers:
        node.disk.load_ms = duration_ms


def child_time(world: World, nodes: list[Node], duration_ms: int) -> None:
    """Set the time for which a forked child runs on these machines, or on all."""
    world.child_ms = world.child_ms if nodes else duration_ms
    for node in nodes or world.servers:
        node.child_ms = duration_ms


def buffers(world: World, _nodes: list[Node], size_bytes: int) -> None:
    """Set how much a connection buffers before its sender blocks."""
    world.network.buffer_bytes = size_bytes


def word_size(world: World, _nodes: list[Node], size_bytes: int) -> None:
    """Let some of the words that clients write be longer by this size."""
    world.clients.padding = Random(size_bytes).randbytes(size_bytes // 2).hex().encode()


STEPS: Final[Steps] = {
    "set": configure,
    "cluster": cluster,
    "servers": servers,
    "watch": watch,
    "follow": follow,
    "unfollow": unfollow,
    "clients": lambda world, _nodes, *workloads: world.add_clients(*workloads),
    "load-time": load_time,
    "child-time": child_time,
    "buffers": buffers,
    "word-size": word_size,
}
