"""Decides which node's stream to record for each shard, where to continue it, and when to take a base.

The follower must weaken nothing, so it reads from a replica. It reads from a master only while that has no working
replica, and then acknowledges offset 0, which no WAIT counts. A base costs its node a fork, so bases are rationed.

Times are monotonic milliseconds, unless their name says Unix.
"""

from __future__ import annotations

import enum
import sys
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from typing import Final, NamedTuple

import attrs

from cluster.admin.address import Address
from cluster.admin.amounts import short_bytes
from cluster.admin.continuous.catalog import Base, Branch, Catalog, Position, is_replid
from cluster.admin.nodes.node_config import followers
from cluster.admin.nodes.versions import hashslot_release

STALL_MS: Final = 3000
"""A replica or a recorder that is behind, and has not advanced for this long, has stalled."""
SYNC_SILENCE_MS: Final = 15_000
"""A base is given up if its node does not answer for this long. The fork itself can stall a large node."""
STREAM_BYTES_PER_BASE: Final = 1 << 30
RESERVE_BYTES: Final = 1 << 20
"""The free space below which nothing is started."""
FORK_DELAYS_MS: Final = (0, 5000, 15_000, 45_000, 135_000, 600_000)
"""The time between two bases of one replication id, by the number of those in the last hour."""
_HOUR_MS: Final = 3_600_000
_RETRY_MS: Final = 1000
_SNAPSHOT_SHARE: Final = 4
"""A snapshot seldom takes less than this part of the memory that its data needs."""


class Node(NamedTuple):
    """A node and its INFO."""

    address: Address
    info: Mapping[str, str]
    owns_slots: bool | None = None  # None outside a cluster.

    @property
    def is_master(self) -> bool:
        return self.info.get("role") == "master"

    @property
    def replid(self) -> str:
        return self.info["master_replid"]

    @property
    def offset(self) -> int:
        return self.number("master_repl_offset")

    def number(self, field: str) -> int:
        text = self.info.get(field, "")
        return int(text) if text.isdecimal() else 0

    def has_backlog_from(self, offset: int | None) -> bool:
        """Return whether the backlog has, or will have, all bytes after an offset."""
        first = self.number("repl_backlog_first_byte_offset")
        return offset is not None and self.info.get("repl_backlog_active") == "1" and first <= offset + 1


class Kind(enum.Enum):
    CONTINUE = enum.auto()
    FULL_SYNC = enum.auto()
    """A base and the stream after it."""
    BASE = enum.auto()
    """Only a base, beside the connection that records the stream. No restore point is lost meanwhile."""


class Start(NamedTuple):
    """The order to start a recorder."""

    source: Node
    kind: Kind
    offset: int = 0
    branches: tuple[Branch, ...] = ()
    """The branches between ``offset`` and the source's id, the oldest first."""


class Recording(NamedTuple):
    """The state of a recorder that runs."""

    start: Start
    position: Position
    is_syncing: bool


class Obstacle(NamedTuple):
    """A reason why a shard is not recorded, on which the operator can act."""

    text: str
    is_permanent: bool = False


@attrs.define
class Orders:
    stops: list[Recording] = attrs.field(factory=list)
    starts: list[Start] = attrs.field(factory=list)
    obstacles: list[Obstacle] = attrs.field(factory=list)
    is_waiting: bool = False
    """True if a recorder can probably start within a moment."""


class Situation(NamedTuple):
    nodes: Sequence[Node]
    """The nodes that have answered."""
    recordings: Sequence[Recording]
    now_ms: int
    unix_ms: int
    free_bytes: int
    has_point: bool = True
    """False: the masters disagree, or one is missing. A former master may then look like a new shard."""
    is_connecting: bool = False
    """True: a node has not yet had the chance to answer."""


def new_branches(catalog: Catalog, nodes: Sequence[Node], *, has_point: bool) -> list[Branch]:
    """Return the branches by which new ids continue the archive. A master knows best where its id has begun."""
    found: dict[str, Branch] = {}
    for node in sorted(nodes, key=lambda node: not node.is_master):
        parent, first = node.info.get("master_replid2", ""), node.number("second_repl_offset")
        is_new = first and catalog.knows(parent) and is_replid(node.replid) and not catalog.knows(node.replid)
        if is_new and (node.owns_slots is None or (has_point and _is_only_successor(catalog, node, nodes))):
            found.setdefault(node.replid, Branch(node.replid, first - 1, parent))
    return list(found.values())


