"""``reshard``: move a number of slots from some masters to another.

A plan is made only for a cluster that passes the check. If the work stops early, the report says how many slots were
moved, whether a slot may be open, and what to do next. A command that finds its own job open or cancelled continues its
plan, and makes no second one.

Based on clusterManagerCommandReshard and clusterManagerComputeReshardTable in redis-cli.c.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence, Set
from itertools import groupby, islice

import attrs

from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.cluster_table import ranges_text
from cluster.admin.console import Console, ProgressBar
from cluster.admin.errors import Aborted, AdminError, Refused, UsageError
from cluster.admin.inspection.check import check_cluster, require_current, unhealthy
from cluster.admin.interrupt import StopAtNextStep
from cluster.admin.nodes.lookup import find_node
from cluster.admin.nodes.members import show_cluster, show_slot_changes
from cluster.admin.nodes.node_table import slot_ranges
from cluster.admin.nodes.view import ClusterNode, ClusterView, describe_node
from cluster.admin.passwords import without_logins
from cluster.admin.slots.atomic_migration import Cancelled, OutcomeUnknown, PlanOutdated
from cluster.admin.slots.key_migration import MigrationOptions
from cluster.admin.slots.migration_jobs import Job, describe_job, jobs_of
from cluster.admin.slots.transfer_checks import Route
from cluster.admin.slots.transfers import Transfers
from cluster.base.shell_commands import cli_command
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import SlotRangeError, compress, expand, parse_range
from cluster.slots.rounding import single

_LINES_PER_WRITE = 100
AGAIN = "Run the command again to continue."


@attrs.frozen
class SlotMove:
    """A slot that is to move, with the id of its present owner."""

    slot: int
    source_id: str


@attrs.frozen
class ReshardPlan:
    """The moves to one target, in their order."""

    target_id: str
    moves: tuple[SlotMove, ...]

    def by_source(self) -> dict[str, list[int]]:
        """Return the slots that each source gives."""
        runs = groupby(self.moves, lambda move: move.source_id)
        return {source_id: [move.slot for move in moves] for source_id, moves in runs}


@attrs.frozen
class ReshardRequest:
    """The options of ``reshard``. The user is asked for those that are None."""

    slot_count: int | None = None
    target: str | None = None
    sources: str | None = None  # Ids separated by commas, or "all".
    accept: bool = False
    ranges: str | None = None  # Such as 0-99,120. It replaces slot_count and sources.

    def validate(self) -> None:
        """Raise UsageError for the mistakes that show without a cluster."""
        if self.ranges is not None:
            if self.slot_count is not None or self.sources is not None:
                raise UsageError("*** --ranges names the slots, so --slots and --from cannot be used.")
            self.named_slots()
        elif self.slot_count is not None and not 1 <= self.slot_count <= SLOT_COUNT:
            raise UsageError(f"*** The number of slots must be from 1 to {SLOT_COUNT}.")

    def named_slots(self) -> set[int]:
        try:
            return set(expand(map(parse_range, (self.ranges or "").split(","))))
        except SlotRangeError as error:
            raise UsageError(f"*** {error}") from None

    @property
    def has_all_nodes(self) -> bool:
        """Whether the user need not be asked for a node."""
        return self.target is not None and (self.sources is not None or self.ranges is not None)


def choose_slots(slots_of: Mapping[str, Set[int]], count: int) -> tuple[SlotMove, ...]:
    """Choose ``count`` slots: from each node in proportion to its slots, the lowest first.

    The share of the largest node is rounded up, the others are rounded down. The precision is that of C's ``float``.
    """
    total = sum(len(slots) for slots in slots_of.values())
    moves: list[SlotMove] = []
    by_size = sorted(slots_of.items(), key=lambda item: -len(item[1]))
    for rank, (node_id, slots) in enumerate(by_size):
        share = single(single(single(count) / single(total)) * len(slots)) if total else 0.0
        wanted = math.ceil(share) if rank == 0 else math.floor(share)
        wanted = min(wanted, count - len(moves))
        moves += [SlotMove(slot, node_id) for slot in sorted(slots)[: max(wanted, 0)]]
    return tuple(moves)


def reshard(context: Context, view: ClusterView, request: ReshardRequest, options: MigrationOptions) -> bool:
    """Run the command ``reshard``."""
    console = context.console
    request.validate()
    jobs = jobs_of(view.masters)
    has_problems = bool(check_cluster(context, view).errors)
    if has_problems and not any(job.is_open for job in jobs):  # Nodes disagree while a job's slots change hands.
        require_current(view)
        raise unhealthy(context, view, "resharding")
    if not request.has_all_nodes:
        show_cluster(context, view)
    plan = (_plan_by_count if request.ranges is None else _plan_by_ranges)(context, view, request, jobs)
    if plan is None:
        return False
    continues = _continues_job(view, plan, jobs)
    if has_problems and not continues:
        raise unhealthy(context, view, "resharding")
    transfers = Transfers(context, view, options, adopts=continues or request.ranges is not None)
    routes = transfers.routes({(source_id, plan.target_id): slots for source_id, slots in plan.by_source().items()})
    if console.is_brief:
        if not plan.moves:
            console.conclude(f"{view.node(plan.target_id).address} has these slots already.")
            return True
        _show_moves(context, view, plan, with_table=request.has_all_nodes)
    if not request.accept and not _is_accepted(console):
        raise Aborted("*** Not accepted. Nothing was changed.")
    return execute(transfers, plan, routes)


def _is_accepted(console: Console) -> bool:
    if console.is_brief:
        return console.confirm("Move these slots?")
    return console.ask("Do you want to proceed with the proposed reshard plan (yes/no)? ") == "yes"


def _show_moves(context: Context, view: ClusterView, plan: ReshardPlan, *, with_table: bool) -> None:
    """Print the plan in the brief format."""
    shares, target = plan.by_source(), view.node(plan.target_id)
    if with_table:
        show_slot_changes(context, view, {(source_id, plan.target_id): slots for source_id, slots in shares.items()})
    for source_id, slots in shares.items():
        count, ranges = counted(len(slots), "slot"), ranges_text(slot_ranges(slots))
        context.console.line(f"Move {count} ({ranges}) from {view.node(source_id).address} to {target.address}.")


def _plan_by_count(
    context: Context, view: ClusterView, request: ReshardRequest, jobs: Sequence[Job]
) -> ReshardPlan | None:
    """Ask for missing options, and show the plan. If a name is wrong, print that and return None."""
    slot_count = request.slot_count if request.slot_count is not None else ask_slot_count(context)
    target = find_master(context, view, request.target if request.target is not None else ask_target(context))
    if target is None:
        return None
    sources = choose_sources(context, view, target, request.sources)
    if sources is None:
        return None
    if not sources:
        raise UsageError(
            "*** No source nodes given, operation aborted.", brief="Name a master that gives slots, or 'all'."
        )
    slots_of = {node.node_id: node.slots for node in sources}
    moves = rest_of_plan(slots_of, slot_count, [job for job in jobs if _goes_to(view, job, target.node_id)])
    if moves is None:
        moves = choose_slots(slots_of, slot_count)
        if not moves:
            raise Refused("*** The source nodes have no slots. Nothing was changed.")
        if len(moves) < slot_count:
            cause = "the sources have no more" if len(moves) == sum(map(len, slots_of.values())) else "of rounding"
            context.console.complain(f"*** The plan has only {len(moves)} of {slot_count} slots, because {cause}.")
    else:
        context.console.complain(f"*** Continuing an interrupted reshard: {len(moves)} of {slot_count} slots are left.")
        slot_count = len(moves)
    plan = ReshardPlan(target.node_id, moves)
    show_plan(context, plan, slot_count, sources, target)
    return plan


def rest_of_plan(slots_of: Mapping[str, Set[int]], count: int, jobs: Sequence[Job]) -> tuple[SlotMove, ...] | None:
    """Return the moves left by an interrupted run of the same command, or None if there was no such run.

    ``jobs`` are the migrations to the target. The plan is recomputed as if they had not happened, and must then begin
    with them.
    """
    ordered = sorted(jobs, key=lambda job: (job.is_open, job.created_s, job.state == "success"))
    latest = list({job.source_id: job for job in ordered if job.source_id in slots_of}.values())
    finished = sorted((job for job in latest if job.state == "success"), key=lambda job: job.created_s)
    for last in (job for job in latest if job.state != "success"):
        if not last.is_open and (not last.slots <= slots_of[last.source_id] or _any_after(finished, last)):
            continue
        for skipped in range(len(finished) + 1):
            run = {job.source_id: job.slots for job in (*finished[skipped:], last)}
            moves = choose_slots({name: slots | run.get(name, set()) for name, slots in slots_of.items()}, count)
            done = sum(map(len, run.values()))
            begun = {SlotMove(slot, name) for name, slots in run.items() for slot in slots}
            is_whole_share = all(move.source_id not in run for move in moves[done:])
            if set(moves[:done]) == begun and is_whole_share and moves[done - 1].source_id == last.source_id:
                rest = moves[done - len(last.slots) :]
                return rest if last.is_open or len(rest) < len(moves) else None
    return None


def _any_after(jobs: Sequence[Job], other: Job) -> bool:
    return any(job.created_s > other.created_s for job in jobs)


def _plan_by_ranges(
    context: Context, view: ClusterView, request: ReshardRequest, jobs: Sequence[Job]
) -> ReshardPlan | None:
    """Show the plan for ``--ranges``. It leaves out the slots that have arrived, so a second run moves no others."""
    wanted = request.named_slots()
    target = find_master(context, view, request.target if request.target is not None else ask_target(context))
    if target is None:
        return None
    owners = {slot: node.node_id for node in view.masters for slot in node.slots & wanted}
    owners |= {slot: job.source_id for job in jobs if job.is_open for slot in job.slots & wanted}
    sources = [node for node in view.masters if node is not target and node.node_id in set(owners.values())]
    moves = [
        SlotMove(slot, node.node_id) for node in sources for slot in sorted(owners) if owners[slot] == node.node_id
    ]
    plan = ReshardPlan(target.node_id, tuple(moves))
    show_plan(context, plan, len(moves), sources, target)
    return plan


def _goes_to(view: ClusterView, job: Job, master_id: str) -> bool:
    node = view.by_id(job.target_id)
    return node is not None and master_id in (node.node_id, node.master_id)


def _continues_job(view: ClusterView, plan: ReshardPlan, jobs: Sequence[Job]) -> bool:
    """Return whether an open job is a part of the plan. Raises Refused if the plan's masters have another one."""
    shares = plan.by_source()
    ends = {plan.target_id, *shares}
    related = [
        job for job in jobs if job.is_open and (job.source_id in ends or any(_goes_to(view, job, end) for end in ends))
    ]
    for job in related:
        if not _goes_to(view, job, plan.target_id) or job.slots != set(shares.get(job.source_id, ())):
            raise Refused(
                f"*** {describe_job(view, job)}. Nothing was changed.",
                hint=f"To wait for it to finish:\n  {_ranges_command(view, job.target_id, job.slots)}",
            )
    return bool(related)


