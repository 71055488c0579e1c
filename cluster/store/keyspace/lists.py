"""List values: elements in order, fast to add and remove at both ends, and packed in between.

Both ends are Python lists of up to ``2 * NODE_ELEMENTS`` elements; a short list has nothing else. Further elements move
inwards into nodes. The elements of a node share one bytes object and take five bytes more than their own length; an
object of its own would take 41 or more. Nodes with long elements stay lists, and so does the node that was changed
last, because the next change often concerns it too.

Both ends have their outermost element last, so that a push or a pop moves no other element. ``_sizes[i]`` is the number
of elements of ``_nodes[i]``, never 0. ``_inner_count`` is the sum of these sizes. An end may be empty although the list
is not. A pop then takes the next node, or the other end.

Push and pop take O(1). Access by index takes a bisection over the nodes and the unpacking of one node; after a change,
the positions of the nodes are computed again. A search compares bytes in packed nodes, and unpacks only nodes that may
match.

marshal packs a node, in its fixed old version 2: bytes with a tag and a length. Packed nodes never leave the process.

Source: t_list.c, quicklist.c; debug.c (xorObjectDigest). Units: elements; bytes where the name says so.
"""

from __future__ import annotations

import marshal
from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import accumulate, chain
from typing import ClassVar, Final, final

from cluster.base.native.snapshots import list_node, untrack_list
from cluster.base.settings import Settings
from cluster.store.keyspace.digest import mix
from cluster.store.keyspace.reclaim import LARGE, RECLAIMER

NODE_ELEMENTS: Final = 128
NODE_BYTES: Final = 8192
"""Nodes with more content are not packed, because an object for each of their long elements adds little."""


_MOST_AT_END: Final = 2 * NODE_ELEMENTS
_MARSHAL_VERSION: Final = 2  # The last version without references between equal objects.
_HEADER_BYTES: Final = 5
"""The overhead of a packed node, and of each element in it."""
_EMPTY_BYTES: Final = 250
_DEQUES_BYTES: Final = 1500
_OBJECT_BYTES: Final = 48
"""The memory of a bytes object in a list besides the content, on average."""
_LIST_TYPE: Final = (1).to_bytes(4, "big")
_LISTPACK_FRAME_BYTES: Final = 7
_LARGEST_LISTPACK_BYTES: Final = 65536

Node = bytes | list[bytes]
"""A packed node, or an unpacked list."""


def listpack_limits(setting: int) -> tuple[int, int]:
    """Return the element limit and the byte limit of a listpack for a value of list-max-listpack-size."""
    if setting >= 0:
        return setting or 1, NODE_BYTES
    return _LARGEST_LISTPACK_BYTES, 2048 << -setting if setting > -5 else _LARGEST_LISTPACK_BYTES


def _pack(elements: list[bytes]) -> Node:
    if _length(elements) > NODE_BYTES:
        return untrack_list(elements)  # The garbage collector would visit each element, with a cache miss for each.
    return marshal.dumps(elements, _MARSHAL_VERSION)


def _packed_again(node: Node) -> Node:
    return _pack(node) if isinstance(node, list) else node


def _unpack(node: Node) -> list[bytes]:
    """Return the elements of a node. An unpacked node is returned itself, not copied."""
    if type(node) is list:
        return node
    elements: list[bytes] = marshal.loads(node)  # type: ignore[arg-type]
    return elements


