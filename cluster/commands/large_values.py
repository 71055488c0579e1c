"""Moving a large collection to another node in small pieces, so that neither node is busy for long.

:func:`steps` is the source's side. It yields requests for the target, and gets their answers; MIGRATE sends them.
:class:`PartialValue` is the target's side.

``RESTORE-ASKING key 0 <command> PIECE <elements so far> <argument>
...`` has the arguments of an RPUSH, SADD, HMSET or ZADD. ``RESTORE-ASKING key <ttl> <elements> COMPLETE [REPLACE]``
stores the value.

Until it is complete, the target's copy belongs to the connection. No client, replica or file sees it. The source's copy
is deleted only after the target has confirmed the number of elements. A target that refuses these requests gets the
value in one piece, as from Redis.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple, TypeAlias

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.settings import Settings
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.persistence.aof_base_writer import REWRITERS
from cluster.store.sessions.arguments import parse_double

ELEMENTS_MIN: Final = 5000
"""Collections with fewer elements are migrated with a single RESTORE."""
PIECES_PER_STEP: Final = 4
"""A piece has 64 elements. The target serves its other clients between two steps."""
IN_ONE_PIECE: Final = b""
"""The result if the target does not accept this value in pieces."""
PIECE: Final = b"PIECE"
COMPLETE: Final = b"COMPLETE"
OUT_OF_ORDER: Final = b"ERR The chunks of this value are incomplete"

Steps: TypeAlias = Generator[list[Sequence[bytes]], list[bytes], bytes | None]
"""Yields requests that are each answered with one line. Returns None for success, IN_ONE_PIECE, or BUSYKEY."""


def _add_to_list(value: ListValue, words: list[bytes], settings: Settings) -> None:
    value.push_right(words)
    value.check_growth(settings)


def _add_to_set(value: SetValue, words: list[bytes], settings: Settings) -> None:
    for member in words:
        value.add(member, settings.set_max_intset_entries)
    value.check_growth(words, settings)


def _add_to_hash(value: HashValue, words: list[bytes], settings: Settings) -> None:
    for field, text in zip(words[::2], words[1::2], strict=True):
        value.put(field, text, settings)


def _add_to_sorted_set(value: SortedSetValue, words: list[bytes], settings: Settings) -> None:
    for score, member in zip(words[::2], words[1::2], strict=True):
        if member not in value:
            value.put(member, parse_double(score), settings)


class _Kind(NamedTuple):
    value_type: type
    words_per_element: int
    add: Callable[[Any, list[bytes], Settings], None]


_KINDS: Final = {
    b"RPUSH": _Kind(ListValue, 1, _add_to_list),
    b"SADD": _Kind(SetValue, 1, _add_to_set),
    b"HMSET": _Kind(HashValue, 2, _add_to_hash),
    b"ZADD": _Kind(SortedSetValue, 2, _add_to_sorted_set),
}
_TYPES: Final = frozenset(kind.value_type for kind in _KINDS.values())


def is_large(value: Any) -> bool:
    """Return whether to move this value in pieces."""
    return type(value) in _TYPES and len(value) >= ELEMENTS_MIN


def steps(key: bytes, value: Any, expire_at_ms: int | None, *, replace: bool) -> Steps:
    """Create ``value`` at the target. It must not change until the generator has returned."""
    commands, count = iter(REWRITERS[type(value)](key, value)), 0
    while step := list(islice(commands, PIECES_PER_STEP)):
        requests: list[Sequence[bytes]] = []
        for name, _, *words in step:
            requests.append((b"RESTORE-ASKING", key, b"0", name, PIECE, b"%d" % count, *words))
            count += len(words) // _KINDS[name].words_per_element
        if any(answer.startswith(b"-") for answer in (yield requests)):
            return IN_ONE_PIECE  # If that is refused too, the client gets the error that Redis would give.
    ttl_ms = 0 if expire_at_ms is None else max(expire_at_ms - clock.unix_ms(), 1)
    options = (b"REPLACE",) if replace else ()
    (answer,) = yield [(b"RESTORE-ASKING", key, b"%d" % ttl_ms, b"%d" % len(value), COMPLETE, *options)]
    if answer[1:] == errors.BUSYKEY:
        return errors.BUSYKEY
    return IN_ONE_PIECE if answer.startswith(b"-") else None


class PartialValue:
    """A collection of which a connection has sent the first pieces."""

    def __init__(self, key: bytes, name: bytes) -> None:
        """Begin an empty value of the type that the command ``name`` creates. Raises CommandError."""
        if name not in _KINDS:
            raise CommandError(errors.SYNTAX)
        self._key = key
        self._kind = _KINDS[name]
        self._value: Any = self._kind.value_type()

    def add(self, words: list[bytes], settings: Settings) -> None:
        """Add the elements of a piece. Raises CommandError."""
        if not words or len(words) % self._kind.words_per_element:
            raise CommandError(errors.SYNTAX)
        self._kind.add(self._value, words, settings)

    def value_with(self, key: bytes, count: bytes) -> Any:
        """Return the value. Raises CommandError unless it is for this key and has this number of elements."""
        if key != self._key or count != b"%d" % len(self._value):
            raise CommandError(OUT_OF_ORDER)
        return self._value

    def memory_bytes(self) -> int:
        """Return an estimate of the value's memory."""
        return int(self._value.memory_bytes(5))
