"""The nodes of a cluster, found through one of them and each asked about itself.

The contact node is first; no node is listed twice; every node listed has answered. Masters that did not answer are
counted in ``unreachable_masters``.

Based on clusterManagerLoadInfoFromNode and clusterManagerNodeInfo in redis-cli.c.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable, Sequence, Set

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call_optional, call_text, info_field, require_node
from cluster.admin.errors import AdminError, CannotConnect, ConnectionLost, Refused, ReplyError, UnexpectedReply
from cluster.admin.nodes import absences
from cluster.admin.nodes.absences import Absence
from cluster.admin.nodes.node_table import NodeRow, ownership, parse_nodes, slots_text
from cluster.admin.nodes.published_ports import as_published, may_be_published
from cluster.admin.open_files import require_open_files
from cluster.slots.ranges import compress, ranges_to_bits

# The field of INFO that a node has while its plain port is on.
PLAIN_PORT_FIELD = "hashslot_plain_port"
# The field of INFO that a node has if its availability-zone is set.
ZONE_FIELD = "availability_zone"
# It is short, because users inspect a cluster when nodes are stopped or unreachable, and each of them adds this time.
_QUERY_TIMEOUT_S = 5.0


@attrs.define(eq=False)
class ClusterNode:
    """A node that answers: the connection to it, and its description of itself."""

    link: Link
    node_id: str
    bus_port: int
    flags: tuple[str, ...]
    master_id: str | None
    config_epoch: int
    slots: set[int]
    migrating: dict[int, str]
    importing: dict[int, str]
    replica_count: int = 0
    database_count: int | None = None  # None: not asked yet. See databases.py.
    zone: str = ""  # Only the commands that place nodes ask for it.

    @classmethod
    def from_row(cls, link: Link, row: NodeRow) -> ClusterNode:
        """Create the node behind ``link`` from its own row in CLUSTER NODES."""
        return cls(
            link=link,
            node_id=row.node_id,
            bus_port=row.bus_port,
            flags=row.flags,
            master_id=row.master_id if row.is_replica else None,
            config_epoch=row.config_epoch,
            slots=row.slots,
            # A replica of Valkey repeats the open slots of its master, and no tool can close them there.
            migrating={} if row.is_replica else dict(row.migrating),
            importing={} if row.is_replica else dict(row.importing),
        )

    @property
    def address(self) -> Address:
        return self.link.address

    @property
    def is_replica(self) -> bool:
        return "slave" in self.flags

    @property
    def is_master(self) -> bool:
        return not self.is_replica

    def cluster_info_field(self, name: str) -> str | None:
        """Ask the node for a field of CLUSTER INFO. Return None if it is loading, or the user may not ask."""
        try:
            return info_field(call_text(self.link, "CLUSTER", "INFO"), name)
        except ReplyError:
            return None


@attrs.define
class ClusterView:
    """The nodes that answered, in the order in which the contact node lists them."""

    nodes: list[ClusterNode]
    unreachable_masters: int = 0
    failed_nodes: list[ClusterNode] = attrs.field(factory=list)
    """The nodes that answered although the cluster marks them as failed. They are not among ``nodes``."""
    absent: list[NodeRow] = attrs.field(factory=list)
    """The nodes that did not answer, as the contact node lists them."""
    errors: dict[str, AdminError] = attrs.field(factory=dict)
    """The failures to load the absent nodes, by their ids."""

    def absence_of(self, row: NodeRow) -> Absence:
        return Absence.of(self.errors.get(row.node_id))

    def why_absent(self, row: NodeRow) -> str:
        """Return the end of a sentence about an absent node."""
        return absences.describe(self.errors.get(row.node_id))

    @property
    def loading_ids(self) -> set[str]:
        """The ids of the absent nodes that have answered LOADING."""
        return {node_id for node_id, error in self.errors.items() if Absence.of(error) is Absence.LOADING}

    @property
    def contact(self) -> ClusterNode:
        return self.nodes[0]

    @property
    def masters(self) -> list[ClusterNode]:
        return [node for node in self.nodes if node.is_master]

    def by_id(self, node_id: str) -> ClusterNode | None:
        """Return the node with this id, in upper or lower case, or None."""
        node_id = node_id.lower()
        return next((node for node in self.nodes if node.node_id == node_id), None)

    def node(self, node_id: str) -> ClusterNode:
        """Return a node that a plan names. Plans have steps only for nodes that answer."""
        return next(node for node in self.nodes if node.node_id == node_id)

    def covered_slots(self) -> set[int]:
        """Return the slots that have an owner."""
        return set().union(*(node.slots for node in self.nodes))

    def master_with_fewest_replicas(self) -> ClusterNode:
        """Return the master with the fewest replicas; the first one if several have the same number."""
        return min(self.masters, key=lambda node: node.replica_count)


def read_nodes(
    link: Link, timeout_s: float = _QUERY_TIMEOUT_S, only: Collection[str] | None = None, ping_due_ms: int = 0
) -> list[NodeRow]:
    """Ask a node for its view of the cluster. See :func:`parse_nodes` for the last two arguments."""
    text = call_text(link, "CLUSTER", "NODES", timeout_s=timeout_s)
    try:
        rows = parse_nodes(text, only, ping_due_ms)
    except ValueError:
        raise UnexpectedReply(link.address, "CLUSTER NODES") from None
    return as_published(rows, call_optional(link, "CLIENT", "INFO")) if may_be_published(link.address, rows) else rows


def read_tables(context: Context, nodes: Sequence[ClusterNode]) -> dict[ClusterNode, list[NodeRow]]:
    """Ask each node for its view of the cluster, with a progress bar."""
    return {node: read_nodes(node.link) for node in context.console.track("Comparing the nodes", nodes)}


def read_myself(link: Link) -> ClusterNode:
    """Ask a node about itself."""
    return ClusterNode.from_row(link, next(row for row in read_nodes(link, only=()) if row.is_myself))


class NoClusterMode(Refused):
    """The server is standalone, or a Sentinel."""


def require_cluster_mode(link: Link) -> str:
    """Return the node's INFO. Raises Refused if it is not in cluster mode, or refuses the command."""
    try:
        info = call_text(link, "INFO", timeout_s=_QUERY_TIMEOUT_S)
    except ReplyError as error:
        raise Refused(f"[ERR] Node {link.address} {error.text}", brief=error.brief) from None
    if info_field(info, "cluster_enabled") != "1":
        if info_field(info, PLAIN_PORT_FIELD) is not None:
            raise Refused(
                f"[ERR] {link.address} is a plain port, which hides the cluster.",
                hint="Give the node's client port, which the directive 'port' or 'tls-port' sets.",
            )
        is_sentinel = info_field(info, "sentinel_masters") is not None
        raise NoClusterMode(
            f"[ERR] Node {link.address} is not configured as a cluster node.",
            hint="It is a Sentinel, which is not part of a cluster."
            if is_sentinel
            else "Is this the right port? If so, start the node with 'cluster-enabled yes' in its redis.conf.",
            brief=f"{link.address} is not in cluster mode.",
        )
    return info


