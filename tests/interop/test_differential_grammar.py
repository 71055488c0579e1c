"""Comparison of all commands and options in COMMAND DOCS with a real server. Replies and stored data must be equal.

The requests are sent directly, from a script and in a transaction. COMMAND GETKEYS and ACL DRYRUN are also called
for them.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.compat.table import REDIS_7_0
from cluster.store.sessions.registry import load_command_table
from tests.support.added_commands import added_commands
from tests.support.differential import grammar
from tests.support.differential.grammar_pair import GrammarPair, run_step
from tests.support.differential.pair import CONNECTIONS
from tests.support.differential.vocabulary import weighted

pytestmark = pytest.mark.real_redis


@pytest.fixture(scope="module", params=["followed", "cluster"])
def pair(request: pytest.FixtureRequest) -> Iterator[GrammarPair]:
    """Provide both servers: with a replica, and in cluster mode."""
    with GrammarPair(cluster=request.param == "cluster") as servers:
        yield servers


_steps = st.lists(
    st.tuples(
        st.randoms(use_true_random=False),
        st.integers(0, CONNECTIONS - 1),
        weighted(
            (4, st.just("plain")),
            *((2, st.just(how)) for how in ("script", "transaction", "keys", "permission")),
        ),
    ),
    min_size=1,
    max_size=20,
)


@given(steps=_steps)
def test_what_the_documentation_allows_has_the_same_effect(
    pair: GrammarPair, steps: list[tuple[Random, int, str]]
) -> None:
    pair.begin()
    for random, connection, how in steps:
        run_step(pair, random, connection, how)
    pair.compare_state()


def test_the_grammar_knows_every_command() -> None:
    names = {b"|".join(name) for name in grammar.COMMANDS}
    containers = {name.partition(b"|")[0] for name in names if b"|" in name}
    added = added_commands(REDIS_7_0)

    assert {row.name for row in load_command_table(REDIS_7_0).all_rows()} - names - containers - added == set()
