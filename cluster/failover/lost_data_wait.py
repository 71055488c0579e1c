"""Makes a master that restarts without its data hand over to a replica that still has it.

In Redis such a master serves at once, and its replicas replicate the empty data set. Here it answers CLUSTERDOWN and
refuses PSYNC until it has heard its replicas. It asks a replica with keys, however old, to take over (as in
graceful_shutdown.py) and votes for it, so this also works in a cluster of one shard.

A master lacks data if it has loaded no key. In three cases it lacks data only if a replica has a greater offset: its
files show that clients deleted all keys (persistence/write_marker.py); it has no persistence and loaded a snapshot from
its time as a replica; or it is in a failback window (failback.py) and its snapshot may be older than the former
master's.

The master waits one node timeout for an unresponsive replica, but no longer than Redis's startup delay for one that was
already FAIL. A replica that returns before the first write still takes over. FLUSHALL and FLUSHDB end the wait.
"""

from __future__ import annotations

from typing import Final

from cluster.failover.failback import Files
from cluster.gossip import outgoing, persistence_levels
from cluster.gossip.effects import LogLevel, RefuseReplicas, SendFailoverCommand
from cluster.gossip.engine_context import Context
from cluster.gossip.failure_detection import health
from cluster.gossip.nodes import Condition, Node
from cluster.gossip.wire.messages import EMPTY, MessageType

HEARING_MS: Final = 500
"""The time for all replicas to report their offsets, before the best one that has done so gets the failover request."""
FOLLOW_MS: Final = 3000
"""The time for a former master of this shard to become a replica, after it has answered."""
RETRY_MS: Final = 1000
"""The minimum time between two failover requests.

A random time up to as much is added, because masters can start together.
"""


