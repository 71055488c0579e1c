"""Chooses the replicas whose promotion spreads the masters as evenly as possible over zones or hosts (*domains*).

One failover is not always enough for progress. If host A has two masters, B one and C none, but A's replicas are all on
B, then B must pass a role on to C before it takes one from A. The planner therefore applies the shortest chain of
failovers that ends in a domain with at least two masters fewer, until none is left. That is the augmenting-path method
for an optimal semi-matching.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence


def plan_spread(replicas: Mapping[str, Sequence[str]], domains: Mapping[str, str]) -> dict[str, str]:
    """Return the successor of each master that should step down, in the order of the failovers.

    ``replicas`` has the eligible replicas of every master, the best one first. Nodes are given by id.
    """
    chosen = {master: master for master in replicas}
    while chain := min(_chains(chosen, replicas, domains), key=len, default=None):
        chosen |= chain
    moves = {master: node for master, node in chosen.items() if node != master}
    counts, ordered = Counter(domains[master] for master in replicas), {}
    while moves:  # The emptiest domain goes first, so that no domain is crowded meanwhile.
        master = min(moves, key=lambda each: counts[domains[moves[each]]])
        ordered[master] = moves.pop(master)
        counts.update({domains[master]: -1, domains[ordered[master]]: 1})
    return ordered


def _chains(
    chosen: Mapping[str, str], replicas: Mapping[str, Sequence[str]], domains: Mapping[str, str]
) -> Iterator[dict[str, str]]:
    """Yield the shortest chain that relieves each domain, for the most crowded domain first."""
    shards: dict[str, list[str]] = {domain: [] for domain in domains.values()}
    for master, node in chosen.items():
        shards[domains[node]].append(master)
    counts = Counter({domain: len(masters) for domain, masters in shards.items()})
    fewest = min(counts.values())
    for start, count in counts.most_common():
        if count < fewest + 2:
            return
        chains: dict[str, dict[str, str]] = {start: {}}
        queue = deque([start])
        while queue and counts[queue[0]] > count - 2:
            domain = queue.popleft()
            steps = [(master, node) for master in shards[domain] for node in (master, *replicas[master])]
            for master, node in sorted(steps, key=lambda step: counts[domains[step[1]]]):
                if domains[node] not in chains:
                    chains[domains[node]] = chains[domain] | {master: node}
                    queue.append(domains[node])
        if queue:
            yield chains[queue[0]]
            if len(chains[queue[0]]) == 1:
                return  # No other domain has a shorter one.
