"""The address and the TLS options that come from environment variables, if the command line does not give them.

A variable can be left over from work on another cluster, and the command line does not show it. So a command that can
delete or overwrite data never takes its address from there.
"""

from __future__ import annotations

import argparse
import os
import re

from cluster.admin.command_table import COMMANDS, TLS_VALUES

_PREFIX = "HASHSLOT_CLI_"
ADDRESS_VARIABLE = f"{_PREFIX}ADDRESS"
_NAMING_THEIR_NODES = ("create", "replicate", "copy-config", "restore")
_LIKE_AN_ADDRESS = re.compile(r"[^/]*:\d*(@\d+)?,?|\w+://.*|\d{1,3}(\.\d{1,3}){3}", re.DOTALL)


def address() -> str:
    return os.environ.get(ADDRESS_VARIABLE, "").strip()


def deletes_data(name: str, arguments: argparse.Namespace) -> bool:
    """Return whether this call can delete or overwrite keys. A setting such as maxmemory can too."""
    overwrites = getattr(arguments, "replace", False) and name != "hotkeys"
    return COMMANDS[name].deletes_data or overwrites or getattr(arguments, "action", "") == "set"


def lacks_address(name: str, arguments: argparse.Namespace) -> bool:
    """Return whether the arguments would be complete with the address of a node of the cluster."""
    words, command = arguments.words, COMMANDS[name]
    if name in _NAMING_THEIR_NODES or not command.takes(len(words) + 1):
        return False
    if name in ("meet", "add-node"):  # Their other argument is an address too.
        return len(words) == 1
    if name == "switchover" and not words:
        return bool(arguments.spread)  # Otherwise the address chooses the node to promote.
    return not (words and (command.takes_only_contact or _LIKE_AN_ADDRESS.fullmatch(words[0])))


def add_address(name: str, arguments: argparse.Namespace) -> None:
    arguments.words.insert(COMMANDS[name].contact_index, address())


def _variable_of(option: str) -> str:
    return _PREFIX + option.removeprefix("--").replace("-", "_").upper()


def tls_variables() -> list[str]:
    """Return the names of the variables that give a TLS option a value."""
    return [name for name in map(_variable_of, TLS_VALUES) if os.environ.get(name)]


def add_tls(arguments: argparse.Namespace) -> None:
    """Set the TLS options that the command line lacks. Any of the variables turns TLS on."""
    for option in TLS_VALUES:
        if value := os.environ.get(variable := _variable_of(option)):
            vars(arguments).setdefault(variable.removeprefix(_PREFIX).lower(), value)
            arguments.tls = True
    if os.environ.get(f"{_PREFIX}TLS", "").lower() not in ("", "0", "no", "false"):
        arguments.tls = True
