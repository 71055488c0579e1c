"""Plans a new cluster: which nodes are masters, their slots, and the master of each replica.

The aim is that the failure of one zone or host does not stop a master together with all its replicas. The same nodes
and random source give the same plan. :func:`plan_creation` uses one of two methods:

* In a single zone it follows redis-cli. It takes the masters from as many hosts as possible, assigns the replicas in
  order, and then swaps replicas at random to reduce a penalty for shared hosts. See clusterManagerCommandCreate,
  clusterManagerGetAntiAffinityScore and clusterManagerOptimizeAntiAffinity in redis-cli.c.
* With several zones it constructs the shards directly. No other plan spreads a zone or a host more evenly over the
  shards, or the masters more evenly over the zones. Nodes without a zone count as one zone.

In both, the slot ranges are those of redis-cli. :func:`choose_master` places a node that joins later.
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
    """The complete plan of ``create``. It keeps the intermediate steps, because redis-cli prints them."""

    nodes: tuple[NewNode, ...]
    shares: tuple[SlotShare, ...]
    first_choice: tuple[ReplicaChoice, ...]
    """The requested number of replicas for each master, before any swap."""
    extra_choice: tuple[ReplicaChoice, ...]
    """The nodes that remained after that, before any swap."""
    replicas: tuple[ReplicaChoice, ...]
    """The final master of every replica."""
    was_optimised: bool
    score: int
    """The :func:`affinity_score` of ``replicas``."""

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
    """Assign the nodes to the shards round-robin, sorted by zone and host. Then choose each shard's master.

    In that order, a zone or host gives a second node to a shard only after it has given one to every shard.
    """
    zones = sorted(_grouped(nodes, lambda node: node.zone), key=len)
    in_order = [node for zone in zones for of_host in _grouped(zone, lambda node: node.host) for node in of_host]
    shards = [in_order[index::shard_count] for index in range(shard_count)]
    master_zones = _choose_evenly([[node.zone for node in shard] for shard in shards])
    for zone in zones:
        with_master_here = [shard for shard, name in zip(shards, master_zones, strict=True) if name == zone[0].zone]
        _put_masters_first(zone, shards, with_master_here)
    position = {node: index for index, node in enumerate(nodes)}
    shards.sort(key=lambda shard: position[shard[0]])
    replicas = tuple(ReplicaChoice(replica, master) for master, *others in shards for replica in others)
    shares = tuple(share_slots([shard[0] for shard in shards]))
    return CreationPlan(tuple(nodes), shares, replicas, (), replicas, False, affinity_score(replicas))


def _put_masters_first(zone: list[NewNode], shards: list[list[NewNode]], with_master_here: list[list[NewNode]]) -> None:
    """Begin each shard of ``with_master_here`` with a node of ``zone``, so that these are on many different hosts."""
    name = zone[0].zone
    if len(zone) <= len(shards):
        # No shard has two nodes of this zone, so they are interchangeable. The masters get one of each host first.
        places = [(shard, index) for shard in shards for index, node in enumerate(shard) if node.zone == name]
        places.sort(key=lambda place: place[0] not in with_master_here)
        for (shard, index), node in zip(places, interleave_hosts(zone), strict=True):
            shard[index] = node
    hosts = _choose_evenly([[node.host for node in shard if node.zone == name] for shard in with_master_here])
    for shard, host in zip(with_master_here, hosts, strict=True):
        shard.sort(key=lambda node: (node.zone, node.host) != (name, host))


def _choose_evenly(options: Sequence[Sequence[str]]) -> list[str]:
    """Choose one name from each list, so that the names are used as evenly as possible (an optimal semi-matching).

    The lists choose in order, and a later one can make earlier ones choose again. With [a, b] and [a], the first takes
    a. The second needs a too, so the first changes to the unused b. As in bipartite matching, a breadth-first search
    finds such a chain of changes, and it ends at the least used name.
    """
    chosen = [""] * len(options)
    users: dict[str, list[int]] = {name: [] for names in options for name in names}
    for newest, names in enumerate(options):
        taker = dict.fromkeys(names, newest)  # For each name that a chain reaches, the list that would take it.
        reached = list(taker)
        for name in reached:  # The queue of the search, which grows meanwhile.
            for user in users[name]:
                further = [other for other in dict.fromkeys(options[user]) if other not in taker]
                taker.update(dict.fromkeys(further, user))
                reached += further
        name = min(reached, key=lambda name: len(users[name]))
        while (earlier := taker[name]) != newest:  # Backwards along the chain, each list frees its former name.
            users[name].append(earlier)
            chosen[earlier], name = name, chosen[earlier]
            users[name].remove(earlier)
        users[name].append(newest)
        chosen[newest] = name
    return chosen


def choose_master(newcomer: NewNode, shards: Sequence[Sequence[NewNode]]) -> int:
    """Return the index of the shard for a new replica.

    Among the smallest shards, that is the one with the fewest nodes in the replica's zone, and then on its host.
    """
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
    """Divide all slots evenly among the masters, with the ranges of redis-cli, which computes in single precision."""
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
    """Let random pairs of replicas swap their masters, and undo each swap that raises the penalty.

    Return the first assignment that had the lowest penalty. redis-cli returns the last one, and so changes replicas
    without any benefit, even on a single host.
    """
    hosts = {node.host for choice in choices for node in (choice.replica, choice.master)}
    if len(hosts) == 1 or len(choices) < 2:
        return list(choices)
    # Below, a replica is an index into ``choices``, and a master is an index into ``masters``.
    masters = list(dict.fromkeys(choice.master for choice in choices))
    master_of = [masters.index(choice.master) for choice in choices]
    replicas_of = [{i for i, of in enumerate(master_of) if of == master} for master in range(len(masters))]

    def penalty_of(master: int) -> int:
        return _score_of_master(masters[master], [choices[replica].replica for replica in replicas_of[master]])

    def swap(first: int, second: int) -> None:
        master_of[first], master_of[second] = master_of[second], master_of[first]
        if master_of[first] != master_of[second]:
            for master in (master_of[first], master_of[second]):
                replicas_of[master] ^= {first, second}
                penalties[master] = penalty_of(master)

    penalties = list(map(penalty_of, range(len(masters))))
    lowest, best = sum(penalties), master_of.copy()
    for _ in range(_SWAPS_TRIED_PER_NODE * node_count):
        if not lowest:
            break
        first = rng.choice([replica for replica, master in enumerate(master_of) if penalties[master]])
        second = rng.randrange(len(choices) - 1)
        second += second >= first  # Any other replica but the first.
        swap(first, second)
        if (penalty := sum(penalties)) > lowest:
            swap(first, second)
        elif penalty < lowest:
            lowest, best = penalty, master_of.copy()
    return [ReplicaChoice(choice.replica, masters[master]) for choice, master in zip(choices, best, strict=True)]
