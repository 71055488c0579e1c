"""A Redis Cluster that is healthy immediately, because every node starts with a complete nodes.conf."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from inspect import signature
from typing import TYPE_CHECKING, Any, Final, Unpack

from hashslot.connection import as_bytes
from hashslot.directives import word_of
from hashslot.errors import ReplyError, StartError
from hashslot.lifecycle import Options
from hashslot.server import Server, ask_all, fields, successors_among
from hashslot.server_set import AnyServer, ServerSet
from hashslot.slot_moves import SlotMove, SlotTraffic
from hashslot.slots import SLOT_COUNT, key_slot
from hashslot.snapshots import empty_snapshot

if TYPE_CHECKING:
    from redis.cluster import RedisCluster

_REAL_TIMEOUT_MS: Final = 500
_ELECTION_S: Final = 60.0
"""The longest wait for a replica that takes over. On a busy machine, the votes may take many seconds."""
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
        ours = {"cluster-crash-timeout": 0} if self.is_hashslot else {}
        return {"cluster-enabled": True, "cluster-config-file": "nodes.conf", **ours}

    def _check_directives(self, count: int) -> None:
        super()._check_directives(count)
        for name, needed in (("cluster-enabled", "yes"), ("cluster-config-file", "nodes.conf"), ("cluster-port", "0")):
            if word_of(self.directives, name) not in ("", needed):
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
        hostname = word_of(self.directives, "cluster-announce-hostname")  # Gossip would tell it only later.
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

        It finds a new master at once, also in frozen time. By default, redis-py 8 looks only once per second.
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

    def slot_of(self, key: str | bytes) -> int:
        """Return the hash slot of a key."""
        return key_slot(as_bytes(key))

    def master_of(self, key: str | bytes | int) -> Server:
        """Return the master that serves a key or a slot, according to the running nodes."""
        slot = key if isinstance(key, int) else self.slot_of(key)
        best: tuple[int, Server] | None = None
        for node, view in self._views(self._reachable()).items():
            epoch, slots = view.own
            if "master" in view.flags and slot in slots and (best is None or epoch > best[0]):
                best = (epoch, node)
        if best is None:
            raise LookupError(f"no running master serves slot {slot}")
        return best[1]

    def replicas_of(self, node: Server | str | int) -> list[Server]:
        """Return the running replicas of a master."""
        node_id = self._ids[self.node(node).name]
        return [other for other, view in self._views(self._reachable()).items() if view.master == node_id]

    def _time_to_live(self, server: Server, key: bytes) -> int:
        return int(ask_all([server], ("ASKING",), ("TTL", key))[0][1])  # The key's slot may be half migrated.

    # States -------------------------------------------------------------------------------------------------

    def fail_over(self, node: AnyServer, *, real: bool = False) -> Server:
        """Fail a master over to a replica, and return the replica when all nodes agree on it.

        No write is lost, and the old master becomes a replica. With ``real=True``, kill the master and wait until the
        other nodes detect this, which takes a second or two.
        """
        master = self._disturb(node)
        if not self.replicas_of(master):
            raise ValueError(f"{master!r} has no running replica")
        slot = min(self._views([master])[master].own[1])

        def is_replaced() -> bool:
            return self.master_of(slot) is not master

        what = f"a replica to take over from {master!r}"
        if real:
            for other in self._reachable():
                self._set_until_healed(other, "cluster-node-timeout", _REAL_TIMEOUT_MS)
            self.kill(master, noticed=False)
            self.wait_for(is_replaced, what)
        else:
            successor = _by_priority(successors_among(self.replicas_of(master)))[0]
            self._command_and_wait(lambda: successor.call("CLUSTER", "FAILOVER"), is_replaced, what)
        self.wait_until_ok()
        return self.master_of(slot)

    def half_migrate(self, key: str | bytes | int, to: AnyServer | None = None) -> Server:
        """Move half of a slot's keys to another master, and return this master. ``key`` is a key or a slot.

        A given key is one of the moved ones, so its old master answers ASK. A command with keys on both masters gets
        TRYAGAIN. :meth:`heal` and :meth:`move_slot` finish the move. Durable shards refuse this with ReplyError.
        """
        move = self._begin_move(key, to)
        move.open()
        name = b"" if isinstance(key, int) else as_bytes(key)
        others = sorted(set(move.keys()) - {name})
        chosen = others[: len(others) // 2]
        move.move([name, *chosen] if name else chosen)
        self._undo_actions.append(move.finish)
        return move.target

    def move_slot(self, key: str | bytes | int, to: AnyServer | None = None) -> Server:
        """Move a slot with all its keys to another master, and return this master. ``key`` is a key or a slot."""
        move = self._begin_move(key, to)
        if move.finish in self._undo_actions:
            self._undo_actions.remove(move.finish)
        move.run()
        return move.target

    @contextlib.contextmanager
    def moving_slot(self, key: str | bytes | int, to: AnyServer | None = None) -> Iterator[SlotTraffic]:
        """Keep moving a slot to another master and back until the block ends."""
        traffic = SlotTraffic(self._begin_move(key, to))
        traffic.start()
        try:
            yield traffic
        finally:
            traffic.stop()

    def _begin_move(self, key: str | bytes | int, to: AnyServer | None) -> SlotMove:
        self._expect_faults()
        slot = key if isinstance(key, int) else self.slot_of(key)
        source = self.master_of(slot)
        masters = self._writable()
        others = [node for node in masters if node is not source]
        if not others:
            raise ValueError("there is no other master")
        return SlotMove(slot, source, others[0] if to is None else self.node(to), self._ids, masters)

    def without_quorum(self, node: AnyServer | None = None) -> None:
        """Disconnect a node, or all nodes, from all others. It answers CLUSTERDOWN until :meth:`heal`."""
        self._require_hashslot("without_quorum")
        alone = self._reachable() if node is None else [self.node(node)]
        self.partition(*alone)
        self.wait_for(lambda: all(map(self._refuses_queries, alone)), "nodes without a quorum to stop serving")

    def _refuses_queries(self, node: Server) -> bool:
        """Return whether a node is down. The master of the only shard is a quorum of masters, but not of its shard."""
        info = fields(node.call("CLUSTER", "INFO"))
        return info["cluster_state"] == "fail" or (self.master_count == 1 and info.get("durable_state") == "fail")

    # Faults -------------------------------------------------------------------------------------------------

    def _report_lost(self, lost: list[Server], among: Sequence[Server] | None = None) -> None:
        """Have servers mark others as failed, and the best replica of each failed master request votes.

        Without a majority of masters, no node can be marked as failed (FAIL), only as possibly failed (PFAIL).
        """
        nodes = [node for node in (self.nodes if among is None else among) if node.is_reachable and node not in lost]
        if not nodes:
            return
        if self._is_durable:
            self._elect_in_shards(lost, nodes)
        views = self._views(nodes)
        voters = next(iter(views.values())).voters
        ids = [self._ids[node.name] for node in lost]
        has_quorum = len(voters.difference(ids)) > len(voters) // 2
        self._debug_fault(nodes, "FAIL" if has_quorum else "SUSPECT", *ids)
        if not has_quorum or self._is_durable:
            return
        replaced = set()
        for failed in voters.intersection(ids):
            replicas = [node for node in nodes if views[node].master == failed]
            if replicas:
                # A replica that has already won its election reports no such offset, and needs no request.
                offsets = {node: int(node.info("replication").get("slave_repl_offset", -1)) for node in replicas}
                if -1 not in offsets.values():
                    self._elect(max(_by_priority(replicas), key=offsets.__getitem__), failed)
                replaced.add(failed)
        # Wait for the new master, because many clients refresh once immediately and then not for a second.
        with contextlib.suppress(TimeoutError):
            self.wait_for(
                lambda: all(replaced.isdisjoint(view.voters) for view in self._views(nodes).values()),
                "a replica to take over",
                _ELECTION_S,
            )
            # In the first two seconds after its start, a new master would answer CLUSTERDOWN.
            self._debug_fault([node for node in nodes if views[node].master in replaced], "TRUST")

    @property
    def _is_durable(self) -> bool:
        return word_of(self.directives, "durable-writes") not in ("", "no")

    def _elect_in_shards(self, lost: list[Server], nodes: list[Server]) -> None:
        """Have the best replica of each lost master take over, if a majority of its durable shard is left."""
        views = self._views(nodes)
        for master in lost:
            replicas = [node for node in nodes if views[node].master == self._ids[master.name]]
            if len(replicas) > (1 + self.replica_count) // 2:
                successor = max(_by_priority(replicas), key=_durable_position)
                with contextlib.suppress(
                    ReplyError, TimeoutError
                ):  # Another replica has won, or other faults prevent it.
                    successor.call("CLUSTER", "FAILOVER", "FORCE")
                    self.wait_for(partial(self._has_master, replicas), "a replica to take over", _ELECTION_S)

    def _has_master(self, shard: list[Server]) -> bool:
        """Return whether a node of a durable shard serves as its master, and the others follow."""
        masters = [node for node, view in self._views(shard).items() if "master" in view.flags]
        return len(masters) == 1 and all(_durable_field(node, "state") == "ok" for node in shard)

    def _elect(self, replica: Server, master_id: str) -> None:
        if self.is_hashslot:
            self._debug_fault([replica], "ELECT")
        else:
            self._command_and_wait(
                lambda: replica.call("CLUSTER", "FAILOVER", "FORCE"),
                lambda: self._views([replica])[replica].master != master_id,
                f"{replica!r} to take over",
            )

    def _agrees_on_roles(self) -> bool:
        return len({frozenset(view.voters) for view in self._views(self._reachable()).values()}) == 1

    def _needs_killed_servers(self) -> bool:
        """Return whether a killed master has no replica left, or too few masters run to elect one."""
        nodes = self._reachable()
        views = self._views(nodes).values()
        running = {self._ids[node.name] for node in nodes}
        with_successor = running | {view.master for view in views}
        needs_all_slots = any(b"yes" in node.call("CONFIG", "GET", "cluster-require-full-coverage") for node in nodes)
        return all(
            (needs_all_slots and not view.voters <= with_successor)
            or (not self._is_durable and len(view.voters & running) <= len(view.voters) // 2)
            for view in views
        )

    def _rejoin(self) -> None:
        nodes = self._reachable()
        self._debug_fault(nodes, "FORGIVE", *(self._ids[node.name] for node in nodes))

    def _debug_fault(self, nodes: Sequence[Server], *arguments: str) -> None:
        """Notify Hashslot nodes so that they skip a timeout, which other servers have to wait for."""
        if self.is_hashslot:
            ask_all(nodes, ("DEBUG", "FAULT", *arguments))

    def _views(self, nodes: Iterable[Server]) -> dict[Server, _View]:
        """Return the view of each server. All are asked at the same time."""
        asked = list(nodes)
        replies = ask_all(asked, ("CLUSTER", "NODES"))
        return {node: _View(text.decode()) for node, (text,) in zip(asked, replies, strict=True)}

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
            view = views[node] = _View(text.decode())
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

    def _unlisted_replicas(self, views: dict[Server, _View]) -> list[Server]:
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


class _View:
    """One node's view of the cluster, from its CLUSTER NODES."""

    def __init__(self, text: str) -> None:
        self.flags: frozenset[str] = frozenset()
        """The node's own flags."""
        self.master = ""
        """The id of its master."""
        self.own: tuple[int, _Slots] = (0, _Slots([]))
        self.missing: set[str] = set()
        """The ids of the nodes that are neither connected nor marked as failed."""
        self.voters: set[str] = set()
        """The ids of the masters with slots."""
        owners = []
        masters_of_replicas = {}
        for line in text.splitlines():
            node_id, _address, flags, master, _ping, _pong, epoch, link, *slots = line.split(" ")
            names = frozenset(flags.split(","))
            if "master" in names and slots:
                self.voters.add(node_id)
            if "slave" in names and "fail" not in names:
                masters_of_replicas[node_id] = master
            if "myself" in names:
                self.flags, self.master, self.own = names, master, (int(epoch), _Slots(slots))
            elif link != "connected" and "fail" not in names:
                self.missing.add(node_id)
            if "fail?" in names or "handshake" in names:
                self.missing.add(node_id)
            owners.append((node_id, master, *(slot for slot in slots if not slot.startswith("["))))
        self.owners = tuple(sorted(owners))
        self.replicas = {node_id for node_id, master in masters_of_replicas.items() if master in self.voters}
        """The ids of the replicas of masters with slots, without those that are marked as failed."""