def load_view(context: Context, contact: Address) -> ClusterView:
    """Load the cluster of the node at ``contact``. Nodes that do not answer are reported and left out."""
    link = context.connect(contact)
    require_cluster_mode(link)
    rows = read_nodes(link)
    if context.credentials.tls is not None:
        context.credentials.tls.note_hostnames(rows)
    first = ClusterNode.from_row(link, next(row for row in rows if row.is_myself))
    require_open_files(len(rows))
    view, loaded_ids = ClusterView([first]), {first.node_id}
    ids = {row.node_id for row in rows}
    for row in context.console.track("Connecting to the nodes", rows):
        if row.is_myself:
            continue
        node = _load_other(context, view, row, ids)
        if not row.is_in_handshake and (node is None or node.node_id != row.node_id):
            view.absent.append(row)
        if node is not None and "fail" in row.flags:
            with context.console.redis_cli_lines():
                context.console.warn(f"*** WARNING: {node.address} answers, but is marked as failed in the cluster.")
            view.failed_nodes.append(node)
            node = None
        if node is None:
            view.unreachable_masters += not row.is_replica
        elif node.node_id not in loaded_ids:
            loaded_ids.add(node.node_id)
            view.nodes.append(node)
    with context.console.redis_cli_lines():
        _count_replicas(context, view)
    return view


