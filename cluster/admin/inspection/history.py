"""``history``: lists failovers with their causes, slot migrations, and membership changes.

It merges the event logs of all reachable nodes (history_merge.py), and names each node that supplied none, because
events known only to that node are missing.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import exchange, is_error, read_info
from cluster.admin.console import Console
from cluster.admin.errors import AdminError
from cluster.admin.inspection.history_merge import EventReport, merge, parse_event_report
from cluster.admin.nodes.versions import is_hashslot, is_valkey, version_text
from cluster.admin.nodes.view import ClusterNode, load_view, read_nodes, report_absent
from cluster.admin.printable import printable_name
from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.extensions.history import wording
from cluster.extensions.history.events import Event, EventKind, Party

_SILENT = "does not answer"


@attrs.frozen
class Gap:
    """A node that gives no events."""

    node: Party
    reason: str
    is_refusal: bool = False


def show_history(context: Context, contact: Address, *, only_failovers: bool) -> bool:
    """Print the history of the cluster. Return False if a node has refused the user its events."""
    console = context.console
    view = load_view(context, contact)
    nodes = [*view.nodes, *view.failed_nodes]
    answering = {node.node_id for node in nodes}
    absent = [row for row in read_nodes(view.contact.link) if row.node_id not in answering and not row.is_in_handshake]
    answers = [_ask(node) for node in console.track("Reading the events", nodes)]
    event_reports = [answer for answer in answers if isinstance(answer, EventReport)]
    gaps = [answer for answer in answers if isinstance(answer, Gap)]
    gaps += [Gap(Party(row.node_id, f"{row.host}:{row.port}" if row.port else ""), _SILENT) for row in absent]
    with console.progress("Merging the events", 1) as bar:
        bar.show(0)
        events = [event for event in merge(event_reports) if event.kind is EventKind.FAILOVER or not only_failovers]
    for event in events:
        _show(console, event)
    if event_reports and not events:
        console.line("No node has recorded a failover." if only_failovers else "No node has recorded an event.")
    for remark in _remarks(event_reports, gaps):
        console.warn(printable_name(remark))
    report_absent(context, view, given_up=False)
    for gap in gaps:
        if gap.is_refusal:
            console.left_out("node", gap.node.address, "it refuses to list its events")
    console.result(
        {
            "events": [_as_json(event) for event in events],
            "witnesses": [{**_party(one.node), "clock_ahead_ms": one.ahead_ms} for one in event_reports],
            "without_events": [{**_party(gap.node), "reason": printable_name(gap.reason)} for gap in gaps],
        }
    )
    return not any(gap.is_refusal for gap in gaps)


def _ask(node: ClusterNode) -> EventReport | Gap:
    party, asked_ms = Party(node.node_id, str(node.address)), clock.system_unix_ms()
    try:
        reply = exchange(node.link, "CLUSTER", "EVENTS")
        if event_report := parse_event_report(party, reply, asked_ms, clock.system_unix_ms()):
            return event_report
        if is_error(reply, "NOPERM"):
            return Gap(
                party, "does not show its events to a user without CLUSTER NODES and CLIENT LIST", is_refusal=True
            )
        info = read_info(node.link, "server")
    except AdminError:
        return Gap(party, "does not answer")
    if is_hashslot(info):
        product = "Hashslot with strict-compatibility yes,"
    else:
        product = version_text(info) if is_valkey(info) else f"Redis {version_text(info)}"
    return Gap(
        party, f"runs {product} and does not report events. It started {info.get('uptime_in_seconds', '?')} s ago"
    )


def _remarks(event_reports: list[EventReport], gaps: list[Gap]) -> Iterator[str]:
    for one in event_reports:
        if one.ahead_ms:
            lead = f"{abs(one.ahead_ms) / 1000:.1f} s {'ahead of' if one.ahead_ms > 0 else 'behind'}"
            yield f"The clock of {one.node} is {lead} this machine's. Its times are corrected."
    for gap in gaps:
        if gap.reason != _SILENT:  # report_absent names these.
            yield f"{gap.node} {gap.reason}."
    if gaps and event_reports:
        yield "Without the events of all nodes, a failover's voters, cause and lost writes can be incomplete."
    elif gaps and not any(gap.is_refusal for gap in gaps):
        yield "This cluster's failovers and slot migrations are recorded only in the logs of its nodes."


def _show(console: Console, event: Event) -> None:
    moment = local_time(event.at_ms)
    show = console.info if event.kind is EventKind.FAILOVER else console.line
    span = f" (until {local_time(event.until_ms)})" if event.until_ms - event.at_ms >= 1000 else ""
    show(printable_name(f"{moment}  {wording.headline(event)}{span}"))
    for label, text in wording.details(event).items():
        console.line(printable_name(f"    {label + ':':18}{text}"))
    if event.kind is EventKind.FAILOVER and not event.is_account:
        console.line(f"    {'source:':18}other nodes, because the new master has no record of it")


def local_time(unix_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", MACHINE.process.local_time(unix_ms // 1000)) + f".{unix_ms % 1000:03}"


def _party(party: Party) -> dict[str, str]:
    return {"id": printable_name(party.node_id), "address": printable_name(party.address)}


def _as_json(event: Event) -> dict[str, object]:
    """Return the fields of an event. All events of a kind have the same ones, and null stands for "not known"."""
    fields: dict[str, object] = {
        "kind": event.kind.value,
        "unix_ms": event.at_ms,
        "text": printable_name(wording.summary(event)),
        "node": _party(event.node),
    }
    if event.kind in (EventKind.FAILOVER, EventKind.FAILED, EventKind.STARTED, EventKind.STOPPED):
        order = {"command": event.command, "user": event.user, "client": event.client}
        fields |= {"cause": event.cause.value} | {name: printable_name(text) or None for name, text in order.items()}
    if event.kind in (EventKind.FAILOVER, EventKind.SLOTS):
        former = None if event.former is None else _party(event.former)
        fields |= {"from": former, "slots": printable_name(event.slots), "slot_count": event.slot_count}
    if event.kind is EventKind.REFILLED and event.former is not None:
        fields |= {"from": _party(event.former), "file": printable_name(event.file) or None}
    if event.kind is EventKind.KEPT:
        fields |= {"file": printable_name(event.file), "missing_keys": event.missing_keys or None}
    if event.kind is EventKind.SLOTS:
        fields["until_unix_ms"] = event.until_ms
    if event.kind is EventKind.FAILOVER:
        fields |= {
            "epoch": event.epoch,
            "term": event.term or None,
            "from_new_master": event.is_account,
            "votes": event.votes,
            "voters": [_party(voter) for voter in event.voters],
            "without_master_ms": event.outage_ms,
            "loss": event.loss.value,
            "lost_writes": event.known_lost_writes,
            "has_more_lost_writes": event.has_more_lost,
        }
    return fields
