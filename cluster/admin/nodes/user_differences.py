"""The comparison of the users of two nodes, which may run different servers."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from cluster.admin.connection import Link, read_info
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.node_config import read_categories
from cluster.admin.nodes.user_rules import differ
from cluster.admin.nodes.versions import release


def differing_users(link: Link, users: Mapping[str, str], other_link: Link, others: Mapping[str, str]) -> list[str]:
    """Return the users that both nodes have, with rules of another meaning."""

    def differs(name: str, categories: Mapping[str, frozenset[str]]) -> bool:
        return differ(name.encode("utf-8", "surrogateescape"), users[name], others[name], categories)

    names = [name for name in users if name in others and differs(name, {})]
    categories: Mapping[str, frozenset[str]] = {}
    if names:
        with contextlib.suppress(ReplyError):
            oldest = min(link, other_link, key=lambda one: release(read_info(one, "server")))
            categories = read_categories(oldest)
    return sorted(name for name in names if differs(name, categories))
