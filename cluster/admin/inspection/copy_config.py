"""``copy-config``: give nodes the settings, users or function libraries of another node, without showing them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping, Sequence

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call
from cluster.admin.errors import NodeError, Refused, ReplyError, UsageError
from cluster.admin.inspection.config import apply_settings, reason_of, require_common, save
from cluster.admin.nodes.node_config import read_libraries, read_matching, read_users, require_setting
from cluster.admin.nodes.saving import ask_before_exposing
from cluster.admin.nodes.user_export import why_inexact
from cluster.admin.nodes.user_rules import portable_rules
from cluster.admin.passwords import without_hashes
from cluster.base.shell_commands import cli_command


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
    require_common(settings)
    link = context.connect(source)
    values = dict(_chosen(source, "setting", settings, read_matching(link, settings)))
    commands: dict[str, tuple[str | bytes, ...]] = {}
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
    links = []
    for address in targets if commands or values else ():
        try:
            links.append(context.connect(address))
        except NodeError as error:
            context.console.left_out("node", str(address), reason_of(error))
            all_well = False
    declined = ask_before_exposing(context, links, settings=values, has_users=bool(users))
    for target in apply_settings(context, links, values):
        copied = [f"setting {name}" for name in values]
        try:
            for subject, command in commands.items():
                call(target, *command)
                copied.append(subject)
            for name, value in values.items():
                require_setting(target, name, value)
            _require_copies(target, codes, {name for name in users if f"user {name}" in commands})
        except NodeError as error:
            context.console.left_out("node", str(target.address), without_hashes(reason_of(error)))
            if copied:
                context.console.warn(f"*** {target.address} has not saved the {' and the '.join(copied)}.")
            all_well = False
        else:
            context.console.ok(f"[OK] Copied from {source} to {target.address}.")
            save(context, target, values, declined, has_users=bool(users))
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
