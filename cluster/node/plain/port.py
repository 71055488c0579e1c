"""The plain port of a node: its connections, and whether the cluster has the one shard that the port needs."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import error
from cluster.base.settings import encode_text
from cluster.base.unexpected_exceptions import attempt
from cluster.node.monitoring.info import info_text
from cluster.node.plain.admission import Admission
from cluster.node.plain.closing import REVIEW_MS, Closing
from cluster.node.plain.link_ports import LinkPorts
from cluster.node.plain.proxied import accept_proxied
from cluster.node.plain.replies import plain_directives, plain_field
from cluster.node.plain.roles import Roles
from cluster.node.plain.sentinel import SentinelEmulation
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

_NEEDS: Final = b"ERR The plain port needs one shard that owns all slots, but "
NO_SLOTS: Final = (
    _NEEDS + b"this cluster has slots without an owner. See redis-cluster-cli create, which takes the client ports"
)
SEVERAL_SHARDS: Final = _NEEDS + b"this cluster has several shards"
OPEN_SLOTS: Final = _NEEDS + b"slots are being moved. See redis-cluster-cli check"
OUTSIDE_OF_SHARD: Final = _NEEDS + b"this node is not in that shard"
_ONLY_DATABASE_0: Final = b"ERR Only database 0 can be used, because the replica %b:%d has no cluster-plain-port"


class PlainPort:
    """The plain port of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.roles = Roles(server)
        self.link_ports = LinkPorts()
        self.closing = Closing(server, self)
        self.admission = Admission(server, self)
        self.sentinel = SentinelEmulation(server, self)
        self._busy_review_ms = 0

    def tick(self) -> None:
        """Do the periodic work that needs no connection to start it."""
        now_ms = clock.monotonic_ms()
        self.closing.review_sessions()
        self.sentinel.clients.review()
        self.closing.review_proxy_nodes(now_ms)
        self.admission.watch_outage(now_ms)

    def review(self) -> None:
        """Act on the present roles: close the connections that have lost their master, and retry the waiting ones."""
        self.tick()
        self.closing.review()
        self.admission.review()

    def tick_while_busy(self) -> None:
        """Do the work of the cron and the timers, which do not run during a script.

        A script that has not written ends with its client's session, as a Sentinel would end it with SCRIPT KILL.
        """
        server, now_ms = self._server, clock.monotonic_ms()
        if now_ms - self._busy_review_ms < REVIEW_MS:
            return
        self._busy_review_ms = now_ms
        attempt(server.report_exception, self.review)
        run = server.scripting.current
        if run is not None and run.caller.is_plain and not run.has_written and self.roles.why_not_serving():
            server.log.warning("Aborting a script from the plain port, because this node is not serving as the master.")
            run.kill()

    def close(self) -> None:
        """Close the connections that wait or are proxied, because the process ends."""
        self.admission.close()
        self.closing.close()

    def refusal(self) -> bytes | None:
        """Return the error for plain clients, None if this node is in a shard that owns all slots and moves none."""
        cluster = self._server.cluster
        owner = None if cluster is None else cluster.owners[0]
        if cluster is None or owner is None or owner.slot_count != SLOT_COUNT:
            owners = 0 if cluster is None else sum(node.slot_count > 0 for node in cluster.nodes.values())
            return SEVERAL_SHARDS if owners > 1 else NO_SLOTS
        if owner is not cluster.myself and not cluster.myself.is_replica:
            return OUTSIDE_OF_SHARD
        return OPEN_SLOTS if cluster.migrating or cluster.importing or cluster.migrations.moving else None

    def serves(self) -> bool:
        """Return whether this node may use all keys now: it is the master of all slots, and the cluster is up."""
        cluster = self._server.cluster
        return cluster is not None and cluster.myself.slot_count == SLOT_COUNT and not cluster.is_down

    def require_databases_on_replicas(self) -> None:
        """Raise CommandError if a replica has no plain port. It would write to database 0 instead of the others."""
        cluster = self._server.cluster
        for node in () if cluster is None else cluster.myself.replicas:
            if self.sentinel.addresses.lacks_port(node):
                raise CommandError(_ONLY_DATABASE_0 % (encode_text(node.ip), node.port))

    def disconnect(self, client: Session) -> None:
        """Close the connection of a client that this node cannot serve, after its earlier replies.

        Libraries connect again after a close, but know neither MOVED nor CLUSTERDOWN. An error is sent only if the port
        refuses all clients.
        """
        server, refusal = self._server, self.refusal()
        if client.close_after_reply:
            return
        if refusal is not None and client.replica is None:  # An error would corrupt a replication stream.
            server.statistics.count_error(refusal)
            client.write(error(refusal))
        server.sessions.cancel_wait(client)
        server.sessions.close(client, after_reply=True)

    def on_slots_change(self) -> None:
        """Disconnect all plain clients if the port must refuse.

        Their requests for this node's slots are not checked.
        """
        if self.refusal() is None:
            return
        running = self._server.scripting.current
        for client in [client for client in self._server.sessions.by_id.values() if client.is_plain]:
            if running is not None and running.caller is client:
                client.close_after_reply = True  # The reply of its script is still due.
            else:
                self.disconnect(client)

    def info(self, client: Session, wanted: set[bytes]) -> bytes:
        """Return the text of INFO for a plain client."""
        if self.sentinel.is_shown_sentinel(client):
            return self.sentinel.info(client, wanted)
        if client.has_asked_sentinel and wanted == {b"server"} and not self._may_run_info(client):
            return encode_text("\r\n".join(["# Server", *self.sentinel.mode_info("standalone"), ""]))
        return info_text(self._server, wanted, partial(plain_field, self, client))

    def _may_run_info(self, client: Session) -> bool:
        server, argv = self._server, [b"info", b"server"]
        cmd = server.commands.resolve(argv)
        return cmd is None or server.acl.check(client.user, cmd, argv, client.db.index) is None

    def port_of_replica(self, host: str, port: int) -> int:
        """Return the plain port of the replica that has announced this address, or else ``port``.

        Some libraries send their reads to the replicas that INFO or ROLE names. A client port would answer MOVED.
        """
        cluster = self._server.cluster
        for node in () if cluster is None else cluster.myself.replicas:
            if host in (node.ip, node.hostname) and port in (node.port, node.second_port):
                return self.sentinel.addresses.port(node) or port
        return port

    def directives(self, client: Session, pairs: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Return the pairs of CONFIG GET for a plain client."""
        shown = plain_directives(client)
        return [(name, shown.get(name.lower(), value)) for name, value in pairs]

    def accept_proxied(self, client: Session, value: bytes, argv: list[bytes]) -> bytes:
        """Answer REPLCONF PASSED-ON. Raises CommandError."""
        return accept_proxied(self, self._server.sessions.by_id[client.id], value, argv)

    def on_role_change(self) -> None:
        """Take note that this node has become a master, or follows another master."""
        self.closing.review_sessions()
        self.sentinel.clients.review()
        self.admission.forget_outage()