def ask_slot_count(context: Context) -> int:
    while True:
        answer = context.console.ask(f"How many slots do you want to move (from 1 to {SLOT_COUNT})? ")
        digits = answer.lstrip("0")
        if answer.isascii() and answer.isdecimal() and len(digits) < 6 and 1 <= int(digits or "0") <= SLOT_COUNT:
            return int(digits)


def ask_target(context: Context) -> str:
    while True:
        brief = "Which master gets them (address or id)? "
        answer = context.console.ask(brief if context.console.is_brief else "What is the receiving node ID? ")
        if answer:
            return answer


def find_master(context: Context, view: ClusterView, name: str) -> ClusterNode | None:
    """Return the master called ``name``. If there is none, print that and return None."""
    node = find_node(context, view, name)
    if node is None or node.is_replica:
        console, name = context.console, without_logins(name)
        if not console.is_brief:
            console.error(f"*** The specified node ({name}) is not known or not a master, please retry.")
        else:
            console.error(f"{name} is a replica." if node else f"The cluster has no working master {name}.")
            console.advise(f"To list the masters: {cli_command('status', view.contact.address)}")
        return None
    return node


def choose_sources(
    context: Context, view: ClusterView, target: ClusterNode, named: str | None
) -> list[ClusterNode] | None:
    """Return the masters that give slots away: those ``named``, or those that the user enters.

    If a name is wrong, print that and return None.
    """
    sources: list[ClusterNode] = []
    for name in named.split(",") if named is not None else _ask_sources(context, sources):
        if name == "all":
            return [node for node in view.masters if node is not target]
        if not name:
            continue
        node = find_master(context, view, name)
        if node is None:
            return None
        if node is target:
            if context.console.is_brief:
                context.console.warn(f"{node.address} gets the slots, so it gives none.")
            else:
                context.console.error("*** It is not possible to use the target node as source node.")
        elif node not in sources:
            sources.append(node)
    return sources


