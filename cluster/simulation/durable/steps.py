"""The faults and checks of the stories in durable/stories.py (see faults.KINDS)."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.durability.election import TAKEOVER_TERMS
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.machine import Machine

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

Step: TypeAlias = Callable[[DurableNode, int], None]

WATCH_MS: Final = 100
"""The time between two looks of a real replica at its link."""
ANSWER_MS: Final = 600
"""A working master gets acknowledgements at least this often."""
LOAD_WAIT_MS: Final = 5000


def _for_each(step: Step) -> Perform:
    def perform(_world: AnySimulation, machines: list[Machine], value: int) -> None:
        for node in machines:
            assert isinstance(node, DurableNode)
            step(node, value)

    return perform


# -- files ----------------------------------------------------------------------------------------------


def _put_back_files(node: DurableNode, _value: int) -> None:
    """Replace the data files of a node that is down by those of the last ``back-up``. nodes.conf stays."""
    if node.backup is not None and not node.is_running:
        node.disk.log, node.disk.snapshot = list(node.backup.log), node.backup.snapshot
        node.disk.sync_log()


def _remove_files(node: DurableNode, _value: int) -> None:
    """Remove the data files of a node that is down. nodes.conf stays."""
    if not node.is_running:
        node.disk.log, node.disk.snapshot, node.disk.synced_commands = [], None, 0


def _truncate_file(node: DurableNode, value: int) -> None:
    """Cut ``value`` entries off the append-only file of a node that is down, in the middle of a command."""
    if not node.is_running:
        del node.disk.log[-value:]
        node.disk.sync_log()
        node.has_truncated_file = True


def _set_dir(node: DurableNode, value: int) -> None:
    """Set ``dir`` to another folder (1), or to that of the configuration file (0)."""
    node.settings.dir = "/elsewhere" if value else node.world.new_settings().dir
    node.sleep()


def _send_old_snapshots(node: DurableNode, _value: int) -> None:
    """Let a master send snapshots without a position, as an old 0.1 build does."""
    node.sends_position = False


def _await_load(node: DurableNode, _value: int) -> None:
    """Wait until a replica loads a snapshot."""
    node.world.run_until(lambda: node.shard.is_loading, LOAD_WAIT_MS)


# -- orders ---------------------------------------------------------------------------------------------


def _setting(name: str) -> Perform:
    return _for_each(lambda node, value: setattr(node.settings, name, value))


def _take_epochs(node: DurableNode, value: int) -> None:
    """Let a master take ``value`` new config epochs, as it does for imported or contested slots."""
    for _ in range(value):
        node.engine.context.take_next_epoch()


def _give_up_slot(node: DurableNode, value: int) -> None:
    """Send CLUSTER DELSLOTS."""
    node.order(partial(node.engine.operations.delete_slots, [(value, value)]))


def _claim_slot(node: DurableNode, value: int) -> None:
    """Send CLUSTER ADDSLOTS."""
    node.order(partial(node.engine.operations.add_slots, [(value, value)]))


def _reset(node: DurableNode, _value: int) -> None:
    """Send CLUSTER RESET SOFT, and CLUSTER MEET with each other node."""
    node.order(partial(node.engine.operations.reset, False))
    for other in node.world.nodes:
        if other is not node:
            node.order(partial(node.engine.operations.meet, other.ip, other.settings.port, None))


def _rename_history(node: DurableNode, _value: int) -> None:
    """Send DEBUG CHANGE-REPL-ID."""
    node.replication.state.change_replication_id()
    node.replication.state.clear_replication_id2()


# -- links ----------------------------------------------------------------------------------------------


def _stall_streams(master: DurableNode, value: int) -> None:
    """Delay a master's streams by ``value`` milliseconds, as TCP does after a partition. New connections work."""
    for connection in master.replica_connections():
        master.world.network.stall(connection.socket, value)


def _watch_stream(node: DurableNode, value: int) -> None:
    """Let a replica watch its link for ``value`` milliseconds. The simulated kernel reports no retransmissions."""

    def watch() -> None:
        node.durability.stream_watch.tend(node.now_ms, is_retransmitting=False)
        node.replication_adapter.perform(node.replication.take())

    for delay_ms in range(0, value, WATCH_MS):
        node.after(delay_ms, watch)


# -- checks ---------------------------------------------------------------------------------------------


def _expect(holds: Callable[[DurableNode], bool], complaint: str) -> Perform:
    def check(node: DurableNode, _value: int) -> None:
        if not holds(node):
            node.world.checker.fail(f"{node} {complaint}")

    return _for_each(check)


def _expect_commits(world: AnySimulation, _machines: list[Machine], _value: int) -> None:
    """Fail unless a master has just had the acknowledgements of a majority."""
    masters = [node for node in world.nodes if node.shard.leads and node.admits_clients()]
    if not any(node.now_ms - node.durability.commits.answered_ms <= ANSWER_MS for node in masters):
        world.checker.fail("no master commits writes, although a majority is there")


def _expect_one_master(world: AnySimulation, _machines: list[Machine], _value: int) -> None:
    """Fail if the only shard has several masters."""
    if sum(node.is_running and node.shard.leads for node in world.nodes) > 1:
        world.checker.fail("two masters reach each other, and both stay")


def _has_own_shard(master: DurableNode) -> bool:
    """Return whether this node is the only master with the id of its shard."""
    shard_id = master.shard.charter.shard_id
    masters = [node for node in master.world.nodes if node.shard.leads and node.shard.charter.shard_id == shard_id]
    return masters == [master]


def _has_continued(node: DurableNode) -> bool:
    """Return whether this process has begun no full synchronisation."""
    return not any("Full resync from master" in line and int(line.split()[0]) >= node.started_ms for line in node.log)


DURABLE_STEPS: Final[dict[str, Perform]] = {
    "put-back-files": _for_each(_put_back_files),
    "remove-files": _for_each(_remove_files),
    "truncate-file": _for_each(_truncate_file),
    "set-dir": _for_each(_set_dir),
    "send-old-snapshots": _for_each(_send_old_snapshots),
    "await-load": _for_each(_await_load),
    "set-failover-timeout": _setting("cluster_manual_failover_timeout"),
    "set-sync-delay": _setting("repl_diskless_sync_delay"),
    "take-epochs": _for_each(_take_epochs),
    "give-up-slot": _for_each(_give_up_slot),
    "claim-slot": _for_each(_claim_slot),
    "reset-and-meet": _for_each(_reset),
    "rename-history": _for_each(_rename_history),
    "stall-streams": _for_each(_stall_streams),
    "watch-stream": _for_each(_watch_stream),
    "expect-commits": _expect_commits,
    "expect-one-master": _expect_one_master,
    "expect-no-copy": _expect(_has_continued, "needs a full copy after its restart"),
    "expect-replica": _expect(lambda node: node.state.myself.is_replica, "is a master without an election"),
    "expect-resigned": _expect(lambda node: node.shard.has_resigned, "does not step down without a majority"),
    "expect-own-shard": _expect(_has_own_shard, "has no shard with an id of its own"),
    "expect-ordinary": _expect(lambda node: not node.shard.is_active, "begins durable writes without a replica"),
    "expect-not-elected": _expect(lambda node: not node.shard.leads, "is elected without complete data"),
    "expect-no-takeover": _expect(lambda node: node.shard.term < TAKEOVER_TERMS, "has taken over alone"),
}
"""The rows of ``faults.KINDS`` for these stories."""
