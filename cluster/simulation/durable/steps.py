"""The faults and orders of durable shards (see faults.KINDS).

Invariants  A fault that takes data from a member spares a shard in which another member lacks data or promises less,
            because only an operator could heal that shard.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.durability.commits import format_ack
from cluster.durability.members import ANSWER_MS_MAX
from cluster.durability.records import Memory
from cluster.persistence.snapshot import BOOKMARK_FIELD
from cluster.simulation.clients.connection import Word
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.machines.node import NODES_CONF
from cluster.simulation.machines.server import DIR, PORT, SimulatedServer
from cluster.simulation.system.network import Endpoint

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

Step: TypeAlias = Callable[[DurableWorld, DurableNode, int], object]
GroupStep: TypeAlias = Callable[[DurableWorld, list[DurableNode], int], object]

LOAD_WAIT_MS: Final = 5000
ELECTION_WAIT_MS: Final = 2000
MEET_MS: Final = 120
FORGE_MS: Final = 20
"""The time between two forged acknowledgements."""
_OTHER_DIR: Final = "/elsewhere"
_BOOKMARK: Final = re.compile(rb"\*3\r\n\$8\r\nREPLCONF\r\n\$6\r\nGETACK\r\n\$\d+\r\n\w+:(\d+):(\d+):[\w:-]+\r\n")


def for_all(step: GroupStep) -> Perform:
    """Return the fault that takes a step with all its nodes."""

    def perform(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
        assert isinstance(world, DurableWorld)
        step(world, [node for node in machines if isinstance(node, DurableNode)], value)

    return perform


def for_each(step: Step) -> Perform:
    """Return the fault that takes a step with each of its nodes."""
    return for_all(lambda world, nodes, value: [step(world, node, value) for node in nodes])


def command(*words: Word) -> Perform:
    """Return the fault that sends a command to each of its nodes. The word ``#`` stands for the fault's value."""
    return for_each(lambda _world, node, value: node.order(*[value if word == "#" else word for word in words]))


def _is_spare(world: DurableWorld, node: DurableNode) -> bool:
    """Return whether the shard survives that this node loses its data."""
    others = [other for other in world.nodes_of_shard(node.shard.charter.shard_id) if other is not node]
    are_sound = all(other.shard.storage is Memory.INTACT and other not in world.misspelled for other in others)
    return len(others) > 1 and are_sound and world.is_complete(node)


def _streams(node: DurableNode, *, is_outbound: bool) -> list[Endpoint]:
    """Return this node's ends of its links to a master (outbound), or to replicas."""
    return [end for end in node.endpoints if end.port == PORT and end.is_outbound == is_outbound and not end.is_broken]


# -- machines -------------------------------------------------------------------------------------------


def _put_master_first(world: DurableWorld, _nodes: list[DurableNode], _value: int) -> None:
    """Let node 0 of the following faults be a master."""
    world.hosts().sort(key=lambda node: not (isinstance(node, DurableNode) and node.shard.leads))


def _only_read(world: DurableWorld, nodes: list[DurableNode], _value: int) -> None:
    """Let clients send only reads to these nodes. No write that waits for a majority delays the reads then."""
    world.history.only_read = nodes


def _lose_memory(world: DurableWorld, node: DurableNode, value: int) -> None:
    """Cut the power of a node for ``value`` milliseconds, unless another member of its shard lacks data."""
    if world.is_complete(node):
        node.cut_power()
        world.scheduler.after(value, lambda: None if node.is_running else node.start())


def _cut_off_heir(world: DurableWorld, node: DurableNode, value: int) -> None:
    """Wait for the election of a node, and cut it off ``value`` milliseconds later."""
    for _ in range(ELECTION_WAIT_MS):
        if node.leads:
            world.run(value)
            world.partition([node])
            return
        world.run(1)


# -- files ----------------------------------------------------------------------------------------------


def _appendonly_no(world: DurableWorld, node: DurableNode, _value: int) -> None:
    if _is_spare(world, node):
        node.order("CONFIG", "SET", "appendonly", "no")


def _appendonly_yes(_world: DurableWorld, node: DurableNode, value: int) -> None:
    """Send CONFIG SET appendonly yes. The rewrite takes ``value`` milliseconds."""
    usual_ms, node.child_ms = node.child_ms, value
    node.order("CONFIG", "SET", "appendonly", "yes")
    node.child_ms = usual_ms


