"""A model of a cluster in memory, for the tests of the administration tool.

It has the parts of Redis Cluster that an administrator can see. Every node has its own table of owners. So after a tool
that fails in the middle, the nodes disagree as real ones do, until the test calls `gossip`. Replies have the types that
hiredis returns. The model can be used in memory (`ModelCluster.open_link`) and over TCP (`serve`), also by redis-cli.
A node gives any other answer of a real one through its fields `info`, `cluster_info`, `marks` and `replies`.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import attrs
import hiredis

from cluster.admin.address import Address
from cluster.admin.connection import Argument, Credentials, ErrorReply, Link, Reply
from cluster.admin.errors import CannotConnect, ConnectionLost
from cluster.slots import hashing
from cluster.slots.hashing import SLOT_COUNT
from tests.admin.owner_table import Owners, slot_mask, slot_runs, slot_words_of

key_slot = functools.cache(hashing.key_slot)


@attrs.define(eq=False, repr=False)  # The nodes contain one another, so a failed test would take minutes to print them.
class ModelNode:
    """A node of the model: its role, its keys, and its own table of the cluster."""

    cluster: ModelCluster
    address: Address
    node_id: str
    known: dict[str, ModelNode] = attrs.field(factory=dict)
    owners: Owners = attrs.field(factory=dict, converter=Owners)  # As this node believes.
    epoch: int = 0
    master_id: str | None = None
    migrating: dict[int, str] = attrs.field(factory=dict)
    importing: dict[int, str] = attrs.field(factory=dict)
    data: dict[bytes, bytes] = attrs.field(factory=dict)
    functions: bytes = b""
    password: str | None = None
    cluster_enabled: bool = True
    zone: str = ""
    debug_allowed: bool = True
    takes_several_slots: bool = False  # In one CLUSTER SETSLOT or GETKEYSINSLOT, unlike Redis.
    atomic_migrations: list[dict[str, str]] | None = None  # None: it knows none, like Redis.
    outdated_roles: dict[str, str | None] = attrs.field(factory=dict)  # node id → its master, as this node believes.
    is_down: bool = False
    lost_elections: int = 0  # So many failovers of this node find too few votes.
    refuses_restore_for: int = 0  # So many MIGRATEs towards this node find the cluster down.
    settings: dict[str, str] = attrs.field(factory=dict)  # The directives that it knows.
    users: dict[str, str] | None = None  # The rules by name. None: it has no ACL.
    info: dict[str, object] = attrs.field(factory=dict)  # Further or other fields of INFO.
    cluster_info: dict[str, object] = attrs.field(factory=dict)  # The same for CLUSTER INFO.
    replies: dict[str, Reply] = attrs.field(factory=dict)  # Its answer to the commands that begin with each text.
    marks: dict[str, str] = attrs.field(factory=dict)  # node id → a flag that this node gives it, such as "fail".
    unlinked: set[str] = attrs.field(factory=set)  # The ids of the nodes to which it has no bus link.
    ignores_gossip: bool = False  # It hears of no new owner of a slot.
    bus_port: int = 0  # 0: the usual one.
    other_databases: dict[int, dict[bytes, bytes]] = attrs.field(factory=dict)  # ``data`` is database 0.
    types: dict[bytes, str] = attrs.field(factory=dict)  # Of the keys that are no strings.
    field_ttls: dict[bytes, dict[bytes, int]] = attrs.field(factory=dict)  # Of the fields of hashes; -1: none.
    modules: tuple[str, ...] = ()
    selected: int = 0
    queued: list[list[bytes]] | None = None  # Between MULTI and EXEC.

    def __attrs_post_init__(self) -> None:
        self.known[self.node_id] = self

    @property
    def slots(self) -> set[int]:
        return set().union(*slot_runs(self.owners.masks.get(self.node_id, 0)))

    @property
    def database(self) -> dict[bytes, bytes]:
        """The keys of the selected database."""
        return self.other_databases.setdefault(self.selected, {}) if self.selected else self.data

    # --- commands -----------------------------------------------------------------------------------------------------

    def execute(self, command: Sequence[bytes]) -> Reply:
        name = command[0].upper().decode()
        if name == "CLUSTER":
            name += "_" + command[1].upper().decode().replace("-", "_")
        if self.queued is not None and name != "EXEC":
            self.queued.append(list(command))
            return b"QUEUED"
        for start, reply in self.replies.items():
            if b" ".join(command).startswith(start.encode()):
                return reply
        handler: Callable[[Sequence[bytes]], Reply] | None = getattr(self, f"do_{name.lower()}", None)
        if handler is None:
            return ErrorReply(f"ERR unknown command '{name}'")
        return handler(command)

    def do_ping(self, _command: Sequence[bytes]) -> Reply:
        return b"PONG"

    def do_info(self, _command: Sequence[bytes]) -> Reply:
        fields = {"cluster_enabled": int(self.cluster_enabled), "master_link_status": "up", "run_id": self.node_id}
        fields |= {"availability_zone": self.zone} if self.zone else {}
        for index, keys in {0: self.data, **self.other_databases}.items():
            fields |= {f"db{index}": f"keys={len(keys)},expires=0,avg_ttl=0"} if keys else {}
        return _as_info(fields | self.info)

    def do_bgsave(self, _command: Sequence[bytes]) -> Reply:
        return b"Background saving started"

    def do_dbsize(self, _command: Sequence[bytes]) -> Reply:
        return len(self.database)

    def do_select(self, command: Sequence[bytes]) -> Reply:
        if int(command[1]) >= int(self.settings.get("cluster-databases", 1)):
            return ErrorReply("ERR DB index is out of range")
        self.selected = int(command[1])
        return b"OK"

    def do_scan(self, command: Sequence[bytes]) -> Reply:
        kind = command[-1].decode() if b"TYPE" in command else None
        return _page([[key] for key in self.database if kind in (None, self.types.get(key, "string"))], command[1])

    def do_type(self, command: Sequence[bytes]) -> Reply:
        return self.types.get(command[1], "string").encode()

    def do_hscan(self, command: Sequence[bytes]) -> Reply:
        return _page([[field, b"value"] for field in self.field_ttls.get(command[1], {})], command[2])

    def do_hpttl(self, command: Sequence[bytes]) -> Reply:
        if int(command[3]) != len(command[4:]):
            return ErrorReply("ERR The `numfields` parameter must match the number of arguments")
        return [self.field_ttls.get(command[1], {}).get(field, -2) for field in command[4:]]

    def do_module(self, _command: Sequence[bytes]) -> Reply:
        return [[b"name", name.encode(), b"ver", 1] for name in self.modules]

    def do_acl(self, command: Sequence[bytes]) -> Reply:
        if self.users is None or command[1] != b"LIST":
            return ErrorReply("ERR unknown command 'ACL'")
        return [f"user {name} {rules}".encode() for name, rules in self.users.items()]

    def do_multi(self, _command: Sequence[bytes]) -> Reply:
        self.queued = []
        return b"OK"

    def do_exec(self, _command: Sequence[bytes]) -> Reply:
        commands, self.queued = self.queued or [], None
        return [self.execute(command) for command in commands]

    def do_asking(self, _command: Sequence[bytes]) -> Reply:
        return b"OK"

    def do_dump(self, command: Sequence[bytes]) -> Reply:
        return self.database.get(command[1])

    def do_memory(self, command: Sequence[bytes]) -> Reply:
        return len(self.database[command[2]])

    def do_unlink(self, command: Sequence[bytes]) -> Reply:
        return int(self.database.pop(command[1], None) is not None)

    def do_cluster_getslotmigrations(self, _command: Sequence[bytes]) -> Reply:
        if self.atomic_migrations is None:
            return ErrorReply("ERR unknown subcommand 'GETSLOTMIGRATIONS'. Try CLUSTER HELP.")
        return [[word.encode() for pair in move.items() for word in pair] for move in self.atomic_migrations]

    def do_debug(self, command: Sequence[bytes]) -> Reply:
        if not self.debug_allowed:
            return ErrorReply("ERR DEBUG command not allowed.")
        keys = self.database
        return [hashlib.sha1(keys[key]).hexdigest().encode() if key in keys else b"0" * 40 for key in command[2:]]

    def do_function(self, command: Sequence[bytes]) -> Reply:
        if command[1] == b"DUMP":
            return self.functions
        if command[1] == b"LIST":
            return [[b"library_name", b"lib"]] if self.functions else []
        self.functions = command[2]
        return b"OK"

    def do_config(self, command: Sequence[bytes]) -> Reply:
        if command[1] == b"REWRITE":
            return b"OK"
        name = command[-1 if command[1] == b"GET" else -2].decode()
        if command[1] == b"GET":
            return [word.encode() for pair in self.settings.items() if name in (pair[0], "*") for word in pair]
        if command[1] == b"SET" and name in self.settings:
            self.settings |= zip(map(bytes.decode, command[2::2]), map(bytes.decode, command[3::2]), strict=True)
            if name == "durable-writes":
                shard = [node for node in self.cluster.nodes if self.node_id in (node.node_id, node.master_id)]
                self.cluster.make_durable(shard)
        return b"OK"

    def do_cluster_nodes(self, _command: Sequence[bytes]) -> Reply:
        owned = self.owners.masks
        rows = [self._row(node, slot_words_of(owned.get(node.node_id, 0))) for node in self.cluster.in_order_of(self)]
        return "".join(rows).encode()

    def _row(self, node: ModelNode, slot_words: Sequence[str]) -> str:
        master_id = self.outdated_roles.get(node.node_id, node.master_id)
        flags = "slave" if master_id else "master"
        if mark := self.marks.get(node.node_id):
            flags = mark if mark == "handshake" else f"{flags},{mark}"
        if node is self:
            flags = "myself," + flags
        words = [
            node.node_id,
            f"{node.address}@{node.bus_port or node.address.port + 10000}",
            flags,
            master_id or "-",
            "0",
            "1683528027000",
            str(node.epoch),
            "disconnected" if node.node_id in self.unlinked else "connected",
            *slot_words,
        ]
        if node is self:
            words += [f"[{slot}->-{target}]" for slot, target in sorted(self.migrating.items())]
            words += [f"[{slot}-<-{source}]" for slot, source in sorted(self.importing.items())]
        return " ".join(words) + "\n"

    def do_cluster_info(self, _command: Sequence[bytes]) -> Reply:
        state = "ok" if len(self.owners) == SLOT_COUNT else "fail"
        epoch = max(node.epoch for node in self.known.values())
        fields = {"cluster_state": state, "cluster_known_nodes": len(self.known), "cluster_current_epoch": epoch}
        return _as_info(fields | self.cluster_info)

    def do_cluster_addslots(self, command: Sequence[bytes]) -> Reply:
        mask = slot_mask(map(int, command[2:]))
        if busy := mask & sum(self.owners.masks.values()):
            return ErrorReply(f"ERR Slot {next(slot_runs(busy))[0]} is already busy")
        self.owners.assign(mask, self.node_id)
        self.importing = {slot: source for slot, source in self.importing.items() if not mask >> slot & 1}
        return b"OK"

    def do_cluster_delslots(self, command: Sequence[bytes]) -> Reply:
        mask = slot_mask(map(int, command[2:]))
        if free := mask & ~sum(self.owners.masks.values()):
            return ErrorReply(f"ERR Slot {next(slot_runs(free))[0]} is already unassigned")
        self.owners.assign(mask, None)
        return b"OK"

    def do_cluster_set_config_epoch(self, command: Sequence[bytes]) -> Reply:
        if self.epoch:
            return ErrorReply("ERR Node config epoch is already non-zero")
        self.epoch = int(command[2])
        return b"OK"

    def do_cluster_bumpepoch(self, _command: Sequence[bytes]) -> Reply:
        self._bump()
        return b"BUMPED"

    def _bump(self) -> None:
        self.epoch = max(node.epoch for node in self.cluster.nodes) + 1

    def do_cluster_meet(self, command: Sequence[bytes]) -> Reply:
        wanted = Address(command[2].decode(), int(command[3]))
        other = self.cluster.at(wanted)
        if other is None:
            return ErrorReply(f"ERR Invalid node address specified: {wanted}")
        if self.cluster.is_bus_filtered:
            return b"OK"
        everybody = {**self.known, **other.known}
        for node in everybody.values():
            node.known.update(everybody)
        self.cluster.gossip()
        return b"OK"

    def do_cluster_forget(self, command: Sequence[bytes]) -> Reply:
        if command[2].decode() not in self.known:
            return ErrorReply("ERR Unknown node " + command[2].decode())
        del self.known[command[2].decode()]
        return b"OK"

    def do_cluster_reset(self, command: Sequence[bytes]) -> Reply:
        if command[2:] == [b"PUBSUB"]:
            return b"OK"
        self.known, self.owners, self.master_id = {self.node_id: self}, {}, None
        return b"OK"

    def do_cluster_replicate(self, command: Sequence[bytes]) -> Reply:
        node_id = command[2].decode()
        if node_id not in self.known:
            return ErrorReply(f"ERR Unknown node {node_id}")
        if node_id == self.node_id:
            return ErrorReply("ERR Can't replicate myself")
        if self.known[node_id].master_id:
            return ErrorReply("ERR I can only replicate a master, not a replica.")
        if not self.master_id and (self.data or self.node_id in self.owners.masks):
            return ErrorReply("ERR To set a master the node must be empty and without assigned slots.")
        self.master_id = node_id
        return b"OK"

    def do_cluster_failover(self, _command: Sequence[bytes]) -> Reply:
        if self.master_id is None:
            return ErrorReply("ERR You should send CLUSTER FAILOVER to a replica")
        master = self.cluster.by_id(self.master_id)
        self._bump()
        if self.lost_elections:
            self.lost_elections -= 1
            return b"OK"
        self.owners.assign(master.owners.masks.get(master.node_id, 0), self.node_id)
        self.master_id = None
        for node in self.cluster.nodes:
            if node is master or node.master_id == master.node_id:
                node.master_id = self.node_id
        self.cluster.gossip()
        return b"OK"

    def do_cluster_keyslot(self, command: Sequence[bytes]) -> Reply:
        return key_slot(command[2])

    def do_cluster_countkeysinslot(self, command: Sequence[bytes]) -> Reply:
        return len(self.keys_in(int(command[2])))

    def do_cluster_getkeysinslot(self, command: Sequence[bytes]) -> Reply:
        if command[2].isdigit():
            return self.keys_in(int(command[2]))[: int(command[3])]
        if not self.takes_several_slots:
            return ErrorReply("ERR value is not an integer or out of range")
        return [key for slot in _several_slots(command[2]) for key in self.keys_in(slot)][: int(command[3])]

    def keys_in(self, slot: int) -> list[bytes]:
        return [key for key in self.database if key_slot(key) == slot]

    def do_cluster_setslot(self, command: Sequence[bytes]) -> Reply:
        if not command[2].isdigit():
            if not self.takes_several_slots:
                return ErrorReply("ERR Invalid or out of range slot")
            slots = _several_slots(command[2])
            replies = [self.do_cluster_setslot([*command[:2], b"%d" % slot, *command[3:]]) for slot in slots]
            return next((reply for reply in replies if reply != b"OK"), b"OK")
        slot, state = int(command[2]), command[3].upper()
        node_id = command[4].decode() if len(command) > 4 else ""
        if self.master_id:
            return ErrorReply("ERR Please use SETSLOT only with masters.")
        mine = self.owners.get(slot) == self.node_id
        if state == b"STABLE":
            self.migrating.pop(slot, None)
            self.importing.pop(slot, None)
        elif node_id not in self.known:
            return ErrorReply(f"ERR I don't know about node {node_id}")
        elif state == b"MIGRATING":
            if not mine:
                return ErrorReply(f"ERR I'm not the owner of hash slot {slot}")
            self.migrating[slot] = node_id
        elif state == b"IMPORTING":
            if mine:
                return ErrorReply(f"ERR I'm already the owner of hash slot {slot}")
            self.importing[slot] = node_id
        else:
            return self._set_slot_node(slot, node_id, mine)
        return b"OK"

    def _set_slot_node(self, slot: int, node_id: str, mine: bool) -> Reply:
        if mine and node_id != self.node_id and self.keys_in(slot):
            return ErrorReply(
                f"ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
            )
        if not self.keys_in(slot):
            self.migrating.pop(slot, None)
        self.owners[slot] = node_id
        if node_id == self.node_id and self.importing.pop(slot, ""):
            self._bump()
        return b"OK"

    def do_migrate(self, command: Sequence[bytes]) -> Reply:
        target = self.cluster.at(Address(command[1].decode(), int(command[2])))
        split = [word.upper() for word in command].index(b"KEYS")
        options = [word.upper() for word in command[6:split]]
        keys = [key for key in command[split + 1 :] if key in self.database]
        if target is None or target.is_down:
            return ErrorReply("IOERR error or timeout writing to target instance")
        if target.password is not None and target.password.encode() not in command[6:split]:
            return ErrorReply("ERR Target instance replied with error: NOAUTH Authentication required.")
        if target.refuses_restore_for:
            target.refuses_restore_for -= 1
            return ErrorReply("ERR Target instance replied with error: CLUSTERDOWN The cluster is down")
        index, busy = int(command[4]), False
        arrived = target.other_databases.setdefault(index, {}) if index else target.data
        for key in keys:
            if key in arrived and b"REPLACE" not in options:
                busy = True
                continue
            arrived[key] = self.database.pop(key)
        if busy:
            return ErrorReply("ERR Target instance replied with error: BUSYKEY Target key name already exists.")
        return b"OK" if keys else b"NOKEY"

    # --- what a client gets -------------------------------------------------------------------------------------------

    def get(self, key: bytes, asking: bool = False) -> bytes | tuple[str, str] | None:
        """Execute GET. Return the value, None, or a redirection as (kind, node id)."""
        slot = key_slot(key)
        owner = self.owners.get(slot)
        if owner == self.node_id:
            if key not in self.data and slot in self.migrating:
                return ("ASK", self.migrating[slot])
            return self.data.get(key)
        if slot in self.importing and asking:
            return self.data.get(key)
        if owner is None:
            return ("DOWN", "")
        return ("MOVED", owner)


def _as_info(fields: Mapping[str, object]) -> bytes:
    return "".join(f"{name}:{value}\r\n" for name, value in fields.items()).encode()


def _page(items: Sequence[list[bytes]], cursor: bytes) -> Reply:
    """Return a page of a scan. Every other one is empty, which any page of a real scan may be."""
    index, is_filled = divmod(int(cursor), 2)
    return [b"%d" % (int(cursor) + 1) if index < len(items) else b"0", items[index] if is_filled else []]


def _several_slots(text: bytes) -> list[int]:
    """Return the slots of a text such as ``0-99,120-120``."""
    ranges = [piece.split(b"-") for piece in text.split(b",")]
    return [slot for first, last in ranges for slot in range(int(first), int(last) + 1)]


@attrs.define(eq=False, repr=False)
class ModelCluster:
    """All nodes of the model, with their gossip."""

    nodes: list[ModelNode] = attrs.field(factory=list)
    # How a node's CLUSTER NODES lists the others: Redis has the order of a hash table.
    listing: list[str] | None = None
    tunnels: dict[Address, ModelNode] = attrs.field(factory=dict)  # Addresses that only the CLI can use.
    is_bus_filtered: bool = False  # MEET is accepted, and nothing comes of it.
    lock: threading.RLock = attrs.field(factory=threading.RLock)  # type: ignore[valid-type]
    """Held while a node executes a command, because tools talk to several nodes at once."""
    trace: list[tuple[str, list[bytes]]] = attrs.field(factory=list)  # (address, command), in order.
    before: Callable[[ModelNode, Sequence[bytes]], None] = lambda _node, _command: None
    after: Callable[[ModelNode, Sequence[bytes]], None] = lambda _node, _command: None

    def add(self, host: str, port: int, node_id: str = "") -> ModelNode:
        address = Address(host, port)
        node = ModelNode(self, address, node_id or hashlib.sha1(str(address).encode()).hexdigest())
        self.nodes.append(node)
        return node

    def at(self, address: Address) -> ModelNode | None:
        return next((node for node in self.nodes if node.address == address), None)

    def by_id(self, node_id: str) -> ModelNode:
        return next(node for node in self.nodes if node.node_id == node_id)

    def in_order_of(self, asked: ModelNode) -> list[ModelNode]:
        known = [node for node in self.nodes if node.node_id in asked.known]
        if self.listing is not None:
            known.sort(key=lambda node: self.listing.index(str(node.address)))  # type: ignore[union-attr]
        return known

    def form(self, slots: Mapping[str, Sequence[int]], replicas: Mapping[str, str] | None = None) -> None:
        """Make a cluster from the slots of each master's address, and the master's address of each replica."""
        everybody = {node.node_id: node for node in self.nodes}
        by_address = {str(node.address): node for node in self.nodes}
        owners = Owners()
        for address, owned in slots.items():
            owners.assign(slot_mask(owned), by_address[address].node_id)
        for epoch, node in enumerate(self.nodes, start=1):
            node.known.update(everybody)
            node.epoch = epoch
            node.owners.update(owners)
        for replica, master in (replicas or {}).items():
            by_address[replica].master_id = by_address[master].node_id

    def make_durable(self, members: Sequence[ModelNode]) -> None:
        """Let these nodes report that they are a durable shard with a majority."""
        fields = {"writes": "yes", "state": "ok"}
        fields["members"] = ",".join(node.node_id for node in members)
        for node in members:
            node.cluster_info |= {f"durable_{name}": value for name, value in fields.items()}
            node.settings["durable-writes"] = "yes"

    def gossip(self) -> None:
        """Tell every node all claims to slots. The claim with the greatest config epoch wins."""
        if self.is_bus_filtered:
            return
        claims = Owners()
        for node in sorted(self.nodes, key=lambda node: node.epoch):
            claims.assign(node.owners.masks.get(node.node_id, 0), node.node_id)
        for node in self.nodes:
            for owner, mask in claims.masks.items():
                if owner in node.known and not node.ignores_gossip:
                    node.owners.assign(mask, owner)

    def read(self, key: bytes, start: ModelNode) -> bytes | None:
        """Execute GET as a client that follows redirections, beginning with any node."""
        node, asking = start, False
        for _ in range(10):
            answer = node.get(key, asking)
            if not isinstance(answer, tuple):
                return answer
            kind, node_id = answer
            if kind == "DOWN":
                return None
            node, asking = self.by_id(node_id), kind == "ASK"
        raise AssertionError(f"{key!r} is redirected for ever, starting at {start.address}")

    # --- reaching it --------------------------------------------------------------------------------------------------

    def open_link(self, address: Address, credentials: Credentials) -> Link:
        """Connect to a node of the model. The signature is that of `Context.open_link`."""
        node = self.tunnels.get(address) or self.at(address)
        if node is None or node.is_down:
            raise CannotConnect(address, "Connection refused")
        return ModelLink(self, node, credentials, address)

    @contextlib.contextmanager
    def serve(self) -> Iterator[None]:
        """Serve the nodes at their real addresses for the duration of the block."""
        servers = [_Server(node) for node in self.nodes]
        threads = [threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True) for server in servers]
        try:
            for thread in threads:
                thread.start()
            yield
        finally:
            for server in servers:
                server.shutdown()
                server.server_close()


@attrs.define(eq=False)
class ModelLink:
    """A connection to a node of the model, without a socket."""

    cluster: ModelCluster
    node: ModelNode
    credentials: Credentials
    address: Address
    _replies: list[Reply] = attrs.field(factory=list)
    _node_address: Address = attrs.field(default=attrs.Factory(lambda link: link.node.address, takes_self=True))

    def send(self, *command: Argument) -> None:
        words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
        if self.node.is_down or self.node.address != self._node_address:
            raise ConnectionLost(self.address, "Connection reset by peer")
        self.cluster.before(self.node, words)
        self.cluster.trace.append((str(self.address), words))
        needs_login = self.node.password is not None and self.credentials.password != self.node.password
        reply = ErrorReply("NOAUTH Authentication required.") if needs_login else self.node.execute(words)
        self._replies.append(reply)
        self.cluster.after(self.node, words)

    def receive(self, timeout_s: float = 1.0) -> Reply:
        return self._replies.pop(0)

    def close(self) -> None:
        self._replies.clear()


class _Server(socketserver.ThreadingTCPServer):
    """A server for one node of the model at its real address."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, node: ModelNode) -> None:
        self.node = node
        super().__init__((node.address.host, node.address.port), _Handler)


