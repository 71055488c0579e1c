"""Hiding of passwords: in the arguments of this process, which all users can see with ps, and in printed commands.

The program works with its own copy of the arguments. Only the text that ps shows is changed.

The passwords are visible for the first moments of the process. Outside Linux they stay visible.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from cluster import system

HIDDEN: Final = "*"
_WITH_PASSWORDS: Final = ("ACL", "AUTH", "CONFIG", "HELLO", "MIGRATE", "SENTINEL")
_PASSWORD_OPTIONS: Final = ("--pass", "--password", "--sentinel-password", "--from-pass", "--cluster-from-pass")
_LOGIN_OF_URL: Final = re.compile(r"(?<=://).+@", re.DOTALL)
_HASH: Final = re.compile(r"#[0-9a-f]{64}")


def hide_arguments(arguments: Sequence[str]) -> None:
    """Hide the passwords in ``arguments``, the last ones of this process, from ps. Failures are ignored."""
    if words := system.read_arguments():
        shown = [word.encode("utf-8", "surrogateescape") for word in shown_arguments(arguments)]
        system.replace_arguments(b"\0".join([*words[: -len(shown)], *shown]))


def shown_arguments(arguments: Sequence[str]) -> Iterator[str]:
    """Yield the arguments of the command line without passwords. None becomes longer."""
    previous = ""
    words = iter(arguments)
    for word in words:
        if previous in ("-a", "-u", *_PASSWORD_OPTIONS):
            yield HIDDEN[: len(word)]
        elif previous == "--set":
            name, equals, value = word.partition("=")
            yield f"{name}{equals}{HIDDEN[: len(value)]}"
        elif word.startswith(tuple(f"{option}=" for option in (*_PASSWORD_OPTIONS, "--set"))):
            yield word[: word.index("=") + 1] + HIDDEN
        elif word.startswith(("-a", "-u")) and len(word) > 2:
            yield f"{word[:2]}{HIDDEN}"
        elif word == "call":
            yield word
            yield from shown_command(list(shown_arguments(list(words))))
        else:
            yield without_logins(word)
        previous = word


def without_logins(text: str) -> str:
    """Return a text without the user and the password of a URL in it."""
    return _LOGIN_OF_URL.sub(f"{HIDDEN}@", text)


def without_hashes(text: str) -> str:
    """Return a text without the hashes of passwords, as ACL rules have them."""
    return _HASH.sub(f"#{HIDDEN}", text)


def shown_command(words: Sequence[str]) -> list[str]:
    """Return a command for the nodes without passwords. Options and a node can stand before the command."""
    if not any(word.upper() in _WITH_PASSWORDS for word in words):
        return list(words)
    shown = []
    hidden = 0  # The number of words to hide.
    for word in words:
        shown.append(HIDDEN[: len(word)] if hidden or word.startswith((">", "<")) else word)
        name = word.lower()
        if name in ("auth", "auth2"):
            hidden = 2
        elif "token" in name and not name.endswith("-file"):  # Without quotes, several tokens can follow.
            hidden = len(words)
        elif not hidden and ("pass" in name or "auth" in name):  # A directive or option, such as requirepass.
            hidden = 1
        else:
            hidden = max(hidden - 1, 0)
    return shown
