"""One simulation: nodes, their network, replication of a small data set, and faults, all from one seed.

Use         ``world = World(seed=7)``, ``world.create_cluster(3, 1)``, ``world.run(10_000)``, ``world.check_healed()``.
            A failed check names the seed, which repeats the run exactly.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.gossip.nodes import ClusterHealth, Node, NodeFlags, new_node_id
from cluster.gossip.nodes_conf import format_nodes_conf
from cluster.gossip.state import new_state
from cluster.simulation.base import Simulation
from cluster.simulation.machines.node import BUS_PORT, NODES_CONF, SimulatedNode
from cluster.simulation.machines.server import PORT, Configuration, SimulatedServer, address_of
from cluster.slots.hashing import SLOT_COUNT

_FIRST_FOLLOWER: Final = 5000
_NODE_ID: Final = re.compile(r"\b[0-9a-f]{40}\b")


class World(Simulation[SimulatedNode]):
    """The simulation of a cluster."""

    masters_ask_first = True
    node_class: type[SimulatedNode] = SimulatedNode

    def __init__(self, seed: int, nodes: int = 6, **settings: int | bool | str) -> None:
        super().__init__(seed, {"cluster_enabled": True, "cluster_node_timeout": 1000} | settings)
        self.moving_slots: set[int] = set()
        """The slots that an operator moves key by key."""
        for _ in range(nodes):
            self.add_node()
        self.observe()

    @property
    def node_timeout_ms(self) -> int:
        timeout_ms = self.settings["cluster_node_timeout"]
        assert isinstance(timeout_ms, int)
        return timeout_ms

    def write_limit_ms(self, server: SimulatedNode) -> int:
        """Return one and a half node timeouts: a ping leaves within half of one, and is unanswered for a whole one."""
        return self.node_timeout_ms * 3 // 2 + self.slack_ms

    def check_old_master(self, server: SimulatedNode, successor: SimulatedServer, replaced_ms: int) -> None:
        """Fail if ``server`` was replaced because it refused connections, and has had the time to notice that.

        Such an election comes sooner than a node timeout after the server was cut off. So can one that an operator
        orders, or one that began before the cut. Only ``write_limit_ms`` holds for those.
        """
        isolated_ms = self.isolated_ms(server)
        if isolated_ms is None or self.checker.had_takeover or self.history.is_forced(successor):
            return
        if self.checker.crashed_ms.get(server, 0) <= server.started_ms + self.news_ms:
            return  # No node has taken this process for crashed.
        late_ms = self.now_ms - max(replaced_ms, server.resumed_ms)
        if replaced_ms - (self.now_ms - isolated_ms) < self.node_timeout_ms // 2 and late_ms > self.slack_ms:
            self.checker.fail(f"{server} refuses connections, was replaced, and accepts a write {late_ms} ms later")

    def data_age_ms_max(self, server: SimulatedServer) -> int:
        factor = server.settings.cluster_replica_validity_factor
        ping_ms = server.settings.repl_ping_replica_period * 1000
        return factor and ping_ms + (factor + 1) * self.node_timeout_ms + self.load_ms + self.slack_ms

    def observe(self) -> None:
        self.checker.note_working_masters(self.nodes)
        super().observe()

    def hears_majority(self, server: SimulatedNode) -> bool:
        by_id = {node.state.myself.node_id: node for node in self.nodes}
        heard = 0
        for peer in server.state.nodes.values():
            if peer.is_master and peer.slot_count:
                other = by_id.get(peer.node_id)
                heard += other is server or (
                    other is not None and other.is_awake and self.network.passes(other, server)
                )
        return heard >= server.state.quorum

    def with_names(self, text: str) -> str:
        """Return ``text`` with ``node3`` in place of the id of that node."""
        names = {node.node_id: node.name for node in self.nodes if node.server.engine is not None}
        return _NODE_ID.sub(lambda match: names.get(match[0], match[0]), text)

    # -- building -----------------------------------------------------------------------------------

    def add_node(self, nodes_conf: str = "") -> SimulatedNode:
        """Add a running node that knows no other node, or those of its ``nodes_conf``."""
        node = self.node_class(self, len(self.nodes))
        if nodes_conf:
            node.disk.write(NODES_CONF, nodes_conf.encode())
        return self.add(node)

    def add_follower(self, master: SimulatedNode) -> SimulatedServer:
        """Add a server without cluster mode that replicates ``master``, whatever role that node has later."""
        index = _FIRST_FOLLOWER + len(self.followers)
        follower = SimulatedServer(self, index, f"follower{len(self.followers)}")
        own: Configuration = {"cluster_enabled": False, "cluster_plain_port": 0, "durable_writes": "no"}
        self.own_settings[index] = own | {"replicaof": f"{master.ip} {PORT}"}
        self.followers.append(follower)
        follower.start()
        return follower

    def create_cluster(self, masters: int, replicas_each: int) -> None:
        """Make a cluster of all nodes: the first ``masters`` share the slots, the others replicate them in turn."""
        assert masters * (1 + replicas_each) == len(self.nodes)
        for index, node in enumerate(self.nodes):
            node.command("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
            if index < masters:
                first, last = index * SLOT_COUNT // masters, (index + 1) * SLOT_COUNT // masters - 1
                node.command("CLUSTER", "ADDSLOTSRANGE", first, last)
        for node in self.nodes[1:]:
            self.meet(node, self.nodes[0])
        self.run_until(self._all_know_each_other, 20_000)
        for index, node in enumerate(self.nodes[masters:]):
            node.replicate(self.nodes[index % masters])
        self.run_until(self.is_healed, 30_000)
        self.run_until(self.history.copies_are_equal, 30_000)
        self.history.run_clients()

    def start_cluster(self, masters: int, replicas_each: int) -> None:
        """Start nodes whose nodes.conf names them all. This is quicker to simulate than :meth:`create_cluster`."""
        regular = masters * (1 + replicas_each)
        nodes = regular + self.spare_replicas
        state = new_state(new_node_id(self.rng), self.now_ms)
        everything = [state.myself]
        for _ in range(nodes - 1):
            everything.append(Node(new_node_id(self.rng), NodeFlags.MASTER, created_ms=self.now_ms))
            state.add_node(everything[-1])
        for index, node in enumerate(everything):
            node.ip, node.port, node.bus_port = address_of(index), PORT, BUS_PORT
            if index < masters:
                node.config_epoch = index + 1
                first, end = index * SLOT_COUNT // masters, (index + 1) * SLOT_COUNT // masters
                state.assign_free_range(first, end - 1, node)
            else:
                state.turn_into_replica(node)
                state.set_replica_of(node, everything[index % masters if index < regular else 0])
        state.current_epoch = masters
        lines = format_nodes_conf(state).splitlines(keepends=True)
        lines[0] = lines[0].replace("myself,", "")
        for index in range(nodes):
            role = "master" if index < masters else "slave"
            mine = lines[index].replace(f" {role} ", f" myself,{role} ", 1)
            self.add_node("".join([*lines[:index], mine, *lines[index + 1 :]]))
        for _ in range(self.follower_count):
            self.add_follower(self.nodes[0])
        self.run_until(self.is_serving, 120_000)
        self.run_until(self.history.copies_are_equal, 30_000)

    def meet(self, node: SimulatedNode, other: SimulatedNode) -> None:
        """Send CLUSTER MEET to ``node``."""
        node.order("CLUSTER", "MEET", other.ip, PORT)

    # -- faults ---------------------------------------------------------------------------------------

    def heal(self) -> None:
        """End all faults: repair network and disks, and resume or restart every node."""
        self.mend_network()
        self.bus.damages_snapshot_to.clear()
        for node in self.copies():
            node.process.calls_until_crash = None
            node.repair_disk()
            if node.is_stopped:
                self.scheduler.after(10, node.start_when_down)  # A SIGTERM may wait for it.
            node.resume()
            node.start_when_down()

    # -- checks -----------------------------------------------------------------------------------------

    def is_serving(self) -> bool:
        """Return whether every running node reports ok."""
        return all(node.state.health is ClusterHealth.OK for node in self.nodes if node.is_running)

    def is_healed(self) -> bool:
        """Return whether all running nodes report ok, agree on owners, roles and epochs, and await no failover."""
        running = [node for node in self.nodes if node.is_running]
        if self.moving_slots or any(node.is_starting or node.server.stopping.is_requested for node in running):
            return False
        if any(node.state.manual.end_ms for node in running):
            return False
        views = [self._view(node) for node in running]
        return all(view == views[0] for view in views) and self.is_serving()

    def check_healed(self, limit_ms: int = 60_000) -> int:
        """Wait until all nodes agree, then check the cluster. Return the milliseconds until they agreed."""
        took_ms = self.run_until(self.is_healed, limit_ms)
        self.checker.check_agreement()
        self.history.is_writing = False
        # A master whose disk has just been repaired may still resign meanwhile.
        self.run_until(lambda: self.history.copies_are_equal() and self.is_healed(), limit_ms)
        self.history.check_copies()
        self.history.check_end()
        self.history.is_writing = True
        return took_ms

    def _all_know_each_other(self) -> bool:
        ids = {node.state.myself.node_id for node in self.nodes}
        return all(
            set(node.state.nodes) == ids and all(peer.is_myself or peer.link for peer in node.state.nodes.values())
            for node in self.nodes
        )

    def _view(self, node: SimulatedNode) -> dict[str, object]:
        return {peer_id: self._view_of(peer) for peer_id, peer in node.state.nodes.items()}

    @staticmethod
    def _view_of(peer: Node) -> tuple[object, ...]:
        epoch = peer.config_epoch if peer.is_master else 0
        return (peer.is_master, peer.master and peer.master.node_id, epoch, bytes(peer.slots), peer.is_fail)
