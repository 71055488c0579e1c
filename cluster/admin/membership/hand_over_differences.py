"""The comparison before a hand-over. Replication copies keys and libraries, but neither users nor settings."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias, TypeVar

from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, read_info
from cluster.admin.errors import Refused, ReplyError
from cluster.admin.inspection.copy_config import copy_command
from cluster.admin.inspection.doctor_differences import SETTINGS, comparable
from cluster.admin.membership.hand_over_compatibility import lost_compatibility
from cluster.admin.nodes.durable_shards import rules_of
from cluster.admin.nodes.indexes import HiddenIndexes, passes_indexes_on, read_indexes
from cluster.admin.nodes.memory import memory_shortage
from cluster.admin.nodes.node_config import read_libraries_if_any, read_settings, read_unsaved, read_users
from cluster.admin.nodes.plain_shards import has_plain_port
from cluster.admin.nodes.user_differences import differing_users
from cluster.admin.nodes.versions import is_hashslot, release, version_text
from cluster.admin.nodes.view import ClusterNode
from cluster.admin.printable import printable_name

T = TypeVar("T")
Settings: TypeAlias = Mapping[str, str]
_SYNCS: Final = {"no": 0, "everysec": 1, "always": 2}
_ALL_EVENTS: Final = "g$lshzxetd"
_IN_INFO: Final = ("appendonly", "appendfsync", "save", "maxmemory", "maxmemory-policy")
"""Only Hashslot shows ``appendfsync`` and ``save``."""
_SAFER_VALUES: Final = {
    "appendonly": "yes",
    "no-appendfsync-on-rewrite": "no",
    "save-lost-writes": "yes",
    "stop-writes-on-bgsave-error": "yes",
    "replica-ignore-maxmemory": "yes",
    "cluster-require-full-coverage": "no",
    "cluster-allow-reads-when-down": "yes",
    "cluster-allow-pubsubshard-when-down": "yes",
}


def _safety(name: str, settings: Settings) -> int:
    """Return how well a node's value keeps data or lets requests succeed; 0 for a directive that does neither."""
    value, has_aof = settings[name], settings.get("appendonly") == "yes"
    match name:
        case "appendfsync":
            return _SYNCS.get(value, 0) if has_aof else 0
        case "save":
            return bool(value) or has_aof
        case "maxmemory" | "maxmemory-policy":
            return settings.get("maxmemory") == "0" or settings.get("maxmemory-policy") == "noeviction"
        case "min-replicas-to-write" | "proto-max-bulk-len" | "client-query-buffer-limit":
            return int(value)
    return value == _SAFER_VALUES.get(name)


def _changes_results(name: str, before: Settings, after: Settings) -> bool:
    """Return whether clients lose something if a directive changes its value."""
    if name == "notify-keyspace-events":
        old, new = (set(settings[name].replace("A", _ALL_EVENTS)) for settings in (before, after))
        return not old.isdisjoint("KE") and not old <= new
    if name == "cluster-preferred-endpoint-type" or (name == "maxmemory-policy" and after.get("maxmemory") != "0"):
        return True
    return _safety(name, after) < _safety(name, before)


class Pair(NamedTuple):
    """A node and its replacement."""

    old: ClusterNode
    new: ClusterNode
    master: ClusterNode  # Of the old node's shard. It may be either of the two.
    is_linked: bool  # The old node is a replica with a link to that master.


def require_same_setup(context: Context, pairs: Sequence[Pair], allow: bool) -> list[ClusterNode]:
    """Raise Refused if a new node lacks a user or keeps less data than its old one. With ``allow``, only warn.

    Return the new nodes whose indexes must be counted after their sync, because no command tells if a node has numpy.
    """
    losses, commands = [], []
    unproven: list[ClusterNode] = []
    for pair in pairs:
        old, new = pair.old, pair.new
        settings, users = _weaker_settings(context, old, new), _lost_users(old, new)
        texts = [*settings.values(), *users.values(), *_lost_code(context, pair)]
        texts += [*_lost_indexes(context, pair, unproven), *_lost_at_restart(old, new)]
        before, after = read_info(old.link), read_info(new.link)
        # A replica skips the commands that it does not know. Hashslot reads all formats, and writes the oldest.
        if not (is_hashslot(before) or is_hashslot(after)) and release(after)[:2] < release(before)[:2]:
            texts.append(f"runs version {version_text(after)}, which can miss writes of version {version_text(before)}")
        texts += lost_compatibility(old.link, before, new.link, after)
        if has_plain_port(before) and not has_plain_port(after):
            texts.append("has no cluster-plain-port, so standalone clients cannot use it")
        losses += [f"{new.address} {text}" for text in texts]
        for option, names in (("--setting", settings), ("--acl-user", users)):
            commands += [copy_command(old.address, [new.address], option, names)] if any(names) else []
    losses = [printable_name(loss) for loss in losses]
    if losses and not allow:
        advice = "".join(f"\n  {command}" for command in commands)
        raise Refused(
            "[ERR] The new nodes differ from the old ones. Nothing was changed." + "".join(f"\n  {t}" for t in losses),
            hint=f"Configure them alike, or accept the differences with --allow-differences.{advice}",
        )
    for loss in losses:
        context.console.warn(f"   [WARNING] {loss}")
    return [] if allow else unproven


def require_same_persistence(context: Context, master: ClusterNode, successor: ClusterNode) -> None:
    """Raise Refused if a member of the cluster that is to replace ``master`` saves less than that node."""
    before, after = _settings_to_compare(context, master, successor)
    known = [name for name in ("appendonly", "appendfsync", "save") if name in before and name in after]
    if weaker := [name for name in known if _changes_results(name, before, after)]:
        raise Refused(
            f"[ERR] {successor.address} would replace {master.address}, but has weaker persistence. "
            "Nothing was changed.",
            hint=f"Make them equal:\n  {copy_command(master.address, [successor.address], '--setting', weaker)}",
        )


