"""Checks replica elections in ordinary (asynchronously replicated) shards.

- An epoch is synced to disk before it is sent. On a failing disk, this still holds for votes and vote requests.
- Each election starts a new epoch.
- A master votes once per epoch, only in the request's epoch, and only if no requested slot has a newer owner. Except in
  a manual failover, it must consider the candidate's master failed.
- The winner has a majority of votes for its master's slots, and claims them under the new epoch. Unless the failover is
  forced, it has the shard's data, or is an empty cache with a validity factor of 0.
- Except in a manual failover, the winner was not disconnected for longer than the replica validity factor allows.
  That limit does not apply after a cluster-wide shutdown, as long as the winner has missed no write.
"""

from __future__ import annotations

import re
import struct
from collections import defaultdict
from typing import Final

from cluster.gossip.effects import Log
from cluster.gossip.nodes import Link
from cluster.gossip.nodes import Node as Peer
from cluster.gossip.wire.codec import decode
from cluster.gossip.wire.messages import Header, Message, MessageFlags, MessageType
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.items import Item
from cluster.simulation.machines.node import NODES_CONF, Node

_CURRENT_EPOCH: Final = struct.Struct(">16xQ")
"""The field in the header of any packet. To decode all packets would take a tenth of the time."""
_ELECTION: Final = re.compile(r"Starting a failover election for epoch (\d+)")
_VOTE: Final = re.compile(r"Failover auth granted to (\w+) .*for epoch (\d+)")
_LINK_LOST: Final = "Connection with master lost"
_MANUAL_FAILOVERS: Final = ("Manual failover user request accepted", "Forced failover user request accepted")


def _on_disk(node: Node, variable: str) -> int:
    """Return the value of ``currentEpoch`` or ``lastVoteEpoch`` that is sure to survive a power failure."""
    found = re.search(rf" {variable} (\d+)", node.synced_nodes_conf())
    return int(found[1]) if found else 0


def _slots_of(request: Header) -> int:
    return int.from_bytes(request.slots, "little")


def _is_manual(request: Header) -> bool:
    return MessageFlags.FORCEACK in request.mflags


