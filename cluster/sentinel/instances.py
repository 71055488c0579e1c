"""Adding, removing and changing instances: masters, their replicas and other Sentinels.

See the sections "instanceLink" and "sentinelRedisInstance" of sentinel.c.
"""

from __future__ import annotations

from cluster.sentinel import links
from cluster.sentinel.context import Context
from cluster.sentinel.effects import Level
from cluster.sentinel.state import (
    Address,
    FailoverState,
    Flag,
    Instance,
    Link,
    Master,
    OtherSentinel,
    Replica,
)


class Duplicate(Exception):
    """The error for an instance that is already monitored. Its text is Redis's."""


# Adding ---------------------------------------------------------------------------------------------------------


def add_master(ctx: Context, name: str, address: Address, quorum: int) -> Master:
    """Monitor a master. Raises Duplicate."""
    if name in ctx.state.masters:
        raise Duplicate("Duplicate master name.")
    timings, now_ms = ctx.state.timings, ctx.now_ms
    master = Master(name, address, timings.default_down_after, now_ms, quorum=quorum)
    master.failover_timeout_ms = timings.default_failover_timeout
    master.role_reported_ms = master.source_changed_ms = now_ms
    master.link = Link.new(master, now_ms)
    ctx.state.masters[name] = master
    return master


def add_replica(ctx: Context, master: Master, address: Address) -> Replica:
    """Monitor a replica. Raises Duplicate."""
    name = ctx.state.shown_with_port(address)
    if name in master.replicas:
        raise Duplicate("Duplicate hostname and port for replica.")
    now_ms = ctx.now_ms
    replica = Replica(name, address, master.down_after_ms, now_ms, master=master, reports_master=False)
    replica.role_reported_ms = replica.source_changed_ms = now_ms
    replica.link = Link.new(replica, now_ms)
    master.replicas[name] = replica
    return replica


def add_sentinel(ctx: Context, master: Master, run_id: str, address: Address) -> OtherSentinel:
    """Monitor another Sentinel. All masters share one link to it. Raises Duplicate."""
    if run_id in master.sentinels:
        raise Duplicate("Duplicate runid for sentinel.")
    now_ms = ctx.now_ms
    sentinel = OtherSentinel(run_id, address, master.down_after_ms, now_ms, run_id=run_id, master=master)
    sentinel.last_hello_ms = sentinel.last_answer_ms = now_ms
    twin = next((each.sentinels[run_id] for each in ctx.state.masters.values() if run_id in each.sentinels), None)
    if twin is None:
        sentinel.link = Link.new(sentinel, now_ms)
    else:
        sentinel.link = twin.link
        sentinel.link.owners.append(sentinel)
    master.sentinels[run_id] = sentinel
    return sentinel


# Removing -------------------------------------------------------------------------------------------------------


def release_link(ctx: Context, instance: Instance) -> None:
    """Remove an instance from the owners of its link. Close the connections if it is the last owner."""
    link = instance.link
    if len(link.owners) == 1:
        links.close_all(ctx, link)
    link.owners = [owner for owner in link.owners if owner is not instance] or link.owners


def remove_master(ctx: Context, master: Master) -> None:
    _remove_replicas(ctx, master)
    for run_id in tuple(master.sentinels):
        remove_sentinel(ctx, master, run_id)
    release_link(ctx, master)
    del ctx.state.masters[master.name]


def remove_sentinel(ctx: Context, master: Master, run_id: str) -> None:
    sentinel = master.sentinels.pop(run_id, None)
    if sentinel is not None:
        release_link(ctx, sentinel)


def remove_replica(ctx: Context, replica: Replica) -> None:
    """Stop monitoring a replica that is not the promoted one."""
    release_link(ctx, replica)
    del replica.master.replicas[replica.name]


def _remove_replicas(ctx: Context, master: Master) -> None:
    for replica in master.replicas.values():
        release_link(ctx, replica)
    master.replicas = {}
    master.promoted = None


# Changing -------------------------------------------------------------------------------------------------------


