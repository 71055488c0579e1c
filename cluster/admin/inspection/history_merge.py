"""Merges and deduplicates the event logs of all nodes, for ``history`` and ``watch``.

Reports of a failover are matched by the new master and its config epoch, never by time. The new master's report is
authoritative, and the former master adds what only it knows. Failing that, the earliest observers are used, because a
node that was down has seen the result but not the cause.

Slot migrations between two masters are taken from one node: the target, or else the node that saw most slots move.
Timestamps from a clock that is off by SKEW_MS or more are converted to this machine's clock.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import attrs

from cluster.extensions.history.events import Event, EventKind, Party, decode_all
from cluster.gossip.extensions.causes import Cause

SKEW_MS: Final = 1000
TIMELY_MS: Final = 5000
"""A witness that notes a failover this long after the first one was away at the time."""
_OWN_KINDS: Final = (EventKind.STARTED, EventKind.STOPPED, EventKind.KEPT, EventKind.REFILLED)
_OPPOSITES: Final = {
    EventKind.JOINED: EventKind.LEFT,
    EventKind.LEFT: EventKind.JOINED,
    EventKind.FAILED: EventKind.BACK,
    EventKind.BACK: EventKind.FAILED,
}


@attrs.frozen
class EventReport:
    node: Party
    events: tuple[Event, ...]
    ahead_ms: int = 0
    """The lead of its clock over that of this machine."""
    version: str = ""


class _Seen(NamedTuple):
    event: Event
    witness_id: str


def parse_event_report(node: Party, reply: object, asked_ms: int, answered_ms: int) -> EventReport | None:
    """Read the reply to CLUSTER EVENTS; None for any other reply. The times are this machine's Unix time."""
    match reply:
        case [int(clock_ms), bytes(version), list(lines)] if 0 <= clock_ms < 1 << 45:
            ahead_ms = clock_ahead_ms(clock_ms, asked_ms, answered_ms)
            ahead_ms = ahead_ms if abs(ahead_ms) >= SKEW_MS else 0
            return EventReport(node, tuple(decode_all(lines)), ahead_ms, version.decode("ascii", "replace"))
    return None


def clock_ahead_ms(node_ms: int, asked_ms: int, answered_ms: int) -> int:
    """Return the least lead of a node's clock that explains the time in its reply."""
    return node_ms - min(max(node_ms, asked_ms), answered_ms)


def merge(event_reports: Sequence[EventReport]) -> list[Event]:
    """Return the deduplicated events, oldest first."""
    seen = [_Seen(_located(event, one), one.node.node_id) for one in event_reports for event in one.events]
    seen.sort(key=lambda one: one.event.at_ms)
    events = [
        *(one.event for one in seen if one.event.kind in _OWN_KINDS),
        *_changes_of_nodes([one for one in seen if one.event.kind in _OPPOSITES]),
        *map(_failover, _views_by_failover([one for one in seen if one.event.kind is EventKind.FAILOVER])),
        *_moves(seen),
    ]
    return list(_with_replacements(sorted(events, key=lambda event: (event.at_ms, event.kind is EventKind.STOPPED))))


def _with_replacements(events: list[Event]) -> Iterator[Event]:
    """Mark the failure or departure of a node whose address another node has taken."""
    holders: dict[str, str] = {}
    for event in events:
        node_id, address = event.node
        if address and event.kind in (EventKind.JOINED, EventKind.STARTED, EventKind.BACK):
            holders[address] = node_id
        is_replaced = event.kind in (EventKind.FAILED, EventKind.LEFT) and holders.get(address, node_id) != node_id
        yield attrs.evolve(event, is_replaced=True) if is_replaced else event


def _located(event: Event, event_report: EventReport) -> Event:
    """Return an event on this machine's clock, and with the address that its node did not know yet."""
    if not event.node.address and event.node.node_id == event_report.node.node_id:
        event = attrs.evolve(event, node=event_report.node)
    if not event_report.ahead_ms:
        return event
    at_ms, until_ms = (max(each - event_report.ahead_ms, 0) if each else 0 for each in (event.at_ms, event.until_ms))
    return attrs.evolve(event, at_ms=at_ms, until_ms=until_ms)


