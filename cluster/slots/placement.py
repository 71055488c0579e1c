"""The plan of a new cluster: the slots of each master and the master of each replica.

This module turns the list of nodes into a ``CreationPlan``. Replicas are spread over zones and hosts, so that the
failure of one does not stop a master and all its replicas.

The slot ranges of the masters are disjoint and cover all slots; every other node replicates a master. The same input
and random source give the same plan.

With several zones, no other plan spreads a zone or a host more evenly over the shards, or the masters more evenly over
the zones. Nodes without a zone count as one zone.

See clusterManagerCommandCreate, clusterManagerGetAntiAffinityScore and clusterManagerOptimizeAntiAffinity in
redis-cli.c. The ranges, and without zones the first assignment, are the same as there.
"""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Callable, Sequence

import attrs

from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.rounding import single

MINIMUM_MASTERS = 3
# A replica on its master's host does not protect against the failure of that host. Two replicas of one master on one
# host are less serious, and count 1 each.
SAME_HOST_AS_MASTER = 10000
_SWAPS_TRIED_PER_NODE = 500


@attrs.frozen
class NewNode:
    """A node for the new cluster."""

    node_id: str
    host: str
    zone: str = ""  # Its availability-zone; empty if it has none.


@attrs.frozen
class SlotShare:
    """A master and its slots: ``first`` to ``last`` inclusive."""

    master: NewNode
    first: int
    last: int

    @property
    def slots(self) -> range:
        return range(self.first, self.last + 1)


@attrs.frozen
class ReplicaChoice:
    """A replica and the master that it will replicate."""

    replica: NewNode
    master: NewNode


@attrs.frozen
class CreationPlan:
    """The complete plan of ``create``. ``first_choice`` is the assignment before spreading replicas over the hosts."""

    nodes: tuple[NewNode, ...]
    shares: tuple[SlotShare, ...]
    first_choice: tuple[ReplicaChoice, ...]
    extra_choice: tuple[ReplicaChoice, ...]  # The nodes that remain after every master has its replicas.
    replicas: tuple[ReplicaChoice, ...]
    was_optimised: bool
    score: int

    def share_of(self, node: NewNode) -> SlotShare | None:
        """Return the slots planned for ``node``, or None for a replica."""
        return next((share for share in self.shares if share.master == node), None)

    def master_of(self, node: NewNode) -> NewNode | None:
        """Return the master planned for ``node``, or None for a master."""
        return next((choice.master for choice in self.replicas if choice.replica == node), None)


def master_count(node_count: int, replicas_per_master: int) -> int:
    """Return how many of the nodes become masters."""
    return node_count // (replicas_per_master + 1)


def needs_durable_shards(node_count: int, replicas_per_master: int) -> bool:
    """Return whether the masters are too few to elect one another's successors, and each shard can elect its own.

    With fewer than ``MINIMUM_MASTERS`` masters, no other cluster is formed.
    """
    return replicas_per_master >= 2 and 0 < master_count(node_count, replicas_per_master) < MINIMUM_MASTERS


def plan_creation(nodes: Sequence[NewNode], replicas_per_master: int, rng: random.Random) -> CreationPlan:
    """Plan a cluster of ``nodes``, which must be enough for at least one master."""
    masters_wanted = master_count(len(nodes), replicas_per_master)
    if len({node.zone for node in nodes}) > 1:
        return _plan_over_zones(nodes, masters_wanted)
    by_host = interleave_hosts(nodes)
    masters, others = by_host[:masters_wanted], by_host[masters_wanted:]
    # Moving the first node to the end often gives a replica another host than its master's, without any optimising.
    waiting = others[1:] + others[:1]

    first_choice = [
        ReplicaChoice(_take_replica(waiting, master), master) for master in masters for _ in range(replicas_per_master)
    ]
    extra_choice: list[ReplicaChoice] = []
    while waiting:
        master = masters[len(extra_choice) % masters_wanted]
        extra_choice.append(ReplicaChoice(_take_replica(waiting, master), master))

    chosen = [*first_choice, *extra_choice]
    needs_optimising = affinity_score(chosen) > 0
    replicas = spread_over_hosts(chosen, len(nodes), rng) if needs_optimising else chosen
    return CreationPlan(
        nodes=tuple(nodes),
        shares=tuple(share_slots(masters)),
        first_choice=tuple(first_choice),
        extra_choice=tuple(extra_choice),
        replicas=tuple(replicas),
        was_optimised=needs_optimising,
        score=affinity_score(replicas),
    )


