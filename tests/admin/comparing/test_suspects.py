"""The verdicts about keys that have disagreed, with scripted sides and a clock that only the pauses advance."""

from __future__ import annotations

import itertools
from collections.abc import Callable

import pytest

from cluster.admin.comparing import suspects
from cluster.admin.comparing.pairs import Pair
from cluster.admin.comparing.states import ABSENT, State
from cluster.admin.comparing.suspects import Suspects
from cluster.admin.loading.equality import Mismatch
from tests.admin.cluster_model import ModelCluster
from tests.admin.comparing.scripted_sides import ScriptedSide, text
from tests.admin.fake_user import person_at


def verdicts(source: Callable[[int], State], target: Callable[[int], State]) -> list[tuple[Mismatch, bool]]:
    """Return the findings about a key whose states depend on the milliseconds since the first look."""
    context = person_at(ModelCluster()).context
    sides = (ScriptedSide(side, context.now_ms) for side in (source, target))
    keys = Suspects()
    keys.add(0, [b"k"])
    findings = keys.examine(context, Pair(*sides))
    return [(finding.mismatch, finding.is_decided) for finding in findings]


def test_suspect_that_stands_still_on_both_sides_is_different() -> None:
    assert verdicts(lambda _: text(1), lambda _: text(2)) == [(Mismatch.VALUE, True)]
    assert verdicts(lambda ms: text(min(ms, 500)), lambda _: ABSENT) == [(Mismatch.MISSING, True)]


def test_suspect_is_equal_if_a_write_arrives_late() -> None:
    assert verdicts(lambda _: text(1), lambda ms: text(1) if ms > 3500 else ABSENT) == []


def test_counter_whose_copy_is_always_one_look_behind_is_undecided() -> None:
    assert verdicts(text, lambda ms: text(ms - 10)) == [(Mismatch.VALUE, False)]


def test_suspect_that_matches_only_while_it_changes_is_undecided() -> None:
    ticks, other_ticks = itertools.count(), itertools.count()

    assert verdicts(lambda _: text(next(ticks)), lambda _: text(next(other_ticks))) == [(Mismatch.VALUE, False)]


def test_slow_look_does_not_make_a_changing_key_count_as_still(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each look takes three seconds. The key changes at the end of the fourth, just before a quick fifth look."""
    monkeypatch.setattr(suspects, "_PAUSE_MS_MAX", 10)
    context, values = person_at(ModelCluster()).context, iter([1, 2, 3, 4, 4, 0])

    def read_late(_ms):
        value = next(values)
        context.sleep_s(0 if value == 4 and context.now_ms() > 10_000 else 3)
        return text(value)

    source, target = ScriptedSide(read_late, context.now_ms), ScriptedSide(lambda _: text(0), context.now_ms)
    target.is_written = False
    keys = Suspects()
    keys.add(0, [b"k"])

    assert keys.examine(context, Pair(source, target)) == []


def test_suspect_that_keeps_changing_is_watched_longer() -> None:
    assert verdicts(text, lambda ms: text(ms) if ms > 14_000 else ABSENT) == []
    assert verdicts(lambda ms: text(min(ms, 9000)), lambda _: ABSENT) == [(Mismatch.MISSING, True)]


def test_hot_key_does_not_prolong_the_watch_of_a_missing_key_until_that_expires() -> None:
    context = person_at(ModelCluster()).context
    source, target = ScriptedSide(text, context.now_ms), ScriptedSide(lambda _: ABSENT, context.now_ms)
    source.others[b"still"] = lambda ms: text(1) if ms < 9000 else ABSENT
    keys = Suspects()
    keys.add(0, [b"still", b"hot"])

    findings = keys.examine(context, Pair(source, target))

    assert [(finding.key, finding.is_decided) for finding in findings] == [(b"hot", False), (b"still", True)]


def test_suspect_that_keeps_changing_and_never_agrees_is_undecided() -> None:
    assert verdicts(text, lambda _: text("stale")) == [(Mismatch.VALUE, False)]


def test_suspects_beyond_the_limit_are_not_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suspects, "SUSPECTS_MAX", 3)
    keys = Suspects()
    keys.add(0, [b"a", b"b"])
    keys.add(0, [b"b", b"c"])
    assert (len(keys), keys.has_overflowed) == (3, False)

    keys.add(1, [b"a"])

    assert (len(keys), keys.has_overflowed) == (3, True)
