"""The fields of SENTINEL MASTER, REPLICAS, SENTINELS and INFO, in Redis's order.

Source: addReplySentinelRedisInstance() and sentinelInfoCommand() in sentinel.c.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.base.resp.info_text import safe_item
from cluster.sentinel.context import Context
from cluster.sentinel.state import DataInstance, Flag, Instance, Master, OtherSentinel, Replica, type_name

Field = tuple[str, object]

_DOWN: Final = Flag.S_DOWN | Flag.O_DOWN


def instance_fields(ctx: Context, instance: Instance) -> Iterator[Field]:
    """Yield the name and value of each field of an instance."""
    link = instance.link
    yield "name", instance.name
    yield "ip", ctx.state.shown(instance.address)
    yield "port", instance.address.port
    yield "runid", instance.run_id or ""
    yield "flags", ",".join(_flags(instance))
    yield "link-pending-commands", link.pending_commands
    yield "link-refcount", len(link.owners)
    if isinstance(instance, Master) and instance.flags & Flag.FAILOVER_IN_PROGRESS:
        yield "failover-state", instance.failover_state.name.lower()
    yield "last-ping-sent", _age_ms(ctx, link.active_ping_ms)
    yield "last-ok-ping-reply", _age_ms(ctx, link.last_available_ms)
    yield "last-ping-reply", _age_ms(ctx, link.last_pong_ms)
    if instance.flags & Flag.S_DOWN:
        yield "s-down-time", _age_ms(ctx, instance.s_down_since_ms)
    if isinstance(instance, Master) and instance.flags & Flag.O_DOWN:
        yield "o-down-time", _age_ms(ctx, instance.o_down_since_ms)
    yield "down-after-milliseconds", instance.down_after_ms
    if isinstance(instance, DataInstance):
        yield "info-refresh", _age_ms(ctx, instance.info_refresh_ms)
        yield "role-reported", "master" if instance.reports_master else "slave"
        yield "role-reported-time", _age_ms(ctx, instance.role_reported_ms)
    if isinstance(instance, Master):
        yield from _master_fields(instance)
    elif isinstance(instance, Replica):
        yield from _replica_fields(instance)
    elif isinstance(instance, OtherSentinel):
        yield "last-hello-message", _age_ms(ctx, instance.last_hello_ms)
        yield "voted-leader", instance.leader or "?"
        yield "voted-leader-epoch", instance.leader_epoch


def _age_ms(ctx: Context, then_ms: int | None) -> int:
    return 0 if then_ms is None else ctx.now_ms - then_ms


def _flags(instance: Instance) -> Iterator[str]:
    """Yield the flags in Redis's order: ``s_down`` and ``o_down``, the instance's type, then the others."""
    yield from _names(instance.flags & _DOWN)
    yield type_name(instance)
    if instance.link.is_disconnected:
        yield "disconnected"
    yield from _names(instance.flags & ~(_DOWN | Flag.MASTER_REBOOT))


def _names(flags: int) -> Iterator[str]:
    return (flag.name.lower() for flag in Flag if flags & flag)


def _master_fields(master: Master) -> Iterator[Field]:
    yield "config-epoch", master.config_epoch
    yield "num-slaves", len(master.replicas)
    yield "num-other-sentinels", len(master.sentinels)
    yield "quorum", master.quorum
    yield "failover-timeout", master.failover_timeout_ms
    yield "parallel-syncs", master.parallel_syncs
    if master.notification_script:
        yield "notification-script", master.notification_script
    if master.client_reconfig_script:
        yield "client-reconfig-script", master.client_reconfig_script


def _replica_fields(replica: Replica) -> Iterator[Field]:
    yield "master-link-down-time", replica.source_down_ms
    yield "master-link-status", "ok" if replica.source_link_is_up else "err"
    yield "master-host", replica.source_host or "?"
    yield "master-port", replica.source_port
    yield "slave-priority", replica.priority
    yield "slave-repl-offset", replica.offset
    yield "replica-announced", int(replica.is_announced)


def info_fields(ctx: Context) -> Iterator[Field]:
    """Yield the fields of the section ``sentinel`` of INFO."""
    state = ctx.state
    tilt_ms = state.tilt_since_ms
    yield "sentinel_masters", len(state.masters)
    yield "sentinel_tilt", int(tilt_ms is not None)
    yield "sentinel_tilt_since_seconds", -1 if tilt_ms is None else ctx.age_ms(tilt_ms) // 1000
    yield "sentinel_total_tilt", state.tilt_count
    yield "sentinel_running_scripts", ctx.scripts.running
    yield "sentinel_scripts_queue_length", len(ctx.scripts.jobs)
    yield "sentinel_simulate_failure_flags", state.crashes_after_election + 2 * state.crashes_after_promotion
    for number, master in enumerate(state.masters.values()):
        address = f"{state.shown(master.address)}:{master.address.port}"
        yield (
            f"master{number}",
            f"name={safe_item(master.name)},status={status_of(master)},address={safe_item(address)},"
            f"slaves={len(master.replicas)},sentinels={len(master.sentinels) + 1}",
        )


def status_of(master: Master) -> str:
    """Return the status of a master in INFO."""
    return "odown" if master.flags & Flag.O_DOWN else "sdown" if master.flags & Flag.S_DOWN else "ok"