def interleave_hosts(nodes: Sequence[NewNode]) -> list[NewNode]:
    """Return the nodes reordered: one of each host, then the next of each host, and so on.

    The masters are taken from the beginning, and are on as many hosts as possible.
    """
    by_host = _grouped(nodes, lambda node: node.host)
    return [of_host[turn] for turn in range(max(map(len, by_host))) for of_host in by_host if turn < len(of_host)]


def _grouped(nodes: Sequence[NewNode], key: Callable[[NewNode], str]) -> list[list[NewNode]]:
    groups: dict[str, list[NewNode]] = {}
    for node in nodes:
        groups.setdefault(key(node), []).append(node)
    return list(groups.values())


def _plan_over_zones(nodes: Sequence[NewNode], shard_count: int) -> CreationPlan:
    """Deal the nodes to the shards in turn, zone by zone and host by host. Then choose each shard's master.

    A zone or host so gives two nodes to a shard only after it has given one to every shard.
    """
    zones = sorted(_grouped(nodes, lambda node: node.zone), key=len)
    deck = [node for zone in zones for of_host in _grouped(zone, lambda node: node.host) for node in of_host]
    shards = [deck[index::shard_count] for index in range(shard_count)]
    master_zones = _choose_evenly([[node.zone for node in shard] for shard in shards])
    for zone in zones:
        name = zone[0].zone
        led = [shard for shard, master_zone in zip(shards, master_zones, strict=True) if master_zone == name]
        if len(zone) <= shard_count:  # Each of its nodes fits each of its shards, so the masters get different hosts.
            seats = [(shard, index) for shard in shards for index, node in enumerate(shard) if node.zone == name]
            seats.sort(key=lambda seat: seat[0] not in led)
            for (shard, index), node in zip(seats, interleave_hosts(zone), strict=True):
                shard[index] = node
        hosts = _choose_evenly([[node.host for node in shard if node.zone == name] for shard in led])
        for shard, host in zip(led, hosts, strict=True):
            shard.sort(key=lambda node: (node.zone, node.host) != (name, host))
    place = {node: index for index, node in enumerate(nodes)}
    shards.sort(key=lambda shard: place[shard[0]])
    replicas = tuple(ReplicaChoice(replica, master) for master, *others in shards for replica in others)
    shares = tuple(share_slots([shard[0] for shard in shards]))
    return CreationPlan(tuple(nodes), shares, replicas, (), replicas, False, affinity_score(replicas))


def _choose_evenly(options: Sequence[Sequence[str]]) -> list[str]:
    """Choose one name of each list, so that the names are used as evenly as possible (an optimal semi-matching).

    Each list takes the least used name that it can reach, also by moving earlier lists to other names of theirs.
    """
    chosen = [""] * len(options)
    users: dict[str, list[int]] = {name: [] for names in options for name in names}
    for newest, names in enumerate(options):
        taker = dict.fromkeys(names, newest)  # For each name in reach, the list that would move to it.
        in_reach = list(taker)
        for name in in_reach:
            for user in users[name]:
                further = [other for other in dict.fromkeys(options[user]) if other not in taker]
                taker.update(dict.fromkeys(further, user))
                in_reach += further
        name = min(in_reach, key=lambda name: len(users[name]))
        while (mover := taker[name]) != newest:
            users[name].append(mover)
            chosen[mover], name = name, chosen[mover]
            users[name].remove(mover)
        users[name].append(newest)
        chosen[newest] = name
    return chosen


def choose_master(newcomer: NewNode, shards: Sequence[Sequence[NewNode]]) -> int:
    """Return the index of the shard for a new replica: a smallest one, in other zones, else on other hosts."""
    zone_sizes = Counter(node.zone for shard in shards for node in shard)

    def cost(index: int) -> tuple[int, ...]:
        shard = shards[index]
        return (
            len(shard),
            sum(node.zone == newcomer.zone for node in shard),
            sum(node.host == newcomer.host for node in shard),
            # The next new node probably comes from the smallest zone, and will not fit the shards that are in it.
            min(zone_sizes[node.zone] for node in shard),
        )

    return min(range(len(shards)), key=cost)


def zone_with_majority(master_zones: Sequence[str]) -> str | None:
    """Return a zone whose failure leaves no majority of these masters, and so no election of successors."""
    return next((zone for zone, count in Counter(master_zones).items() if 2 * count >= len(master_zones)), None)


