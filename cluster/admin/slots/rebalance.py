"""``rebalance``: give every master its share of the slots, or of their cost, by weight.

Based on clusterManagerCommandRebalance in redis-cli.c.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence, Set
from typing import TypeAlias

import attrs

from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.errors import Aborted, Refused
from cluster.admin.inspection.check import require_healthy
from cluster.admin.interrupt import StopAtNextStep
from cluster.admin.nodes.lookup import address_in, find_node
from cluster.admin.nodes.members import show_slot_changes
from cluster.admin.nodes.view import ClusterView, load_view, report_absent
from cluster.admin.slots.atomic_migration import Cancelled
from cluster.admin.slots.cost_plan import loads_of, plan_by_cost
from cluster.admin.slots.key_migration import MigrationOptions
from cluster.admin.slots.migration_jobs import describe_job, jobs_of
from cluster.admin.slots.reshard import AGAIN, Work
from cluster.admin.slots.slot_costs import MEASURES
from cluster.admin.slots.transfers import Transfers
from cluster.base.shell_commands import cli_command
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import compress
from cluster.slots.rounding import single

DEFAULT_THRESHOLD_PERCENT = 2.0
_RANGES_SHOWN = 12
_WEIGHT_MAX = 1e30
"""The limit within which shares can be computed with C's ``float``, as redis-cli does."""

Plan: TypeAlias = dict[tuple[str, str], list[int]]
"""The slots that move, by the ids of source and target."""


@attrs.frozen
class RebalanceOptions:
    """The options of ``rebalance``."""

    weights: Mapping[str, float] = attrs.field(factory=dict)  # By the names that the user typed.
    use_empty_masters: bool = False
    threshold_percent: float = DEFAULT_THRESHOLD_PERCENT
    simulate: bool = False
    by: str = "slots"  # Or a key of MEASURES.


@attrs.frozen
class Transfer:
    """A number of slots that move from one node to another."""

    source_id: str
    target_id: str
    slot_count: int


def plan_rebalance(
    slot_counts: Mapping[str, int], weights: Mapping[str, float], threshold_percent: float
) -> list[Transfer] | None:
    """Plan transfers from nodes with too many slots to nodes with too few.

    Return None if all nodes are within the threshold.
    """
    total_weight = sum(weights.values())
    expected = {node_id: int(single(single(SLOT_COUNT / total_weight) * weights[node_id])) for node_id in slot_counts}
    if not any(_is_off(slot_counts[node_id], expected[node_id], threshold_percent) for node_id in slot_counts):
        return None
    balance = {node_id: slot_counts[node_id] - expected[node_id] for node_id in slot_counts}
    # Because of rounding down some slots remain. Distribute them, so that every given slot has a receiver.
    surplus = sum(balance.values())
    recipients = [node_id for node_id, excess in balance.items() if excess <= 0]
    for turn in range(surplus if recipients else 0):
        balance[recipients[turn % len(recipients)]] -= 1
    ordered = sorted(balance, key=lambda node_id: balance[node_id])
    transfers: list[Transfer] = []
    recipient, donor = 0, len(ordered) - 1
    while recipient < donor:
        target_id, source_id = ordered[recipient], ordered[donor]
        slot_count = min(abs(balance[target_id]), abs(balance[source_id]))
        if slot_count > 0:
            transfers.append(Transfer(source_id, target_id, slot_count))
        balance[target_id] += slot_count
        balance[source_id] -= slot_count
        recipient += balance[target_id] == 0
        donor -= balance[source_id] == 0
    return transfers


def share_out(donors: Mapping[str, int], recipients: Mapping[str, int]) -> list[Transfer]:
    """Plan transfers of all slots of the donors, each to the recipient that has the fewest. Values are slot counts."""
    sizes = dict(recipients)
    counts: Counter[tuple[str, str]] = Counter()
    for source_id, slot_count in donors.items():
        for _ in range(slot_count):
            target_id = min(sizes, key=sizes.__getitem__)
            sizes[target_id] += 1
            counts[source_id, target_id] += 1
    return [Transfer(source_id, target_id, count) for (source_id, target_id), count in counts.items()]