@final
class ListValue:
    """A list. The command that removes its last element removes the key."""

    __slots__ = (
        "_density",
        "_ends_at",
        "_head",
        "_inner_count",
        "_nodes",
        "_open",
        "_sizes",
        "_tail",
        "_text_bytes",
        "is_listpack",
    )

    type_name: ClassVar[bytes] = b"list"

    def __init__(self) -> None:
        self._head: list[bytes] = []
        """The first elements in reverse order."""
        self._tail: list[bytes] = []
        self._inner_count = 0
        self._text_bytes = 0
        """The length of all elements together."""
        self._nodes: deque[Node] | None = None
        self._sizes: deque[int] | None = None
        self._ends_at: list[int] | None = None
        """The position after each node, counted from the start of the first node. None: not computed yet."""
        self._open = 0
        """The node that :meth:`set` left unpacked. It may have moved or been packed since."""
        self.is_listpack = True
        """True if Redis 7.2 and later have the list in a single listpack. The commands update it."""
        self._density = 1.0
        """The size of that listpack divided by its estimate, when it was last measured. Integers make it smaller."""

    def __del__(self) -> None:
        if self._nodes is not None and self._inner_count > LARGE:
            RECLAIMER.free_later(self._nodes, size_bytes=self.memory_bytes(0))

    @classmethod
    def of(cls, elements: Iterable[bytes]) -> ListValue:
        value = cls()
        value.push_right(elements if isinstance(elements, list) else list(elements))
        return value

    def __len__(self) -> int:
        return len(self._head) + self._inner_count + len(self._tail)

    def free_effort(self) -> int:
        return 1 + self._inner_count // NODE_ELEMENTS

    def __iter__(self) -> Iterator[bytes]:
        return chain(reversed(self._head), chain.from_iterable(map(_unpack, self._nodes or ())), self._tail)

    # The ends -------------------------------------------------------------------------------------------------

    def push_left(self, elements: list[bytes]) -> None:
        """Insert elements at the left, one after another. The last of them becomes the list's first."""
        self._head.extend(elements)
        self._text_bytes += _length(elements)
        if len(self._head) > _MOST_AT_END:
            self._shed_head()

    def push_right(self, elements: list[bytes]) -> None:
        self._tail.extend(elements)
        self._text_bytes += _length(elements)
        if len(self._tail) > _MOST_AT_END:
            self._shed_tail()

    def push_nodes(self, packed: list[tuple[bytes, int]]) -> None:
        """Append packed nodes, each with the number of its elements."""
        nodes, sizes = self._inner()
        tail, self._tail, self._ends_at = self._tail, [], None
        self._text_bytes += sum([_node_length(node, size) for node, size in packed])
        for node, size in [(_pack(tail), len(tail)), *packed] if tail else packed:
            nodes.append(node)
            sizes.append(size)
            self._inner_count += size

    def pop_left(self) -> bytes:
        """Remove and return the first element. The list must not be empty."""
        head = self._head
        if not head:
            head = self._next_head()
        element = head.pop()
        self._text_bytes -= len(element)
        return element

    def pop_right(self) -> bytes:
        """Remove and return the last element. The list must not be empty."""
        tail = self._tail
        if not tail:
            tail = self._next_tail()
        element = tail.pop()
        self._text_bytes -= len(element)
        return element

    def pop_many_left(self, count: int) -> list[bytes]:
        """Remove and return up to ``count`` elements from the left, the first one first."""
        taken = self.slice(0, min(count, len(self)))
        self.drop_left(len(taken))
        return taken

    def pop_many_right(self, count: int) -> list[bytes]:
        """Remove and return up to ``count`` elements from the right, the last one first."""
        size = len(self)
        taken = self.slice(max(size - count, 0), size)
        taken.reverse()
        self.drop_right(len(taken))
        return taken

    def drop_left(self, count: int) -> None:
        """Remove the first ``count`` elements, or all."""
        while count > 0 and (self._head or self._inner_count):
            if not self._head and self._sizes and self._sizes[0] <= count:
                self._text_bytes -= _node_length(self._inner()[0][0], self._sizes[0])
                count -= self._forget_node(first=True)
                continue
            head = self._head or self._next_head()
            dropped = min(count, len(head))
            self._text_bytes -= _length(head[len(head) - dropped :])
            del head[len(head) - dropped :]
            count -= dropped
        if count > 0:
            self._text_bytes -= _length(self._tail[:count])
            del self._tail[:count]

    def drop_right(self, count: int) -> None:
        """Remove the last ``count`` elements, or all."""
        while count > 0 and (self._tail or self._inner_count):
            if not self._tail and self._sizes and self._sizes[-1] <= count:
                self._text_bytes -= _node_length(self._inner()[0][-1], self._sizes[-1])
                count -= self._forget_node(first=False)
                continue
            tail = self._tail or self._next_tail()
            dropped = min(count, len(tail))
            self._text_bytes -= _length(tail[len(tail) - dropped :])
            del tail[len(tail) - dropped :]
            count -= dropped
        if count > 0:
            self._text_bytes -= _length(self._head[:count])
            del self._head[:count]

    def _next_head(self) -> list[bytes]:
        """Fill an empty head with the elements that follow it."""
        if self._nodes:
            self._head = _unpack(self._nodes[0])
            self._forget_node(first=True)
        else:
            self._head, self._tail = self._tail, self._head
        self._head.reverse()
        return self._head

    def _next_tail(self) -> list[bytes]:
        """Fill an empty tail with the elements before it."""
        if self._nodes:
            self._tail = _unpack(self._nodes[-1])
            self._forget_node(first=False)
        else:
            self._head, self._tail = self._tail, self._head
            self._tail.reverse()
        return self._tail

    def _forget_node(self, *, first: bool) -> int:
        """Remove the node at one end; return its size."""
        nodes, sizes = self._inner()
        if first:
            nodes.popleft()
            size = sizes.popleft()
        else:
            nodes.pop()
            size = sizes.pop()
        self._inner_count -= size
        self._ends_at = None
        if not nodes:
            self._nodes = self._sizes = None
        return size

    def _shed_head(self) -> None:
        """Move elements from the head into nodes until the head is no longer than a node."""
        nodes, sizes = self._inner()
        head = untrack_list(self._head)
        while len(head) > NODE_ELEMENTS:
            nodes.appendleft(_pack(head[NODE_ELEMENTS - 1 :: -1]))
            sizes.appendleft(NODE_ELEMENTS)
            del head[:NODE_ELEMENTS]
            self._inner_count += NODE_ELEMENTS
        self._ends_at = None

    def _shed_tail(self) -> None:
        nodes, sizes = self._inner()
        tail = self._tail
        moved = 0
        while len(tail) - moved > NODE_ELEMENTS:
            nodes.append(_pack(tail[moved : moved + NODE_ELEMENTS]))
            sizes.append(NODE_ELEMENTS)
            moved += NODE_ELEMENTS
        # Copy the rest: the old list would keep the memory for all pushed elements.
        self._tail = untrack_list(tail[moved:])
        self._inner_count += moved
        self._ends_at = None

    def _inner(self) -> tuple[deque[Node], deque[int]]:
        if self._nodes is None or self._sizes is None:
            self._nodes, self._sizes = deque(), deque()
        return self._nodes, self._sizes

    # By position ----------------------------------------------------------------------------------------------

    def set(self, index: int, element: bytes) -> None:
        """Replace the element at ``index``, which must exist."""
        node, offset, number = self._locate(index)
        elements = _unpack(node)
        self._text_bytes += len(element) - len(elements[offset])
        elements[offset] = element
        if number is not None and elements is not node:
            nodes = self._inner()[0]
            if self._open < len(nodes):
                nodes[self._open] = _packed_again(nodes[self._open])
            nodes[number] = elements
            self._open = number

    def slice(self, start: int, stop: int) -> list[bytes]:
        """Return the elements from ``start`` up to ``stop``, exclusive. Neither may be negative."""
        found: list[bytes] = []
        for node, first, last in self.pieces(start, stop):
            found += _unpack(node)[first:last]
        return found

    def pieces(self, start: int, stop: int) -> list[tuple[Node, int, int]]:
        """Return the nodes that contain the elements from ``start`` up to ``stop``, exclusive.

        Each comes with the part of it that is meant, as for a slice.
        """
        pieces: list[tuple[Node, int, int]] = []
        head_size = len(self._head)
        tail_start = head_size + self._inner_count
        if start < head_size:
            part = self._head[max(head_size - stop, 0) : head_size - start]
            part.reverse()
            pieces.append((part, 0, len(part)))
        if start < tail_start and stop > head_size and self._inner_count:
            nodes, _sizes = self._inner()
            ends = self._node_ends()
            first, last = max(start - head_size, 0), min(stop, tail_start) - head_size
            number = bisect_right(ends, first)
            before = ends[number - 1] if number else 0
            skipped = first - before
            while before < last:
                end = ends[number]
                pieces.append((nodes[number], skipped, min(last, end) - before))
                skipped = 0
                before = end
                number += 1
        if stop > tail_start:
            pieces.append((self._tail, max(start - tail_start, 0), min(stop - tail_start, len(self._tail))))
        return pieces

    def all_pieces(self) -> list[tuple[Node, int, int]]:
        """Return the same as :meth:`pieces` for the whole list, without searching for each node."""
        return [(node, 0, size) for node, size in self._forwards() if size]

    def trim(self, start: int, stop: int) -> None:
        """Remove all elements except those from ``start`` up to ``stop``, exclusive."""
        self.drop_right(len(self) - stop)
        self.drop_left(start)

    def _node_ends(self) -> list[int]:
        if self._ends_at is None:
            self._ends_at = list(accumulate(self._sizes or ()))
        return self._ends_at

    def _locate(self, index: int) -> tuple[Node, int, int | None]:
        """Find an element; return its node, its position there and the node's number (None for one of the two ends)."""
        head_size = len(self._head)
        if index < head_size:
            return self._head, head_size - 1 - index, None
        tail_start = head_size + self._inner_count
        if index >= tail_start:
            return self._tail, index - tail_start, None
        index -= head_size
        ends = self._node_ends()
        number = bisect_right(ends, index)
        return self._inner()[0][number], index - (ends[number - 1] if number else 0), number

    # By element -----------------------------------------------------------------------------------------------

    def find(self, element: bytes, count: int, most: int, backwards: bool) -> list[int]:
        """Return the indexes of up to ``count`` matches among the first ``most`` elements. 0 stands for all."""
        limit, last = most or len(self), len(self) - 1
        packed = marshal.dumps(element, _MARSHAL_VERSION)
        found: list[int] = []
        seen = 0
        for node, size in self._backwards() if backwards else self._forwards():
            if seen >= limit:
                break
            if type(node) is list or packed in node:
                elements = _unpack(node)
                for step in range(min(size, limit - seen)):
                    if elements[size - 1 - step if backwards else step] == element:
                        found.append(last - seen - step if backwards else seen + step)
                        if len(found) == count:
                            return found
            seen += size
        return found

    def insert(self, index: int, element: bytes) -> None:
        """Insert an element so that it gets this index, which is at most the length."""
        if index >= len(self):
            self.push_right([element])
            return
        node, offset, number = self._locate(index)
        elements = _unpack(node)
        elements.insert(offset + (elements is self._head), element)
        self._text_bytes += len(element)
        if number is None:
            if len(elements) > _MOST_AT_END:
                if elements is self._head:
                    self._shed_head()
                else:
                    self._shed_tail()
            return
        nodes, sizes = self._inner()
        self._inner_count += 1
        self._ends_at = None
        if len(elements) > _MOST_AT_END:
            nodes.insert(number + 1, _pack(elements[NODE_ELEMENTS:]))
            sizes.insert(number + 1, len(elements) - NODE_ELEMENTS)
            del elements[NODE_ELEMENTS:]
        nodes[number] = _pack(elements)
        sizes[number] = len(elements)

    def remove(self, element: bytes, count: int) -> int:
        """Remove up to ``count`` elements equal to ``element`` (LREM); return how many.

        A negative count starts from the right; 0 removes all.
        """
        most = abs(count) or len(self)
        backwards = count < 0
        first, last = (self._tail, self._head) if backwards else (self._head, self._tail)
        # Both ends have their outermost element last. The search enters one end from outside, the other from inside.
        removed = _remove(first, element, most, backwards=True)
        if removed < most:
            removed += self._remove_inside(element, most - removed, backwards=backwards)
        if removed < most:
            removed += _remove(last, element, most - removed, backwards=False)
        self._text_bytes -= removed * len(element)
        return removed

    def _remove_inside(self, element: bytes, most: int, *, backwards: bool) -> int:
        if self._nodes is None or self._sizes is None:
            return 0
        packed = marshal.dumps(element, _MARSHAL_VERSION)
        changed: dict[int, list[bytes]] = {}
        removed = 0
        last = len(self._nodes) - 1
        for distance, node in enumerate(reversed(self._nodes) if backwards else self._nodes):
            if type(node) is not list and packed not in node:
                continue
            elements = _unpack(node)
            here = _remove(elements, element, most - removed, backwards=backwards)
            if here:
                removed += here
                changed[last - distance if backwards else distance] = elements
                if removed == most:
                    break
        if removed:
            self._replace_nodes(changed, self._inner_count - removed)
        return removed

    def _replace_nodes(self, changed: dict[int, list[bytes]], inner_count: int) -> None:
        """Replace nodes by shorter ones. If the nodes have become too short on average, pack all elements again."""
        nodes, sizes = self._inner()
        self._ends_at = None
        self._inner_count = inner_count
        if inner_count * 4 < len(nodes) * NODE_ELEMENTS:
            left = [
                element
                for number, node in enumerate(nodes)
                for element in (changed[number] if number in changed else _unpack(node))
            ]
            starts = range(0, inner_count, NODE_ELEMENTS)
            self._nodes = deque(_pack(left[start : start + NODE_ELEMENTS]) for start in starts)
            self._sizes = deque(min(NODE_ELEMENTS, inner_count - start) for start in starts)
        else:
            for number, elements in changed.items():
                nodes[number] = _pack(elements)
                sizes[number] = len(elements)
            if not all(sizes):
                self._nodes = deque(node for node, size in zip(nodes, sizes, strict=True) if size)
                self._sizes = deque(size for size in sizes if size)
        if not inner_count:
            self._nodes = self._sizes = None

    def _forwards(self) -> Iterator[tuple[Node, int]]:
        """Yield every node and its size, including the two ends."""
        yield self._head[::-1], len(self._head)
        yield from zip(self._nodes or (), self._sizes or (), strict=True)
        yield self._tail, len(self._tail)

    def _backwards(self) -> Iterator[tuple[Node, int]]:
        yield self._tail, len(self._tail)
        if self._nodes is not None and self._sizes is not None:
            yield from zip(reversed(self._nodes), reversed(self._sizes), strict=True)
        yield self._head[::-1], len(self._head)

    # As a value -----------------------------------------------------------------------------------------------

    def encoding(self) -> bytes:
        return b"quicklist"

    def check_growth(self, settings: Settings, further: int = 0) -> None:
        """Clear ``is_listpack`` if the list, with ``further`` elements, is too large."""
        if not self.is_listpack:
            return
        most, most_bytes = listpack_limits(settings.list_max_listpack_size)
        estimate = self._listpack_estimate()
        if len(self) + further > most or estimate > 3 * most_bytes:
            self.is_listpack = False
        elif estimate * self._density > most_bytes:
            size = self._listpack_bytes()
            self._density = size / estimate
            self.is_listpack = size <= most_bytes

    def check_shrinkage(self, settings: Settings) -> None:
        """Set ``is_listpack`` if the list is within half of list-max-listpack-size."""
        if not self.is_listpack and self._text_bytes < _LARGEST_LISTPACK_BYTES:
            most, most_bytes = listpack_limits(settings.list_max_listpack_size)
            self.is_listpack = len(self) <= most // 2 and self._listpack_estimate() * self._density <= most_bytes // 2

    def fits_listpack(self, most: int, most_bytes: int) -> bool:
        """Return whether the list is a single listpack within these limits."""
        if not self.is_listpack or len(self) > most:
            return False
        estimate = self._listpack_estimate()
        return estimate <= most_bytes or (estimate <= 3 * most_bytes and self._listpack_bytes() <= most_bytes)

    def _listpack_bytes(self) -> int:
        """Return the exact size of a listpack with the elements. Encoding one node at a time limits peak memory."""
        size = _LISTPACK_FRAME_BYTES
        for piece in self.all_pieces():
            size += len(list_node([piece])) - _LISTPACK_FRAME_BYTES
        return size

    def _listpack_estimate(self) -> int:
        """Return an upper bound for the size of a listpack with the elements."""
        return _LISTPACK_FRAME_BYTES + 2 * len(self) + self._text_bytes + self._text_bytes // 64

    def copy(self) -> ListValue:
        other = ListValue()
        other._head = self._head.copy()
        other._tail = self._tail.copy()
        other._text_bytes = self._text_bytes
        other.is_listpack = self.is_listpack
        if self._nodes is not None and self._sizes is not None:
            other._nodes = deque(node.copy() if type(node) is list else node for node in self._nodes)
            other._sizes = self._sizes.copy()
            other._inner_count = self._inner_count
        return other

    def mix_into_digest(self, digest: bytes) -> bytes:
        digest = mix(digest, _LIST_TYPE)
        for element in self:
            digest = mix(digest, element)
        return digest

    def memory_bytes(self, samples: int) -> int:
        """Return the memory that the list needs. The average length of its elements tells whether nodes are packed."""
        size = _EMPTY_BYTES + self._text_bytes + _OBJECT_BYTES * (len(self._head) + len(self._tail))
        if self._nodes is None:
            return size
        each = _OBJECT_BYTES if self._text_bytes * NODE_ELEMENTS > NODE_BYTES * len(self) else _HEADER_BYTES
        return size + _DEQUES_BYTES + _OBJECT_BYTES * len(self._nodes) + each * self._inner_count


def _length(elements: list[bytes]) -> int:
    size = 0
    for element in elements:
        size += len(element)
    return size


def _node_length(node: Node, count: int) -> int:
    """Return the length of a node's ``count`` elements together."""
    return _length(node) if isinstance(node, list) else len(node) - _HEADER_BYTES * (count + 1)


def _remove(elements: list[bytes], element: bytes, most: int, *, backwards: bool) -> int:
    """Remove up to ``most`` elements equal to ``element`` from a list of some hundred elements; return how many."""
    count = elements.count(element)
    if not count:
        return 0
    if count <= most:
        elements[:] = [other for other in elements if other != element]
        return count
    if backwards:
        elements.reverse()
    for _ in range(most):
        elements.remove(element)
    if backwards:
        elements.reverse()
    return most
