"""The subcommands of SENTINEL that change the state: settings, failovers and votes.

Errors are raised as CommandError with Redis's texts. SENTINEL SET applies its options in order, so the options before
an invalid one take effect.

Effects are collected in the context. The adapter performs them before it sends the reply.

See sentinelCommand(), sentinelSetCommand() and sentinelConfigSetCommand() in sentinel.c.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping, Sequence
from itertools import zip_longest
from typing import Final

import attrs

from cluster.base.errors import CommandError
from cluster.base.net.hosts import is_announceable
from cluster.base.settings import encode_text
from cluster.sentinel import election, failover, instances
from cluster.sentinel.context import AddressError, Context
from cluster.sentinel.directives import is_executable, setter
from cluster.sentinel.effects import Level
from cluster.sentinel.state import Flag, Master, SentinelState, Timings
from cluster.store.keyspace.glob import matches
from cluster.store.keyspace.strings import parse_int64

_SCRIPTS_DENIED: Final = (
    b"ERR Reconfiguration of scripts path is denied for security reasons. Check the deny-scripts-reconfig "
    b"configuration directive in your Sentinel configuration"
)


def master_named(ctx: Context, name: str) -> Master:
    master = ctx.state.masters.get(name)
    if master is None:
        raise CommandError(b"ERR No such master with that name")
    return master


# Masters ----------------------------------------------------------------------------------------------------


def monitor(ctx: Context, name: str, host: str, port: int, quorum: int) -> None:
    """Do SENTINEL MONITOR. The caller must have had a host name looked up."""
    if quorum <= 0:
        raise CommandError(b"ERR Quorum must be 1 or greater.")
    if not ctx.ip_of(host):
        raise CommandError(b"ERR Invalid IP address or hostname specified")
    try:
        master = instances.add_master(ctx, name, ctx.address(host, port), quorum)
    except (AddressError, instances.Duplicate) as refusal:
        raise _error(str(refusal)) from None
    ctx.needs_save = True
    ctx.event_about(Level.WARNING, "+monitor", master, f" quorum {quorum}")


def remove(ctx: Context, name: str) -> None:
    master = master_named(ctx, name)
    ctx.event_about(Level.WARNING, "-monitor", master)
    instances.remove_master(ctx, master)
    ctx.needs_save = True


def reset(ctx: Context, pattern: bytes) -> int:
    """Do SENTINEL RESET for the masters whose names match. Return their number."""
    masters = [master for master in ctx.state.masters.values() if matches(pattern, encode_text(master.name))]
    for master in masters:
        instances.reset_master(ctx, master)
        ctx.event_about(Level.WARNING, "+reset-master", master)
    return len(masters)


def fail_over(ctx: Context, name: str, *, is_coordinated: bool) -> None:
    """Do SENTINEL FAILOVER: replace a master without an election."""
    master = master_named(ctx, name)
    if master.flags & Flag.FAILOVER_IN_PROGRESS:
        raise CommandError(b"INPROG Failover already in progress")
    if failover.select_replica(ctx, master, is_manual=True) is None:
        raise CommandError(b"NOGOODSLAVE No suitable replica to promote")
    if is_coordinated and (master.is_down or master.link.is_disconnected):
        raise CommandError(b"NOGOODMASTER The master cannot be reached, so it cannot hand over")
    ctx.log(Level.WARNING, f"Executing user requested FAILOVER of '{master.name}'")
    failover.start(ctx, master, is_forced=True, must_coordinate=is_coordinated)


# Votes ------------------------------------------------------------------------------------------------------


def is_master_down(ctx: Context, host: str, port: int, epoch: int, candidate: str) -> tuple[bool, str | None, int]:
    """Vote, unless the candidate is ``*``. Return whether the master is down, and the last vote with its epoch."""
    master = next((each for each in ctx.state.masters.values() if ctx.is_at(each.address, host, port)), None)
    is_down = master is not None and bool(master.flags & Flag.S_DOWN) and not ctx.is_tilted
    if master is None or candidate == "*":
        return is_down, None, 0
    if 0 <= epoch < 1 << 63:
        election.vote(ctx, master, epoch, candidate)
    return is_down, master.leader, master.leader_epoch


def usable_sentinels(ctx: Context, master: Master) -> int:
    """Return the number of Sentinels that are up, including this one if it can vote."""
    can_vote = ctx.state.forgotten_epoch is not None
    return can_vote + sum(not sentinel.is_down for sentinel in master.sentinels.values())


# Settings ---------------------------------------------------------------------------------------------------


def set_options(ctx: Context, name: str, words: Sequence[str]) -> None:
    """Do SENTINEL SET."""
    master = master_named(ctx, name)
    position = 0
    while position < len(words):
        option, more = words[position], len(words) - position - 1
        count, change = _OPTIONS.get(option.lower(), (0, None))
        if change is None or more < count:
            raise _error(f"Unknown option or number of arguments for SENTINEL SET '{option}'")
        values = list(words[position + 1 : position + 1 + count])
        try:
            change(ctx, master, values)
        except _BadValue as refusal:
            raise _error(f"Invalid argument '{refusal}' for SENTINEL SET '{option}'") from None
        ctx.needs_save = True
        shown = ["******"] if option.lower() == "auth-pass" else values
        ctx.event_about(Level.WARNING, "+set", master, " " + " ".join([option, *shown]))
        position += 1 + count


def set_global(ctx: Context, option: str, value: str) -> None:
    """Do SENTINEL CONFIG SET."""
    _change_global(ctx.state, option, value, _GLOBAL_OPTIONS)
    ctx.needs_save = True
    if option.lower() in ("sentinel-user", "sentinel-pass"):
        instances.drop_sentinel_connections(ctx)


def checked_globals(ctx: Context, words: Sequence[str]) -> dict[str, str]:
    """Return the options and values of SENTINEL CONFIG SET, without applying them. Raises CommandError."""
    trial = copy.copy(ctx.state)
    options = {**_GLOBAL_OPTIONS, "loglevel": _check_log_level}
    changes: dict[str, str] = {}
    for option, value in zip_longest(words[::2], words[1::2]):
        if option.lower() in changes:
            raise _error(f"Duplicate argument '{option}' to SENTINEL CONFIG SET")
        if value is None and option.lower() in options:
            raise _error(f"Missing argument '{option}' value")
        _change_global(trial, option, value, options)
        changes[option.lower()] = value
    return changes


def set_globals(ctx: Context, changes: Mapping[str, str]) -> None:
    """Apply the result of :func:`checked_globals`."""
    for option, value in changes.items():
        set_global(ctx, option, value)
    ctx.needs_save = True


def set_timings(ctx: Context, words: Sequence[str]) -> None:
    """Do SENTINEL DEBUG: change periods and limits."""
    for option, value in zip_longest(words[::2], words[1::2]):
        name = option.lower().replace("-", "_")
        if "_" in option or name not in attrs.fields_dict(Timings) or value is None:
            raise _error(f"Unknown option or number of arguments for SENTINEL DEBUG '{option}'")
        try:
            setattr(ctx.state.timings, name, _positive(value))
        except _BadValue:
            raise _error(f"Invalid argument '{value}' for SENTINEL DEBUG '{option}'") from None


def _error(text: str) -> CommandError:
    return CommandError(encode_text(f"ERR {text}"))


class _BadValue(Exception):
    """The error for a value that an option does not accept."""


def _integer(value: str, low: int) -> int:
    number = parse_int64(encode_text(value))
    if number is None or number < low:
        raise _BadValue(value)
    return number


def _positive(value: str) -> int:
    return _integer(value, 1)


def _yes_no(value: str) -> bool:
    if value.lower() not in ("yes", "no"):
        raise _BadValue(value)
    return value.lower() == "yes"


# SENTINEL SET ---------------------------------------------------------------------------------------------------


def _set_down_after(_ctx: Context, master: Master, values: list[str]) -> None:
    instances.set_down_after(master, _positive(values[0]))


def _number(attribute: str, low: int = 1) -> Callable[[Context, Master, list[str]], None]:
    def set_number(_ctx: Context, master: Master, values: list[str]) -> None:
        setattr(master, attribute, _integer(values[0], low))

    return set_number


def _script(attribute: str, what: bytes) -> Callable[[Context, Master, list[str]], None]:
    def set_script(ctx: Context, master: Master, values: list[str]) -> None:
        if ctx.state.denies_script_changes:
            raise CommandError(_SCRIPTS_DENIED)
        if values[0] and not is_executable(values[0]):
            raise CommandError(b"ERR %b script seems non existing or non executable" % what)
        setattr(master, attribute, values[0] or None)

    return set_script


def _credential(attribute: str) -> Callable[[Context, Master, list[str]], None]:
    def set_credential(ctx: Context, master: Master, values: list[str]) -> None:
        setattr(master, attribute, values[0] or None)
        instances.drop_data_connections(ctx, master)

    return set_credential


def _rename_command(_ctx: Context, master: Master, values: list[str]) -> None:
    old, new = values
    if not old or not new:
        raise _BadValue("")
    master.renamed_commands.pop(old.lower(), None)
    if old.lower() != new.lower():
        master.renamed_commands[old.lower()] = old, new


_OPTIONS: Final[dict[str, tuple[int, Callable[[Context, Master, list[str]], None]]]] = {
    "down-after-milliseconds": (1, _set_down_after),
    "crash-timeout": (1, _number("crash_timeout_ms", 0)),
    "failover-timeout": (1, _number("failover_timeout_ms")),
    "parallel-syncs": (1, _number("parallel_syncs")),
    "notification-script": (1, _script("notification_script", b"Notification")),
    "client-reconfig-script": (1, _script("client_reconfig_script", b"Client reconfiguration")),
    "auth-pass": (1, _credential("auth_pass")),
    "auth-user": (1, _credential("auth_user")),
    "quorum": (1, _number("quorum")),
    "rename-command": (2, _rename_command),
    "master-reboot-down-after-period": (1, _number("reboot_down_after_ms", 0)),
    "primary-reboot-down-after-period": (1, _number("reboot_down_after_ms", 0)),
}
"""Options of one master: the number of values, and the function that sets them."""


# SENTINEL CONFIG SET --------------------------------------------------------------------------------------------


def _set_announce_port(state: SentinelState, value: str) -> None:
    port = _integer(value, 0)
    if port > 65535:
        raise _BadValue(value)
    state.announce_port = port


def _set_announce_ip(state: SentinelState, value: str) -> None:
    if not is_announceable(value):
        raise _BadValue(value)
    state.announce_ip = value


_GLOBAL_OPTIONS: Final[dict[str, Callable[[SentinelState, str], None]]] = {
    "resolve-hostnames": setter("resolves_hostnames", _yes_no),
    "announce-hostnames": setter("announces_hostnames", _yes_no),
    "announce-ip": _set_announce_ip,
    "announce-port": _set_announce_port,
    "sentinel-user": setter("auth_user"),
    "sentinel-pass": setter("auth_pass"),
}


def _check_log_level(_state: SentinelState, value: str) -> None:
    if value.lower() not in ("debug", "verbose", "notice", "warning", "nothing"):
        raise _BadValue(value)


def _change_global(
    state: SentinelState, option: str, value: str, options: Mapping[str, Callable[[SentinelState, str], None]]
) -> None:
    change = options.get(option.lower())
    if change is None:
        raise _error(f"Invalid argument '{option}' to SENTINEL CONFIG SET")
    try:
        change(state, value)
    except _BadValue:
        raise _error(f"Invalid value '{value}' to SENTINEL CONFIG SET '{option}'") from None


def global_options(state: SentinelState) -> dict[str, str]:
    """Return the settings of SENTINEL CONFIG GET, in its order."""
    return {
        "resolve-hostnames": "yes" if state.resolves_hostnames else "no",
        "announce-hostnames": "yes" if state.announces_hostnames else "no",
        "announce-ip": state.announce_ip,
        "announce-port": str(state.announce_port),
        "sentinel-user": state.auth_user,
        "sentinel-pass": state.auth_pass,
    }
