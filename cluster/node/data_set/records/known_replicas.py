"""The file ``node-<port>.replicas``, from which a starting master learns whom to ask for a refill.

A master writes it even without persistence. The name has the port, because servers can share a directory. In a cluster,
nodes.conf says who the replicas are, and this file adds the rest.

    <CRC-32> <1 if Sentinels monitor the master> <replication id>:<offset>:<offset> ... <login>@<host>:<port> ...

Each offset is one that a replica must have reached to refill a master without data. The word ``unfinished`` follows
once for each start in a row that has ended during a refill.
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
from cluster.store.replication.refill import FORGET_MS, Address, stale_after_ms
from cluster.store.replication.replica import Announcement, ReplicaState, peer_ip

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

LISTED_MAX: Final = 16
"""The most replicas, and the most replication ids."""
_UNFINISHED: Final = "unfinished"


class KnownReplicas:
    def __init__(self, server: Server) -> None:
        self._server = server
        self.addresses: dict[Address, bool] = {}
        """For each replica, whether it has logged in with ``requirepass``."""
        self.streams: list[Span] = []
        """See :attr:`Master.streams`."""
        self.was_monitored = False
        self.unfinished = self._unfinished_at_start = 0
        self._heard_ms: dict[Address | str, int] = {}
        """When this master, while it served, has last heard each replica. In a cluster, the keys are node ids."""
        self._stale: set[Address | str] = set()
        self._unchanged: object = None
        """The version of the data when a replica became stale, until the next write."""
        self._was_replica, self._read_ms = False, clock.monotonic_ms()
        self._seen_ms: dict[Address, int] = {}
        self._written: tuple[str, list[object]] = ("", [])

    def read(self) -> None:
        words = sidecars.REPLICAS.read(self._base())
        self.was_monitored = sidecars.was_monitored(self._base())
        self.unfinished = self._unfinished_at_start = words.count(_UNFINISHED)
        self.streams = [span for word in words if (span := parse_span(word)) is not None]
        for login, _, address in (word.partition("@") for word in words):
            host, _, port = address.rpartition(":")
            if port.isdecimal():
                self.addresses[host, int(port)] = login == "requirepass"
        self._seen_ms = dict.fromkeys(self.addresses, self._read_ms)

    def note(self, client: Session) -> Address | None:
        """List a replica that is online, or that calls during the start. Return its address if it is listed."""
        announced = (
            client.replica.announced if client.replica else self._server.replication.feed.announcement(client.id)
        )
        address = _address_of(client, announced)
        is_valid = 0 < address[1] < 1 << 16 and address[0].split() == [address[0]] and len(address[0]) < 256
        has_room = address in self.addresses or len(self.addresses) < LISTED_MAX
        if is_valid and has_room and not announced.is_reader and self._is_trusted(client):
            self.addresses[address], self._seen_ms[address] = self._has_requirepass(client), clock.monotonic_ms()
            return address
        return None

    def _is_trusted(self, client: Session) -> bool:
        """Return whether a replica could replace this master's data, and learn ``masterauth``, anyway.

        The right to PSYNC suffices only if Sentinels may promote it, and it has logged in as the user that this
        master will use.
        """
        server, settings = self._server, self._server.settings
        if client.replica is not None and server.cluster is None and server.replication.is_monitored():
            if not settings.masterauth or client.user.name == encode_text(settings.masteruser or "default"):
                return True
        if server.cluster is not None:  # REPLICAOF is refused there, so the permission for it proves nothing.
            return client.user.may_run(b"cluster|meet")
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
        self._rule_out_stale()
        if not online and (state.is_replica or not self.addresses):
            return
        for client, _announced in online:
            self.note(client)
        if online and (self.addresses or server.cluster) and all(span.replid != state.replid for span in self.streams):
            self.streams = [Span.exactly(state.replid, 0), *self.streams][:LISTED_MAX]
            self.was_monitored = False
        self.was_monitored |= server.replication.is_monitored()
        is_final = server.data.refill.has_missed_data and server.replication.has_keys()
        since_ms = max(clock.monotonic_ms() - FORGET_MS, self._read_ms + 1 if is_final else 0)
        self._keep_only({address for address, seen_ms in self._seen_ms.items() if seen_ms >= since_ms})

    def _rule_out_stale(self) -> None:
        """Record the present position when a replica becomes stale, and again after the next write.

        The replica of an idle master has that position, so only the second record rules it out.
        """
        server, now_ms = self._server, clock.monotonic_ms()
        if server.replication.state.is_replica or not self._is_used():
            self._heard_ms.clear()
            return
        cluster, version = server.cluster, server.data.history_tracker.version
        expected: set[Address | str] = {*(self.addresses if cluster is None else ())}
        expected.update(node.node_id for node in (() if cluster is None else cluster.expected_replicas()))
        self._heard_ms = dict.fromkeys(expected, now_ms) | self._heard_ms
        for client, announced in self._online():
            name = _address_of(client, announced) if cluster is None else announced.node_id
            if name in expected and client.replica is not None:
                self._heard_ms[name] = client.replica.ack_ms  # A link stays open through a partition.
        since_ms = now_ms - stale_after_ms(server.settings)
        stale = {name for name, heard_ms in self._heard_ms.items() if heard_ms < since_ms}
        if (is_new := bool(stale - self._stale)) or self._unchanged not in (None, version):
            self._unchanged = version if is_new else None
            self._record_position()
        self._stale = stale
        for name in stale - expected:
            del self._heard_ms[name]

    def _record_position(self) -> None:
        """A replica that has every write has reached the last one, or the end of the stream under its present id."""
        state = self._server.replication.state
        if (position := self._server.data.history_tracker.present().position) is not None:
            is_present = position.replid == state.replid
            self.streams = (
                [position] if is_present else [Span.exactly(state.replid, state.master_repl_offset), position]
            )
            self._write()

    def note_refill(self, *, is_finished: bool) -> None:
        """Count the refills that this process may not survive."""
        self.unfinished = 0 if is_finished else self._unfinished_at_start + 1
        self._write()

    def note_flush(self) -> None:
        """Rule out the replicas that miss this flush, because they would undo it."""
        server, state = self._server, self._server.replication.state
        has_replicas = server.cluster is not None and server.cluster.expected_replicas()
        if (self.streams or has_replicas) and not server.loader.is_loading:
            self.streams = [Span.exactly(state.replid, state.master_repl_offset + 1)]
            self._keep_only({_address_of(*each) for each in self._online()})

    def _write(self) -> None:
        logins = {True: "requirepass", False: "masterauth"}
        replicas = [f"{logins[login]}@{host}:{port}" for (host, port), login in self.addresses.items()]
        content = self._base(), [int(self.was_monitored), *self.streams, *replicas, *[_UNFINISHED] * self.unfinished]
        is_needed = self.streams or self.unfinished or self._unfinished_at_start or self._written[0]
        if is_needed and content != self._written and self._is_used():
            if not sidecars.REPLICAS.write(*content, fsync=True):
                return  # The next tick tries again. Until then, a start relies on the replicas that call.
            is_new, self._written = content[0] != self._written[0], content
            if is_new:
                with contextlib.suppress(OSError):
                    sync_directory(self._server.settings.dir)

    def _base(self) -> str:
        settings = self._server.settings
        return os.path.join(settings.dir, f"node-{settings.port or settings.tls_port}")


def _address_of(client: Session, announced: Announcement) -> Address:
    return announced.ip or peer_ip(client.address), announced.listening_port
