"""Reads the ``sentinel`` directives of the configuration file into the state, and writes the state back.

A file is applied in three rounds, so the order of its lines does not matter: first the global directives, then
``monitor``, then the other directives about one master.

A file with ``myid`` was written by a Sentinel, which must be able to start from it. There, duplicates, unresolved host
names and missing scripts are tolerated. Redis refuses them.

See the section "Config handling" of sentinel.c.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from cluster.base.errors import ConfigError
from cluster.base.net.hosts import is_announceable
from cluster.base.resp.quoting import quote
from cluster.base.settings import encode_text
from cluster.sentinel import instances
from cluster.sentinel.context import AddressError, Context
from cluster.sentinel.effects import Level
from cluster.sentinel.instances import Duplicate
from cluster.sentinel.numbers import leading_integer
from cluster.sentinel.state import ID_LENGTH, Address, Master, SentinelState, Timings

_NO_SUCH_MASTER: Final = "No such master with specified name."
_BAD_TIME: Final = "negative or zero time parameter."
_UNRECOGNIZED: Final = "Unrecognized sentinel configuration statement."

# Reading --------------------------------------------------------------------------------------------------------


def read_round(name: str) -> int:
    """Return the round in which a directive is applied: 0, 1 or 2."""
    if name == "monitor":
        return 1
    return 0 if name in _GLOBAL else 2


def apply(ctx: Context, argv: Sequence[str]) -> None:
    """Apply one directive. ``argv`` begins after the word ``sentinel``. Raises ConfigError with Redis's reason."""
    name, *arguments = argv
    name = name.lower()
    if name == "monitor" and len(arguments) == 4:
        _monitor(ctx, arguments)
    elif name == "announce-ip" and len(arguments) == 1:
        _set_announce_ip(ctx, arguments[0])
    elif name in _GLOBAL and len(arguments) == 1:
        _GLOBAL[name](ctx.state, arguments[0])
    elif name == "known-sentinel" and len(arguments) == 3:
        pass  # Old versions of Redis wrote this form, without a run id.
    elif name in _OF_MASTER and len(arguments) == _OF_MASTER[name][0]:
        master = ctx.state.masters.get(arguments[0])
        if master is None:
            raise ConfigError(_NO_SUCH_MASTER)
        _OF_MASTER[name][1](ctx, master, arguments[1:])
    else:
        raise ConfigError(_UNRECOGNIZED)


def _monitor(ctx: Context, arguments: list[str]) -> None:
    name, host, port, quorum = arguments
    if leading_integer(quorum) <= 0:
        raise ConfigError("Quorum must be 1 or greater.")
    _add(ctx, host, port, lambda address: instances.add_master(ctx, name, address, leading_integer(quorum)))


def _add(ctx: Context, host: str, port: str, add: Callable[[Address], object]) -> None:
    """Add the instance of a line. The first of two lines about the same instance counts."""
    number = leading_integer(port)
    try:
        is_unresolved = ctx.state.my_id and 0 <= number <= 65535 and not ctx.ip_of(host)
        add(Address(host, "", number) if is_unresolved else ctx.address(host, number))
    except AddressError as refusal:
        raise ConfigError(str(refusal)) from None
    except Duplicate as refusal:
        _complain(ctx, str(refusal))


def _complain(ctx: Context, reason: str) -> None:
    """Raise ConfigError. For a file that a Sentinel has written, only warn."""
    if not ctx.state.my_id:
        raise ConfigError(reason)
    ctx.log(Level.WARNING, f"In the configuration file: {reason}")


def _set_id(state: SentinelState, value: str) -> None:
    if len(value) != ID_LENGTH:
        raise ConfigError("Malformed Sentinel id in myid option.")
    state.my_id = value


def _raise_epoch(state: SentinelState, value: str) -> None:
    state.current_epoch = max(state.current_epoch, leading_integer(value))


def _set_announce_ip(ctx: Context, value: str) -> None:
    if is_announceable(value):
        ctx.state.announce_ip = value
    else:
        _complain(ctx, "announce-ip must be an IP address or a host name, without a port.")


