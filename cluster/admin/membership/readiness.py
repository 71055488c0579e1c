"""The wait with which ``create``, ``add-node`` and ``replicate`` end: each new replica must be able to take over.

A replica that has not finished its first sync starts no election, and a master gives no vote to a node that it still
lists as a master. Without this wait, a master that died right after ``create`` would leave its shard down for good.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.admin.amounts import listed
from cluster.admin.cli_context import Context
from cluster.admin.connection import read_info
from cluster.admin.errors import Aborted, Refused
from cluster.admin.membership.read_back import require_master
from cluster.admin.nodes.failing_replicas import failure_of
from cluster.admin.nodes.replica_links import FIRST_SYNC_MS, is_connected, is_waiting_for_snapshot
from cluster.admin.nodes.view import ClusterNode, read_nodes
from cluster.base.shell_commands import cli_command

_SYNC_TIMEOUT_MS: Final = 3600 * 1000
_ROLE_TIMEOUT_MS: Final = 60_000
"""Redis announces a new role only with its pings, of which each node gets one in half the node timeout."""
_FIRST_ACK_MS: Final = 2000
"""A master holds its writes back until the replica's first ACK. After this time, the one that waits is another."""
_POLL_MS: Final = 100
"""One period of the nodes' cron, so that a replica migration which is already due happens before the last look."""

Pair = tuple[ClusterNode, ClusterNode]
"""A replica and its master."""


def wait_until_ready(context: Context, pairs: Sequence[Pair], voters: Sequence[ClusterNode]) -> None:
    """Wait until the replicas are in sync, and the ``voters`` know their roles. Raises Refused."""
    if not pairs:
        return
    progress = f"To follow the progress: {cli_command('status', pairs[0][0].address)}"
    try:
        if syncing := _wait_for_sync(context, pairs):
            raise Refused(f"[ERR] The first sync of {_names(syncing)} has not finished within an hour.", progress)
        _wait_for_voters(context, pairs, voters)
    except KeyboardInterrupt:
        raise Aborted("*** Interrupted. The nodes continue to sync, and cannot take over yet.", progress) from None


def _wait_for_sync(context: Context, pairs: Sequence[Pair]) -> list[Pair]:
    """Wait while full syncs run, and return those that outlast the limit. Raises Refused for a stalled one."""
    syncing = dict.fromkeys(pairs, context.now_ms())  # With the last time at which the replica was connected.

    def are_synced() -> bool:
        for replica, master in list(syncing):
            info = read_info(replica.link, "replication")
            failure = failure_of(info)
            waited_ms = context.now_ms() - syncing[replica, master]
            if info.get("role") == "master":  # require_master explains that.
                del syncing[replica, master]
            elif info.get("master_link_status") == "up" and not failure:
                if waited_ms >= _FIRST_ACK_MS or not is_waiting_for_snapshot(replica, master):
                    del syncing[replica, master]
            elif not failure and is_connected(replica, master):
                syncing[replica, master] = context.now_ms()
            elif waited_ms >= FIRST_SYNC_MS:
                failure = failure or f"is a replica of {master.address} now, but gets no data from it"
                raise Refused(f"[ERR] {replica.address} {failure}.", hint="Its log says why.")
        return not syncing

    with context.console.progress("Syncing the replicas", len(pairs)) as bar:

        def show(waited_ms: int) -> None:
            bar.show(len(pairs) - len(syncing), f"{waited_ms // 1000} s")

        context.wait_until(are_synced, _SYNC_TIMEOUT_MS, _POLL_MS, show)
    return list(syncing)


def _wait_for_voters(context: Context, pairs: Sequence[Pair], voters: Sequence[ClusterNode]) -> None:
    unaware = list(voters)

    def knows(voter: ClusterNode) -> bool:
        rows = read_nodes(voter.link, only={node.node_id for pair in pairs for node in pair})
        shards = {row.node_id: row.master_id or row.node_id for row in rows}
        return all(
            replica.node_id in shards and shards[replica.node_id] == shards.get(master.node_id)
            for replica, master in pairs
        )

    def all_know() -> bool:
        unaware[:] = [voter for voter in unaware if not knows(voter)]
        for replica, master in pairs:
            require_master(replica, master)
        return not unaware

    if not context.wait_until(all_know, _ROLE_TIMEOUT_MS, _POLL_MS):
        raise Refused(
            f"[ERR] The new role of {_names(pairs)} is unknown to {listed(node.address for node in unaware)}, "
            "whose vote a failover may need.",
            hint=f"For the cause and its remedy: {cli_command('doctor', pairs[0][0].address)}",
        )


def _names(pairs: Sequence[Pair]) -> str:
    return listed(replica.address for replica, _master in pairs)
