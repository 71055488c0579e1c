"""Lets nodes write changed settings and users to their files.

Redis and Valkey give the file the mode 0644, less their umask, whatever mode it had. If it holds a password, the
operator is therefore asked first. Hashslot keeps its files private.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import Final

from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call, call_text, info_field, read_info
from cluster.admin.errors import Aborted, NodeError
from cluster.admin.nodes.node_config import read_matching, read_setting, read_users
from cluster.admin.nodes.versions import is_hashslot

_PASSWORDS: Final = ("requirepass", "masterauth", "tls-key-file-pass", "tls-client-key-file-pass")
NOT_SAVED: Final = "saving would make its passwords readable for all local users. --yes accepts that"


def save_changes(link: Link, *, has_settings: bool, has_users: bool) -> bool:
    """Write changed settings and users to the node's files. Return False if it lacks one."""
    files = _files(link, has_settings=has_settings, has_users=has_users)
    for command, path in files.items():
        if path:
            call(link, *command)
    return all(files.values())


def _files(link: Link, *, has_settings: bool, has_users: bool) -> dict[tuple[str, str], str]:
    """Return the commands that save the changes, each with its file, which is empty if the node has none."""
    files = {}
    if has_users and info_field(call_text(link, "INFO", "unsaved"), "unsaved_users") == "0":
        has_users = False  # The node saves shared users by itself.
    if has_users and (acl_file := read_setting(link, "aclfile")):
        files["ACL", "SAVE"], has_users = acl_file, False
    if has_settings or has_users:
        files["CONFIG", "REWRITE"] = read_info(link, "server").get("config_file", "")
    return files


def ask_before_exposing(
    context: Context, links: Iterable[Link], *, settings: Iterable[str] = (), has_users: bool = False
) -> set[Link]:
    """Name the files whose passwords a save of these changes would expose. Return the nodes that must not save."""
    names, console = list(settings), context.console
    has_users = has_users or "requirepass" in names
    adds_password = has_users or not set(names).isdisjoint((*_PASSWORDS, "primaryauth"))
    exposed = {}
    for link in links:
        with contextlib.suppress(NodeError):  # The save needs the same answers, and reports the failure.
            if not is_hashslot(read_info(link, "server")) and (adds_password or _may_have_password(link)):
                if paths := [*filter(None, _files(link, has_settings=bool(names), has_users=has_users).values())]:
                    exposed[link] = paths
    if not exposed:
        return set()
    console.warn("*** WARNING: When Redis and Valkey save, these files with passwords become readable for all users:")
    for link, paths in exposed.items():
        console.advise(f"  {' and '.join(paths)} on {link.address}")
    console.advise("Run chmod 600 on them afterwards, unless the servers run with umask 077.")
    with contextlib.suppress(Aborted):
        if context.assumes_yes or console.confirm("Save the change in these files?"):
            return set()
    return set(exposed)


def _may_have_password(link: Link) -> bool:
    try:
        if any(read_matching(link, _PASSWORDS).values()):
            return True
        return not read_setting(link, "aclfile") and any(" #" in f" {rules}" for rules in read_users(link).values())
    except NodeError:
        return True
