"""Joining nodes: send CLUSTER MEET, and wait until all nodes know each other.

Shared by ``create``, ``meet`` and ``add-node``.

The wait ends when every node lists every other node by its real id, and all of them name the same owners of slots. It
has a time limit; redis-cli can wait for ever.

Based on clusterManagerWaitForClusterJoin and clusterManagerGetLinkStatus in redis-cli.c.
"""

from __future__ import annotations

from collections.abc import Sequence

from cluster.admin.address import BUS_PORT_OFFSET, resolve_ip
from cluster.admin.amounts import listed
from cluster.admin.cli_context import Context
from cluster.admin.connection import REPLY_TIMEOUT_S, Argument, call, raise_error, read_info
from cluster.admin.errors import Refused, UsageError
from cluster.admin.nodes.node_config import read_setting
from cluster.admin.nodes.node_table import NodeRow, ownership
from cluster.admin.nodes.peer_address import is_local, peer_address, reaches
from cluster.admin.nodes.tokens import require_one_token, without_bus_keys
from cluster.admin.nodes.versions import is_redis_from, is_valkey
from cluster.admin.nodes.view import ClusterNode, read_nodes
from cluster.base.net.hosts import is_loopback
from cluster.base.shell_commands import cli_command

_POLL_MS = 100
# redis-cli repeatedly reports the links that are down, first after 20 seconds and 0.15 more per node. Here they are
# reported once, after the same time.
_WARN_AFTER_MS = 20_000
_WARN_AFTER_MS_PER_NODE = 150
_GIVE_UP_FACTOR = 3
_STALL_S = 2
_BLACKLIST_MS = 60_000
_BLACKLIST_NOTE = "After del-node or CLUSTER FORGET, a cluster ignores the removed node for a minute."
_MEET_AGAIN_S = 10  # A busy node can let a handshake time out, and no node repeats it.


def meet_command(node: ClusterNode, peers: Sequence[ClusterNode]) -> tuple[Argument, ...]:
    """Return the command that makes its receiver meet ``node``, which some of ``peers`` may reach."""
    host, port = peer_address(node, (peer for peer in peers if reaches(peer, node)))
    # CLUSTER MEET needs an IP address. A peer on the node's machine may know it by a loopback address.
    ips = [ip for ip in map(resolve_ip, (host, node.address.host)) if ip]
    if not ips:
        raise UsageError(f"Invalid IP address or hostname specified: {host}")
    command = ("CLUSTER", "MEET", min(ips, key=is_loopback), port)
    return command if node.bus_port in (0, port + BUS_PORT_OFFSET) else (*command, node.bus_port)


def introduce(members: Sequence[ClusterNode], others: Sequence[ClusterNode]) -> None:
    """Make each of ``others`` meet the first of ``members``. Gossip tells them about the rest.

    If only a loopback address of that member is known, it sends the MEET to the nodes on other machines instead.
    If a password protects its bus, it also does so for the nodes that cannot prove one, such as Redis and Valkey.
    """
    first, other_ids = members[0], {node.node_id for node in others}
    # A node that needs a MEET may list the member at a former address.
    command = meet_command(first, [node for node in members[1:] if node.node_id not in other_ids])
    remote = {node for node in others if is_loopback(str(command[2])) and not is_local(node.address)}
    if remote and _binds_only_loopback(first):
        remote.clear()  # They can only be on its machine, under another of that machine's addresses.
    met_by_first = remote | without_bus_keys(first, others)
    for node in others:
        if node in met_by_first:
            call(first.link, *meet_command(node, ()))
        else:
            node.link.send(*command)
    for node in others:
        if node not in met_by_first:
            raise_error(node.link, node.link.receive())


def _binds_only_loopback(node: ClusterNode) -> bool:
    return all(is_loopback(host.removeprefix("-")) for host in (read_setting(node.link, "bind") or "*").split())