def _appendfsync(world: DurableWorld, node: DurableNode, value: int) -> None:
    """Send CONFIG SET appendfsync: everysec for an odd ``value``, otherwise always."""
    if not value % 2 or _is_spare(world, node):
        node.order("CONFIG", "SET", "appendfsync", "everysec" if value % 2 else "always")


def _set_dir(_world: DurableWorld, node: DurableNode, value: int) -> None:
    """Set ``dir`` to another folder (1), or to that of the configuration file (0)."""
    node.disk.make_folder(_OTHER_DIR)
    node.order("CONFIG", "SET", "dir", _OTHER_DIR if value else DIR)


def _replace_data_files(node: DurableNode, files: dict[str, bytes] | None) -> None:
    """Replace the data files of a node that is down. nodes.conf stays."""
    if files is not None and not node.is_running:
        node.disk.replace_files(DIR, files | {NODES_CONF: node.disk.read(NODES_CONF) or b""})


def _last_file(node: DurableNode) -> tuple[str, bytes]:
    """Return the path and the content of the file to which a node appends."""
    files = [item for item in node.disk.files(DIR).items() if item[0].endswith(".incr.aof")]
    return max(files, key=lambda item: (len(item[0]), item[0]), default=("", b""))


def _truncate_file(_world: DurableWorld, node: DurableNode, value: int) -> None:
    """Cut the file of a node that is down in the middle of a bookmark. It loses ``value`` bookmarks."""
    path, content = _last_file(node)
    if not node.is_running and (bookmarks := list(_BOOKMARK.finditer(content))[-value:]):
        node.disk.write(path, content[: bookmarks[0].end() - 5])


def _tear_write(_world: DurableWorld, nodes: list[DurableNode], _value: int) -> None:
    """Cut the power of the first node in the middle of a write that the others lack: its bookmark is missing."""
    node, *others = nodes
    if not node.is_awake or not all(other.is_running and other.shard.has_data for other in others):
        return
    node.cut_power()
    (path, content), known = _last_file(node), max(other.shard.position for other in others)
    if later := [found for found in _BOOKMARK.finditer(content) if (int(found[1]), int(found[2])) > known]:
        node.disk.write(path, content[: later[0].start()])


# -- links ----------------------------------------------------------------------------------------------


def _fail_command(world: DurableWorld, node: DurableNode, value: int) -> None:
    """For ``value`` milliseconds, let a replica get a command that it does not know in place of a write."""
    if _is_spare(world, node):
        world.misspelled[node] = b"APPEND"
        world.scheduler.after(value, lambda: world.spell_right(node))


def _send_old_snapshots(world: DurableWorld, node: DurableNode, _value: int) -> None:
    """Let a master's snapshots arrive without a position, like those of an old 0.1 build. Needs ``rdbchecksum no``."""
    for end in _streams(node, is_outbound=False):
        assert end.peer is not None
        world.misspelled[end.peer.host] = BOOKMARK_FIELD


def _stall_streams(world: DurableWorld, master: DurableNode, value: int) -> None:
    """Delay a master's streams by ``value`` milliseconds, as TCP does after a partition. New connections work."""
    for end in _streams(master, is_outbound=False):
        end.stalled_until_ms = world.now_ms + value


def _close_client_port(world: DurableWorld, node: DurableNode, value: int) -> None:
    """End the replication links of a node, and refuse new ones for ``value`` milliseconds. Its bus works."""
    address = (node.ip, PORT)
    world.network.closed_ports.add(address)
    world.scheduler.after(value, lambda: world.network.closed_ports.discard(address))
    for end in _streams(node, is_outbound=False):
        world.network.reset(end)


def _forge_acks(world: DurableWorld, nodes: list[DurableNode], value: int) -> None:
    """For ``value`` milliseconds, let the second node's link acknowledge the first node's marks for the others.

    The link does not lie in its own name, because a master must believe that.
    """
    master, impostor = nodes

    def forge() -> None:
        numbers = (*master.shard.position, master.durability.commits.marked_ms)
        others = [node_id for node_id in master.shard.charter.members[1:] if node_id != impostor.node_id]
        texts = [b"%b %d %d %d 0" % (node_id.encode(), *numbers) for node_id in others]
        for end in _streams(impostor, is_outbound=True):
            if end.peer is not None and end.peer.host is master:
                offset = impostor.replication.state.master_repl_offset
                world.network.push(end, b"".join(format_ack(offset, text) for text in texts))

    for delay_ms in range(0, value, FORGE_MS):
        world.scheduler.after(delay_ms, forge)


