"""``switchover``: promotes replicas by manual failovers, in which the master pauses writes so that none is lost.

The operator may name any replica that can hold and save its master's data. When the command chooses, it also leaves
out those that are configured not to take over.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.connection import read_info
from cluster.admin.errors import Aborted, Refused
from cluster.admin.interrupt import StopAtNextStep
from cluster.admin.membership.data_checks import require_fit
from cluster.admin.membership.hand_over import HandOver
from cluster.admin.membership.hand_over_differences import require_same_persistence
from cluster.admin.membership.successors import require_memory
from cluster.admin.membership.switchover_plan import plan_spread
from cluster.admin.nodes import durable_shards
from cluster.admin.nodes.failing_replicas import failure_of
from cluster.admin.nodes.failure_domains import failure_domains, hosts_of
from cluster.admin.nodes.lookup import find_node
from cluster.admin.nodes.members import read_members, show_plan
from cluster.admin.nodes.node_config import read_replica_priority
from cluster.admin.nodes.node_table import slots_text
from cluster.admin.nodes.replica_links import require_no_obstacles
from cluster.admin.nodes.view import ZONE_FIELD, ClusterNode, ClusterView, read_myself, read_nodes, report_absent
from cluster.base.shell_commands import cli_command

_POLL_MS: Final = 100
_SYNC_TIMEOUT_MS: Final = 15_000
"""Enough for a restarted replica to connect. A longer full sync is reported, and the operator tries again."""
_CATCH_UP_MS: Final = 1000
"""The time for a better replica to catch up, when another one is in sync already."""
_AGREEMENT_TIMEOUT_MS: Final = 60_000


def switch_over(context: Context, view: ClusterView, name: str | None) -> bool:
    """Promote the named replica, or the best replica of the named master. Without a name, the contact is meant."""
    node = view.contact if name is None else find_node(context, view, name)
    if node is None:
        raise Refused(f"[ERR] {name} is not a node of this cluster, or does not answer.", hint=_doctor_hint(view))
    master = view.by_id(node.master_id or node.node_id)
    if master is None:
        raise Refused(
            f"[ERR] The master of {node.address} does not answer, so a failover could lose writes.",
            hint=_doctor_hint(view),
        )
    _require_electable(view, master)
    if node is master:
        node = _best_replica(context, view, master)
    else:
        require_successor(context, master, node)
    _execute(context, view, {master: node})
    report_absent(context, view, given_up=False)
    return True


def spread(context: Context, view: ClusterView, accept: bool) -> bool:
    """Even out the masters over zones or hosts, one shard at a time."""
    console = context.console
    _require_all_masters(view)
    kind, domains = _read_domains(view)
    masters = [node for node in view.masters if node.slots]
    plan = _plan(context, view, masters, domains)
    moves = {view.node(master_id): view.node(replica_id) for master_id, replica_id in plan.items()}
    before = Counter(domains[node.node_id] for node in masters)
    after = Counter(domains[moves.get(node, node).node_id] for node in masters)
    names = sorted(set(domains.values()))
    for master in moves:
        _require_electable(view, master)
    if console.is_brief:
        changes = dict.fromkeys(plan, "will step down") | dict.fromkeys(plan.values(), "will take over")
        members = read_members(context, view)
        if kind == "zone":
            members = [member._replace(cells={"ZONE": domains.get(member.node_id, "")}) for member in members]
        show_plan(context, members, changes)
    console.info(f">>> Masters per {kind}")
    for name in names:
        if before[name] or after[name] or not console.is_brief:
            console.line(f"{name}: {before[name]} -> {after[name]}")
    with console.redis_cli_lines():
        for master, replica in moves.items():
            console.line(f"Promote {replica.address} in place of {master.address}")
    question = f"Promote {counted(len(moves), 'replica')}?" if console.is_brief else "Can I promote these replicas?"
    if moves and not accept and not console.confirm(question):
        raise Aborted("*** Not accepted. Nothing was changed.")
    _execute(context, view, moves)
    report_absent(context, view, given_up=False)
    if max(after[name] for name in names) - min(after[name] for name in names) > 1:
        console.warn(f"*** WARNING: The masters stay uneven, because other {kind}s lack eligible replicas of them.")
    elif not console.has_left_out:
        console.ok(f"[OK] The masters are spread evenly over the {kind}s.")
    return True


# Choosing replicas


def _read_domains(view: ClusterView) -> tuple[str, Mapping[str, str]]:
    zones = {node.node_id: read_info(node.link).get(ZONE_FIELD, "") for node in view.nodes}
    if any(zones.values()) and (unset := [str(node.address) for node in view.nodes if not zones[node.node_id]]):
        raise Refused(
            f"[ERR] {', '.join(unset)} have no availability-zone. Nothing was changed.",
            hint="Set it on all nodes to spread the masters over zones, or on none to spread them over hosts.",
        )
    return failure_domains(zones, hosts_of(view.nodes, read_nodes(view.nodes[-1].link)))


def _plan(
    context: Context, view: ClusterView, masters: Sequence[ClusterNode], domains: Mapping[str, str]
) -> dict[str, str]:
    """Return the failovers of ``spread``, by id. A needed replica that is not in sync is reported as left out."""
    replicas = {}
    for master in context.console.track("Checking the replicas", masters):
        priority = read_replica_priority(master.link)
        eligible = eligible_replicas(context, view, master)
        replicas[master.node_id] = [node.node_id for node in eligible if read_replica_priority(node.link) <= priority]
    while True:
        plan = plan_spread(replicas, domains)
        behind = wait_for_sync(context, {view.node(replica): view.node(master) for master, replica in plan.items()})
        if not behind:
            return plan
        for node, reason in behind.items():
            context.console.left_out("node", str(node.address), f"it {reason}")
            replicas[node.master_id or ""].remove(node.node_id)


def _best_replica(context: Context, view: ClusterView, master: ClusterNode) -> ClusterNode:
    replicas = eligible_replicas(context, view, master)
    if not replicas:
        raise Refused(
            f"[ERR] {master.address} has no replica that can take over.",
            hint="Name a replica. That overrides cluster-replica-no-failover, or shows any other obstacle."
            if master.replica_count
            else _doctor_hint(view),
        )
    behind = wait_for_sync(context, dict.fromkeys(replicas, master), enough=any)
    if len(behind) == len(replicas):
        raise _not_in_sync(view, behind)
    return next(node for node in replicas if node not in behind)


def eligible_replicas(context: Context, view: ClusterView, master: ClusterNode) -> list[ClusterNode]:
    """Return the replicas that the command may choose: by priority, and then those on other hosts first."""
    replicas = []
    for node in (node for node in view.nodes if node.master_id == master.node_id):
        if objection := _objection(context, master, node):
            context.console.warn(f"*** Not eligible: {objection}")
        else:
            replicas.append(node)
    if len(replicas) > 1:
        hosts = hosts_of([master, *replicas], read_nodes(replicas[-1].link))
        replicas.sort(key=lambda node: (read_replica_priority(node.link), hosts[node.node_id] == hosts[master.node_id]))
    return replicas


def require_successor(context: Context, master: ClusterNode, replica: ClusterNode) -> None:
    """Raise Refused if a replica would lose data as a master."""
    require_fit(master, replica)
    require_memory(master, replica)
    require_same_persistence(context, master, replica)


def _objection(context: Context, master: ClusterNode, replica: ClusterNode) -> str:
    """Return why a replica is a poor successor, or nothing."""
    if "nofailover" in replica.flags:
        return f"{replica.address} has cluster-replica-no-failover."
    try:
        require_successor(context, master, replica)
    except Refused as refusal:
        return str(refusal).removeprefix("[ERR] ").removesuffix(" Nothing was changed.")
    return ""


# Preconditions


def _require_all_masters(view: ClusterView) -> None:
    missing = [f"{row.host}:{row.port}" for row in view.absent if row.slot_ranges]
    if missing := missing + [str(node.address) for node in view.failed_nodes if node.slots]:
        raise Refused(f"[ERR] These masters are down: {', '.join(missing)}.", hint=_doctor_hint(view))


def _require_electable(view: ClusterView, master: ClusterNode) -> None:
    """Raise Refused if a failover of this master would only pause its clients, or would hide keys.

    A Redis replica does not know its master's open slots, so it would not redirect clients to the keys that have moved.
    """
    now = read_myself(master.link)
    if not now.slots:
        raise Refused(f"[ERR] {master.address} serves no slots, so there is nothing to take over.")
    if open_slots := {*now.migrating, *now.importing}:
        raise Refused(
            f"[ERR] {master.address} has the open slots {slots_text(open_slots)}.",
            hint=f"Let the migration finish, or close them: {cli_command('fix', view.contact.address)}",
        )
    voters = sum(bool(node.slots) for node in view.masters)
    if voters <= sum(bool(row.slot_ranges) for row in view.absent) and not durable_shards.rules_of(master).is_durable:
        raise Refused("[ERR] A failover needs the votes of most masters, and too few answer.", hint=_doctor_hint(view))


def wait_for_sync(
    context: Context, masters: Mapping[ClusterNode, ClusterNode], enough: Callable[[Iterable[bool]], bool] = all
) -> dict[ClusterNode, str]:
    """Wait until replicas have what their ``masters`` had one poll earlier. Return the others, each with the cause."""
    behind = dict.fromkeys(masters, "")
    goals = {replica: read_info(master.link, "replication") for replica, master in masters.items()}

    def poll() -> list[bool]:
        for replica in list(behind):
            behind[replica] = _why_behind(read_info(replica.link, "replication"), goals[replica])
            goals[replica] = read_info(masters[replica].link, "replication")
            if not behind[replica]:
                del behind[replica]
        return [replica not in behind for replica in masters]

    context.wait_until(lambda: all(poll()), _CATCH_UP_MS, _POLL_MS)
    context.wait_until(lambda: enough(poll()), _SYNC_TIMEOUT_MS, _CATCH_UP_MS)
    return behind


def _why_behind(info: Mapping[str, str], master_info: Mapping[str, str]) -> str:
    """Return the end of a sentence about a replica that is not in sync, or nothing."""
    if failure := failure_of(info):
        return failure
    if info.get("master_sync_in_progress") == "1":
        return "has not finished its full sync"
    if info.get("master_link_status") != "up" or info.get("master_replid") != master_info.get("master_replid"):
        return "is not connected to its master"
    lag_bytes = int(master_info.get("master_repl_offset", 0)) - int(info.get("slave_repl_offset", 0))
    return f"is {lag_bytes} bytes behind its master" if lag_bytes > 0 else ""


def _not_in_sync(view: ClusterView, behind: Mapping[ClusterNode, str]) -> Refused:
    causes = "; ".join(f"{node.address} {reason}" for node, reason in behind.items())
    return Refused(f"[ERR] No failover was started: {causes}.", hint=_doctor_hint(view))


def _doctor_hint(view: ClusterView) -> str:
    return f"For the cause and its remedy: {cli_command('doctor', view.contact.address)}"


# The failovers


def _execute(context: Context, view: ClusterView, moves: Mapping[ClusterNode, ClusterNode]) -> None:
    """Replace each master by its successor. The first Ctrl-C stops the work between two shards."""
    done: list[dict[str, str]] = []
    context.console.result({"switchovers": done})
    with StopAtNextStep(context.console, "shard") as stop:
        for master, replica in moves.items():
            if behind := wait_for_sync(context, {replica: master}):
                raise _not_in_sync(view, behind)
            if stop.is_requested:
                raise Aborted("*** Stopped before the next failover. The cluster works.")
            promote(context, view, replica, master)
            done.append({"master": str(replica.address), "former_master": str(master.address)})
            _wait_for_roles(context, view, replica, master)
            context.console.ok(f"[OK] {replica.address} is the master now, and {master.address} its replica.")


def promote(context: Context, view: ClusterView, replica: ClusterNode, master: ClusterNode) -> None:
    """Let a replica that is in sync take over, and wait until all nodes know the new owner of the slots."""
    _require_electable(view, master)  # Earlier checks may be outdated.
    shard = [node for node in view.nodes if node.master_id == master.node_id and node is not replica]
    require_no_obstacles([(node, replica) for node in (master, *shard)], "No failover was started")
    HandOver(context, view.nodes).promote(replica, master)


def _wait_for_roles(context: Context, view: ClusterView, master: ClusterNode, former: ClusterNode) -> None:
    """Wait until all nodes know both new roles, and the former master replicates."""
    unaware = list(view.nodes)

    def knows(node: ClusterNode) -> bool:
        rows = read_nodes(node.link, only={master.node_id, former.node_id})
        return {(master.node_id, False), (former.node_id, True)} <= {(row.node_id, row.is_replica) for row in rows}

    def agree() -> bool:
        unaware[:] = [node for node in context.console.track("Asking the nodes", unaware) if not knows(node)]
        return not unaware

    if not context.wait_until(agree, _AGREEMENT_TIMEOUT_MS, _POLL_MS):
        problem = f"{', '.join(str(node.address) for node in unaware)} report other roles"
    elif behind := wait_for_sync(context, {former: master}):
        problem = f"{former.address} {behind[former]}"
    else:
        return
    raise Refused(f"[ERR] {master.address} has taken over, but {problem}.", hint=_doctor_hint(view))
