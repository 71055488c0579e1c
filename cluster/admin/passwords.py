"""Hiding of passwords: in the arguments of this process, which all users can see with ps, and in printed commands.

Invariants  The program works with its own copy of the arguments. Only the text that ps shows is changed.
Limits      The passwords are visible for the first moments of the process. Outside Linux they stay visible.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from cluster import system

HIDDEN: Final = "*"
_WITH_PASSWORDS: Final = ("ACL", "AUTH", "CONFIG", "HELLO", "MIGRATE", "SENTINEL")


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
        if previous in ("-a", "--pass", "--password", "--sentinel-password"):
            yield HIDDEN[: len(word)]
        elif previous == "--set":
            name, equals, value = word.partition("=")
            yield f"{name}{equals}{HIDDEN[: len(value)]}"
        elif word.startswith(("--pass=", "--password=", "--sentinel-password=", "--set=")):
            yield word[: word.index("=") + 1] + HIDDEN
        elif word.startswith("-a") and word != "-a":
            yield f"-a{HIDDEN}"
        elif word == "call":
            yield word
            yield from shown_command(list(words))
        else:
            yield word
        previous = word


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
        elif not hidden and ("pass" in name or "auth" in name):  # A directive or option, such as requirepass.
            hidden = 1
        else:
            hidden = max(hidden - 1, 0)
    return shown
