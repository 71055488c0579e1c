"""Processing of INFO from masters and replicas.

This module finds replicas, detects restarts and changes of role, and continues a failover. It corrects replicas that
follow the wrong master or have become masters.

See sentinelRefreshInstanceInfo() in sentinel.c.
"""

from __future__ import annotations

from typing import Final

from cluster.base.resp.info_text import parse_info
from cluster.base.settings import decode_text
from cluster.gossip.extensions.persistence_levels import SAVES_NOTHING
from cluster.sentinel import failover, identities, instances, links
from cluster.sentinel.context import AddressError, Context
from cluster.sentinel.effects import Level
from cluster.sentinel.numbers import leading_integer
from cluster.sentinel.state import (
    ID_LENGTH,
    DataInstance,
    FailoverState,
    Flag,
    Master,
    Replica,
    master_of,
)
from cluster.store.replication.history import ReplicationHistory, parse_history

_WAIT_FOR_NEWS_PERIODS: Final = 4
"""The number of publish periods to wait before a replica that reports itself as master is made a replica again.

In that time, a hello message can arrive that makes it the rightful master.
"""


def receive(ctx: Context, instance: DataInstance, info: bytes) -> None:
    """Store the answer to INFO. Then correct the server if needed, except in TILT."""
    instance.info = info
    fields = parse_info(decode_text(info))
    _note_run_id(ctx, instance, fields.get("run_id", "")[:ID_LENGTH])
    if isinstance(instance, Master):
        _find_replicas(ctx, instance, fields)
    _note_source(ctx, instance, fields)
    instance.info_refresh_ms = ctx.now_ms
    master = master_of(instance)
    identities.drop_double_servers(ctx, master)
    if isinstance(instance, Replica) and instance.name not in master.replicas:
        return
    role = fields.get("role")
    if role not in ("master", "slave"):
        return
    is_master = role == "master"
    if is_master != instance.reports_master:
        instance.reports_master = is_master
        instance.role_reported_ms = ctx.now_ms
        if not is_master:
            instance.source_changed_ms = ctx.now_ms
        sign = "+" if is_master == isinstance(instance, Master) else "-"
        ctx.event_about(Level.VERBOSE, f"{sign}role-change", instance, f" new reported role is {role}")
    if not ctx.is_tilted and isinstance(instance, Replica):
        if is_master:
            _handle_new_master(ctx, instance)
        else:
            _correct_source(ctx, instance)
            _follow_reconfiguration(ctx, instance)


# Storing the answer ---------------------------------------------------------------------------------------------


def _note_run_id(ctx: Context, instance: DataInstance, run_id: str) -> None:
    if len(run_id) != ID_LENGTH or run_id == instance.run_id:
        return
    if instance.run_id is not None:
        ctx.event_about(Level.NOTICE, "+reboot", instance)
        if isinstance(instance, Master) and instance.reboot_down_after_ms:
            instance.flags |= Flag.MASTER_REBOOT
            instance.reboot_since_ms = ctx.now_ms
    instance.run_id = run_id


def _find_replicas(ctx: Context, master: Master, fields: dict[str, str]) -> None:
    """Monitor the replicas that a master lists: ``slave0:ip=…,port=…``, or ``ip,port,state`` in old versions."""
    for replica in master.replicas.values():
        replica.is_listed, replica.online_host = False, ""
    for name, value in fields.items():
        if not name.startswith("slave") or not name[5:].isdecimal():
            continue
        words = value.split(",")
        named = dict(word.split("=", 1) for word in words if "=" in word)
        host, port = (named.get("ip", ""), named.get("port", "")) if named else (*words, "")[:2]
        if not leading_integer(port):
            continue  # A tool that reads the stream. Redis's Sentinel would keep it as a dead replica for ever.
        try:
            address = ctx.address(host, leading_integer(port))
        except AddressError:
            continue
        if not address.ip and not ctx.state.announces_hostnames:
            continue  # The look-up of its name is running. INFO is sent again right after it.
        online_host = host if named.get("state") == "online" else ""
        known = next((each for each in master.replicas.values() if each.address.is_same(address)), None)
        if known is not None:
            known.is_listed, known.online_host = True, online_host
            continue
        try:
            replica = instances.add_replica(ctx, master, address)
        except instances.Duplicate:
            continue
        replica.is_listed, replica.online_host = True, online_host
        ctx.event_about(Level.NOTICE, "+slave", replica)
        ctx.needs_save = True


