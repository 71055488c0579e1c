"""Clusters for tests, of this package's nodes, of real Redis servers, or of both.

    with ClusterFixture(masters=3, replicas=1, kind="ours") as cluster:
        cluster.wait_ok()
        cluster.master_of(key_slot(b"foo")).kill9()

By default, `form` creates the cluster with CLUSTER commands. This needs no other tool. `create=` selects
redis-cli or this project's CLI instead, or no cluster at all. `NodeView` parses CLUSTER NODES without code of the
package under test. Units: seconds.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from types import TracebackType
from typing import Any, Final, Literal, Self

import attrs
import redis
from redis.cluster import ClusterNode, RedisCluster

from hashslot.slots import key_slot as key_slot  # noqa: PLC0414 - A re-export. It shares no code with the server.
from tests.support.servers import KINDS, Kind, Server, hashslot_cli, redis_cli
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import ReplyError

SLOTS = 16384
Creation = Literal["commands", "redis-cli", "hashslot-cli", "none"]
LONG_NODE_TIMEOUT: Final = 30_000  # milliseconds
NOT_YET: Final = (OSError, AssertionError, ReplyError)
"""Exceptions that mean "not yet" during a wait. A replica answers LOADING, for example, while it loads the snapshot."""


@attrs.frozen
class NodeView:
    """One line of CLUSTER NODES: a node's view of another node or of itself."""

    node_id: str
    port: int
    bus_port: int
    flags: frozenset[str]
    master_id: str | None
    config_epoch: int
    connected: bool
    slots: frozenset[int]
    migrating: frozenset[int]
    importing: frozenset[int]

    @property
    def is_master(self) -> bool:
        return "master" in self.flags

    @property
    def is_myself(self) -> bool:
        return "myself" in self.flags

    @property
    def failed(self) -> bool:
        return bool(self.flags & {"fail", "fail?"})

    @classmethod
    def parse(cls, line: str) -> Self:
        node_id, address, flags, master, _ping, _pong, epoch, link, *ranges = line.split(" ")
        client, _, bus = address.partition(",")[0].rpartition(":")[2].partition("@")
        owned: list[str] = []
        migrating: set[int] = set()
        importing: set[int] = set()
        for text in ranges:
            if text.startswith("["):
                slot, _, _ = text[1:-1].partition("-")
                (migrating if "->-" in text else importing).add(int(slot))
            else:
                owned.append(text)
        return cls(
            node_id=node_id,
            port=int(client),
            bus_port=int(bus or 0),
            flags=frozenset(flags.split(",")),
            master_id=None if master == "-" else master,
            config_epoch=int(epoch),
            connected=link == "connected",
            slots=_slots_of(*owned),
            migrating=frozenset(migrating),
            importing=frozenset(importing),
        )


@functools.lru_cache(maxsize=32)
def _slots_of(*ranges: str) -> frozenset[int]:
    """Return the slots of ranges such as 0-5460 and 5461. Waiting tests ask for the same ones many times a second."""
    ends = (text.partition("-") for text in ranges)
    return frozenset(slot for first, _, last in ends for slot in range(int(first), int(last or first) + 1))


def nodes_seen_by(server: Server) -> dict[str, NodeView]:
    """Return CLUSTER NODES of one server by node id."""
    text = server.call("CLUSTER", "NODES").decode()
    views = [NodeView.parse(line) for line in text.splitlines()]
    return {view.node_id: view for view in views}


def meet(first: Server, *others: Server, timeout: float = PATIENCE) -> None:
    """Introduce `first` to each other node, and wait until both know each other.

    A node gives up a handshake after the node timeout, which a busy machine can exceed. That node gets MEET again.
    """
    ids = {node: node.call("CLUSTER", "MYID").decode() for node in (first, *others)}
    for other in others:
        first.call("CLUSTER", "MEET", "127.0.0.1", other.port)

    def knows(node: Server, other: Server) -> bool:
        views = nodes_seen_by(node)
        if ids[other] not in views and not any("handshake" in view.flags for view in views.values()):
            node.call("CLUSTER", "MEET", "127.0.0.1", other.port)
        return ids[other] in views

    eventually(
        lambda: all(knows(first, other) and knows(other, first) for other in others),
        timeout,
        ignore=NOT_YET,
        message=f"{first} and {others} to know each other",
    )


