"""A failover in its steps: election, choice of a replica, its promotion, reconfiguration of the other replicas.

SENTINEL FAILOVER is *coordinated*: the Sentinel sends FAILOVER to the master, which holds back writes until the replica
has all data, so no write is lost. If the master does not answer, or cannot run that command, the replica is promoted as
in Redis, unless the request says COORDINATED. The steps after the promotion are the same.

See the section "FAILOVER" of sentinel.c.
"""

from __future__ import annotations

from typing import Final

from cluster.gossip.extensions.persistence_levels import SAVES_AT_STOP
from cluster.sentinel import election, health, instances, links
from cluster.sentinel.context import Context
from cluster.sentinel.effects import Crash, Level, LogDelay, RequestKind
from cluster.sentinel.state import DataInstance, FailoverState, Flag, Master, Replica
from cluster.store.replication.history import Order, compare, contains

NEWS_WAIT_MS: Final = 100
"""The longest time for which the choice of a replica waits for the replicas' answers to INFO."""
HANDOVER_INFO_MS: Final = 40
"""The shortest time between two INFO to the replica that becomes the master in a coordinated failover."""
NEWS_PERIODS: Final = 5
"""The age in ping periods up to which a replica's last answers still allow its promotion while the master is down."""
ANSWER_PERIODS: Final = 2
"""The number of ping periods for which a manual failover waits for the master's answers. A new connection takes one."""
HANDOVER_MS: Final = 10_000
"""The longest time for which the master holds back writes in a coordinated failover."""
ACK_MS: Final = 2000
"""The shortest such limit. A replica acknowledges its offset once a second."""
HANDOVER_GRACE_MS: Final = 3000
"""The additional time for the promoted replica to report that it is a master."""

# Start and end --------------------------------------------------------------------------------------------------


def start(ctx: Context, master: Master, *, is_forced: bool = False, must_coordinate: bool = False) -> None:
    """Begin a failover in a new epoch. ``is_forced``: an operator requests it."""
    ctx.enter_epoch(ctx.state.current_epoch + 1, master)  # It becomes the config epoch of the new master.
    master.failover_epoch = ctx.state.current_epoch
    master.flags |= Flag.FAILOVER_IN_PROGRESS
    if is_forced:
        master.flags |= Flag.FORCE_FAILOVER
    tries_to_coordinate = is_forced and not must_coordinate and not ctx.fails_over_like_redis
    master.is_coordinated = must_coordinate or tries_to_coordinate
    master.plain_request_ms = ctx.now_ms if tries_to_coordinate else None
    ctx.event_about(Level.WARNING, "+try-failover", master)
    master.failover_start_ms = ctx.now_ms + ctx.rng.randrange(election.DESYNC_MS)
    _enter(ctx, master, FailoverState.WAIT_START)
    links.ask_replicas(ctx, master)  # The replication offsets decide which replica is promoted.


def start_if_needed(ctx: Context, master: Master) -> bool:
    """Begin a failover of a master that is objectively down, unless the last attempt is too recent."""
    if not master.flags & Flag.O_DOWN or master.flags & Flag.FAILOVER_IN_PROGRESS:
        return False
    if ctx.state.forgotten_epoch is None:
        return False  # This Sentinel cannot vote yet.
    delay_ms = 2 * master.failover_timeout_ms
    if master.failover_start_ms is not None and ctx.age_ms(master.failover_start_ms) < delay_ms:
        if master.failover_delay_logged_ms != master.failover_start_ms:
            master.failover_delay_logged_ms = master.failover_start_ms
            ctx.emit(LogDelay(master.failover_start_ms + delay_ms - ctx.now_ms))
        return False
    start(ctx, master)
    return True


def _enter(ctx: Context, master: Master, state: FailoverState) -> None:
    master.failover_state = state
    master.failover_state_ms = ctx.now_ms


