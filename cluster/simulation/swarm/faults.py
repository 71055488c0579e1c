"""The table of faults. Each function runs up to its ``yield``, then the chores run, and then its rest.

A *blow* comes at a drawn moment of the first chore, and ends by itself. An *absence* lasts through all the chores.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

from cluster.simulation.clients.connection import Connection
from cluster.simulation.machines.server import DIR, PORT
from cluster.simulation.swarm.chores import lose_majority, replace_machines, save_everywhere, stop
from cluster.simulation.swarm.node import Node
from cluster.simulation.swarm.world import World
from cluster.simulation.system.failing_calls import OUTCOMES


class Fault(NamedTuple):
    """A row of the table."""

    text: str
    around: Callable[[World], Iterator[None]]
    chores: tuple[str, ...] | None = None
    """The chores during which the judge can decide this fault. None: all."""
    weight: int = 1


def _victim(world: World, nodes: list[Node]) -> Node:
    """Return one of the nodes, most often a master."""
    return world.rng.choices(nodes, [3 if node.is_master else 1 for node in nodes])[0]


# Blows ---------------------------------------------------------------------------------------------------------------


def _blow(hit: Callable[[World, Node], None], world: World) -> Iterator[None]:
    node = _victim(world, world.nodes)
    begin_ms = world.rng.randrange(world.rng.choice((100, 700)))

    def begin() -> None:
        world.trace("world", f"FAULT {hit.__name__.strip('_').replace('_', ' ')}: {node}")
        hit(world, node)

    world.troubles += 1
    world.scheduler.after(begin_ms, begin)
    yield


def _end_later(world: World, nodes: list[Node]) -> None:
    """Mend the network and start the nodes, before or after the cluster replaces them."""

    def end() -> None:
        world.trace("world", "END OF THE FAULT")
        world.network.cut.clear()
        world.cut_off.clear()
        world.troubles -= 1
        for node in nodes:
            node.start()

    world.scheduler.after(world.rng.choice((20, 20, 300, 1200, 2500)), end)


def _switch_off(world: World, nodes: list[Node]) -> None:
    for node in nodes:
        world.judge.failed[node] = "failover"
        world.judge.without_power.add(node)
        node.cut_power()
        _cut_off_zeros(node)
    _end_later(world, nodes)


def _cut_off_zeros(node: Node) -> None:
    """End the append-only files where a failed sync has left zeros, as an operator must. No node starts from them."""
    files, is_damaged = node.disk.files(DIR), False
    for path in sorted((path for path in files if path.endswith(".incr.aof")), key=lambda path: (len(path), path)):
        if is_damaged or files[path].endswith(b"\0"):
            node.disk.write(path, b"" if is_damaged else files[path].rstrip(b"\0"))
            is_damaged = True


def _kill(world: World, node: Node) -> None:
    world.judge.failed[node] = "failover"
    node.kill()
    _end_later(world, [node])


def _sigterm(world: World, node: Node) -> None:
    def look() -> None:
        return world.scheduler.after(20, look) if node.is_running else _end_later(world, [node])

    node.terminate()
    look()


def _power_cut(world: World, node: Node) -> None:
    _switch_off(world, [node])


def _power_cut_of_shard(world: World, node: Node) -> None:
    _switch_off(world, node.shard.nodes)


def _partition(world: World, node: Node) -> None:
    world.judge.failed[node] = "failover"
    world.cut_off.append(node)
    for other in world.nodes:
        if other is not node:
            world.network.cut |= {(node.ip, other.ip), (other.ip, node.ip)}
    _end_later(world, [])


def _failed_call(world: World, node: Node) -> None:
    """Let one call fail, often in a rewrite. A kill follows when the node has recovered, so that its files count."""
    call = world.rng.choice(list(OUTCOMES))
    outcome = world.rng.choice(("error", *OUTCOMES[call]))
    world.trace("world", f"one {call}: {outcome}")
    world.judge.failed[node], node.may_exit = "failover", True
    node.fail_call(call, outcome, world.rng.choice((0, 0, 1, 2)), late_ms=400)
    if node.server.settings.appendonly and world.rng.random() < 0.7:
        Connection(node, PORT).send([["BGREWRITEAOF"]], lambda _replies: None)
    world.scheduler.after(500, node.failing_calls.planned.clear)
    world.scheduler.after(2000, lambda: _kill(world, node))


def _failed_sync(world: World, node: Node) -> None:
    """Let the next sync fail. The machine loses its power soon afterwards, and with it all that is not synced."""
    world.judge.failed[node], node.may_exit = "failover", True
    failure, end_ms = node.fail_call("sync", "error"), world.now_ms + 1500

    def look() -> None:
        if failure.happened_ms is None and world.now_ms < end_ms:
            return world.scheduler.after(200, look)
        node.failing_calls.planned.clear()
        node.disk.lose_power()
        return _power_cut(world, node)

    look()


# Absences ------------------------------------------------------------------------------------------------------------


def _leave(world: World, node: Node) -> None:
    """Stop or kill a node, and wait until all others take it for failed."""
    world.trace("world", f"FAULT {node} leaves")
    if world.rng.random() < 0.5:
        stop(world, node)
    else:
        world.judge.failed[node] = "failover"
        node.kill()
    world.away.append(node)
    views = [other.state.nodes[node.node_id] for other in world.present]
    world.wait(lambda: not all(view.is_fail for view in views), f"{node} is not marked as failed")
    world.check()


def _come_back(world: World, node: Node) -> None:
    world.trace("world", f"END OF THE FAULT: {node} returns")
    world.away.remove(node)
    node.start()


def _copy_folder(world: World, node: Node) -> dict[str, bytes]:
    save_everywhere(world)
    files = node.disk.files(DIR)
    world.run(500)
    return files


def _away(world: World) -> Iterator[None]:
    _leave(world, node := world.rng.choice(world.nodes))
    yield
    _come_back(world, node)


def _away_until_majority_is_lost(world: World) -> Iterator[None]:
    _leave(world, node := world.rng.choice([node for node in world.nodes if not node.shard.is_ordinary]))
    yield
    lose_majority(world, node)


def _away_with_older_folder(world: World) -> Iterator[None]:
    node = _victim(world, [node for node in world.nodes if node.shard.is_ordinary])
    files = _copy_folder(world, node)
    _leave(world, node)
    yield
    node.replace_folder(files)
    _come_back(world, node)


def _away_with_empty_folder(world: World) -> Iterator[None]:
    _leave(world, node := world.rng.choice(world.nodes))
    yield
    replace_machines(world, [node])


def _older_folder_at_once(world: World) -> Iterator[None]:
    node = world.rng.choice([shard.master for shard in world.shards if shard.is_ordinary])
    files = _copy_folder(world, node)
    yield
    stop(world, node)
    world.trace("world", f"FAULT {node} gets its older folder")
    node.replace_folder(files)
    world.judge.with_older_folder.add(node)
    node.start()
    world.run(3000)  # The node follows its successor until it has the votes.


def _nothing(_world: World) -> Iterator[None]:
    yield


_WITH_BLOWS: Final = ("reshard", "failover")
_WITH_ABSENCES: Final = ("reshard", "reshard-key-by-key", "fix", "restore")

FAULTS: Final = {
    "no-fault": Fault("Nothing fails.", _nothing, weight=3),
    "kill": Fault("A node gets SIGKILL, and starts again.", partial(_blow, _kill), _WITH_BLOWS),
    "sigterm": Fault("A node gets SIGTERM, and starts again.", partial(_blow, _sigterm), _WITH_BLOWS),
    "power-cut": Fault("A machine loses its power.", partial(_blow, _power_cut), _WITH_BLOWS),
    "shard-power-cut": Fault("A whole shard loses its power.", partial(_blow, _power_cut_of_shard), _WITH_BLOWS),
    "partition": Fault("A node is cut off from the others.", partial(_blow, _partition), _WITH_BLOWS),
    "failed-call": Fault("One system call fails, is short or is late.", partial(_blow, _failed_call), _WITH_BLOWS),
    "failed-sync": Fault("One sync fails, and then the power.", partial(_blow, _failed_sync), _WITH_BLOWS),
    "away": Fault("A node is away, and returns with its own folder.", _away, _WITH_ABSENCES),
    "away-then-takeover": Fault(
        "A member is away, returns when the others are lost, and gets TAKEOVER.",
        _away_until_majority_is_lost,
        ("reshard",),
    ),
    "away-older-folder": Fault(
        "A node of an ordinary shard is away, and returns with an older folder.",
        _away_with_older_folder,
        _WITH_ABSENCES,
    ),
    "away-empty-folder": Fault("A node is away, and returns empty.", _away_with_empty_folder, _WITH_ABSENCES),
    "older-folder-at-once": Fault(
        "An ordinary master restarts with its folder from before the chores.",
        _older_folder_at_once,
        ("reshard", "reshard-key-by-key"),
    ),
}