def setter(attribute: str, parse: Callable[[str], object] = str) -> Callable[[SentinelState, str], None]:
    """Return a function that parses a value, and stores it in this attribute of the state."""
    return lambda state, value: setattr(state, attribute, parse(value))


def _switch(attribute: str, complaint: str) -> Callable[[SentinelState, str], None]:
    def set_switch(state: SentinelState, value: str) -> None:
        if value.lower() not in ("yes", "no"):
            raise ConfigError(f"Please specify yes or no for the {complaint}.")
        setattr(state, attribute, value.lower() == "yes")

    return set_switch


_GLOBAL: Final[dict[str, Callable[[SentinelState, str], None]]] = {
    "announce-port": setter("announce_port", leading_integer),
    "deny-scripts-reconfig": _switch("denies_script_changes", "deny-scripts-reconfig options"),
    "sentinel-user": setter("auth_user"),
    "sentinel-pass": setter("auth_pass"),
    "current-epoch": _raise_epoch,
    "myid": _set_id,
    "resolve-hostnames": _switch("resolves_hostnames", "resolve-hostnames option"),
    "announce-hostnames": _switch("announces_hostnames", "announce-hostnames option"),
}


def _set_down_after(_ctx: Context, master: Master, values: list[str]) -> None:
    instances.set_down_after(master, _positive(values[0]))


def _of_master(attribute: str, parse: Callable[[str], object]) -> Callable[[Context, Master, list[str]], None]:
    return lambda _ctx, master, values: setattr(master, attribute, parse(values[0]))


def _not_negative(value: str) -> int:
    number = leading_integer(value)
    if number < 0:
        raise ConfigError("negative time parameter.")
    return number


def _positive(value: str) -> int:
    number = leading_integer(value)
    if number <= 0:
        raise ConfigError(_BAD_TIME)
    return number


def _script(attribute: str, what: str) -> Callable[[Context, Master, list[str]], None]:
    def set_script(ctx: Context, master: Master, values: list[str]) -> None:
        if not is_executable(values[0]):
            _complain(ctx, f"{what} script seems non existing or non executable.")
        setattr(master, attribute, values[0])

    return set_script


def is_executable(path: str) -> bool:
    """Return whether this process may execute a script."""
    return "\0" not in path and os.access(path, os.X_OK)


def _set_config_epoch(ctx: Context, master: Master, values: list[str]) -> None:
    master.config_epoch = leading_integer(values[0])
    ctx.state.current_epoch = max(ctx.state.current_epoch, master.config_epoch)


def _add_known_replica(ctx: Context, master: Master, values: list[str]) -> None:
    host, port = values
    if host or not ctx.state.my_id:  # A saved file can have an empty host for an unresolved name.
        _add(ctx, host, port, lambda address: instances.add_replica(ctx, master, address))


def _add_known_sentinel(ctx: Context, master: Master, values: list[str]) -> None:
    host, port, run_id = values
    _add(ctx, host, port, lambda address: instances.add_sentinel(ctx, master, run_id, address))


def _rename_command(ctx: Context, master: Master, values: list[str]) -> None:
    old, new = values
    if old.lower() in master.renamed_commands:
        _complain(ctx, "Same command renamed multiple times with rename-command.")
    master.renamed_commands[old.lower()] = old, new


_OF_MASTER: Final[dict[str, tuple[int, Callable[[Context, Master, list[str]], None]]]] = {
    "down-after-milliseconds": (2, _set_down_after),
    "crash-timeout": (2, _of_master("crash_timeout_ms", _not_negative)),
    "failover-timeout": (2, _of_master("failover_timeout_ms", _positive)),
    "parallel-syncs": (2, _of_master("parallel_syncs", leading_integer)),
    "notification-script": (2, _script("notification_script", "Notification")),
    "client-reconfig-script": (2, _script("client_reconfig_script", "Client reconfiguration")),
    "auth-pass": (2, _of_master("auth_pass", str)),
    "auth-user": (2, _of_master("auth_user", str)),
    "config-epoch": (2, _set_config_epoch),
    "leader-epoch": (2, _of_master("leader_epoch", leading_integer)),
    "known-slave": (3, _add_known_replica),
    "known-replica": (3, _add_known_replica),
    "known-sentinel": (4, _add_known_sentinel),
    "rename-command": (3, _rename_command),
    "master-reboot-down-after-period": (2, _of_master("reboot_down_after_ms", _not_negative)),
    "primary-reboot-down-after-period": (2, _of_master("reboot_down_after_ms", _not_negative)),
}
"""Directives about one master: number of arguments with the master's name, and the function for the other arguments."""