class _Handler(socketserver.BaseRequestHandler):
    server: _Server
    request: socket.socket

    def handle(self) -> None:
        node = self.server.node
        reader = hiredis.Reader(notEnoughData=StopIteration)
        logged_in = node.password is None
        with contextlib.suppress(OSError):
            while received := self.request.recv(65536):
                reader.feed(received)
                while (command := reader.gets()) is not StopIteration:
                    if command[0].upper() == b"AUTH":
                        logged_in = command[-1].decode() == node.password
                        reply: Reply = b"OK" if logged_in else ErrorReply("WRONGPASS invalid username-password pair")
                    elif logged_in:
                        with node.cluster.lock:
                            reply = node.execute(command)
                    else:
                        reply = ErrorReply("NOAUTH Authentication required.")
                    self.request.sendall(encode(reply))


def encode(reply: Any) -> bytes:
    """Encode a reply of the model as RESP2."""
    if reply is None:
        return b"$-1\r\n"
    if isinstance(reply, ErrorReply):
        return f"-{reply}\r\n".encode()
    if isinstance(reply, int):
        return b":%d\r\n" % reply
    if isinstance(reply, bytes):
        return b"$%d\r\n%b\r\n" % (len(reply), reply)
    return b"*%d\r\n" % len(reply) + b"".join(encode(element) for element in reply)