def _abort(ctx: Context, master: Master, reason: str) -> None:
    """End a failover before a replica has become the master."""
    ctx.event_about(Level.WARNING, f"-failover-abort-{reason}", master)
    master.flags &= ~(Flag.FAILOVER_IN_PROGRESS | Flag.FORCE_FAILOVER)
    if master.is_coordinated:
        master.failover_start_ms = None  # No election has failed, so a crash of the master needs no delay.
    master.is_coordinated, master.plain_request_ms = False, None
    _enter(ctx, master, FailoverState.NONE)
    if master.promoted is not None:
        master.promoted.flags &= ~Flag.PROMOTED
        master.promoted = None


def abort_if_outdated(ctx: Context, master: Master) -> None:
    """End a failover that began long ago and was then held up by TILT, unless a replica was told to become the master.

    The master may be up again, or another Sentinel may have replaced it. Redis continues such a failover.
    """
    if ctx.age_ms(master.failover_start_ms) <= ctx.state.timings.election_timeout:
        return
    if master.failover_state is FailoverState.WAIT_START:
        _abort(ctx, master, "not-elected")
    elif master.failover_state in (FailoverState.SELECT_SLAVE, FailoverState.SEND_SLAVEOF_NOONE):
        _abort(ctx, master, "slave-timeout")


def advance(ctx: Context, master: Master) -> None:
    """Do all steps of a failover that need no further answers. Redis does one at each tick."""
    last_state = None
    while master.flags & Flag.FAILOVER_IN_PROGRESS and master.failover_state is not last_state:
        last_state = master.failover_state
        match last_state:
            case FailoverState.WAIT_START:
                _wait_for_votes(ctx, master)
            case FailoverState.SELECT_SLAVE:
                _select(ctx, master)
            case FailoverState.SEND_SLAVEOF_NOONE:
                _promote(ctx, master)
            case FailoverState.WAIT_PROMOTION:
                _wait_for_promotion(ctx, master)
            case FailoverState.RECONF_SLAVES:
                _reconfigure_replicas(ctx, master)
        if ctx.fails_over_like_redis:
            return


# Election and choice --------------------------------------------------------------------------------------------


def _wait_for_votes(ctx: Context, master: Master) -> None:
    is_forced = bool(master.flags & Flag.FORCE_FAILOVER)
    if not is_forced:
        # Sentinels vote only in the current epoch. It grows when other masters fail at the same time.
        master.failover_epoch = ctx.state.current_epoch
    is_leader = election.elected(ctx, master, master.failover_epoch) == ctx.state.my_id
    if not is_leader and not is_forced:
        patience_ms = min(ctx.state.timings.election_timeout, master.failover_timeout_ms)
        if ctx.age_ms(master.failover_start_ms) > patience_ms:
            _abort(ctx, master, "not-elected")
        else:
            _stand_again_after_split_votes(ctx, master)
        return
    ctx.event_about(Level.WARNING, "+elected-leader", master)
    if ctx.state.crashes_after_election:
        ctx.emit(Crash())
        return
    _enter(ctx, master, FailoverState.SELECT_SLAVE)
    ctx.event_about(Level.WARNING, "+failover-state-select-slave", master)


def _stand_again_after_split_votes(ctx: Context, master: Master) -> None:
    """Ask for votes in a new epoch if no candidate can win this election.

    The delay is random, because the other candidates do the same. Redis waits until the failover has timed out, and
    then for twice ``failover-timeout``.
    """
    if not election.is_split(ctx, master, master.failover_epoch):
        master.next_election_ms = None
    elif master.next_election_ms is None:
        master.next_election_ms = ctx.now_ms + ctx.rng.randrange(election.DESYNC_MS)
    elif ctx.now_ms >= master.next_election_ms:
        master.next_election_ms = None
        election.vote(ctx, master, ctx.state.current_epoch + 1, ctx.state.my_id)
        health.ask_others(ctx, master, at_once=True)


