"""The file ``node-<port>.replicas``, from which a starting master learns whom to ask for a refill.

A master writes it even without persistence. The name has the port, because servers can share a directory. In a cluster,
nodes.conf says who the replicas are, and this file adds the rest.

    <CRC-32> <1 if Sentinels monitor the master> <replication id>:<offset>:<offset> ... <login>@<host>:<port> ...
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final, cast

from cluster.base import clock
from cluster.base.files.atomic_files import sync_directory
from cluster.base.settings import encode_text
from cluster.store.recovery import sidecars
from cluster.store.replication.history import Span, parse_span
from cluster.store.replication.refill import Address
from cluster.store.replication.replica import Announcement, ReplicaState, peer_ip

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

LISTED_MAX: Final = 16
"""The most replicas, and the most replication ids."""
FORGET_MS: Final = 600_000
"""A replica that has been absent for this long leaves the list, so that a start does not wait for it."""


class KnownReplicas:
    def __init__(self, server: Server) -> None:
        self._server = server
        self.addresses: dict[Address, bool] = {}
        """For each replica, whether it has logged in with ``requirepass``."""
        self.streams: list[Span] = []
        """See :attr:`Search.streams`."""
        self.was_monitored = False
        self.unfinished = self._unfinished_at_start = 0
        self._stale: set[tuple[Address, int]] = set()
        self._was_replica, self._read_ms = False, clock.monotonic_ms()
        self._seen_ms: dict[Address, int] = {}
        self._written: tuple[str, list[object]] = ("", [])

    def read(self) -> None:
        words = sidecars.REPLICAS.read(self._base())
        self.was_monitored = words[:1] == ["1"]
        self.unfinished = self._unfinished_at_start = words.count("unfinished")
        self.streams = [span for word in words if (span := parse_span(word)) is not None]
        for login, _, address in (word.partition("@") for word in words):
            host, _, port = address.rpartition(":")
            if port.isdecimal():
                self.addresses[host, int(port)] = login == "requirepass"
        self._seen_ms = dict.fromkeys(self.addresses, self._read_ms)

    def note(self, client: Session, announced: Announcement) -> None:
        """List a replica that is online, or that calls during the start."""
        address = _address_of(client, announced)
        is_valid = 0 < address[1] < 1 << 16 and address[0].split() == [address[0]] and len(address[0]) < 256
        has_room = address in self.addresses or len(self.addresses) < LISTED_MAX
        if is_valid and has_room and not announced.is_reader and self._is_trusted(client):
            self.addresses[address], self._seen_ms[address] = self._has_requirepass(client), clock.monotonic_ms()

    def _is_trusted(self, client: Session) -> bool:
        """Return whether a replica could replace this master's data, and learn ``masterauth``, anyway.

        The right to PSYNC suffices only if Sentinels may promote it, and it has logged in as the user that this
        master will use.
        """
        server, settings = self._server, self._server.settings
        if client.replica is not None and server.cluster is None and server.replication.is_monitored():
            if not settings.masterauth or client.user.name == encode_text(settings.masteruser or "default"):
                return True
        return client.user.may_run(b"replicaof") and b"replicaof" in server.commands.by_name

    def _has_requirepass(self, client: Session) -> bool:
        return client.user is self._server.acl.default and bool(self._server.settings.requirepass)

    def _is_used(self) -> bool:
        return self._server.replication.state.rules.can_lose_data and not self._server.settings.fails_over_like_redis

    def _online(self) -> list[tuple[Session, Announcement]]:
        """Return the replicas that a start would ask."""
        server = self._server
        if server.replication.state.is_replica or not self._is_used():
            return []
        return [
            (cast("Session", replica.session), replica.announced)
            for replica in server.replication.feed.replicas
            if replica.state is ReplicaState.ONLINE and not replica.announced.is_reader
        ]

    def obstacle(self) -> str:
        """Return why this master could not refill from one of its present replicas, or nothing."""
        server, settings = self._server, self._server.settings
        shares_password = server.cluster is not None and settings.shares_users and settings.requirepass
        has_login = settings.masterauth or shares_password or server.acl.default.needs_no_password
        for client, _announced in self._online():
            if server.cluster is None and not self._is_trusted(client):
                return "the user of a replica may not run REPLICAOF"
            if not (has_login or self._has_requirepass(client)):
                return "masterauth is not set"
        return ""

    def _keep_only(self, keeps: set[Address]) -> None:
        """Forget all other replicas, and write the list."""
        self.addresses = {address: login for address, login in self.addresses.items() if address in keeps}
        self._seen_ms = {address: self._seen_ms[address] for address in self.addresses}
        self._write()

    def tick(self) -> None:
        """Add the replicas that are online, and drop those that are absent for long, or whose data has lost.

        It also runs when a replica goes online, so that the list is on disk before that replica gets a write.
        """
        server, state, online = self._server, self._server.replication.state, self._online()
        if self._was_replica and not state.is_replica and self.streams and server.cluster is None:
            # A former master that returns with this server's older data is not its successor.
            self.streams = [Span.exactly(state.replid, 0)]
            self._keep_only(set())
        self._was_replica = state.is_replica
        if not online and (state.is_replica or not self.addresses):
            return
        for client, announced in online:
            self.note(client, announced)
        if online and (self.addresses or server.cluster) and all(span.replid != state.replid for span in self.streams):
            self.streams = [Span.exactly(state.replid, 0), *self.streams][:LISTED_MAX]
            self.was_monitored = False
        self.was_monitored |= server.replication.is_monitored()
        self._rule_out_stale()
        is_final = server.data.refill.has_missed_data and server.replication.has_keys()
        since_ms = max(clock.monotonic_ms() - FORGET_MS, self._read_ms + 1 if is_final else 0)
        self._keep_only({address for address, seen_ms in self._seen_ms.items() if seen_ms >= since_ms})

    def _rule_out_stale(self) -> None:
        """Record that a replica has missed writes for so long that it could not be elected.

        Only the master knows this. A replica cannot tell a master that is down from one that it cannot reach.
        """
        settings, state, now_ms = self._server.settings, self._server.replication.state, clock.monotonic_ms()
        factor = settings.cluster_replica_validity_factor
        limit_ms = settings.repl_ping_replica_period * 1000 + settings.cluster_node_timeout * (factor + 1)
        since_ms = now_ms - (min(limit_ms, FORGET_MS) if factor else FORGET_MS)
        stale = {(address, seen_ms) for address, seen_ms in self._seen_ms.items() if seen_ms < since_ms}
        if stale - self._stale and not self._server.data.history_tracker.is_as_loaded:
            self.streams, self._stale = [Span.exactly(state.replid, state.last_write.offset)], stale

    def note_refill(self, *, is_finished: bool) -> None:
        """Count the refills that this process may not survive."""
        self.unfinished = 0 if is_finished else self._unfinished_at_start + 1
        self._write()

    def note_flush(self) -> None:
        """Rule out the replicas that miss this flush, because they would undo it."""
        server, state = self._server, self._server.replication.state
        has_replicas = server.cluster is not None and server.cluster.myself.replicas
        if (self.streams or has_replicas) and not server.loader.is_loading:
            self.streams = [Span.exactly(state.replid, state.master_repl_offset + 1)]
            self._keep_only({_address_of(*each) for each in self._online()})

    def _write(self) -> None:
        logins = {True: "requirepass", False: "masterauth"}
        replicas = [f"{logins[login]}@{host}:{port}" for (host, port), login in self.addresses.items()]
        content = self._base(), [int(self.was_monitored), *self.streams, *replicas, *["unfinished"] * self.unfinished]
        has_news = self.streams or self.unfinished or self._unfinished_at_start or self._written[0]
        if has_news and content != self._written and self._is_used():
            is_new, self._written = content[0] != self._written[0], content
            if sidecars.REPLICAS.write(*content, fsync=True) and is_new:  # Or the start relies on replicas that call.
                with contextlib.suppress(OSError):
                    sync_directory(self._server.settings.dir)

    def _base(self) -> str:
        settings = self._server.settings
        return os.path.join(settings.dir, f"node-{settings.port or settings.tls_port}")


def _address_of(client: Session, announced: Announcement) -> Address:
    return announced.ip or peer_ip(client.address), announced.listening_port
