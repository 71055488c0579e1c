"""Asks all nodes for their state, for a restore point and for the choice of streams, and learns of new nodes.

The masters are asked first, and the replicas after them. A replica that then answers as a master may have acknowledged
writes that its former master lacks, so there is no point.
"""

from __future__ import annotations

import abc
import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import attrs

from cluster.admin.address import Address, parse_address
from cluster.admin.backups.plan import InconsistentState, MasterState
from cluster.admin.backups.point_in_time import cause_of
from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, Link, Reply, call, info_fields, read_info
from cluster.admin.continuous import sampling, standalone
from cluster.admin.continuous.archive import Archive
from cluster.admin.continuous.links import Links
from cluster.admin.continuous.points import Point, Shard
from cluster.admin.continuous.steering import Node
from cluster.admin.errors import CannotConnect, ConnectionLost, NodeError, Refused, ReplyError, UnexpectedReply
from cluster.admin.nodes.node_config import followers, is_watched_by_sentinels
from cluster.admin.nodes.node_table import NodeRow, parse_nodes
from cluster.admin.nodes.versions import release, version_text
from cluster.admin.nodes.view import PLAIN_PORT_FIELD, read_nodes, require_cluster_mode
from cluster.base.clock import unix_ms
from cluster.base.net.hosts import is_loopback

_INFO: Final = ("INFO",)
_NODES: Final = ("CLUSTER", "NODES")
_FORGET_MS: Final = 600_000
"""Outside a cluster, a server that neither answers nor is listed is given up after this time."""


class Observation(NamedTuple):
    nodes: list[Node]
    point: Point | None
    problem: str = ""  # Why there is no point.


class Survey(abc.ABC):
    def __init__(self, context: Context) -> None:
        self._context = context
        self.links = Links(context)

    @abc.abstractmethod
    def observe(self) -> Observation: ...

    def close(self) -> None:
        self.links.close()

    def _texts(self, addresses: Iterable[Address], *commands: tuple[str, ...]) -> dict[Address, list[str]]:
        """Return the replies of the nodes that refuse none of the commands. CLUSTER INFO is optional."""
        found = {}
        for address, replies in self.links.ask(addresses, commands).items():
            try:
                found[address] = [_text(address, *pair) for pair in zip(commands, replies, strict=True)]
            except NodeError as failure:
                self.links.drop(failure)
        return found

    def _infos(self, addresses: Iterable[Address]) -> dict[Address, Mapping[str, str]]:
        infos = {address: info_fields(text) for address, (text,) in self._texts(addresses, _INFO).items()}
        return {address: info for address, info in infos.items() if "master_replid" in info}

    def _silence_of(self, address: Address) -> str:
        failure = self.links.failure(address)
        return cause_of(failure) if failure else f"{address} has not answered yet"


def _text(address: Address, command: tuple[str, ...], reply: Reply) -> str:
    if isinstance(reply, bytes):
        return reply.decode("utf-8", "replace")
    if not isinstance(reply, ErrorReply):
        raise UnexpectedReply(address, " ".join(command))
    if command == ("CLUSTER", "INFO") and str(reply).startswith("NOPERM"):
        return ""
    raise ReplyError(address, str(reply))