class Elections(Rule):
    def _init_state(self) -> None:
        self.voters: dict[tuple[Node, int], set[Node]] = defaultdict(set)
        """The masters that have voted for each candidate in an epoch."""
        self._requests: dict[tuple[str, int], Header] = {}
        """The request for votes of each id in an epoch."""
        self._votes: dict[Node, set[tuple[str, int]]] = defaultdict(set)
        """The ids and epochs of each machine's votes, since it has had its present nodes.conf."""
        self._sent_epochs: dict[Node, int] = {}
        self._current_ms: dict[Node, int] = defaultdict(int)
        """The last time at which each server was a master, or had the link to its master."""
        self._written_ms: dict[object, int] = {}
        """The time at which a client sent the latest acknowledged write of each shard."""
        self._is_vouched_for: dict[Node, bool] = {}
        """Whether each candidate relied on a cluster-wide shutdown in its latest election. A promotion erases that."""

    def before_start(self, node: Node) -> None:
        if NODES_CONF in node.disk.edited:
            self._votes.pop(node, None)

    def started(self, node: Node) -> None:
        """Check each vote as it is cast. Its line is logged only after all messages that were held with the request."""
        if not node.in_cluster:
            return
        ctx, process = node.engine.context, node.process
        handle = ctx.handlers[MessageType.FAILOVER_AUTH_REQUEST]

        def on_request(link: Link, sender: Peer | None, message: Message) -> None:
            earlier = len(ctx.local_effects)
            handle(link, sender, message)
            for effect in ctx.local_effects[earlier:]:
                if process.is_alive and isinstance(effect, Log) and (found := _VOTE.match(effect.text)):
                    node.scheduler.guarded(self._check_voter, node, found[1], int(found[2]))

        ctx.handlers[MessageType.FAILOVER_AUTH_REQUEST] = on_request

    def after_iteration(self, node: Node) -> None:
        if node.is_master or node.replication.state.link_up:
            self._current_ms[node] = self.world.now_ms

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        shard = self.world.checker.roles[node].shard
        self._written_ms[shard] = max(sent_ms, self._written_ms.get(shard, 0))

    def on_log(self, node: Node, text: str) -> None:
        if text.startswith(_LINK_LOST):
            # A suspended replica may read the master's last data and lose the link in its first iteration afterwards.
            self._current_ms[node] = self.world.now_ms
        elif text.startswith(_MANUAL_FAILOVERS):
            self._check_manual_failover(node)
        elif found := _ELECTION.match(text):
            self._check_candidate(node, int(found[1]))
        elif text.startswith("Failover election won"):
            self._check_winner(node, node.state.election.epoch)

    # -- packets ----------------------------------------------------------------------------------------

    def on_packet(self, sender: Node, receiver: Node, kind: int, packet: bytes) -> None:
        (epoch,) = _CURRENT_EPOCH.unpack_from(packet)
        if kind == MessageType.FAILOVER_AUTH_REQUEST:
            self._check_synced(sender, "currentEpoch", epoch)
            request = decode(packet)
            assert isinstance(request, Message)
            self._requests[request.header.sender, epoch] = request.header
        elif kind == MessageType.FAILOVER_AUTH_ACK:
            self._check_synced(sender, "lastVoteEpoch", epoch)
            if (sender.node_id, epoch) in self._votes[sender]:
                self.world.fail(f"{sender} votes twice in epoch {epoch}")
            self._votes[sender].add((sender.node_id, epoch))
            self.voters[receiver, epoch].add(sender)
        elif epoch != self._sent_epochs.get(sender):
            self._sent_epochs[sender] = epoch
            if not sender.has_bad_disk and sender.bad_disk_ms < sender.started_ms:
                self._check_synced(sender, "currentEpoch", epoch)

    def _check_synced(self, node: Node, variable: str, epoch: int) -> None:
        if epoch > (synced := _on_disk(node, variable)):
            self.world.fail(f"{node} sends the epoch {epoch}, and has {variable} {synced} on its disk")

    # -- decisions, which the log shows before they are saved -------------------------------------------

    def _check_manual_failover(self, node: Node) -> None:
        master = node.state.myself.master
        has_working_master = master is not None and not master.is_fail
        if has_working_master and self.world.checker.roles[node].lacks_data and not node.is_durable:
            self.world.fail(f"{node} accepts the command to replace its master, but lacks the data of its shard")

    def _check_candidate(self, node: Node, epoch: int) -> None:
        self._is_vouched_for[node] = node.state.restart.is_confirmed_by_quorum
        if epoch <= (synced := _on_disk(node, "currentEpoch")):
            self.world.fail(f"{node} asks for votes in epoch {epoch}, and has currentEpoch {synced} on its disk")
        if (master := node.state.myself.master) is not None and not node.state.manual.end_ms:
            self.world.checker.failover_cause.check_candidate(node, master.node_id)

    def _check_voter(self, voter: Node, candidate_id: str, epoch: int) -> None:
        fail, state = self.world.fail, voter.state
        if epoch <= (synced := _on_disk(voter, "lastVoteEpoch")):
            fail(f"{voter} votes in epoch {epoch}, and has lastVoteEpoch {synced} on its disk")
        request = self._requests.get((candidate_id, epoch))
        if request is None:
            self.world.fail(f"{voter} votes for {candidate_id} in epoch {epoch}, without a request for that")
        master = state.nodes[candidate_id].master
        if master is not None and not master.is_fail and not _is_manual(request):
            fail(f"{voter} votes for {candidate_id}, but does not consider its master failed")
        for owner in state.nodes.values():
            if owner.config_epoch > request.config_epoch and owner.slot_bits & _slots_of(request) & ~state.not_claimed:
                fail(f"{voter} votes for {candidate_id}, which claims slots of the newer owner {owner.node_id}")

    def _check_winner(self, node: Node, epoch: int) -> None:
        fail, myself, request = self.world.fail, node.state.myself, self._requests[node.node_id, epoch]
        if (votes := len(self.voters[node, epoch])) < node.state.quorum:
            fail(f"{node} is elected in epoch {epoch} with {votes} votes")
        if myself.config_epoch < epoch:
            fail(f"{node} is elected in epoch {epoch}, and claims its slots under {myself.config_epoch}")
        if myself.slot_count and _slots_of(request) and not myself.slot_bits & _slots_of(request):
            fail(f"{node} replaces a master with the votes to replace another one")
        if not _is_manual(request):
            self.world.checker.failover_cause.check_winner(node)
            self.world.checker.fast_failovers.check_winner(node)
            if node.saves_nothing and not node.key_count and not node.settings.cluster_replica_validity_factor:
                return
            if self.world.checker.roles[node].lacks_data:
                fail(f"{node} is elected without the data of its shard")
            self._check_age(node)

    def _check_age(self, winner: Node) -> None:
        """Fail if the winner's data is too old. The failure itself takes a node timeout, which does not count."""
        current_ms = self._current_ms[winner]
        has_missed_write = self._written_ms.get(self.world.checker.roles[winner].shard, 0) > current_ms
        if self._is_vouched_for[winner] and not has_missed_write:
            return
        settings, age_ms = winner.settings, self.world.now_ms - max(current_ms, winner.started_ms)
        factor = settings.cluster_replica_validity_factor
        if factor and age_ms > (factor + 1) * settings.cluster_node_timeout + 1000 * settings.repl_ping_replica_period:
            self.world.fail(f"{winner} is elected, although it lost its master {age_ms} ms ago")
