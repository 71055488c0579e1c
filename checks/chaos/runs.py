"""Clusters under faults. The check fails if one does not recover, or if a durable shard breaks its guarantee.

    python -m checks.chaos --minutes 20                                all setups
    python -m checks.chaos --only shard-none --durable-writes no       a control that must fail
    python -m checks.chaos --only shard-everysec --upgrade-from DIR    begins with another version

An operator takes all its actions in a random order, again and again, and waits for the cluster to heal after each.
Ordinary shards may lose writes, so their losses are only reported. Units: seconds.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import random
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from checks.chaos.cluster_operator import ClusterOperator
from checks.chaos.counters import Counters
from checks.chaos.histories import Histories
from checks.chaos.shard_operator import FILES, ShardOperator
from tests.support.clusters import NOT_YET, ClusterFixture, slot_ranges
from tests.support.cuttable_links import CuttableLinks
from tests.support.durable import DurableCluster
from tests.support.real_servers import real_redis_missing
from tests.support.servers import Kind

Operator = ClusterOperator | ShardOperator
Clients = Counters | Histories
Setup = Callable[[contextlib.ExitStack, argparse.Namespace, random.Random], tuple[Operator, Clients]]

MASTERS: Final = 3
DIRECTIVES: Final[Mapping[str, Any]] = {"cluster_node_timeout": 2000, "appendonly": "yes"}
LOG_LINES: Final = 60
VIOLATIONS_SHOWN: Final = 10


def _cluster(
    stack: contextlib.ExitStack,
    _options: argparse.Namespace,
    rng: random.Random,
    *,
    kinds: Sequence[Kind] = (),
    waits: bool = False,
) -> tuple[Operator, Clients]:
    """Start ordinary shards of servers of these kinds, or durable shards."""
    if kinds:
        cluster = ClusterFixture(MASTERS, len(kinds) // MASTERS - 1, kinds, **DIRECTIVES)
    else:
        cluster = DurableCluster(MASTERS, 2, **DIRECTIVES)
    links = stack.enter_context(CuttableLinks(cluster.nodes))
    ports = [node.port for node in stack.enter_context(cluster).nodes]
    slots = [0, *(last for _, last in slot_ranges(MASTERS))]
    return ClusterOperator(cluster, links, slots, rng), Counters(ports, slots, waits=waits, are_durable=not kinds)


def _shard(
    stack: contextlib.ExitStack, options: argparse.Namespace, rng: random.Random, *, files: str
) -> tuple[Operator, Clients]:
    operator = ShardOperator(stack, files, options.durable_writes, rng)
    operator.create(options.upgrade_from)
    return operator, Histories(operator.nodes)


SHARD_SETUPS: Final[Mapping[str, Setup]] = {f"shard-{files}": partial(_shard, files=files) for files in FILES}
SETUPS: Final[Mapping[str, Setup]] = {
    **SHARD_SETUPS,
    "durable": _cluster,
    "ordinary": partial(_cluster, kinds=["ours"] * 6),
    "mixed": partial(_cluster, kinds=["ours", "real"] * 3),  # Each shard has a node of both kinds.
    "redis": partial(_cluster, kinds=["real"] * 9),
    "redis-wait": partial(_cluster, kinds=["real"] * 9, waits=True),
}


def _actions(
    operator: Operator, clients: Clients, seconds: float, options: argparse.Namespace, rng: random.Random
) -> Iterator[tuple[str, Callable[[], None]]]:
    """Yield the steps of an upgrade, or each action once. Then yield more until time and increments suffice."""
    end, increments = time.monotonic() + seconds, options.increments if isinstance(clients, Counters) else 0
    rounds = (rng.sample(list(operator.actions.items()), len(operator.actions)) for _ in itertools.count())
    if isinstance(operator, ShardOperator) and options.upgrade_from:
        yield from operator.upgrades(master_first=options.master_first)
    else:
        yield from next(rounds)
    for action in itertools.chain.from_iterable(rounds):
        if time.monotonic() >= end and clients.writes >= increments:
            return
        yield action


def run(setup: str, seconds: float, options: argparse.Namespace) -> list[str]:
    """Operate one of the SETUPS under its clients, and print the totals. Return the violations."""
    rng, pauses, last = random.Random(options.seed), defaultdict[str, list[float]](list), "the start"
    with contextlib.ExitStack() as stack:
        operator, clients = SETUPS[setup](stack, options, rng)
        stack.callback(clients.stop)
        try:
            clients.wait_for_service()
            for last, action in _actions(operator, clients, seconds, options, rng):
                print(f"{setup}: {last}", file=sys.stderr, flush=True)
                action()
                operator.wait_until_healed()
                pauses[last].append(clients.wait_for_service())
            clients.stop()
            totals, violations = clients.check()
        except NOT_YET as failure:
            totals, violations = "not checked", [f"no service after {last}: {failure}"]
        violations += [
            f"{node} has logged an exception" for node in operator.all_nodes if "Traceback" in node.log_text()
        ]
        for node in operator.all_nodes if violations else ():
            print(f"--- {node}", *node.log_text().splitlines()[-LOG_LINES:], sep="\n", file=sys.stderr)
    print(f"{setup}: {sum(map(len, pauses.values()))} actions, {clients.writes:,} writes, {totals}")
    medians = (f"{name} {statistics.median(each):.1f} s" for name, each in sorted(pauses.items()))
    print(f"  median of the longest write pause: {', '.join(medians)}", flush=True)
    return violations


def _parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m checks.chaos", description="Clusters under faults.")
    add = parser.add_argument
    add("--minutes", type=float, default=0, help="for all setups together (default: each action once in each setup)")
    add("--seed", type=int, default=0, help="for the operator's choices (default: 0)")
    add("--only", action="extend", nargs="+", choices=SETUPS, metavar="SETUP", help=", ".join(SETUPS))
    add("--increments", type=int, default=0, help="continue each cluster of three shards until it has so many")
    add("--durable-writes", choices=("yes", "no"), default="yes", help="no shows that a shard-* setup can fail")
    add("--upgrade-from", type=Path, metavar="DIR", help="begin the shard-* setups with a checkout of another release")
    add("--master-first", action="store_true", help="upgrade the master before the replicas")
    options = parser.parse_args(arguments)
    if options.upgrade_from:
        options.upgrade_from = options.upgrade_from.resolve()
        if not (options.upgrade_from / "cluster" / "node").is_dir():
            parser.error(f"{options.upgrade_from} is not a checkout of Hashslot")
    return options


def main(arguments: list[str]) -> int:
    """Run the setups. Return 1 if one has a violation."""
    options, has_failed = _parse(arguments), False
    setups = options.only or list(SETUPS)
    if set(setups) - set(SHARD_SETUPS) and (reason := real_redis_missing()):
        print(f"chaos compares with redis-server: {reason}", file=sys.stderr)
        return 1
    for setup in setups:
        for violation in run(setup, 60 * options.minutes / len(setups), options)[:VIOLATIONS_SHOWN]:
            print(f"  FAILED: {violation}", flush=True)
            has_failed = True
    return int(has_failed)
