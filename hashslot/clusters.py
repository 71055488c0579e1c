"""A Redis Cluster that is healthy immediately, because every node starts with a complete nodes.conf."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Sequence
from functools import partial
from inspect import signature
from typing import TYPE_CHECKING, Any, Final, Unpack

from hashslot.cluster_views import View, first_slot, master_of_slots, views_of
from hashslot.connection import as_bytes
from hashslot.directives import values_of, word_of
from hashslot.durable_members import can_elect, durable_field, durable_position, has_lost_its_data, has_replicated
from hashslot.errors import FaultError, ReplyError, StartError
from hashslot.faults import Fault
from hashslot.health import absent_masters, cluster_problems
from hashslot.injection import answering, exclusive, setting_of
from hashslot.libraries import Endpoint
from hashslot.lifecycle import PATIENCE_S, Options
from hashslot.listening import LOOPBACK
from hashslot.migrations import Migrations, SlotTraffic
from hashslot.server import Server, ask_all, fields
from hashslot.server_set import ServerSet
from hashslot.slot_moves import SlotMove
from hashslot.slots import SLOT_COUNT, key_slot
from hashslot.snapshots import empty_snapshot
from hashslot.topology import AnyServer

if TYPE_CHECKING:
    from redis.cluster import RedisCluster

_REAL_TIMEOUT_MS: Final = 500
_ELECTION_S: Final = 60.0
"""The longest wait for a replica that takes over. On a busy machine, the votes may take many seconds."""
_NO_ELECTION: Final = "no master can be elected, because too many members"
_REFRESH_PAUSE: Final = "topology_refresh_min_interval"


class Cluster(ServerSet):
    """A Redis Cluster with ``masters`` masters and ``replicas`` replicas of each.

    ``nodes`` has first the masters, then the replicas. With three masters, ``nodes[3]`` is a replica of ``nodes[0]``.
    """

    def __init__(self, masters: int = 3, replicas: int = 1, **options: Unpack[Options]) -> None:
        if masters < 1 or replicas < 0:
            raise ValueError("a cluster needs at least one master, and the number of replicas cannot be negative")
        if options.get("unix_socket"):
            raise ValueError("a cluster redirects its clients to ports, so they cannot use Unix sockets")
        super().__init__(**options)
        self.master_count = masters
        self.replica_count = replicas
        self._ids: dict[str, str] = {}
        self._histories: list[str] = []
        self._log_sizes: dict[Server, int] = {}
        """The length of each log when the wait for a healthy cluster began."""

    def _forget_faults(self) -> None:
        super()._forget_faults()
        self._migrations = Migrations(self)

    def _names(self) -> list[str]:
        names = [f"master-{number + 1}" for number in range(self.master_count)]
        names += [f"replica-{number + 1}" for number in range(self.master_count * self.replica_count)]
        self._ids = {name: os.urandom(20).hex() for name in names}
        self._histories = [os.urandom(20).hex() for _ in range(self.master_count)]
        return names

    def _reserve_ports(self, count: int) -> list[int]:
        return self._lease(count, self._first_port, with_bus=True)

    def _first_masters(self) -> list[Server]:
        return self.nodes[: self.master_count]

    def _own_directives(self, server: Server) -> dict[str, Any]:
        # Without a crash timeout, a master can restart without a failover.
        ours: dict[str, Any] = {"cluster-crash-timeout": 0} if self.is_hashslot else {}
        if self.is_hashslot and "failover-behavior" not in self._settings:
            ours["failover-behavior"] = "hashslot"
        return {"cluster-enabled": True, "cluster-config-file": "nodes.conf", **ours}

    @property
    def _has_open_bus(self) -> bool:
        """True if other machines can join servers that have a password. It protects only the bus of Hashslot."""
        addresses = values_of(self._settings, "bind") or [self.host]
        has_password = bool(self.nodes[0].first_access.operator.password)
        return addresses != [LOOPBACK] and has_password and not self._uses_tls and not self.is_hashslot

    def _check_directives(self, count: int) -> None:
        super()._check_directives(count)
        for name, needed in (("cluster-enabled", "yes"), ("cluster-config-file", "nodes.conf"), ("cluster-port", "0")):
            if word_of(self._settings, name) not in ("", needed):
                raise StartError(f"the directive {name} of a cluster can only be {needed}")
        if self._is_durable and not self.replica_count:
            raise StartError("durable-writes needs replicas")

    def _files(self, server: Server) -> dict[str, str | bytes]:
        shard = self.nodes.index(server) % self.master_count
        # With the same replication history, replicas need no full sync at startup.
        files: dict[str, str | bytes] = {"nodes.conf": self._nodes_conf(server)}
        if self.replica_count:
            files["dump.rdb"] = empty_snapshot(self._histories[shard])
        return files

    def _nodes_conf(self, myself: Server) -> str:
        lines = []
        hostname = word_of(self._settings, "cluster-announce-hostname")  # Gossip would tell it only later.
        for index, node in enumerate(self.nodes):
            shard = index % self.master_count
            is_master = index < self.master_count
            flags = ("myself," if node is myself else "") + ("master" if is_master else "slave")
            master = "-" if is_master else self._ids[self.nodes[shard].name]
            slots = _slots_of(shard, self.master_count) if is_master else ""
            address = f"{node.host}:{node.port}@{node.bus_port}" + (f",{hostname}" if hostname else "")
            lines.append(f"{self._ids[node.name]} {address} {flags} {master} 0 0 {shard + 1} connected{slots}")
        lines.append(f"vars currentEpoch {self.master_count} lastVoteEpoch 0")
        return "\n".join(lines) + "\n"

    # Clients and roles --------------------------------------------------------------------------------------

    def client(self, **options: Any) -> RedisCluster:
        """Return a ``redis.cluster.RedisCluster``.

        The client is configured to find the new master at once after a failover. By default, redis-py 8 looks for a new
        master only once per second, and so never finds it in a test that has frozen the clock.
        """
        from redis.cluster import ClusterNode, RedisCluster

        nodes = [ClusterNode(node.host, node.port) for node in self._reachable()]  # type: ignore[no-untyped-call]
        settings = self.nodes[0].access.client_options
        if _REFRESH_PAUSE not in signature(RedisCluster).parameters or _REFRESH_PAUSE in options:
            return RedisCluster(startup_nodes=nodes, **{**settings, **options})
        client = RedisCluster(startup_nodes=nodes, **{**settings, **options, _REFRESH_PAUSE: 0})
        # After a failed refresh, redis-py backs off using time.monotonic, which never advances in frozen time.
        vars(client.nodes_manager)["_refresh_due"] = lambda *_, **__: True
        return client

    @property
    def url(self) -> str:
        """The URL of one node. Cluster clients ask this node for the others."""
        return self._endpoint().server.url

    def _endpoint(self) -> Endpoint:
        return super()._endpoint()._replace(is_cluster=True)

    def slot_of(self, key: str | bytes) -> int:
        """Return the hash slot of a key."""
        return key_slot(as_bytes(key))

    @exclusive
    def master_of(self, key: str | bytes | int) -> Server:
        """Return the master that serves a key or a slot, according to the running nodes."""
        return master_of_slots(views_of(self._reachable()), 1 << self._slot(key))

    def _slot(self, key: str | bytes | int) -> int:
        if isinstance(key, int) and not 0 <= key < SLOT_COUNT:
            raise LookupError(f"no running master serves slot {key}")
        return key if isinstance(key, int) else self.slot_of(key)

    def _executor_of(self, key: str | bytes) -> Server:
        if self.slot_of(key) not in self._migrations.open:
            return self.master_of(key)
        move, _ = self._migrations.open[self.slot_of(key)]
        move.locate(views_of(self._reachable()))
        return move.source if as_bytes(key) in move.keys() else move.target  # noqa: SIM118

    def _served_slots(self, server: Server) -> int:
        """Read them from nodes.conf, because the server may not answer."""
        with contextlib.suppress(OSError, ValueError):
            lines = (server.directory / "nodes.conf").read_text().splitlines()
            return View("\n".join(line for line in lines if "myself" in line)).slots
        return 0

    def replicas_of(self, node: Server | str | int) -> list[Server]:
        """Return the running replicas of a master."""
        node_id = self._ids[self.node(node).name]
        return [other for other, view in views_of(self._reachable()).items() if view.master == node_id]

    def _time_to_live(self, server: Server, key: bytes) -> int:
        return int(ask_all([server], ("ASKING",), ("TTL", key))[0][1])  # The key's slot may be half migrated.

    # States -------------------------------------------------------------------------------------------------

    @exclusive
    def fail_over(self, node: AnyServer, *, real: bool = False) -> Server:
        """Have a replica take over from the master ``node``. Return the new master when all nodes agree on it.

        No write is lost, and the old master becomes a replica. With ``real=True``, kill the master and wait until the
        other nodes detect this, which takes a second or two.
        """
        master = self._disturb(node)
        replicas = self.replicas_of(master)
        if not replicas:
            raise ValueError(f"{master!r} has no running replica")
        if not master.is_reachable:
            raise ValueError(f"{master!r} is killed or paused")
        slots = views_of([master])[master].slots

        def is_replaced() -> bool:
            return master_of_slots(views_of(self._reachable()), slots) is not master

        if not slots or is_replaced():
            raise ValueError(f"{master!r} serves no slots")
        what = f"a replica to take over from {master!r}"
        if real:
            able = set(filter(_may_take_over, replicas)) - self._faults.servers_with("loading")
            if not any(self._has_voters(replica, without=master) for replica in able):
                raise ValueError(f"without {master!r}, none of its replicas could win a majority of the votes")
            with self._faults.during(Fault("fail_over", [master])), self._short_node_timeout():
                self.kill(master, noticed=False)
                self.wait_for(is_replaced, what)
                self._noticed.update(self._faults.active("kill", on=master))
                self._wait_for_agreement(master, slots)
        else:
            successor = _by_priority(self._successors(master, replicas))[0]
            if not self._has_voters(successor):
                voters = "its shard" if self._is_durable else "the masters"
                raise ValueError(f"{master!r} cannot reach a majority of {voters}, which a failover needs")
            with self._faults.during(Fault("fail_over", [master])):
                self._command_and_wait(lambda: successor.call("CLUSTER", "FAILOVER"), is_replaced, what)
                self._wait_for_agreement(master, slots)
        return master_of_slots(views_of(self._reachable()), slots)

    def _has_voters(self, replica: Server, without: Server | None = None) -> bool:
        """Return whether a replica can reach a majority of the nodes that would elect it."""
        nodes = {node for node in self._side_of(replica) if node.is_reachable and node is not without}
        voters = views_of([replica])[replica].voters
        for shard in self._durable_shards:
            if replica in shard:
                voters = {self._ids[node.name] for node in shard}
                nodes -= self._faults.servers_with("loading")
        return 2 * sum(self._ids[node.name] in voters for node in nodes) > len(voters)

    def _wait_for_agreement(self, former: Server, slots: int) -> None:
        """Wait for the end of a failover. While other faults last, the cluster may never become healthy."""
        others = [fault for fault in self._faults.active("kill", "pause", "partition") if fault.servers != [former]]
        if not others and not self._sides and not self._stalled():
            self.wait_until_ok()
            return
        nodes = [node for node in self._side_of(former) if node.is_reachable]

        def agree() -> bool:
            self._follow_failovers()
            owners = {view.owner_of(first_slot(slots)) for view in views_of(nodes).values()}
            return len(owners) == 1 and self._ids[former.name] not in owners

        self.wait_for(agree, f"the nodes to agree on the successor of {former!r}")
        self._wait_for_role(former if former.is_reachable else nodes[0])

    @contextlib.contextmanager
    def _short_node_timeout(self) -> Iterator[None]:
        """Shorten the node timeout for one failover. If it stayed, a busy machine would cause further failovers."""
        before = {node: setting_of(node, "cluster-node-timeout") for node in self._reachable()}
        try:
            ask_all(list(before), ("CONFIG", "SET", "cluster-node-timeout", _REAL_TIMEOUT_MS))
            yield
        finally:
            for node, value in before.items():
                if node.is_reachable:
                    node.call_with_retry("CONFIG", "SET", "cluster-node-timeout", value)

    @exclusive
    def half_migrate(self, key: str | bytes | int, to: AnyServer | None = None) -> Server:
        """Move half of a slot's keys to another master, and return that master.

        ``key`` is a slot number, or a key of the slot. If you pass a key, it is among those that move, so its old
        master answers ASK. A command with keys on both masters gets TRYAGAIN. :meth:`heal` and :meth:`move_slot` finish
        the move, also after a failover of either master. In a cluster of durable shards, this method raises ReplyError.
        """
        move = self._plan_move(key, to)
        views = self._migrations.locate(move, self._reachable())
        fault = Fault("half_migrate", [move.source, move.target], slot=move.slot)
        self._take_over_move(move)
        self._migrations.begin(move, fault)
        self._faults.add(fault)
        name = b"" if isinstance(key, int) else as_bytes(key)
        others = sorted(set(move.keys()) - {name})
        chosen = others[: len(others) // 2]
        move.move([name, *chosen] if name else chosen)
        self._migrations.wait_for_replicas(move, views)
        return move.target

    @exclusive
    def move_slot(self, key: str | bytes | int, to: AnyServer | None = None, *, back_and_forth: bool = False) -> Server:
        """Move a slot with all its keys to another master, and return this master. ``key`` is a key or a slot.

        With ``back_and_forth=True``, keep moving it as :meth:`moving_slot` does, until :meth:`heal`.
        """
        if back_and_forth:
            return self._start_traffic(key, to, ends_with_heal=True).fault.servers[1]
        move = self._plan_move(key, to)
        fault = Fault("move_slot", [move.source, move.target], slot=move.slot)
        with self._faults.during(fault):
            self._take_over_move(move)
            self._migrations.complete(move, fault, self._reachable())
        return move.target

    @contextlib.contextmanager
    def moving_slot(self, key: str | bytes | int, to: AnyServer | None = None) -> Iterator[SlotTraffic]:
        """Keep moving a slot to another master and back until the block ends.

        After each move, the slot stays in place until clients have followed their redirections. It also stays while
        another fault prevents a move. If a move has failed, FaultError is raised at the end of the block.
        """
        traffic = self._start_traffic(key, to, ends_with_heal=False)
        try:
            yield traffic
        finally:
            traffic.stop()

    @exclusive
    def _start_traffic(self, key: str | bytes | int, to: AnyServer | None, *, ends_with_heal: bool) -> SlotTraffic:
        move = self._plan_move(key, to)
        fault = self._faults.add(Fault("moving_slot", [move.source, move.target], slot=move.slot))
        traffic = SlotTraffic(self._migrations, move, fault, ends_with_heal=ends_with_heal)
        try:
            self._take_over_move(move)
            traffic.start()
        except BaseException as failure:
            fault.state, fault.error = "failed", str(failure)
            raise
        return traffic

    def _plan_move(self, key: str | bytes | int, to: AnyServer | None) -> SlotMove:
        """Return the move that has the slot open, or else a new one, as soon as it may begin."""
        self._expect_faults()
        slot, target, migrations = self._slot(key), None if to is None else self.node(to), self._migrations
        if any(traffic.fault.slot == slot and traffic.fault.state == "active" for traffic in migrations.traffic):
            raise ValueError(f"slot {slot} is moving back and forth")
        if slot in migrations.open:
            move, _ = migrations.open[slot]
            migrations.locate(move, self._reachable())
            if target not in (None, move.target):
                raise ValueError(f"slot {slot} is half migrated to {move.target!r}: finish that move first")
            return move
        move = migrations.plan(slot, target)
        migrations.wait_for_clients(move)
        return move

    def _take_over_move(self, move: SlotMove) -> None:
        """End the fault that has opened a slot, because another one continues its move."""
        if move.slot in self._migrations.open:
            self._faults.end(self._migrations.open[move.slot][1])

    def _stop_threads(self, *, only_until_heal: bool = False) -> None:
        for traffic in list(self._migrations.traffic):
            if traffic.ends_with_heal or not only_until_heal:
                traffic.halt()

    @exclusive
    def _follow_failovers(self) -> None:
        super()._follow_failovers()
        self._migrations.follow_failovers()

    def _finish_migrations(self) -> list[str]:
        problems = []
        running = [traffic.fault for traffic in self._migrations.traffic if traffic.fault.state == "active"]
        for slot, (_, fault) in list(self._migrations.open.items()):
            if fault not in running:
                try:
                    self._migrations.finish(slot)
                    self.wait_until_ok()
                except FaultError as problem:
                    problems.append(str(problem))
        return problems

    @exclusive
    def without_quorum(self, node: AnyServer | None = None) -> None:
        """Isolate a node from all other nodes, so that it answers CLUSTERDOWN until :meth:`heal`.

        Without an argument, isolate every node.
        """
        self._require_hashslot("without_quorum")
        alone = self._reachable() if node is None else [answering(self.node(node))]
        if not alone:
            raise RuntimeError("every node is killed or paused")
        self.partition(*alone)
        self.wait_for(lambda: all(map(self._refuses_queries, alone)), "nodes without a quorum to stop serving")

    def _refuses_queries(self, node: Server) -> bool:
        """Return whether a node is down. The master of the only shard is a quorum of masters, but not of its shard."""
        info = fields(node.call("CLUSTER", "INFO"))
        return info["cluster_state"] == "fail" or (self.master_count == 1 and info.get("durable_state") == "fail")

    # Faults -------------------------------------------------------------------------------------------------

    def _report_lost(self, lost: list[Server], among: Sequence[Server]) -> None:
        """Have servers mark others as failed, and the best replica of each failed master request votes."""
        nodes = [node for node in among if node.is_reachable and node not in lost]
        if not nodes:
            return
        if self._is_durable:
            self._elect_in_shards(lost, nodes)
        views = views_of(nodes)
        masters = [node for node in nodes if views[node].slots]
        serving = [node for node in masters if fields(node.call("CLUSTER", "INFO"))["cluster_state"] == "ok"]
        if not self._mark_lost(lost, views) or self._is_durable:
            return
        replaced = set()
        for failed in next(iter(views.values())).voters.intersection(self._ids[node.name] for node in lost):
            replicas = [node for node in nodes if views[node].master == failed and _may_take_over(node)]
            if replicas:
                # A replica that has already won its election reports no such offset, and needs no request.
                offsets = {node: int(node.info("replication").get("slave_repl_offset", -1)) for node in replicas}
                if -1 not in offsets.values():
                    self._elect(max(_by_priority(replicas), key=offsets.__getitem__), failed)
                replaced.add(failed)

        def are_replaced() -> bool:
            self._follow_failovers()
            return all(replaced.isdisjoint(view.voters) for view in views_of(nodes).values())

        # Wait for the new master, because many clients refresh once immediately and then not for a second.
        self.wait_for(are_replaced, f"a replica to take over from {', '.join(map(repr, lost))}", _ELECTION_S)
        # In the first two seconds after its start, a master that has seen the cluster fail would answer CLUSTERDOWN.
        self._debug_fault([node for node in nodes if node in serving or views[node].master in replaced], "TRUST")

    def _mark_lost(self, lost: list[Server], views: dict[Server, View]) -> bool:
        """Have servers mark others as failed (FAIL), and return True, if a majority of the masters is among them.

        Without that majority, a node can only be marked as possibly failed (PFAIL).
        """
        voters = next(iter(views.values())).voters
        has_quorum = 2 * len(voters & {view.id for view in views.values()}) > len(voters)
        self._debug_fault(list(views), "FAIL" if has_quorum else "SUSPECT", *(self._ids[node.name] for node in lost))
        return has_quorum

    @property
    def _is_durable(self) -> bool:
        return word_of(self._settings, "durable-writes") not in ("", "no")

    def _elect_in_shards(self, lost: list[Server], nodes: list[Server]) -> None:
        """Have the best replica of each lost master take over, if a majority of its durable shard is left."""
        views = views_of(nodes)
        for master in lost:
            replicas = [node for node in nodes if views[node].master == self._ids[master.name]]
            voters = [node for node in replicas if durable_position(node)]
            voters = [node for node in voters if not self._faults.active("loading", on=node)]
            if can_elect(voters, 1 + self.replica_count):
                successor = max(_by_priority(voters), key=durable_position)
                with contextlib.suppress(ReplyError):  # Another replica has won.
                    successor.call("CLUSTER", "FAILOVER", "FORCE")
                what = f"a replica to take over from {master!r}"
                self.wait_for(partial(self._has_master, voters), what, _ELECTION_S)

    def _has_master(self, shard: list[Server]) -> bool:
        """Return whether a durable shard has a master, and the others follow it unless a fault stalls one."""
        self._follow_failovers()
        masters = [node for node, view in views_of(shard).items() if "master" in view.flags]
        is_stalled = not self._stalled().isdisjoint(shard)
        return len(masters) == 1 and (is_stalled or all(durable_field(node, "state") == "ok" for node in shard))

    def _elect(self, replica: Server, master_id: str) -> None:
        if self.is_hashslot:
            self._debug_fault([replica], "ELECT")
        else:
            self._command_and_wait(
                lambda: replica.call("CLUSTER", "FAILOVER", "FORCE"),
                lambda: views_of([replica])[replica].master != master_id,
                f"{replica!r} to take over",
            )

    def _agrees_on_roles(self) -> bool:
        """Compare only the running masters, because a node learns of a failover from the new master itself."""
        views = views_of(self._reachable())
        compared = {view.id for node, view in views.items() if not self._awaits_election(node)}
        return len({frozenset(view.voters & compared) for view in views.values()}) == 1

    def _is_syncing(self, server: Server) -> bool:
        """Also return True until a durable shard's master has confirmed a member's data, which its vote needs."""
        if super()._is_syncing(server):
            return True
        master = self._master_in(server.info("replication")) if self._is_durable else None
        if master is None or server in self._stalled() or not self._can_serve_replicas(master):
            return False
        own, of_master = (fields(node.call("CLUSTER", "INFO")).get("durable_state") for node in (server, master))
        return (own, of_master) == ("fail", "ok")

    def _can_serve_replicas(self, server: Server) -> bool:
        return super()._can_serve_replicas(server) and not self._awaits_election(server)

    def _awaits_election(self, server: Server) -> bool:
        """Return whether a node is in a durable shard without a master, whose election faults may prevent."""
        hindered = self._stalled() | self._faults.servers_with("kill", "pause")
        for shard in self._durable_shards:
            if server in shard and (hindered.intersection(shard) or has_lost_its_data(shard)):
                return not any(node in shard and durable_field(node, "state") == "ok" for node in self._writable())
        return False

    @property
    def _durable_shards(self) -> list[list[Server]]:
        return [self.nodes[first :: self.master_count] for first in range(self.master_count) if self._is_durable]

    def _problems(self) -> list[str]:
        return [*cluster_problems(self._reachable()), *super()._problems()]

    @exclusive
    def _obstacle_to_health(self) -> str:
        if self._faults.active() or not (nodes := self._reachable()):
            return super()._obstacle_to_health()
        return absent_masters(nodes[0], self._ids.values())

    def _obstacle_to_recovery(self) -> str:
        for shard in filter(has_lost_its_data, self._durable_shards):
            return (
                f"the durable shard of {shard[0].name} cannot elect a master, because most of its members have "
                "restarted without their data"
            )
        return super()._obstacle_to_recovery()

    def _is_kept_unhealthy(self) -> bool:
        """Also return True for a loading member of a durable shard, which learns of no new master."""
        return bool(self._is_durable and self._faults.active("loading")) or super()._is_kept_unhealthy()

    def _needs_killed_servers(self) -> bool:
        """Return whether a killed master has no replica with its data, or too few nodes run to elect a master."""
        nodes = self._reachable()
        if any(map(self._lacks_majority, self._durable_shards)):
            return True
        views = views_of(nodes)
        running = {self._ids[node.name] for node in nodes}
        with_successor = running | {view.master for node, view in views.items() if _may_take_over(node)}
        needs_all_slots = any(b"yes" in node.call("CONFIG", "GET", "cluster-require-full-coverage") for node in nodes)
        return all(
            (needs_all_slots and not view.voters <= with_successor)
            or (not self._is_durable and len(view.voters & running) <= len(view.voters) // 2)
            for view in views.values()
        )

    def _lacks_majority(self, shard: list[Server]) -> bool:
        """Return whether a durable shard needs its killed members. One that has lost its data does not count."""
        running = [node for node in shard if node.is_reachable]
        if 2 * len(running) <= len(shard):
            return True
        # The members repeat this line while their election fails. The first one may stem from a fault that has ended.
        return running != shard and any(node.log.count(_NO_ELECTION, self._log_sizes[node]) > 1 for node in running)

    def wait_until_ok(self, timeout: float = PATIENCE_S) -> None:
        self._log_sizes = {node: len(node.log) for node in self.nodes}
        super().wait_until_ok(timeout)

    def _wait_for_recovery(self) -> None:
        self._log_sizes = {node: len(node.log) for node in self.nodes}
        super()._wait_for_recovery()

    def _take_back(self, server: Server, stops: list[Fault]) -> None:
        """Return a replaced master to its shard. In Redis 7.0, it may follow the new owner of a slot that has moved."""
        super()._take_back(server, stops)
        if self.is_hashslot or not stops or not self._served[stops[-1]]:
            return
        views = views_of(self._reachable())
        with contextlib.suppress(LookupError):  # Its shard has no master now.
            successor = views[master_of_slots(views, self._served[stops[-1]])].id
            if "slave" in views[server].flags and views[server].master != successor:
                server.call("CLUSTER", "REPLICATE", successor)
                self._wait_for_role(server)

    def _rejoin(self) -> None:
        """Clear the marks of the nodes that are back, and tell these nodes of the losses that the others know."""
        self._migrations.renew_patience()
        for side in self._sides or [self.nodes]:
            nodes = [node for node in side if node.is_reachable]
            self._debug_fault(nodes, "FORGIVE", *(self._ids[node.name] for node in nodes))
            if nodes and self.is_hashslot and (lost := self._known_losses(side)):
                self._mark_lost(lost, views_of(nodes))

    def _debug_fault(self, nodes: Sequence[Server], *arguments: str) -> None:
        """Notify Hashslot nodes so that they skip a timeout, which other servers have to wait for."""
        if self.is_hashslot:
            ask_all(nodes, ("DEBUG", "FAULT", *arguments))

    def _is_ok(self) -> bool:
        """Return whether the servers are connected to the others and to their masters, and agree on the slots.

        Each server must also name all replicas to clients.
        """
        nodes = self._reachable()
        # Other servers mark a node as failed only after the node timeout. Without slots, the node does not matter.
        lost = set() if self.is_hashslot else {self._ids[node.name] for node in self.nodes if node not in nodes}
        slots = set()
        not_serving = []
        has_members = True
        views = {}
        replies = ask_all(nodes, ("CLUSTER", "INFO"), ("CLUSTER", "NODES"), ("INFO", "replication"))
        for node, (state, text, replication) in zip(nodes, replies, strict=True):
            view = views[node] = View(text.decode())
            slots.add(view.owners)
            info = fields(state)
            if info["cluster_state"] != "ok":
                not_serving.append(node)
            elif self._is_durable and (
                info.get("durable_state") != "ok" or info["durable_members"].count(",") < self.replica_count
            ):
                has_members = False
            if view.missing - (lost - view.voters) or fields(replication).get("master_link_status", "up") != "up":
                return False
            if (view.unanswered & view.voters).difference(self._ids.values()):  # A master that a user has added.
                return False
        if len(slots) != 1:
            return False
        if not_serving:
            # All nodes agree on the slots, so a master that was disconnected need not wait before it serves again.
            self._debug_fault(not_serving, "TRUST")
        if not has_members:
            return False
        if unlisted := self._unlisted_replicas(views):
            self._announce(unlisted)
        return not not_serving and not unlisted

    def _unlisted_replicas(self, views: dict[Server, View]) -> list[Server]:
        """Return the replicas that CLUSTER SLOTS leaves out on some server, which has seen only their offset 0.

        Clients forget the nodes that are not listed. After the loss of a single master, they would know no node.
        """
        unlisted = set()
        for view, (ranges,) in zip(views.values(), ask_all(list(views), ("CLUSTER", "SLOTS")), strict=True):
            unlisted |= view.replicas - {endpoint[2].decode() for row in ranges for endpoint in row[3:]}
        return [node for node in views if self._ids[node.name] in unlisted]

    def _announce(self, replicas: list[Server]) -> None:
        """Give replicas a nonzero offset and announce it now, instead of waiting for the next pings."""
        for master in self._writable():
            if master.info("replication")["master_repl_offset"] == "0":  # With appendonly, it has loaded no snapshot.
                master.call("WAIT", len(self.nodes), 1)  # This adds a request for acknowledgements to the stream.
        self._debug_fault(replicas, "ANNOUNCE")


def _may_take_over(replica: Server) -> bool:
    """Return False for a replica that is forbidden to take over, or has not had its master's data since its start."""
    with contextlib.suppress(ReplyError, IndexError):
        if setting_of(replica, "cluster-replica-no-failover") == b"yes":
            return False
    return has_replicated(replica)


def _by_priority(replicas: list[Server]) -> list[Server]:
    """Sort replicas by ``cluster-replica-priority``, which counts as 0 on a node that does not tell it."""

    def priority(node: Server) -> int:
        with contextlib.suppress(ReplyError):
            if node.is_reachable and (reply := node.call("CONFIG", "GET", "cluster-replica-priority")):
                return int(reply[1])
        return 0

    return sorted(replicas, key=priority) if len(replicas) > 1 else replicas


def _slots_of(shard: int, masters: int) -> str:
    """Return the slots of a master, divided as redis-cli --cluster create does."""
    first, after = round(SLOT_COUNT / masters * shard), round(SLOT_COUNT / masters * (shard + 1))
    return f" {first}-{after - 1}"
