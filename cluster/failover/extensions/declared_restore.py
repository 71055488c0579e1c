"""Makes a node the master of its shard if it starts with a declared restore (docs/how-it-works/master-restart.md).

Suppose that replica B has replaced master A, and that an operator then puts a backup into A's directory. A cannot tell
whether the operator knows of B's writes since its promotion, so A normally syncs from B and keeps the backup in a file.
If the restore is declared and has keys of this shard, A does not replicate. It requests
votes, as after CLUSTER FAILOVER FORCE, and the other nodes of the shard then resync from it.
"""

from __future__ import annotations

from typing import Final

from cluster.failover import election, manual
from cluster.gossip.effects import LogLevel, StartReplication
from cluster.gossip.engine_context import SAVE_UPDATE_FSYNC, Context
from cluster.gossip.extensions.causes import Cause
from cluster.gossip.failure_detection import health
from cluster.gossip.nodes import ClusterHealth, Node
from cluster.gossip.state import Backup, Todo

RETRY_MS: Final = 500
"""The minimum time between two elections.

A random time up to twice as much is added, because masters can be restored together.
"""


class DeclaredRestore:
    """The declared restore of one start, until it has won or lost."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._next_election_ms = 0
        ctx.hooks.on_config.append(lambda _sender, _header: self._advance())
        ctx.hooks.on_tick.append(self._advance)

    def begin(self) -> None:
        """Note that the loaded files were declared as a restore. They count only if they have keys of this shard."""
        state, myself = self._ctx.state, self._ctx.state.myself
        master = myself.master or myself
        if not state.has_foreign_data and any(map(master.owns, self._ctx.local_node.populated_slots())):
            state.restart.backup = Backup.SURE if myself.is_replica else Backup.POSSIBLE

    def _advance(self) -> None:
        state, master = self._ctx.state, self._ctx.state.myself.master
        if state.restart.backup is Backup.NONE:
            return
        if master is None:
            if state.restart.backup is Backup.SURE or state.health is ClusterHealth.OK:
                self._end()
        elif state.has_foreign_data or not (state.rules.can_lose_data and master.rules.can_lose_data):
            self._give_up(master)
        elif master.repl_offset_ms or master.is_fail:
            state.restart.backup = Backup.SURE
            self._request_votes(master)

    def _request_votes(self, master: Node) -> None:
        ctx = self._ctx
        if ctx.now_ms < self._next_election_ms or not health.has_heard_majority(ctx):
            return
        if not self._next_election_ms:
            ctx.log(
                LogLevel.WARNING,
                f"My data files were restored. Taking the role back from {master.node_id}: "
                "the other nodes of this shard will replace their data with mine.",
            )
        self._next_election_ms = ctx.now_ms + RETRY_MS + ctx.rng.randrange(2 * RETRY_MS)
        election.force(ctx, Cause.RESTORE)
        ctx.todo(Todo.UPDATE_STATE)

    def _give_up(self, master: Node) -> None:
        ctx = self._ctx
        ctx.log(
            LogLevel.WARNING,
            f"My data files were restored, but the shard of {master.node_id} is durable, or "
            "they belong to another shard. I keep a safety snapshot if its data replaces them.",
        )
        self._end()
        manual.reset(ctx)
        ctx.emit(StartReplication(master.ip, master.port))

    def _end(self) -> None:
        self._ctx.state.restart.backup = Backup.NONE
        self._ctx.todo(SAVE_UPDATE_FSYNC | Todo.ANNOUNCE)