def _is_only_successor(catalog: Catalog, node: Node, nodes: Sequence[Node]) -> bool:
    """Return whether a node is the one owner of slots that continues the stream of its former id.

    CLUSTER RESET, which del-node sends, empties a replica B of A, and no stream shows that. B then reports the same ids
    as after a failover. If it joins again as a new shard, a replay through its branch would give it A's old keys.
    """

    def ids_of(owner: Node) -> list[str]:
        if catalog.knows(owner.replid):
            return catalog.lineage(owner.replid)
        return [owner.replid, *catalog.lineage(owner.info.get("master_replid2", ""))]

    return [one for one in nodes if one.owns_slots and node.info["master_replid2"] in ids_of(one)] == [node]


class Steering:
    """The decisions of one follower. ``catalog`` must have the result of :func:`new_branches`."""

    def __init__(self, catalog: Catalog, base_period_ms: int) -> None:
        self._catalog = catalog
        self._base_period_ms = base_period_ms
        self._progress: dict[Hashable, tuple[int, int]] = {}
        self._forks: dict[str, list[int]] = defaultdict(list)
        self._failed_ms: dict[str, int] = {}
        self._failed_syncs: set[str] = set()

    def note_fork(self, replid: str, now_ms: int) -> None:
        """Note that a node has begun a full sync for the follower, which it can also do in place of a partial one."""
        self._forks[replid].append(now_ms)
        self._failed_syncs.add(replid)

    def note_base(self, replid: str, kind: Kind) -> None:
        self._failed_syncs.discard(replid)
        if kind is Kind.BASE:
            self._forks.pop(replid, None)

    def note_failure(self, replid: str, now_ms: int) -> None:
        """Note that a recorder has failed at once, or at the disk."""
        self._failed_ms[replid] = now_ms

    def decide(self, situation: Situation) -> Orders:
        orders = Orders()
        seen = set[Hashable]()
        masters = {node.replid: node for node in situation.nodes if node.is_master}
        streams = [one for one in situation.recordings if one.start.kind is not Kind.BASE]
        for master in masters.values():
            replicas = [node for node in situation.nodes if self._is_working(node, master, situation.now_ms, seen)]
            ids = self._catalog.lineage(master.replid)
            running = [
                one
                for one in streams
                if one.position.replid == master.replid
                or (one.position.replid in ids and one.position.replid not in masters)
                or (one.is_syncing and one.start.source.address == master.address)  # A first sync changes the id.
            ]
            streams = [one for one in streams if one not in running]
            for one in running:
                if self._must_leave(one, master, replicas, situation, seen):
                    orders.stops.append(one)
                elif not one.is_syncing:
                    self._renew_base(one, situation, orders)
            if not running:
                self._begin(master, replicas, situation, orders)
        if situation.has_point:  # Otherwise the master of such a stream may only be slow.
            orders.stops.extend(streams)
        self._progress = {key: self._progress[key] for key in seen}
        return orders

    def _has_stalled(self, key: Hashable, offset: int, goal: int, now_ms: int, seen: set[Hashable]) -> bool:
        return now_ms - self._progress_ms(key, offset, goal, now_ms, seen) >= STALL_MS

    def _progress_ms(self, key: Hashable, offset: int, goal: int, now_ms: int, seen: set[Hashable]) -> int:
        """Return the last time at which an offset has advanced or has been at its goal."""
        seen.add(key)
        if offset >= goal or key not in self._progress or self._progress[key][0] != offset:
            self._progress[key] = offset, now_ms
        return self._progress[key][1]

    def _is_working(self, node: Node, master: Node, now_ms: int, seen: set[Hashable]) -> bool:
        """Return whether a node is a replica with all data of a master. A partition leaves its link up for a minute."""
        info = node.info
        if node.replid != master.replid or info.get("master_link_status") != "up" or _is_shutting_down(node):
            return False
        is_incomplete = "replica_failed_command" in info or "replica_holds_backup" in info
        return not (self._has_stalled(node.address, node.offset, master.offset, now_ms, seen) or is_incomplete)

    def _must_leave(
        self, one: Recording, master: Node, replicas: Sequence[Node], situation: Situation, seen: set[Hashable]
    ) -> bool:
        address = one.start.source.address
        source = next((node for node in situation.nodes if node.address == address), None)
        if one.is_syncing:  # Leaving would waste the fork.
            answered_ms = self._progress_ms((address, "sync"), 0, int(source is None), situation.now_ms, seen)
            return situation.now_ms - answered_ms >= SYNC_SILENCE_MS
        if source is None or one.position.replid != master.replid:
            return True
        if self._has_stalled((address, one.start.offset), one.position.offset, source.offset, situation.now_ms, seen):
            return True
        if source is master:
            return bool(replicas) or _counts_readers(master) or _is_shutting_down(master)
        return source not in replicas

    def _begin(self, master: Node, replicas: Sequence[Node], situation: Situation, orders: Orders) -> None:
        replid, end = master.replid, self._catalog.end_of(master.replid)
        if situation.now_ms - self._failed_ms.get(replid, -_RETRY_MS) < _RETRY_MS:
            return
        if not replicas and (situation.is_connecting or _is_shutting_down(master)):
            orders.is_waiting = True
            return
        if not replicas and _counts_readers(master):
            text = (
                f"{master.address} has no working replica, and would count the follower for min-replicas-to-write. "
                "Its shard is not recorded until it has a replica."
            )
            orders.obstacles.append(Obstacle(text, is_permanent=not followers(master.info)))
            return
        source = max(replicas or [master], key=lambda node: (node.has_backlog_from(end), node.offset))
        if source.info.get("loading") == "1":
            return
        if end is None or not source.has_backlog_from(end):
            if situation.has_point and self._may_fork(source, situation, orders):
                orders.starts.append(Start(source, Kind.FULL_SYNC))
        elif source.offset < end:  # It would answer with a full sync, but will soon have caught up.
            orders.is_waiting = True
        elif situation.free_bytes < RESERVE_BYTES:
            orders.obstacles.append(Obstacle("The disk is full. Recording continues when it has space."))
        elif replid not in self._failed_syncs or self._may_fork(source, situation, orders):
            branches = _branches_ahead(self._catalog, Position(replid, end))
            orders.starts.append(Start(source, Kind.CONTINUE, end, branches))

    def _renew_base(self, one: Recording, situation: Situation, orders: Orders) -> None:
        """Order a new base if a replay has become long. The nodes may share a machine, so only one forks at a time."""
        kinds = [start.kind for start in (*orders.starts, *(other.start for other in situation.recordings))]
        # A recorder that lags has not reached the newest base yet, which must count all the same.
        if Kind.BASE in kinds or (base := self._base_of(one.position._replace(offset=sys.maxsize))) is None:
            return
        source = next(node for node in situation.nodes if node.address == one.start.source.address)
        stream_bytes = one.position.offset - base.offset
        is_old = stream_bytes > 0 and situation.unix_ms - base.unix_ms >= self._base_period_ms
        is_long = stream_bytes > max(STREAM_BYTES_PER_BASE, base.size)
        if (is_old or is_long) and situation.has_point and self._may_fork(source, situation, orders, base.size):
            orders.starts.append(Start(source, Kind.BASE))

    def _base_of(self, position: Position) -> Base | None:
        while not (base := self._catalog.latest_base(position)):
            if not (branch := self._catalog.branch_of(position.replid)):
                return None
            position = Position(branch.parent, min(position.offset, branch.offset))
        return base

    def _may_fork(self, source: Node, situation: Situation, orders: Orders, last_size: int = 0) -> bool:
        """Return whether to request a base now. Without these two checks, a full disk causes a fork each second."""
        needed = RESERVE_BYTES + max(last_size, source.number("used_memory_dataset") // _SNAPSHOT_SHARE)
        if situation.free_bytes < needed:
            sizes = f"A base snapshot of {source.address} needs at least {short_bytes(needed >> 20 << 20)}"
            orders.obstacles.append(Obstacle(f"The disk is full. {sizes}, and is taken when it has space."))
            return False
        now_ms = situation.now_ms
        forks = [at_ms for at_ms in self._forks.get(source.replid, ()) if now_ms - at_ms < _HOUR_MS]
        return not forks or now_ms - forks[-1] >= FORK_DELAYS_MS[min(len(forks), len(FORK_DELAYS_MS) - 1)]


def _branches_ahead(catalog: Catalog, position: Position) -> tuple[Branch, ...]:
    """Return the branches that a stream passes after a position. A later branch can go back behind an earlier one."""
    ahead: list[Branch] = []
    branch = catalog.branch_of(position.replid)
    while branch and position.offset <= branch.offset and catalog.reaches(branch.parent, position.offset):
        ahead.insert(0, branch._replace(offset=min(branch.offset, ahead[0].offset)) if ahead else branch)
        branch = catalog.branch_of(branch.parent)
    return tuple(ahead)


def _counts_readers(master: Node) -> bool:
    """Return whether the follower would let a master accept writes that min-replicas-to-write forbids."""
    return "min_slaves_good_slaves" in master.info and hashslot_release(master.info) < (0, 10)


def _is_shutting_down(node: Node) -> bool:
    """Return whether a node waits for its replicas before it exits. It would wait in vain for an offset of 0."""
    return "shutdown_in_milliseconds" in node.info
