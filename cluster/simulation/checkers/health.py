"""Records which machines and links the injected faults have hindered, and which slots could be served despite them."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node
from cluster.store.persistence.aof_adapter import AofState

NOTICEABLE_MS: Final = 100
"""A delay of the network or of a disk that counts as a fault."""


class Health(Rule):
    def _init_state(self) -> None:
        self.served_ms: dict[int, int] = {}
        """The last time at which a master in reach of a majority has served each slot."""
        self._rested_ms = 0
        self.changed_ms = 0
        """The last time at which a machine has become healthy or unhealthy."""
        self._healthy: list[Node] = []
        self._lacks_command: set[Node] = set()
        """The members on which a fault has failed a replicated command, until their files have complete data again."""
        self._hindered_ms: dict[Node, int] = defaultdict(int)
        self._busy_ms: dict[Node, int] = defaultdict(int)
        """The last time at which a script has kept each node from serving. Such a node is still within reach."""
        self._cut_ms: dict[tuple[str, str], int] = defaultdict(int)
        self._in_sync: dict[int, dict[Node, int]] = {}
        """The replicas that were in sync when each slot was last served, with the start counts of their processes."""

    def after_iteration(self, node: Node) -> None:
        if node.is_durable and node.expected_errors and node.durability.failed_commands.name:
            self._lacks_command.add(node)
        elif not node.is_durable or (node.shard.has_data and node.server.aof.state is AofState.ON):
            self._lacks_command.discard(node)

    def before_start(self, node: Node) -> None:
        self._hindered_ms[node] = self.changed_ms = self.world.now_ms

    def ended(self, node: Node) -> None:
        self._hindered_ms[node] = self.world.now_ms

    def at_rest(self) -> None:
        self._rested_ms = self.world.now_ms

    def poll(self) -> None:
        world, network = self.world, self.world.network
        delay_ms = max(network.delay_ms[1], world.bus.uneven_ms, *world.bus.late_ms.values())
        is_slow = network.lost_percent or delay_ms >= NOTICEABLE_MS
        healthy = [machine for machine in (*world.nodes, *world.sentinels) if not is_slow and _works(machine)]
        for machine in (*world.nodes, *world.sentinels):
            if machine not in healthy:
                self._hindered_ms[machine] = world.now_ms
            elif machine.server.scripting.is_busy:
                self._busy_ms[machine] = world.now_ms
        for pair in (*network.cut, *network.rejected):
            self._cut_ms[pair] = world.now_ms
        healthy = self._connected(healthy) if network.cut or network.rejected else healthy
        if healthy != self._healthy:
            self._healthy, self.changed_ms = healthy, world.now_ms

    def _connected(self, machines: list[Node]) -> list[Node]:
        """Leave out the machine with the most broken links, until all reach each other."""

        def broken_links(one: Node) -> int:
            return sum(not self.world.network.is_reachable(one, other) for other in machines)

        while machines and broken_links(worst := max(machines, key=broken_links)):
            machines.remove(worst)
        return machines

    # -- reach ------------------------------------------------------------------------------------------

    def has_reached(self, holder: Node, node: Node, since_ms: int) -> bool:
        """Return whether no fault has hindered ``holder``, or its links with ``node``, from a time on."""
        self.poll()
        return max(self._hindered_ms[holder], self.cut_ms(holder, node), holder.resumed_ms, node.resumed_ms) < since_ms

    def cut_ms(self, one: Node, other: Node) -> int:
        """Return the last time at which packets between two nodes did not pass."""
        return max(self._cut_ms[one.ip, other.ip], self._cut_ms[other.ip, one.ip])

    def fault_ms(self, node: Node) -> int:
        """Return the last time at which a fault has hit a node or its links, or 0 if the world has rested since."""
        cuts = (at_ms for pair, at_ms in self._cut_ms.items() if node.ip in pair)
        last_ms = max(self._hindered_ms[node], self._busy_ms[node], node.resumed_ms, *cuts)
        return last_ms if last_ms >= self._rested_ms else 0

    # -- recovery ---------------------------------------------------------------------------------------

    @property
    def timeout_ms(self) -> int:
        """The longest node timeout, or the longer of the Sentinels' down-after time and failover timeout."""
        watched = [sentinel.watched for sentinel in self.world.sentinels if sentinel.is_ready]
        timeouts = [max(each.down_after_ms, each.failover_timeout_ms) for each in watched]
        return max(timeouts or [node.settings.cluster_node_timeout for node in self.world.nodes if node.has_started])

    @property
    def needs_full_coverage(self) -> bool:
        return any(node.in_cluster and node.settings.cluster_require_full_coverage for node in self._healthy)

    def unserved_slots(self) -> dict[int, list[Node]]:
        """Return the slots without service, each with the healthy nodes of its shard if a majority is healthy."""
        world, sources, found = self.world, self.world.checker.migrations.sources, dict[int, list[Node]]()
        able = [machine for machine in self._healthy if not self._has_lost_its_place(machine)]
        able = [machine for machine in able if machine not in self._lacks_command]
        for slot, (master, _) in world.checker.owners.of.items():
            if not self._note_service(slot, master):
                copies = [node for node in world.shard_of(master) if node in able]
                found[slot] = copies if _is_majority(able, self._voters(master)) else []
            elif not is_closed(master, slot):
                self.served_ms[slot] = world.now_ms
            elif master in able and any(node.is_master and node in able for node in world.shard_of(sources[slot])):
                found[slot] = [master]  # The copy is at the source, which must take the slot back.
        return found

    def _has_lost_its_place(self, node: Node) -> bool:
        """Return whether a cluster node has started with an empty disk, and has no role in a shard yet."""
        is_new = node in self.world.checker.operator_acts.erased and node.in_cluster
        return is_new and not (node.state.myself.slot_count or node.replication.state.link_up)

    def is_current_copy(self, node: Node, slot: int) -> bool:
        """Return whether a node is the slot's master, a member of its durable shard, or was in sync to the end."""
        was_in_sync = self._in_sync.get(slot, {}).get(node) == node.incarnation
        return was_in_sync or node.is_durable or self.world.checker.owners.is_master_of(slot, node)

    def _note_service(self, slot: int, master: Node) -> bool:
        """Return whether the rightful master of a slot works, in reach of a majority. The slot may be closed."""
        if not master.accepts(slot):
            return False
        network = self.world.network
        if network.cut or network.rejected:
            voters = self._voters(master)
            if not _is_majority([voter for voter in voters if network.is_reachable(master, voter)], voters):
                return False
        replicas = (node for node in self.world.nodes if node.is_ready and node.master is master)
        self._in_sync[slot] = {
            node: node.incarnation
            for node in replicas
            if node.replication.state.link_up and node.is_awake and network.is_reachable(node, master)
        }
        return True

    def _voters(self, master: Node) -> list[Node]:
        """Return the machines of which a majority can replace a master. Plain replication has only the master."""
        world = self.world
        if not master.in_cluster:
            return [*world.sentinels] or [master]
        if master.is_durable:
            return world.shard_of(master)
        return list(dict.fromkeys(owner.node for owner in world.checker.owners.of.values()))


