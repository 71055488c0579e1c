"""Hello messages, by which Sentinels find each other and agree on the master's address.

Every two seconds, each Sentinel sends its own address, its epoch and the master's address to all servers and Sentinels.
The address with the highest config epoch is valid.

See sentinelProcessHelloMessage() in sentinel.c.
"""

from __future__ import annotations

import enum

from cluster.sentinel import identities, instances, links
from cluster.sentinel.context import AddressError, Context
from cluster.sentinel.effects import Level
from cluster.sentinel.hello_message import Hello, parse
from cluster.sentinel.state import Master, OtherSentinel


class Origin(enum.Enum):
    """The way by which a message has come."""

    CHANNEL = "the channel of a server, on which Redis lets any of its users publish"
    CLIENT = "this Sentinel's port, from a client that has not logged in or may not change its settings"
    ADMINISTRATOR = "this Sentinel's port, from a client that has logged in and could set its passwords"


def receive(ctx: Context, payload: str, origin: Origin) -> None:
    """Handle another Sentinel's message: monitor the sender, adopt a higher epoch and a newer master address."""
    message = parse(payload)
    master = None if message is None else ctx.state.masters.get(message.master_name)
    if message is None or master is None or message.run_id == ctx.state.my_id:
        return
    if origin is Origin.CLIENT and _could_disclose_own_password(ctx, master, message):
        return
    sentinel = _sender(ctx, master, message)
    ctx.enter_epoch(message.current_epoch, master)
    if sentinel is None:
        return
    if message.config_epoch == master.config_epoch:
        _resolve_collision(ctx, master, message)
    elif message.config_epoch > master.config_epoch:
        if origin is Origin.ADMINISTRATOR or not _could_disclose_auth_pass(ctx, master, message):
            _take_over_configuration(ctx, master, sentinel, message)
        elif not master.has_unconfirmed_address:
            master.has_unconfirmed_address = True
            advice = f" {message.master_host} {message.master_port}: waiting until a known server names this address"
            ctx.event_about(Level.WARNING, "+unconfirmed-master", master, advice)
    sentinel.last_hello_ms = ctx.now_ms


def _could_disclose_own_password(ctx: Context, master: Master, message: Hello) -> bool:
    """Return whether a message introduces a Sentinel, to which this one would then log in.

    A real Sentinel also publishes its message on the servers, so it is still discovered.
    """
    known = master.sentinels.get(message.run_id)
    is_known = known is not None and ctx.is_at(known.address, message.ip, message.port)
    return not is_known and bool(ctx.state.auth_pass or ctx.my_password)


def _could_disclose_auth_pass(ctx: Context, master: Master, message: Hello) -> bool:
    """Return whether a message names an unknown server as the master, which would then get ``auth-pass``.

    A server is known once a known one lists it in INFO, as its replica or as its master. Messages are repeated, so a
    real failover is adopted then. See CVE-2026-125944 in Valkey.
    """
    host, port = message.master_host, message.master_port
    return bool(master.auth_pass) and not any(
        ctx.is_at(server.address, host, port)
        or ((server.source_host or "").lower(), server.source_port) == (host.lower(), port)
        for server in (master, *master.replicas.values())
    )


def _sender(ctx: Context, master: Master, message: Hello) -> OtherSentinel | None:
    """Return the sender's record, or None if its address is invalid. Create or update the record if needed."""
    known = master.sentinels.get(message.run_id)
    if known is not None and ctx.is_at(known.address, message.ip, message.port):
        return known
    try:
        address = ctx.address(message.ip, message.port)
    except AddressError:
        return None
    if known is not None:
        ctx.event_about(
            Level.NOTICE,
            "+sentinel-address-switch",
            master,
            f" ip {message.ip} port {message.port} for {message.run_id}",
        )
        instances.remove_sentinel(ctx, master, message.run_id)
    else:
        other = next((each for each in master.sentinels.values() if each.address.is_same(address)), None)
        if other is not None:
            # The sender has the address of another Sentinel, which is therefore gone. Remove it from all masters.
            ctx.event_about(Level.NOTICE, "+sentinel-invalid-addr", other)
            for each in ctx.state.masters.values():
                instances.remove_sentinel(ctx, each, other.name)
    sentinel = instances.add_sentinel(ctx, master, message.run_id, address)
    if known is None:
        ctx.event_about(Level.NOTICE, "+sentinel", sentinel)
    else:
        instances.move_sentinel_everywhere(ctx, sentinel)
    identities.drop_double_sentinels(ctx, master)
    ctx.needs_save = True
    return sentinel


def _resolve_collision(ctx: Context, master: Master, message: Hello) -> None:
    """Raise the config epoch if another Sentinel has another master with the same one. The greater address wins.

    Two operators can do this with SENTINEL FAILOVER, which needs no election, at two Sentinels at the same time. In
    Redis, the Sentinels then never agree again.
    """
    mine = master.current_address()
    if master.config_epoch == 0 or ctx.is_at(mine, message.master_host, message.master_port):
        return
    if (ctx.state.shown(mine), mine.port) > (message.master_host, message.master_port):
        ctx.enter_epoch(ctx.state.current_epoch + 1, master)
        master.config_epoch = ctx.state.current_epoch
        links.send_hello_to_all(ctx, master)


def _take_over_configuration(ctx: Context, master: Master, sender: OtherSentinel, message: Hello) -> None:
    """Adopt the master's address and config epoch from a Sentinel with a newer configuration."""
    master.config_epoch, master.has_unconfirmed_address = message.config_epoch, False
    ctx.needs_save = True
    if ctx.is_at(master.address, message.master_host, message.master_port):
        return
    ctx.event_about(Level.WARNING, "+config-update-from", sender)
    old = master.address
    instances.report_switch(ctx, master, message.master_host, message.master_port)
    try:
        new = ctx.address(message.master_host, message.master_port)
    except AddressError:
        return
    instances.move_master(ctx, master, new)
    instances.run_reconfiguration_script(ctx, master, "observer", old, new)
