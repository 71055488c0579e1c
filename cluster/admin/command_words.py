"""Splits a command line into options and arguments, which can stand in any order.

argparse cannot do this as redis-cli does: it takes a password that begins with a hyphen for an option, and the address
after ``--weight a=1`` for a weight. It therefore only gets the options, each joined to its value.

Based on parseOptions in redis-cli.c.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

DASHES = "-\N{EN DASH}\N{EM DASH}\N{MINUS SIGN}"  # Word processors replace hyphens by the others.
_OPTION = re.compile(r"-(?!\d*\.?\d+$)[^ =]+(=.*)?|-[au].+", re.DOTALL)
_LONG_OPTION = re.compile(r"--+[A-Za-z][\w-]*(=.*)?", re.DOTALL)
_JOINED_OPTION = re.compile(r"--[\w-]+\s")  # Quotes have joined it with its value.
_MISTYPED_OPTION = re.compile(rf"(?!--)[{DASHES}]+(only|cluster)[-_]\S*", re.IGNORECASE)
_WITH_ANY_VALUE = ("-a", "--pass", "--from-pass")


class Option(NamedTuple):
    """One option as the user has spelled it. ``value`` is None if it has none, even if it needs one."""

    typed: str
    value: str | None
    position: int

    @property
    def flag(self) -> str:
        """The option without redis-cli's prefix: ``--replicas`` for ``--cluster-replicas``."""
        return _without_prefix(self.typed)


class Line(NamedTuple):
    """A split command line. ``arguments`` are keyed by their position, and begin with the command's name."""

    options: list[Option]
    arguments: dict[int, str]

    @property
    def is_of_redis_cli(self) -> bool:
        """True if ``--cluster`` stands before the command's name."""
        start = next(iter(self.arguments), 0)
        return any(option.typed == "--cluster" and option.position < start for option in self.options)


def split(argv: Sequence[str], name: str, takes_value: Mapping[str, bool]) -> Line:
    """Split the command line of the command ``name``. ``takes_value`` has the known options."""
    line = Line([], {})
    index = 0
    while index < len(argv):
        word = argv[index]
        is_for_nodes = name == "call" and len(line.arguments) > 2
        if (word == "--" and not is_for_nodes) or (name == "run" and len(line.arguments) > 1):
            start = index if name == "run" and len(line.arguments) > 1 else index + 1
            line.arguments.update(enumerate(argv[start:], start))
            break
        if is_for_nodes or (name == "config" and _awaits_value(list(line.arguments.values()))):
            # A mistyped filter must not be sent: ACL DELUSER app --only-replica would run on the masters too.
            is_option = bool(_LONG_OPTION.fullmatch(word)) or (line.is_of_redis_cli and word in takes_value)
        else:
            is_option = bool(_OPTION.fullmatch(word) or _JOINED_OPTION.match(word)) or word in takes_value
            is_option = is_option or (name == "call" and word[:1] == "-")
        if is_option or _MISTYPED_OPTION.fullmatch(word):
            index = _read_option(argv, index, takes_value, line.options)
        else:
            line.arguments[index] = word
            index += 1
    return line


def _awaits_value(words: Sequence[str]) -> bool:
    """Return whether ``config set host:port`` ends with a name. The value may be a password with a leading hyphen."""
    return len(words) >= 4 and len(words) % 2 == 0 and words[1].lower() == "set"


def _read_option(argv: Sequence[str], index: int, takes_value: Mapping[str, bool], options: list[Option]) -> int:
    """Append the option at ``index`` to ``options``, and return the index of the word after it."""
    word = argv[index]
    typed, equals, value = word.partition("=")
    flag, end = _without_prefix(typed), index + 1
    if len(typed) > 2 and word[:2] in ("-a", "-u"):
        options.append(Option(word[:2], word[2:], index))
    elif equals:
        options.append(Option(typed, value, index))
    elif takes_value.get(flag) and end < len(argv) and _is_value(argv[end], flag, takes_value):
        end += 1
        while flag == "--weight" and end < len(argv) and "=" in argv[end] and not argv[end].startswith("-"):
            end += 1
        options += [Option(typed, value, index) for value in argv[index + 1 : end]]
    else:
        options.append(Option(typed, None, index))
    return end


def _is_value(word: str, flag: str, takes_value: Mapping[str, bool]) -> bool:
    """Return False for another option. If $KEY is empty in ``--key $KEY --port=6400``, the port must not get lost."""
    is_option = _OPTION.fullmatch(word) and (word.startswith("--") or word.partition("=")[0] in takes_value)
    return word != "--" and (flag in _WITH_ANY_VALUE or not is_option)


def _without_prefix(word: str) -> str:
    return "--" + word.removeprefix("--cluster-") if word.startswith("--cluster-") else word
