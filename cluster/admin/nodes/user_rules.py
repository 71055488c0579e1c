"""The meaning of a line of ACL LIST. Versions of Redis and Valkey describe the same user in different words."""

from __future__ import annotations

import re
from collections.abc import Hashable, Mapping
from typing import Final

_RULE: Final = re.compile(r"(?<![^ ])\(.*?\)(?![^ ])|[^ ]+", re.DOTALL)
_DEFAULTS: Final = frozenset({"sanitize-payload", "resetchannels", "alldbs"})  # Only some servers list them.


def portable_rules(text: str) -> list[str]:
    """Return the rules as arguments of ACL SETUSER, without those that older servers do not know or need."""
    return [
        "(" + " ".join(portable_rules(rule[1:-1])) + ")" if rule.startswith("(") else rule
        for rule in _RULE.findall(text)
        if rule not in ("sanitize-payload", "alldbs")
    ]


def meaning(text: str, categories: Mapping[str, frozenset[str]]) -> dict[str, Hashable]:
    """Return a value for each aspect of a user. Users with equal values can do the same.

    ``categories`` are those of the oldest server, because Redis 7.0 rewrites rules with the commands that it knows.
    """
    aspects: dict[str, set[Hashable]] = {}
    commands: set[str] = set()
    known = frozenset[str]().union(*categories.values())
    known -= {name.partition("|")[0] for name in known if "|" in name}
    for rule in _RULE.findall(text):
        if rule[0] in "+-":
            named = _commands_of(rule[1:], categories, known)
            if rule[1:] == "@all":
                commands.clear()
            # An exception that names no known command, such as one of a newer server, stays a part of the meaning.
            if rule[0] == "+":
                commands |= named
            elif named & (known | commands) or rule[1:] == "@all":
                commands -= named
            elif "@all" in commands:
                commands.add(rule)
        elif rule[0] == "(":
            aspects.setdefault("selectors", set()).add(frozenset(meaning(rule[1:-1], categories).items()))
        elif rule not in _DEFAULTS:
            aspect = {"#": "passwords", "~": "keys", "%": "keys", "&": "channels"}.get(rule[0], "flags")
            aspects.setdefault("passwords" if rule == "nopass" else aspect, set()).add(rule)
    return {"commands": frozenset(commands)} | {name: frozenset(values) for name, values in aspects.items()}


def _commands_of(name: str, categories: Mapping[str, frozenset[str]], known: frozenset[str]) -> frozenset[str]:
    if name == "@all":
        return known | {name}
    if name.startswith("@") and name[1:] in categories:
        return categories[name[1:]] & known
    return frozenset(command for command in known if command.partition("|")[0] == name) or frozenset({name})