def is_closed(node: Node, slot: int) -> bool:
    """Return whether the target of an atomic slot migration refuses a slot, because it has restarted without it."""
    return node.in_cluster and bool(node.migrations.engine.unfilled >> slot & 1)


def _is_majority(machines: list[Node], voters: list[Node]) -> bool:
    return 2 * sum(voter in machines for voter in voters) > len(voters)


def _works(machine: Node) -> bool:
    """Return whether a machine runs, and no fault of its disk, its connections or its password hinders it."""
    if not (machine.is_ready and machine.is_awake) or machine.has_lost_proxy:
        return False
    world, settings = machine.world, machine.settings
    is_stalled = any(end.stalled_until_ms > world.now_ms for end in machine.endpoints)
    has_closed_port = any(ip == machine.ip for ip, _port in world.network.closed_ports)
    is_locked_out = settings.masterauth and not settings.requirepass
    has_bad_disk = machine.has_bad_disk or machine.disk.sync_ms >= NOTICEABLE_MS
    # A member of a durable shard that has lost its files counts as failed until it has resynchronised.
    has_lost_files = machine.is_durable and machine in world.checker.operator_acts.changed_files
    awaits_data = has_lost_files and not (machine.leads or machine.replication.state.link_up)
    return not (is_stalled or has_closed_port or is_locked_out or has_bad_disk or awaits_data)
