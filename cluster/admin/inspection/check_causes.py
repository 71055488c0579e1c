"""The findings of ``check`` by their causes, each with its remedy, for the brief format.

Consequences are left out. For example, if the master A is dead, redis-cli's lines say that A refuses connections, that
its replica has an unknown master, and that slots are uncovered. Here that is one problem, whose remedy is not ``fix``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from cluster.admin.amounts import counted, listed
from cluster.admin.cluster_table import ranges_text
from cluster.admin.console import Console
from cluster.admin.inspection.check_findings import Findings
from cluster.admin.nodes import absences
from cluster.admin.nodes.absences import Absence
from cluster.admin.nodes.node_table import NodeRow, slot_ranges
from cluster.admin.nodes.view import ClusterView
from cluster.base.shell_commands import Placeholder, cli_command

_REMEDIES: Final = {
    Absence.LOGIN_REFUSED: "The CLI uses one login for all nodes, so give them the same user and password.",
    Absence.LOADING: "Wait until the load has ended.",
    Absence.REFUSES: "The reply in parentheses gives the reason.",
}


class Cause(NamedTuple):
    text: str
    remedy: str
    is_error: bool = True


def show_causes(console: Console, causes: Iterable[Cause], *, with_remedies: bool = True) -> None:
    for cause in causes:
        (console.error if cause.is_error else console.warn)(cause.text)
        if with_remedies and cause.remedy:
            console.advise(cause.remedy)


def as_sentence(clause: str, end: str = ".") -> str:
    """Capitalise a clause, unless it begins with an address or a directive. One that ends in a command gets no stop."""
    if re.match(r"[a-z]+[ ,]", clause) and not clause.startswith(("maxmemory", "requirepass", "masterauth", "crcmod")):
        clause = clause[0].upper() + clause[1:]
    has_command = re.search(r"\b(redis-cli|redis-cluster-cli|pip install) ", clause)
    return clause if has_command or clause.endswith(("?", ".")) else clause + end


def causes_of(view: ClusterView, findings: Findings) -> Iterator[Cause]:
    yield from absent_nodes(view)
    for problem, advice in findings.one_sided:
        yield Cause(f"Node {problem}.", as_sentence(advice))
    if findings.one_sided:
        return  # The tables of such nodes explain all else, and fix would make it worse.
    fix = f"To repair this: {cli_command('fix', view.contact.address)}"
    if has_no_slots(view):
        yield Cause("There is no cluster yet, because no node has slots.", first_step(view))
        return
    of_absent = set().union(*(row.slots for row in view.absent), *(node.slots for node in view.failed_nodes))
    if unowned := findings.uncovered - of_absent - set(findings.open_slots):
        yield Cause(f"No master owns {_slots(unowned)}.", fix)
    elif not findings.do_nodes_agree and not findings.open_slots and not of_absent:
        doctor = cli_command("doctor", view.contact.address)
        yield Cause("The nodes disagree about the owners of slots.", f"If that lasts more than a few seconds: {doctor}")
    if findings.open_slots:
        yield Cause(f"A migration has not finished for {_slots(findings.open_slots)}.", fix)
    if findings.multiple_owners:
        yield Cause(
            f"Several masters own or hold keys of {_slots(findings.multiple_owners)}.",
            f"{fix} --search-multiple-owners",
        )


def has_no_slots(view: ClusterView) -> bool:
    """Return whether the nodes have yet to become a cluster. ``fix`` would give one of them all slots."""
    return not view.unreachable_masters and not any(node.slots for node in view.nodes)


def first_step(view: ClusterView) -> str:
    """Return the advice for nodes without any slots."""
    if view.contact.cluster_info_field("cluster_members_state") in ("empty", "occupied"):
        return f"It has cluster-members. To see what it waits for: {cli_command('doctor', view.contact.address)}"
    others = [Placeholder("other nodes")] if len(view.nodes) == 1 else []
    return f"To create one: {cli_command('create', *(node.address for node in view.nodes), *others)}"


def absent_nodes(view: ClusterView) -> Iterator[Cause]:
    """Describe the members that the CLI cannot use. Those with the same cause share a message."""
    groups: dict[tuple[bool, bool, str], list[NodeRow]] = {}
    for row in view.absent:
        groups.setdefault((not row.slot_ranges, "fail" in row.flags, view.why_absent(row)), []).append(row)
    for (is_slotless, is_failed, why), rows in sorted(groups.items()):
        text = absences.sentence([row.name for row in rows], why)
        if is_slotless:
            yield Cause(f"{text}.", _remedy(view, rows), is_error=not is_failed)
        else:
            slots = counted(sum(len(row.slots) for row in rows), "slot")
            effect = f"No node serves {slots}" if is_failed else f"That affects {slots}"
            yield Cause(f"{text}. {effect}.", _remedy(view, rows))
    if view.failed_nodes:
        names = listed(node.address for node in view.failed_nodes)
        yield Cause(
            f"The cluster marks {names} as failed, but the CLI gets answers.",
            f"If that lasts more than a minute: {cli_command('doctor', view.contact.address)}",
            is_error=any(node.slots for node in view.failed_nodes),
        )


def _remedy(view: ClusterView, rows: Sequence[NodeRow]) -> str:
    if remedy := _REMEDIES.get(view.absence_of(rows[0])):
        return remedy
    start = "Start it" if len(rows) == 1 else "Start them"
    if not rows[0].slot_ranges:
        if any(row.slot_ranges for row in view.absent):  # A replica may have the only copy of a shard.
            return f"{start}."
        name = rows[0].name if len(rows) == 1 else Placeholder("node")
        which = "it" if len(rows) == 1 else "one"
        return f"{start}. If {which} will not return: {cli_command('del-node', view.contact.address, name)}"
    ids = {row.node_id for row in rows}
    if not any(node.master_id in ids for node in view.nodes):
        return f"{start}. No replica can take over."
    return f"{start}, or wait for a failover. If none happens: {cli_command('doctor', view.contact.address)}"


def _slots(slots: Iterable[int]) -> str:
    numbers = sorted(slots)
    return f"slot {numbers[0]}" if len(numbers) == 1 else f"{len(numbers)} slots ({ranges_text(slot_ranges(numbers))})"
