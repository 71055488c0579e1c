"""The invariant checker, which dispatches each event of rule.py to the rules that handle it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.simulation.checkers.bus_keys import BusKeys
from cluster.simulation.checkers.durable import DurableElections
from cluster.simulation.checkers.elections import Elections
from cluster.simulation.checkers.exits import Exits
from cluster.simulation.checkers.failures import CrashDetection, FailoverCause, FailureQuorum
from cluster.simulation.checkers.fast_failovers import FastFailovers
from cluster.simulation.checkers.files import FileChecker
from cluster.simulation.checkers.health import Health
from cluster.simulation.checkers.indexes import Indexes
from cluster.simulation.checkers.libraries import Libraries
from cluster.simulation.checkers.majorities import Majorities
from cluster.simulation.checkers.members import Members
from cluster.simulation.checkers.migrations import Migrations
from cluster.simulation.checkers.operator_acts import OperatorActs
from cluster.simulation.checkers.owners import Owners
from cluster.simulation.checkers.promises import Promises
from cluster.simulation.checkers.reachability import Reachability
from cluster.simulation.checkers.replica_consistency import ReplicaConsistency
from cluster.simulation.checkers.replies import Replies
from cluster.simulation.checkers.roles import Roles
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.sentinels import SentinelElections
from cluster.simulation.checkers.service import Service
from cluster.simulation.checkers.sharing import Sharing
from cluster.simulation.checkers.slot_tables import SlotTables
from cluster.simulation.checkers.streams import Streams
from cluster.simulation.checkers.syncs import Syncs

if TYPE_CHECKING:
    from cluster.simulation.world import World

POLL_MS: Final = 50
_EVENTS: Final = [name for name in vars(Rule) if not name.startswith("_") and name != "why_not_converged"]


class InvariantChecker(Rule):
    """The checker of one world. The rules receive each event in the order in which they are listed here."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.bus_keys = BusKeys(world)
        self.roles = Roles(world)
        self.operator_acts: OperatorActs = OperatorActs(world)
        self.health: Health = Health(world)
        self.files: FileChecker = FileChecker(world)
        self.replies = Replies(world)
        self.owners: Owners = Owners(world)
        self.promises: Promises = Promises(world)
        self.fast_failovers = FastFailovers(world)
        self.replica_consistency = ReplicaConsistency(world)
        self.streams = Streams(world)
        self.syncs = Syncs(world)
        self.exits = Exits(world)
        self.reach = Reachability(world)
        self.service = Service(world)
        self.failure_quorum = FailureQuorum(world)
        self.crash_detection = CrashDetection(world)
        self.failover_cause = FailoverCause(world)
        self.elections = Elections(world)
        self.slot_tables = SlotTables(world)
        self.durable = DurableElections(world)
        self.majorities = Majorities(world)
        self.sentinels: SentinelElections = SentinelElections(world)
        self.migrations = Migrations(world)
        self.members = Members(world)
        self.sharing = Sharing(world)
        self.libraries = Libraries(world)
        self.indexes = Indexes(world)
        self._call_rules()
        world.scheduler.after(POLL_MS, self._poll_again)

    def _call_rules(self) -> None:
        """Pass each event on to the rules among the attributes."""
        self._rules = [rule for rule in vars(self).values() if isinstance(rule, Rule)]
        for event in _EVENTS:
            setattr(self, event, _to_all([getattr(rule, event) for rule in self._rules if event in vars(type(rule))]))

    def why_not_converged(self) -> str:
        return next(filter(None, (rule.why_not_converged() for rule in self._rules)), "")

    def _poll_again(self) -> None:
        self.poll()
        self.world.scheduler.after(POLL_MS, self._poll_again)


def _to_all(listeners: list[Callable[..., None]]) -> Callable[..., None]:
    def dispatch(*arguments: object) -> None:
        for listener in listeners:
            listener(*arguments)

    return dispatch