def share_slots(masters: Sequence[NewNode]) -> list[SlotShare]:
    """Divide all slots evenly among the masters, with exactly the ranges that redis-cli gives."""
    slots_per_master = single(SLOT_COUNT / len(masters))
    shares: list[SlotShare] = []
    cursor, first = 0.0, 0
    for master in masters:
        end = single(single(cursor + slots_per_master) - 1)
        last = math.floor(end + 0.5)  # Half goes up, as in lround; Python's round() would go to the even number.
        if last > SLOT_COUNT or len(shares) == len(masters) - 1:
            last = SLOT_COUNT - 1
        last = max(last, first)
        shares.append(SlotShare(master, first, last))
        first = last + 1
        cursor = single(cursor + slots_per_master)
    return shares


def _take_replica(waiting: list[NewNode], master: NewNode) -> NewNode:
    """Remove and return the next node that is not on the master's host, or the next one if there is none."""
    index = next((i for i, node in enumerate(waiting) if node.host != master.host), 0)
    return waiting.pop(index)


def affinity_score(choices: Sequence[ReplicaChoice]) -> int:
    """Return a penalty for replicas on the wrong hosts; 0 is perfect. See ``SAME_HOST_AS_MASTER`` for the weights."""
    replicas_of: dict[NewNode, list[NewNode]] = {}
    for choice in choices:
        replicas_of.setdefault(choice.master, []).append(choice.replica)
    return sum(_score_of_master(master, replicas) for master, replicas in replicas_of.items())


def _score_of_master(master: NewNode, replicas: Sequence[NewNode]) -> int:
    per_host = Counter(replica.host for replica in replicas)
    beside_master = per_host.pop(master.host, 0)
    return SAME_HOST_AS_MASTER * beside_master + sum(count for count in per_host.values() if count > 1)


def spread_over_hosts(choices: Sequence[ReplicaChoice], node_count: int, rng: random.Random) -> list[ReplicaChoice]:
    """Swap the masters of random replicas, unless the penalty grows, and return the best assignment found.

    redis-cli returns the last assignment instead. With a single host it changes the replicas without any benefit.
    """
    hosts = {node.host for choice in choices for node in (choice.replica, choice.master)}
    if len(hosts) == 1 or len(choices) < 2:
        return list(choices)
    state = _Assignment.of(choices)
    best_score, best = state.score, list(state.master_of)
    for _ in range(_SWAPS_TRIED_PER_NODE * node_count):
        offenders = state.offenders()
        if not offenders:
            break
        first = rng.choice(offenders)
        second = rng.randrange(len(choices) - 1)
        second += second >= first  # Any other replica but the first.
        state.swap_if_harmless(first, second)
        if state.score < best_score:
            best_score, best = state.score, list(state.master_of)
    return [ReplicaChoice(choice.replica, state.masters[master]) for choice, master in zip(choices, best, strict=True)]


@attrs.define
class _Assignment:
    """The master of each replica, by index, with the penalty of each master."""

    replicas: list[NewNode]
    masters: list[NewNode]
    master_of: list[int]
    replicas_of: list[set[int]]
    scores: list[int]
    score: int

    @classmethod
    def of(cls, choices: Sequence[ReplicaChoice]) -> _Assignment:
        masters = list(dict.fromkeys(choice.master for choice in choices))
        master_of = [masters.index(choice.master) for choice in choices]
        replicas_of = [{i for i, m in enumerate(master_of) if m == index} for index in range(len(masters))]
        state = cls([choice.replica for choice in choices], masters, master_of, replicas_of, [0] * len(masters), 0)
        for index in range(len(masters)):
            state._rescore(index)
        return state

    def offenders(self) -> list[int]:
        """Return the replicas of all masters with a penalty."""
        return [replica for replica, master in enumerate(self.master_of) if self.scores[master] > 0]

    def swap_if_harmless(self, first: int, second: int) -> None:
        """Exchange the masters of two replicas, unless the penalty grows."""
        before = self.score
        self._swap(first, second)
        if self.score > before:
            self._swap(first, second)

    def _swap(self, first: int, second: int) -> None:
        one, other = self.master_of[first], self.master_of[second]
        if one == other:
            return
        self.replicas_of[one] ^= {first, second}
        self.replicas_of[other] ^= {first, second}
        self.master_of[first], self.master_of[second] = other, one
        self._rescore(one)
        self._rescore(other)

    def _rescore(self, master: int) -> None:
        new = _score_of_master(self.masters[master], [self.replicas[i] for i in sorted(self.replicas_of[master])])
        self.score += new - self.scores[master]
        self.scores[master] = new