def report_absent(
    context: Context, view: ClusterView, *, masters: bool = True, replicas: bool = True, given_up: bool = True
) -> None:
    """Report the nodes that did not answer as left out. The flags choose the nodes that the command needs.

    The cluster has ``given_up`` a node without slots that it marks as failed. A report is complete without such nodes.
    An unresponsive node that the command does not need gets a warning, and stands under ``silent_nodes`` in ``--json``.
    """
    unneeded: dict[str, str] = {}
    for row in view.absent:
        name = f"{row.host}:{row.port}" if row.host and row.port else row.node_id
        is_excused = not given_up and "fail" in row.flags and not row.slot_ranges
        if (replicas if row.is_replica else masters) and not is_excused:
            context.console.left_out("node", name, f"it {view.why_absent(row)}")
        else:
            unneeded[name] = view.why_absent(row)
    for cause in dict.fromkeys(unneeded.values()):
        names = [name for name in unneeded if unneeded[name] == cause]
        context.console.warn(f"*** WARNING: {absences.sentence(names, cause)}.")
    if unneeded:
        context.console.result({"silent_nodes": list(unneeded)})


def _load_other(context: Context, view: ClusterView, row: NodeRow, ids: Set[str]) -> ClusterNode | None:
    """Connect to a node that the contact node lists. If that fails, record the reason and return None.

    Another of the cluster's ``ids`` may answer, if nodes have swapped addresses. A node in a handshake has no id yet.
    """
    if not row.host or not row.port:
        return None
    address = row.address
    try:
        node = read_myself(context.connect(address))
        if row.is_published or not row.is_in_handshake:
            require_node(address, node.node_id, ids)
        return node
    except AdminError as error:
        view.errors[row.node_id] = error
        with context.console.redis_cli_lines():
            if isinstance(error, CannotConnect | ConnectionLost):
                context.console.complain(str(error))
            else:
                if isinstance(error, ReplyError):
                    context.console.error(str(error))
                context.console.error(f"[ERR] Unable to load info for node {address}")
    return None


def _count_replicas(context: Context, view: ClusterView) -> None:
    by_id = {node.node_id: node for node in view.nodes}
    for node in view.nodes:
        if node.master_id is None:
            continue
        master = by_id.get(node.master_id)
        if master is None:
            context.console.warn(f"*** WARNING: {node.address} claims to be slave of unknown node ID {node.master_id}.")
        else:
            master.replica_count += 1


def nodes_agree(context: Context, nodes: Sequence[ClusterNode], moving: Set[int] = frozenset()) -> bool:
    """Ask the nodes, and return whether all name the same owners of the slots that are not ``moving``."""
    return tables_agree(read_tables(context, nodes).values(), moving)


def tables_agree(tables: Collection[Iterable[NodeRow]], moving: Set[int] = frozenset()) -> bool:
    """Return whether all tables name the same owners of the slots that are not ``moving``."""
    distinct = {ownership(rows): rows for rows in tables}
    if moving:
        others = ~ranges_to_bits(compress(moving))
        owners = (
            {row.node_id: bits for row in rows if (bits := ranges_to_bits(row.slot_ranges) & others)}
            for rows in distinct.values()
        )
        return all(one == other for one, other in itertools.pairwise(owners))
    return len(tables) <= 1 or (len(distinct) == 1 and frozenset() not in distinct)


def describe_node(node: ClusterNode, indent: int = 0) -> str:
    """Return the two or three lines that redis-cli prints for a node."""
    margin = " " * indent
    letter = "M" if node.is_master else "S"
    flags = ",".join(flag for flag in node.flags if flag != "myself")
    lines = [
        f"{margin}{letter}: {node.node_id} {node.address}",
        f"{margin}   slots:{slots_text(node.slots)} ({len(node.slots)} slots) {flags}",
    ]
    if node.master_id is not None:
        lines.append(f"{margin}   replicates {node.master_id}")
    elif node.replica_count:
        lines.append(f"{margin}   {node.replica_count} additional replica(s)")
    return "\n".join(lines)