class LostDataWait:
    """The wait of a master for replicas that have more data."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._began_ms = 0
        """The time of the start; 0: this node does not lack data."""
        self._loaded_offset = 0
        self._has_log = False
        self._lacks_later_writes = False
        """True if the snapshot stands for a missing append-only file, and no operator has put it in place."""
        self._rivals: list[Node] = []
        """The replicas whose data may be newer than the snapshot. Empty if this master has no keys."""
        self._former_masters: list[Node] = []
        """The masters without slots in this shard. They can return with data, and become replicas."""
        self._failed: set[Node] = set()
        """The nodes that nodes.conf marks as FAIL."""
        self._is_trusted = False
        self._keyless: set[Node] = set()
        """The replicas that have answered a command with "no keys"."""
        self._tried: list[Node] = []
        self._next_request_ms = 0
        self._refusal = RefuseReplicas(everyone=False)
        ctx.hooks.on_tick.append(self.advance)
        ctx.hooks.on_config.append(lambda _sender, _header: self.advance())

    def begin(self, loaded: Files, rivals: list[Node]) -> None:
        """Start to wait if this master lacks data. ``rivals`` may have newer data than its snapshot."""
        ctx, myself = self._ctx, self._ctx.state.myself
        if loaded.has_writes and not loaded.was_emptied:
            return  # The append-only file has the data, even if no key of it is left.
        self._loaded_offset, self._has_log = ctx.local_node.replication_offset(), loaded.has_writes
        self._lacks_later_writes = loaded.lacks_later_writes and not loaded.is_copy
        self._began_ms = ctx.now_ms
        idle = [node for node in ctx.state.nodes.values() if node.is_master and not node.slot_count]
        self._former_masters = [node for node in idle if node.shard_id == myself.shard_id and node is not myself]
        self._failed = {node for node in ctx.state.nodes.values() if node.is_fail}
        # An empty master waits for all replicas. A snapshot without an offset cannot be compared with any.
        self._rivals = rivals if self._loaded_offset and not ctx.local_node.is_database_empty() else []
        self.advance()  # That ends the wait at once if this node has no reason for it.

    def trust(self) -> None:
        """Stop waiting for replicas that have not answered."""
        self._is_trusted = True
        self.advance()

    def note_answer(self, replica: Node, *, has_keys: bool | None) -> None:
        """Note the outcome of a SendFailoverCommand. ``has_keys`` is None if the replica refuses the commands."""
        ctx = self._ctx
        if has_keys is False or (has_keys is None and not replica.repl_offset):
            self._keyless.add(replica)
            self._next_request_ms = 0
            self.advance()
        elif has_keys is None and ctx.state.lacks_data:
            outgoing.broadcast_fail(ctx, ctx.state.myself)  # The replica then starts an election by itself.

    def advance(self) -> None:
        """Keep waiting, ask a replica to take over, or begin to serve."""
        if not self._began_ms:
            return
        ctx, myself = self._ctx, self._ctx.state.myself
        awaited = [node for node in myself.replicas if self._may_have_more(node)]
        awaited += [node for node in self._former_masters if self._may_follow(node)]
        if not self._is_needed() or self._has_own_data() or not ctx.state.rules.can_lose_data:
            awaited = []
        present = [node for node in awaited if not self._is_gone(node)]
        if ctx.state.lacks_data and awaited and not present:
            ctx.log(
                LogLevel.WARNING,
                f"This master has started without data that replica {awaited[0].node_id} may have. The replica does "
                "not answer, so this master begins to serve. After the first write, the replica will lose its data.",
            )
        self._refuse(RefuseReplicas(bool(present), frozenset((node.ip, node.port) for node in awaited)))
        if ctx.state.lacks_data != bool(present):
            ctx.state.lacks_data = bool(present)
            health.update_health(ctx)
        if not awaited:
            self._began_ms = 0
        heard = [node for node in present if node.repl_offset_ms and node.link is not None and node.is_replica]
        if heard and (len(heard) == len(present) or ctx.age_ms(self._began_ms) >= HEARING_MS):
            self._request_failover(heard)

    def _is_needed(self) -> bool:
        return self._ctx.state.myself.is_master and self._ctx.state.needs_master

    def _may_have_more(self, replica: Node) -> bool:
        """Return False if ``replica`` surely has nothing that this master lacks."""
        if self._rivals and replica not in self._rivals:
            return False
        if not replica.repl_offset_ms:
            return True
        # A replica that has loaded an append-only file reports 0. Its keys can be newer than an emptied snapshot, and
        # than one that stands for a missing append-only file.
        is_comparable = bool(replica.repl_offset or self._has_log or (self._rivals and not self._lacks_later_writes))
        if is_comparable and replica.repl_offset <= self._loaded_offset:
            return False
        if replica.persistence_level == persistence_levels.UNKNOWN:
            return replica not in self._keyless and not replica.has_no_data
        return Condition.HAS_KEYS in replica.condition

    def _may_follow(self, former: Node) -> bool:
        """Return whether a former master can still become a replica of this empty one."""
        ctx = self._ctx
        if self._rivals or not former.is_master or former.slot_count or former.node_id not in ctx.state.nodes:
            return False
        return not former.answered_link_created_ms or ctx.age_ms(former.answered_link_created_ms) < FOLLOW_MS

    def _is_gone(self, replica: Node) -> bool:
        if replica in self._failed and not replica.data_received_ms:
            return self._is_trusted or self._ctx.age_ms(self._began_ms) > health.WRITABLE_DELAY_MS
        since_ms = replica.data_received_ms or (0 if self._is_trusted else self._began_ms)
        return self._ctx.age_ms(since_ms) > self._ctx.node_timeout_ms

    def _has_own_data(self) -> bool:
        """Return whether this master has keys without rivals, or clients have changed the data since the start."""
        local_node = self._ctx.local_node
        if not self._rivals:
            return local_node.was_flushed() or not local_node.is_database_empty()
        return local_node.was_flushed() or local_node.replication_offset() > self._loaded_offset

    def _refuse(self, refusal: RefuseReplicas) -> None:
        if refusal != self._refusal:
            self._refusal = refusal
            self._ctx.emit(refusal)

    def _request_failover(self, replicas: list[Node]) -> None:
        """Ask the replica with the most data to take over. After two failed attempts, ask the next one."""
        ctx = self._ctx
        if ctx.now_ms < self._next_request_ms:
            return
        chosen = max(
            replicas, key=lambda node: (-(self._tried.count(node) // 2), not node.is_nofailover, node.repl_offset)
        )
        if health.has_heard_majority(ctx):
            if chosen not in self._tried:
                text = f"This master has started without its data. Replica {chosen.node_id} takes over if it has keys."
                ctx.log(LogLevel.WARNING, text)
            self._tried.append(chosen)
            self._next_request_ms = ctx.now_ms + RETRY_MS + ctx.rng.randrange(RETRY_MS)
            if chosen.persistence_level == persistence_levels.UNKNOWN:
                ctx.emit(SendFailoverCommand(chosen.node_id))
            else:
                outgoing.send(ctx, (chosen.link,), outgoing.build_header(ctx, MessageType.MFSTART), EMPTY)