# Writing --------------------------------------------------------------------------------------------------------

Line = tuple[str, str, bool]
"""(directive, its arguments, whether to add the line if the file does not have it)."""

MANAGED: Final = (
    *("monitor", "down-after-milliseconds", "failover-timeout", "parallel-syncs", "notification-script"),
    *("client-reconfig-script", "auth-pass", "auth-user", "config-epoch", "leader-epoch", "known-replica"),
    *("known-sentinel", "rename-command", "master-reboot-down-after-period", "announce-ip", "announce-port"),
    *("sentinel-user", "sentinel-pass", "crash-timeout", "primary-reboot-down-after-period", "known-slave"),
)
"""Directives whose old lines are removed from the file if the state has no value for them."""


def lines(state: SentinelState) -> Iterator[Line]:
    """Yield the state as directives, in Redis's order."""
    yield "myid", state.my_id, True
    yield "deny-scripts-reconfig", _yes_no(state.denies_script_changes), not state.denies_script_changes
    yield "resolve-hostnames", _yes_no(state.resolves_hostnames), state.resolves_hostnames
    yield "announce-hostnames", _yes_no(state.announces_hostnames), state.announces_hostnames
    for master in state.masters.values():
        for directive, value in _master_lines(state, master):
            yield directive, f"{_word(master.name)} {value}", True
    yield "current-epoch", str(state.current_epoch), True
    if state.announce_ip:
        yield "announce-ip", quote(encode_text(state.announce_ip)).decode(), True
    if state.announce_port:
        yield "announce-port", str(state.announce_port), True
    if state.auth_user:
        yield "sentinel-user", _word(state.auth_user), True
    if state.auth_pass:
        yield "sentinel-pass", _word(state.auth_pass), True


def _master_lines(state: SentinelState, master: Master) -> Iterator[tuple[str, str]]:
    defaults = Timings()
    current = master.current_address()
    yield "monitor", f"{_word(state.shown(current))} {current.port} {master.quorum}"
    if master.down_after_ms != defaults.default_down_after:
        yield "down-after-milliseconds", str(master.down_after_ms)
    if master.crash_timeout_ms:
        yield "crash-timeout", str(master.crash_timeout_ms)  # Redis does not know it.
    if master.failover_timeout_ms != defaults.default_failover_timeout:
        yield "failover-timeout", str(master.failover_timeout_ms)
    if master.parallel_syncs != 1:
        yield "parallel-syncs", str(master.parallel_syncs)
    for directive, value in (
        ("notification-script", master.notification_script),
        ("client-reconfig-script", master.client_reconfig_script),
        ("auth-pass", master.auth_pass),
        ("auth-user", master.auth_user),
    ):
        if value:
            yield directive, _word(value)
    if master.reboot_down_after_ms:
        yield "master-reboot-down-after-period", str(master.reboot_down_after_ms)
    yield "config-epoch", str(master.config_epoch)
    yield "leader-epoch", str(master.leader_epoch)
    for replica in master.replicas.values():
        # During a failover, ``monitor`` names the promoted replica. The old master takes the replica's line.
        address = master.address if replica.address.is_same(current) else replica.address
        yield "known-replica", f"{_word(state.shown(address))} {address.port}"
    for sentinel in master.sentinels.values():
        host = _word(state.shown(sentinel.address))
        yield "known-sentinel", f"{host} {sentinel.address.port} {_word(sentinel.name)}"
    for old, new in master.renamed_commands.values():
        yield "rename-command", f"{_word(old)} {_word(new)}"


def _yes_no(value: bool) -> str:
    return "yes" if value else "no"


def _word(text: str) -> str:
    """Quote a text that would not be read back as one word. Redis does not quote it and then cannot read its file."""
    is_bare = text and all(character.isprintable() and character not in " \"'" for character in text)
    return text if is_bare else quote(encode_text(text)).decode()
