"""The numbered databases of a node. Valkey 9 and Hashslot have several in cluster mode (cluster-databases).

Invariant: a connection has database 0 selected, except within :func:`selected`.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable, Iterator, Mapping

from cluster.admin.connection import Argument, Link, call, call_int, call_text, exchange
from cluster.admin.errors import AdminError, Refused, ReplyError, UnexpectedReply
from cluster.admin.nodes.view import ClusterNode

_KEYSPACE_LINE = re.compile(r"^db(\d{1,10}):keys=(\d{1,20})", re.MULTILINE)


def key_counts(info: str) -> dict[int, int]:
    """Return the number of keys in each database that the text of INFO lists."""
    return {int(index): int(count) for index, count in _KEYSPACE_LINE.findall(info)}


def databases_in(info: Mapping[str, str]) -> dict[int, int]:
    """Do the same as ``key_counts`` for the fields of INFO."""
    return key_counts("\n".join(f"{name}:{text}" for name, text in info.items() if name[:2] == "db"))


def total_keys(info: Mapping[str, str]) -> int:
    """Return the number of keys in all databases, from the fields of INFO."""
    return sum(databases_in(info).values())


def database_count(node: ClusterNode) -> int:
    """Return cluster-databases of a node; 0 if the node refuses CONFIG."""
    if node.database_count is None:
        match exchange(node.link, "CONFIG", "GET", "cluster-databases"):
            case []:
                node.database_count = 1
            case [_, bytes(text)] if text.isdigit():
                node.database_count = int(text)
            case _:
                node.database_count = 0
    return node.database_count


def used_databases(node: ClusterNode) -> list[int]:
    """Return 0, and the other databases that have keys now."""
    if database_count(node) == 1:
        return [0]
    return sorted({0, *key_counts(call_text(node.link, "INFO", "keyspace"))})


@contextlib.contextmanager
def selected(node: ClusterNode, index: int) -> Iterator[None]:
    """Select a database for the commands in the block."""
    if index:
        call(node.link, "SELECT", index)
    try:
        yield
    finally:
        if index:
            with contextlib.suppress(AdminError):  # The next command reports a lost connection.
                call(node.link, "SELECT", 0)


def scan_keys(link: Callable[[], Link], *options: Argument, count: int = 500) -> Iterator[list[bytes]]:
    """Yield the keys of the selected database in batches. ``link`` returns the connection for each batch."""
    cursor = b"0"
    while True:
        match call(link(), "SCAN", cursor, "COUNT", count, *options):
            case [bytes(cursor), list(keys)]:
                yield keys
            case _:
                raise UnexpectedReply(link().address, "SCAN")
        if cursor == b"0":
            return


def sum_over_databases(node: ClusterNode, *command: Argument) -> int:
    """Run a command that counts keys in each database, and return the sum."""
    total = 0
    for index in used_databases(node):
        with selected(node, index):
            total += call_int(node.link, *command)
    return total


def require_databases(source: ClusterNode, target: ClusterNode, used: Iterable[int] | None = None) -> None:
    """Raise Refused if ``target`` lacks a database in which ``source`` has keys, or one of ``used`` if given."""
    if database_count(source) == 1 or 0 < database_count(source) <= database_count(target):
        return
    highest = max(used_databases(source) if used is None else used, default=0)
    try:
        with selected(target, highest):
            pass
    except ReplyError:
        raise Refused(
            f"[ERR] {source.address} has keys in database {highest}, which {target.address} does not have.",
            hint=f"It needs 'cluster-databases {database_count(source) or highest + 1}'. "
            "Redis Cluster has only database 0.",
        ) from None
