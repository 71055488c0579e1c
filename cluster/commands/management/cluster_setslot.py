"""CLUSTER SETSLOT. Replicas follow it, so that a failover keeps the slot open and their reads find moved keys.

As in Valkey, a master lets its replicas run the command first. Redis refuses it on a replica. So under other settings,
or beside a replica of Redis, the master sends ``PING "hashslot-setslot <slots> <action> <node>"`` and does not wait.
The stream has this message before the keys that move afterwards.

Source: clusterCommandSetSlot in cluster_legacy.c of Valkey 9.1.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.base import clock, errors
from cluster.base.compat.families import Family
from cluster.base.errors import CommandError
from cluster.base.resp.encode import bulk_array, error
from cluster.commands.management.cluster_shared import (
    carry_out,
    cluster_operations,
    cluster_state,
    parse_slots,
    refuse_during_migration,
)
from cluster.failover.operations import ClusterOperations
from cluster.gossip.nodes_conf.checkpoint import Scope, scope_of_slots
from cluster.store.replication.replica import Replica, ReplicaState
from cluster.store.replication.waits import AckWaiter
from cluster.store.sessions.blocking import parse_timeout_ms
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.gossip.effects import LocalEffect
    from cluster.gossip.nodes import Node
    from cluster.gossip.state import ClusterState

_TIMEOUT_MS: Final = 2000
NOTE: Final = b"hashslot-setslot "
_ACTIONS: Final[dict[bytes, Callable[[ClusterOperations, int, str, int], list[LocalEffect]]]] = {
    b"migrating": ClusterOperations.set_slot_migrating,
    b"importing": ClusterOperations.set_slot_importing,
    b"node": ClusterOperations.set_slot_node,
    b"stable": lambda operations, slot, _node_id, now_ms: operations.set_slot_stable(slot, now_ms),
}


class _Replicated(list[bytes]):
    """A request that the replicas have acknowledged, and that now runs for the second time."""


@command("cluster|setslot")
def cluster_setslot(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle CLUSTER SETSLOT <slot> (MIGRATING|IMPORTING|NODE <node-id> | STABLE) [TIMEOUT <ms>].

    Unlike in Redis, there may be several slots, as in ``0-99,120``. Moving many slots one by one takes five times as
    long.
    """
    operations, state, settings = cluster_operations(client), cluster_state(client), client.server.settings
    if not client.is_master_link:
        operations.check_set_slot_allowed()
        client.is_durable_once = True
    slots, action = parse_slots(argv[2]), argv[3].lower()
    refuse_during_migration(client, zip(slots, slots, strict=True))
    end = 4 if action == b"stable" else 5
    has_options = client.is_master_link or settings.compat_mode.replicates_setslot
    if action not in _ACTIONS or len(argv) < end or (len(argv) > end and not has_options):
        raise CommandError(b"ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP")
    node_id = "" if action == b"stable" else argv[4].decode("latin-1")
    target, now_ms = state.find(node_id), clock.monotonic_ms()
    scope = _scope_of_assignment(state, slots, target) if action == b"node" else Scope((), slots)
    if client.is_master_link:
        return carry_out(client, lambda: operations.follow_set_slot(slots, action, target, now_ms), scope)

    def operation() -> list[LocalEffect]:
        if action == b"migrating" and len(slots) > 1:
            _refuse_second_target(state, slots, target)
        admitted = [slot for slot in slots if operations.admit_set_slot(slot, action, target)]
        if action == b"node" and any(map(state.myself.owns, admitted)):
            operations.announce_durable_slots()
        effects = [effect for slot in admitted for effect in _ACTIONS[action](operations, slot, node_id, now_ms)]
        if target is state.myself and action != b"node" and settings.compat_mode.setslot_refuses_myself:
            raise CommandError(b"ERR Target node is myself")
        return effects

    timeout_ms = _timeout_ms(client, argv[end:])
    if isinstance(argv, _Replicated) or state.rules.commits_slots:
        return carry_out(client, operation, scope)
    feed = client.server.replication.feed  # Not the append-only file: nodes.conf has the result.
    is_postponed = action == b"node" and operations.is_postponed(slots, target)
    replicas = _replicas_that_follow(client) if has_options and not is_postponed else []
    if not replicas:
        reply = carry_out(client, operation, scope)
        if state.myself.is_master and not is_postponed:
            feed.feed_without_database(bulk_array([b"PING", NOTE + b" ".join(argv[2:end])]))
        return reply
    _dry_run(client, operation, scope)
    for slot in slots:
        feed.feed([(client.db.index, [*argv[:2], b"%d" % slot, *argv[3:end]])])
    online = sum(replica.state is ReplicaState.ONLINE for replica in replicas)
    if online and not client.in_exec:
        _run_again_when_acknowledged(client, argv, online, now_ms + timeout_ms if timeout_ms else None)
        return None
    return carry_out(client, operation, scope)


def apply_replicated_setslot(client: Session, note: bytes) -> None:
    """Execute the CLUSTER SETSLOT that a PING of the master carries. Raises CommandError."""
    words = note.split(b" ")[1:]
    if client.server.cluster is not None and len(words) > 1:
        cluster_setslot(client, [b"CLUSTER", b"SETSLOT", *words])


def _refuse_second_target(state: ClusterState, slots: list[int], target: Node | None) -> None:
    """Keep two simultaneous reshards from opening the same slots. One target would get the keys, the other the slots.

    The command for a single slot replaces the target, as in Redis.
    """
    for slot in slots:
        if slot in state.migrating and state.migrating[slot] is not target:
            raise CommandError(b"ERR Slot %d is already migrating to another node" % slot)


def _scope_of_assignment(state: ClusterState, slots: list[int], target: Node | None) -> Scope | None:
    """Return what SETSLOT NODE can change; None if this master may lose its last slot, and become a replica."""
    is_last = 0 < state.myself.slot_count <= sum(map(state.myself.owns, slots))
    return None if is_last else scope_of_slots(state, slots, target)


def _timeout_ms(client: Session, options: list[bytes]) -> int:
    """Return the value of TIMEOUT. Other words are ignored, as in Valkey."""
    timeout_ms = _TIMEOUT_MS
    for index, word in enumerate(options, start=1):
        if word.lower() == b"timeout":
            if index == len(options):
                raise CommandError(b"ERR Missing timeout value")
            timeout_ms = parse_timeout_ms(client, options[index])
    return timeout_ms


def _replicas_that_follow(client: Session) -> list[Replica]:
    """Return the replicas that run CLUSTER SETSLOT; none if a Redis replica would get it too."""
    replicas = client.server.replication.feed.replicas
    if any(replica.announced.family is Family.REDIS for replica in replicas):
        return []
    return [replica for replica in replicas if replica.announced.has_version and not replica.is_reader]


def _dry_run(client: Session, operation: Callable[[], object], scope: Scope | None) -> None:
    """Validate an operation without applying it. Raises CommandError if it would be refused."""
    assert client.server.engine is not None
    checkpoint = client.server.engine.checkpoint(scope)
    try:
        operation()
    finally:
        checkpoint.restore()


def _run_again_when_acknowledged(client: Session, argv: list[bytes], replicas: int, deadline_ms: int | None) -> None:
    replication = client.server.replication
    waiter = AckWaiter(client, replication.state.master_repl_offset, replicas)
    waiter.request = _Replicated(argv)
    blocked = BlockedState(
        "wait", deadline_ms, lambda: error(errors.NOREPLICAS), lambda: replication.feed.waits.stop_waiting(waiter)
    )
    client.server.sessions.block(client, blocked)
    replication.feed.waits.wait_for_acks(waiter)