def _is_off(slot_count: int, expected: int, threshold_percent: float) -> bool:
    if threshold_percent <= 0:
        return False
    if slot_count == 0:
        return expected > 1
    return abs(100 - 100.0 * expected / slot_count) > threshold_percent


def rebalance(context: Context, view: ClusterView, options: RebalanceOptions, move_options: MigrationOptions) -> bool:
    """Run the command ``rebalance``."""
    console = context.console
    weights = _weights_by_id(context, view, options.weights)
    if options.simulate:
        for job in jobs_of(view.masters):
            if job.is_open:
                console.complain(f"*** {describe_job(view, job)}. The plan does not include it.")
    else:
        view = after_open_jobs(context, view, move_options)
    slots_of = {node.node_id: set(node.slots) for node in view.masters if node.slots or options.use_empty_masters}
    weights = {node_id: weights.get(node_id, 1.0) for node_id in slots_of}
    report_absent(context, view, masters=options.use_empty_masters, replicas=False, given_up=False)
    require_healthy(context, view, "rebalancing")
    if empty := [str(node.address) for node in view.masters if node.node_id not in slots_of]:
        console.complain(
            f"*** Masters without slots get none: {', '.join(empty)}. To include them:\n"
            f"  {cli_command('rebalance', view.contact.address, '--use-empty-masters', *_plan_options(options))}"
        )
    total_weight = sum(weights.values())
    if total_weight <= 0:
        raise Refused("*** The weights add up to zero: no master could keep the slots.")
    plan: Plan | None = None
    if options.by in MEASURES:
        costs = MEASURES[options.by].read(context, view.masters)
        plan = plan_by_cost(slots_of, costs, weights, options.threshold_percent, MEASURES[options.by].least_share)
        _show_costs(context, view, options.by, slots_of, costs, plan or {})
    else:
        slot_counts = {node_id: len(slots) for node_id, slots in slots_of.items()}
        if (transfers := plan_rebalance(slot_counts, weights, options.threshold_percent)) is not None:
            plan = lowest_slots(slots_of, transfers)
    if plan is None:
        with console.redis_cli_lines():
            console.warn(
                f"*** No rebalancing needed! All nodes are within the {options.threshold_percent:.2f}% threshold."
            )
        console.conclude(f"Nothing to move: each master is within {options.threshold_percent:g}% of its share.")
        return True
    if not plan and options.by in MEASURES:
        console.warn("*** No move improves the balance: single slots cost too much, and a slot cannot be split.")
        return True
    console.step(f">>> Rebalancing across {len(slots_of)} nodes. Total weight = {total_weight:.2f}")
    _show_balances(context, view, slots_of, plan)
    if console.is_brief:
        show_slot_changes(context, view, plan)
    if not options.simulate:
        context.require_consent(f"Move {counted(sum(map(len, plan.values())), 'slot')}?")
    execute(Transfers(context, view, move_options), plan, simulate=options.simulate)
    slots = counted(sum(map(len, plan.values())), "slot")
    console.conclude(f"The plan would move {slots}. Nothing was changed." if options.simulate else f"Moved {slots}.")
    return True


def _plan_options(options: RebalanceOptions) -> list[str]:
    """Return the options that the user has given for the plan."""
    words = ["--simulate"] * options.simulate + ["--by", options.by] * (options.by in MEASURES)
    if options.threshold_percent != DEFAULT_THRESHOLD_PERCENT:
        words += ["--threshold", f"{options.threshold_percent:.15g}"]
    if options.weights:
        words += [
            "--weight",
            *(f"{address_in(name) or name}={weight:.15g}" for name, weight in options.weights.items()),
        ]
    return words


def after_open_jobs(context: Context, view: ClusterView, options: MigrationOptions) -> ClusterView:
    """Wait for the atomic slot migrations that are under way, and return the cluster as it is afterwards."""
    jobs = [job for job in jobs_of(view.masters) if job.is_open]
    if not jobs:
        return view
    try:
        Transfers(context, view, options).finish(jobs)
    except Cancelled:
        raise Aborted("*** Stopped: the migration was cancelled, no slot left open.", hint=AGAIN) from None
    return load_view(context, view.contact.address)