def _ask_sources(context: Context, chosen: Sequence[ClusterNode]) -> Iterator[str]:
    """Ask for one source after another until the user enters ``done``. ``chosen`` are the sources accepted so far."""
    if context.console.is_brief:
        answer = context.console.ask("Which masters give them (addresses or ids, or 'all')? ")
        yield from answer.replace(",", " ").split()
        return
    context.console.line(
        "Please enter all the source node IDs.\n"
        "  Type 'all' to use all the nodes as source nodes for the hash slots.\n"
        "  Type 'done' once you entered all the source nodes IDs."
    )
    while (answer := context.console.ask(f"Source node #{len(chosen) + 1}: ")) != "done":
        yield answer


def show_plan(
    context: Context, plan: ReshardPlan, slot_count: int, sources: Sequence[ClusterNode], target: ClusterNode
) -> None:
    """Print the plan in redis-cli's words."""
    console = context.console
    if console.is_brief:
        return
    console.line(f"\nReady to move {slot_count} slots.")
    console.line("  Source nodes:")
    for node in sources:
        console.line(describe_node(node, indent=4))
    console.line("  Destination node:")
    console.line(describe_node(target, indent=4))
    console.line("  Resharding plan:")
    for source_id, slots in plan.by_source().items():
        console.line("\n".join(f"    Moving slot {slot} from {source_id}" for slot in slots))


