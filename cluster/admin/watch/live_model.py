"""Merges the nodes' replies into one cluster state and event list for ``watch``, without I/O or a clock.

Each polling round also yields the nodes to poll next. A node is shown while more than half of the node tables list
it. Its own table overrides what others say, and the greater config epoch wins a contested slot.

Events are those of ``history``, plus what only polling reveals, such as an unresponsive node. If no node has an event
log, failovers, migrations and membership changes are inferred from successive rounds. Times are Unix milliseconds.
"""

from __future__ import annotations

import enum
import itertools
from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence

import attrs

from cluster.admin.address import Address
from cluster.admin.inspection.history_merge import EventReport, merge
from cluster.admin.nodes.databases import total_keys
from cluster.admin.nodes.node_table import NodeRow, count_rows
from cluster.admin.printable import printable_name
from cluster.admin.slots.migration_jobs import Job
from cluster.admin.watch.live_answers import Answer
from cluster.base.plurals import counted
from cluster.extensions.history import events as noted
from cluster.extensions.history import wording
from cluster.gossip.extensions.causes import Cause
from cluster.slots.hashing import SLOT_COUNT

EVENTS_KEPT = 500
ROUNDS_KEPT = 300  # For the curves.
# The slots of one reshard are one event, whose number grows as long as the moves are not further apart than this.
_SAME_EVENT_MS = 5_000


class Severity(enum.Enum):
    """The severity of an event, which sets its colour."""

    GOOD = "good"
    NOTE = "note"
    BAD = "bad"


@attrs.frozen
class Event:
    """A line of the timeline."""

    at_ms: int
    severity: Severity
    text: str


@attrs.frozen
class NodeState:
    node_id: str
    address: Address
    master_id: str | None  # None for a master.
    slot_count: int
    colour: int  # Equal for the nodes of a shard, also after a failover.
    is_answering: bool = False
    is_locked: bool = False  # It answers, but refuses the login.
    is_failed: bool = False
    suspected_by: int = 0
    is_link_up: bool = False  # Of a replica, to its master.
    lag_bytes: int = 0  # Of a replica: how much of its master's data stream is missing.
    key_count: int = 0
    memory_bytes: int = 0
    memory_limit_bytes: int = 0
    client_count: int = 0  # Without this program, and without a replica's master.
    requests_per_s: int = 0
    run_id: str = ""

    @property
    def is_working(self) -> bool:
        return self.is_answering and not self.is_failed

    @property
    def is_master(self) -> bool:
        return self.master_id is None


@attrs.frozen
class Shard:
    master: NodeState
    replicas: tuple[NodeState, ...]