class _Tables:
    """The latest CLUSTER NODES of each node that joins. The others meet the first one."""

    def __init__(self, nodes: Sequence[ClusterNode]) -> None:
        self._nodes = nodes
        self._ids = {node.node_id for node in nodes}
        self._index = {node.node_id: index for index, node in enumerate(nodes)}
        self._tables: list[list[NodeRow]] = []
        self._known: list[set[str]] = []
        """The ids in each table. A node in handshake has a random placeholder as its id, which does not count."""

    def read(self) -> None:
        self._tables = [read_nodes(node.link, REPLY_TIMEOUT_S) for node in self._nodes]  # Many joining nodes are busy.
        self._known = [{row.node_id for row in rows if not row.is_in_handshake} for rows in self._tables]

    def count_of_nodes_that_know_all(self) -> int:
        return sum(self._ids <= known for known in self._known)

    def agree_on_owners(self) -> bool:
        return len(set(map(ownership, self._tables))) == 1

    def lack_a_handshake(self) -> bool:
        """Return whether a node is still alone, or has a handshake that has not ended."""
        return any(len(rows) == 1 or any(row.is_in_handshake for row in rows) for rows in self._tables)

    def count_of_known_nodes(self) -> int:
        return sum(map(len, self._known))

    def ignoring(self, node: ClusterNode) -> list[ClusterNode]:
        """Return the members that do not list ``node``, although it is connected to them."""
        rows = self._tables[self._index[node.node_id]]
        members = self._ids & self._known[0]
        reached = [self._index[row.node_id] for row in rows if row.is_connected and row.node_id in members]
        return [self._nodes[index] for index in reached if node.node_id not in self._known[index]]

    def has_met_first(self, node: ClusterNode) -> bool:
        return self._nodes[0].node_id in self._known[self._index[node.node_id]] and node.node_id in self._known[0]

    def needs_meet(self, node: ClusterNode) -> bool:
        """Return whether a further CLUSTER MEET of ``node`` with the first node is useful and safe."""
        of_first, its = self._known[0], self._known[self._index[node.node_id]]
        is_in_other_cluster = bool(its - self._ids - of_first)  # A MEET would merge the two clusters.
        return not self.has_met_first(node) and not is_in_other_cluster


def wait_for_join(
    context: Context, nodes: Sequence[ClusterNode], new: Sequence[ClusterNode], must_agree: bool = True
) -> None:
    """Wait until all ``nodes`` know each other, and with ``must_agree`` name the same owners of slots.

    The nodes in ``new`` meet ``nodes[0]`` again until both know each other, unless they know a node of another cluster.
    The other nodes never do, because they can be of another cluster, or forgotten by now.
    """
    console = context.console
    with console.redis_cli_lines():
        console.line("Waiting for the cluster to join")
    warn_after_ms = _WARN_AFTER_MS + _WARN_AFTER_MS_PER_NODE * len(nodes)
    give_up_after_ms = warn_after_ms * _GIVE_UP_FACTOR
    tables = _Tables(nodes)
    seconds, known_count, has_warned = 0, 0, False
    ignored: ClusterNode | None = None

    with console.progress("Joining", len(nodes)) as bar:
        bar.show(0)

        def has_joined() -> bool:
            tables.read()
            knowing = tables.count_of_nodes_that_know_all()
            bar.show(knowing)
            return knowing == len(nodes) and (tables.agree_on_owners() or not must_agree)

        def on_wait(waited_ms: int) -> None:
            nonlocal seconds, known_count, has_warned, ignored
            # Once: the links that are down show the operator which port to open, while there is still time.
            if waited_ms > warn_after_ms and not has_warned:
                has_warned = True
                if not _warn_of_missing_links(context, nodes) and (ignored := next(filter(tables.ignoring, new), None)):
                    console.end_dots()
                    console.complain(f"*** Waiting for all nodes to accept {ignored.address}. {_BLACKLIST_NOTE}")
            if waited_ms // 1000 > seconds:
                seconds += 1
                if not bar.replaces_lines:
                    console.part(".")
                # Each second: different tokens end the wait at once, because no handshake can succeed then.
                if tables.lack_a_handshake():
                    require_one_token(context, nodes)
                # Every ten seconds: a handshake may have timed out.
                if seconds % _MEET_AGAIN_S == 0 and (strangers := list(filter(tables.needs_meet, new))):
                    introduce(nodes, strangers)
                if seconds % _STALL_S == 0:
                    known_count, earlier = tables.count_of_known_nodes(), known_count
                    if known_count == earlier:
                        _meet_directly(tables, nodes, new)

        joined = context.wait_until(has_joined, give_up_after_ms, _POLL_MS, on_wait)
        if not joined and ignored is not None:
            seconds = 0
            joined = context.wait_until(has_joined, _BLACKLIST_MS, _POLL_MS, on_wait)
    console.end_dots()
    if not joined and ignored is not None:
        raise Refused(
            f"[ERR] The nodes did not join: {ignored.address} reaches nodes that do not accept it.",
            hint=f"{_BLACKLIST_NOTE} The nodes must also reach its bus port. To try again:\n"
            f"  {cli_command('meet', nodes[0].address, ignored.address)}",
        )
    if not joined:
        raise Refused(
            f"[ERR] The nodes did not join within {give_up_after_ms // 1000} seconds.",
            hint="Check that every node reaches the others' bus ports (client port + 10000 unless configured).\n"
            "A node that binds one of its machine's addresses may need the same address as bind-source-addr.",
        )