class ClusterSurvey(Survey):
    def __init__(self, context: Context, contact: Address, link: Link) -> None:
        super().__init__(context)
        self._contact = contact
        self._addresses: dict[str, Address] = {}
        self._owners: set[str] = set()
        self._replicas: set[Address] = set()
        self._is_published = False
        self._learn_from(link)

    def _learn_from(self, link: Link) -> None:
        rows = read_nodes(link)
        self._is_published = any(row.is_published for row in rows)
        self._addresses = self._others(rows) | {row.node_id: link.address for row in rows if row.is_myself}
        self._replicas = {self._addresses.get(row.node_id, row.address) for row in rows if row.is_replica}
        self._owners = {row.node_id for row in rows if row.slot_ranges}
        self._connect()

    def _others(self, rows: Sequence[NodeRow]) -> dict[str, Address]:
        if self._is_published:
            rows = [attrs.evolve(row, is_published=is_loopback(row.announced_hostname)) for row in rows]
        if self._context.credentials.tls is not None:
            self._context.credentials.tls.note_hostnames(rows)
        reachable = (row for row in rows if row.host and row.port and not (row.is_myself or row.is_in_handshake))
        return {row.node_id: row.address for row in reachable}

    def _connect(self) -> None:
        self.links.keep({address: node_id for node_id, address in self._addresses.items()})

    def observe(self) -> Observation:
        addresses = list(dict.fromkeys(self._addresses.values()))
        began_ms = unix_ms()
        changing: list[Address] = []
        first = self._states((address for address in addresses if address not in self._replicas), changing)
        targets = sampling.targets_of(first)
        later = self._states((state.address for state in first if state.myself.node_id in targets), changing)
        ended_ms = unix_ms() + 1
        replicas = self._infos(address for address in addresses if address in self._replicas)
        nodes = [Node(state.address, state.info, owns_slots=bool(state.myself.slot_ranges)) for state in first]
        nodes += [Node(address, info, owns_slots=False) for address, info in replicas.items()]
        masters = [state for state in first if state.info.get("role") == "master"]
        try:
            if changing:
                raise InconsistentState(f"the slots of {changing[0]} are changing")
            if promoted := [address for address, info in replicas.items() if info.get("role") == "master"]:
                raise InconsistentState(f"{promoted[0]} has become a master")
            observation = Observation(nodes, sampling.point_of(began_ms, ended_ms, masters, later))
        except InconsistentState as failure:
            answering = {node.address for node in nodes}
            owners = (self._addresses[node_id] for node_id in sorted(self._owners & self._addresses.keys()))
            silent = [self._silence_of(address) for address in owners if address not in answering]
            observation = Observation(nodes, None, silent[0] if silent else str(failure))
        self._replicas -= {node.address for node in nodes}
        self._replicas |= {node.address for node in nodes if not node.is_master}
        self._update_members(masters, list(replicas))
        return observation

    def _states(self, addresses: Iterable[Address], changing: list[Address]) -> list[MasterState]:
        """Read the offset of each node between two readings of its slots. ``changing`` gets those that differ.

        MULTI would make one reading enough, but a master at its memory limit refuses to queue commands.
        """
        states = []
        for address, texts in self._texts(addresses, _NODES, _INFO, ("CLUSTER", "INFO"), _NODES).items():
            try:
                (before,), rows = parse_nodes(texts[0], only=()), parse_nodes(texts[3])
            except ValueError:
                self.links.drop(UnexpectedReply(address, "CLUSTER NODES"))
                continue
            state = MasterState(address, info_fields(f"{texts[2]}\n{texts[1]}"), rows)
            states.append(state)
            if (before.slot_ranges, before.migrating) != (state.myself.slot_ranges, state.myself.migrating):
                changing.append(address)
        return states

    def _update_members(self, masters: Sequence[MasterState], replicas: Sequence[Address]) -> None:
        """Take the members from the masters with slots. A node that they have forgotten may still list itself."""
        tables = [state.rows for state in masters if state.myself.slot_ranges]
        if not tables and not self.links.is_connecting:
            tables = [state.rows for state in masters]
            for (text,) in self._texts(replicas, _NODES).values():
                with contextlib.suppress(ValueError):
                    tables.append(parse_nodes(text))
            if not tables:  # All addresses or ids may have changed.
                with contextlib.suppress(NodeError), contextlib.closing(self._context):
                    self._learn_from(self._context.connect(self._contact))
        if tables:
            selves = [row.node_id for rows in tables for row in rows if row.is_myself] if len(tables) == 1 else []
            members = {node_id: self._addresses[node_id] for node_id in selves}
            for rows in tables:
                members |= self._others(rows)
            linked = {node_id: at for node_id, at in self._addresses.items() if self.links.link(at)}
            listed = {row.node_id for rows in tables for row in rows if not row.is_myself} | members.keys()
            self._addresses = members | {node_id: at for node_id, at in linked.items() if node_id in listed}
            self._owners = {row.node_id for rows in tables for row in rows if row.slot_ranges}
        self._connect()


