"""``config get``, ``config set`` and ``set-timeout``: the settings of all nodes at once. No password is shown."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call, read_info
from cluster.admin.errors import NodeError, Refused, ReplyError, UsageError
from cluster.admin.interrupt import StopAtNextStep
from cluster.admin.nodes.node_config import OF_ONE_NODE, read_matching, read_unsaved
from cluster.admin.nodes.replica_links import require_logins_with
from cluster.admin.nodes.saving import NOT_SAVED, ask_before_exposing, save_changes
from cluster.admin.nodes.versions import release
from cluster.admin.nodes.view import ClusterView, report_absent
from cluster.admin.passwords import shown_command, without_arguments
from cluster.admin.printable import printable_name
from cluster.base.secret_words import secret_start
from cluster.base.shell_commands import shell_command

_SHORTEST_NODE_TIMEOUT_MS: Final = 100


def show_settings(context: Context, view: ClusterView, patterns: Sequence[str]) -> bool:
    """Run the command ``config get``."""
    report_absent(context, view)
    values, unsaved = {}, {}
    for link in _links(view):
        try:
            values[link], unsaved[link] = read_matching(link, map(str.lower, patterns)), read_unsaved(link) or ()
        except NodeError as error:
            context.console.left_out("node", str(link.address), reason_of(error))
    if not any(values.values()):
        raise Refused("[ERR] No node reveals such a setting.")
    _show(context, values, unsaved)
    return True


def set_settings(context: Context, view: ClusterView, words: Sequence[str]) -> bool:
    """Run the command ``config set``. ``words`` are names and values in turn."""
    values = dict(zip(map(str.lower, words[::2]), words[1::2], strict=False))
    if not values or 2 * len(values) != len(words):
        raise UsageError("[ERR] Give each setting once, with one value. A value with spaces needs quotes.")
    require_common(values)
    if view.absent:
        raise Refused(f"[ERR] No answer from {', '.join(row.name for row in view.absent)}. Nothing was changed.")
    require_logins_with(view, values)
    declined = ask_before_exposing(context, _links(view), settings=values)
    with StopAtNextStep(context.console, "change"):
        reported = apply_settings(context, _links(view), values)
        unsaved = {link: () if save(context, link, values, declined) else values.keys() for link in reported}
    _show(context, reported, unsaved)
    if not context.console.has_left_out:
        context.console.ok(f"[OK] Set on all {len(reported)} nodes.")
    return True


def set_node_timeout(context: Context, view: ClusterView, timeout_ms: int) -> bool:
    """Run the command ``set-timeout``. Like redis-cli, it changes the nodes that answer even if others do not."""
    if timeout_ms < _SHORTEST_NODE_TIMEOUT_MS:
        raise UsageError(f"Setting a node timeout of less than {_SHORTEST_NODE_TIMEOUT_MS} milliseconds is a bad idea.")
    console, values = context.console, {"cluster-node-timeout": str(timeout_ms)}
    console.step(">>> Reconfiguring node timeout in every cluster node...")
    report_absent(context, view)
    declined = ask_before_exposing(context, _links(view), settings=values)
    links, failures = apply_settings(context, _links(view), values), 0
    for link in links:
        is_saved = save(context, link, values, declined)
        failures += not is_saved
        with console.redis_cli_lines():
            if is_saved:
                console.warn(f"*** New timeout set for {link.address}")
            else:
                console.error(f"ERR setting node-timeout for {link.address}: it is not saved")
    console.step(f">>> New node timeout set. {len(links) - failures} OK, {failures} ERR.")
    if not failures:
        console.conclude(f"The node timeout is {timeout_ms} ms on all nodes.")
    return failures == 0


def require_common(names: Collection[str]) -> None:
    """Raise Refused for a setting that cannot be given to several nodes, or could not be taken back."""
    if own := [name for name in names if OF_ONE_NODE.fullmatch(name)]:
        raise Refused(f"[ERR] Each node needs its own {' and '.join(own)}. Nothing was changed.")
    if "cluster-token" in names:
        raise Refused("[ERR] Nodes do not reveal their cluster-token. Nothing was changed.", "Set it on each node.")
    if "durable-writes" in names:
        raise Refused("[ERR] Only masters take durable-writes. Nothing was changed.", "Use call --only-masters.")


def apply_settings(context: Context, links: Sequence[Link], values: Mapping[str, str]) -> dict[Link, dict[str, str]]:
    """Give all nodes the values, and return them as each node spells them. After a failure, restore and raise."""
    words = ["CONFIG", "SET", *(word for pair in values.items() for word in pair)]
    before: dict[Link, dict[str, str]] = {}
    changed: list[Link] = []
    try:
        for link in links:
            before[link] = read_matching(link, values)
            for name, shown in zip(values, shown_command(words)[2::2], strict=True):
                if name not in before[link]:
                    raise NodeError(link.address, f"{link.address} has no setting {shown} that this user may read")
        for link in links:
            changed.append(link)  # The reply may get lost.
            _send(link, values)
        after = {link: read_matching(link, values) for link in links}
        for name, value in values.items():
            _require_effect(name, value, before, after)
    except NodeError as error:
        kept = [link for link in changed if not _restore(link, before[link])]
        for link in kept:
            context.console.left_out("node", str(link.address), "it may keep the new values until its next restart")
        outcome = f"{'The other' if kept else 'All'} nodes have their former values."
        raise Refused(f"[ERR] {without_arguments(reason_of(error), words).rstrip('.')}. {outcome}") from None
    return after


def save(
    context: Context, link: Link, names: Collection[str], declined: Collection[Link], *, has_users: bool = False
) -> bool:
    """Write changed settings and users to a node's files. If a restart would undo them, say so and return False."""
    if link in declined:
        context.console.left_out("node", str(link.address), f"it has not saved the change: {NOT_SAVED}")
        return False
    try:
        if not save_changes(link, has_settings=bool(names), has_users=has_users or "requirepass" in names):
            cause = "has no configuration file"
        elif names and (reset := (read_unsaved(link) or frozenset()).intersection(names)):
            cause = f"has {' and '.join(sorted(reset))} on its command line"
        else:
            return True
        context.console.warn(f"*** {link.address} {cause}, so a restart undoes the change.")
    except NodeError as error:
        context.console.left_out("node", str(link.address), f"it has not saved the change: {reason_of(error)}")
    return False


