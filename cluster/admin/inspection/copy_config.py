"""``copy-config``: give nodes the settings, users or function libraries of another node, without showing them."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call
from cluster.admin.errors import NodeError, Refused, ReplyError, UsageError
from cluster.admin.nodes.node_config import (
    read_libraries,
    read_setting,
    read_users,
    require_setting,
    save_changes,
)
from cluster.admin.nodes.user_export import why_inexact
from cluster.admin.nodes.user_rules import portable_rules
from cluster.admin.passwords import without_hashes
from cluster.shell_commands import cli_command

_OF_ONE_NODE: Final = re.compile(
    r"(tls-|cluster-)?port|bind(-source-addr)?|(cluster|replica|slave)-announce-.*|(replica|slave)of"
    r"|dir|(db|append)filename|appenddirname|tls-(client-)?(cert|key)-file"
)
"""Directives with a node's own address or files. A copy would cut the target off, or overwrite the source's files."""


def copy_command(source: Address, targets: Iterable[Address], option: str, names: Iterable[str]) -> str:
    """Return the shell command that copies the named things of one kind, such as ``--acl-user``."""
    return cli_command("copy-config", source, *targets, *(f"{option}={name}" for name in names))


def copy_config(
    context: Context,
    source: Address,
    targets: Sequence[Address],
    settings: Sequence[str],
    users: Sequence[str],
    libraries: Sequence[str],
) -> bool:
    """Run the command ``copy-config``. Return False if a target has refused, or a user was left out."""
    if not (settings or users or libraries):
        raise UsageError("[ERR] Specify what to copy with --setting, --acl-user or --library.")
    settings = [name.lower() for name in settings]
    if own := [name for name in settings if _OF_ONE_NODE.fullmatch(name)]:
        raise Refused(f"[ERR] Each node needs its own {' and '.join(own)}. Nothing was copied.")
    if "cluster-token" in settings:
        raise Refused("[ERR] Nodes do not reveal their cluster-token. Nothing was copied.", hint="Set it on each node.")
    link = context.connect(source)
    values = {name: value for name in settings if (value := read_setting(link, name)) is not None}
    if len(values) < len(set(settings)):
        call(link, "CONFIG", "GET", settings[0])  # Raises if the cause is a refusal.
    commands: dict[str, tuple[str | bytes, ...]] = {}
    for name, value in _chosen(source, "setting", settings, values):
        commands[f"setting {name}"] = ("CONFIG", "SET", name, value)
    codes = dict(_chosen(source, "library", libraries, read_libraries(link) if libraries else {}))
    for name, code in codes.items():
        commands[f"library {name}"] = ("FUNCTION", "LOAD", "REPLACE", code)
    all_well = True
    for name, rules in _chosen(source, "user", users, read_users(link) if users else {}):
        if reason := why_inexact(name, rules, link):
            context.console.left_out("user", name, reason)
            all_well = False
        else:
            commands[f"user {name}"] = ("ACL", "SETUSER", name, "reset", *portable_rules(rules))
    for address in targets if commands else ():
        copied: list[str] = []
        try:
            target = context.connect(address)
            for subject, command in commands.items():
                call(target, *command)
                copied.append(subject)
            for name, value in values.items():
                require_setting(target, name, value)
            _require_copies(target, codes, {name for name in users if f"user {name}" in commands})
            is_kept = save_changes(target, has_settings=bool(settings), has_users=bool(users))
        except NodeError as error:
            reason = f"{address} refuses: {error.text}" if isinstance(error, ReplyError) else str(error)
            # The error for an unknown command repeats the arguments, which can be passwords.
            context.console.left_out("node", str(address), without_hashes(reason.partition(", with args")[0]))
            if copied:
                context.console.warn(f"*** {address} has the {' and the '.join(copied)}, but has not saved the change.")
            all_well = False
        else:
            context.console.ok(f"[OK] Copied from {source} to {address}.")
            if not is_kept:
                context.console.warn(f"*** {address} has no configuration file, so a restart undoes the change.")
    return all_well


def _require_copies(target: Link, codes: Mapping[str, str], users: set[str]) -> None:
    """Raise NodeError if the target lacks a library's code or a user. Servers spell the same rules differently."""
    with contextlib.suppress(ReplyError):  # The CLI's user may not be allowed to list them there.
        if codes and not codes.items() <= read_libraries(target).items():
            raise NodeError(target.address, f"{target.address} has accepted a library, but does not list its code.")
        if users and not users <= read_users(target).keys():
            raise NodeError(target.address, f"{target.address} has accepted a user, but does not list it.")


def _chosen(source: Address, kind: str, names: Sequence[str], values: Mapping[str, str]) -> list[tuple[str, str]]:
    for name in names:
        if name not in values:
            raise Refused(f"[ERR] {source} has no {kind} {name} that this user may read.")
    return [(name, values[name]) for name in names]