class StandaloneSurvey(Survey):
    """A master with its replicas. If the contact is a Sentinel, each new master that it names is taken."""

    def __init__(self, context: Context, master: Address, sentinel: tuple[Context, Address] | None = None) -> None:
        super().__init__(context)
        self._master = self._named = master
        self._replid = ""
        self._seen_ms = {master: context.now_ms()}
        self._sentinel = sentinel and sentinel[1]
        self._sentinel_links = Links(sentinel[0] if sentinel else context)
        self._is_watched = sentinel is not None
        self._connect()

    def _connect(self) -> None:
        self.links.keep(dict.fromkeys(self._seen_ms, ""))
        self._sentinel_links.keep({self._sentinel: ""} if self._sentinel else {})

    def observe(self) -> Observation:
        master, began_ms = self._master, unix_ms()
        infos = self._infos([master])
        ended_ms = unix_ms() + 1
        infos |= self._infos(address for address in self._seen_ms if address != master)
        if infos.get(master, {}).get("role") == "master":
            self._replid = infos[master]["master_replid"]
        nodes = [Node(at, info) for at, info in infos.items() if at == master or info.get("role") != "master"]
        try:
            if master not in infos:
                raise InconsistentState(self._silence_of(master))
            if (promoted := standalone.successors(self._replid, infos)) and self._has_sentinels():
                raise InconsistentState(f"both {master} and its former replica {promoted[0]} are masters")
            state = MasterState(master, infos[master], ())
            observation = Observation(nodes, sampling.point_of(began_ms, ended_ms, [state], ()))
        except InconsistentState as failure:
            observation = Observation(nodes, None, str(failure))
        self._master = self._newly_named() or standalone.next_master(master, self._replid, infos)
        self._update_members(infos, is_settled=observation.point is not None)
        return observation

    def _has_sentinels(self) -> bool:
        if not self._is_watched and (link := self.links.link(self._master)):
            try:
                self._is_watched = is_watched_by_sentinels(link)
            except NodeError as failure:
                self.links.drop(failure)
                return True
        return self._is_watched

    def _newly_named(self) -> Address | None:
        asked = [self._sentinel] if self._sentinel else []
        for (reply,) in self._sentinel_links.ask(asked, [("SENTINEL", "MASTERS")]).values():
            if len(masters := _masters_in(reply)) == 1 and masters[0] != self._named:
                self._named = masters[0]
                return self._named
        return None

    def _update_members(self, infos: standalone.Infos, *, is_settled: bool) -> None:
        now_ms = self._context.now_ms()
        replicas = [address for address, info in infos.items() if info.get("master_replid") == self._replid]
        self._seen_ms |= dict.fromkeys([self._master, *replicas, *followers(infos.get(self._master, {}))], now_ms)
        if is_settled:
            for address, seen_ms in list(self._seen_ms.items()):
                is_detached = address in standalone.successors(self._replid, infos)
                if address != self._master and (is_detached or now_ms - seen_ms > _FORGET_MS):
                    del self._seen_ms[address]
        self._connect()

    def close(self) -> None:
        super().close()
        self._sentinel_links.close()


def _masters_in(reply: Reply) -> list[Address]:
    """Return the addresses in a reply to SENTINEL MASTERS."""
    tables = [dict(zip(row[::2], row[1::2], strict=False)) for row in reply] if isinstance(reply, list) else []
    texts = (b"%b:%b" % (table.get(b"ip", b""), table.get(b"port", b"")) for table in tables)
    return list(filter(None, (parse_address(text.decode("utf-8", "replace")) for text in texts)))


def open_survey(context: Context, contact: Address, path: str) -> Survey:
    """Return the survey for the kind of server at the contact. If that is down, a master of the last point serves."""
    try:
        return _survey_at(context, contact, contact)
    except (CannotConnect, ConnectionLost):
        for shard in _last_shards(path):
            if (address := parse_address(shard.address)) and address != contact:
                with contextlib.suppress(NodeError):
                    return _survey_at(context, contact, address, shard.node_id)
        raise


def _last_shards(path: str) -> tuple[Shard, ...]:
    with contextlib.suppress(Refused):
        archive = Archive(path)
        for file in reversed(archive.point_files()):
            if points := [record for record in archive.read_records(file) if isinstance(record, Point)]:
                return points[-1].shards
    return ()


def _survey_at(context: Context, contact: Address, address: Address, node_id: str = "") -> Survey:
    with contextlib.closing(context):
        try:
            link = context.connect(address, node_id)
        except ReplyError:  # Often only the masters and replicas of a Sentinel set have a password.
            anonymous = Context(context.console, context.credentials._replace(password=None, user=None))
            with contextlib.suppress(NodeError), contextlib.closing(anonymous):
                if "sentinel_masters" in read_info(link := anonymous.connect(address)):
                    return StandaloneSurvey(context, _only_master(link), (anonymous, address))
            raise
        info = read_info(link)
        if "sentinel_masters" in info:
            return StandaloneSurvey(context, _only_master(link), (context, address))
        if release(info) < (7, 0):  # Its stream has relative expiry times, which a replay would prolong.
            raise Refused(f"[ERR] {address} runs Redis {version_text(info)}, and --follow needs 7.0 or later.")
        if info.get("cluster_enabled") != "1" and PLAIN_PORT_FIELD not in info:
            return StandaloneSurvey(context, address)
        require_cluster_mode(link)
        return ClusterSurvey(context, contact, link)


def _only_master(sentinel: Link) -> Address:
    masters = _masters_in(call(sentinel, "SENTINEL", "MASTERS"))
    if len(masters) != 1:
        raise Refused(
            f"[ERR] The Sentinel {sentinel.address} monitors {len(masters)} masters, and a backup has one.",
            "Give the address of a master or of one of its replicas. The backup follows it through failovers.",
        )
    return masters[0]
