"""The role gate, for all of its inputs."""

from __future__ import annotations

import itertools

import pytest

from cluster.base.role_gate import DISABLED, Change, Facts, objection
from cluster.node.config.directives import BY_NAME

BEHAVIORS = ("hashslot", "no-handover", "redis")
FLAGS = Facts._fields[1:]
ALL_FACTS = [Facts(*each) for each in itertools.product(BEHAVIORS, *[(False, True)] * len(FLAGS))]
REQUIRED = {"can_complete", "is_candidate", "persists_as_well", "has_memory"}
ENABLED_BY = {
    Change.HANDOVER: ["hashslot"],
    Change.STEP_DOWN: ["hashslot", "no-handover"],
    Change.EARLY_FAILOVER: ["hashslot"],
    Change.LATE_FAILOVER: ["hashslot"],
}


def test_the_gate_knows_every_failover_behavior() -> None:
    assert tuple(BY_NAME[b"failover-behavior"].kind.words) == BEHAVIORS


@pytest.mark.parametrize("change", Change, ids=lambda change: change.name)
def test_role_change_is_allowed_exactly_if_it_is_enabled_and_its_requirements_hold(change: Change) -> None:
    for facts in ALL_FACTS:
        true = {name for name, value in zip(FLAGS, facts[1:], strict=True) if value}
        is_enabled = facts.is_requested or facts.behavior in ENABLED_BY[change]
        is_allowed = is_enabled and true >= REQUIRED

        answer = objection(change, facts)

        assert (not answer, answer != DISABLED) == (is_allowed, is_enabled), facts


@pytest.mark.parametrize("change", Change, ids=lambda change: change.name)
def test_the_gate_objects_if_a_caller_names_no_fact(change: Change) -> None:
    assert objection(change, Facts("hashslot", is_requested=True))
