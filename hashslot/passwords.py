"""Redacts passwords in command arguments before they are printed."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

_HIDDEN: Final = b"(redacted)"
_SECRET_SETTINGS: Final = (
    *(b"requirepass", b"masterauth", b"primaryauth", b"tls-key-file-pass", b"tls-client-key-file-pass"),
    *(b"auth-pass", b"sentinel-pass", b"cluster-token"),
)
_Finder = Callable[[list[bytes]], Iterable[int]]
"""A function from the words of a request, in lower case, to the positions of its passwords."""


def _after(distances: dict[bytes, int]) -> _Finder:
    """Find the words that stand at these distances after an option."""
    return lambda words: [index + distances[word] for index, word in enumerate(words) if word in distances]


def _in_rules(words: list[bytes]) -> list[int]:
    return [index for index, word in enumerate(words) if word.lstrip(b"( ")[:1] in (b">", b"<", b"#", b"!")]


_SETTINGS: Final = _after(dict.fromkeys(_SECRET_SETTINGS, 1))
_FINDERS: Final[dict[bytes, _Finder]] = {
    b"auth": lambda words: range(1, len(words)),
    b"hello": _after({b"auth": 2}),
    b"migrate": _after({b"auth": 1, b"auth2": 2}),
    b"config": lambda words: _SETTINGS(words) if words[1:2] != [b"get"] else (),
    b"sentinel": _SETTINGS,
    b"acl": lambda words: _in_request(words, 3) if words[1:2] == [b"dryrun"] else _in_rules(words),
}


def _in_request(words: list[bytes], start: int) -> list[int]:
    """Find the passwords in the request that begins at ``start``."""
    finder = _FINDERS.get(b"".join(words[start : start + 1]))
    return [start + index for index in finder(words[start:])] if finder else []


def without_passwords(request: Sequence[bytes]) -> list[bytes]:
    """Return the words of a request, with a placeholder for each password."""
    hidden = set(_in_request([word.lower() for word in request], 0))
    return [_HIDDEN if index in hidden else word for index, word in enumerate(request)]
