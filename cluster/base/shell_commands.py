"""Renders every command that a message suggests, so that it is exact in any POSIX shell, or cannot run at all.

A word is either the real value, or a :class:`Placeholder` for one that the program does not know or must not show. An
example value is neither: pasted as it is, ``CONFIG SET requirepass '*'`` would set that password.
"""

from __future__ import annotations

import re
import shlex
from typing import Final

PROGRAM: Final = "redis-cluster-cli"

_UNTYPABLE: Final = "a value that no shell can pass"


class Placeholder:
    """A word that the user must replace, shown as ``(name)``.

    The parentheses make the line a syntax error. The usual ``<name>`` is two redirections: if a directory ``backup``
    exists, ``restore <backup> dump.rdb`` runs, and truncates ``dump.rdb``.
    """

    def __init__(self, name: str) -> None:
        self.name = name

    def __str__(self) -> str:
        return f"({self.name})"


def shell_command(*words: object) -> str:
    """Return the words as one printable line for a shell. Bytes stay exact, and other values go through ``str``."""
    return " ".join(map(_shell_word, words))


def cli_command(*words: object) -> str:
    """Return a command of the CLI, whose console adds the path of the program and the user's login options."""
    return shell_command(PROGRAM, *words)


def as_argument(path: str) -> str:
    """Return a path in a form that no program takes for an option."""
    return f"./{path}" if path.startswith("-") else path


def _shell_word(word: object) -> str:
    if isinstance(word, Placeholder):
        return str(word)
    text = word.decode("utf-8", "surrogateescape") if isinstance(word, bytes) else str(word)
    if "\0" in text or text.endswith("\n"):  # No argument holds a NUL, and $(...) drops a final line end.
        return str(Placeholder(_UNTYPABLE))
    if text.isprintable():
        return _quoted(text)
    # dash lacks $'...', so printf produces the other characters. A line end takes its successor along, to survive.
    kinds = "".join("n" if char == "\n" else "p" if char.isprintable() else "u" for char in text)
    return "".join(
        (_quoted if run[0][0] == "p" else _from_printf)(text[run.start() : run.end()])
        for run in re.finditer(r"p+|(?:n+.|u)+", kinds)
    )


def _quoted(text: str) -> str:
    # The console completes "redis-cli -h" and "redis-cluster-cli fix" wherever it finds them, but must not in a value.
    return shlex.quote(text).replace("-cli ", "-cli'' ")


def _from_printf(text: str) -> str:
    octal = "".join(f"\\{byte:03o}" for byte in text.encode("utf-8", "surrogateescape"))
    return f"\"$(printf '{octal}')\""
