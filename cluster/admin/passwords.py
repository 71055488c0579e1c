"""Hiding of passwords: in the arguments of this process, which all users can see with ps, and in printed commands.

The program works with its own copy of the arguments. Only the text that ps shows is changed.

The passwords are visible for the first moments of the process. Outside Linux they stay visible.
"""

from __future__ import annotations

import getpass
import re
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.base import system
from cluster.base.secret_words import COMMANDS_WITH_SECRETS, password_rule_start, secret_start

HIDDEN: Final = "*"
_WITH_PASSWORDS: Final = re.compile(
    rf"^({b'|'.join(COMMANDS_WITH_SECRETS).decode()})(\s|$)|SETUSER|requirepass|masterauth|cluster-token", re.IGNORECASE
)
_REPEATED_MIN: Final = 16
"""The characters by which an argument is found in an error, which may cut it."""
_PASSWORD_OPTIONS: Final = ("--pass", "--password", "--sentinel-password", "--from-pass", "--cluster-from-pass")
_LOGIN_OF_URL: Final = re.compile(r"(?<=://).+@", re.DOTALL)
_LOGIN_OF_ADDRESS: Final = re.compile(r"(?<![^\s'])[^\s/:']*:[^\s/]+@(?=[^\s@]*:\d)")
"""Matches the start of ``user:password@host:port``, but not of ``host:port@bus-port``."""
_VALUE: Final = re.compile(r"([\s=:]).+", re.DOTALL)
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
            yield _VALUE.sub(rf"\1{HIDDEN}", word)
        elif word.startswith(tuple(f"{option}=" for option in (*_PASSWORD_OPTIONS, "--set"))):
            yield word[: word.index("=") + 1] + HIDDEN
        elif word.startswith(("-a", "-u")) and len(word) > 2:
            yield f"{word[:2]}{HIDDEN}"
        elif word == "call":
            yield word
            yield from shown_command(list(shown_arguments(list(words))))
        elif word == "config":
            yield from shown_command([word, *shown_arguments(list(words))])
        elif word.startswith("-") and (start := secret_start(word)) and re.match(r"[\s=:].", word[start:]):
            yield word[: start + 1] + HIDDEN
        else:
            yield without_logins(word)
        previous = word


def without_logins(text: str) -> str:
    """Return a text without the user and the password of a URL or an address in it."""
    return _LOGIN_OF_URL.sub(f"{HIDDEN}@", _LOGIN_OF_ADDRESS.sub(f"{HIDDEN}@", text))


def without_hashes(text: str) -> str:
    """Return a text without the hashes of passwords, as ACL rules have them."""
    return _HASH.sub(f"#{HIDDEN}", text)


def shown_command(words: Sequence[str]) -> list[str]:
    """Return a command for the nodes without passwords. Options and a node can stand before the command.

    All words after the name of a secret are hidden, because a password without quotes can fill several.
    """
    if not any(_WITH_PASSWORDS.search(word) for word in words):
        return list(words)
    shown = []
    is_hidden = False
    for word in words:
        start = 0 if is_hidden or password_rule_start(word) == 1 else secret_start(word)
        shown.append(word if start is None else word[:start] + HIDDEN[: len(word) - start])
        is_hidden = is_hidden or bool(start)
    return shown


def without_arguments(error: str, command: Sequence[str]) -> str:
    """Return a node's error for a command without the passwords that it repeats."""
    for word, shown in zip(command, shown_command(command), strict=True):
        if word != shown:
            # CONFIG SET names only a valid directive in that way.
            repeated = rf"(?<!related to argument )'{re.escape(word[:_REPEATED_MIN])}.*'"
            error = re.sub(repeated, f"'{HIDDEN}'", re.sub(", with args.*", "", error))
    return error


def ask_password(prompt: str) -> str:
    """Read a password from the terminal, whatever its encoding is. Raises EOFError."""
    try:
        return getpass.getpass(prompt)
    except UnicodeDecodeError as error:
        return error.object.removesuffix(b"\n").decode("utf-8", "surrogateescape")
