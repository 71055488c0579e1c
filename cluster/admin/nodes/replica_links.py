"""Finds the replicas that cannot sync from their master, and the cause.

A replica gets its role even if it cannot log in at its master, and an established link survives a new password. So the
cause is read from the settings of both nodes, which needs no wait for a sync. No text here contains a password.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterable, Mapping, Sequence
from itertools import permutations
from typing import Final

import attrs

from cluster.admin.cli_context import Context
from cluster.admin.connection import read_info
from cluster.admin.errors import NodeError, Refused
from cluster.admin.nodes.node_config import read_named_settings, read_users, redis_cli
from cluster.admin.nodes.peer_address import peer_address
from cluster.admin.nodes.user_rules import meaning
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.base.shell_commands import Placeholder, cli_command
from cluster.store.acl.passwords import hash_password, matches

_CONNECT_TIMEOUT_MS: Final = 3000
"""A replica that can connect to its master does so within this time. It tries once a second."""
FIRST_SYNC_MS: Final = 30_000
"""The same for a new replica, whose master may be busy with other new ones."""
_POLL_MS: Final = 100
_SETTINGS: Final = ("masterauth", "masteruser", "requirepass", "tls-replication", "port", "tls-port")
UNLISTED_SETTINGS: Final = ("cluster-share-users", "cluster-members", "tls-auth-clients-user")
"""The directives about logins that CONFIG GET * can leave out."""
_UNCHANGED: Final = "Nothing was changed"
_NO_PASSWORD: Final = "its master requires a password, and masterauth is not set"
_SYNC_COMMANDS: Final = frozenset({"psync", "sync"})
_SYNC_CATEGORIES: Final = dict.fromkeys(("admin", "dangerous", "slow"), _SYNC_COMMANDS)


@attrs.frozen
class Access:
    """The settings and users that decide how a node connects to its master, and which replicas it accepts."""

    settings: Mapping[str, str] = attrs.field(repr=False)  # Without those that the node does not tell.
    users: Mapping[str, str] | None = attrs.field(repr=False)  # None: it has no ACL, or does not tell.


def shares_users(settings: Mapping[str, str]) -> bool:
    choice = settings.get("cluster-share-users")
    return choice == "yes" or (choice == "auto" and bool(settings.get("cluster-members")))


def sync_obstacle(replica: Access, master: Access) -> str:
    """Return why a new connection from ``replica`` to ``master`` must fail, or nothing if no cause is known."""
    has_tls = replica.settings.get("tls-replication")
    if has_tls == "no" and master.settings.get("port") == "0":
        return "its master accepts only TLS, and tls-replication is not set"
    if has_tls == "yes" and master.settings.get("tls-port") == "0":
        return "tls-replication is set, and its master has no tls-port"
    if "masterauth" not in replica.settings or (shares_users(replica.settings) and shares_users(master.settings)):
        return ""  # Nodes that share their users have a login of their own.
    password = replica.settings["masterauth"]
    if has_tls == "yes" and not password and master.settings.get("tls-auth-clients-user", "off") != "off":
        return ""  # Its certificate can name a user.
    if master.users is None:  # The password of an ACL user can differ from requirepass.
        return _NO_PASSWORD if master.settings.get("requirepass") and not password else ""
    return _login_obstacle(replica.settings.get("masteruser", "") if password else "", password, master.users)


def _login_obstacle(user: str, password: str, users: Mapping[str, str]) -> str:
    name = user or "default"
    rules, hashed = users.get(name, "").split(" "), hash_password(password.encode("utf-8", "surrogateescape"))
    if "on" not in rules:
        if not user:
            return "the default user of its master is disabled, and masteruser with masterauth is not set"
        return f"its master has no enabled user {name}, which masteruser names"
    if "nopass" in rules:
        if password and not user:  # AUTH without a user name is an error then.
            return "masterauth is set, and its master has no password"
    elif not password:
        return _NO_PASSWORD
    elif not any(matches(rule[1:].encode(), hashed) for rule in rules if rule.startswith("#")):
        return f"masterauth is not the password of the user {name} on its master"
    return "" if _may_sync(users[name]) else f"the user {name} may not run PSYNC on its master; see masteruser"


def _may_sync(rules: str) -> bool:
    aspects = meaning(rules, _SYNC_CATEGORIES)
    commands = aspects["commands"]
    return "selectors" in aspects or not isinstance(commands, frozenset) or not commands.isdisjoint(_SYNC_COMMANDS)


def _read_access(node: ClusterNode) -> Access:
    settings, users = read_named_settings(node.link, (*_SETTINGS, *UNLISTED_SETTINGS)), None
    with contextlib.suppress(NodeError):
        users = read_users(node.link)
    return Access(settings, users)


def is_connected(replica: ClusterNode, master: ClusterNode) -> bool:
    """Return whether the replica is in sync, in a full sync, or waiting for one."""
    info = read_info(replica.link, "replication")
    if info.get("master_link_status") == "up" or info.get("master_sync_in_progress") == "1":
        return True
    return is_waiting_for_snapshot(replica, master)


def is_waiting_for_snapshot(replica: ClusterNode, master: ClusterNode) -> bool:
    """Return whether the master has accepted the replica, but does not send it the stream of writes yet."""
    # A replica that is online is another one: the nodes of several machines often have the same port.
    waiting = [text for text in read_info(master.link, "replication").values() if ",state=online" not in text]
    ports = (peer_address(replica, [master]).port, read_info(replica.link, "server").get("tcp_port"))
    return any(f",port={port}," in text for text in waiting for port in ports)


def report_obstacles(
    context: Context, pairs: Sequence[tuple[ClusterNode, ClusterNode]], wait_ms: int = _CONNECT_TIMEOUT_MS
) -> list[str]:
    """Print and return an error for each replica that cannot sync from its master. ``pairs`` have the replica first."""
    causes: dict[ClusterNode, str] = {}
    for replica, master in context.console.track("Asking the replicas", pairs):
        with contextlib.suppress(NodeError):  # The other checks report a node that fails.
            causes[replica] = sync_obstacle(_read_access(replica), _read_access(master))
    waiting = [pair for pair in pairs if causes.get(pair[0]) == ""]

    def is_unconnected(pair: tuple[ClusterNode, ClusterNode]) -> bool:
        try:
            # A failover may have promoted the replica since the pairs were read.
            return not is_connected(*pair) and read_info(pair[0].link, "replication").get("role") != "master"
        except NodeError:
            return False

    def are_connected() -> bool:
        waiting[:] = filter(is_unconnected, waiting)
        return not waiting

    context.wait_until(are_connected, wait_ms, _POLL_MS)
    causes |= {replica: "it is not connected, and its log says why" for replica, _ in waiting}
    errors = [f"[ERR] {_describe(*pair, cause)}." for pair in pairs if (cause := causes.get(pair[0]))]
    for error in errors:
        context.console.error(error)
    return errors


def require_no_obstacles(pairs: Iterable[tuple[ClusterNode, ClusterNode]], outcome: str = _UNCHANGED) -> None:
    """Raise Refused if the settings show that a node could not sync from the master that it has or is to get."""
    access = functools.cache(_read_access)
    for replica, master in pairs:
        if cause := sync_obstacle(access(replica), access(master)):
            command = redis_cli(replica.address, "CONFIG", "SET", "masterauth", Placeholder("password"))
            hint = f"Each node can become a replica, so set it on all, also in their files:\n  {command}"
            raise Refused(f"[ERR] {_describe(replica, master, cause)}. {outcome}.", hint * ("masterauth" in cause))


def link_warnings(view: ClusterView) -> list[str]:
    """Describe the links that are open now, but could not be opened again with the present settings."""
    causes = ((pair, sync_obstacle(*map(_read_access, pair))) for pair in replica_pairs(view))
    return [f"{_describe(*pair, cause)}." for pair, cause in causes if cause]


def require_logins_with(view: ClusterView, values: Mapping[str, str]) -> None:
    """Raise Refused if these values on all nodes would keep a replica from logging in.

    A link that is open survives a new ``requirepass``, so the mistake would show only at the next restart or failover.
    """
    if values.keys().isdisjoint(("requirepass", "masterauth", "masteruser")):
        return
    access = functools.cache(_read_access)
    for replica, master in shard_pairs(view):
        cause = sync_obstacle(_with_settings(access(replica), values), _with_settings(access(master), values))
        if cause and not sync_obstacle(access(replica), access(master)):
            password = Placeholder("password")
            both = cli_command("config", "set", view.contact.address, "requirepass", password, "masterauth", password)
            raise Refused(
                f"[ERR] With that, {replica.address} could not sync from {master.address}: {cause}. {_UNCHANGED}.",
                hint=f"Change both ends in one command:\n  {both}",
            )


def _with_settings(access: Access, values: Mapping[str, str]) -> Access:
    """Return a node's access after CONFIG SET. ``requirepass`` replaces all passwords of the default user."""
    users = access.users
    if users is not None and "requirepass" in values:
        password = values["requirepass"].encode("utf-8", "surrogateescape")
        rules = [rule for rule in users.get("default", "").split(" ") if rule != "nopass" and rule[:1] != "#"]
        login = f"#{hash_password(password).decode()}" if password else "nopass"
        users = {**users, "default": " ".join([login, *rules])}
    return Access({**access.settings, **values}, users)


def _describe(replica: ClusterNode, master: ClusterNode, cause: str) -> str:
    if replica.slots:
        return f"As a replica, {replica.address} could not sync from {master.address}: {cause}"
    return f"The replica {replica.address} cannot sync from {master.address}: {cause}"


def shard_pairs(view: ClusterView) -> list[tuple[ClusterNode, ClusterNode]]:
    """Return each replica with its master, and then the links that a failover in any shard could open."""
    shards: dict[str, list[ClusterNode]] = {}
    for node in view.nodes:
        shards.setdefault(node.master_id or node.node_id, []).append(node)
    possible = (pair for shard in shards.values() for pair in permutations(shard, 2))
    return list(dict.fromkeys([*replica_pairs(view), *possible]))


def replica_pairs(view: ClusterView) -> list[tuple[ClusterNode, ClusterNode]]:
    """Return each replica with its master, if both answer."""
    masters = {node.node_id: node for node in view.masters}
    return [(node, masters[node.master_id]) for node in view.nodes if node.master_id in masters]
