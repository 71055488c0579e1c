"""The users that a backup saves: those of the masters, as far as ACL LIST describes them exactly."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from cluster.admin.backups.file_names import USERS_NAME
from cluster.admin.backups.point_in_time import cause_of
from cluster.admin.connection import Link
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.node_config import read_users
from cluster.admin.nodes.user_differences import differing_users
from cluster.admin.nodes.user_export import why_inexact
from cluster.admin.printable import printable_name


class SavedUsers(NamedTuple):
    rules: dict[str, str]
    left_out: list[tuple[str, str]]  # Names and reasons.
    warnings: list[str]


def read_users_of(masters: Sequence[Link]) -> SavedUsers:
    """Read the rules of each user. If masters differ about a user, the first one that knows it counts."""
    try:
        tables = [read_users(link) for link in masters]
    except ReplyError as error:
        if error.text.startswith("NOPERM"):
            return SavedUsers({}, [("*", cause_of(error))], [])
        if error.text.startswith("ERR unknown"):  # Redis 5 has no users.
            return SavedUsers({}, [], [f"The backup has no users, because {cause_of(error)}"])
        raise
    users: dict[str, str] = {}
    inexact: dict[str, str] = {}
    for link, table in zip(masters, tables, strict=True):
        inexact |= {name: reason for name, rules in table.items() if (reason := why_inexact(name, rules, link))}
        users = table | users
    left_out, warnings = [], []
    for link, table in zip(masters, tables, strict=True):
        if names := sorted(users.keys() - table.keys()):
            warnings.append(f"{link.address} lacks users of {USERS_NAME}: {', '.join(map(printable_name, names))}")
        for name in differing_users(link, table, masters[0], users):
            left_out.append((name, f"{link.address} has different rules for it than {USERS_NAME}"))
    exact = {name: rules for name, rules in users.items() if name not in inexact}
    return SavedUsers(exact, [*left_out, *inexact.items()], warnings)


def user_lines(rules: Mapping[str, str]) -> list[bytes]:
    return [f"user {name} {rules[name]}\n".encode("utf-8", "surrogateescape") for name in sorted(rules)]
