"""A node's Raft state in its durable shard, and the transitions that several modules share.

The term, the vote and the shard configuration are saved in nodes.conf before a vote or an acknowledgement depends on
them. While ``has_data`` is true, the data set has every write up to ``position``, and perhaps later ones. A node that
drops its data for a full sync keeps the position, so it still votes but cannot be elected. A replica accepts data only
from the replication history that an elected master has named.

Times are monotonic milliseconds.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.extensions.durability.records import (
    NO_POSITION,
    FenceReason,
    LogIntegrity,
    MessageKind,
    Position,
    ShardConfig,
    ShardMessage,
    encode_shard_message,
    format_shard_config,
    parse_number,
    parse_shard_config,
)
from cluster.gossip import outgoing
from cluster.gossip.effects import FinishIteration, LogLevel
from cluster.gossip.engine_context import SAVE_FSYNC, Context
from cluster.gossip.nodes import Link, Node
from cluster.gossip.state import Todo
from cluster.gossip.wire.messages import MessageType, Module
from cluster.store.replication.manager import Replication

MODULE_ID: Final = int.from_bytes(b"Hashslot")
"""Shard messages travel as module messages with this id. Redis ignores those of modules that it does not have."""
LEASE_MS: Final = 250
"""A master answers reads by itself for this long after it has sent a log marker that a majority has acknowledged."""
PROMISE_MS: Final = 300
"""A member gives no vote for this long after an acknowledgement. The excess over the lease covers unequal clocks."""
_NO_DATA_SET: Final = -1


class Shard:
    """The knowledge that one node has of its durable shard."""

    def __init__(self, ctx: Context, replication: Replication) -> None:
        self.ctx = ctx
        self.replication = replication
        self.shard_config = ShardConfig()
        self.members_since: Position = NO_POSITION
        """All shard configurations from this position on have the present members."""
        self.new_mode = ""
        """The value that the node has yet to give to ``durable-writes``, or nothing."""
        self.is_active = False
        """True while this node is in the shard of ``shard_config``, and that shard is durable."""
        self.fence_reason: FenceReason | None = None
        """Why this active node is fenced, if it is (lineage.py)."""
        self.term = 0
        self.is_new = False
        """True on a master that invites its replicas into a new shard.

        Nothing is committed, so it can still back out.
        """
        self.awaits_save = False
        """True on the master of a new shard until nodes.conf has its members. See shard_configs.py."""
        self.voted_for = ""
        self.storage = LogIntegrity.LOST
        """The log integrity that this node will have after a restart (storage.py)."""
        self.shutdown_record = ""
        """After a shutdown: the position of the files (files.py)."""
        self.returned_ms = 0
        """The time of a start after a cluster-wide shutdown, until the shard has a master again; otherwise 0."""
        self.position: Position = NO_POSITION
        self.stored_position: Position = NO_POSITION
        """The last position that the files are known to have. This node has acknowledged no later one."""
        self.integrity = LogIntegrity.LOST
        self.data_set = _NO_DATA_SET
        """The number of the data set that ``position`` describes (ReplicationState.data_set_number)."""
        self.is_confirmed_by_master = False
        """True if a master has confirmed that data set since this process began."""
        self.leads = False
        """True on the elected master of ``term``."""
        self.is_halted = False
        """True after a violated invariant, until the process ends. See invariants.py."""
        self.is_stepping_down = False
        """True on a master that asks for a successor (step_down.py)."""
        self.yields_to_successors = False
        """True if the reason is its disk.

        It only answers greetings then, because a log marker delays the members' votes.
        """
        self.step_down_ms = self.successors_since_ms = 0
        self.heard_ms = 0
        """The last sign of life of the master of ``term``; 0: no such master is known."""
        self.term_began_ms = 0
        self.promised_until_ms = ctx.now_ms + PROMISE_MS  # The previous process may have made a promise.

    @property
    def my_id(self) -> str:
        return self.ctx.state.myself.node_id

    @property
    def wanted_mode(self) -> str:
        return self.new_mode or self.ctx.settings.durable_writes

    def want_mode(self, mode: str) -> None:
        """Ask the node to set ``durable-writes``. The engine counts on the new value at once."""
        self.new_mode = "" if mode == self.ctx.settings.durable_writes else mode
        if self.new_mode:
            self.ctx.emit(FinishIteration())

    @property
    def has_ended(self) -> bool:
        """True if the shard of ``shard_config`` has ended.

        While this node is active, the mode ``no`` is only proposed.
        """
        return not self.is_active and self.shard_config.mode == "no" and bool(self.shard_config.shard_id)

    @property
    def is_bound(self) -> bool:
        """True if a committed write can depend on this node, so that it must not follow its master to another shard."""
        return self.is_active and self.shard_config.mode != "no" and self.my_id in self.shard_config.members

    @property
    def has_data(self) -> bool:
        return self.data_set == self.replication.state.data_set_number

    @property
    def is_loading(self) -> bool:
        transfer = self.replication.state.transfer
        return transfer is not None and transfer.is_received

    def is_enough(self, integrities: list[LogIntegrity]) -> bool:
        """Return whether votes with these levels of log integrity elect this node (see election.py)."""
        shard_config = self.shard_config
        least = LogIntegrity.WRITTEN if len(integrities) == len(shard_config.members) else LogIntegrity.INTACT
        witnesses = sum(integrity >= least for integrity in integrities)
        # Writes from before a change of members can be on fewer of the present members than a majority.
        needed = (
            len(shard_config.members) - shard_config.quorum + 1
            if self.position >= self.members_since
            else shard_config.quorum
        )
        return len(integrities) >= shard_config.quorum and witnesses >= needed

    def confirm_data(self) -> None:
        """Record that the present data set has all that this node has ever acknowledged, or that a majority needs."""
        self.data_set = self.replication.state.data_set_number
        self.integrity = LogIntegrity.INTACT
        if not self.is_confirmed_by_master and not self.leads:
            self.ctx.todo(Todo.ANNOUNCE)  # With this node's offset, other shards list it in CLUSTER SLOTS.
        self.is_confirmed_by_master = True

    def distrust_data(self) -> None:
        """Record that the present data set lacks a write. A winner whose last commands fail does not lead."""
        self.data_set = _NO_DATA_SET
        self.leads = False

    def enter_term(self, term: int) -> None:
        """Go on to ``term`` if it is later. A master of an earlier term gets no further acknowledgement."""
        if term <= self.term:
            return
        if self.leads:
            self.log(f"term {term} has begun, and I am not its master.")
        self.term, self.voted_for = term, ""
        self.leads = False
        self.heard_ms = 0
        self.term_began_ms = self.ctx.now_ms
        self.save()

    def adopt(self, shard_config: ShardConfig) -> None:
        """Adopt a shard configuration of this shard if it is later than the known one."""
        if shard_config.position <= self.shard_config.position:
            return
        if shard_config.mode != self.shard_config.mode:
            self.want_mode(shard_config.mode)
        if not self.leads or set(shard_config.members) != set(self.shard_config.members):
            self.members_since = shard_config.position  # Only a master knows that it has missed no shard configuration.
        self.shard_config = shard_config
        self.is_new = self.is_new and shard_config.members == (self.my_id,)
        self.enter_term(shard_config.position[0])
        self.save()

    def join(self, shard_config: ShardConfig) -> None:
        """Enter the shard of ``shard_config`` without a position.

        A node that returns to its shard keeps term and vote.
        """
        self._forget_data()
        # Outside the shard, the data set may have changed without a write.
        self.replication.state.resume_points.forget()
        if shard_config.shard_id != self.shard_config.shard_id:
            self.shard_config, self.term, self.voted_for = ShardConfig(), 0, ""
        if not self.is_active:
            self.storage = LogIntegrity.LOST  # The append-only file may have been off since.
        self.is_active = True
        self.replication.state.required_replid = ""
        self.adopt(shard_config)
        self.save()

    def leave(self) -> None:
        """Leave the durable shard and return to asynchronous replication."""
        self.log("this node no longer takes part in the shard.")
        self._forget_data()
        self.is_active = False
        self.replication.state.required_replid = None
        self.ctx.todo(Todo.ANNOUNCE)  # The other masters may vote for this shard's replicas again.
        self.save()

    def end(self) -> None:
        """Leave a shard that has ended, and tell its other nodes. The record keeps the end."""
        self.leave()
        self.notify(self.followers(), MessageKind.OUTDATED)

    def back_out(self) -> None:
        """End a new shard without asking its replicas. It has committed nothing."""
        self.shard_config = self.shard_config._replace(mode="no", position=(self.term + 1, 0))
        self.end()

    def _forget_data(self) -> None:
        self.position, self.integrity, self.data_set = NO_POSITION, LogIntegrity.LOST, _NO_DATA_SET
        self.stored_position = NO_POSITION
        self.leads = self.is_confirmed_by_master = self.is_new = self.awaits_save = False
        self.fence_reason = None

    # -- nodes.conf -----------------------------------------------------------------------------------

    def save(self) -> None:
        """Let the next ``before_sleep`` of the cluster engine save this state, before it sends any message."""
        state = self.ctx.state
        state.durable_members = self.shard_config.members if self.is_active else ()
        if self.fence_reason:
            state.durable_members = (self.my_id,)  # So CLUSTER REPLICATE with any master takes this node out.
        numbers = f"{int(self.fence_reason or self.is_active + self.is_new)};{self.term};{int(self.storage)}"
        state.durable_record = (
            f"{numbers};{self.voted_for};{self.shutdown_record};{format_shard_config(self.shard_config)}"
        )
        # With an odd number of members, `is_enough` does not depend on this position.
        if len(self.shard_config.members) % 2 == 0 and self.members_since < self.shard_config.position:
            state.durable_record += f";{self.members_since[0]};{self.members_since[1]}"
        self.ctx.todo(SAVE_FSYNC)

    def load(self, record: str) -> None:
        """Read what :meth:`save` has written. Raises ValueError."""
        is_active, term, storage, self.voted_for, self.shutdown_record, shard_config, *since = record.split(";")
        self.is_active, self.is_new = parse_number(is_active) > 0, is_active == "2"
        self.fence_reason = FenceReason(int(is_active)) if int(is_active) > 2 else None
        self.term, self.storage = parse_number(term), LogIntegrity(parse_number(storage))
        self.shard_config = parse_shard_config(shard_config)
        since_term, since_index = map(parse_number, since) if since else self.shard_config.position
        self.members_since = (since_term, since_index)
        if self.is_active:
            self.replication.state.required_replid = ""
            self.save()
        else:
            # The previous process can leave the shard between its final save and its exit. The record blocks all
            # acknowledgements, and only an active member consumes it (files.py), so it would block the next shard.
            self.shutdown_record = ""
        if self.is_active or self.has_ended:
            self.want_mode(self.shard_config.mode)

    # -- other nodes ----------------------------------------------------------------------------------

    def peers(self) -> list[Node]:
        """Return the other members, as far as the cluster knows them."""
        nodes = [self.ctx.state.find(node_id) for node_id in self.shard_config.members]
        return [node for node in nodes if node is not None and not node.is_myself]

    def followers(self) -> list[Node]:
        """Return the nodes that must know this master: the members, and its other replicas."""
        return list(dict.fromkeys([*self.peers(), *self.ctx.state.myself.replicas]))

    def unjoined_replicas(self) -> list[Node]:
        """Return the replicas that have yet to join a new shard whose master has restarted without its data.

        Suppose that A enables durable writes, and crashes before B gets its LEADER. As an ordinary replica, B could not
        take over, and would resync from the empty A after a takeover there. So A invites B again, with a PreVote, and
        refuses TAKEOVER until B has joined.
        """
        if not self.is_new or self.has_data:
            return []
        return [node for node in self.ctx.state.myself.replicas if not node.rules.is_durable]

    def notify(
        self,
        nodes: Iterable[Node],
        kind: MessageKind,
        *,
        is_manual: bool = False,
        has_consent: bool = False,
        has_data: bool = False,
    ) -> None:
        """Send a message with this node's state. Each keyword belongs to one kind; see ShardMessage."""
        is_restarted = kind is MessageKind.LEADER and self.replication.feed.begins_with_own_history()
        flag, replid = is_manual or has_consent or has_data or is_restarted, self.replication.state.replid
        self.send(nodes, ShardMessage(kind, self.term, self.shard_config, self.position, self.integrity, flag, replid))

    def send(self, nodes: Iterable[Node], message: ShardMessage) -> None:
        """Send a message to those of ``nodes`` to which a connection exists.

        Shard messages are repeated, so none is queued.
        """
        self._send([node.link for node in nodes if node.link is not None and node.link.peer_ip], message)

    def reply(self, link: Link, message: ShardMessage) -> None:
        """Send a message over the connection that has brought another one. That reaches an unknown node too."""
        self._send([link], message)

    def _send(self, links: list[Link], message: ShardMessage) -> None:
        if links and not self.is_halted and not self.awaits_save:
            header = outgoing.build_header(self.ctx, MessageType.MODULE)
            outgoing.send(self.ctx, links, header, Module(MODULE_ID, 0, encode_shard_message(message)))

    def log(self, text: str) -> None:
        self.ctx.log(LogLevel.WARNING, f"Durable shard: {text}")