def select_replica(ctx: Context, master: Master, *, is_manual: bool, needs_link: bool = False) -> Replica | None:
    """Return the replica to promote: by lowest priority number, most data, safest persistence, smallest run id.

    Replicas without data are left out as long as data may come back. ``is_manual``: an operator requests the failover.
    A replica that missed a command comes last, and replaces only a master that is down. ``needs_link``: the master
    serves, so a replica without a link to it would lack acknowledged writes.
    """
    good = [replica for replica in master.replicas.values() if _is_good(ctx, master, replica)]
    if needs_link:
        good = [replica for replica in good if _has_link(replica)]
    if not master.flags & Flag.S_DOWN:
        good = [replica for replica in good if not replica.has_missed_command]
    if not is_manual:
        good = [replica for replica in good if health.may_replace_now(ctx, replica)]
    if not (_is_data_lost(master) and _may_give_up_data(ctx, master, is_manual=is_manual)):
        good = [replica for replica in good if not replica.is_without_data]
    best = _best_of(good) if good else None
    return None if best is None or (not is_manual and _should_master_resume(ctx, master, best)) else best


def _should_master_resume(ctx: Context, master: Master, replica: Replica) -> bool:
    """Return whether a master that follows its own replica is running, and provably has newer data than ``replica``.

    A hands over to B, and B restarts from an old snapshot, with the configuration file that makes it A's replica.
    """
    is_ahead = compare(master.history, replica.history) is Order.AHEAD
    return is_ahead and _answers(ctx, master) and _follows_itself(ctx, master)


def _may_resume(ctx: Context, master: Master) -> bool:
    """Return whether the master follows its own replica, and can be a master again without erasing newer data there.

    Master B restarts empty, with a command line that makes it a replica of A, while its replica A is down. As in Redis,
    nobody serves until A returns and is promoted. A replica with priority 0 is never promoted, so it does not count.
    """
    host, port = master.source_host or "", master.source_port
    return _follows_itself(ctx, master) and all(
        each.is_without_data or each.priority == 0 or contains(master.history, each.history)
        for each in master.replicas.values()
        if ctx.is_at(each.address, host, port)
    )


def _answers(ctx: Context, server: DataInstance) -> bool:
    return ctx.age_ms(server.link.last_available_ms) <= NEWS_PERIODS * ctx.state.timings.ping_period


def _has_link(replica: Replica) -> bool:
    """Return whether a replica gets its master's stream. Behind NAT, the master lists it under another address."""
    return replica.source_link_is_up and (bool(replica.online_host) or not replica.is_listed)


def _is_data_lost(master: Master) -> bool:
    """Return whether no replica that is up has data: they were restarted without a file, and did not reach the master.

    A returning master would replace its own data by the empty data set of such a replica, if that was promoted.
    """
    return all(replica.is_down or replica.is_without_data for replica in master.replicas.values())


def _may_give_up_data(ctx: Context, master: Master, *, is_manual: bool) -> bool:
    """Return whether an empty replica may replace a master that is down.

    An operator decides that at once. A Sentinel decides it only for a master that it knows to have no files, because
    any other would lose them to the empty replica when it returns, however late. A master that has become a replica
    has passed its data on, unless it follows its own replica: A hands over to B, and B restarts empty as A's replica.
    A then has the only copy, and :func:`_select` makes it a master again.
    """
    if is_manual:
        return bool(master.flags & Flag.S_DOWN) or master.link.lost_ms is not None
    if _follows_itself(ctx, master):
        return master.saves_nothing and not _answers(ctx, master) and _is_master_gone(ctx, master)
    return (master.saves_nothing or not master.reports_master) and _is_master_gone(ctx, master)


def _is_master_gone(ctx: Context, master: Master) -> bool:
    return bool(master.flags & Flag.S_DOWN) and ctx.age_ms(master.s_down_since_ms) >= master.failover_timeout_ms


