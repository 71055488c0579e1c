"""Rolling updates as a StatefulSet makes them, and their effects on zones and on configured users."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterator
from typing import Final

from cluster.extensions.bootstrap.waiting import LOST_FILES
from cluster.gossip.extensions import persistence_levels
from cluster.node.monitoring.readiness import reason_to_wait
from cluster.simulation.checkers.sharing import PASSWORD
from cluster.simulation.machines.node import CONFIG_PATH, Node
from cluster.simulation.steps.flow import Steps, Wait
from cluster.simulation.world import WAIT_MS_MAX, World

_PROBE_MS: Final = 100
_USER: Final = "configured"
"""The user that only its line defines. No step sends a command about it."""


def update(world: World, nodes: list[Node]) -> Iterator[Wait]:
    """Restart nodes from the last one on, each when the one before it is ready. Other nodes may be down meanwhile."""
    for node in sorted(nodes, key=lambda node: -node.index):
        world.clients.hurry(200)
        if not (yield from _restart(world, node)):
            return


def _restart(world: World, node: Node) -> Generator[Wait, None, bool]:
    """Send SIGTERM, and SIGKILL after the grace period. Start the node, and wait until it is ready.

    Return False if the update must end here, because only the operator on call can repair the node's shard.
    """
    process = node.process
    node.shut_down()
    yield Wait(world.patience_ms, lambda: not process.is_alive)
    if process.is_alive:
        node.kill()
    node.start_when_down()
    for _ in range(WAIT_MS_MAX // _PROBE_MS):
        if node.is_ready and node.is_awake and reason_to_wait(node.server) is None:
            return True
        if world.operator is not None and _has_lost_all_data(world, world.shard_of(node)):
            return False
        yield Wait(_PROBE_MS)
    world.fail(f"{node} blocks the update: {reason_to_wait(node.server) if node.is_ready else 'it does not run'}")


def _has_lost_all_data(world: World, shard: list[Node]) -> bool:
    """Return whether a shard has lost a disk, an empty node awaits those files, and no node has a key."""
    return (
        not world.checker.operator_acts.erased.isdisjoint(shard)
        and all(node.is_ready and node.is_awake and not node.is_loading for node in shard)
        and any(LOST_FILES in (reason_to_wait(node.server) or "") for node in shard)
        and all(node.command("DBSIZE") == 0 for node in shard)
    )


def expect_even_zones(world: World, _nodes: list[Node]) -> None:
    """Fail if a master's zone keeps two masters more than the zone of its replica, which saves as well."""

    def unevenness() -> str:
        counts = Counter(node.settings.availability_zone for node in world.present if node.state.myself.slot_count)
        for node in world.present:
            gap = counts[node.master.settings.availability_zone] - counts[node.settings.availability_zone]
            if gap > 1 and persistence_levels.persists_as_well(
                node.state.myself.persistence_level, node.master.state.myself.persistence_level
            ):
                return f"{node} stays a replica, although the masters are in {dict(counts)}"
        return ""

    world.run_while(unevenness)


def add_user_line(world: World, _nodes: list[Node]) -> None:
    """Put a further ``user`` line into the files of all nodes."""
    world.settings[f"user {_USER}"] = f"on >{PASSWORD.decode()} +get"


def remove_user_line(world: World, _nodes: list[Node]) -> None:
    """Take that line out of all files, also where a node has rewritten it."""
    world.settings.pop(f"user {_USER}", None)
    for node in world.nodes:
        lines = (node.disk.read(CONFIG_PATH) or b"").decode().splitlines(keepends=True)
        node.disk.write(CONFIG_PATH, "".join(line for line in lines if line.split()[:2] != ["user", _USER]).encode())


def expect_removed_user(world: World, _nodes: list[Node]) -> None:
    """Fail unless all nodes soon refuse the user of that line."""
    world.run_while(
        lambda: any(node.server.acl.authenticate(_USER.encode(), PASSWORD) for node in world.present),
        f"the user {_USER} stays without its line",
    )


STEPS: Final[Steps] = {
    "update": update,
    "expect-even-zones": expect_even_zones,
    "add-user-line": add_user_line,
    "remove-user-line": remove_user_line,
    "expect-removed-user": expect_removed_user,
}