def _links(view: ClusterView) -> list[Link]:
    """Return the replicas first, so that a value which all nodes refuse reaches no master."""
    return [node.link for node in sorted([*view.nodes, *view.failed_nodes], key=lambda node: node.is_master)]


def _send(link: Link, values: Mapping[str, str]) -> None:
    """Set the values in one atomic command. Redis 6 takes only one value at a time."""
    commands: Iterable[Sequence[str]] = values.items()
    if len(values) > 1 and release(read_info(link, "server")) >= (7, 0):
        commands = [[word for pair in values.items() for word in pair]]
    for words in commands:
        call(link, "CONFIG", "SET", *words)


def _require_effect(
    name: str, value: str, before: Mapping[Link, Mapping[str, str]], after: Mapping[Link, Mapping[str, str]]
) -> None:
    """Raise NodeError for a node that has ignored a value. Nodes report ``1mb`` as 1048576, so they are compared."""
    differ = len({values.get(name) for values in after.values()}) > 1
    for link, values in after.items():
        if differ and before[link][name] == values.get(name) != value:
            raise NodeError(link.address, f"{link.address} has accepted {name}, but reports another value")


def _restore(link: Link, former: Mapping[str, str]) -> bool:
    """Give a node its former values, and return whether it has them.

    An empty requirepass is not restored, because that would also remove a password which an ACL rule had set.
    """
    with contextlib.suppress(NodeError):
        changes = former.items() - read_matching(link, former).items()
        _send(link, dict(changes - {("requirepass", "")}))
        return ("requirepass", "") not in changes
    return False


def reason_of(error: NodeError) -> str:
    return f"{error.address} refuses: {error.reason}" if isinstance(error, ReplyError) else str(error)


def _show(context: Context, values: Mapping[Link, Mapping[str, str]], unsaved: Mapping[Link, Collection[str]]) -> None:
    """Print the most common value of each setting, and below it the nodes that differ or have not saved it."""
    console, document = context.console, {}
    for name in sorted({name for of_node in values.values() for name in of_node}):
        groups: dict[str | None, list[str]] = {}
        for link, of_node in values.items():
            groups.setdefault(of_node.get(name), []).append(str(link.address))
        variants = [
            ("(redacted)" if value and secret_start(name) is not None else value, nodes)
            for value, nodes in sorted(groups.items(), key=lambda group: (group[0] is None, -len(group[1])))
        ]
        console.line(f"{printable_name(name)} {shell_command(variants[0][0])}")
        for value, nodes in variants[1:]:
            console.finding(f"  {'missing' if value is None else f'is {shell_command(value)}'} on {', '.join(nodes)}")
        if lacking := [str(link.address) for link, names in unsaved.items() if name in names]:
            console.finding(f"  not saved on {', '.join(lacking)}")
        document[name] = {"values": [{"value": value, "nodes": nodes} for value, nodes in variants], "unsaved": lacking}
    console.result({"settings": document})
