"""The jobs that form a cluster, and that add, move, remove or replace its nodes.

A step gives the name ``newcomer`` to the node that it adds.
"""

from __future__ import annotations

from typing import Final

from cluster.simulation import convergence
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.operator.job import Job, Words, forget_removed_nodes, master_of
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import POLL_MS, World
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.placement import master_count


def _start_empty(world: World, **directives: int | bool | str) -> Node:
    node = world.new_node(**{"cluster_enabled": True, **directives})
    node.start()
    world.run_until(lambda: node.has_started or not node.is_running)
    world.names["newcomer"] = [node]
    return node


def _has_slots(node: Node) -> bool:
    return node.is_master and node.state.myself.slot_count > 0


def _nodes_knowing(nodes: list[Node], node_id: str) -> list[Node]:
    return [node for node in nodes if node.in_cluster and node.node_id != node_id and node_id in node.state.nodes]


def _outwait_ban(world: World, leaving: list[Node]) -> None:
    """Wait for the end of the ban if a failover has given slots to a leaving node after others had forgotten it."""

    def is_forgotten_owner(old: Node) -> bool:
        nodes = [node for node in world.present if node.is_ready and node.in_cluster]
        return old in nodes and _has_slots(old) and any(old.node_id not in node.state.nodes for node in nodes)

    world.end_faults()
    begin_ms = world.now_ms
    for old in leaving:
        while is_forgotten_owner(old) and world.now_ms - begin_ms < 1000 * old.settings.cluster_blacklist_ttl:
            world.run(POLL_MS)


class Change(Job):
    """A job in which nodes (``changing``) join or leave.

    A failed run can leave them halfway, so convergence does not depend on them.
    """

    def __init__(self, world: World, *changing: Node) -> None:
        super().__init__(world)
        self._changing = [node for node in changing if node not in world.away]
        self._is_recovering = False

    def recover(self) -> None:
        self.world.end_faults()
        self._is_recovering = True
        self._update_away()
        self.world.heal()
        self._is_recovering = False
        self._update_away()

    def _update_away(self) -> None:
        """Treat joining and leaving nodes without slots as absent while the cluster recovers."""
        world = self.world
        halfway = [node for node in self._changing if self._is_recovering and node in world.nodes]
        world.away[:] = [node for node in world.away if node not in self._changing]
        world.away += [node for node in halfway if not _has_slots(node)]
        if self._is_recovering:
            world.scheduler.after(POLL_MS, lambda: self._update_away() if self._is_recovering else None)


class Join(Change):
    """``add-node`` or ``meet`` for an empty node, or ``replicate``. With ``peer``, the node joins that one's shard."""

    def __init__(self, world: World, node: Node, peer: Node | None, command: str) -> None:
        super().__init__(world, node)
        self._node, self._peer, self._command = node, peer, command

    def command_line(self) -> Words:
        """Return the command. As redis-cli, ``add-node`` adds no node twice, so another command does the rest."""
        node, other = self._node, self.contact(self._node)
        role = ("--master-id", master_of(self.world, self._peer).node_id) if self._peer else ()
        if self._command == "add-node" and not (node.has_started and len(node.state.nodes) > 1):
            return "add-node", contact(node), other, *role
        return ("replicate", contact(node), role[1]) if role else ("meet", other, contact(node))

    def has_succeeded(self) -> bool:
        return self.cli.status == 0 or self._has_reported_migration()

    def _has_reported_migration(self) -> bool:
        """Return whether the CLI has rightly said that the node has left its new master, for an orphaned one."""
        has_migrated = self.has_migrated(self._node)
        return has_migrated and self.cli.status == 1 and self.cli.has_printed("is no longer a replica of")

    def missing(self, nodes: list[Node]) -> str:
        node = self._node
        if node not in nodes or not self.is_undisturbed():
            return ""
        if not _nodes_knowing(nodes, node.node_id):
            return f"no node knows {node}"
        if self._peer is None or self.has_migrated(self._peer):
            return ""  # Replica migration has taken the peer to another shard.
        is_elsewhere = node not in self.world.shard_of(self._peer) and not self._has_reported_migration()
        return f"{node} is not in the shard of {self._peer}" if is_elsewhere else ""


def add_node(world: World, nodes: list[Node], command: str = "add-node") -> None:
    """Add a replica to the shard of a node, or without a node an empty master. ``meet`` does that in two commands."""
    peer = nodes[0] if nodes else None
    node = _start_empty(world, **peer.directives if peer else {"durable_writes": "no"})
    if command == "meet":
        Join(world, node, None, command).execute()
    if command != "meet" or peer is not None:
        Join(world, node, peer, command).execute()


def replicate(world: World, nodes: list[Node]) -> None:
    """Make the first node a replica in the shard of the second one, unless it has become a master."""
    if len(nodes) == 2:
        Join(world, nodes[0], nodes[1], "replicate").execute()


