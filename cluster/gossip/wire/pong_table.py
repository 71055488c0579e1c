"""The time of every node's last PONG, packed into one integer, so that one message can carry all of them.

In a large cluster a node pings only those peers from which no node has had a PONG lately. In Redis's format a message
has the times of a tenth of the nodes, with 104 bytes for each. Between Hashslot nodes it has all of them, with two
bytes for each. See outgoing.send_ping.

Each node has a field of 16 bits, the first node by id the lowest. A time is counted in units of UNIT_MS from
``origin``, in Unix time. 0 means that there was no PONG since then. The highest bit of a field is 0. The origin follows
the clock in steps of ORIGIN_STEP units, so that times of the last 163 seconds fit.

All fields are compared at once. With HIGH for the highest bit of every field, ``(x | HIGH) - y`` has this bit set in
the fields where x >= y. A table of 1,000 nodes is merged in a few microseconds.

A time is that of a PONG or PING which some node received. Passing it on never makes it later, so a dead node's time
stays as it is. Times in the future are ignored, as in gossip entries. The table only spares pings. A master's right to
serve does not rest on it (quorum_check.py), and a late table causes a limited number of pings
(failure_detection/heartbeats.py).
"""

from __future__ import annotations

import functools
import hashlib
import itertools
import struct
from collections.abc import Iterable
from typing import Final

import attrs

from cluster.base.native.records import field

UNIT_MS: Final = 10
FIELD_BITS: Final = 16
TIME_MAX: Final = (1 << 15) - 1
ORIGIN_STEP: Final = 1 << 14
FUTURE_TOLERANCE_MS: Final = 500


@attrs.frozen
class PongTimes:
    """The table as a message brings it."""

    origin: int
    count: int
    """The number of nodes."""
    times: int = field(repr=False)


@attrs.frozen(eq=False)
class Members:
    """The nodes in a table, in the order of their ids."""

    ids: tuple[str, ...]
    digest: int
    """A number for this set of nodes. Two nodes can exchange their tables if they have the same one."""
    positions: dict[str, int]
    ones: int
    """A number with 1 in every field."""


@functools.lru_cache(maxsize=4)  # All nodes of a simulation have the same members.
def members_of(ids: tuple[str, ...]) -> Members:
    """Return the members with these ids, which must be in ascending order."""
    digest = hashlib.sha256("".join(ids).encode()).digest()
    ones = ((1 << FIELD_BITS * len(ids)) - 1) // ((1 << FIELD_BITS) - 1)
    positions = {node_id: position for position, node_id in enumerate(ids)}
    return Members(ids, int.from_bytes(digest[:8], "big"), positions, ones)


class PongTable:
    """The times of the last PONGs that any node received from each member."""

    __slots__ = ("_bytes", "_origin", "_times", "_times_in_bytes", "members")

    def __init__(self, members: Members, origin: int = 0, times: int = 0) -> None:
        self.members = members
        self._origin = origin
        self._times = times
        self._bytes = b""
        """A copy of ``_times_in_bytes`` for reading single fields. A shift would copy the table for each of them."""
        self._times_in_bytes = -1

    def with_members(self, ids: Iterable[str]) -> PongTable:
        """Return a table with these members, in which those of this table keep their times."""
        members = members_of(tuple(sorted(ids)))
        old_ids = self.members.ids
        times = dict(zip(old_ids, _unpack(self._times, len(old_ids)), strict=True))
        return PongTable(members, self._origin, _pack([times.get(node_id, 0) for node_id in members.ids]))

    def clear(self) -> None:
        """Forget all times, because this node's clock was set."""
        self._times = self._origin = 0

    def note(self, node_id: str, unix_ms: int) -> None:
        """Note a PONG or PING that this node has received now, or a PONG that a gossip entry tells of."""
        if unix_ms // UNIT_MS - self._origin > TIME_MAX:
            self._move_origin(unix_ms)
        position = self.members.positions.get(node_id)
        if position is not None:
            shift = position * FIELD_BITS
            gained = unix_ms // UNIT_MS - self._origin - (self._times >> shift & TIME_MAX)
            if gained > 0:
                self._times += gained << shift

    def time_of(self, node_id: str) -> int:
        """Return the Unix time of a node's last PONG in milliseconds; 0 if it is not known."""
        position = self.members.positions.get(node_id)
        if position is None:
            return 0
        if self._times_in_bytes != self._times:
            self._bytes = self._times.to_bytes(2 * len(self.members.ids), "little")
        self._times_in_bytes = self._times  # The same object compares in constant time.
        time = self._bytes[2 * position] | self._bytes[2 * position + 1] << 8
        return (self._origin + time) * UNIT_MS if time else 0

    def unresponsive_since(self, unix_ms: int) -> Iterable[str]:
        """Return the ids of the nodes from which no PONG since this time is known."""
        limit = max(unix_ms // UNIT_MS - self._origin, 1)
        if limit > TIME_MAX:
            return self.members.ids
        high = self.members.ones << FIELD_BITS - 1
        unresponsive = self._at_least(self._times, self.members.ones * limit) ^ high
        if not unresponsive:
            return ()
        marks = unresponsive.to_bytes(2 * len(self.members.ids), "little")[1::2]
        return itertools.compress(self.members.ids, marks)

    def as_sent(self, unix_ms: int) -> PongTimes:
        """Return the table for a message."""
        self._move_origin(unix_ms)
        return PongTimes(self._origin, len(self.members.ids), self._times)

    def merge(self, theirs: PongTimes, unix_ms: int) -> None:
        """Adopt the later times from the table of a node with the same members."""
        self._move_origin(unix_ms)
        ones = self.members.ones
        ahead = theirs.origin - self._origin
        limit = min((unix_ms + FUTURE_TOLERANCE_MS) // UNIT_MS - self._origin, TIME_MAX) - ahead
        if theirs.count != len(self.members.ids) or abs(ahead) > ORIGIN_STEP or limit <= 0:
            return
        times = theirs.times & ones * TIME_MAX
        times &= _filled(self._at_least(ones * min(limit, TIME_MAX), times))
        if ahead < 0:
            times = self._subtract(times, -ahead)
        elif ahead > 0:
            times += _filled(self._at_least(times, ones)) & ones * ahead
        newer = _filled(self._at_least(times, self._times))
        self._times ^= (self._times ^ times) & newer

    def _move_origin(self, unix_ms: int) -> None:
        """Let the origin follow the clock. It never goes back; see :meth:`clear`."""
        passed = (unix_ms // UNIT_MS // ORIGIN_STEP - 1) * ORIGIN_STEP - self._origin
        if passed > 0:
            self._times = self._subtract(self._times, passed) if passed <= TIME_MAX else 0
            self._origin += passed

    def _at_least(self, times: int, others: int) -> int:
        """Return a number with the highest bit of each field in which the time is not earlier than the other one."""
        high = self.members.ones << FIELD_BITS - 1
        return (times | high) - others & high

    def _subtract(self, times: int, units: int) -> int:
        """Return the times as counted from a later origin. Times before that become 0."""
        high, amount = self.members.ones << FIELD_BITS - 1, self.members.ones * units
        return (times | high) - amount & _filled(self._at_least(times, amount))


def _filled(marks: int) -> int:
    """Return a number with all lower bits set in the fields whose highest bit is set."""
    return marks - (marks >> FIELD_BITS - 1)


def _unpack(times: int, count: int) -> tuple[int, ...]:
    return struct.unpack(f"<{count}H", times.to_bytes(2 * count, "little"))


def _pack(times: list[int]) -> int:
    return int.from_bytes(struct.pack(f"<{len(times)}H", *times), "little")