def _weaker_settings(context: Context, old: ClusterNode, new: ClusterNode) -> dict[str, str]:
    """Return a description of each directive with which ``new`` loses data or results. Warn of other differences."""
    before, after = _settings_to_compare(context, old, new)
    known = [setting.name for setting in SETTINGS if setting.name in before and setting.name in after]
    has_databases = has_plain_port(read_info(old.link))  # Otherwise cluster-databases counts.
    known = [name for name in known if name != "databases" or has_databases]
    differing = [name for name in known if comparable(name, before[name]) != comparable(name, after[name])]
    weaker = {
        name: f"has {name} '{after[name]}' instead of '{before[name]}'"
        for name in differing
        if _changes_results(name, before, after)
    }
    if shortage := memory_shortage(read_info(old.link, "memory"), read_info(new.link, "memory")):
        weaker["maxmemory"] = shortage
    if others := [name for name in differing if name not in weaker]:
        context.console.warn(f"   [WARNING] {new.address}: differs from {old.address} in {', '.join(others)}")
    return weaker


def _lost_users(old: ClusterNode, new: ClusterNode) -> dict[str, str]:
    """Return a description of each user that ``new`` lacks, or has with other rules. "" stands for unknown users."""
    try:
        before, after = read_users(old.link), read_users(new.link)
    except ReplyError as error:
        if error.is_temporary:
            raise
        if release(read_info(old.link, "server")) < (6, 0):  # Older servers have no users.
            return {}
        return {"": f"may lack users, because {error.address} refuses ACL LIST: {error.reason}"}
    lost = {name: f"lacks the user {name}" for name in before if name not in after}
    changed = differing_users(old.link, before, new.link, after)
    return lost | {name: f"has different rules for the user {name}" for name in changed}


def _read_replicated(context: Context, pair: Pair, read: Callable[[Link], T]) -> T:
    """Read what the old node has when it is in sync. Its master answers for a replica that is unlinked or refuses."""
    if pair.is_linked:
        with contextlib.suppress(ReplyError):
            return read(pair.old.link)
    return context.read_with_retries(read, pair.master.link)


def _lost_code(context: Context, pair: Pair) -> Iterator[str]:
    """Describe the libraries of the new node that its first synchronisation deletes or replaces."""
    new = pair.new
    try:
        if new.is_master and not new.slots and (own := context.read_with_retries(read_libraries_if_any, new.link)):
            kept = _read_replicated(context, pair, read_libraries_if_any)
            yield from (f"would lose its library {name}" for name, code in own.items() if kept.get(name) != code)
    except ReplyError as error:
        if error.is_temporary:
            raise
        yield f"may lose libraries, because {error.address} refuses FUNCTION LIST: {error.reason}"


def _lost_indexes(context: Context, pair: Pair, unproven: list[ClusterNode]) -> Iterator[str]:
    """Describe the search indexes that the new node does not get. Add it to ``unproven`` if they may need numpy.

    Only nodes of Hashslot that can search pass them on. Between two of those, it does not matter what the new node has
    now: in a resumed hand-over of a durable shard, it refuses to list its indexes until it has synced. Nor does the old
    node need to list them, which it cannot while its durable shard lacks a majority.
    """
    try:
        before = _read_replicated(context, pair, read_indexes)
        if not before or (all(before.values()) and passes_indexes_on(pair.new.link)):
            if any(word.upper() == b"VECTOR" for words in before.values() for word in words):
                unproven.append(pair.new)
            return
        after = context.read_with_retries(read_indexes, pair.new.link)
    except (HiddenIndexes, ReplyError) as error:
        if passes_indexes_on(pair.old.link) and passes_indexes_on(pair.new.link):
            unproven.append(pair.new)
        elif isinstance(error, ReplyError):
            yield f"may lack search indexes, because {error.address} does not list them: {error.reason}"
        else:
            yield "may lack search indexes. To list them, the user needs +@search and %R~*"
        return
    yield from (f"would lack the search index {name.decode(errors='replace')}" for name in before if name not in after)


def _settings_to_compare(context: Context, old: ClusterNode, new: ClusterNode) -> tuple[Settings, Settings]:
    """Return the settings that both nodes have in the shard of ``old``. A durable one imposes its append-only file."""
    before, after = _settings_of(context, old), _settings_of(context, new)
    imposed = ("appendonly", "appendfsync", "no-appendfsync-on-rewrite") if rules_of(old).is_durable else ()
    return before, {**after, **{name: before[name] for name in imposed if name in before}}


def _settings_of(context: Context, node: ClusterNode) -> Settings:
    """Return the node's settings. If it refuses CONFIG, return those that INFO shows."""
    try:
        return context.read_with_retries(read_settings, node.link)
    except ReplyError as error:
        if error.is_temporary:
            raise
    info = read_info(node.link) | read_info(node.link, "unsaved")
    info["appendonly"] = "yes" if info.get("aof_enabled") == "1" else "no"
    shown = {name: info[field] for name in _IN_INFO if (field := name.replace("-", "_")) in info}
    context.console.line(f"{node.address} refuses CONFIG GET, so only these settings are compared: {', '.join(shown)}.")
    return shown


def _lost_at_restart(old: ClusterNode, new: ClusterNode) -> Iterator[str]:
    """Describe what the new node has only until its next start, unlike the old one. Only Hashslot tells that."""
    after, before = (read_unsaved(node.link) or frozenset() for node in (new, old))
    if names := (after - before) & {"appendonly", "save", "users"}:
        yield f"would undo its changes of {', '.join(sorted(names))} at a restart, so save them in its configuration"
