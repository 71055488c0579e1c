"""Failure detection: instances that are down for this Sentinel, and masters that are down for the quorum.

An instance is subjectively down if it has not answered for ``down-after-milliseconds``. A master is objectively down if
at least ``quorum`` Sentinels report it as down.

With ``crash-timeout``, a master whose port refuses connections is down after that shorter time. A firewall also refuses
connections, so more evidence is required. The master must first have closed the Pub/Sub connection cleanly, which its
kernel does after a crash because that connection has no unread data. The replicas must have lost the master too, and
one that can be promoted must have proof that it has every acknowledged write (store/replication/whole_stream.py),
because the master may return with its files. The rule is off by default, because a restart looks like a crash.

While this process is stopped, it cannot receive answers. So that time does not count as time without an answer. After a
long stall, or a jump of the clock, the Sentinel does not act for a while (TILT).

See the section "SENTINEL availability checks" of sentinel.c; sentinelCheckTiltCondition().
"""

from __future__ import annotations

from typing import Final

from cluster.base import role_gate
from cluster.base.role_gate import Change, Facts
from cluster.base.settings import decode_text
from cluster.gossip.extensions.persistence_levels import SAVES_NOTHING, persists_as_well
from cluster.sentinel import links
from cluster.sentinel.context import Context
from cluster.sentinel.effects import Level, RequestKind
from cluster.sentinel.state import FailoverState, Flag, Instance, Link, Master, OtherSentinel, Replica

TICK_MS: Final = 100
"""The longest time between two ticks of a running process."""
LATE_TICK_MS: Final = 300
"""The time between two ticks at which the process counts as stalled."""
LOST_SHARE: Final = 0.9
"""The part of ``down-after-milliseconds`` for which a connection must be lost before its instance is down."""
ANSWER_VALIDITY_PERIODS: Final = 5
"""The number of ask periods for which another Sentinel's report about the master counts."""


def notice_stall(ctx: Context, elapsed_ms: int) -> None:
    """Detect a stall by the time since the last tick. Exclude it from the time without an answer, or enter TILT."""
    if elapsed_ms >= LATE_TICK_MS:
        forgive(ctx, elapsed_ms - TICK_MS)
    if causes_tilt(ctx, elapsed_ms):
        ctx.state.tilt_since_ms = ctx.now_ms
        ctx.state.tilt_count += 1
        ctx.event(Level.WARNING, "+tilt", "#tilt mode entered")


def causes_tilt(ctx: Context, elapsed_ms: int) -> bool:
    """Return whether the time since the last tick shows a long stall, or a jump of the clock."""
    return elapsed_ms < 0 or elapsed_ms > ctx.state.timings.tilt_trigger


def forgive(ctx: Context, stall_ms: int) -> None:
    """Exclude a stall of this process from the time without an answer of all instances."""
    every_link = {
        id(instance.link): instance.link
        for master in ctx.state.masters.values()
        for instance in (master, *master.replicas.values(), *master.sentinels.values())
    }
    for link in every_link.values():
        _forgive(link, stall_ms, ctx.now_ms)


def _forgive(link: Link, stall_ms: int, now_ms: int) -> None:
    """Exclude a stall from the time without an answer on one link."""
    if link.active_ping_ms is not None:
        link.active_ping_ms = min(link.active_ping_ms + stall_ms, now_ms)
    link.last_available_ms = min(link.last_available_ms + stall_ms, now_ms)
    link.last_pong_ms = min(link.last_pong_ms + stall_ms, now_ms)
    if link.lost_ms is not None:
        link.lost_ms = min(link.lost_ms + stall_ms, now_ms)
    if link.pubsub_activity_ms is not None:
        link.pubsub_activity_ms = min(link.pubsub_activity_ms + stall_ms, now_ms)
    if link.refused_since_ms is not None:
        link.refused_since_ms = min(link.refused_since_ms + stall_ms, now_ms)