class Removal(Change):
    """A job after which no node knows ``old``. The operator then switches that machine off."""

    def __init__(self, world: World, old: Node, *others: Node) -> None:
        super().__init__(world, old, *others)
        self._old, self._old_id = old, old.node_id

    def recover(self) -> None:
        _outwait_ban(self.world, [self._old])
        super().recover()

    def ended(self, *, has_succeeded: bool) -> None:
        if has_succeeded:
            self.world.retire(self._old)

    def missing(self, nodes: list[Node]) -> str:
        """Name the nodes that know the old one. The CLI may warn that it has not told a failed node."""
        notified = [node for node in nodes if not self.cli.has_printed(f"Node {contact(node)} has failed")]
        knowers = _nodes_knowing(notified if self.may_meet_fault else nodes, self._old_id)
        return f"{knowers} still know {self._old}" if knowers else ""

    def _removal(self, *options: int | str) -> Words:
        """Return the words of ``del-node``, or nothing if no node knows the old one."""
        if knowers := _nodes_knowing(self.world.present, self._old_id):
            return "del-node", contact(self.world.rng.choice(knowers)), self._old_id, *options
        self.world.retire(self._old)
        return ()


class DelNode(Removal):
    """``del-node``, following the manual's procedure."""

    def __init__(self, world: World, old: Node, options: Words) -> None:
        super().__init__(world, old)
        self._options = options

    def command_line(self) -> Words:
        world, old = self.world, self._old
        successors = [node for node in world.present if node.master is old is not node]
        if _has_slots(old) and successors and "--move-slots" not in self._options:
            if self.may_meet_fault:  # The replica may be down, or the failover may time out. An operator then retries.
                successors[0].try_command("CLUSTER", "FAILOVER")
                world.converge()
            # Even in a converged world, a replica refuses while its bus link to the master is being renewed.
            world.run_until(lambda: not _has_slots(old) or successors[0].try_command("CLUSTER", "FAILOVER"))
            world.run_while(lambda: _has_slots(old) or convergence.why_not_converged(world), f"{old} is not a replica")
        return self._removal(*self._options)

    def has_succeeded(self) -> bool:
        """Accept the status 1 if it names only lost nodes. As in Redis, a sole master may never mark those as FAIL."""
        errors = [line for line in self.cli.lines if line.startswith("[ERR]")]
        lost = tuple(f"[ERR] Left out: node {contact(node)}:" for node in self.world.away)
        return self.cli.status == 0 or (bool(errors) and all(line.startswith(lost) for line in errors))


class HandOver(Removal):
    """``hand-over`` of one node."""

    def __init__(self, world: World, old: Node, new: Node) -> None:
        super().__init__(world, old, new)
        self._new = new
        self._shards: dict[Node, set[object]] = {}
        """The shards in which the old and the new node have been during this run."""

    def recover(self) -> None:
        """Repair an undo that was cut short too. Nodes then know the new node's old id."""
        super().recover()
        forget_removed_nodes(self.world)

    def command_line(self) -> Words:
        self._shards, self._began_ms = {self._old: set(), self._new: set()}, self.world.now_ms
        is_begun = self._old in self.world.nodes and _nodes_knowing(self.world.present, self._old_id)
        pair = f"{contact(self._old)}={contact(self._new)}"
        options = ["--allow-differences"] * bool(self._old.settings.shares_users)  # They come when the node joins.
        return ("hand-over", self.contact(self._old, self._new), pair, *options) if is_begun else self._removal()

    def watch(self) -> None:
        for node, shards in self._shards.items():
            shards.add(self.world.checker.roles[node].shard)

    def _has_joined_shard(self) -> bool:
        """Return whether the new node is in the old one's shard, or replica migration has separated the two."""
        roles = self.world.checker.roles
        if any(map(self.has_migrated, self._shards)):
            return bool(self._shards[self._old] & self._shards[self._new])
        return roles.are_of_one_shard(self._old, self._new)

    def ended(self, *, has_succeeded: bool) -> None:
        if has_succeeded and not self._has_joined_shard():
            self.world.fail(f"hand-over has succeeded, but {self._new} is not in the shard of {self._old}")
        super().ended(has_succeeded=has_succeeded)