def _note_source(ctx: Context, instance: DataInstance, fields: dict[str, str]) -> None:
    """Store the server's master, the state of its link to that master, and a replica's priority and offset."""
    instance.persistence_level = leading_integer(fields.get("persistence_level", "0"))
    instance.is_hashslot = "hashslot_version" in fields
    instance.replid = fields.get("master_replid", "")
    instance.history = parse_history(fields.get("replica_history", ""))
    instance.maxmemory = leading_integer(fields.get("maxmemory", "0"))
    if isinstance(instance, Replica):
        down_s = leading_integer(fields.get("master_link_down_since_seconds", "0"))
        instance.source_down_ms = max(down_s, 0) * 1000
        instance.has_whole_stream = "replica_has_whole_stream" in fields
        has_keys = any(name.startswith("db") and value.startswith("keys=") for name, value in fields.items())
        has_no_source = down_s < 0 or fields.get("role") == "master"  # A former master can have restarted empty.
        # A master that has run since an operator replaced it has lost nothing, even if its data set is empty.
        is_intact = fields.get("role") == "master" and fields.get("run_id", "") == instance.master.relieved_run_id
        instance.is_without_data = has_no_source and not (has_keys or is_intact)
    elif isinstance(instance, Master):
        instance.offset = leading_integer(fields.get("master_repl_offset", "0"))
        instance.is_loading = fields.get("loading") == "1"
        if "replica_failed_command" in fields:  # It lacks a write that its history counts.
            instance.history = ReplicationHistory()
        ctx.needs_save |= instance.saves_nothing != _saves_nothing(instance, fields)
        instance.saves_nothing = _saves_nothing(instance, fields)
    if fields.get("role") != "slave":
        return
    host = fields.get("master_host", instance.source_host or "")
    port = leading_integer(fields.get("master_port", "0"))
    if host.lower() != (instance.source_host or "").lower() or port != instance.source_port:
        instance.source_host, instance.source_port = host, port
        instance.source_changed_ms = ctx.now_ms
    is_up = fields.get("master_link_status", "").lower() == "up"
    if is_up and not instance.source_link_is_up:
        instance.source_link_up_ms = ctx.now_ms
    instance.source_link_is_up = is_up
    if isinstance(instance, Replica):
        instance.priority = leading_integer(fields.get("slave_priority", str(instance.priority)))
        instance.offset = leading_integer(fields.get("slave_repl_offset", str(instance.offset)))
        instance.has_missed_command = "replica_failed_command" in fields
        instance.exceeds_maxmemory = 0 < instance.maxmemory < leading_integer(fields.get("used_memory", "0"))
        instance.is_announced = leading_integer(fields.get("replica_announced", "1")) != 0


def _saves_nothing(master: Master, fields: dict[str, str]) -> bool:
    """Return whether a master has no persistence. Redis does not report its save points, but whether it has a file."""
    if master.is_hashslot:  # It reports its level only after SUBSCRIBE.
        return master.persistence_level == SAVES_NOTHING if master.persistence_level else master.saves_nothing
    return all(fields.get(name, "0") == "0" for name in ("aof_enabled", "rdb_saves", "rdb_last_load_keys_loaded"))


# Correcting the server ------------------------------------------------------------------------------------------


def _handle_new_master(ctx: Context, replica: Replica) -> None:
    """Handle a replica that reports the role master: continue the failover, or make it a replica again."""
    master = replica.master
    if replica.flags & Flag.PROMOTED:
        if master.flags & Flag.FAILOVER_IN_PROGRESS and master.failover_state is FailoverState.WAIT_PROMOTION:
            failover.promotion_seen(ctx, master, replica)
        return
    wait_ms = _WAIT_FOR_NEWS_PERIODS * ctx.state.timings.publish_period
    if _may_correct(ctx, replica, wait_ms) and ctx.age_ms(replica.role_reported_ms) > wait_ms:
        if links.send_replicaof(ctx, replica, master.address):
            ctx.event_about(Level.NOTICE, "+convert-to-slave", replica)


def _correct_source(ctx: Context, replica: Replica) -> None:
    """Make a replica of another master follow the monitored one. Wait until any failover must have ended."""
    master = replica.master
    if ctx.is_at(master.address, replica.source_host or "", replica.source_port):
        return
    wait_ms = master.failover_timeout_ms
    if _may_correct(ctx, replica, wait_ms) and ctx.age_ms(replica.source_changed_ms) > wait_ms:
        if links.send_replicaof(ctx, replica, master.address):
            ctx.event_about(Level.NOTICE, "+fix-slave-config", replica)


def _may_correct(ctx: Context, replica: Replica, wait_ms: int) -> bool:
    """Return whether to correct a replica: the master is certainly up, and the replica has been up for ``wait_ms``."""
    master = replica.master
    return (
        master.reports_master
        and master.is_identified
        and not master.is_down
        and ctx.age_ms(master.info_refresh_ms) < 2 * ctx.state.timings.info_period
        and ctx.age_ms(replica.s_down_since_ms) > wait_ms
    )


def _follow_reconfiguration(ctx: Context, replica: Replica) -> None:
    """Note whether a replica already follows the promoted replica, and whether it has finished its resync."""
    promoted = master_of(replica).promoted
    if replica.flags & Flag.RECONF_SENT and promoted is not None:
        if ctx.is_at(promoted.address, replica.source_host or "", replica.source_port):
            replica.flags ^= Flag.RECONF_SENT | Flag.RECONF_INPROG
            ctx.event_about(Level.NOTICE, "+slave-reconf-inprog", replica)
    if replica.flags & Flag.RECONF_INPROG and replica.source_link_is_up:
        replica.flags ^= Flag.RECONF_INPROG | Flag.RECONF_DONE
        ctx.event_about(Level.NOTICE, "+slave-reconf-done", replica)
