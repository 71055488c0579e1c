"""Stream values: entries in the order of their ids, and the consumer groups that read them.

A stream adds, deletes, trims and finds entries, and maintains the counters that XINFO reports. Entries are stored in
nodes (cluster/base/native/stream_nodes.py). Bisection finds the node of an id.

``length`` is the number of live entries. Each node has a live entry. Redis can keep a trimmed node without one, which
Redis 8.8 refuses to load. Ids of live entries are not greater than ``last_id``, unless XSETID was replicated from
another server. A stream may be empty; its key stays.

Source: t_stream.c, stream.h; debug.c (xorObjectDigest).
"""

from __future__ import annotations

import sys
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import ClassVar, Final

from cluster.base.errors import WRONGTYPE, CommandError
from cluster.base.native.stream_nodes import STREAM_NODE, StreamNode
from cluster.store.keyspace.block_dict import BlockDict, GrowingDict, with_room
from cluster.store.keyspace.consumer_groups import ENTRIES_READ_UNKNOWN, Group
from cluster.store.keyspace.digest import mix
from cluster.store.keyspace.producers import PRODUCERS_GROUP, Producers, holds_records
from cluster.store.keyspace.reclaim import LARGE, LAZY_EFFORT, RECLAIMER
from cluster.store.keyspace.stream_ids import MAX_ID, MAX_PART, StreamId
from cluster.store.keyspace.strings import INT64_MAX, as_int64

_STREAM_TYPE: Final = (6).to_bytes(4, "big")
_EMPTY_BYTES: Final = 400
_PLACE_BYTES: Final = 72
"""The memory of a node's id and of its place in the list."""
_MANY: Final = 1 << 60
"""A number that Python handles quickly. Only greater counters can overflow soon."""
_master_id: Final = attrgetter("master_id")

Span = tuple[StreamNode, list[int]]
"""A node, and the positions of some of its entries."""


class Trim:
    """The arguments of MAXLEN or MINID: how far to trim a stream."""

    __slots__ = ("by_length", "is_approximate", "most", "threshold")

    def __init__(self, by_length: bool, threshold: int, is_approximate: bool = False, most: int = 0) -> None:
        self.by_length = by_length
        """True for MAXLEN, False for MINID."""
        self.threshold = threshold
        """The number of entries to keep, or the lowest id to keep."""
        self.is_approximate = is_approximate
        """True if only whole nodes are removed."""
        self.most = most
        """The largest number of entries to remove at once. 0: no limit."""


