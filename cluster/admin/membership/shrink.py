"""``shrink``: removes nodes from a cluster online, whatever their roles and shards.

1. The shards that will disappear migrate their slots away.
2. The remaining nodes are distributed over the remaining shards.
3. They take over from the masters that leave.
4. Each leaving node is reset, and then forgotten.

A node of a remaining shard is reset only while all future nodes of that shard have its data. The reset precedes CLUSTER
FORGET, because a second run finds only the nodes that the cluster still knows.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from cluster.admin.address import Address
from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.connection import call, read_info
from cluster.admin.errors import Aborted, AdminError, Refused, UsageError
from cluster.admin.inspection.check import require_healthy
from cluster.admin.membership.additions import configure_replica
from cluster.admin.membership.data_checks import require_fit, require_no_sole_writes, require_other_copy
from cluster.admin.membership.forget import end_subscriptions
from cluster.admin.membership.hand_over import HandOver
from cluster.admin.membership.hand_over_differences import require_same_persistence
from cluster.admin.membership.removal import delete_node
from cluster.admin.membership.shrink_names import entry_named, node_named, read_entries, read_list, without_entry
from cluster.admin.membership.shrink_plan import NodeAssignment, ShrinkPlan, plan_shrink
from cluster.admin.membership.successors import wait_until_idle
from cluster.admin.nodes import durable_shards
from cluster.admin.nodes.databases import total_keys
from cluster.admin.nodes.failure_domains import read_hosts
from cluster.admin.nodes.members import read_members, show_plan, with_slot_changes
from cluster.admin.nodes.memory import memory_shortage
from cluster.admin.nodes.node_config import read_replica_priority, read_setting
from cluster.admin.nodes.replica_links import require_no_obstacles
from cluster.admin.nodes.view import ZONE_FIELD, ClusterNode, ClusterView, load_view, read_myself, read_nodes
from cluster.admin.passwords import without_logins
from cluster.admin.slots.key_migration import MigrationOptions
from cluster.admin.slots.rebalance import after_open_jobs, execute, lowest_slots
from cluster.admin.slots.transfers import Transfers
from cluster.base.shell_commands import cli_command

_WAIT_TIMEOUT_MS: Final = 60_000
_POLL_MS: Final = 100
_AGAIN: Final = "Keep all nodes running, and run the command again to continue."


@attrs.frozen
class ShrinkRequest:
    """The words and options of ``shrink``."""

    names: Sequence[str]
    replicas: int | None = None  # None: the value of cluster-replicas.
    simulate: bool = False
    accept: bool = False


def shrink(context: Context, contact: Address, request: ShrinkRequest, moving: MigrationOptions) -> bool:
    console = context.console
    view = _complete_view(context, contact)
    if not request.simulate:
        view = after_open_jobs(context, view, moving)
    entries = read_entries(view)
    leaving = list(dict.fromkeys(filter(None, (node_named(context, view, entries, name) for name in request.names))))
    halfway = [node for node in leaving if _knows_no_peers(node)]
    names = {node.node_id: str(node.address) for node in view.nodes}
    names |= {node.node_id: entry for entry, node in entries.items() if node is not None}
    named = {entry_named(name, entries) for name in request.names}
    members = [entry for entry in read_list(view.contact) if entry not in named and entries[entry] not in leaving]
    if any(node in leaving for node in without_entry(view, entries)):
        members = []  # Only the operator knows which entry goes.
    console.result({"members": members})
    if leaving:
        view = attrs.evolve(view, nodes=[node for node in view.nodes if node not in halfway])
        plan = _checked_plan(context, view, leaving, request.replicas, moving)
        _show(context, view, plan, names, leaving)
        if request.simulate:
            console.conclude("The plan is possible. Nothing was changed.")
            return True
        question = f"Remove {counted(len(leaving), 'node')}?" if console.is_brief else "Can I remove these nodes?"
        if not request.accept and not console.confirm(question):
            raise Aborted("*** Not accepted. Nothing was changed.")
        try:
            _Shrinking(context, view, plan, leaving, may_evict=moving.may_evict).execute(halfway, moving)
        except AdminError as error:
            error.hint = error.hint if "again" in error.hint else f"{error.hint}\n{_AGAIN}".lstrip()
            raise
        except KeyboardInterrupt:
            raise Aborted("*** Interrupted.", hint=_AGAIN) from None
    if not console.has_left_out:
        console.ok(f"[OK] Removed from the cluster: {' '.join(map(without_logins, request.names))}")
    if members:
        console.line("Stop these nodes, and give the others this configuration:")
        console.line(f"  cluster-members {' '.join(members)}")
        if request.replicas is not None:
            console.line(f"  cluster-replicas {request.replicas}")
    return True


def _knows_no_peers(node: ClusterNode) -> bool:
    return not node.slots and len(read_nodes(node.link)) == 1


def _complete_view(context: Context, contact: Address) -> ClusterView:
    """Load the cluster through the node that knows the most others.

    Raises Refused if a node is unresponsive. After an interrupted run, only some nodes may know a leaving one. The
    contact may also be the name of a load balancer, so the view must have each node's own address.
    """
    view = load_view(context, contact)
    if _knows_no_peers(view.contact):
        raise Refused(f"[ERR] {contact} is not in a cluster.", hint="Give the address of a member that stays.")
    if other := next((node for node in view.nodes[1:] if not _knows_no_peers(node)), None):
        view = load_view(context, other.address)
    best = max(context.console.track("Comparing the nodes", view.nodes), key=lambda node: len(read_nodes(node.link)))
    view = view if best is view.contact else load_view(context, best.address)
    for row in read_nodes(view.contact.link):
        if not row.is_in_handshake and view.by_id(row.node_id) is None:
            raise Refused(
                f"[ERR] Node {row.host}:{row.port} does not answer, or is marked as failed. Nothing was changed.",
                hint="Start it. If it is gone for good:\n"
                f"  {cli_command('del-node', view.contact.address, row.node_id)}",
            )
    return view


def _checked_plan(
    context: Context, view: ClusterView, leaving: Sequence[ClusterNode], replicas: int | None, moving: MigrationOptions
) -> ShrinkPlan:
    """Return the plan, after the checks of all its steps. Raises AdminError."""
    link = view.contact.link
    if replicas is None:
        if not read_list(view.contact):
            raise UsageError(f"[ERR] {view.contact.address} shows no cluster-members, so shrink needs --replicas.")
        replicas = int(read_setting(link, "cluster-replicas") or 0)
    require_healthy(context, view, "shrinking")
    hosts = read_hosts(view.nodes)
    assignments = [_assignment_of(node, hosts[node.node_id], leaves=node in leaving) for node in view.nodes]
    plan = plan_shrink(assignments, replicas, evens_zones=read_setting(link, "cluster-even-zones") != "no")
    for node in view.nodes:
        require_no_sole_writes(view, node)
        require_other_copy(view, node)
    for node_id, shard_id in plan.moves:
        require_fit(view.node(shard_id), view.node(node_id))
    links = [*plan.moves, *((one, plan.masters[shard]) for shard, ids in plan.shards.items() for one in ids)]
    require_no_obstacles((view.node(one), view.node(other)) for one, other in links if one != other)
    for master, successor in (map(view.node, pair) for pair in plan.masters.items()):
        if successor is not master:
            require_same_persistence(context, master, successor)
            # The successor may still hold the data of another shard, so only its limit counts.
            limit = {"maxmemory": read_info(successor.link, "memory").get("maxmemory", "0")}
            if not moving.may_evict and (shortage := memory_shortage(read_info(master.link, "memory"), limit)):
                raise Refused(f"[ERR] {successor.address} {shortage}. Nothing was changed.", "Raise its limit.")
    _transfers(context, view, plan, moving).routes(_slots_to_move(view, plan))
    return plan


def _transfers(context: Context, view: ClusterView, plan: ShrinkPlan, moving: MigrationOptions) -> Transfers:
    keepers = {shard_id: list(map(view.node, node_ids)) for shard_id, node_ids in plan.shards.items()}
    return Transfers(context, view, moving, keepers=keepers)


def _assignment_of(node: ClusterNode, host: str, *, leaves: bool) -> NodeAssignment:
    zone = read_info(node.link, "server").get(ZONE_FIELD, "")
    shard_id, is_durable = node.master_id or node.node_id, durable_shards.rules_of(node).is_durable
    priority = read_replica_priority(node.link)
    return NodeAssignment(node.node_id, shard_id, len(node.slots), leaves, zone, host, is_durable, priority)


def _slots_to_move(view: ClusterView, plan: ShrinkPlan) -> dict[tuple[str, str], list[int]]:
    return lowest_slots({node.node_id: node.slots for node in view.masters}, plan.transfers)


def _show(
    context: Context, view: ClusterView, plan: ShrinkPlan, names: Mapping[str, str], leaving: Sequence[ClusterNode]
) -> None:
    steps = [f"{names[one.source_id]} gives {one.slot_count} slots to {names[one.target_id]}" for one in plan.transfers]
    steps += [f"{names[node_id]} becomes a replica of {names[shard_id]}" for node_id, shard_id in plan.moves]
    steps += [f"{names[new]} takes over from {names[old]}" for old, new in plan.masters.items() if new != old]
    steps += [f"{names[node.node_id]} leaves the cluster" for node in leaving]
    context.console.result({"plan": steps})
    if context.console.is_brief:
        _show_table(context, view, plan, names, leaving)
        return
    context.console.info(">>> Plan")
    for step in steps:
        context.console.line(f"    {step}")
    context.console.info(">>> Shards afterwards")
    for shard_id, master_id in plan.masters.items():
        replicas = [names[node_id] for node_id in plan.shards[shard_id] if node_id != master_id]
        context.console.line(f"    {names[master_id]}, with {', '.join(replicas) or 'no replica'}")


def _show_table(
    context: Context, view: ClusterView, plan: ShrinkPlan, names: Mapping[str, str], leaving: Sequence[ClusterNode]
) -> None:
    successors = {old: new for old, new in plan.masters.items() if new != old}
    changes = {node_id: f"will replicate {view.node(plan.masters[shard]).address}" for node_id, shard in plan.moves}
    changes |= dict.fromkeys(successors, "will step down")
    changes |= {new: f"will replace {view.node(old).address}" for old, new in successors.items()}
    changes |= {node.node_id: "will leave" for node in leaving}
    members = [
        member._replace(cells={**member.cells, "MEMBER": name})
        if (name := names.get(member.node_id, member.address)) != member.address
        else member
        for member in with_slot_changes(read_members(context, view), _slots_to_move(view, plan))
    ]
    show_plan(context, members, changes)


class _Shrinking:
    """A plan in progress. Each step asks the nodes for their roles, because a failover can come between."""

    def __init__(
        self, context: Context, view: ClusterView, plan: ShrinkPlan, leaving: Sequence[ClusterNode], *, may_evict: bool
    ) -> None:
        self._context, self._view, self._plan = context, view, plan
        self._nodes = {node.node_id: node for node in view.nodes}
        self._leaving = [node for node in leaving if node.node_id in self._nodes]
        self._staying = [node for node in view.nodes if node not in leaving]
        self._hand_over = HandOver(context, list(view.nodes), may_evict=may_evict)

    def execute(self, halfway: Sequence[ClusterNode], moving: MigrationOptions) -> None:
        """Execute all steps. ``halfway`` are the nodes that an earlier run has reset."""
        plan = self._plan
        for node in halfway:
            self._forget(node)
        if plan.transfers:
            execute(_transfers(self._context, self._view, plan, moving), _slots_to_move(self._view, plan))
        # The replicas of a dissolved shard go first, or they would lose their master when it joins another shard.
        for node in [node for node in self._leaving if node.is_replica and node.master_id not in plan.shards]:
            self._remove(node)
        for node_id, shard_id in plan.moves:
            self._move(self._nodes[node_id], self._master_of(shard_id))
        for shard_id, master_id in plan.masters.items():
            if (master := self._master_of(shard_id)).node_id != master_id:
                self._wait_for_replicas(master, plan.shards[shard_id])
                self._hand_over.promote(self._nodes[master_id], master)
        for node in sorted(self._leaving, key=lambda node: read_myself(node.link).is_master):
            self._remove(node)

    def _master_of(self, node_id: str) -> ClusterNode:
        """Return the present master of a node's shard."""
        return self._nodes[read_myself(self._nodes[node_id].link).master_id or node_id]

    def _wait_for_replicas(self, master: ClusterNode, node_ids: Sequence[str]) -> None:
        """Wait until these nodes have the data of ``master``, and are members if its shard is durable."""
        replicas = [self._nodes[node_id] for node_id in node_ids if node_id != master.node_id]

        def strays() -> list[ClusterNode]:
            return [node for node in replicas if self._master_of(node.node_id) is not master]

        self._context.wait_until(lambda: not strays(), _WAIT_TIMEOUT_MS, _POLL_MS)
        if found := strays():
            raise Refused(f"[ERR] {found[0].address} is not a replica of {master.address}, contrary to the plan.")
        self._hand_over.wait_for_sync(master, replicas)
        durable_shards.wait_for_change(self._context, master, set(node_ids), set())

    def _require_spare(self, node: ClusterNode) -> None:
        """Raise Refused unless a node's data can be deleted now."""
        # A master deletes the keys that have moved.
        self._context.wait_until(lambda: not _has_own_keys(node), _WAIT_TIMEOUT_MS, _POLL_MS)
        now = read_myself(node.link)
        if now.slots or now.importing or _has_own_keys(node):
            raise Refused(f"[ERR] {node.address} is a master with slots or keys, contrary to the plan. It keeps them.")
        view = attrs.evolve(self._view, nodes=[read_myself(other.link) for other in self._nodes.values()])
        require_no_sole_writes(view, now)
        require_other_copy(view, now)

    def _move(self, node: ClusterNode, master: ClusterNode) -> None:
        former = self._master_of(node.node_id)
        if former is not master:
            self._require_spare(node)
            configure_replica(self._context, node, master)
            self._wait_for_departure(node, former)
        self._wait_for_replicas(master, [node.node_id])

    def _wait_for_departure(self, node: ClusterNode, master: ClusterNode) -> None:
        """Wait until a durable shard with slots has dropped a member. It changes its members one at a time."""
        if master is not node and read_myself(master.link).slots:
            durable_shards.wait_for_change(self._context, master, set(), {node.node_id})

    def _remove(self, node: ClusterNode) -> None:
        master = self._master_of(node.node_id)
        if master is not node and (node.master_id or node.node_id) in self._plan.shards:
            self._wait_for_replicas(master, self._plan.shards[node.master_id or node.node_id])
        self._require_spare(node)
        call(node.link, "CLUSTER", "RESET", "SOFT")
        end_subscriptions(self._context, node)
        self._leaving.remove(node)
        self._hand_over.nodes.remove(node)
        self._forget(node)
        self._wait_for_departure(node, master)

    def _empty_snapshot(self, node: ClusterNode) -> None:
        """Replace the snapshot of a node that is reset. Its next start would load the old keys, and claim their slots.

        A full sync leaves a snapshot also on a node that never saves.
        """
        if read_info(node.link, "persistence").get("aof_enabled") == "1":
            return
        try:
            wait_until_idle(self._context, node)
            call(node.link, "SAVE")
        except AdminError as error:
            reason = f"it has not saved, so empty its directory before its next start. {' '.join(str(error).split())}"
            self._context.console.left_out("node", str(node.address), reason)

    def _forget(self, node: ClusterNode) -> None:
        self._empty_snapshot(node)
        others = (*self._staying, *self._leaving)
        knower = next((one for one in others if len(read_nodes(one.link, only={node.node_id})) > 1), None)
        if knower is not None and not delete_node(self._context, knower.address, node.node_id):
            raise Refused(f"[ERR] Some nodes still know {node.address}.")


def _has_own_keys(node: ClusterNode) -> bool:
    """Return whether a node is a master that has keys, but no slots."""
    now = read_myself(node.link)
    return now.is_master and not now.slots and total_keys(read_info(node.link)) > 0
