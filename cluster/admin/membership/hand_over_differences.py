"""The comparison before a hand-over. Replication copies keys and libraries, but neither users nor settings."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, TypeAlias

from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call_text, info_fields
from cluster.admin.errors import Refused, ReplyError
from cluster.admin.inspection.copy_config import copy_command
from cluster.admin.inspection.doctor_differences import SETTINGS, comparable
from cluster.admin.nodes.node_config import read_libraries, read_settings, read_users
from cluster.admin.nodes.user_differences import differing_users
from cluster.admin.nodes.versions import release
from cluster.admin.nodes.view import ClusterNode
from cluster.admin.printable import printable_name

Settings: TypeAlias = Mapping[str, str]
_SYNCS: Final = {"no": 0, "everysec": 1, "always": 2}


def _never_evicts(settings: Settings) -> bool:
    return settings.get("maxmemory") == "0" or settings.get("maxmemory-policy") == "noeviction"


_SAFETY: Final[Mapping[str, Callable[[Settings], int]]] = {
    "appendonly": lambda settings: settings["appendonly"] == "yes",
    "appendfsync": lambda settings: _SYNCS.get(settings["appendfsync"], 0) * (settings.get("appendonly") == "yes"),
    "save": lambda settings: bool(settings["save"]) or settings.get("appendonly") == "yes",
    "save-lost-writes": lambda settings: settings["save-lost-writes"] == "yes",
    "min-replicas-to-write": lambda settings: int(settings["min-replicas-to-write"]),
    "maxmemory": _never_evicts,
    "maxmemory-policy": _never_evicts,
}
"""The directives that keep data. A node with a greater number loses less."""


def require_same_setup(context: Context, pairs: Sequence[tuple[ClusterNode, ClusterNode]], allow: bool) -> None:
    """Raise Refused if a new node lacks a user or keeps less data than its old one. With ``allow``, only warn."""
    losses, commands = [], []
    for old, new in pairs:
        settings, users = _weaker_settings(context, old, new), _lost_users(context, old, new)
        losses += [f"{new.address} {text}" for text in (*settings.values(), *users.values(), *_lost_code(old, new))]
        for option, names in (("--setting", settings), ("--acl-user", users)):
            commands += [copy_command(old.address, [new.address], option, names)] if names else []
    losses = [printable_name(loss) for loss in losses]
    if losses and not allow:
        advice = "".join(f"\n  {command}" for command in commands)
        raise Refused(
            "[ERR] The new nodes differ from the old ones. Nothing was changed." + "".join(f"\n  {t}" for t in losses),
            hint=f"Make them equal, or accept the differences with --allow-differences.{advice}",
        )
    for loss in losses:
        context.console.warn(f"   [WARNING] {loss}")


def _weaker_settings(context: Context, old: ClusterNode, new: ClusterNode) -> dict[str, str]:
    """Return a description of each directive with which ``new`` loses more data. Warn of other differences."""
    before, after = _of_both(context, "settings", read_settings, old, new)
    differing = [
        setting.name
        for setting in SETTINGS
        if (name := setting.name) in before.keys() & after.keys()
        and comparable(name, before[name]) != comparable(name, after[name])
    ]
    weaker = {
        name: f"has {name} '{after[name]}' instead of '{before[name]}'"
        for name, safety in _SAFETY.items()
        if name in differing and safety(after) < safety(before)
    }
    if others := [name for name in differing if name not in weaker]:
        context.console.warn(f"   [WARNING] {new.address}: differs from {old.address} in {', '.join(others)}")
    return weaker


def _lost_users(context: Context, old: ClusterNode, new: ClusterNode) -> dict[str, str]:
    """Return a description of each user that ``new`` lacks, or has with other rules."""
    before, after = _of_both(context, "users", read_users, old, new)
    lost = {name: f"lacks the user {name}" for name in before if name not in after}
    changed = differing_users(old.link, before, new.link, after)
    return lost | {name: f"has other rules for the user {name}" for name in changed}


def _lost_code(old: ClusterNode, new: ClusterNode) -> Iterator[str]:
    """Describe the libraries of ``new`` that its first synchronisation deletes or replaces."""
    with contextlib.suppress(ReplyError):
        if new.is_master and not new.slots and (own := read_libraries(new.link)):
            kept = read_libraries(old.link)
            yield from (f"would lose its library {name}" for name, code in own.items() if kept.get(name) != code)


def _of_both(
    context: Context, subject: str, read: Callable[[Link], dict[str, str]], old: ClusterNode, new: ClusterNode
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the answers of both nodes. If a node refuses, warn and return two empty tables."""
    try:
        return read(old.link), read(new.link)
    except ReplyError as error:
        if release(info_fields(call_text(old.link, "INFO", "server"))) >= (6, 0):  # Older servers have no users.
            reason = error.text.partition(", with args")[0]
            context.console.warn(f"   [WARNING] {new.address}: its {subject} are not compared: {reason}")
        return {}, {}
