"""Takes a consistent snapshot of a cluster: all masters pause writes, and each forks during its pause.

A pause of length T starts some time after the CLI has requested it. If all confirmations arrive within T of the first
request, no pause has expired yet, so there is an instant at which all masters are paused. Each snapshot has the data of
that instant. For example, if a client writes to master A and, after the reply, to master B, no backup has the second
write without the first.

Times are monotonic milliseconds.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final

import attrs

from cluster.admin.address import Address
from cluster.admin.backups.plan import InconsistentState, ShardPlan, plan_shards
from cluster.admin.backups.sources import ANSWER_TIMEOUT_S, Source, TooSlow, open_source
from cluster.admin.causes import likely_cause
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call_text, info_fields
from cluster.admin.errors import AdminError, CannotConnect, ConnectionLost, Refused, ReplyError
from cluster.admin.nodes.node_table import NodeRow, slots_text
from cluster.admin.nodes.view import read_nodes
from cluster.base import clock

ATTEMPTS: Final = 12
RETRY_TIMEOUT_MS: Final = 10_000
"""No attempt begins after this time. The first three are exempt, because they may have waited for a save."""
_RETRY_DELAY_S: Final = 0.2
_CLOCK_MARGIN_MS: Final = 3
_TRANSIENT_ERRORS: Final = ("TRYAGAIN", "LOADING", "BUSY", "CLUSTERDOWN", "NOREPLICAS", "ERR this node is a replica")


@attrs.frozen
class PointInTime:
    """Mutually consistent snapshots, ready for transfer."""

    shards: Sequence[tuple[ShardPlan, Source]]
    unix_ms: int
    pause_ms: int  # From the first pause request until the last master has forked.


def capture_point_in_time(context: Context, contact: Address, pause_ms: int | None) -> PointInTime:
    """Retry until all masters have consistent snapshots. Raises Refused with the last cause."""
    began_ms, slow_attempts = context.now_ms(), 0
    for attempt in itertools.count(1):
        try:
            sources = _open_sources(context, contact)
            return _attempt(context, sources, pause_ms or max(one.wanted_pause_ms(slow_attempts) for one in sources))
        except (InconsistentState, CannotConnect, ConnectionLost, ReplyError) as failure:
            if isinstance(failure, ReplyError) and not failure.text.startswith(_TRANSIENT_ERRORS):
                raise
            if isinstance(failure, CannotConnect) and attempt == 1 and failure.address == contact:
                raise
            context.close()
            is_slow, cause = isinstance(failure, TooSlow), cause_of(failure)
            hint = likely_cause(failure, context.credentials) if isinstance(failure, ConnectionLost) else ""
        slow_attempts += is_slow
        context.console.verbose(f"Attempt {attempt} has failed: {cause}")
        if attempt == ATTEMPTS or (attempt >= 3 and context.now_ms() - began_ms > RETRY_TIMEOUT_MS):
            break
        context.sleep_s(_RETRY_DELAY_S)
    hint = "Allow a longer pause with --pause, or run this command closer to the nodes." if is_slow else hint
    raise Refused(f"[ERR] No backup after {attempt} attempts: {cause}.", hint)


def cause_of(failure: AdminError) -> str:
    """Return the text of a failure as a part of one line."""
    if isinstance(failure, ReplyError):
        return f"{failure.address} replied: {failure.text}"
    if isinstance(failure, CannotConnect | ConnectionLost):
        return f"{failure.address} does not answer ({failure.reason})"
    return str(failure)


def _open_sources(context: Context, contact: Address) -> list[Source]:
    """Connect to the masters that the contact names."""
    link = context.connect(contact)
    info = info_fields(call_text(link, "INFO", timeout_s=ANSWER_TIMEOUT_S))
    if info.get("cluster_enabled") != "1":
        if info.get("role") != "master":
            master = f" It is {info['master_host']}:{info.get('master_port')}." if "master_host" in info else ""
            raise Refused(f"[ERR] {contact} is not a master. Give the master's address.{master}")
        sources = [open_source(context, link)]
    else:
        opened = (_open_master(context, link, row) for row in read_nodes(link) if _may_have_keys(row))
        sources = [source for source in opened if source is not None]
    if not sources:
        raise InconsistentState(f"{contact} knows no master")
    for source in sources:
        source.prepare(context)
    return sources


def _may_have_keys(row: NodeRow) -> bool:
    return not (row.is_replica or row.is_in_handshake) and bool(row.slot_ranges or row.is_myself or row.is_connected)


def _open_master(context: Context, contact: Link, row: NodeRow) -> Source | None:
    """Return the source for a master. None: it has no slots, and is gone or has become a replica."""
    try:
        link = contact if row.is_myself else context.connect(row.address, row.node_id)
        source = open_source(context, link, row.node_id)
    except (CannotConnect, ConnectionLost) as failure:
        if not row.slot_ranges:
            return None
        raise InconsistentState(
            f"the shard with the slots {slots_text(row.slots)} is missing: {cause_of(failure)}"
        ) from None
    if source.info.get("role") == "master":
        return source
    if row.slot_ranges:
        raise InconsistentState(f"{source.address} has become a replica in a failover")
    return None  # The contact can list a former master as a master until their next ping.


def _attempt(context: Context, sources: Sequence[Source], pause_ms: int) -> PointInTime:
    began_ms, unix_ms = context.now_ms(), clock.unix_ms()

    def is_in_pause() -> bool:
        return context.now_ms() - began_ms < pause_ms - _CLOCK_MARGIN_MS

    for source in sources:
        source.pause(pause_ms)
    answers = []
    for source in sources:
        answers.append(source.paused_state())
        if not is_in_pause():
            raise TooSlow(f"{source.address} has not confirmed the pause within {pause_ms} ms")
    for source in sources:
        source.start()
    in_time = []
    for source in sources:
        source.confirm_start()
        in_time.append(is_in_pause())
    for source in sources:
        source.resume()
    states = [source.parse_state(answer) for source, answer in zip(sources, answers, strict=True)]
    for source, state, is_in_time in zip(sources, states, in_time, strict=True):
        source.confirm_resume(state, has_started_in_pause=is_in_time)
    paused_ms = context.now_ms() - began_ms
    by_address = {source.address: source for source in sources}
    shards = [(plan, by_address.pop(plan.state.address)) for plan in plan_shards(states)]
    for unneeded in by_address.values():
        unneeded.interrupt()
    return PointInTime(shards, unix_ms, paused_ms)