def _best_of(replicas: list[Replica]) -> Replica:
    """Return a replica that Redis might promote, or one of equal rank that is provably ahead of it.

    Suppose that B stops at offset 900, its master restarts under a new replication id, and C follows that to offset 50.
    Redis promotes B, and here C replaces B. Merely excluding B could promote a third replica that stopped at offset 800
    and reports no history.
    """
    best, *others = sorted(replicas, key=_preference)
    rivals = [each for each in others if _rank(each) == _rank(best)]
    while ahead := [each for each in rivals if compare(each.history, best.history) is Order.AHEAD]:
        best, *rivals = ahead
    return best


def _preference(replica: Replica) -> tuple[tuple[bool, int], int, int, bool, str]:
    run_id = replica.run_id
    # Redis reports no level. It ranks between the replicas that are known to save something and those that do not.
    persistence_level = replica.persistence_level or SAVES_AT_STOP
    return _rank(replica), -replica.offset, persistence_level, run_id is None, (run_id or "").lower()


def _rank(replica: Replica) -> tuple[bool, int]:
    return replica.has_missed_command, replica.priority


def _is_good(ctx: Context, master: Master, replica: Replica) -> bool:
    """Return whether a replica may be promoted.

    It must answer and have a priority other than 0. It may have lost its master at most ten times
    ``down-after-milliseconds`` earlier than this Sentinel.
    """
    timings = ctx.state.timings
    source_down_ms_max = 10 * master.down_after_ms
    info_age_ms_max = 3 * timings.info_period
    if master.flags & Flag.S_DOWN:
        source_down_ms_max += ctx.age_ms(master.s_down_since_ms)
        info_age_ms_max = NEWS_PERIODS * timings.ping_period
    return (
        not replica.is_down
        and not replica.link.is_disconnected
        and _answers(ctx, replica)
        and replica.priority != 0
        and ctx.age_ms(replica.info_refresh_ms) <= info_age_ms_max
        and replica.source_down_ms <= source_down_ms_max
    )


def _would_redis_give_up(ctx: Context, master: Master) -> bool:
    """Return whether no replica is good or about to answer INFO. Redis then waits for twice ``failover-timeout``."""
    return not any(
        _is_good(ctx, master, replica) or (replica.is_identified and replica.info_is_pending and not replica.is_down)
        for replica in master.replicas.values()
    )


def _follows_itself(ctx: Context, master: Master) -> bool:
    """Return whether the master is a replica of one of its own replicas. Then no server accepts writes."""
    server: DataInstance | None = master
    for _ in range(len(master.replicas) + 1):
        if server is None or server.reports_master or server.source_host is None:
            return False
        host, port = server.source_host, server.source_port
        if ctx.is_at(master.address, host, port):
            return True
        server = next((each for each in master.replicas.values() if ctx.is_at(each.address, host, port)), None)
    return False


def _has_answered(master: Master) -> bool:
    """Return whether the master has answered PING and INFO since a plain SENTINEL FAILOVER."""
    since_ms = master.plain_request_ms
    return since_ms is not None and min(master.link.last_pong_ms, master.info_refresh_ms or 0) >= since_ms


def _is_away(master: Master) -> bool:
    return bool(master.flags & Flag.S_DOWN) or master.link.refused_since_ms is not None


def _serves(master: Master) -> bool:
    """Return whether these answers show a master that accepts writes."""
    is_available = master.link.last_available_ms >= (master.plain_request_ms or 0)
    return _has_answered(master) and is_available and master.reports_master and not master.is_loading


def _awaits_master(ctx: Context, master: Master) -> bool:
    """Ask the master whether it serves, and which replicas. Return True while its first answers may still come."""
    if master.plain_request_ms is None or _is_away(master):
        return False
    if not master.info_is_pending and (not _has_answered(master) or ctx.age_ms(master.info_refresh_ms) > NEWS_WAIT_MS):
        if ctx.age_ms(master.link.last_ping_ms) > 0:
            links.ping(ctx, master)
            links.ask_info(ctx, master)
    patience_ms = ANSWER_PERIODS * ctx.state.timings.ping_period
    return not _has_answered(master) and ctx.age_ms(master.plain_request_ms) < patience_ms