class Shrink(Change):
    """``shrink`` for nodes of ``cluster-members``, following the manual's procedure."""

    def __init__(self, world: World, leaving: list[Node]) -> None:
        super().__init__(world, *leaving)
        self._leaving = leaving

    def recover(self) -> None:
        _outwait_ban(self.world, self._leaving)
        super().recover()

    def command_line(self) -> Words:
        return "shrink", self.contact(*self._leaving), *(node.name for node in self._leaving)

    def _update_away(self) -> None:
        """Count the nodes that are reset as away, but no other replica, because it may have to take over.

        A durable master whose slots and replicas are gone refuses clients until the repeated command removes it, so
        it is away too while the cluster recovers.
        """
        world = self.world
        outside = [node for node in self._leaving if node.has_started and len(node.state.nodes) == 1]
        if self._is_recovering:
            inside = [node for node in self._leaving if node not in outside]
            outside += [node for node in inside if self._is_emptied_durable_master(node)]
        world.away[:] = [node for node in world.away if node not in self._leaving] + outside
        if self._is_recovering:
            world.scheduler.after(POLL_MS, lambda: self._update_away() if self._is_recovering else None)

    def _is_emptied_durable_master(self, node: Node) -> bool:
        if not (node.is_ready and node.is_durable and node.is_master) or _has_slots(node):
            return False
        return not any(other.has_started and other.master is node is not other for other in self.world.nodes)

    def ended(self, *, has_succeeded: bool) -> None:
        self._update_away()

    def missing(self, nodes: list[Node]) -> str:
        known = [node for node in self._leaving if _nodes_knowing(nodes, node.node_id)]
        return f"{known} are still known" if known else ""


def shrink(world: World, nodes: list[Node]) -> None:
    """Remove members with the CLI, switch them off, and shorten the list. ``grow-again`` brings them back."""
    leaving = list(nodes)
    Shrink(world, leaving).execute()
    for node in leaving:
        world.retire(node)
    world.retired = leaving
    _renew_lists(world)


def _renew_lists(world: World) -> None:
    """Set each node's ``cluster-members`` to the current machines, at run time and in its file."""
    entries = " ".join(f"{node.name}:{PORT}" for node in world.nodes)
    for node in world.nodes:
        node.directives["cluster_members"] = entries
        node.try_command("CONFIG", "SET", "cluster-members", entries)


def _even_out_shards(world: World) -> None:
    """Move surplus replicas to shards that lack one. New members would fill those first, and form no new shard."""
    size = int(world.nodes[0].directives["cluster_replicas"]) + 1
    shards = [world.shard_of(node) for node in world.present if node.is_master]
    surplus = [replica for shard in shards for replica in shard[size:]]
    vacancies = [shard[0] for shard in shards for _ in range(size - len(shard))]
    for replica, master in zip(surplus, vacancies, strict=False):
        replica.try_command("CLUSTER", "REPLICATE", master.node_id)
        world.converge()


def grow(world: World, _nodes: list[Node]) -> None:
    """Add one shard's nodes to ``cluster-members``, and start them. They get the name ``grown``."""
    _even_out_shards(world)
    models = world.nodes[: int(world.nodes[0].directives["cluster_replicas"]) + 1]
    world.names["grown"] = [world.new_node(**model.directives) for model in models]
    world.network.names |= {node.name: node.ip for node in world.names["grown"]}
    _renew_lists(world)
    for node in world.names["grown"]:
        node.start()


def grow_again(world: World, _nodes: list[Node]) -> None:
    """Start the members of the last ``shrink`` on their old disks. The others get the long list at their next start."""
    _even_out_shards(world)
    back, world.retired = world.retired, []
    world.nodes += back
    world.names["grown"] = list(back)
    entries = " ".join(f"{node.name}:{PORT}" for node in world.nodes)
    for node in world.nodes:
        node.directives["cluster_members"] = entries
    for node in back:
        node.start_when_down()


def del_node(world: World, nodes: list[Node], *options: int | str) -> None:
    """Remove nodes, whether they run or are away."""
    for node in nodes:
        DelNode(world, node, options).execute()


def hand_over(world: World, nodes: list[Node]) -> None:
    """Replace a node by a new one."""
    HandOver(world, nodes[0], _start_empty(world, **nodes[0].directives)).execute()


def create(world: World, _nodes: list[Node], count: int, replicas: int) -> None:
    """Begin the world with ``create``, for so many nodes and so many replicas of each master."""
    masters = master_count(count, replicas)
    world.slots = [number * SLOT_COUNT // masters + offset for number in range(masters) for offset in (2, 100)]
    nodes = [_start_empty(world) for _ in range(count)]
    if world.cli.call("create", *map(contact, nodes), "--replicas", replicas):
        world.fail(f"create fails: {world.cli.lines[-3:]}")
    if unserved := [slot for slot in world.slots if world.owner_of(slot) is None]:
        world.fail(f"create has succeeded, but no master serves the slots {unserved}")
    world.run_while(lambda: convergence.why_not_converged(world) or convergence.lag(world))


STEPS: Final[Steps] = {
    "create": create,
    "add-node": add_node,
    "replicate": replicate,
    "del-node": del_node,
    "hand-over": hand_over,
    "grow": grow,
    "shrink": shrink,
    "grow-again": grow_again,
}
