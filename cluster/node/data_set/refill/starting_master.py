"""``server.data.refill``: a starting master asks its replicas what they have, and loads the data of one that has more.

store/replication/refill.py decides, download.py loads, and source.py answers on the replica. All of it
precedes the load of the node's own files, so no client has seen or changed the data that is given up.

A standalone master without a list of its replicas learns of them only because they call. They redial so often that
they are in its queue when it begins to serve, and spell their PING in their own way. The requests of all other clients
wait until each connection has shown what it is.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import attrs
import trio

from cluster.base import clock
from cluster.base.errors import RdbError, reason_of
from cluster.base.net.hosts import parse_member
from cluster.base.resp.info_text import parse_info, safe_item
from cluster.node.data_set.records.known_replicas import KnownReplicas
from cluster.node.data_set.refill.download import STATUS, SilentSourceError, download
from cluster.node.logins import Peer, Purpose, auth_commands
from cluster.node.peer_commands import PeerConnection
from cluster.store.recovery.start_plan import UNFINISHED_MAX, Plan
from cluster.store.replication.data_files import DataFiles
from cluster.store.replication.link import PING_WITH_DATA
from cluster.store.replication.refill import (
    ANSWER_MS,
    Address,
    Master,
    Report,
    Search,
    Verdict,
    is_source,
    parse_report,
    patience_ms,
)

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

ANSWER_S: Final = ANSWER_MS / 1000
CALLERS_S: Final = 0.25
"""The longest wait for a connection that is in the queue to send its first requests."""
POLL_S: Final = 0.1
RETRY_S: Final = 1
OTHERS_AFTER_S: Final = 0.1
"""An address that a replica has left may not even refuse the connection."""
_GREETING: Final = (b"ping", b"replconf")


class Refill:
    def __init__(self, server: Server) -> None:
        self._server = server
        self.replicas = KnownReplicas(server)
        self.source: Address | None = None
        """The replica from which the data has come."""
        self.source_id = self.kept_path = ""
        self.successor: Address | None = None
        """Outside a cluster: a former replica that the start has found promoted."""
        self.started_ms = clock.monotonic_ms()
        self.has_missed_data = False
        """True if this master has started without data, although a replica may have had some."""
        self._callers: set[Address] = set()
        self._delays_clients = self._is_searching = self._seeks_failover = False

    def info(self) -> list[tuple[str, object]]:
        """Return the fields for INFO replication."""
        fields: list[tuple[str, object]] = []
        if self.source is not None:
            host, port = self.source
            fields.append(("refill", f"ip={safe_item(host)},port={port},kept={safe_item(self.kept_path)}"))
        if obstacle := self.replicas.obstacle():
            fields.append(("refill_obstacle", obstacle))
        return fields

    def delays(self, name: bytes, argv: list[bytes]) -> bool:
        """Return whether a request waits instead of getting LOADING. The greeting of a replica does not."""
        if self._seeks_failover:
            return name == b"ping"  # For Sentinels, LOADING is a sign of life.
        return self._delays_clients and argv[0] != PING_WITH_DATA and name not in (b"auth", b"replconf")

    def note_caller(self, client: Session) -> None:
        """Note a REPLCONF that may complete the greeting of a replica."""
        if self._is_searching and (address := self.replicas.note(client)) is not None:
            self._callers.add(address)

    async def run(self, plan: Plan, serve: Callable[[], None]) -> bool:
        """Return True if a replica's data is loaded. ``serve`` starts the reactor."""
        server, cluster = self._server, self._server.cluster
        files, may_refill, replicas = plan.files, plan.may_refill, self.replicas
        if replicas.unfinished >= UNFINISHED_MAX:
            server.log.warning(
                f"{UNFINISHED_MAX} starts were interrupted during a refill from a replica. Skipping the refill."
            )
            self.has_missed_data = files.history is None
            replicas.note_refill(is_finished=True)
        if cluster is None and not replicas.addresses:
            self._delays_clients = may_refill and not files.is_current and bool(server.reactor.poller.poll(0, 1))
            if not self._delays_clients:
                return False
            serve()
        elif not self._has_questions(plan):
            return False
        master = Master(files, replicas.streams, "", server.settings.cluster_node_timeout, replicas.was_monitored)
        if cluster is not None:
            me = cluster.myself
            master = attrs.evolve(master, node_id=me.node_id, config_epoch=me.config_epoch, slot_bits=me.slot_bits)
        search = Search(master, clock.monotonic_ms())
        self._is_searching = True
        server.loader.begin_loading(0)
        async with trio.open_nursery() as nursery:

            async def until_exit() -> None:
                await server.exit_requested.wait()
                nursery.cancel_scope.cancel()

            nursery.start_soon(until_exit)
            await (self._search(search, files) if may_refill else self._survey(search))
            nursery.cancel_scope.cancel()
        self._is_searching = False
        if self.replicas.unfinished:
            self.replicas.note_refill(is_finished=True)
        if not server.exit_requested.is_set():
            server.loader.end_loading()  # The caller goes on without a checkpoint, so no client is served in between.
        self._release_clients()
        return self.source is not None

    def _has_questions(self, plan: Plan) -> bool:
        """Under Sentinel, even a master that may not refill asks its replicas, because one may have replaced it."""
        server = self._server
        if server.cluster is not None:
            return plan.may_refill and bool(server.cluster.expected_replicas())
        is_ordinary_master = not (server.loader.is_replica() or server.settings.fails_over_like_redis)
        return plan.may_refill or (is_ordinary_master and self.replicas.was_monitored)

    def _release_clients(self) -> None:
        if self._delays_clients or self._seeks_failover:
            self._delays_clients = self._seeks_failover = False
            self._server.pauses.retry_postponed()

    async def _hear_callers(self) -> None:
        """Wait until each connection has sent a request that is delayed. For a replica, that is PSYNC."""
        reactor, began_s = self._server.reactor, trio.current_time()
        while True:
            open_ones = [client for client in self._server.sessions.by_id.values() if client.blocked is None]
            is_greeting = reactor.acceptor.has_handshakes or any(one.last_command in _GREETING for one in open_ones)
            is_pending = is_greeting or open_ones or reactor.poller.poll(0, 1)
            if not is_pending or trio.current_time() - began_s > (ANSWER_S if is_greeting else CALLERS_S):
                return
            await trio.sleep(0.001)

    async def _search(self, search: Search, files: DataFiles) -> None:
        server, log = self._server, functools.cache(self._server.log.warning)
        if self._delays_clients:
            await self._hear_callers()
        while True:
            asked_ms = clock.monotonic_ms()
            reports, absent = await self._survey(search)
            now_ms = clock.monotonic_ms()
            decision = search.decide(reports, now_ms, is_any_absent=bool(absent), age_ms=now_ms - asked_ms)
            if decision is Verdict.SERVE:
                unheard = absent + [_name(address) for address, report in reports.items() if report.is_refused]
                if unheard and patience_ms(search.master, None):
                    log(f"These replicas may have more data, but are down or refuse the login: {' '.join(unheard)}")
                self.has_missed_data = files.history is None and (bool(unheard) or search.has_found_more)
                return
            if decision is Verdict.AWAIT_ELECTION and self.replicas.was_monitored:
                self._seeks_failover = True
            else:
                self._release_clients()
            if isinstance(decision, Verdict):
                log("A replica may have more data than this master. Waiting until it delivers or takes over.")
                await trio.sleep(POLL_S)
                continue
            self.replicas.note_refill(is_finished=False)
            try:
                with await self._open(decision) as link:
                    is_still_source = functools.partial(self._is_source, search.master, decision)
                    self.kept_path = await download(server, link, files, _name(decision), is_still_source)
                self.source, self.source_id = decision, reports[decision].node_id
                return
            except (OSError, RdbError) as failure:
                reason = reason_of(failure) if isinstance(failure, OSError) else str(failure)
                log(f"The refill from replica {_name(decision)} has failed: {reason[:200]!a}")
                search.note_failure(decision, clock.monotonic_ms(), is_silent=isinstance(failure, SilentSourceError))
                await trio.sleep(0 if decision in search.silent else RETRY_S)

    def _is_source(self, master: Master, address: Address, status: bytes) -> bool:
        try:
            report = parse_report(parse_info(status.decode("latin-1")), self._server.settings.maxmemory)
        except ValueError:
            return False
        return is_source(master, report._replace(has_called=address in self._callers))

    async def _survey(self, search: Search) -> tuple[dict[Address, Report], list[str]]:
        """Return the answers, and the names of the replicas without one."""
        server, listed = self._server, list(self.replicas.addresses)
        if server.cluster is None:
            reports = await self._ask_all(search, listed)
            self.successor = next(
                (each for each, report in reports.items() if search.master.is_successor(report)), None
            )
            return reports, [_name(address) for address in listed if address not in reports]
        nodes = {(node.ip, node.port): node.node_id for node in server.cluster.expected_replicas()}
        members = [(member.host, member.port) for member in map(parse_member, server.settings.cluster_members)]
        others = [each for each in listed + members if each not in nodes]  # The replicas may have new addresses.

        def missing(reports: Mapping[Address, Report]) -> set[str]:
            return set(nodes.values()) - {report.node_id or nodes.get(each) for each, report in reports.items()}

        answers = await self._ask_all(search, list(nodes), others if nodes else (), lambda found: not missing(found))
        reports = {each: report for each, report in answers.items() if each in nodes}
        moved = missing(reports)
        reports |= {each: report for each, report in answers.items() if report.node_id in moved}
        absent, predecessor_id = sorted(missing(reports)), server.cluster.predecessor_id
        for each, report in list(reports.items()):
            is_my_replica = not report.is_master and report.master_id == search.master.node_id
            if predecessor_id and predecessor_id in (nodes.get(each), report.node_id) and not is_my_replica:
                del reports[each]  # It has not heard of the promotion. A wait would let it accept writes that are lost.
        return reports, absent

    async def _ask_all(
        self,
        search: Search,
        addresses: list[Address],
        others: Sequence[Address] = (),
        suffice: Callable[[Mapping[Address, Report]], bool] = lambda _reports: False,
    ) -> dict[Address, Report]:
        """Return the answers in the order of the addresses. The ``others`` are asked unless those suffice soon."""
        reports: dict[Address, Report] = {}

        async def ask(address: Address) -> None:
            for _attempt in range(0 if address in search.silent else 2):  # A reset does not show that it is absent.
                with contextlib.suppress(OSError, ValueError):
                    reports[address] = await self._ask(address)
                    break
            if suffice(reports):
                nursery.cancel_scope.cancel()

        with trio.move_on_after(search.answer_ms(clock.monotonic_ms()) / 1000):
            async with trio.open_nursery() as nursery:
                for address in addresses:
                    nursery.start_soon(ask, address)
                if others:
                    await trio.sleep(OTHERS_AFTER_S)
                for address in others:
                    nursery.start_soon(ask, address)
        return {address: reports[address] for address in (*addresses, *others) if address in reports}

    async def _ask(self, address: Address) -> Report:
        """Raises OSError and ValueError."""
        has_login = self._may_log_in(address)
        with await self._open(address) as link:
            report = await self._report_of(link)
        return report._replace(has_called=address in self._callers, awaits_call=report.is_refused and not has_login)

    async def _report_of(self, link: PeerConnection) -> Report:
        (reply,) = await link.ask(STATUS)
        if isinstance(reply, bytes):
            fields = parse_info(reply.decode("latin-1"))
        elif not (fields := await link.fields_of(b"INFO")):
            return Report(is_refused=True)
        return parse_report(fields, self._server.settings.maxmemory)

    def _may_log_in(self, address: Address) -> bool:
        """Return False for a listed address at which any program may listen by now, and would learn the password.

        In a cluster and under Sentinel, the password goes to the addresses of known members anyway.
        """
        return self._server.cluster is not None or self.replicas.was_monitored or address in self._callers

    async def _open(self, address: Address) -> PeerConnection:
        server, settings = self._server, self._server.settings
        peer = Peer(*address, has_requirepass=self.replicas.addresses.get(address, False))
        logins = auth_commands(server, Purpose.REFILL, peer) if self._may_log_in(address) else []
        with trio.move_on_after(ANSWER_S):
            return await PeerConnection.open(server, *address, uses_tls=settings.tls_replication, logins=logins)
        raise TimeoutError("it does not answer")


def _name(address: Address) -> str:
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
