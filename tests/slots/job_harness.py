"""One export or import without the engine. A test puts it into a state, and looks at its next steps."""

from __future__ import annotations

import random
from typing import Any

from cluster.base.settings import Settings
from cluster.slots.ledger import Entry, Phase
from cluster.slots.migration_context import Master, MigrationContext
from cluster.slots.migration_effects import AppendToLedger, Effect, Link, Log, Send
from cluster.slots.shard_rules import ORDINARY
from tests.slots.migration_harness import NAME, PEER, SLOTS, TIMEOUT_MS, Harness


class JobHarness(Harness):
    """The fakes of Harness, and a ledger with one entry."""

    job: Any

    def __init__(self, own: int, phase: Phase, *, is_export: bool, **fields: Any) -> None:
        super().__init__(own)
        settings = Settings()
        settings.cluster_node_timeout = TIMEOUT_MS
        self.ctx = MigrationContext(settings, self.owners, self, self, random.Random(1), now_ms=self.now_ms)
        self.entry = Entry(NAME, is_export, phase, SLOTS, PEER, 0, NAME)._replace(**fields)
        self.ctx.ledger.put(self.entry)
        self.logs: list[Log] = []
        self.messages: list[tuple[bytes, ...]] = []
        self.effects: list[Effect] = []

    def skip_to(self, state: Any, phase: Phase) -> None:
        """Put the job into a later state, with the phase that the ledger has in it."""
        self.entry = self.job.entry = self.entry._replace(phase=phase)
        self.job.state = state
        self.ctx.ledger.put(self.entry)

    def new_link(self, **fields: Any) -> Link:
        usual = {"is_hashslot": True, "heard_ms": self.ctx.now_ms, "sent_ms": self.ctx.now_ms}
        return Link(NAME, SLOTS, PEER.node_id, **usual | fields)

    def peer_is(self, *, is_working: bool = True, is_hashslot: bool = True) -> None:
        self.owners.master = Master(PEER.node_id, is_working, is_hashslot, ORDINARY)

    def lag(self) -> None:
        """Let the replicas acknowledge nothing."""
        self.acknowledged = -1

    def step(self, after_ms: int = 0) -> Any:
        """Let the job advance once, and return its state."""
        self.ctx.now_ms += after_ms
        self._take_effects()
        self.job.advance()
        self._take_effects()
        return self.job.state

    def trace(self, after_ms: int = 0) -> str:
        """Advance once, and return a word for each effect since the last trace: a phase, a message or a log level."""
        self.step(after_ms)
        effects, self.effects = self.effects, []
        return " ".join(map(_word, effects))

    def _take_effects(self) -> None:
        self.effects += self.ctx.effects
        self.logs += [effect for effect in self.ctx.effects if isinstance(effect, Log)]
        self.messages += [effect.words for effect in self.ctx.effects if isinstance(effect, Send)]
        self.sent = [words[0] for words in self.messages]
        self.ctx.effects.clear()


def _word(effect: Effect) -> str:
    match effect:
        case AppendToLedger(entry):
            return entry.phase.value
        case Send(_, words):
            return words[0].decode()
        case Log(level):
            return level
    return type(effect).__name__