def _has_just_resumed(ctx: Context, master: Master) -> bool:
    """Return whether a master that counts as down has just got its role back. The next tick finds that it is up."""
    age_ms_max = min(ctx.age_ms(master.s_down_since_ms), ctx.state.timings.ping_period)
    was_replica = master.source_host is not None
    return was_replica and master.reports_master and ctx.age_ms(master.role_reported_ms) < age_ms_max


def _select(ctx: Context, master: Master) -> None:
    is_manual = bool(master.flags & Flag.FORCE_FAILOVER)
    if not is_manual and not master.flags & Flag.S_DOWN:
        _abort(ctx, master, "no-good-slave")  # The master came back while no replica could be promoted.
        return
    if not is_manual and _has_just_resumed(ctx, master):
        return
    is_news_on_its_way = any(each.info_is_pending and not each.is_down for each in master.replicas.values())
    if is_news_on_its_way and ctx.age_ms(master.failover_state_ms) < NEWS_WAIT_MS:
        return
    if _awaits_master(ctx, master):
        return
    replica = select_replica(ctx, master, is_manual=is_manual, needs_link=_serves(master))
    can_wait = ctx.age_ms(master.failover_state_ms) < NEWS_PERIODS * ctx.state.timings.ping_period
    if replica is None:
        # The last INFO of a replica that is up may be too old, because the period was ten seconds. It is a second now.
        gives_up = ctx.fails_over_like_redis and _would_redis_give_up(ctx, master)
        if gives_up or not can_wait or all(each.is_down or each.priority == 0 for each in master.replicas.values()):
            if _follows_itself(ctx, master) and not _may_resume(ctx, master):
                text = f"The master of {master.name} is a replica of its own replica, which may have newer data."
                ctx.log(Level.WARNING, f"{text} Send REPLICAOF NO ONE to the server whose data you want to keep.")
            elif _follows_itself(ctx, master) and links.send_replicaof(ctx, master, None):
                ctx.log(Level.WARNING, "The master is a replica of its own replica. Turning it into a master again.")
                links.ask_info(ctx, master)  # Otherwise the next attempt could replace it while it accepts writes.
            elif not master.saves_nothing and _is_data_lost(master) and master.flags & Flag.S_DOWN:
                text = f"No replica of {master.name} is up with data, and the master may return with its files."
                ctx.log(Level.WARNING, f"{text} SENTINEL FAILOVER promotes an empty replica, which erases them.")
            _abort(ctx, master, "no-good-slave")
            if not gives_up and master.flags & Flag.S_DOWN and not _is_master_gone(ctx, master):
                # Try again as soon as the master counts as gone.
                master.failover_start_ms = (master.s_down_since_ms or 0) - master.failover_timeout_ms
        return
    if can_wait and not is_manual and ctx.age_ms(replica.source_link_up_ms) < ctx.age_ms(master.s_down_since_ms):
        return  # The master is back for this replica. It will soon answer to this Sentinel too.
    if replica.is_without_data:
        ctx.log(Level.WARNING, f"The master is gone, and no replica has data. Promoting {replica.name} without data")
    if replica.has_missed_command:
        ctx.log(Level.WARNING, f"No complete replica can be promoted. {replica.name} lacks a write of its master")
    if master.plain_request_ms is not None:
        master.is_coordinated = _has_answered(master) and master.reports_master and bool(replica.online_host)
    ctx.event_about(Level.WARNING, "+selected-slave", replica)
    replica.flags |= Flag.PROMOTED
    master.promoted = replica
    _enter(ctx, master, FailoverState.SEND_SLAVEOF_NOONE)
    ctx.event_about(Level.NOTICE, "+failover-state-send-slaveof-noone", replica)


