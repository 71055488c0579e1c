"""Finds the node that a user names by its id, the beginning of its id, ``host:port``, a host or a URL."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from cluster.admin.address import Address, is_url, parse_address, parse_url
from cluster.admin.cli_context import Context
from cluster.admin.errors import NodeError, Refused, UsageError
from cluster.admin.nodes.node_table import NodeRow, count_rows
from cluster.admin.nodes.view import ClusterNode, ClusterView, read_myself, read_tables
from cluster.base.machine import MACHINE
from cluster.slots.ranges import is_node_id

_SHORTEST_ID_PREFIX: Final = 4


def find_node(context: Context, view: ClusterView, name: str) -> ClusterNode | None:
    """Return the node of the view that has this name, or None. Raises Refused if the name fits several nodes."""
    node_id = find_node_id(context, name, view.nodes, asked=[view.contact])
    return view.by_id(node_id) if node_id else None


def find_node_id(context: Context, name: str, nodes: Sequence[ClusterNode], asked: Iterable[ClusterNode]) -> str | None:
    """Return the id of the named node, or None. Raises Refused if the name fits several nodes.

    The candidates are ``nodes``, and the nodes that one of ``asked`` lists, which may be down.
    """
    found = next(filter(None, _matches(context, name, nodes, asked)), None)
    if found and len(found) > 1:
        raise Refused(f"[ERR] {name} matches several nodes.", hint=f"Give the id of one: {', '.join(sorted(found))}")
    return found.pop() if found else None


def address_in(name: str) -> Address | None:
    """Return the address in ``host:port`` or a URL, and None for any other name."""
    return parse_url(name).address if is_url(name) else parse_address(name)


def without_url(context: Context, word: str) -> str:
    """Return a URL as ``host:port``, and any other word unchanged.

    All connections share one login, so this raises UsageError for a URL whose login or TLS would be ignored.
    """
    if not is_url(word):
        return word
    url, given = parse_url(word), context.credentials
    has_login = url.password in (None, given.password) and url.user in (None, given.user or "default")
    if not has_login or (url.is_tls and given.tls is None):
        raise UsageError("[ERR] The login and TLS of a URL apply to all nodes, so give that URL with -u as well.")
    return str(url.address)


def _matches(
    context: Context, name: str, nodes: Sequence[ClusterNode], asked: Iterable[ClusterNode]
) -> Iterator[set[str]]:
    """Yield the ids that fit each interpretation of the name, from the most literal one to the most expensive."""
    text, address = name.lower(), address_in(name)
    yield {node.node_id for node in nodes if node.node_id == text or node.address == address}
    rows = [row for row in count_rows(read_tables(context, list(asked)).values()) if not row.is_in_handshake]
    ids = {row.node_id for row in rows}
    if len(text) >= _SHORTEST_ID_PREFIX:
        yield {node_id for node_id in ids if node_id.startswith(text)}
    if not text or is_node_id(text):
        return
    if address is None:
        yield _at_host(text.strip("[]"), rows)
        return
    yield _at_host(address.host.lower(), [row for row in rows if row.port == address.port])
    # Only the node itself can identify a tunnel, or another interface of its machine.
    yield ids & _id_at(context, address)


def _at_host(host: str, rows: Sequence[NodeRow]) -> set[str]:
    names = {host}
    with contextlib.suppress(OSError, ValueError):
        names.update(str(info[4][0]) for info in MACHINE.network.getaddrinfo(host, None))
    names.discard("")  # It would match the nodes that announce no host name.
    return {row.node_id for row in rows if names & {row.host.lower(), row.announced_hostname.lower()}}


def _id_at(context: Context, address: Address) -> set[str]:
    try:
        with contextlib.closing(context.connect(address)) as link:
            return {read_myself(link).node_id}
    except NodeError as error:
        context.console.complain(str(error))
        return set()
