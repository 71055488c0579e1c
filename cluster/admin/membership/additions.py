"""The commands that add and change nodes: ``meet``, ``replicate``, ``add-node``.

Invariants  ``add-node`` adds no node that has data or knows other nodes.
Source      clusterManagerCommandAddNode in redis-cli.c, which has no meet or replicate of its own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call, call_text, info_field
from cluster.admin.errors import CannotConnect, NodeError, Refused, ReplyError
from cluster.admin.inspection.check import check_cluster
from cluster.admin.inspection.copy_config import copy_command
from cluster.admin.membership.create import connect_empty_node, wait_for_state_ok
from cluster.admin.membership.join import introduce, meet_command, wait_for_join
from cluster.admin.nodes.durable_shards import require_eligible
from cluster.admin.nodes.node_config import read_libraries, read_users
from cluster.admin.nodes.plain_shards import require_can_follow
from cluster.admin.nodes.view import ClusterNode, ClusterView, load_view, read_myself, read_nodes, require_cluster_mode

_ROLE_TIMEOUT_MS = 10_000
_SYNC_SHOWN_MS = 30_000
_POLL_MS = 100


def meet(context: Context, contact: Address, newcomers: Sequence[Address]) -> bool:
    """Join the ``newcomers`` to the cluster of ``contact``. They keep their data and slots."""
    console = context.console
    view = load_view(context, contact)
    nodes: list[ClusterNode] = []
    for address in newcomers:
        link = context.connect(address)
        require_cluster_mode(link)
        nodes.append(read_myself(link))
    console.info(">>> Sending CLUSTER MEET messages to join the cluster")
    introduce(view.contact, nodes)
    # Clusters with overlapping slots resolve that by config epoch. The command does not wait for it.
    wait_for_join(context, [*view.nodes, *nodes], must_agree=False)
    known = sum(not row.is_in_handshake for row in read_nodes(view.contact.link))
    console.ok(f"[OK] {contact} now knows {known} nodes, itself included.")
    return True


def replicate(context: Context, replica: Address, master_name: str) -> bool:
    """Make the node at ``replica`` a replica of a master of its cluster, and wait until it replicates."""
    view = load_view(context, replica)
    node = view.contact
    master = view.find(master_name)
    if master is None:
        raise Refused(f"[ERR] No such master ID {master_name}")
    if master.is_replica:
        raise Refused(f"[ERR] Node {master.address} is not a master: it replicates {master.master_id} itself.")
    if node.slots:
        raise Refused(f"[ERR] Node {node.address} is not empty! Reshard data away and try again.")
    require_eligible(master, node)
    require_can_follow(master, node)
    configure_replica(context, node, master)
    if not _wait_for_sync(context, node):
        context.console.warn(
            f"*** {node.address} is still copying the data of {master.address}. Follow it with:\n"
            f"      redis-cli -h {node.address.host} -p {node.address.port} INFO replication"
        )
    context.console.ok(f"[OK] {node.address} replicates {master.address}.")
    return True


def configure_replica(context: Context, node: ClusterNode, master: ClusterNode) -> None:
    """Send CLUSTER REPLICATE, and wait until the node confirms its new master."""
    context.console.info(f">>> Configure node as replica of {master.address}.")
    call(node.link, "CLUSTER", "REPLICATE", master.node_id)

    def follows() -> bool:
        return read_myself(node.link).master_id == master.node_id

    if not context.wait_until(follows, _ROLE_TIMEOUT_MS, _POLL_MS, lambda _waited_ms: None):
        raise Refused(f"[ERR] {node.address} did not become a replica of {master.address}.")


def _wait_for_sync(context: Context, node: ClusterNode) -> bool:
    def in_sync() -> bool:
        return info_field(call_text(node.link, "INFO", "replication"), "master_link_status") == "up"

    with context.console.progress("Copying the data", 1) as bar:
        return context.wait_until(in_sync, _SYNC_SHOWN_MS, _POLL_MS, lambda _waited_ms: bar.show(0))


def add_node(context: Context, newcomer: Address, contact: Address, as_replica: bool, master_name: str | None) -> bool:
    """Add an empty node to the cluster of ``contact``, as a master without slots or as a replica."""
    console = context.console
    console.info(f">>> Adding node {newcomer} to cluster {contact}")
    view = load_view(context, contact)
    if not check_cluster(context, view).is_healthy:
        return False
    master = _choose_master(context, view, master_name) if as_replica else None
    try:
        node = connect_empty_node(context, newcomer)
    except CannotConnect as error:
        console.complain(str(error))
        raise Refused(f"[ERR] Sorry, can't connect to node {newcomer}") from None
    if master is None:
        _bring_functions(context, view, node)
    else:
        require_eligible(master, node)
        require_can_follow(master, node)
    console.info(f">>> Send CLUSTER MEET to node {newcomer} to make it join the cluster.")
    call(node.link, *meet_command(view.contact))
    wait_for_join(context, [*view.nodes, node])
    if master is not None:
        configure_replica(context, node, master)
    # A node that has just joined refuses commands for a moment. Without this wait, a rebalance directly after fails.
    wait_for_state_ok(context, [node])
    _name_missing_users(context, view, node)
    console.ok("[OK] New node added correctly.")
    return True


def _choose_master(context: Context, view: ClusterView, name: str | None) -> ClusterNode:
    if name is None:
        master = view.master_with_fewest_replicas()
        context.console.line(f"Automatically selected master {master.address}")
        return master
    named = view.find(name)
    if named is None or named.is_replica:
        raise Refused(f"[ERR] No such master ID {name}")
    return named


def _bring_functions(context: Context, view: ClusterView, node: ClusterNode) -> None:
    """Copy the cluster's functions to a new master. A replica gets them from its master."""
    console = context.console
    console.info(">>> Getting functions from cluster")
    try:
        functions = call(view.contact.link, "FUNCTION", "DUMP")
    except ReplyError as error:
        console.info(
            ">>> Failed retrieving Functions from the cluster, skip this step as Redis version do not support function "
            f"command (error = '{error.text}')"
        )
        return
    console.info(f">>> Send FUNCTION LIST to {node.address} to verify there is no functions in it")
    if call(node.link, "FUNCTION", "LIST"):
        raise Refused(
            ">>> New node already contains functions and can not be added to the cluster. Use FUNCTION FLUSH and try "
            "again."
        )
    console.info(f">>> Send FUNCTION RESTORE to {node.address}")
    try:
        call(node.link, "FUNCTION", "RESTORE", functions)
    except ReplyError as error:
        if "payload" not in error.text:  # A server refuses the dump of a newer one, but can load its code.
            raise
    # The contact may lack libraries, or have an unusual version of one.
    libraries = [_if_told(read_libraries, master) for master in view.masters if master.slots]
    loaded = read_libraries(node.link)
    for name in sorted({name for each in libraries for name in each}):
        ((code, _),) = Counter(each[name] for each in libraries if name in each).most_common(1)
        if loaded.get(name) != code:
            console.verbose(f"Loading the library {name}")
            call(node.link, "FUNCTION", "LOAD", "REPLACE", code)


def _name_missing_users(context: Context, view: ClusterView, node: ClusterNode) -> None:
    """Warn of the cluster's users that the new node lacks. Users are not replicated, so a replica lacks them too."""
    known = set(_if_told(read_users, node))
    for donor in view.nodes if known else ():
        if missing := sorted(set(_if_told(read_users, donor)) - known):
            known.update(missing)
            command = copy_command(donor.address, [node.address], "--acl-user", missing)
            context.console.warn(f"*** WARNING: {node.address} lacks the users {', '.join(missing)}. To copy them:")
            context.console.complain(f"      {context.console.suggestion(command)}")


def _if_told(read: Callable[[Link], dict[str, str]], node: ClusterNode) -> dict[str, str]:
    try:
        return read(node.link)
    except NodeError:
        return {}