# Promotion ------------------------------------------------------------------------------------------------------


def _promote(ctx: Context, master: Master) -> None:
    """Make the chosen replica a master. In a coordinated failover, send FAILOVER to the old master instead.

    While a needed connection is missing, try again until ``failover-timeout``.
    """
    replica = master.promoted
    assert replica is not None
    if master.plain_request_ms is not None and _is_away(master):
        master.is_coordinated = False
    if replica.link.is_disconnected or (master.is_coordinated and master.link.is_disconnected):
        if ctx.age_ms(master.failover_state_ms) > master.failover_timeout_ms:
            _abort(ctx, master, "slave-timeout")
        return
    if master.is_coordinated:
        host, port = replica.online_host or ctx.state.shown(replica.address), str(replica.address.port)
        timeout_ms = str(_handover_ms(master))
        links.send(ctx, master, RequestKind.FAILOVER, "FAILOVER", "TO", host, port, "TIMEOUT", timeout_ms)
    else:
        links.send_replicaof(ctx, replica, None)
        links.ask_info(ctx, replica)  # The answer reports the promotion. The next periodic INFO would come later.
    ctx.event_about(Level.NOTICE, "+failover-state-wait-promotion", replica)
    _enter(ctx, master, FailoverState.WAIT_PROMOTION)