def reset_master(ctx: Context, master: Master, *, keeps_sentinels: bool = False) -> None:
    """Reset a master: remove its replicas and the other Sentinels, and end a failover in progress with its delays."""
    _remove_replicas(ctx, master)
    if not keeps_sentinels:
        for run_id in tuple(master.sentinels):
            remove_sentinel(ctx, master, run_id)
    links.close_all(ctx, master.link)
    now_ms = ctx.now_ms
    master.link.active_ping_ms = master.link.last_available_ms = master.link.last_pong_ms = now_ms
    master.link.last_ping_ms = master.link.lost_ms = None
    master.link.last_reconnect_ms = None  # Connect at once, because the time without an answer counts from now.
    master.flags = 0
    master.leader = None
    master.failover_state = FailoverState.NONE
    master.failover_start_ms = None
    master.is_coordinated = False
    master.plain_request_ms = None
    master.run_id = None
    master.source_host = None
    master.reports_master = True
    master.role_reported_ms = now_ms


def report_switch(ctx: Context, master: Master, new_host: str, new_port: int) -> None:
    old = f"{ctx.state.shown(master.address)} {master.address.port}"
    ctx.event(Level.WARNING, "+switch-master", f"{master.name} {old} {new_host} {new_port}", master)


def move_master(ctx: Context, master: Master, address: Address) -> None:
    """Monitor the master at a new address. The server at the old address is a replica, once it is up again."""
    replicas = [replica.address for replica in master.replicas.values() if not replica.address.is_same(address)]
    if not address.is_same(master.address):
        replicas.append(master.address)
    is_relieved = master.flags & Flag.FORCE_FAILOVER and not master.is_down
    master.relieved_run_id = master.run_id if is_relieved else None
    reset_master(ctx, master, keeps_sentinels=True)
    master.address = address
    for sentinel in master.sentinels.values():
        sentinel.flags &= ~Flag.MASTER_DOWN  # That report was about the old address.
    master.s_down_since_ms = master.o_down_since_ms = None
    master.offset = 0
    master.saves_nothing = False
    master.info = None
    master.info_refresh_ms = None
    for each in replicas:
        try:
            replica = add_replica(ctx, master, each)
        except Duplicate:
            continue
        ctx.event_about(Level.NOTICE, "+slave", replica)
    ctx.needs_save = True


def move_sentinel_everywhere(ctx: Context, moved: OtherSentinel) -> None:
    """Set a Sentinel's new address for all masters that it monitors, and reconnect."""
    links.close_all(ctx, moved.link)
    updated = 0
    for master in ctx.state.masters.values():
        twin = master.sentinels.get(moved.name)
        if twin is not None and twin is not moved:
            links.close_all(ctx, twin.link)
            twin.address = moved.address
            updated += 1
    if updated:
        ctx.event_about(Level.NOTICE, "+sentinel-address-update", moved, f" {updated} additional matching instances")


def drop_sentinel_connections(ctx: Context) -> None:
    """Reconnect to the other Sentinels, because the credentials for them have changed."""
    for master in ctx.state.masters.values():
        for sentinel in master.sentinels.values():
            links.close_all(ctx, sentinel.link)


def drop_data_connections(ctx: Context, master: Master) -> None:
    """Reconnect to a master and its replicas, because the credentials for them have changed."""
    for instance in (master, *master.replicas.values()):
        links.close_all(ctx, instance.link)


def set_down_after(master: Master, milliseconds: int) -> None:
    """Set ``down-after-milliseconds`` for a master, its replicas and the other Sentinels."""
    for instance in (master, *master.replicas.values(), *master.sentinels.values()):
        instance.down_after_ms = milliseconds


def run_reconfiguration_script(ctx: Context, master: Master, role: str, old: Address, new: Address) -> None:
    """Queue the script that tells clients the master's new address. ``role`` is ``leader`` or ``observer``."""
    if master.client_reconfig_script:
        addresses = [word for each in (old, new) for word in (ctx.state.shown(each), str(each.port))]
        ctx.scripts.schedule(master.client_reconfig_script, master.name, role, "start", *addresses)


def note_new_ip(ctx: Context, hostname: str) -> None:
    """Use the new IP address of a host name for all instances on that host."""
    ip = ctx.state.names[hostname]
    for master in ctx.state.masters.values():
        for instance in (master, *master.replicas.values(), *master.sentinels.values()):
            if instance.address.hostname == hostname:
                instance.address = Address(hostname, ip, instance.address.port)
        # Ask for INFO again: it may list replicas on this host, which could not be added without an address.
        master.info_refresh_ms = None
