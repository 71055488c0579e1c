"""Reads the owners of migrated slots back from the nodes, which decides whether a command has succeeded."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from itertools import chain
from typing import Final, TypeAlias

from cluster.admin.cli_context import Context
from cluster.admin.errors import NodeError, Refused
from cluster.admin.nodes.node_table import slots_text
from cluster.admin.nodes.view import ClusterNode, read_nodes
from cluster.admin.slots.atomic_migration import Shard
from cluster.base.shell_commands import cli_command

_AGREEMENT_MS: Final = 30_000
_POLL_MS: Final = 20

Arrivals: TypeAlias = Mapping[Shard, Set[int]]
"""The slots that each shard has received."""


def wait_for_agreement(context: Context, nodes: Iterable[ClusterNode], arrivals: Arrivals) -> None:
    """Wait until the nodes report the new owners, and warn of those that do not."""
    waiting = list(nodes) if arrivals else []

    def names_other_owner(node: ClusterNode) -> bool:
        try:
            return bool(_missing(node, arrivals))
        except NodeError:
            return False  # Gossip tells it when it is back.

    def all_agree() -> bool:
        waiting[:] = filter(names_other_owner, context.console.track("Asking the nodes", waiting))
        return not waiting

    if not context.wait_until(all_agree, _AGREEMENT_MS, _POLL_MS):
        names = ", ".join(str(node.address) for node in waiting)
        context.console.complain(f"*** {names} did not hear of the slots' new owner in time.")


def require_arrival(target: Shard, slots: Set[int], others: Iterable[ClusterNode]) -> None:
    """Raise Refused unless the shard has the slots, according to its master or else the first node that answers."""
    address = target.master.address
    for node in chain([target.master], target.members, others):
        try:
            missing = _missing(node, {target: slots})
        except NodeError:
            continue
        if not missing:
            return
        raise Refused(
            f"[ERR] The shard of {address} does not have the slots {slots_text(missing)}.",
            hint=f"Another command or a failover may have moved them. See: {cli_command('check', node.address)}",
        )
    raise Refused(f"[ERR] No node answers, so it is unknown whether {address} has the slots.")


def _missing(node: ClusterNode, arrivals: Arrivals) -> set[int]:
    """Return the slots for which a node does not name the new shard."""
    ids = {member.node_id for shard in arrivals for member in shard.members}
    owned = {row.node_id: row.slots for row in read_nodes(node.link, only=ids) if row.node_id in ids}
    missing: set[int] = set()
    for shard, slots in arrivals.items():
        missing |= set(slots).difference(*(owned.get(member.node_id, ()) for member in shard.members))
    return missing