# -- orders ---------------------------------------------------------------------------------------------


def _forget(_world: DurableWorld, nodes: list[DurableNode], _value: int) -> None:
    """Let the first node forget the others."""
    for other in nodes[1:]:
        nodes[0].order("CLUSTER", "FORGET", other.node_id)


def _reset_and_meet(world: DurableWorld, node: DurableNode, _value: int) -> None:
    node.order("CLUSTER", "RESET", "SOFT")
    for other in world.nodes:
        if other is not node:
            world.meet(node, other)


def _end_durable_writes_now(world: DurableWorld, node: DurableNode, _value: int) -> None:
    """Order ``durable-writes no``, and cut the master off as it answers. The members do not hear of the end."""
    node.request([["CONFIG", "SET", "durable-writes", "no"]], lambda _replies: world.partition([node]))


def _switch_and_cut(world: DurableWorld, nodes: list[DurableNode], value: int) -> None:
    """Order ``yes`` (1) or ``no`` (0) on a master, and cut its link to the second node as the order runs."""
    master, replica = nodes
    mode = "yes" if value else "no"
    master.order("CONFIG", "SET", "durable-writes", mode)
    for _ in range(2 * ANSWER_MS_MAX):
        if master.settings.durable_writes != mode:
            world.run(1)
    world.network.cut |= {(master.ip, replica.ip), (replica.ip, master.ip)}


def _take_epochs(world: DurableWorld, nodes: list[DurableNode], value: int) -> None:
    """Let these nodes outbid each other ``value`` times with CLUSTER BUMPEPOCH. The first has the last word."""
    for node in nodes[::-1] * value:
        node.order("CLUSTER", "BUMPEPOCH")
        for other in nodes:
            if other is not node:
                world.meet(node, other)  # Its message carries the epoch.
        world.run(MEET_MS)


DURABLE_STEPS: Final[dict[str, Perform]] = {
    "master-first": for_all(_put_master_first),
    "only-read": for_all(_only_read),
    "lose-memory": for_each(_lose_memory),
    "cut-off-heir": for_each(_cut_off_heir),
    "await-load": for_each(lambda world, node, _: world.run_until(lambda: node.shard.is_loading, LOAD_WAIT_MS)),
    "appendonly-no": for_each(_appendonly_no),
    "appendonly-yes": for_each(_appendonly_yes),
    "appendfsync": for_each(_appendfsync),
    "set-dir": for_each(_set_dir),
    "put-back-files": for_each(lambda _world, node, _value: _replace_data_files(node, node.backup)),
    "remove-files": for_each(lambda _world, node, _value: _replace_data_files(node, {})),
    "truncate-file": for_each(_truncate_file),
    "tear-write": for_all(_tear_write),
    "fail-command": for_each(_fail_command),
    "send-old-snapshots": for_each(_send_old_snapshots),
    "stall-streams": for_each(_stall_streams),
    "watch-stream": for_all(lambda *_: None),  # Stored runs name it. A replica always watches its link.
    "close-client-port": for_each(_close_client_port),
    "forge-acks": for_all(_forge_acks),
    "forget": for_all(_forget),
    "leave-shard": command("CLUSTER", "REPLICATE", "NO", "ONE"),
    "join-shard": for_all(lambda _world, nodes, _value: nodes[0].order("CLUSTER", "REPLICATE", nodes[1].node_id)),
    "reset-and-meet": for_each(_reset_and_meet),
    "begin-durable-writes": command("CONFIG", "SET", "durable-writes", "yes"),
    "end-durable-writes": command("CONFIG", "SET", "durable-writes", "no"),
    "end-durable-writes-now": for_each(_end_durable_writes_now),
    "switch-and-cut": for_all(_switch_and_cut),
    "set-failover-timeout": command("CONFIG", "SET", "cluster-manual-failover-timeout", "#"),
    "set-sync-delay": command("CONFIG", "SET", "repl-diskless-sync-delay", "#"),
    "take-epochs": for_all(_take_epochs),
    "give-up-slot": command("CLUSTER", "DELSLOTS", "#"),
    "claim-slot": command("CLUSTER", "ADDSLOTS", "#"),
    "rename-history": command("DEBUG", "CHANGE-REPL-ID"),
}
"""The rows of ``faults.KINDS`` that need a :class:`DurableWorld`."""
