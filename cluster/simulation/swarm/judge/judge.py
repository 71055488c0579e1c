"""The judge: the list of the rules. It passes each event of rule.py on to the rules that hear it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.simulation.swarm.judge.copies import Copies
from cluster.simulation.swarm.judge.durable import DurableElections
from cluster.simulation.swarm.judge.elections import Elections
from cluster.simulation.swarm.judge.exits import Exits
from cluster.simulation.swarm.judge.failures import Failures
from cluster.simulation.swarm.judge.files import Files
from cluster.simulation.swarm.judge.indexes import Indexes
from cluster.simulation.swarm.judge.libraries import Libraries
from cluster.simulation.swarm.judge.majorities import Majorities
from cluster.simulation.swarm.judge.members import Members
from cluster.simulation.swarm.judge.moves import Moves
from cluster.simulation.swarm.judge.owners import Owners
from cluster.simulation.swarm.judge.reach import Reach
from cluster.simulation.swarm.judge.records import Records
from cluster.simulation.swarm.judge.replies import Replies
from cluster.simulation.swarm.judge.roles import Roles
from cluster.simulation.swarm.judge.rule import Rule
from cluster.simulation.swarm.judge.sentinels import SentinelElections
from cluster.simulation.swarm.judge.service import Service
from cluster.simulation.swarm.judge.sharing import Sharing
from cluster.simulation.swarm.judge.slot_tables import SlotTables
from cluster.simulation.swarm.judge.stand_ins import StandIns
from cluster.simulation.swarm.judge.streams import Streams
from cluster.simulation.swarm.judge.syncs import Syncs
from cluster.simulation.swarm.judge.takeovers import Takeovers
from cluster.simulation.swarm.judge.trust import Trust

if TYPE_CHECKING:
    from cluster.simulation.swarm.world import World

POLL_MS: Final = 50
_EVENTS: Final = [name for name in vars(Rule) if not name.startswith("_") and name != "unrest"]


class Judge(Rule):
    """The judge of one world. The rules hear each event in the order in which they stand here."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.roles = Roles(world)
        self.files = Files(world)
        self.replies = Replies(world)
        self.owners = Owners(world)
        self.stand_ins = StandIns(world)
        self.copies = Copies(world)
        self.streams = Streams(world)
        self.syncs = Syncs(world)
        self.trust = Trust(world)
        self.exits = Exits(world)
        self.reach = Reach(world)
        self.service = Service(world)
        self.failures = Failures(world)
        self.elections = Elections(world)
        self.slot_tables = SlotTables(world)
        self.records = Records(world)
        self.durable = DurableElections(world)
        self.majorities = Majorities(world)
        self.takeovers = Takeovers(world)
        self.sentinels = SentinelElections(world)
        self.moves = Moves(world)
        self.members = Members(world)
        self.sharing = Sharing(world)
        self.libraries = Libraries(world)
        self.indexes = Indexes(world)
        self._rules = [rule for rule in vars(self).values() if isinstance(rule, Rule)]
        for event in _EVENTS:
            setattr(self, event, _to_all([getattr(rule, event) for rule in self._rules if event in vars(type(rule))]))
        world.scheduler.after(POLL_MS, self._poll_again)

    def unrest(self) -> str:
        return next(filter(None, (rule.unrest() for rule in self._rules)), "")

    def _poll_again(self) -> None:
        self.poll()
        self.world.scheduler.after(POLL_MS, self._poll_again)


def _to_all(listeners: list[Callable[..., None]]) -> Callable[..., None]:
    def tell(*arguments: object) -> None:
        for listener in listeners:
            listener(*arguments)

    return tell