def execute(transfers: Transfers, plan: ReshardPlan, routes: Sequence[Route]) -> bool:
    """Move the slots.

    The first Ctrl-C cancels an atomic slot migration, or stops between two slots, so that none is left open.
    """
    context = transfers.context
    console = context.console
    started_ms = context.now_ms()
    with console.progress("Moving slots", len(plan.moves)) as bar, StopAtNextStep(console) as stop:
        work = Work(transfers, [move.slot for move in plan.moves], bar, stop, is_reshard=True)
        for route in routes:
            work.move(route)
        transfers.settle()
        bar.show(len(plan.moves))
    if bar.replaces_lines and not console.has_left_out:
        seconds = (context.now_ms() - started_ms) / 1000
        target = routes[-1].target.master if routes else transfers.view.node(plan.target_id)
        moved = f"{counted(work.done, 'slot')} with {counted(work.key_count, 'key')}"
        console.conclude(f"Moved {moved} to {target.address} in {seconds:.1f} s.")
    return True


@attrs.define
class Work:
    """Slots that are being moved, in the order of their routes."""

    transfers: Transfers
    slots: Sequence[int]
    bar: ProgressBar
    stop: StopAtNextStep
    is_reshard: bool = False
    """``reshard`` lists each slot, and another command continues it. The others print # and can be repeated."""
    done: int = 0
    key_count: int = 0

    def move(self, route: Route) -> None:
        """Move the slots of a route. The hint of an error says how to continue."""
        if not self._migrate_atomically(route):
            self._move_key_by_key(route)
            self.transfers.end(route)

    def _migrate_atomically(self, route: Route) -> bool:
        """Move the slots in one job. Return False if they must go key by key."""
        pending = f"The nodes may still move {len(route.slots)} more."
        try:
            counts = self.transfers.begin(route)
            if not self.transfers.migrate_atomically(route, self.bar, self.done, self.stop):
                return False
        except Cancelled:
            raise self._stopped(route) from None
        except KeyboardInterrupt:
            raise Aborted("*** Interrupted.", hint=self._advice(route, pending)) from None
        except PlanOutdated as error:  # To continue with the same slots would undo the other command's work.
            error.hint = f"{self.done} of {len(self.slots)} slots were moved. Move the rest when no migration runs."
            raise
        except AdminError as error:
            state = pending if isinstance(error, OutcomeUnknown) else "None is left open."
            error.hint = f"{error.hint}\n{self._advice(route, state)}".lstrip()
            raise
        self._report(route, route.slots, counts)
        return True

    def _move_key_by_key(self, route: Route) -> None:
        mover, source, target, first = self.transfers.mover, route.source.master, route.target.master, self.done
        while following := route.slots[self.done - first : self.done - first + 100]:
            if self.stop.is_requested:
                raise self._stopped(route)
            slots = [following[0]]
            self.bar.show(self.done, f"slot {slots[0]}, {self.key_count} keys")
            try:
                slots = mover.group(following, source, target)
                if len(slots) > 1:
                    # None: a node accepts only one slot at a time, which the migrator now knows.
                    if (counts := mover.move_together(slots, source, target)) is not None:
                        self._report(route, slots, counts)
                elif self.is_reshard and not self.bar.replaces_lines:
                    with mover.shown(slots[0], source, target) as on_keys:
                        self.key_count += mover.move(slots[0], source, target, on_keys)
                    self.done += 1
                else:
                    self._report(route, slots, {slots[0]: mover.move(slots[0], source, target)})
            except AdminError as error:
                error.hint = f"{error.hint}\n{self._advice(route, self._maybe_open(slots))}".lstrip()
                raise
            except KeyboardInterrupt:
                raise Aborted("*** Interrupted.", hint=self._advice(route, self._maybe_open(slots))) from None

    def _report(self, route: Route, slots: Sequence[int], counts: Mapping[int, int]) -> None:
        console = self.transfers.context.console
        self.done += len(slots)
        self.key_count += sum(counts.values())
        if self.bar.replaces_lines:
            return
        if self.is_reshard:
            ends = f"from {route.source.master.address} to {route.target.master.address}"
            lines = (f"Moving slot {slot} {ends}: {'.' * count}" for slot, count in counts.items())
            while text := "\n".join(islice(lines, _LINES_PER_WRITE)):
                console.line(text)
        else:
            console.part("#" * len(slots))

    def _stopped(self, route: Route) -> Aborted:
        text = f"*** Stopped: {self.done} of {len(self.slots)} slots moved, none left open."
        return Aborted(text, hint=self._next_step(route))

    def _maybe_open(self, slots: Sequence[int]) -> str:
        subject = f"Slot {slots[0]}" if len(slots) == 1 else f"Some of the slots {slots[0]} to {slots[-1]}"
        return (
            f"{subject} may be left open, with keys on both sides;\nclients still find them. "
            f"As soon as all nodes answer, repair this:\n  {cli_command('fix', self.transfers.view.contact.address)}"
        )

    def _advice(self, route: Route, state: str) -> str:
        return f"{self.done} of {len(self.slots)} slots were moved. {state}\n{self._next_step(route)}"

    def _next_step(self, route: Route) -> str:
        if not self.is_reshard:
            return AGAIN
        # With --from and --slots, the rest would be shared among the sources anew.
        command = _ranges_command(self.transfers.view, route.target.master.node_id, set(self.slots[self.done :]))
        return f"To continue:\n  {command}"


def _ranges_command(view: ClusterView, target_id: str, slots: Set[int]) -> str:
    ranges = ",".join(map(str, compress(slots)))
    return cli_command("reshard", view.contact.address, "--to", target_id, "--ranges", ranges)