@attrs.frozen
class Group:
    """A master's name, with the Sentinels that monitor it."""

    name: str
    master_id: str
    quorum: int
    sentinels: Mapping[Address, bool]  # Whether each answers.

    @property
    def can_fail_over(self) -> bool:
        return sum(self.sentinels.values()) >= max(self.quorum, len(self.sentinels) // 2 + 1)


@attrs.frozen
class Totals:
    """The sums of one round. Replicas repeat the writes and the data of masters, so only their clients count."""

    requests_per_s: int
    client_count: int
    key_count: int
    memory_bytes: int
    memory_limit_bytes: int  # 0 unless every master has a limit.


@attrs.frozen
class ClusterSnapshot:
    """The state of the whole cluster or Sentinel set at one moment."""

    nodes: Mapping[str, NodeState]
    owners: Sequence[str | None]  # slot → id of its master
    open_slots: frozenset[int]  # Slots that are being migrated.
    is_serving: bool
    groups: tuple[Group, ...] | None = None  # None for a cluster.
    moves: tuple[Job, ...] = ()  # The atomic slot migrations that are under way.

    def masters(self) -> list[NodeState]:
        """Return the masters that hold data: in a cluster, those with slots."""
        return [node for node in self.nodes.values() if node.is_master and (node.slot_count or self.groups)]

    def masters_without_replica(self) -> list[NodeState]:
        """Return the working masters that no working replica is connected to."""
        followed = {node.master_id for node in self.nodes.values() if node.is_working and node.is_link_up}
        return [node for node in self.masters() if node.is_working and node.node_id not in followed]

    def sentinels(self) -> dict[Address, bool]:
        """Return for each Sentinel whether it answers."""
        return {address: answers for group in self.groups or () for address, answers in group.sentinels.items()}

    def totals(self) -> Totals:
        masters = self.masters()
        limits = [node.memory_limit_bytes for node in masters]
        return Totals(
            requests_per_s=sum(node.requests_per_s for node in masters),
            client_count=sum(node.client_count for node in self.nodes.values()),
            key_count=sum(node.key_count for node in masters),
            memory_bytes=sum(node.memory_bytes for node in masters),
            memory_limit_bytes=sum(limits) if all(limits) else 0,
        )

    def shards(self) -> list[Shard]:
        """Return the shards in the order of their first slots, with masters without slots last."""
        first_slot = {owner: slot for slot, owner in reversed(list(enumerate(self.owners)))}
        masters = sorted(
            (node for node in self.nodes.values() if node.is_master or node.master_id not in self.nodes),
            key=lambda node: (first_slot.get(node.node_id, SLOT_COUNT), node.colour, str(node.address)),
        )
        replicas = defaultdict(list)
        for node in sorted(self.nodes.values(), key=lambda node: str(node.address)):
            replicas[node.master_id].append(node)
        return [Shard(master, tuple(replicas[master.node_id])) for master in masters]


EMPTY = ClusterSnapshot({}, (None,) * SLOT_COUNT, frozenset(), False)


@attrs.frozen
class Report:
    """The contents of a screen. Events and history begin with the oldest."""

    picture: ClusterSnapshot
    events: tuple[Event, ...]
    history: tuple[Totals, ...]


@attrs.define
class LiveModel:
    """The latest picture of the cluster, and the events so far."""

    contact: Address
    picture: ClusterSnapshot = EMPTY
    events: deque[Event] = attrs.field(factory=lambda: deque(maxlen=EVENTS_KEPT))
    _history: deque[Totals] = attrs.field(factory=lambda: deque(maxlen=ROUNDS_KEPT))
    _earlier: Mapping[Address, Answer] = attrs.field(factory=dict)  # The answers of the round before.
    _seen: set[Address] = attrs.field(factory=set)  # The servers that have answered in any earlier round.
    _addresses: dict[str, Address] = attrs.field(factory=dict)  # Node id → where it is asked.
    _colours: dict[str, int] = attrs.field(factory=dict)
    _sampled: Mapping[Address, Answer] = attrs.field(factory=dict)  # The latest answers with node tables.
    _claims: object = None
    _growing: tuple[str, str, int] | None = None  # The slots moved by the newest event: from, to, number.
    # By node id. Those of an unresponsive node stay.
    _event_reports: dict[str, EventReport] = attrs.field(factory=dict)
    _noted: Sequence[Event] = ()  # The merged events of the nodes.

    def addresses(self) -> list[Address]:
        """Return the nodes to ask in the next round."""
        return list(dict.fromkeys(self._addresses.values())) or [self.contact]

    def update(self, answers: Mapping[Address, Answer], now_ms: int) -> ClusterSnapshot:
        """Process the answers of a round, and return the new picture. Nodes missing in ``answers`` did not answer."""
        before = self.picture
        self.picture = self._merge(answers)
        self._take_event_reports(answers)
        if before.nodes:
            for event in self._differences(before, self.picture, answers, now_ms):
                self.events.append(event)
            self._history.append(self.picture.totals())
        self._earlier = answers
        self._seen.update(answers)
        return self.picture

    def report(self) -> Report:
        events = sorted((*self._noted, *self.events), key=lambda event: event.at_ms) if self._noted else self.events
        return Report(self.picture, tuple(events)[-EVENTS_KEPT:], tuple(self._history))

    def _take_event_reports(self, answers: Mapping[Address, Answer]) -> None:
        latest = {one.node.node_id: one for answer in answers.values() if (one := answer.event_report) is not None}
        kept = {
            node_id: one for node_id, one in (self._event_reports | latest).items() if node_id in self.picture.nodes
        }
        if kept != self._event_reports:
            self._event_reports = kept
            self._noted = [_timeline_event(event) for event in merge(list(kept.values()))]

    # Merging

    def _merge(self, answers: Mapping[Address, Answer]) -> ClusterSnapshot:
        sampled = {address: answer for address, answer in answers.items() if answer.rows}
        others = {address: answer for address, answer in answers.items() if answer.is_cluster_node and not answer.rows}
        if not sampled and not others:
            unresponsive = {
                node_id: attrs.evolve(node, is_answering=False, requests_per_s=0, client_count=0)
                for node_id, node in self.picture.nodes.items()
            }
            return attrs.evolve(self.picture, nodes=unresponsive, moves=())
        self._sampled = sampled or self._sampled  # If the whole sample fails, the next round has a new one.
        rows, opinions = _members([answer.rows for answer in self._sampled.values()])
        own = {
            node_id: (address, others[address]) for node_id, row in rows.items() if (address := row.address) in others
        }
        own |= {answer.myself.node_id: (address, answer) for address, answer in sampled.items()}
        self._addresses = {
            node_id: own[node_id][0] if node_id in own else row.address
            for node_id, row in rows.items()
            if node_id in own or (row.host and row.port)
        }
        self._choose_colours(rows)
        offsets = {node_id: answer.number("master_repl_offset") for node_id, (_, answer) in own.items()}
        owners = self._owners(rows)
        counts = Counter(owners)
        nodes = {}
        for node_id, row in rows.items():
            address = self._addresses.get(node_id, Address(row.host or "?", row.port))
            master_id = row.master_id if row.is_replica else None
            node = NodeState(node_id, address, master_id, counts[node_id], self._colours.get(node_id, 0))
            nodes[node_id] = self._measured(
                node, own[node_id][1] if node_id in own else None, opinions[node_id], offsets
            )
        serving = sum(answer.cluster_info.get("cluster_state") == "ok" for answer in self._sampled.values())
        moves = tuple(
            attrs.evolve(job, source_id=node_id)
            for node_id, (_, answer) in own.items()
            for job in answer.jobs or ()
            if job.is_open and node_id in nodes
        )
        open_slots = frozenset(slot for row in rows.values() for slot in (*row.migrating, *row.importing))
        return ClusterSnapshot(
            nodes,
            owners,
            open_slots.union(*(job.slots for job in moves)),
            is_serving=2 * serving > len(self._sampled),
            moves=moves,
        )

    def _owners(self, rows: Mapping[str, NodeRow]) -> Sequence[str | None]:
        """Return the owner of each slot. If no claim has changed, this is the same list object as before."""
        claims = sorted((row.config_epoch, row.node_id, row.slot_ranges) for row in rows.values() if row.slot_ranges)
        if claims == self._claims:
            return self.picture.owners
        self._claims = claims
        owners: list[str | None] = [None] * SLOT_COUNT
        for _epoch, node_id, ranges in claims:
            for first, last in ranges:
                owners[first : last + 1] = [node_id] * (last + 1 - first)
        return owners

    def _choose_colours(self, rows: Mapping[str, NodeRow]) -> None:
        """Give each shard a colour of its own. A replica that becomes master keeps the colour."""
        used = set(self._colours.values())
        unused = (number for number in itertools.count() if number not in used)
        for node_id, row in sorted(rows.items(), key=lambda item: item[1].slot_ranges[:1] or ((SLOT_COUNT, 0),)):
            if not row.is_replica and node_id not in self._colours:
                self._colours[node_id] = next(unused)
        for node_id, row in rows.items():
            if row.is_replica and row.master_id in self._colours:
                self._colours[node_id] = self._colours[row.master_id]

    def _measured(
        self, node: NodeState, answer: Answer | None, flags: Counter[str], offsets: Mapping[str, int]
    ) -> NodeState:
        """Add the flags that others give a node, and its own figures. An unresponsive node keeps its last sizes."""
        earlier = self.picture.nodes.get(node.node_id, node)
        state = attrs.evolve(
            node,
            is_answering=answer is not None,
            is_locked=answer is not None and not answer.info,
            is_failed=flags["fail"] > 0,
            suspected_by=flags["fail?"],
            key_count=earlier.key_count,
            memory_bytes=earlier.memory_bytes,
            memory_limit_bytes=earlier.memory_limit_bytes,
            run_id=earlier.run_id,
        )
        if answer is None or state.is_locked:
            return state
        is_link_up = not node.is_master and answer.info.get("master_link_status") == "up"
        own_offset = answer.number("slave_repl_offset")
        return attrs.evolve(
            state,
            is_link_up=is_link_up,
            lag_bytes=max(offsets.get(node.master_id or "", own_offset) - own_offset, 0),
            key_count=total_keys(answer.info),
            client_count=max(answer.number("connected_clients") - 1 - is_link_up, 0),
            memory_bytes=answer.number("used_memory"),
            memory_limit_bytes=answer.number("maxmemory"),
            requests_per_s=self._requests_per_s(node.address, answer),
            run_id=answer.info.get("run_id", ""),
        )

    def _requests_per_s(self, address: Address, answer: Answer) -> int:
        """Return the requests per second since the last round, excluding this program's own."""
        earlier = self._earlier.get(address)
        if earlier is None or not earlier.info or answer.at_ms <= earlier.at_ms:
            return 0
        field = "total_commands_processed"
        count = answer.number(field) - earlier.number(field) - answer.poll_request_count
        return max(round(count * 1000 / (answer.at_ms - earlier.at_ms)), 0)

    # Events

    def _differences(
        self, before: ClusterSnapshot, after: ClusterSnapshot, answers: Mapping[Address, Answer], now_ms: int
    ) -> Iterator[Event]:
        events = [
            *self._membership(before, after),
            *self._health(before, after),
            *self._roles(before, after),
            *self._atomic_migrations(before, after, answers),
        ]
        if after.is_serving and not before.is_serving:
            events.append((Severity.GOOD, "The cluster is serving requests"))
        elif before.is_serving and not after.is_serving:
            events.append((Severity.BAD, "The cluster is refusing requests"))
        if events:
            self._growing = None
        for severity, text in events:
            yield Event(now_ms, severity, text)
        if after.owners is not before.owners:
            yield from self._moved_slots(before, after, now_ms)

    def _membership(self, before: ClusterSnapshot, after: ClusterSnapshot) -> Iterator[tuple[Severity, str]]:
        if self._event_reports:
            return
        if len(before.nodes) == 1 < len(after.nodes):
            return  # The first round asks only the contact node.
        for node_id in after.nodes.keys() - before.nodes.keys():
            yield Severity.NOTE, f"{after.nodes[node_id].address} joined"
        for node_id in before.nodes.keys() - after.nodes.keys():
            yield Severity.NOTE, f"{before.nodes[node_id].address} left"

    def _health(self, before: ClusterSnapshot, after: ClusterSnapshot) -> Iterator[tuple[Severity, str]]:
        for node_id, now in after.nodes.items():
            then = before.nodes.get(node_id)
            if then is None:
                continue
            if then.is_answering and not now.is_answering:
                yield Severity.BAD, f"{now.address} does not answer"
            if now.is_answering and then.run_id and now.run_id != then.run_id:
                if node_id not in self._event_reports or now.address not in self._sampled:
                    yield Severity.NOTE, f"{now.address} was restarted"
            elif now.is_answering and not then.is_answering and then.run_id:
                yield Severity.GOOD, f"{now.address} answers again"
            if now.suspected_by and not then.suspected_by and not now.is_failed:
                yield Severity.BAD, f"{now.address} is suspected to have failed"
            if now.is_failed and not then.is_failed and not self._event_reports:
                yield Severity.BAD, f"{now.address} has failed"
            is_noted = then.is_failed and bool(self._event_reports)
            if (then.is_failed or then.suspected_by) and not is_noted and now.is_working and not now.suspected_by:
                yield Severity.GOOD, f"{now.address} works again"
            if now.is_answering and then.is_answering and now.master_id and now.master_id == then.master_id:
                if then.is_link_up and not now.is_link_up:
                    yield Severity.BAD, f"{now.address} lost the connection to its master"
                if now.is_link_up and not then.is_link_up:
                    yield Severity.GOOD, f"{now.address} is in sync with its master"

    def _roles(self, before: ClusterSnapshot, after: ClusterSnapshot) -> Iterator[tuple[Severity, str]]:
        for node_id, now in after.nodes.items():
            then = before.nodes.get(node_id)
            if then is None or then.master_id == now.master_id:
                continue
            if now.master_id is None:
                if self._event_reports and now.slot_count:
                    continue
                old_master = before.nodes.get(then.master_id or "")
                name = old_master.address if old_master else then.master_id
                yield Severity.GOOD, f"{now.address} took over from {name}"
            elif now.master_id in after.nodes and not _follows_takeover(then, now, before):
                yield Severity.NOTE, f"{now.address} is a replica of {after.nodes[now.master_id].address}"

    def _atomic_migrations(
        self, before: ClusterSnapshot, after: ClusterSnapshot, answers: Mapping[Address, Answer]
    ) -> Iterator[tuple[Severity, str]]:
        """Yield the beginnings and the failures of atomic slot migrations. A success appears as moved slots."""
        were_open = {job.name for job in before.moves}
        for address, answer in answers.items():
            earlier = self._earlier.get(address)
            had_ended = {job.name for job in (earlier.jobs if earlier else None) or () if not job.is_open}
            is_watched = earlier is not None and earlier.jobs is not None
            for job in answer.jobs or ():
                if job.state == "success" or job.name in had_ended or (job.is_open and job.name in were_open):
                    continue
                slots = counted(len(job.slots), "slot")
                move = f"A migration of {slots} from {address} to {self._name(job.target_id, after)}"
                if job.is_open:
                    yield Severity.NOTE, f"{move} is under way"
                elif (is_watched or job.name in were_open) and job.state == "failed":
                    yield Severity.BAD, f"{move} failed: {job.message}"
                elif is_watched or job.name in were_open:
                    yield Severity.NOTE, f"{move} was cancelled"

    def _moved_slots(self, before: ClusterSnapshot, after: ClusterSnapshot, now_ms: int) -> Iterator[Event]:
        moves = Counter(
            (old, new) for old, new in zip(before.owners, after.owners, strict=True) if old != new and old and new
        )
        lost = sum(old is not None and new is None for old, new in zip(before.owners, after.owners, strict=True))
        if lost:
            yield Event(now_ms, Severity.BAD, f"{counted(lost, 'slot')} without owner")
        for (old, new), count in () if self._event_reports else moves.items():
            then = before.nodes.get(new)
            if then is not None and then.master_id == old:
                continue  # A failover, which has an event of its own.
            total = count
            newest = self.events[-1] if self.events else None
            if self._growing and self._growing[:2] == (old, new) and newest and len(moves) == 1:
                if now_ms - newest.at_ms <= _SAME_EVENT_MS:
                    total += self._growing[2]
                    self.events.pop()
            self._growing = (old, new, total)
            source, target = (self._name(node_id, before, after) for node_id in (old, new))
            yield Event(now_ms, Severity.NOTE, f"{counted(total, 'slot')} moved from {source} to {target}")

    def _name(self, node_id: str, *pictures: ClusterSnapshot) -> str:
        return next((str(picture.nodes[node_id].address) for picture in pictures if node_id in picture.nodes), node_id)


def _members(tables: Sequence[Sequence[NodeRow]]) -> tuple[dict[str, NodeRow], dict[str, Counter[str]]]:
    """Return the best row of each node that most tables list, and how many tables give the node each flag."""
    best: dict[str, NodeRow] = {}
    listed: Counter[str] = Counter()
    flags: dict[str, Counter[str]] = defaultdict(Counter)
    for row, count in count_rows(tables).items():
        if row.is_in_handshake:
            continue
        listed[row.node_id] += count
        best[row.node_id] = max(best.get(row.node_id, row), row, key=lambda one: (one.is_myself, one.config_epoch))
        for flag in row.flags:
            flags[row.node_id][flag] += count
    return {node_id: row for node_id, row in best.items() if 2 * listed[node_id] > len(tables)}, flags


def _timeline_event(event: noted.Event) -> Event:
    has_crashed = event.kind is noted.EventKind.STARTED and event.cause is Cause.CRASH
    is_bad = has_crashed or event.kind in (noted.EventKind.FAILED, noted.EventKind.KEPT)
    is_good = event.kind in (noted.EventKind.FAILOVER, noted.EventKind.BACK)
    severity = Severity.BAD if is_bad else Severity.GOOD if is_good else Severity.NOTE
    return Event(event.at_ms, severity, printable_name(wording.brief(event)))


def _follows_takeover(then: NodeState, now: NodeState, before: ClusterSnapshot) -> bool:
    """Return whether a replica only follows the new master of its own shard."""
    new_master = before.nodes.get(now.master_id or "")
    return then.master_id is not None and new_master is not None and new_master.master_id == then.master_id