class StreamValue:
    """A stream: its entries, its counters and its consumer groups."""

    __slots__ = (
        "_block_bytes",
        "_counted",
        "_counted_bytes",
        "_counted_groups",
        "_group_samples",
        "_groups_bytes",
        "_producers",
        "_tree_nodes",
        "appended",
        "entries_added",
        "first_id",
        "groups",
        "last_id",
        "length",
        "max_deleted_id",
        "nodes",
    )

    type_name: ClassVar[bytes] = b"stream"

    def __init__(self) -> None:
        self.nodes: list[StreamNode] = []
        self.length = 0
        self.last_id: StreamId = 0
        """The greatest id that was ever used."""
        self.first_id: StreamId = 0
        """The id of the first entry, or 0 if there is none."""
        self.max_deleted_id: StreamId = 0
        """The greatest id that XDEL deleted."""
        self.entries_added = 0
        self.appended = 0
        """Number of calls of :meth:`append`. It shows whether there are new entries, even if XSETID changed the ids."""
        self.groups: GrowingDict[bytes, Group] = {}
        self._producers: Producers | None = None
        self._counted_groups = 0
        self._groups_bytes = 0
        """The memory of the groups at their last count."""
        self._group_samples = 0
        """The samples that callers of ``memory_bytes`` have allowed since that count."""
        self._block_bytes: list[int] | None = None
        """The memory of the first blocks of groups, while a count of several blocks is under way."""
        self._counted = 0
        self._counted_bytes = 0
        """The memory of the first ``_counted`` nodes. The last node is not among them, because it grows."""
        self._tree_nodes = 0
        """The cached result of :meth:`tree_nodes`. 0: not computed yet."""

    def __del__(self) -> None:
        if len(self.nodes) > LARGE:
            RECLAIMER.free_later(self.nodes, size_bytes=self._nodes_bytes())

    def __len__(self) -> int:
        return self.length

    # Adding ---------------------------------------------------------------------------------------------------

    def append(self, entry_id: StreamId, pairs: list[bytes], node_bytes: int, node_entries: int) -> None:
        """Add an entry. Its id must be greater than ``last_id``. The settings give the limits of a node.

        Raises OverflowError if the entry is too large.
        """
        nodes = self.nodes
        if not nodes or not nodes[-1].append(entry_id, pairs, node_bytes, node_entries):
            node = STREAM_NODE(entry_id, pairs[::2])
            node.append(entry_id, pairs, node_bytes, node_entries)
            self.add_node(node)
        self.length += 1
        added = self.entries_added + 1
        self.entries_added = added if added < _MANY else min(added, INT64_MAX)
        self.appended += 1
        self.last_id = entry_id
        if self.length == 1:
            self.first_id = entry_id

    def add_node(self, node: StreamNode) -> StreamNode:
        """Insert a node in the order of ids. It is the last one, unless XSETID has lowered the last id."""
        nodes = self.nodes
        self._tree_nodes = 0
        if not nodes or nodes[-1].master_id < node.master_id:
            nodes.append(node)
            return node
        self._counted = self._counted_bytes = 0
        node_index = bisect_right(nodes, node.master_id, key=_master_id)
        if node_index and nodes[node_index - 1].master_id == node.master_id:
            nodes[node_index - 1] = node
        else:
            nodes.insert(node_index, node)
        return node

    def add_group(self, name: bytes, group: Group) -> Group:
        self.groups = with_room(self.groups)
        self.groups[name] = group
        return group

    # Finding --------------------------------------------------------------------------------------------------

    def spans(self, start: StreamId = 0, end: StreamId = MAX_ID, most: int = 0, backwards: bool = False) -> list[Span]:
        """Return the positions of the live entries from ``start`` to ``end``, at most ``most`` of them (0: all)."""
        found: list[Span] = []
        if start > MAX_ID:
            return found
        nodes = self.nodes
        node_index = self._node_index(end) if backwards else max(self._node_index(start), 0) if start else 0
        while 0 <= node_index < len(nodes):
            node = nodes[node_index]
            positions = node.span(start, end, most, backwards)
            if positions:
                found.append((node, positions))
                if len(positions) == most:
                    break
                most = max(most - len(positions), 0)
            elif (node.last_id < start if backwards else node.master_id > end) and node.is_sorted:
                break
            node_index += -1 if backwards else 1
        return found

    def _node_index(self, entry_id: StreamId) -> int:
        """Return the position of the last node that begins at or before an id, or -1. Most readers ask for the end."""
        nodes = self.nodes
        if not nodes or nodes[-1].master_id <= entry_id:
            return len(nodes) - 1
        return bisect_right(nodes, entry_id, key=_master_id) - 1

    def find(self, entry_id: StreamId) -> tuple[StreamNode, int] | None:
        """Return the node and the position of a live entry, or None."""
        for node, positions in self.spans(entry_id, entry_id, 1):
            return node, positions[0]
        return None

    def contains(self, entry_id: StreamId) -> bool:
        """Return whether a live entry has this id."""
        return self.find(entry_id) is not None

    def entries(self) -> Iterator[tuple[StreamId, Sequence[bytes]]]:
        """Yield the id of every live entry, and its fields and values, alternating."""
        for node in self.nodes:
            for position in node.span(0, MAX_ID, 0, False):
                yield node.id_at(position), node.pairs_at(position)

    def greatest_id(self) -> StreamId:
        """Return the id of the last live entry, or 0 if there is none."""
        if not self.nodes:
            return 0
        node = self.nodes[-1]
        return node.id_at(node.span(0, MAX_ID, 1, True)[0]) if node.dead_count else node.last_id

    def edge_id(self) -> StreamId:
        """Return the id of the first entry, even if it was deleted; the greatest possible id if there is none."""
        return self.nodes[0].master_id if self.nodes else MAX_ID

    def _least_id(self) -> StreamId:
        """Return the id of the first live entry, or 0 if there is none."""
        for node, positions in self.spans(most=1):
            return node.id_at(positions[0])
        return 0

    def producers(self) -> Producers | None:
        """Return the records of idempotent producers, or None if the stream never had any."""
        group = self.groups.get(PRODUCERS_GROUP)
        if group is None or not holds_records(PRODUCERS_GROUP, group):
            self._producers = None
        elif self._producers is None or not self._producers.describes(group):
            self._producers = Producers(group)
        return self._producers

    def can_hold_records(self) -> bool:
        """Return False if a client's group has the name that the records of idempotent producers need."""
        group = self.groups.get(PRODUCERS_GROUP)
        return group is None or holds_records(PRODUCERS_GROUP, group)

    # Deleting -------------------------------------------------------------------------------------------------

    def delete(self, ids: Iterable[StreamId]) -> int:
        """Delete entries (XDEL); return the number of those that existed."""
        deleted = 0
        first_went = False
        for entry_id in ids:
            found = self.find(entry_id)
            if found is None:
                continue
            node, position = found
            if node.live_count == 1:
                self._drop_nodes(self._node_index(node.master_id), 1)
            else:
                node.delete([position])
            self.length -= 1
            first_went = first_went or entry_id == self.first_id
            self.max_deleted_id = max(self.max_deleted_id, entry_id)
            deleted += 1
        if first_went:
            self.first_id = self._least_id()
        return deleted

    def drop_empty_nodes(self) -> None:
        """Remove the nodes without live entries, which the files of Redis and of Hashslot 0.2 can have."""
        self.nodes = [node for node in self.nodes if node.live_count]
        self._counted = self._counted_bytes = self._tree_nodes = 0

    def _drop_nodes(self, first: int, count: int) -> None:
        nodes = self.nodes
        for node in nodes[first : min(first + count, self._counted)]:
            self._counted -= 1
            self._counted_bytes -= sys.getsizeof(node)
        del nodes[first : first + count]
        if nodes and self._counted == len(nodes):
            self._counted -= 1
            self._counted_bytes -= sys.getsizeof(nodes[-1])
        self._tree_nodes = 0

    def trim(self, trim: Trim) -> int:
        """Remove the oldest entries as ``trim`` requires; return their number."""
        nodes = self.nodes
        by_length = trim.by_length
        deleted = dropped = 0
        for node in nodes:
            if by_length and self.length <= trim.threshold:
                break
            live = node.live_count
            if trim.most and deleted + live > trim.most:
                break
            if self.length - live >= trim.threshold if by_length else node.last_id < trim.threshold:
                dropped += 1
                self.length -= live
                deleted += live
                continue
            if not trim.is_approximate:
                if by_length:
                    positions = node.span(0, MAX_ID, self.length - trim.threshold, False)
                else:
                    positions = node.span(0, trim.threshold - 1, 0, False) if trim.threshold else []
                if len(positions) == live:
                    dropped += 1  # The entries from the threshold on are deleted ones.
                elif positions:
                    node.delete(positions)
                self.length -= len(positions)
                deleted += len(positions)
            break
        if dropped:
            self._drop_nodes(0, dropped)
        if deleted:
            self.first_id = self._least_id()
        return deleted

    # Counters of reading --------------------------------------------------------------------------------------

    def entries_up_to(self, entry_id: StreamId) -> int:
        """Return the number of all entries ever added up to an id, or ENTRIES_READ_UNKNOWN."""
        if not self.entries_added:
            return 0
        if entry_id == self.last_id or (not self.length and entry_id < self.last_id):
            return as_int64(self.entries_added)
        if entry_id > self.last_id:
            return ENTRIES_READ_UNKNOWN
        if not self.max_deleted_id or self.max_deleted_id < self.first_id:
            if entry_id < self.first_id:
                return as_int64(self.entries_added - self.length)
            if entry_id == self.first_id:
                return as_int64(self.entries_added - self.length + 1)
        return ENTRIES_READ_UNKNOWN

    # As a value -----------------------------------------------------------------------------------------------

    def free_effort(self) -> int:
        # For many nodes, skip counting the tree: it takes longer than freeing the stream.
        nodes = self.tree_nodes() if len(self.nodes) <= LAZY_EFFORT else len(self.nodes)
        if not 0 < len(self.groups) <= LARGE:
            return nodes + len(self.groups)
        return nodes + len(self.groups) * (1 + len(self.groups[min(self.groups)].pending))

    def tree_nodes(self) -> int:
        """Return the number of nodes in Redis's radix tree: one for each key, each fork and each run without a fork."""
        if not self._tree_nodes:
            self._tree_nodes = STREAM_NODE.radix_nodes(self.nodes)
        return self._tree_nodes

    def encoding(self) -> bytes:
        return b"stream"

    def copy(self) -> StreamValue:
        other = StreamValue()
        for name in ("length", "last_id", "first_id", "max_deleted_id", "entries_added"):
            setattr(other, name, getattr(self, name))
        other.nodes = [node.copy() for node in self.nodes]
        for group_name, group in self.groups.items():
            other.add_group(group_name, group.copy())
        return other

    def mix_into_digest(self, digest: bytes) -> bytes:
        """Add the entries to a digest of the data set. Consumer groups do not count."""
        digest = mix(digest, _STREAM_TYPE)
        for entry_id, pairs in self.entries():
            digest = mix(digest, b"%d.%d" % (entry_id >> 64, entry_id & MAX_PART))
            for text in pairs:
                digest = mix(digest, text)
        return digest

    def memory_bytes(self, samples: int) -> int:
        """Return the memory of the stream. Recounting groups is amortized to ``samples`` per call (0: all)."""
        groups = self.groups
        if not groups:
            return self._nodes_bytes()
        self._group_samples += (samples or len(groups)) * max(abs(len(groups) - self._counted_groups), 1)
        if self._group_samples >= len(groups):
            is_urgent = not samples or not self._counted_groups
            if isinstance(groups, BlockDict) and not is_urgent:
                self._count_next_block(groups.blocks)
            else:
                self._finish_count(_groups_bytes(groups))
        return self._nodes_bytes() + self._groups_bytes

    def _count_next_block(self, blocks: list[dict[bytes, Group]]) -> None:
        counted = self._block_bytes = self._block_bytes or []
        counted.append(_groups_bytes(blocks[len(counted)]))
        if len(counted) == len(blocks):
            self._finish_count(sum(counted))

    def _finish_count(self, groups_bytes: int) -> None:
        self._group_samples, self._counted_groups, self._block_bytes = 0, len(self.groups), None
        self._groups_bytes = groups_bytes + (0 if self._producers is None else self._producers.memory_bytes())

    def _nodes_bytes(self) -> int:
        nodes = self.nodes
        while self._counted < len(nodes) - 1:
            self._counted_bytes += sys.getsizeof(nodes[self._counted])
            self._counted += 1
        size = _EMPTY_BYTES + self._counted_bytes + _PLACE_BYTES * len(nodes)
        return size + (sys.getsizeof(nodes[-1]) if nodes else 0)


def _groups_bytes(groups: GrowingDict[bytes, Group]) -> int:
    return sum([len(name) + group.memory_bytes() for name, group in groups.items()])


def checked_stream(value: object) -> StreamValue | None:
    """Return the value if it is a stream or missing. Raises CommandError (WRONGTYPE)."""
    if value is None or type(value) is StreamValue:
        return value
    raise CommandError(WRONGTYPE)