def _meet_directly(tables: _Tables, nodes: Sequence[ClusterNode], new: Sequence[ClusterNode]) -> None:
    """Introduce new nodes to the members that gossip has not told about them.

    For a minute after CLUSTER FORGET, a member ignores gossip about the node, but accepts its MEET. That does not help
    with Redis 7.2 or later and Valkey, which tell each other to remove the node again until the minute is over.
    """
    unknown: dict[ClusterNode, list[ClusterNode]] = {}
    for node in filter(tables.has_met_first, new):
        for member in tables.ignoring(node):
            unknown.setdefault(member, []).append(node)
    infos = (read_info(node.link, "server") for node in nodes)
    if unknown and not any(is_valkey(info) or is_redis_from(info, (7, 2)) for info in infos):
        for member, strangers in unknown.items():
            introduce([member, nodes[0]], strangers)


def _warn_of_missing_links(context: Context, nodes: Sequence[ClusterNode]) -> bool:
    """Print the links that are down, and return whether there are any."""
    missing: dict[tuple[str, int, int], list[ClusterNode]] = {}
    for node in nodes:
        for row in read_nodes(node.link, REPLY_TIMEOUT_S):
            if not row.is_myself and (not row.is_connected or row.is_in_handshake):
                missing.setdefault((row.host, row.port, row.bus_port), []).append(node)
    if not missing:
        return False
    context.console.end_dots()
    lines = [f"Warning: {len(missing)} node(s) may be unreachable"]
    for (host, port, bus_port), seen_from in missing.items():
        if bus_port:
            lines.append(f" - The port {bus_port} of node {host} may be unreachable from:")
        else:
            lines.append(f" - Node {host}:{port} may be unreachable from:")
        lines += [f"   {node.address}" for node in seen_from]
        lines.append(
            "Cluster bus ports must be reachable by every node.\n"
            "Remember that cluster bus ports are different from standard instance ports."
        )
    if context.console.is_brief:
        ports = listed(f"{host}:{bus_port or port}" for host, port, bus_port in missing)
        context.console.warn(f"Some nodes cannot reach the cluster bus at {ports}.")
        context.console.advise("Each node needs its bus port open to the others, besides its client port.")
    else:
        context.console.error("\n".join(lines))
    return True