def _changes_of_nodes(seen: list[_Seen]) -> Iterator[Event]:
    """Yield the first report of each change. A change ends when it is reversed, or the same node reports it again."""
    witnesses: dict[tuple[str, EventKind], set[str]] = {}
    for event, witness_id in seen:
        key = event.node.node_id, event.kind
        if key not in witnesses or witness_id in witnesses[key]:
            witnesses[key] = set()
            witnesses.pop((event.node.node_id, _OPPOSITES[event.kind]), None)
            yield event
        witnesses[key].add(witness_id)


def _views_by_failover(seen: list[_Seen]) -> list[list[_Seen]]:
    """Group the nodes' reports by failover.

    A node that learns of a failover late reports a greater epoch, so each report is assigned to its master's latest
    failover.
    """
    groups: list[dict[str, _Seen]] = []
    latest_by_master: dict[str, dict[str, _Seen]] = {}
    for one in sorted(seen, key=lambda one: (one.event.epoch, not one.event.is_account, one.event.at_ms)):
        event = one.event
        group = latest_by_master.get(event.node.node_id)
        if group is None or event.is_account or one.witness_id in group:
            group = latest_by_master[event.node.node_id] = {}
            groups.append(group)
            if event.former is not None:
                latest_by_master.pop(event.former.node_id, None)
        group[one.witness_id] = one
    return [list(group.values()) for group in groups]


def _failover(views: list[_Seen]) -> Event:
    event = views[0].event if views[0].event.is_account else _from_witnesses(views)
    former_id = event.former.node_id if event.former else ""
    own = next((one.event for one in views if one.witness_id == former_id), None)
    if own is None:
        return event
    if event.cause is Cause.STEPPED_DOWN and own.cause in (Cause.RESTART, Cause.NO_MAJORITY):
        event = attrs.evolve(event, cause=own.cause)
    if event.cause is own.cause is Cause.GRACEFUL_SHUTDOWN:
        event = attrs.evolve(event, command=own.command, user=own.user, client=own.client)
    return attrs.evolve(event, lost_writes=own.lost_writes, has_more_lost=own.has_more_lost)


def _from_witnesses(views: list[_Seen]) -> Event:
    first = min((one.event for one in views), key=lambda event: event.at_ms)
    timely = [one.event for one in views if one.event.at_ms - first.at_ms < TIMELY_MS]
    causes = Counter(event.cause for event in timely if event.cause is not Cause.UNKNOWN)
    voters = tuple(dict.fromkeys(voter for one in views for voter in one.event.voters))
    return attrs.evolve(
        first,
        cause=causes.most_common(1)[0][0] if causes else Cause.UNKNOWN,
        voters=voters,
        votes=len(voters),
        outage_ms=min((event.outage_ms for event in timely if event.outage_ms is not None), default=None),
    )


def _moves(seen: list[_Seen]) -> Iterator[Event]:
    """Yield the slot migrations. A node that was down may report false ones, such as A to C for A to B to C."""
    since_ms = {one.witness_id: one.event.at_ms for one in reversed(seen)}
    reports: defaultdict[tuple[str, str], defaultdict[str, list[Event]]] = defaultdict(lambda: defaultdict(list))
    for event, witness_id in seen:
        if event.kind is not EventKind.SLOTS:
            continue
        target_id = event.node.node_id
        if witness_id == target_id:
            yield event
        elif target_id not in since_ms or event.at_ms < since_ms[target_id] - SKEW_MS:
            reports[event.former.node_id if event.former else "", target_id][witness_id].append(event)
    for by_witness in reports.values():
        yield from max(by_witness.values(), key=lambda events: sum(event.slot_count for event in events))
