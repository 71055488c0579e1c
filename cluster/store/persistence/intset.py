"""Intset: the compact encoding of a small set of integers.

The layout is two little-endian 32-bit numbers (bytes per member: 2, 4 or 8; number of members), then the members,
signed and in ascending order. Redis: intset.c.

:func:`decode` accepts exactly what Redis's deep check accepts, and otherwise raises RdbError.
"""

from __future__ import annotations

import itertools
import operator
import struct
import sys
from array import array
from typing import Final

from cluster.base.errors import DeepDamage, RdbError

_HEADER: Final = struct.Struct("<II")
_FORMATS: Final = {2: "h", 4: "i", 8: "q"}


def decode(data: bytes) -> array[int]:
    """Return the members in ascending order, with the stored width. There is at least one."""
    members = members_as_stored(data)
    if not all(map(operator.lt, members, itertools.islice(members, 1, None))):
        raise DeepDamage("intset: members out of order")
    return members


def members_as_stored(data: bytes) -> array[int]:
    """Return the members in the stored order."""
    if len(data) < _HEADER.size:
        raise RdbError("intset: no header")
    width, count = _HEADER.unpack_from(data)
    form = _FORMATS.get(width)
    if form is None or count == 0 or _HEADER.size + width * count != len(data):
        raise RdbError("intset: header and size disagree")
    members = array(form)
    members.frombytes(memoryview(data)[_HEADER.size :])
    if sys.byteorder == "big":
        members.byteswap()
    return members


def encode_array(members: array[int]) -> bytes:
    """Encode an array in ascending order whose items are 2, 4 or 8 bytes wide."""
    if sys.byteorder == "big":
        members = members[:]
        members.byteswap()
    return _HEADER.pack(members.itemsize, len(members)) + members.tobytes()
