"""The verdicts about keys that have disagreed, with scripted sides and a clock that only the pauses advance."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator

import attrs
import pytest

from cluster.admin.comparing import suspects
from cluster.admin.comparing.sides import ABSENT, State
from cluster.admin.comparing.suspects import Pair, Suspects, mismatch_of
from cluster.admin.loading.equality import Mismatch
from cluster.store.persistence.dump_payload import dump
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import person_at

NOW_MS = 1_000_000


def text(value: object, expire_ms: int = -1) -> State:
    return dump(str(value).encode()), expire_ms


@attrs.define
class ScriptedSide:
    state_at: Callable[[int], State]
    now_ms: Callable[[], int]
    others: dict[bytes, Callable[[int], State]] = attrs.field(factory=dict)

    def read(self, _database, keys, meanwhile=None):
        if meanwhile is not None:
            meanwhile()
        return {key: self.others.get(key, self.state_at)(self.now_ms()) for key in keys}

    def sizes(self, _database, keys):
        return [1] * len(keys)


@attrs.define
class TrailingSide:
    """A master or replica whose counter grows with each round trip."""

    ticks: Iterator[int]
    behind: int

    def read(self, _database, keys, meanwhile=None):
        assert meanwhile is None, "Read at the same time, the sides would never agree."
        return dict.fromkeys(keys, text(next(self.ticks) - self.behind))

    def sizes(self, _database, keys):
        next(self.ticks)
        return [1] * len(keys)


def verdicts(source: Callable[[int], State], target: Callable[[int], State]) -> list[tuple[Mismatch, bool]]:
    """Return the findings about a key whose states depend on the milliseconds since the first look."""
    context = person_at(ModelCluster()).context
    sides = (ScriptedSide(side, context.now_ms) for side in (source, target))
    keys = Suspects()
    keys.add(0, [b"k"])
    findings = keys.examine(context, Pair(*sides, lambda: NOW_MS, lambda: None, False))
    return [(finding.mismatch, finding.is_decided) for finding in findings]


def test_suspect_that_stands_still_on_both_sides_is_different() -> None:
    assert verdicts(lambda _: text(1), lambda _: text(2)) == [(Mismatch.VALUE, True)]
    assert verdicts(lambda ms: text(min(ms, 500)), lambda _: ABSENT) == [(Mismatch.MISSING, True)]


def test_suspect_is_equal_if_a_write_arrives_late() -> None:
    assert verdicts(lambda _: text(1), lambda ms: text(1) if ms > 3500 else ABSENT) == []


def test_counter_whose_copy_is_always_one_look_behind_is_equal() -> None:
    assert verdicts(text, lambda ms: text(ms - 10)) == verdicts(lambda ms: text(ms - 10), text) == []


@pytest.mark.parametrize("order", [1, -1], ids=["master as source", "master as target"])
def test_hot_counter_is_equal_if_its_replica_is_one_round_trip_behind(order: int) -> None:
    context, ticks = person_at(ModelCluster()).context, itertools.count()
    master, replica = TrailingSide(ticks, behind=0), TrailingSide(ticks, behind=1)
    source, target = (master, replica)[::order]
    keys = Suspects()
    keys.add(0, [b"k"])

    assert keys.examine(context, Pair(source, target, lambda: NOW_MS, lambda: None, True, master)) == []


def test_suspect_that_keeps_changing_is_watched_longer() -> None:
    assert verdicts(text, lambda ms: text(ms) if ms > 14_000 else ABSENT) == []
    assert verdicts(lambda ms: text(min(ms, 9000)), lambda _: ABSENT) == [(Mismatch.MISSING, True)]


def test_hot_key_does_not_prolong_the_watch_of_a_missing_key_until_that_expires() -> None:
    context = person_at(ModelCluster()).context
    source, target = ScriptedSide(text, context.now_ms), ScriptedSide(lambda _: ABSENT, context.now_ms)
    source.others[b"still"] = lambda ms: text(1) if ms < 9000 else ABSENT
    keys = Suspects()
    keys.add(0, [b"still", b"hot"])

    findings = keys.examine(context, Pair(source, target, lambda: NOW_MS, lambda: None, False))

    assert [(finding.key, finding.is_decided) for finding in findings] == [(b"hot", False), (b"still", True)]


def test_suspect_that_keeps_changing_and_never_agrees_is_undecided() -> None:
    assert verdicts(text, lambda _: text("stale")) == [(Mismatch.VALUE, False)]


@pytest.mark.parametrize(
    ("source", "target", "expected"),
    [
        (text(1, NOW_MS + 9000), text(1, NOW_MS + 11_000), None),
        (text(1, NOW_MS + 9000), text(1, NOW_MS + 11_001), Mismatch.TTL),
        (text(1, NOW_MS + 1), text(1), Mismatch.TTL),
        (text(1, NOW_MS + 1999), ABSENT, None),
        (text(1, NOW_MS + 2001), ABSENT, Mismatch.MISSING),
        (ABSENT, text(1), Mismatch.EXTRA),
        (ABSENT, (text(1)[0], -2), None),
    ],
)
def test_expiry_times_may_differ_by_two_seconds(source: State, target: State, expected: Mismatch | None) -> None:
    assert mismatch_of(source, target, NOW_MS) is expected


def test_suspects_beyond_the_limit_are_not_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suspects, "SUSPECTS_MAX", 3)
    keys = Suspects()
    keys.add(0, [b"a", b"b"])
    keys.add(0, [b"b", b"c"])
    assert (len(keys), keys.has_overflowed) == (3, False)

    keys.add(1, [b"a"])

    assert (len(keys), keys.has_overflowed) == (3, True)
