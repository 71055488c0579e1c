"""The positions of keys in a request, for cluster routing (``keys_of``), COMMAND GETKEYS and ACL checks.

They follow from the key specs of the command table (Redis 7.0, "Command key specifications"). A spec that searches for
a keyword can find other keys than the handler uses: in ``GEORADIUS … STORE a STORE b`` it finds ``a``, and the handler
writes ``b``. Such commands therefore declare a function, ``find_keys``, which walks the options as their handler does,
and which routing and ACL checks both use. tests/store/acl/test_key_access.py compares the result with the keys really
used.
"""

from __future__ import annotations

from typing import Any

from cluster.base.resp.integers import atoi
from cluster.store.keyspace.strings import parse_int64
from cluster.store.sessions.registry import Command, Positions


class InvalidKeys(Exception):
    """The request's arguments do not fit the command's key specs."""


def key_positions(command: Command, argv: list[bytes]) -> Positions:
    """Return the positions and flags of the keys. Raises InvalidKeys if the arguments do not fit the specs."""
    find_keys = command.declaration.find_keys
    if find_keys is not None and (positions := find_keys(argv)) is not None:
        return positions
    try:
        return _of_specs(command, argv)
    except InvalidKeys:
        if not command.key_count_at:
            raise
        return [(index, []) for index in _counted_keys(command, argv)]  # Less strict, so it may still find keys.


def _of_specs(command: Command, argv: list[bytes]) -> Positions:
    if command.single_key:
        return [(1, command.record[8][0]["flags"])]
    positions: Positions = []
    for spec in command.record[8]:
        first = _begin(spec["begin_search"], argv)
        if first is not None:
            positions += [(index, spec["flags"]) for index in _find(spec["find_keys"], first, argv)]
    return positions


def keys_of(command: Command, argv: list[bytes]) -> list[bytes]:
    """Return the keys of a request, in order.

    For invalid arguments the list is empty; the command's handler then reports the error.
    """
    if command.single_key:
        return [argv[1]]
    if command.has_key_range:
        end = command.last_key + 1 if command.last_key >= 0 else len(argv) + command.last_key + 1
        return (
            argv[command.first_key : end] if command.key_step == 1 else argv[command.first_key : end : command.key_step]
        )
    if command.key_count_at:
        return [argv[index] for index in _counted_keys(command, argv)]
    find_keys = command.declaration.find_keys
    positions = key_positions_or_none(command, argv) if find_keys is None else find_keys(argv)
    return [argv[index] for index, _flags in positions or []]


def _counted_keys(command: Command, argv: list[bytes]) -> list[int]:
    """Find the keys of ``[destination] numkeys key [key …]``; none if there are fewer than ``numkeys``.

    ``numkeys`` is parsed as by C's atoi.
    """
    first = command.key_count_at + 1
    count = atoi(argv[first - 1]) if first <= len(argv) else 0
    if count < 1 or first + (count - 1) * command.key_step >= len(argv):
        return []
    positions = [command.first_key] if command.first_key else []  # As in the specs, the destination comes first.
    for number in range(count):
        positions.append(first + number * command.key_step)
    return positions


def key_positions_or_none(command: Command, argv: list[bytes]) -> Positions:
    """Return :func:`key_positions`, or an empty list for invalid arguments."""
    try:
        return key_positions(command, argv)
    except InvalidKeys:
        return []


def _begin(search: dict[str, Any], argv: list[bytes]) -> int | None:
    """Return the index of the first argument that the spec covers, or None."""
    kind, spec = search["type"], search["spec"]
    if kind == "index":
        index: int = spec["index"]
        return index if index < len(argv) else None
    if kind == "keyword":
        keyword = spec["keyword"].encode()
        start: int = spec["startfrom"]
        indices = range(start, len(argv)) if start > 0 else range(len(argv) + start, 0, -1)
        for index in indices:
            if argv[index].upper() == keyword:
                return index + 1 if index + 1 < len(argv) else None
    return None


def _find(find: dict[str, Any], first: int, argv: list[bytes]) -> list[int]:
    """Return the indices of the keys from ``first`` on."""
    kind, spec = find["type"], find["spec"]
    if kind == "range":
        last, step, limit = spec["lastkey"], spec["keystep"], spec["limit"]
        if last >= 0:
            end = first + last
        elif limit <= 1:
            end = len(argv) + last
        else:
            end = first + (len(argv) - first) // limit + last
        if end >= len(argv):
            raise InvalidKeys
        return list(range(first, end + 1, step))
    if kind == "keynum":
        position = first + spec["keynumidx"]
        count = parse_int64(argv[position]) if position < len(argv) else None
        begin = first + spec["firstkey"]
        if count is None or count < 1 or begin + (count - 1) * spec["keystep"] >= len(argv):
            raise InvalidKeys
        end = begin + (count - 1) * spec["keystep"]
        return list(range(begin, end + 1, spec["keystep"]))
    return []
