"""The value of ``masters``, ``replicas`` and ``sentinels``, which programs use as a list and as a number."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, MutableSequence
from typing import Any, Self

from hashslot.errors import ReplyError
from hashslot.server import Server


class _Listing(str):
    """The ``repr`` of some servers, which reads as their list but encodes as their number.

    redis-py sends an integer as ``repr(value).encode()``, and ``client.wait(cluster.replicas, 0)`` has to work.
    """

    _number: int

    def __new__(cls, servers: object, number: int = 0) -> Self:
        self = super().__new__(cls, servers)
        self._number = number
        return self

    def encode(self, *arguments: Any, **options: Any) -> bytes:
        return super().encode(*arguments, **options) if arguments or options else b"%d" % self._number


class Servers(int, MutableSequence[Server]):
    """The servers of one role. As a number, it is the set's argument: ``Cluster(masters=3).masters == 3``.

    The base is ``int``, because ``json`` and client libraries take nothing else for a number.
    """

    _found: list[Server] | Exception | None

    def __new__(cls, argument: int, find: Callable[[], list[Server]] | None = None) -> Self:
        """Find the servers now. Before the start of a set there is no ``find``."""
        self = super().__new__(cls, argument)
        try:
            self._found = None if find is None else find()
        except (OSError, ReplyError) as failure:
            self._found = failure  # The number is known without the servers.
        return self

    @property
    def _list(self) -> list[Server]:
        if isinstance(self._found, Exception):
            raise self._found
        return self._found or []

    def __repr__(self) -> str:
        return _Listing(self._found, int(self)) if isinstance(self._found, list) else str(self)

    def __str__(self) -> str:
        return str(int(self))  # Programs put the number on command lines.

    def __len__(self) -> int:
        return len(self._list)

    def __iter__(self) -> Iterator[Server]:
        return iter(self._list)

    def __getitem__(self, index: Any) -> Any:
        return self._list[index]

    def __setitem__(self, index: Any, value: Any) -> None:
        self._list[index] = value

    def __delitem__(self, index: Any) -> None:
        del self._list[index]

    def insert(self, index: int, value: Server) -> None:
        """Insert a server, as in a list."""
        self._found = [*self._list[:index], value, *self._list[index:]]

    def sort(self, *, key: Callable[[Server], Any], reverse: bool = False) -> None:
        """Sort the servers, as in a list."""
        self._list.sort(key=key, reverse=reverse)

    def copy(self) -> list[Server]:
        """Return the servers as a list."""
        return list(self._list)

    def __bool__(self) -> bool:
        return int(self) > 0 if self._found is None else bool(self._list)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, list) or (isinstance(other, Servers) and self._found is not None):
            return self._list == list(other)
        return int(self) == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = int.__hash__

    def __add__(self, other: Any) -> Any:
        if isinstance(other, Servers):
            return Servers(int(self) + int(other), lambda: [*self, *other])
        return [*self, *other] if isinstance(other, Iterable) else int(self) + other

    def __radd__(self, other: Any) -> Any:
        return [*other, *self] if isinstance(other, Iterable) else other + int(self)

    __iadd__ = __add__
