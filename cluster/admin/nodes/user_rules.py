"""The parser of a user's rules in ACL LIST, and their meaning. Servers describe the same user in different words."""

from __future__ import annotations

import re
from collections.abc import Hashable, Mapping
from typing import Final

from cluster.base.resp.quoting import quote
from cluster.store.acl.passwords import concealed, is_salted

_DEFAULTS: Final = frozenset({"sanitize-payload", "resetchannels", "alldbs"})  # Only some servers list them.
_PASSWORD: Final = re.compile(r"(?<= #)[0-9a-f]{64}")


def _selectors(text: str) -> list[list[str]]:
    """Return the rules of each selector, the root's first.

    ACL LIST quotes nothing, but no rule begins with a parenthesis. Only a first argument can contain a space, which
    user_export.py rules out.
    """
    root, *others = f" {text}".split(" (")
    return [list(filter(None, each.split(" "))) for each in (root, *(other.removesuffix(")") for other in others))]


def portable_rules(text: str) -> list[bytes]:
    """Return the arguments of ACL SETUSER that give a new user exactly these rules.

    The rules of a selector are quoted, because ACL SETUSER interprets quotes there: ``(~'*')`` would allow all keys.
    """
    root, *others = map(_exact_rules, _selectors(text))
    return root + [b"(%b)" % b" ".join(map(quote, rules)) for rules in others]


def _exact_rules(rules: list[str]) -> list[bytes]:
    """Return the rules of one selector in a form that does not depend on the target's version and defaults."""
    if "&*" not in rules and "resetchannels" not in rules:
        rules = ["resetchannels", *rules]
    if sum(rule.startswith(("~", "%")) for rule in rules) > 1:  # ``~*`` would mean allkeys, which tolerates no others.
        rules = ["%RW~*" if rule == "~*" else rule for rule in rules]
    return [rule.encode("utf-8", "surrogateescape") for rule in rules if rule != "alldbs"]


def meaning(text: str, categories: Mapping[str, frozenset[str]]) -> dict[str, Hashable]:
    """Return a value for each aspect of a user. Users with equal values can do the same.

    ``categories`` are those of the oldest server, because Redis 7.0 rewrites rules with the commands that it knows.
    """
    root, *others = (_meaning_of(rules, categories) for rules in _selectors(text))
    return root | {"selectors": frozenset(frozenset(other.items()) for other in others)} if others else root


def has_salted_password(text: str) -> bool:
    """Return whether rules have a password in the salted form, which only Hashslot understands."""
    return any(is_salted(stored.encode()) for stored in _PASSWORD.findall(text))


def differ(name: bytes, first: str, second: str, categories: Mapping[str, frozenset[str]]) -> bool:
    """Return whether two descriptions of a user differ in meaning. One may have its passwords in the salted form."""
    if has_salted_password(f"{first} {second}"):
        first, second = (
            _PASSWORD.sub(lambda stored: concealed(name, stored[0].encode()).decode(), text) for text in (first, second)
        )
    return meaning(first, categories) != meaning(second, categories)


def _meaning_of(rules: list[str], categories: Mapping[str, frozenset[str]]) -> dict[str, Hashable]:
    aspects: dict[str, set[Hashable]] = {}
    commands: set[str] = set()
    known = frozenset[str]().union(*categories.values())
    known -= {name.partition("|")[0] for name in known if "|" in name}
    for rule in rules:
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