def _handover_ms(master: Master) -> int:
    """Return for how long the master may hold back writes.

    It holds back hello messages too, and the PINGs behind them. After ``down-after-milliseconds``, the other Sentinels
    would therefore promote the replica that has not caught up.
    """
    return min(HANDOVER_MS, master.failover_timeout_ms, max(master.down_after_ms // 2, ACK_MS))


def handover_answered(ctx: Context, master: Master, reply: object) -> None:
    """Handle the master's answer to FAILOVER.

    The command's own errors end the failover. After any other, the master lacks the command or this Sentinel the
    permission, and a plain request continues without the master.
    """
    if isinstance(reply, Exception) and master.is_coordinated:
        if master.failover_state is FailoverState.WAIT_PROMOTION:
            ctx.log(Level.WARNING, f"The master refuses to hand over: {reply}")
            if master.plain_request_ms is None or str(reply).startswith("ERR FAILOVER"):
                _abort(ctx, master, "master-refused")
            else:
                _promote_without_master(ctx, master)


def _promote_without_master(ctx: Context, master: Master) -> None:
    master.is_coordinated = False
    _enter(ctx, master, FailoverState.SEND_SLAVEOF_NOONE)
    _promote(ctx, master)


def _wait_for_promotion(ctx: Context, master: Master) -> None:
    """End the failover if the replica's INFO does not report the role master in time. See :func:`promotion_seen`."""
    patience_ms = master.failover_timeout_ms
    if master.is_coordinated:
        patience_ms = _handover_ms(master) + HANDOVER_GRACE_MS
    if master.is_coordinated and master.plain_request_ms is not None and master.link.refused_since_ms is not None:
        _promote_without_master(ctx, master)
    elif ctx.age_ms(master.failover_state_ms) > patience_ms:
        if master.is_coordinated:
            links.send(ctx, master, RequestKind.IGNORED, "FAILOVER", "ABORT")
        _abort(ctx, master, "slave-timeout")
    elif master.is_coordinated and master.promoted is not None and not master.promoted.info_is_pending:
        if ctx.age_ms(master.promoted.info_refresh_ms) >= HANDOVER_INFO_MS:
            links.ask_info(ctx, master.promoted)  # Often, because clients' writes wait for the end of the failover.


def promotion_seen(ctx: Context, master: Master, replica: Replica) -> None:
    """Continue after the chosen replica has reported that it is a master. Set the config epoch to this failover's."""
    master.config_epoch = master.failover_epoch
    _enter(ctx, master, FailoverState.RECONF_SLAVES)
    ctx.needs_save = True
    ctx.event_about(Level.WARNING, "+promoted-slave", replica)
    if ctx.state.crashes_after_promotion:
        ctx.emit(Crash())
        return
    ctx.event_about(Level.WARNING, "+failover-state-reconf-slaves", master)
    instances.run_reconfiguration_script(ctx, master, "leader", master.address, replica.address)
    if master.is_coordinated:
        # Both servers have changed roles already. These commands also make them rewrite their configuration files and
        # disconnect their clients, who then ask a Sentinel for the master.
        links.send_replicaof(ctx, replica, None)
    if master.is_coordinated or _has_answered(master):  # Redis lets it accept writes for 10 s.
        links.send_replicaof(ctx, master, replica.address)
    links.send_hello_to_all(ctx, master)


# The other replicas ---------------------------------------------------------------------------------------------


def _reconfigure_replicas(ctx: Context, master: Master) -> None:
    """Make the other replicas follow the new master, ``parallel-syncs`` of them at a time."""
    assert master.promoted is not None
    for replica in master.replicas.values():
        if replica.flags & Flag.RECONF_SENT:
            if ctx.age_ms(replica.reconf_sent_ms) > ctx.state.timings.slave_reconf_timeout:
                ctx.event_about(Level.NOTICE, "-slave-reconf-sent-timeout", replica)
                replica.flags ^= Flag.RECONF_SENT | Flag.RECONF_DONE  # If it still follows another, see info.py.
    busy = Flag.RECONF_SENT | Flag.RECONF_INPROG
    in_progress = sum(bool(replica.flags & busy) for replica in master.replicas.values())
    for replica in master.replicas.values():
        if in_progress >= master.parallel_syncs:
            break
        if replica.flags & (busy | Flag.PROMOTED | Flag.RECONF_DONE) or not _may_follow(replica, master.promoted):
            continue
        if links.send_replicaof(ctx, replica, master.promoted.address):
            replica.flags |= Flag.RECONF_SENT
            replica.reconf_sent_ms = ctx.now_ms
            ctx.event_about(Level.NOTICE, "+slave-reconf-sent", replica)
            in_progress += 1
    _detect_end(ctx, master)


def _may_follow(replica: Replica, promoted: Replica) -> bool:
    """Return whether a replica can get a command, and is certainly not the promoted one under another address."""
    is_other = replica.run_id is None or replica.run_id != promoted.run_id
    return not replica.link.is_disconnected and replica.is_identified and is_other


def _detect_end(ctx: Context, master: Master) -> None:
    """End the failover when all replicas that are up follow the new master, or after ``failover-timeout``."""
    promoted = master.promoted
    if promoted is None or promoted.flags & Flag.S_DOWN:
        return
    is_timeout = ctx.age_ms(master.failover_state_ms) > master.failover_timeout_ms
    settled = Flag.PROMOTED | Flag.RECONF_DONE | Flag.S_DOWN
    if is_timeout:
        ctx.event_about(Level.WARNING, "+failover-end-for-timeout", master)
    elif not all(replica.flags & settled for replica in master.replicas.values()):
        return
    ctx.event_about(Level.WARNING, "+failover-end", master)
    _enter(ctx, master, FailoverState.UPDATE_CONFIG)
    if is_timeout:
        for replica in master.replicas.values():
            has_order = replica.flags & (Flag.PROMOTED | Flag.RECONF_DONE | Flag.RECONF_SENT)
            if has_order or not _may_follow(replica, promoted):
                continue
            if links.send_replicaof(ctx, replica, promoted.address):
                ctx.event_about(Level.NOTICE, "+slave-reconf-sent-be", replica)
                replica.flags |= Flag.RECONF_SENT


def finish(ctx: Context, master: Master) -> None:
    """Monitor the promoted replica as the master."""
    new = master.address if master.promoted is None else master.promoted.address
    instances.report_switch(ctx, master, ctx.state.shown(new), new.port)
    instances.move_master(ctx, master, new)