def lowest_slots(slots_of: Mapping[str, Set[int]], transfers: Sequence[Transfer]) -> Plan:
    """Choose the slots for each transfer: the lowest that its source has left."""
    left = {node_id: sorted(slots) for node_id, slots in slots_of.items()}
    plan: Plan = {}
    for transfer in transfers:
        plan[transfer.source_id, transfer.target_id] = left[transfer.source_id][: transfer.slot_count]
        del left[transfer.source_id][: transfer.slot_count]
    return plan


def _show_balances(context: Context, view: ClusterView, slots_of: Mapping[str, Set[int]], plan: Plan) -> None:
    """Print how many slots each master has too many, with --verbose."""
    balances = dict.fromkeys(slots_of, 0)
    for (source_id, target_id), slots in plan.items():
        balances[source_id] += len(slots)
        balances[target_id] -= len(slots)
    addresses = {node.node_id: node.address for node in view.nodes}
    for node_id in sorted(balances, key=lambda node_id: balances[node_id]):
        context.console.verbose(f"{addresses[node_id]} balance is {balances[node_id]} slots")


def _show_costs(
    context: Context, view: ClusterView, by: str, slots_of: Mapping[str, Set[int]], costs: Mapping[int, int], plan: Plan
) -> None:
    console, text = context.console, MEASURES[by].text
    before = loads_of(slots_of, costs)
    after, lines = dict(before), []
    for (source_id, target_id), slots in plan.items():
        cost, ranges = sum(costs.get(slot, 0) for slot in slots), compress(slots)
        after[source_id] -= cost
        after[target_id] += cost
        listed = ",".join(map(str, ranges[:_RANGES_SHOWN])) + (",..." if ranges[_RANGES_SHOWN:] else "")
        source, target = view.node(source_id), view.node(target_id)
        lines.append(f"    {source.address} gives {target.address} {text(cost)} in slots {listed}")
    console.info(f">>> Load by {by}, now and with the plan")
    for node_id, load in before.items():
        console.line(f"    {view.node(node_id).address}: {text(load)} -> {text(after[node_id])}")
    for line in lines:
        console.line(line)


def execute(transfers: Transfers, plan: Plan, *, simulate: bool = False) -> None:
    """Check all transfers of a plan, and then make one after the other."""
    console = transfers.context.console
    routes = transfers.routes(plan)
    with StopAtNextStep(console) as stop:
        for route in routes:
            count = len(route.slots)
            console.line(f"Moving {count} slots from {route.source.master.address} to {route.target.master.address}")
            if simulate:
                with console.redis_cli_lines():
                    console.line("#" * count)
                continue
            with console.progress("Moving slots", count) as bar:
                Work(transfers, route.slots, bar, stop).move(route)
            console.end_dots()
        transfers.settle()


def _weights_by_id(context: Context, view: ClusterView, weights: Mapping[str, float]) -> dict[str, float]:
    by_id: dict[str, float] = {}
    for name, weight in weights.items():
        node = find_node(context, view, name)
        if node is None:
            raise Refused(f"*** No such master node {name}", brief=f"The cluster has no working master {name}.")
        by_id[node.node_id] = weight
    return by_id


def parse_weights(texts: Sequence[str]) -> dict[str, float]:
    """Parse arguments of the form ``node=weight``."""
    weights: dict[str, float] = {}
    for text in texts:
        name, equals, number = text.rpartition("=")
        try:
            weight = float(number)
        except ValueError:
            weight = -1.0
        if not equals or not (weight == 0 or 1 / _WEIGHT_MAX <= weight <= _WEIGHT_MAX):
            raise Refused(f"*** invalid input {text}", brief=f"'{text}' is not a weight such as 127.0.0.1:7000=2.")
        weights[name] = weight
    return weights
