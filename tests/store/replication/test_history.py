"""The relation of two data sets by their histories."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.store.replication.history import (
    ANCESTORS_MAX,
    ReplicationHistory,
    Span,
    parse_history,
    with_ancestor,
)

OLD, NEW, OTHER = "a" * 40, "b" * 40, "c" * 40
MASTER = ReplicationHistory(None, (Span.exactly(NEW, 500), Span.exactly(OLD, 100)))
CRASHED_MASTER = ReplicationHistory(None, (Span.exactly(NEW, 500), Span(OLD, 100, 150)))


def test_a_data_set_remembers_the_longer_span_of_each_of_its_latest_histories() -> None:
    many = [Span.exactly(f"{number:040x}", 1) for number in range(ANCESTORS_MAX)]

    assert with_ancestor(Span.exactly(OLD, 50), MASTER.ancestors) == MASTER.ancestors[::-1]
    assert with_ancestor(Span.exactly(NEW, 1), many) == (Span.exactly(NEW, 1), *many[:-1])


@pytest.mark.parametrize(
    "repl_history", [ReplicationHistory(), MASTER, ReplicationHistory(Span(OLD, 1, 2), CRASHED_MASTER.ancestors)]
)
def test_a_repl_history_survives_its_text(repl_history: ReplicationHistory) -> None:
    assert parse_history(str(repl_history)) == repl_history


@given(st.text(st.sampled_from(" :-1x²\n"), min_size=1).filter(lambda text: not text.isdecimal()))
def test_a_damaged_text_proves_nothing(damage: str) -> None:
    assert parse_history(f"{MASTER}{damage}") == ReplicationHistory()
