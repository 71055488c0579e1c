"""The command SENTINEL of plain sessions: the subcommands that clients ask, answered from the state of the cluster.

Every node counts as a Sentinel, and is also the master or a replica. The fields have the names and the order of
cluster/node/sentinel/replies.py, whose own source is the state of a real Sentinel. Every user may run the command.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from cluster.base import clock
from cluster.base.compat.table import COMPAT_MODES
from cluster.base.errors import CommandError
from cluster.base.resp.encode import array, bulk, bulk_array, simple
from cluster.base.settings import encode_text
from cluster.gossip.nodes import Node
from cluster.gossip.state import ClusterState
from cluster.node.plain.sentinel_addresses import Addresses
from cluster.node.plain.sentinel_events import instance_name
from cluster.node.sentinel.command_table import sentinel_records
from cluster.store.replication.replica import peer_ip
from cluster.store.sessions.help import help_reply
from cluster.store.sessions.metadata import Metadata
from cluster.store.sessions.registry import Command, Handler
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.server import Server

Field = tuple[str, object]

_NO_QUORUM: Final = (
    b"NOQUORUM %d usable Sentinels. Not enough available Sentinels to reach the majority and authorize a failover"
)
_HELP: Final = [
    b"CKQUORUM <master-name>",
    b"    Check whether enough nodes answer to elect a master.",
    b"GET-MASTER-ADDR-BY-NAME <master-name>",
    b"    Return the host and the plain port of the master.",
    b"MASTER <master-name>",
    b"    Show the state of the master.",
    b"MASTERS",
    b"    Show a list with the state of the master.",
    b"MYID",
    b"    Return the ID of the node that answers.",
    b"REPLICAS <master-name>",
    b"    Show a list of the replicas, with their plain ports.",
    b"SENTINELS <master-name>",
    b"    Show a list of the other nodes, with their plain ports.",
]


def with_sentinel(read_records: Callable[[str], list[Any]], compat_mode: str) -> list[Any]:
    """Return the commands that ACL rules may name, and SENTINEL with the subcommands of every compatibility mode's
    Sentinel.

    So the users of Sentinels carry over. SENTINEL is in no category, so ACL LIST names it only where a rule does.
    """
    names: set[str] = set()
    for mode in COMPAT_MODES:
        for name, *_, subrecords in sentinel_records(mode):
            if name == "sentinel":
                names.update(subname for subname, *_ in subrecords)
    fields = [-2, [], 0, 0, 0, [], [], []]  # An arity, and no flags, key range, categories, tips or key specs.
    return [*read_records(compat_mode), ["sentinel", *fields, [[name, *fields, []] for name in sorted(names)]]]


def _new_command(name: str, arity: int, handler: Handler | None) -> Command:
    cmd = Command(Metadata(arity, "noscript loading stale allow_busy").record(name), handler)
    cmd.acl_names = ()
    cmd.concerns_node = False
    return cmd


class SentinelAnswers:
    """The handlers of SENTINEL."""

    def __init__(self, server: Server, addresses: Addresses) -> None:
        self._server = server
        self._addresses = addresses
        table: list[tuple[str, int, Handler]] = [
            ("get-master-addr-by-name get-primary-addr-by-name", 3, self._master_address),
            ("master primary", 3, self._master),
            ("masters primaries", 2, self._masters),
            ("replicas slaves", 3, self._replicas),
            ("sentinels", 3, self._sentinels),
            ("ckquorum", 3, self._check_quorum),
            ("myid", 2, lambda client, argv: bulk(self._cluster.myself.node_id.encode())),
            ("help", 2, lambda client, argv: help_reply(client, b"SENTINEL", _HELP)),
        ]
        self.command = _new_command("sentinel", -2, None)
        """The SENTINEL command. It is not in the server's table, so other sessions and scripts do not have it."""
        self.command.subcommands = {
            name.encode(): _new_command(f"sentinel|{name}", arity, handler)
            for names, arity, handler in table
            for name in names.split()
        }

    @property
    def _cluster(self) -> ClusterState:
        assert self._server.cluster is not None
        return self._server.cluster

    def _is_my_name(self, name: bytes) -> bool:
        return name == encode_text(self._server.settings.cluster_plain_name)

    def _check_name(self, name: bytes) -> None:
        if not self._is_my_name(name):
            raise CommandError(b"ERR No such master with that name")

    def _master_node(self) -> Node:
        return self._cluster.owners[0] or self._cluster.myself

    def _nodes(self) -> list[Node]:
        """Return all nodes. A failed master remains one of them, although it has left the shard until it returns."""
        return [node for node in self._cluster.nodes.values() if not node.in_handshake]

    def _master_address(self, client: Session, argv: list[bytes]) -> bytes:
        if not self._is_my_name(argv[2]):
            return client.encoder.null_array
        if not self._addresses.knows_master():  # Unlike the old address, an error makes libraries ask the next node.
            raise CommandError(b"MASTERDOWN No master serves this shard, as far as this node knows")
        master = self._master_node()
        host = self._addresses.host(master, client.local_address)
        return bulk_array([encode_text(host), b"%d" % self._addresses.port(master)])

    def _master(self, client: Session, argv: list[bytes]) -> bytes:
        self._check_name(argv[2])
        return _map(client, self._master_fields(client))

    def _masters(self, client: Session, argv: list[bytes]) -> bytes:
        client.has_asked_sentinel = True
        return array([_map(client, self._master_fields(client))])

    def _replicas(self, client: Session, argv: list[bytes]) -> bytes:
        self._check_name(argv[2])
        return array([_map(client, self._replica_fields(client, node)) for node in self._replica_nodes()])

    def _replica_nodes(self) -> list[Node]:
        """Return the replicas. As with Sentinel, a failed master counts as one until it returns."""
        master = self._master_node()
        failed = [node for node in self._nodes() if node.is_master and self._addresses.is_down(node)]
        return [node for node in (*master.replicas, *failed) if node is not master and self._addresses.port(node)]

    def _sentinels(self, client: Session, argv: list[bytes]) -> bytes:
        """List the nodes except the one that the client has reached. Behind NAT, that one is listed too."""
        self._check_name(argv[2])
        port_of = self._addresses.port
        reached = (peer_ip(client.local_address), client.local_address.rpartition(":")[2])
        others = [
            node for node in self._nodes() if port_of(node) and (node.ip or reached[0], str(port_of(node))) != reached
        ]
        return array([_map(client, self._sentinel_fields(client, node)) for node in others])

    def _check_quorum(self, client: Session, argv: list[bytes]) -> bytes:
        self._check_name(argv[2])
        nodes = self._nodes()
        usable = sum(not self._addresses.is_down(node) for node in nodes)
        if usable <= len(nodes) // 2:
            raise CommandError(_NO_QUORUM % usable)
        return simple(b"OK %d usable Sentinels. Quorum and failover authorization can be reached" % usable)

    def _silence_ms(self, node: Node) -> int:
        return 0 if node.is_myself else max(clock.monotonic_ms() - node.data_received_ms, 0)

    def _common_fields(self, client: Session, node: Node, kind: str, name: str = "") -> Iterator[Field]:
        host, port = self._addresses.host(node, client.local_address), self._addresses.port(node)
        is_down = self._addresses.is_down(node)
        silence_ms = self._silence_ms(node)
        yield "name", name or instance_name(host, port)
        yield "ip", host
        yield "port", port
        yield "runid", node.node_id
        yield "flags", f"s_down,{kind},disconnected" if is_down else kind
        yield "link-pending-commands", 0
        yield "link-refcount", 1
        yield "last-ping-sent", max(clock.monotonic_ms() - node.ping_sent_ms, 0) if node.ping_sent_ms else 0
        yield "last-ok-ping-reply", silence_ms
        yield "last-ping-reply", silence_ms
        if is_down:
            yield "s-down-time", silence_ms
        yield "down-after-milliseconds", self._server.settings.cluster_node_timeout
        if kind != "sentinel":
            yield "info-refresh", silence_ms
            yield "role-reported", kind
            yield "role-reported-time", silence_ms

    def _master_fields(self, client: Session) -> Iterator[Field]:
        settings, master, count = self._server.settings, self._master_node(), len(self._nodes())
        yield from self._common_fields(client, master, "master", settings.cluster_plain_name)
        yield "config-epoch", master.config_epoch
        yield "num-slaves", len(self._replica_nodes())
        yield "num-other-sentinels", count - 1
        yield "quorum", count // 2 + 1
        yield "failover-timeout", settings.cluster_node_timeout
        yield "parallel-syncs", max(len(master.replicas), 1)

    def _replica_fields(self, client: Session, node: Node) -> Iterator[Field]:
        master = self._master_node()
        yield from self._common_fields(client, node, "slave")
        yield "master-link-down-time", self._silence_ms(node) if self._addresses.is_down(node) else 0
        yield "master-link-status", "err" if self._addresses.is_down(node) else "ok"
        yield "master-host", self._addresses.host(master, client.local_address)
        yield "master-port", self._addresses.port(master)
        yield "slave-priority", 0 if node.is_nofailover else 100
        yield "slave-repl-offset", node.repl_offset
        yield "replica-announced", 1

    def _sentinel_fields(self, client: Session, node: Node) -> Iterator[Field]:
        yield from self._common_fields(client, node, "sentinel", node.node_id)
        yield "last-hello-message", self._silence_ms(node)
        yield "voted-leader", "?"
        yield "voted-leader-epoch", 0


def _map(client: Session, fields: Iterator[Field]) -> bytes:
    return client.encoder.map([bulk(encode_text(str(part))) for field in fields for part in field])
