"""Formats events for the node's log and for the CLI's ``history`` and ``watch``. Callers escape the text."""

from __future__ import annotations

import math
from typing import Final

from cluster.base.plurals import counted
from cluster.extensions.history.events import Event, EventKind
from cluster.gossip.extensions.causes import Cause, Loss

CAUSES: Final = {
    Cause.UNKNOWN: "not known (probably a command, because no reachable node saw the master fail or stop)",
    Cause.CRASH: "crash (the master's connections ended)",
    Cause.SILENCE: "silence (the master hung or was unreachable)",
    Cause.UNRESPONSIVE_MACHINE: "unresponsive host (the master's host was off, frozen or unreachable)",
    Cause.GRACEFUL_SHUTDOWN: "graceful shutdown (the master handed over its role)",
    Cause.SHUTDOWN: "shutdown (the master stopped without handing over its role)",
    Cause.COMMAND: "command",
    Cause.EMPTY_MASTER: "empty master (the master restarted without its latest data)",
    Cause.RESTORE: "restore (a node started with a declared restore, and took the role)",
    Cause.EVEN_ZONES: "zone balancing (a replica took over, to spread the masters over the zones)",
    Cause.RESTART: "restart (the master of a durable shard restarted)",
    Cause.NO_MAJORITY: "no majority (the master reached too few members of its durable shard)",
    Cause.STEPPED_DOWN: "the master stepped down (a restart, a failing disk, or no majority in its durable shard)",
}
_ABSENCES: Final = {
    Cause.CRASH: "its connections ended",
    Cause.SILENCE: "it is unresponsive",
    Cause.UNRESPONSIVE_MACHINE: "its host is unresponsive",
    Cause.SHUTDOWN: "it was shut down",
}
_LOSSES: Final = {
    Loss.POSSIBLE: "not known (the former master has restarted, or has not returned)",
    Loss.NONE_DURABLE: "none of the clients with CLIENT DURABLE ON",
    Loss.INCOMPLETE_COPY: "all that the new master lacked, because its full sync was incomplete",
    Loss.SINCE_BACKUP: "all since the backup",
}
_VERBS: Final = {
    EventKind.JOINED: "joined",
    EventKind.LEFT: "left",
    EventKind.FAILED: "has failed",
    EventKind.BACK: "works again",
    EventKind.STARTED: "started",
    EventKind.STOPPED: "stopped",
}


def headline(event: Event) -> str:
    """Return what has happened, in one line."""
    if event.kind is EventKind.FAILOVER:
        return f"{event.node} took over from {event.former}" if event.former else f"{event.node} was elected again"
    if event.kind is EventKind.SLOTS:
        move = f"moved from {event.former}" if event.former else "assigned"
        return f"{counted(event.slot_count, 'slot')} {move} to {event.node}: {event.slots}"
    if event.kind is EventKind.REFILLED:
        kept = f", and keeps its own in {event.file}" if event.file else ""
        return f"{event.node} started with the data of its replica {event.former}{kept}"
    if event.kind is EventKind.KEPT:
        keys = f"{counted(event.missing_keys, 'key')} that the cluster lacks"
        return f"{event.node} keeps {keys if event.missing_keys else 'writes that the cluster lacks'} in {event.file}"
    former = f"the former node {event.node.node_id[:8]} (replaced at {event.node})"
    text = f"{former if event.is_replaced else event.node} {_VERBS[event.kind]}"
    if event.kind is EventKind.STARTED and event.cause is Cause.CRASH:
        return f"{text} after a crash"
    reason = _ABSENCES.get(event.cause, "") if event.kind is EventKind.FAILED else _order(event)
    return f"{text}: {reason}" if reason else text


def summary(event: Event) -> str:
    """Return the headline, and for a failover its cause."""
    return f"{headline(event)}. Cause: {_cause(event)}" if event.kind is EventKind.FAILOVER else headline(event)


def brief(event: Event) -> str:
    """Return the headline, and for a failover its duration, cause and loss without their explanations."""
    if event.kind is not EventKind.FAILOVER:
        return headline(event)
    # The outage is an upper bound, so it is rounded up.
    within = "" if event.outage_ms is None else f" within {max(math.ceil(event.outage_ms / 100), 1) / 10:.1f} s"
    cause = CAUSES[event.cause].partition(" (")[0]
    is_unknown = event.known_lost_writes is None and event.loss is Loss.POSSIBLE
    loss = "Writes may be lost" if is_unknown else f"Writes lost: {_lost_writes(event)}"
    return f"{headline(event)}{within}. Cause: {cause}. {loss}."


def sighting(event: Event) -> str:
    """Return the failover of another node, with the signs of its cause if there are any."""
    if event.cause is Cause.UNKNOWN:
        return f"{headline(event)} in epoch {event.epoch}"
    return f"{headline(event)} in epoch {event.epoch}. Cause, as seen from here: {_cause(event)}"


def details(event: Event) -> dict[str, str]:
    """Return the details of a failover by their labels. Other events have none."""
    if event.kind is not EventKind.FAILOVER:
        return {}
    term = f", term {event.term}" if event.term else ""
    outage = "not known" if event.outage_ms is None else f"at most {event.outage_ms / 1000:.3f} s"
    return {
        "shard": f"slots {event.slots or 'none'} ({event.slot_count}), epoch {event.epoch}{term}",
        "cause": _cause(event),
        "voters": _voters(event),
        "without a master": outage,
        "writes lost": _lost_writes(event),
    }


def _cause(event: Event) -> str:
    order = _order(event)
    return f"{CAUSES[event.cause]}: {order}" if order else CAUSES[event.cause]


def _order(event: Event) -> str:
    user = f" by user {event.user}" if event.user else ""
    return f"{event.command}{user}{f' from {event.client}' if event.client else ''}"


def _voters(event: Event) -> str:
    names = ", ".join(map(str, event.voters))
    if not event.is_account:
        return f"{names}, and perhaps others" if names else "not known"
    if event.term and not event.votes:
        return "none, so a new durable shard was started"
    unnamed = event.votes - len(event.voters)
    return f"{names} and {unnamed} more" if unnamed > 0 else names or "none"


def _lost_writes(event: Event) -> str:
    count = event.known_lost_writes
    if count is None:
        return _LOSSES[event.loss]
    if not count and not event.has_more_lost:
        return "none"
    return f"{'more than ' if event.has_more_lost else ''}{count} (see lost-writes)"
