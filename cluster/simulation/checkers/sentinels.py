"""Checks Sentinel leader elections, using the Sentinels' logs and files and the votes on the network.

- A Sentinel votes once per epoch, a leader has a majority, and no epoch has two leaders. The exception is a vote that
  never reached the disk and was forgotten in a restart.
- Unless the disk fails, a vote is persisted before it is sent or counted, and a new master's epoch before it is
  announced.
- An elected leader chooses a replica without the master's data only after it has waited for ``failover-timeout``.
- A Sentinel enters TILT only after its process was suspended.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final

import attrs

from cluster.sentinel.election import LISTENING_MS
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node
from cluster.simulation.machines.sentinel import Sentinel
from cluster.simulation.system.network import Endpoint

_VOTE: Final = re.compile(rb"\*3\r\n:[01]\r\n\$40\r\n(\w{40})\r\n:(\d+)\r\n")
"""The answer to SENTINEL IS-MASTER-DOWN-BY-ADDR with a candidate and an epoch."""


@attrs.define
class Voter:
    """The record of one Sentinel. It outlasts restarts."""

    votes: dict[int, str] = attrs.field(factory=dict)
    """The candidate for which it has voted in each epoch."""
    forgotten: set[int] = attrs.field(factory=set)
    """The epochs of votes that were not on disk when a process ended."""
    listens_until_ms: int = 0
    """Until then, a process that could not save at its start must not repeat a forgotten vote."""
    has_failed_to_save: bool = False
    is_manual_failover: bool = False
    """True from an operator's SENTINEL FAILOVER, which needs no votes, until the end of that failover."""


class SentinelElections(Rule):
    def _init_state(self) -> None:
        self.leaders: dict[int, Sentinel] = {}
        """The elected Sentinel of each epoch."""
        self._voters: dict[Sentinel, Voter] = defaultdict(Voter)

    def before_start(self, node: Node) -> None:
        """Note which votes a new process cannot know."""
        if isinstance(node, Sentinel):
            voter, saved = self._voters[node], node.saved_epoch("leader-epoch", is_synced=False)
            voter.forgotten.update(epoch for epoch in voter.votes if epoch > saved)
            voter.listens_until_ms = self.world.now_ms + LISTENING_MS if node.disk.is_failing else 0
            voter.is_manual_failover = False

    def on_data(self, end: Endpoint, data: bytes) -> None:
        if isinstance(end.host, Sentinel) and not end.is_outbound:
            for leader, epoch in _VOTE.findall(data):
                self._check_vote(end.host, leader.decode(), int(epoch))

    def on_sentinel_log(self, sentinel: Sentinel, text: str) -> None:
        voter = self._voters[sentinel]
        match text.split():
            case ["WARNING:", "Sentinel", "was", "not", "able", "to", "save", *_]:
                voter.has_failed_to_save = True
            case ["Sentinel", "new", "configuration", "saved", *_]:
                voter.has_failed_to_save = False
            case ["Executing", "user", "requested", "FAILOVER", *_]:
                voter.is_manual_failover = True
            case [event, *_] if event.startswith(("+switch-master", "-failover-abort")):
                voter.is_manual_failover = False
            case ["+vote-for-leader", leader, epoch]:
                self._check_vote(sentinel, leader, int(epoch))
            case ["+elected-leader", *_] if not voter.is_manual_failover:
                self._check_leader(sentinel)
            case ["+selected-slave", _, _, ip, *_] if not voter.is_manual_failover:
                self._check_choice(sentinel, ip)
            case ["+promoted-slave", *_]:
                self._check_saved(sentinel, "config-epoch", sentinel.watched.config_epoch)
            case ["+tilt", *_] if sentinel.resumed_ms < sentinel.started_ms:
                self.world.fail(f"{sentinel} is in TILT, although its process was never stopped")

    def _check_saved(self, sentinel: Sentinel, directive: str, epoch: int) -> None:
        if not self._voters[sentinel].has_failed_to_save and sentinel.saved_epoch(directive) < epoch:
            self.world.fail(f"{sentinel} acts in epoch {epoch}, and its {directive} on disk is older")

    def _check_vote(self, sentinel: Sentinel, leader: str, epoch: int) -> None:
        voter = self._voters[sentinel]
        may_vote_again = epoch in voter.forgotten and self.world.now_ms >= voter.listens_until_ms
        if voter.votes.get(epoch, leader) != leader and not may_vote_again:
            self.world.fail(f"{sentinel} has voted for {voter.votes[epoch]} and {leader} in epoch {epoch}")
        voter.votes[epoch] = leader
        self._check_saved(sentinel, "leader-epoch", epoch)

    def _check_leader(self, sentinel: Sentinel) -> None:
        epoch, voters = sentinel.watched.failover_epoch, self._voters.values()
        votes = sum(voter.votes.get(epoch) == sentinel.run_id for voter in voters)
        if votes <= len(self.world.sentinels) // 2:
            self.world.fail(f"{sentinel} leads in epoch {epoch} with {votes} votes")
        is_second = self.leaders.setdefault(epoch, sentinel) is not sentinel
        if is_second and not any(epoch in voter.forgotten for voter in voters):
            self.world.fail(f"epoch {epoch} has two leaders")

    def _check_choice(self, sentinel: Sentinel, ip: str) -> None:
        replica, watched = self.world.node_at(ip), sentinel.watched
        assert replica is not None
        has_waited = sentinel.now_ms - (watched.s_down_since_ms or 0) >= watched.failover_timeout_ms
        # The Sentinel knows the replica from its last INFO, which can be of an earlier process.
        is_known = replica.is_ready and any(each.run_id == replica.server.run_id for each in watched.replicas.values())
        role = self.world.checker.roles[replica]
        is_incomplete = role.data_shard is None and (role.data_sets or not replica.key_count)
        if is_known and is_incomplete and not (has_waited or replica.saves_nothing):
            self.world.fail(f"{sentinel} chooses {replica}, which lacks the master's data")