def end_tilt(ctx: Context) -> bool:
    """Leave TILT when its time is over. Return False while TILT lasts."""
    if ctx.age_ms(ctx.state.tilt_since_ms) < ctx.state.timings.tilt_period:
        return False
    ctx.state.tilt_since_ms = None
    ctx.event(Level.WARNING, "-tilt", "#tilt mode exited")
    return True


# Subjectively down ----------------------------------------------------------------------------------------------


def check_subjectively_down(ctx: Context, instance: Instance) -> None:
    """Decide whether an instance is subjectively down. Close connections on which no data arrives."""
    _close_unresponsive_connections(ctx, instance)
    if _is_unresponsive(ctx, instance) or (
        isinstance(instance, Master) and (has_crashed(instance) or _is_no_master(ctx, instance))
    ):
        if not instance.flags & Flag.S_DOWN:
            ctx.event_about(Level.WARNING, "+sdown", instance)
            instance.s_down_since_ms = ctx.now_ms
            instance.flags |= Flag.S_DOWN
    elif instance.flags & Flag.S_DOWN:
        ctx.event_about(Level.WARNING, "-sdown", instance)
        instance.flags &= ~(Flag.S_DOWN | Flag.SCRIPT_KILL_SENT)


def _is_unresponsive(ctx: Context, instance: Instance) -> bool:
    """Return whether no acceptable answer to PING has come for ``down-after-milliseconds``.

    As in Redis, the time counts from the first PING without an answer, which after a lost connection is that of the
    first attempt to reconnect. With ``failover-behavior hashslot``, it then counts from the last answer, which is up to
    a second earlier. But the connection must also have been lost for nine tenths of the time.
    """
    link = instance.link
    if link.lost_ms is not None and ctx.age_ms(link.lost_ms) > LOST_SHARE * instance.down_after_ms:
        if ctx.age_ms(link.last_available_ms) > instance.down_after_ms and ctx.fails_over_early:
            return True
    return link.active_ping_ms is not None and ctx.age_ms(link.active_ping_ms) > instance.down_after_ms


def has_crashed(master: Master) -> bool:
    """Return whether the process of a master is gone, and a replica with proof of all its writes can replace it."""
    link = master.link
    refused_since_ms = link.refused_since_ms
    if refused_since_ms is None or not link.has_hung_up or link.lost_ms is None:
        return False
    if not master.crash_timeout_ms or link.refused_ms < master.crash_timeout_ms:
        return False
    if master.flags & Flag.S_DOWN:
        return True  # The replicas may have a new master by now.
    witnesses = [each for each in master.replicas.values() if (each.info_refresh_ms or 0) > refused_since_ms]
    if any(replica.source_link_is_up for replica in witnesses):
        return False
    return any(map(_may_replace_early, witnesses))


def _may_succeed(replica: Replica) -> bool:
    """Return whether the role gate accepts a replica. One that reports no persistence level may save nothing.

    This Sentinel's ``failover-behavior`` does not count: an operator has set ``crash-timeout``.
    """
    master = replica.master
    facts = Facts(
        "hashslot",
        is_requested=master.crash_timeout_ms > 0,
        can_complete=not replica.is_down,
        is_candidate=replica.priority != 0 and not replica.has_missed_command,
        persists_as_well=persists_as_well(replica.persistence_level or SAVES_NOTHING, master.persistence_level),
        has_memory=not replica.exceeds_maxmemory or 0 < master.maxmemory <= replica.maxmemory,
    )
    return not role_gate.objection(Change.EARLY_FAILOVER, facts)


def _may_replace_early(replica: Replica) -> bool:
    return _has_whole_stream(replica) and _may_succeed(replica)


def _has_whole_stream(replica: Replica) -> bool:
    """Return whether a replica has proof of every write of the master's latest process, and not of an earlier one."""
    return replica.has_whole_stream and replica.replid == replica.master.replid


def may_replace_now(ctx: Context, replica: Replica) -> bool:
    """Return whether a replica may replace its master now. Before ``down-after-milliseconds``, not every one may."""
    master = replica.master
    return _is_unresponsive(ctx, master) or not has_crashed(master) or _may_replace_early(replica)


