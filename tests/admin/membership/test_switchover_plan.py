"""The plan of ``switchover --spread``, compared with all possible choices of masters."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable

from hypothesis import example, given
from hypothesis import strategies as st

from cluster.admin.membership.switchover_plan import plan_spread


def plan_for(shards: list[str]) -> dict[str, str]:
    """Plan for shards that are given by their nodes' hosts, the master's first. An id is host, shard and place."""
    ids = [[f"{host}{number}{place}" for place, host in enumerate(shard)] for number, shard in enumerate(shards)]
    return plan_spread({shard[0]: shard[1:] for shard in ids}, {node: node[0] for shard in ids for node in shard})


def crowding(hosts: Iterable[str]) -> list[int]:
    return sorted(Counter(hosts).values(), reverse=True)


@given(st.lists(st.text("abcd", min_size=1, max_size=3), min_size=1, max_size=6))
@example(["ab", "ab", "bc"])
def test_the_plan_is_as_even_as_possible_and_empty_if_nothing_is_gained(shards: list[str]) -> None:
    plan = plan_for(shards)

    best = min(map(crowding, itertools.product(*shards)))
    assert crowding(plan.get(f"{shard[0]}{number}0", shard)[0] for number, shard in enumerate(shards)) == best
    assert bool(plan) == (crowding(shard[0] for shard in shards) != best)


def test_a_host_passes_a_role_on_before_it_takes_one() -> None:
    assert list(plan_for(["ab", "ab", "bc"]).values()) == ["c21", "b01"]


def test_one_failover_to_the_best_replica_is_preferred_to_a_chain() -> None:
    assert plan_for(["ab", "acc", "bc"]) == {"a10": "c11"}
