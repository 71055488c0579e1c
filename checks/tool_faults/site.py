"""The servers of one run, by their roles.

The cluster has two masters, so no failover happens by itself, and no loss is excused by asynchronous replication.
``second`` has few slots, so that they all move quickly, also key by key.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import attrs

from checks.tool_faults.contents import Contents, draw, names_on, write_extras, write_keys
from tests.support.clusters import LONG_NODE_TIMEOUT, NOT_YET, SLOTS, key_slot, nodes_seen_by
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import eventually

CLUSTER: Final = ("first", "second", "replica")
"""The roles of the cluster's nodes. ``replica`` follows ``first``. Roles that begin with "new" are empty nodes in
cluster mode, and the other roles are single servers."""
ORACLE: Final = "oracle"
"""A single server that gets the expected contents, so that ``compare`` can hold the cluster against it."""
FEW: Final = 12
SLOTS_OF: Final = {"first": range(SLOTS - FEW), "second": range(SLOTS - FEW, SLOTS)}


@attrs.define
class Site:
    """The servers, their data before the command, and a directory for files."""

    servers: Mapping[str, Server]
    rng: random.Random
    directory: Path
    has_databases: bool
    """True if the data has keys in database 1."""
    stack: contextlib.ExitStack
    """Closed at the end of the run, before the servers."""
    data: Contents = attrs.field(factory=Contents)
    """The contents of the cluster."""
    was_sound_at_start: bool = False
    """True if the command may have made its checks while no node had a fault."""

    def __getitem__(self, role: str) -> Server:
        return self.servers[role]

    def address(self, role: str) -> str:
        return self.servers[role].address

    def node_id(self, role: str) -> str:
        return str(self.servers[role].call("CLUSTER", "MYID").decode())

    def members(self, role: str) -> list[Server]:
        """Return the nodes that a node knows, itself included."""
        ports = {view.port for view in nodes_seen_by(self[role]).values() if "handshake" not in view.flags}
        return [server for server in self.servers.values() if server.port in ports]

    def form(self) -> None:
        """Make the cluster."""
        for epoch, (role, slots) in enumerate(SLOTS_OF.items(), start=1):
            self[role].call("CLUSTER", "ADDSLOTSRANGE", slots[0], slots[-1])
            self[role].call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        for one, other in itertools.combinations(CLUSTER, 2):
            self[one].call("CLUSTER", "MEET", "127.0.0.1", self[other].port)
        eventually(lambda: all(len(self.members(role)) == len(CLUSTER) for role in CLUSTER), message="a full mesh")
        master_id = self.node_id("first")
        eventually(lambda: self["replica"].call("CLUSTER", "REPLICATE", master_id), ignore=NOT_YET)

        def is_ready(node: Server) -> bool:
            views = nodes_seen_by(node).values()
            return node.cluster_info()["cluster_state"] == "ok" and any(view.master_id for view in views)

        eventually(lambda: all(is_ready(self[role]) for role in CLUSTER), ignore=NOT_YET, message="the cluster")

    def draw(self, label: str, *, fits: bool = True) -> Contents:
        """Return new data. With ``fits``, a shard with a node of Redis 7.0 gets no keys in database 1."""
        slots = {"first": [*range(0, FEW, 2), 5000], "second": list(SLOTS_OF["second"][::2])}
        old = {role for role, server in self.servers.items() if server.kind == "real" and fits}
        roomy = slots["first"] * old.isdisjoint(("first", "replica")) + slots["second"] * ("second" not in old)
        return draw(self.rng, label, {0: slots["first"] + slots["second"]} | ({1: roomy} if self.has_databases else {}))

    def fill(self, data: Contents) -> None:
        """Write data into the cluster, and wait until the replica has it."""
        self.data = data
        wait_for_copy(self["first"], self["replica"])
        for role in CLUSTER:
            write_extras(self[role], data)
        for role, slots in SLOTS_OF.items():
            write_keys(self[role], {key: entry for key, entry in data.keys.items() if key_slot(key[1]) in slots})
        wait_for_copy(self["first"], self["replica"])


def has_copy(master: Server, replica: Server) -> bool:
    """Return whether a replica is connected, has read its master's whole stream, and has the same keys."""
    source, copy = master.info("replication"), replica.info("replication")
    return (
        copy.get("master_link_status") == "up"
        and copy["master_replid"] == source["master_replid"]
        and int(copy["slave_repl_offset"]) >= int(source["master_repl_offset"])
        and any(f"port={replica.port},state=online" in value for value in source.values())
        and names_on(master) == names_on(replica)
    )


def wait_for_copy(master: Server, replica: Server) -> None:
    eventually(lambda: has_copy(master, replica), ignore=NOT_YET, message=f"{replica} to have the data of {master}")


@contextlib.contextmanager
def started(roles: Sequence[str], kinds: Mapping[str, Kind], rng: random.Random) -> Iterator[Site]:
    """Start a server for each role, and end all at the end of the block. ``kinds`` names those of another version."""
    with contextlib.ExitStack() as stack:
        servers = {}
        for role in roles:
            servers[role] = server = _server(role, kinds.get(role, "ours"))
            stack.callback(server.close)
            server.start(wait=False)
            stack.callback(server.kill9)  # A master that stops in order waits for its replicas.
        for server in servers.values():
            server.wait_ready()
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        yield Site(servers, rng, directory, rng.random() < 0.7, stack)


def _server(role: str, kind: Kind) -> Server:
    """Return a server whose keys, users and settings survive SIGKILL."""
    server = make_server(kind, cluster=role in CLUSTER or role.startswith("new"), appendonly="yes", appendfsync="no")
    users = server.directory / "users.acl"
    users.touch()
    server.keeps_conf = True
    server.directives["aclfile"] = str(users)
    server.directives["replica-ignore-disk-write-errors"] = "yes"  # Otherwise a full disk ends a replica, as in Redis.
    if server.cluster:
        server.directives["cluster-node-timeout"] = LONG_NODE_TIMEOUT
        server.directives |= {} if kind == "real" else {"cluster-databases": 2}
        server.directives |= {"cluster-crash-timeout": 0} if kind == "ours" else {}
    return server