def slot_ranges(masters: int) -> list[tuple[int, int]]:
    """Divide the slots evenly among masters, as redis-cli --cluster create does."""
    per_node = SLOTS / masters
    edges = [round(per_node * index) for index in range(masters + 1)]
    return [(first, after - 1) for first, after in itertools.pairwise(edges)]


class ClusterFixture:
    """A cluster with `masters` masters and `replicas` replicas of each. The masters come first in `nodes`.

    `kind` is the kind of all nodes, or a list with the kind of each. Only our nodes get `failover_behavior`.
    """

    def __init__(
        self,
        masters: int = 3,
        replicas: int = 0,
        kind: Kind | Sequence[Kind] = "ours",
        *,
        create: Creation = "commands",
        failover_behavior: str = "",
        **directives: Any,
    ) -> None:
        self.masters = masters
        self.replicas = replicas
        count = masters * (1 + replicas)
        kinds: Sequence[Kind] = [kind] * count if isinstance(kind, str) else kind
        assert len(kinds) == count, f"{count} nodes, {len(kinds)} kinds"
        self.create: Creation = create
        self._stack = contextlib.ExitStack()
        self.nodes: list[Server] = []
        for one in kinds:
            server = KINDS[one](cluster=True, **directives)
            if failover_behavior and one == "ours":
                server.directives["failover-behavior"] = failover_behavior
            self._stack.callback(server.close)
            self.nodes.append(server)
        self._ids: dict[int, str] = {}

    def __enter__(self) -> Self:
        try:
            self.start()
            if self.create == "commands":
                self.form()
            elif self.create != "none":
                self.form_by_tool(self.create)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            self.print_logs()
        self.close()

    def close(self) -> None:
        self._stack.close()

    # --- creating the cluster -----------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start all nodes at once, then wait for each."""
        for node in self.nodes:
            node.start(wait=False)
        for node in self.nodes:
            node.wait_ready()
            self._ids[node.port] = node.call("CLUSTER", "MYID").decode()

    def form(self, timeout: float = PATIENCE) -> None:
        """Create the cluster with CLUSTER commands. Return when all nodes report ok and all replicas are in sync."""
        for index, ((first, last), node) in enumerate(
            zip(slot_ranges(self.masters), self.nodes[: self.masters], strict=True)
        ):
            node.call("CLUSTER", "ADDSLOTSRANGE", first, last)
            node.call("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
        meet(self.nodes[0], *self.nodes[1:], timeout=timeout)
        self.wait_all_known(timeout)
        for index, node in enumerate(self.nodes[self.masters :]):
            master_id = self.node_id(self.nodes[index % self.masters])
            # The node may refuse at first, if it knows the master only from gossip.
            eventually(
                lambda node=node, master_id=master_id: node.call("CLUSTER", "REPLICATE", master_id),  # type: ignore[misc]
                timeout,
                ignore=(ReplyError,),
            )
        self.wait_ok(timeout)
        self.wait_in_sync(timeout)

    def form_by_tool(self, tool: Creation, timeout: float = 60.0) -> str:
        """Create the cluster with redis-cli or this project's CLI. Return the tool's output."""
        addresses = [node.address for node in self.nodes]
        if tool == "redis-cli":
            done = redis_cli(
                self.nodes[0].port,
                "--cluster", "create", *addresses, "--cluster-replicas", str(self.replicas), "--cluster-yes",
                timeout=timeout,
            )  # fmt: skip
        else:
            done = hashslot_cli("create", "--replicas", str(self.replicas), "--yes", *addresses, timeout=timeout)
        assert done.returncode == 0, f"{tool} create: status {done.returncode}\n{done.stdout}\n{done.stderr}"
        self.wait_ok(timeout)
        self.wait_in_sync(timeout)
        return done.stdout

    def prevent_failovers(self) -> Self:
        """Set a long node timeout, also for restarts, so that no node fails because the machine is busy. Return self.

        A restart causes no failover then either. For tests without a failover. Call it after the cluster is formed,
        because a long timeout delays that.
        """
        self._set_timeouts(LONG_NODE_TIMEOUT, 0)
        return self

    @contextlib.contextmanager
    def detecting_failures(self, node_timeout: int = 2000) -> Iterator[None]:
        """Set short timeouts (milliseconds) for a block that waits for a failover. Afterwards, set a long one."""
        self._set_timeouts(node_timeout, 500)
        yield
        self.prevent_failovers()

    def _set_timeouts(self, node_timeout: int, crash_timeout: int) -> None:
        """Set the timeouts of the running nodes, and those of all nodes for their next start."""
        for node in self.nodes:
            timeouts = {"cluster-node-timeout": node_timeout}
            if node.kind == "ours":
                timeouts["cluster-crash-timeout"] = crash_timeout
            node.directives |= timeouts
            for name, value in timeouts.items() if node in self.running else ():
                node.call("CONFIG", "SET", name, value)

    # --- waiting ------------------------------------------------------------------------------------------------------

    def wait_all_known(self, timeout: float = PATIENCE) -> None:
        """Wait until all running nodes are connected to each other and no handshake is open."""

        def full_mesh() -> bool:
            for node in self.running:
                views = nodes_seen_by(node)
                if len(views) < len(self.nodes):
                    return False
                for view in views.values():
                    if not view.connected or view.flags & {"handshake", "noaddr"}:
                        return False
            return True

        eventually(full_mesh, timeout, ignore=NOT_YET, message=lambda: f"full mesh\n{self.describe()}")

    def wait_ok(self, timeout: float = PATIENCE) -> None:
        """Wait until all running nodes report cluster_state:ok and agree on slots and roles."""
        eventually(
            lambda: all(node.cluster_info()["cluster_state"] == "ok" for node in self.running),
            timeout,
            ignore=NOT_YET,
            message=lambda: f"cluster_state:ok on all\n{self.describe()}",
        )
        self.wait_agreement(timeout)

    def wait_agreement(self, timeout: float = PATIENCE) -> None:
        """Wait until all running nodes agree on the slots, config epochs and replicas of each master."""

        def agree() -> bool:
            return len({(self.slot_map(node), self.role_map(node)) for node in self.running}) == 1

        eventually(
            agree, timeout, ignore=NOT_YET, message=lambda: f"agreement about slots and roles\n{self.describe()}"
        )

    def wait_in_sync(self, timeout: float = PATIENCE) -> None:
        """Wait until all running replicas are connected and have processed their master's whole stream.

        A replaced master counts as a replica, although it may not know that yet. Masters must list their replicas as
        online too, because a master that stops passes its role to no other.
        """

        def in_sync() -> bool:
            own = [view.slots for node in self.running for view in nodes_seen_by(node).values() if view.is_myself]
            if not all(one.isdisjoint(other) for one, other in itertools.combinations(filter(None, own), 2)):
                return False
            for node in self.running:
                info = node.info("replication")
                if info["role"] != "slave":
                    continue
                if info["master_link_status"] != "up":
                    return False
                master = next((one for one in self.running if one.port == int(info["master_port"])), None)
                if master is None:
                    return False
                # The master is asked first. Otherwise a client that writes all the time keeps it ahead.
                source = master.info("replication")
                if not any(f"port={node.port},state=online" in value for value in source.values()):
                    return False
                if int(node.info("replication").get("slave_repl_offset", -1)) < int(source["master_repl_offset"]):
                    return False
            return True

        eventually(in_sync, timeout, ignore=NOT_YET, message=lambda: f"replicas in sync\n{self.describe()}")

    def wait_replicas_listed(self, timeout: float = PATIENCE) -> None:
        """Wait until all nodes list all replicas in CLUSTER SLOTS. This needs offsets above 0, so write some keys."""
        for index, master in enumerate(self.nodes[: self.masters]):
            first, _ = slot_ranges(self.masters)[index]
            key = next(key for key in (b"%d" % number for number in range(10**6)) if key_slot(key) == first)
            master.call("SET", key, "")
            master.call("DEL", key)

        def listed() -> bool:
            ranges = [one for node in self.running for one in node.call("CLUSTER", "SLOTS")]
            return all(len(one) == 3 + self.replicas for one in ranges)

        eventually(listed, timeout, ignore=NOT_YET, message=lambda: f"replicas in CLUSTER SLOTS\n{self.describe()}")

    # --- state of the cluster -----------------------------------------------------------------------------------------

    @property
    def running(self) -> list[Server]:
        """The nodes that can answer: neither stopped nor paused."""
        return [node for node in self.nodes if node.running and not node.paused]

    def node_id(self, node: Server) -> str:
        """Return the node's id since its last start. This also works for a stopped node."""
        return self._ids[node.port]

    def by_id(self, node_id: str) -> Server:
        return next(node for node in self.nodes if self.node_id(node) == node_id)

    def view_of(self, node: Server, *, on: Server) -> NodeView:
        """Return the view that `on` has of `node`."""
        return nodes_seen_by(on)[self.node_id(node)]

    def is_master(self, node: Server) -> bool:
        """Return whether the node reports the role master."""
        return bool(node.call("ROLE")[0] == b"master")

    def slot_map(self, node: Server) -> frozenset[tuple[str, int, frozenset[int]]]:
        """Return (node id, config epoch, slots) of every master with slots, as `node` sees them."""
        return frozenset(
            (view.node_id, view.config_epoch, view.slots) for view in nodes_seen_by(node).values() if view.slots
        )

    def role_map(self, node: Server) -> frozenset[tuple[str, str | None]]:
        """Return (node id, its master's id) of every node that has not failed, as `node` sees them."""
        return frozenset((view.node_id, view.master_id) for view in nodes_seen_by(node).values() if not view.failed)

    def master_of(self, slot: int, *, on: Server | None = None) -> Server:
        """Return the node that serves `slot`, as `on` (default: any running node) sees it."""
        views = nodes_seen_by(on or self.running[0])
        owner = next((view for view in views.values() if slot in view.slots), None)
        assert owner is not None, f"no node serves slot {slot}\n{self.describe()}"
        return next(node for node in self.nodes if node.port == owner.port)

    def replicas_of(self, master: Server, *, on: Server | None = None) -> list[Server]:
        master_id = self.node_id(master)
        ports = {view.port for view in nodes_seen_by(on or self.running[0]).values() if view.master_id == master_id}
        return [node for node in self.nodes if node.port in ports]

    def each(self, action: Callable[[Server], Any]) -> list[Any]:
        """Call `action` for all nodes at the same time. Return the results."""
        with ThreadPoolExecutor(len(self.nodes)) as pool:
            return list(pool.map(action, self.nodes))

    def client(self, **options: Any) -> RedisCluster:
        """Return a cluster client of redis-py."""
        seeds = [ClusterNode("127.0.0.1", node.port) for node in self.running]  # type: ignore[no-untyped-call]
        return RedisCluster(startup_nodes=seeds, **{"protocol": 2, "socket_timeout": PATIENCE, **options})

    def describe(self) -> str:
        """Return CLUSTER NODES and CLUSTER INFO of all running nodes, for a failure message."""
        parts = []
        for node in self.running:
            try:
                parts.append(f"--- {node}\n{node.call('CLUSTER', 'NODES').decode()}{node.cluster_info()}")
            except (OSError, ReplyError, redis.RedisError) as error:
                parts.append(f"--- {node}: {error!r}")
        return "\n".join(parts)

    def print_logs(self, lines: int = 20) -> None:
        """Print the last lines of every log, which pytest shows with the failure."""
        for node in self.nodes:
            tail = "\n".join(node.log_text().splitlines()[-lines:])
            print(f"----- {node} ({node.kind}), at {time.strftime('%H:%M:%S')} -----\n{tail}")


__all__ = ["SLOTS", "ClusterFixture", "NodeView", "key_slot", "meet", "nodes_seen_by", "slot_ranges"]
