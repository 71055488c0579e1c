"""A harness for one rule without the engine. A test sets the state, calls the rule, and inspects its effects."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.gossip.effects import Effect
from cluster.gossip.engine_context import Context
from cluster.gossip.state import NOTHING_TO_DO
from tests.support.engines import EngineHarness


class RuleHarness(EngineHarness):
    """The state of a harness in a context of its own, which has only the hooks of the rule under test."""

    def __init__(self, *, slots: Iterable[int] = ()) -> None:
        super().__init__(slots=slots)
        self.ctx = Context(self.state, self.settings, self.data, self.rng, self.now_ms)
        self.state.todo = NOTHING_TO_DO

    def wait(self, duration_ms: int) -> None:
        self.ctx.now_ms = self.now_ms = self.now_ms + duration_ms

    def take(self) -> list[Effect]:
        """Return the effects since the last call."""
        return [*self.ctx.take_local(), *self.ctx.take_bus()]

    def step(self, after_ms: int = 0) -> list[Effect]:
        """Run the rule's part of a tick, and return the effects since the last call."""
        self.wait(after_ms)
        for hook in self.ctx.hooks.on_tick:
            hook()
        return self.take()
