"""The commands, faults and expectations that only durable shards have."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from typing import Final

from cluster.extensions.bootstrap.node_info import Stage
from cluster.extensions.durability.commits import format_ack
from cluster.extensions.durability.members import ANSWER_MS_MAX
from cluster.simulation.clients.connection import Reply
from cluster.simulation.machines.node import DIR, PORT, Node
from cluster.simulation.steps.flow import Steps, Wait
from cluster.simulation.steps.network import change_stream
from cluster.simulation.steps.processes import for_each
from cluster.simulation.world import World

HEARTBEAT_MS: Final = 700
"""A working master gets acknowledgements within this time."""
FORGE_MS: Final = 20
REPEAT_MS: Final = 300
_SAVED_POSITION: Final = re.compile(rb"\*3\r\n\$8\r\nREPLCONF\r\n\$6\r\nGETACK\r\n\$\d+\r\n\w+:(\d+):(\d+):[\w:-]+\r\n")


# Commands ---------------------------------------------------------------------------------------------------------


def switch_until_accepted(world: World, nodes: list[Node], mode: str) -> Iterator[Wait]:
    """Repeat ``switch`` at the node's present master until that answers OK, as the CLI does.

    Even without a fault, a master refuses while a replica needs a full sync.
    """
    deadline_ms = world.now_ms + world.patience_ms
    while world.now_ms < deadline_ms:
        replies = switch(nodes[0].master, mode)
        yield Wait(2 * ANSWER_MS_MAX, partial(len, replies))
        if replies == [b"OK"]:
            return
        yield Wait(REPEAT_MS)
    world.fail(f"{nodes[0].master} keeps refusing durable-writes {mode}")


def switch(node: Node, mode: str) -> list[Reply]:
    """Send CONFIG SET durable-writes. Return the list that will receive the reply, whose OK is a promise."""
    world = node.world
    received: list[Reply] = []

    def on_replies(replies: list[Reply]) -> None:
        world.trace(node.name, f"answers durable-writes {mode} with {replies[0]}")
        world.checker.majorities.answered(node, mode, is_ok=replies == [b"OK"])
        received.extend(replies)

    if node.is_ready and node.is_awake:
        world.checker.majorities.mode_requested(node, mode)
        node.request([["CONFIG", "SET", "durable-writes", mode]], on_replies)
        node.process.run_now()
    return received


def _awaits_assignment(node: Node) -> bool:
    """Return whether a node with ``cluster-members`` is empty.

    After CLUSTER MEET it would join as a new master instead of replacing a node.
    """
    return node.server.bootstrap is not None and node.server.bootstrap.engine.stage is Stage.EMPTY


def introduce(world: World, nodes: list[Node]) -> Iterator[Wait]:
    """Repeat CLUSTER MEET until these nodes and all others know each other. A forgotten id is banned for a while."""

    def strangers() -> list[tuple[Node, Node]]:
        running = [node for node in world.present if node.is_ready and not _awaits_assignment(node)]
        pairs = [(one, other) for one in running for other in running if one in nodes or other in nodes]
        return [(one, other) for one, other in pairs if other.node_id not in one.state.nodes]

    for _ in range(world.patience_ms // REPEAT_MS):
        if not strangers() and not any(node.is_starting for node in world.present):
            return
        for one, other in strangers():
            one.try_command("CLUSTER", "MEET", other.ip, PORT)
        yield Wait(REPEAT_MS)


def rejoin(world: World, nodes: list[Node]) -> Iterator[Wait]:
    """Repeat CLUSTER REPLICATE until the first node follows the elected master of the second node's shard."""
    node, member = nodes
    for _ in range(world.patience_ms // REPEAT_MS):
        for master in (other for other in world.shard_of(member) if other.leads):
            if node.master is master:
                return
            if node.is_master and node.key_count and not node.state.myself.slot_count:
                node.try_command("FLUSHALL")  # As in Redis, a restart after CLUSTER RESET brings the keys back.
            node.try_command("CLUSTER", "REPLICATE", master.node_id)
        yield Wait(REPEAT_MS)


def look(world: World, nodes: list[Node]) -> None:
    """Let a second client of each item read it from these nodes."""
    for client in world.clients.all:
        for node in nodes:
            client.read_from(node)


# Faults --------------------------------------------------------------------------------------------------------------


def cut_at_saved_position(_world: World, nodes: list[Node], kept_bytes: int = 0) -> None:
    """Cut the file of the first node, which is down, at its first saved position that the second node lacks."""
    node, other = nodes
    files = {path: content for path, content in node.disk.files(DIR).items() if path.endswith(".incr.aof")}
    path = max(files, key=lambda path: (len(path), path))
    for found in _SAVED_POSITION.finditer(files[path]):
        if (int(found[1]), int(found[2])) > other.shard.position:
            node.disk.write(path, files[path][: found.start() + kept_bytes])
            return


def misspell(replica: Node, word: str) -> None:
    """Change the last letter of the next occurrence of a word in the stream to a replica.

    It waits while the replica is in no durable shard, because it would skip the command and diverge, as in Redis.
    """
    is_due = True

    def change(data: bytes) -> bytes:
        nonlocal is_due
        if is_due and replica.is_durable and word.encode() in data:
            is_due, data = False, data.replace(word.encode(), f"{word[:-1]}_".encode(), 1)
            replica.expected_errors += 1
        return data

    change_stream(replica, change)


def forge_acks(world: World, nodes: list[Node], duration_ms: int) -> Iterator[Wait]:
    """Forge acknowledgements of log markers from other members on a replica's link.

    The master must count only those of the replica itself.
    """
    impostor, master = nodes[0], nodes[0].master
    links = [end for end in impostor.endpoints if end.port == PORT and end.is_outbound]
    others = [node_id for node_id in master.shard.shard_config.members[1:] if node_id != impostor.node_id]
    for _ in range(duration_ms // FORGE_MS):
        (term, index), marked_ms = master.shard.position, master.durability.commits.marked_ms
        for node_id in others:
            text = f"{node_id} {term} {index} {marked_ms} 0".encode()
            world.network.push(links[-1], format_ack(impostor.replication.state.master_repl_offset, text))
        yield Wait(FORGE_MS)


# Expectations --------------------------------------------------------------------------------------------------------


def expect_commits(world: World, nodes: list[Node], within_ms: int = HEARTBEAT_MS) -> None:
    """Fail unless one of the nodes serves as master within the time, and a majority acknowledges a new log marker."""
    begin_ms = {node: node.now_ms for node in nodes}

    def commits(node: Node) -> bool:
        return node.leads and node.admits_clients() and node.durability.commits.has_majority_since(begin_ms[node])

    world.run_while(lambda: not any(map(commits, nodes)), f"none of {nodes} commits writes", within_ms)


def expect_own_shards(world: World, nodes: list[Node]) -> None:
    """Fail unless each of the nodes leads a shard with an id of its own."""
    if len({node.shard.shard_config.shard_id for node in nodes if node.leads}) < len(nodes):
        world.fail(f"{nodes} do not lead different shards")


STEPS: Final[Steps] = {
    "switch": for_each(switch),
    "switch-until-accepted": switch_until_accepted,
    "introduce": introduce,
    "rejoin": rejoin,
    "look": look,
    "cut-at-bookmark": cut_at_saved_position,
    "misspell": for_each(misspell),
    "forge-acks": forge_acks,
    # Refuse new connections of other machines to the client port, until `repair-network`.
    "close-port": for_each(lambda node: node.network.closed_ports.add((node.ip, PORT))),
    "expect-commits": expect_commits,
    "expect-own-shards": expect_own_shards,
}
