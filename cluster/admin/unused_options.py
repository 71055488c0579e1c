"""The note about options that a command accepts, but that have no effect.

The CLI accepts such options so that scripts for redis-cli keep working. Without a note, ``create -r 1`` would look like
a request for replicas.
"""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Mapping, Sequence
from typing import Final

from cluster.admin.command_table import COMMANDS, TLS_VALUES
from cluster.admin.command_words import Option

_READ_ELSEWHERE: Final = ("--cluster", "-h", "-p", "-s", "-u", "-x", "-X")
"""The options that take effect although no command's parser has them."""
_NEVER_USED: Final = ("-e", "--raw", "--no-raw")
_UNUSED_BY: Final = {"fix": ("--yes", "--replace")}
_NEEDS_TLS: Final = dict.fromkeys(("--insecure", *TLS_VALUES), "--tls")
_TLS_URL: Final = re.compile("(rediss|valkeys)://", re.IGNORECASE)
_NEEDS: Final = {
    "del-node": dict.fromkeys(("--key-by-key", "--timeout", "--pipeline", "--replace"), "--move-slots"),
    "watch": dict.fromkeys(("--bind", "--port"), "--web"),
}
"""The options of a command that take effect only together with another one."""


def notes(name: str, given: Sequence[Option], known: Mapping[str, bool], arguments: argparse.Namespace) -> list[str]:
    """Return a line for each option without effect.

    ``known`` tells for each option of the command whether it takes a value.
    No line repeats a value, which can be a password.
    """
    lines = []
    for option in given:
        if missing := _missing_partner(name, option, arguments):
            lines.append(f"Note: {option.typed} has no effect without {missing}.")
        elif option.typed not in _READ_ELSEWHERE and (
            option.flag not in known or option.flag in (*_NEVER_USED, *_UNUSED_BY.get(name, ()))
        ):
            lines.append(f"Note: {option.typed} has no effect on {name}.{_long_forms(option, known)}")
    return list(dict.fromkeys(lines))


def _missing_partner(name: str, option: Option, arguments: argparse.Namespace) -> str:
    if COMMANDS[name].is_local:
        return ""
    if option.flag == "--user":
        is_given = hasattr(arguments, "password") or hasattr(arguments, "askpass")
        return "" if is_given or {"REDISCLI_AUTH", "VALKEYCLI_AUTH"} & os.environ.keys() else "a password"
    if option.flag in _NEEDS_TLS and name == "import" and _TLS_URL.match(arguments.from_ or ""):
        return ""
    if option.flag in _NEEDS_TLS and name == "compare" and any(map(_TLS_URL.match, arguments.words)):
        return ""
    partner = (_NEEDS_TLS | _NEEDS.get(name, {})).get(option.flag, "")
    return "" if getattr(arguments, partner.removeprefix("--").replace("-", "_"), False) else partner


def _long_forms(option: Option, known: Mapping[str, bool]) -> str:
    """Return a question that names the options for which a short option with a value can be mistaken."""
    is_short = len(option.typed) == 2 and option.value is not None
    flags = [flag for flag, takes_value in known.items() if takes_value and flag.startswith(f"-{option.typed}")]
    return f" Did you mean {' or '.join(flags)}?" if is_short and flags else ""