class _Slots:
    """The slots in a line of CLUSTER NODES."""

    def __init__(self, texts: list[str]) -> None:
        self._ranges = [
            (int(first), int(last or first))
            for first, _, last in (text.partition("-") for text in texts if not text.startswith("["))
        ]

    def __iter__(self) -> Iterator[int]:
        return (slot for first, last in self._ranges for slot in range(first, last + 1))

    def __contains__(self, slot: int) -> bool:
        return any(first <= slot <= last for first, last in self._ranges)


def _durable_field(node: Server, name: str) -> str:
    return fields(node.call("CLUSTER", "INFO"))[f"durable_{name}"]


def _by_priority(replicas: list[Server]) -> list[Server]:
    """Sort replicas by ``cluster-replica-priority``, which counts as 0 on a node that does not tell it."""

    def priority(node: Server) -> int:
        with contextlib.suppress(ReplyError):
            if node.is_reachable and (reply := node.call("CONFIG", "GET", "cluster-replica-priority")):
                return int(reply[1])
        return 0

    return sorted(replicas, key=priority) if len(replicas) > 1 else replicas


def _durable_position(node: Server) -> list[int]:
    """Return the term and the index, or nothing."""
    return [int(number) for number in re.findall(r"\d+", _durable_field(node, "position"))]


def _slots_of(shard: int, masters: int) -> str:
    """Return the slots of a master, divided as redis-cli --cluster create does."""
    first, after = round(SLOT_COUNT / masters * shard), round(SLOT_COUNT / masters * (shard + 1))
    return f" {first}-{after - 1}"