def _is_no_master(ctx: Context, master: Master) -> bool:
    """Return whether a master has reported the role replica for too long, or has not answered since its restart."""
    if not master.reports_master:
        patience_ms = master.down_after_ms + 2 * ctx.state.timings.info_period
        if ctx.age_ms(master.role_reported_ms) > patience_ms:
            return True
    return bool(master.flags & Flag.MASTER_REBOOT) and ctx.age_ms(master.reboot_since_ms) > master.reboot_down_after_ms


def _close_unresponsive_connections(ctx: Context, instance: Instance) -> None:
    """Close connections that seem to be up but bring no data. New connections may work."""
    link, timings = instance.link, ctx.state.timings
    commands, pubsub = link.commands, link.pubsub
    if commands is not None and link.active_ping_ms is not None:
        half_ms = instance.down_after_ms / 2
        if ctx.age_ms(link.active_ping_ms) > half_ms and ctx.age_ms(link.last_pong_ms) > half_ms:
            if ctx.age_ms(commands.opened_ms) > timings.min_link_reconnect_period:
                links.close(ctx, commands)
    if pubsub is not None and ctx.age_ms(pubsub.opened_ms) > timings.min_link_reconnect_period:
        if ctx.age_ms(link.pubsub_activity_ms) > 3 * timings.publish_period:
            links.close(ctx, pubsub)


# Objectively down -----------------------------------------------------------------------------------------------


def check_objectively_down(ctx: Context, master: Master) -> None:
    """Decide whether a master is objectively down: count the Sentinels that report it as down."""
    agreeing = 0
    if master.flags & Flag.S_DOWN:
        agreeing = 1 + sum(bool(sentinel.flags & Flag.MASTER_DOWN) for sentinel in master.sentinels.values())
    if agreeing >= master.quorum:
        if not master.flags & Flag.O_DOWN:
            ctx.event_about(Level.WARNING, "+odown", master, f" #quorum {agreeing}/{master.quorum}")
            master.flags |= Flag.O_DOWN
            master.o_down_since_ms = ctx.now_ms
    elif master.flags & Flag.O_DOWN:
        ctx.event_about(Level.WARNING, "-odown", master)
        master.flags &= ~Flag.O_DOWN


def ask_others(ctx: Context, master: Master, *, at_once: bool = False) -> None:
    """Ask the other Sentinels whether a master is down and, during an election, for their votes."""
    state = ctx.state
    is_candidate = master.failover_state > FailoverState.NONE
    for sentinel in master.sentinels.values():
        age_ms = ctx.age_ms(sentinel.last_answer_ms)
        if age_ms > ANSWER_VALIDITY_PERIODS * state.timings.ask_period:
            sentinel.flags &= ~Flag.MASTER_DOWN
            sentinel.leader = None
        if not master.flags & Flag.S_DOWN or sentinel.link.is_disconnected:
            continue
        if at_once or age_ms >= state.timings.ask_period:
            links.send(
                ctx,
                sentinel,
                RequestKind.IS_MASTER_DOWN,
                "SENTINEL",
                "is-master-down-by-addr",
                state.shown(master.address),
                str(master.address.port),
                str(state.current_epoch),
                state.my_id if is_candidate else "*",
            )


def answer_received(ctx: Context, sentinel: OtherSentinel, reply: object) -> None:
    """Store another Sentinel's report about the master, and its vote. Ignore errors and malformed answers."""
    match reply:
        case [int(is_down), bytes(leader), int(epoch)]:
            pass
        case _:
            return
    sentinel.last_answer_ms = ctx.now_ms
    if is_down == 1:
        sentinel.flags |= Flag.MASTER_DOWN
    else:
        sentinel.flags &= ~Flag.MASTER_DOWN
    if leader != b"*":
        name = decode_text(leader)
        if sentinel.leader_epoch != epoch:
            ctx.log(Level.WARNING, f"{sentinel.name} voted for {name} {epoch}")
        sentinel.leader = name
        sentinel.leader_epoch = epoch
