"""Suggests the command line that the user may have meant by addresses in a wrong form or place. It is never run."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence

from cluster.admin.address import parse_address, parse_contact, parse_port
from cluster.admin.command_table import COMMANDS, LOCAL_HOSTS
from cluster.admin.command_words import Line
from cluster.admin.passwords import shown_arguments
from cluster.base.shell_commands import Placeholder, shell_command

_WITH_ONE_ADDRESS = ("call", "config", "set-timeout", "backup", "restore", "lost-writes")
_FOR_ANY_CLUSTER = {"status": "status", "heal": "doctor"}
"""The closest command for a cluster that ``up`` has not started."""


def correction(program: str, argv: Sequence[str], line: Line) -> str:
    """Return advice for a command line whose arguments were refused, or "" if there is none."""
    (_, name), *arguments = line.arguments.items()
    if COMMANDS[name].is_local:
        return _for_local_command(program, name, [word for _, word in arguments])
    if name == "config":
        del arguments[0]  # get or set
    changes = _as_addresses(arguments, only_first=name in _WITH_ONE_ADDRESS)
    count = len(arguments) + sum(len(words) - 1 for words in changes.values())
    if not changes or not COMMANDS[name].takes(count):
        return ""
    words = [new for position, word in enumerate(argv) for new in changes.get(position, [word])]
    hidden = Placeholder("as typed")
    shown = (word if word == public else hidden for word, public in zip(words, shown_arguments(words), strict=True))
    return f"Write each address as one host:port argument: {shell_command(*program.split(), *shown)}"


def _as_addresses(arguments: list[tuple[int, str]], *, only_first: bool) -> dict[int, list[str]]:
    """Return replacements by position for ``host port``, for a port alone, and for new nodes with commas."""
    changes: dict[int, list[str]] = {}
    for index, (position, word) in enumerate(arguments[:1] if only_first else arguments):
        next_position, following = arguments[index + 1] if arguments[index + 1 :] else (0, "")
        if parse_port(word):
            changes.setdefault(position, [f"127.0.0.1:{word}"])
        elif index and "," in word and all(map(parse_address, parts := word.strip(",").split(","))):
            changes[position] = parts
        elif parse_port(following) and _is_host(word):
            changes[position], changes[next_position] = [f"{word}:{following}"], []
    return changes


def _is_host(word: str) -> bool:
    try:
        ipaddress.ip_address(word.strip("[]"))
    except ValueError:
        return ":" not in word
    return True


def _for_local_command(program: str, name: str, words: list[str]) -> str:
    address = parse_contact(words) or parse_contact(["127.0.0.1", *words])
    if address is None or COMMANDS[name].at_most != 0:
        return ""
    lines = [f"{name} is for the test servers that 'up' starts on this machine, and takes no address."]
    if name == "status":
        lines = ["Without an address, status shows the test servers that 'up' has started on this machine."]
    if address.host in LOCAL_HOSTS:
        lines.append(
            f"If {address.port} is their first port: {shell_command(*program.split(), name, '--port', address.port)}"
        )
    if name in _FOR_ANY_CLUSTER:
        lines.append(f"For any cluster: {shell_command(*program.split(), _FOR_ANY_CLUSTER[name], address)}")
    return "\n".join(lines)
