"""The steps of the scenarios about files. They follow one another, and each takes as long as it needs."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.simulation.clients.connection import Reply
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import NODES_CONF
from cluster.simulation.machines.server import DIR, SimulatedServer
from cluster.simulation.storage.world import ChainWorld, StorageHistory, StorageWorld

if TYPE_CHECKING:
    from cluster.simulation.faults import Perform

Step: TypeAlias = Callable[[SimulatedServer, int], object]

BACKLOG_BYTES: Final = 16 * 1024
PATIENCE_MS: Final = 1300


def _has_synced(node: SimulatedServer, prefix: str) -> bool:
    return any(file.synced_data for name, file in node.disk.find(DIR).names.items() if name.startswith(prefix))


def _is_inside_transaction(node: SimulatedServer) -> bool:
    """Return whether a replica has the beginning of a transaction of its master, and lacks its end."""
    return any(each.is_master_link and each.transaction is not None for each in node.server.sessions.by_id.values())


MOMENTS: Final[dict[str, Callable[[SimulatedServer], object]]] = {
    "child": lambda node: node.server.saving.saver.child,
    "child-end": lambda node: any(not child.is_alive for child in node.process.children.values()),
    "no-child": lambda node: not node.server.saving.saver.child,
    "fsync": lambda node: node.server.aof.sync_in_progress,
    "received": lambda node: (transfer := node.replication.state.transfer) and transfer.is_received,
    "loading": lambda node: node.server.loader.progress,
    "loaded": lambda node: not node.is_loading and not node.server.loader.progress,
    "in-step": lambda node: node.replication.state.link_up,
    "transaction": _is_inside_transaction,
    "lost-writes": lambda node: _has_synced(node, "lost-writes"),
    "exit": lambda node: not node.is_running,
}
"""The states of a node for which a step can wait."""


def _await(moment: Callable[[SimulatedServer], object]) -> Step:
    """Return a step that ends directly after the event that brings the moment, or after PATIENCE_MS or its value."""

    def wait(node: SimulatedServer, limit_ms: int) -> None:
        end_ms = node.world.now_ms + (limit_ms or PATIENCE_MS)
        node.scheduler.run_until(end_ms, lambda: not node.is_running or moment(node))

    return wait


def _await_nodes_conf(node: SimulatedServer, limit_ms: int) -> None:
    """Wait until another nodes.conf is on disk."""
    before = node.disk.read(NODES_CONF, is_synced=True)
    _await(lambda _node: node.disk.read(NODES_CONF, is_synced=True) != before)(node, limit_ms)


def _master_of(node: SimulatedServer) -> SimulatedServer:
    return node.world.server_at(node.replication.state.master_host) or node


def _resynchronise(node: SimulatedServer, _value: int) -> None:
    """Close the link of a replica, and let it miss more than the backlog holds."""
    master, key = _master_of(node), tag_of(0) + b"filler"
    for replica in list(master.replication.feed.replicas):
        if replica.name.startswith(f"{node.ip}:"):
            master.order("CLIENT", "KILL", "ID", replica.session.id)
    node.stop()
    _master_of(master).order("MSET", key, bytes(3 * BACKLOG_BYTES), key, "")
    node.world.run(10)
    node.resume()
    node.world.run(1)


def _promote(node: SimulatedServer, _value: int) -> None:
    node.order(*(("CLUSTER", "FAILOVER") if node.settings.cluster_enabled else ("REPLICAOF", "NO", "ONE")))


def _flush(node: SimulatedServer, _value: int) -> None:
    master, history = _master_of(_master_of(node)), node.world.history

    def answered(replies: list[Reply]) -> None:
        history.flushed(master)
        if isinstance(history, StorageHistory) and replies == [b"OK"]:
            history.diary(master).flushed()

    if master.is_awake and not master.is_starting:
        history.flushed(master)
        master.request([["FLUSHALL"]], answered)
        master.process.run_now()


def _edit(node: SimulatedServer, name: str, value: int | bool) -> None:
    node.world.own_settings.setdefault(node.index, {})[name] = value


def _tear_file(node: SimulatedServer, count: int) -> None:
    """Cut so many bytes off the append-only file of a server that is down, and more until it ends inside a command."""
    assert isinstance(node.world.history, StorageHistory)
    if (incrs := node.server.aof.folder.manifest.incrs) and not node.is_running:
        path = node.server.aof.folder.path(incrs[-1].name)
        node.disk.write(path, (node.disk.read(path) or b"")[:-count].rstrip(b"\r\n"))
        node.world.history.diary(node).cut_off()


def _rest(node: SimulatedServer, duration_ms: int) -> None:
    node.world.history.is_writing = False
    node.world.run(duration_ms)
    node.world.history.is_writing = True


def _heal(node: SimulatedServer, _value: int) -> None:
    assert isinstance(node.world, StorageWorld)
    node.world.check_healed()
    node.world.clients.compare_all()


_STEPS: Final[dict[str, Step]] = {
    **{f"until-{name}": _await(moment) for name, moment in MOMENTS.items()},
    "until-nodes-conf": _await_nodes_conf,
    "pass": lambda node, duration_ms: node.world.run(duration_ms),
    "rest": _rest,
    "heal": _heal,
    "resynchronise": _resynchronise,
    "promote": _promote,
    "demote": lambda node, _value: isinstance(node.world, ChainWorld) and node.world.is_healed(),
    "flush-all": _flush,
    "bgsave": lambda node, _value: node.order("BGSAVE"),
    "save-now": lambda node, _value: node.order("SAVE"),
    "switch-appendonly": lambda node, _value: node.order(
        "CONFIG", "SET", "appendonly", "no" if node.settings.appendonly else "yes"
    ),
    "switch-appendfsync": lambda node, _value: node.order(
        "CONFIG", "SET", "appendfsync", "everysec" if node.settings.appendfsync == "always" else "always"
    ),
    "edit-appendonly": lambda node, is_on: _edit(node, "appendonly", bool(is_on)),
    "edit-databases": lambda node, count: _edit(node, "databases", count),
    "unplug": lambda node, _value: node.cut_power(),  # Also after the end of its process.
    "tear-file": _tear_file,
    "slow-child": lambda node, duration_ms: setattr(node, "child_ms", duration_ms),
    "strict-disk": lambda node, _value: setattr(node.disk, "flushes_at_rename", False),
}


def _for_each(step: Step) -> Perform:
    def perform(_world: object, nodes: list[SimulatedServer], value: int) -> None:
        for node in nodes:
            step(node, value)

    return perform


STORAGE_STEPS: Final = {name: _for_each(step) for name, step in _STEPS.items()}
