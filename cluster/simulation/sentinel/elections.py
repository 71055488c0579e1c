"""The judge of the Sentinels' elections. It reads their logs, their files, and the votes on the network.

Invariants  A vote is on disk before it leaves or counts, unless the disk fails. So is the epoch of a new master before
            the Sentinel announces it. A Sentinel gives one vote in an epoch, and no epoch has two leaders. The
            exception is a vote that was never on disk and was forgotten in a restart. A Sentinel enters TILT only after
            its process was stopped.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import TYPE_CHECKING, Final

import attrs

from cluster.sentinel.election import LISTENING_MS
from cluster.sentinel.state import Flag
from cluster.simulation.sentinel.machines import MASTER, SimulatedSentinel
from cluster.simulation.system.network import Endpoint
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.sentinel.world import SentinelWorld

_VOTE: Final = re.compile(rb"\*3\r\n:[01]\r\n\$40\r\n(\w{40})\r\n:(\d+)\r\n")
"""The answer to SENTINEL IS-MASTER-DOWN-BY-ADDR with a candidate and an epoch."""


@attrs.define
class _Voter:
    """The record of one Sentinel. It outlasts restarts."""

    votes: dict[int, str] = attrs.field(factory=dict)
    """The votes that have left for candidates, and its own, by epoch."""
    forgotten: set[int] = attrs.field(factory=set)
    """The epochs of votes that were not on disk when a process ended."""
    has_failed_to_save: bool = False
    """True if the last attempt to save has failed."""
    listens_until_ms: int = 0
    """Until then, a process that could not save at its start must not repeat a forgotten vote."""
    has_order: bool = False
    """True from an operator's SENTINEL FAILOVER, which needs no votes, until the Sentinel leads."""


class Elections:
    """The elections of one simulation."""

    def __init__(self, world: SentinelWorld) -> None:
        self._world = world
        self._voters: dict[SimulatedSentinel, _Voter] = defaultdict(_Voter)
        self.leaders: dict[int, str] = {}
        """The elected Sentinel of each epoch."""

    def started(self, sentinel: SimulatedSentinel) -> None:
        """Note which votes a new process cannot know."""
        voter, saved = self._voters[sentinel], _saved(sentinel, "leader-epoch", is_synced=False)
        voter.forgotten.update(epoch for epoch in voter.votes if epoch > saved)
        voter.listens_until_ms = sentinel.now_ms + LISTENING_MS if sentinel.disk.is_failing else 0
        voter.has_order = False

    def on_send(self, end: Endpoint, data: bytes) -> None:
        """Check the votes in data that leaves a machine."""
        if not end.is_outbound and isinstance(end.host, SimulatedSentinel):
            for leader, epoch in _VOTE.findall(data):
                self._check_vote(end.host, leader.decode(), int(epoch))

    def on_log(self, sentinel: SimulatedSentinel, text: str) -> None:
        """Check a line of a Sentinel's log."""
        voter, world = self._voters[sentinel], self._world
        match text.split():
            case ["WARNING:", "Sentinel", "was", "not", "able", "to", "save", *_]:
                voter.has_failed_to_save = True
            case ["Sentinel", "new", "configuration", "saved", *_]:
                voter.has_failed_to_save = False
            case ["Executing", "user", "requested", "FAILOVER", *_]:
                voter.has_order = True
            case ["+vote-for-leader", leader, epoch] if leader == sentinel.run_id:
                self._check_vote(sentinel, leader, int(epoch))
            case ["+elected-leader", *_] if not voter.has_order:
                self._check_election(sentinel)
            case ["+elected-leader" | "-failover-abort-not-elected", *_]:
                voter.has_order = False
            case ["+tilt", *_] if sentinel.resumed_ms < sentinel.started_ms:
                world.checker.fail(f"{sentinel} is in TILT, although its process was never stopped")
            case ["+promoted-slave", _, _, ip, *_]:
                self._check_saved(sentinel, "config-epoch", sentinel.master.config_epoch)
                self._note_promotion(sentinel, ip)

    def _note_promotion(self, sentinel: SimulatedSentinel, ip: str) -> None:
        """Make a server the rightful master, because the Sentinels send clients to it from now on.

        An order to become master that arrives after its failover was given up changes only a role.
        """
        world, master = self._world, sentinel.master
        if (promoted := world.server_at(ip)) is None:
            return
        if master.is_coordinated:
            promoted.ordered_failover_ms = world.now_ms
        elif master.flags & Flag.FORCE_FAILOVER:
            promoted.forced_failover_ms = world.now_ms
        # As in Redis, the choice can fall on a former master that no Sentinel has made a replica yet.
        world.history.seen(promoted).is_heir |= bool(promoted.writes())
        world.history.take_slots(promoted, range(SLOT_COUNT))

    def _check_saved(self, sentinel: SimulatedSentinel, directive: str, epoch: int) -> None:
        if not self._voters[sentinel].has_failed_to_save and _saved(sentinel, directive) < epoch:
            self._world.checker.fail(f"{sentinel} acts in epoch {epoch}, and its {directive} on disk is older")

    def _check_vote(self, sentinel: SimulatedSentinel, leader: str, epoch: int) -> None:
        voter = self._voters[sentinel]
        if voter.votes.setdefault(epoch, leader) != leader:
            if epoch not in voter.forgotten or sentinel.now_ms < voter.listens_until_ms:
                self._world.checker.fail(f"{sentinel} voted for {leader} and {voter.votes[epoch]} in epoch {epoch}")
            voter.votes[epoch] = leader
        self._check_saved(sentinel, "leader-epoch", epoch)

    def _check_election(self, sentinel: SimulatedSentinel) -> None:
        """Check that a majority has voted for this new leader, and that no other was elected in the same epoch."""
        epoch, voters = sentinel.master.failover_epoch, self._voters.values()
        votes = sum(voter.votes.get(epoch) == sentinel.run_id for voter in voters)
        if votes <= len(self._world.sentinels) // 2:
            self._world.checker.fail(f"{sentinel} leads in epoch {epoch} with {votes} votes")
        is_second = self.leaders.setdefault(epoch, sentinel.run_id) != sentinel.run_id
        if is_second and not any(epoch in voter.forgotten for voter in voters):
            self._world.checker.fail(f"two leaders in epoch {epoch}")


def _saved(sentinel: SimulatedSentinel, directive: str, *, is_synced: bool = True) -> int:
    """Return an epoch in a Sentinel's file, or 0."""
    start = f"{directive} {MASTER} "
    lines = sentinel.saved_lines(is_synced=is_synced)
    return max((int(line.removeprefix(start)) for line in lines if line.startswith(start)), default=0)
