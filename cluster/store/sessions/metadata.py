"""Metadata of a command that only Hashslot has, in the form recorded for the commands of Redis.

It is given where the handler is declared. The implied ACL categories and the range of the keys are derived from it as
Redis does at start.

    @command("getdel2", metadata=Metadata(
        -2, "write fast", "string", keys=[key_range("RW", "access", "delete")],
        docs={"summary": "…", "since": "7.4.0", "group": "string", "complexity": "O(1)"},
    ))

Source: setImplicitACLCategories, populateCommandLegacyRangeSpec in server.c.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from cluster.store.acl.catalog import CATEGORIES, MODULE_CATEGORIES

KeySpec = dict[str, Any]


def key_range(*flags: str, first: int = 1, last: int = 0, step: int = 1) -> KeySpec:
    """Describe keys from argument ``first`` on.

    ``last`` counts from ``first`` or, if negative, from the end of the request.
    """
    return {
        "flags": list(flags),
        "begin_search": {"type": "index", "spec": {"index": first}},
        "find_keys": {"type": "range", "spec": {"lastkey": last, "keystep": step, "limit": 0}},
    }


KEY_ARGUMENT: Final = {"name": "key", "type": "key", "key_spec_index": 0}
"""The first key, as an argument in COMMAND DOCS."""


def option(name: str, **types: str) -> dict[str, Any]:
    """Describe an optional argument for COMMAND DOCS: one of these words, each with the type of its value."""
    choices = [{"name": word.lower(), "type": kind, "token": word} for word, kind in types.items()]
    described = choices[0] if len(choices) == 1 else {"name": name, "type": "oneof", "arguments": choices}
    return {**described, "name": name, "flags": ["optional"]}


class Metadata:
    """Arity, flags and ACL categories (words without ``@``), key specs, tips and documentation of one command."""

    def __init__(
        self,
        arity: int,
        flags: str = "",
        categories: str = "",
        *,
        keys: Sequence[KeySpec] = (),
        tips: Sequence[str] = (),
        docs: dict[str, Any] | None = None,
        permissions: Sequence[str] = (),
    ) -> None:
        self.arity = arity
        self.flags = flags.split()
        self.categories = categories.split()
        self.keys = keys
        self.tips = tips
        self.permissions = permissions
        """The commands whose permissions this one needs. If there are any, ACL rules cannot name this subcommand,
        and clients have it only after ``CommandTable.offer``."""
        self.docs = docs
        """Fields for COMMAND DOCS: summary, since, group, complexity, arguments …"""

    def record(self, name: str) -> list[Any]:
        """Build the row that Redis's command table would have for the command."""
        first, last, step, is_movable = _key_range(self.keys)
        flags = [*self.flags, "movablekeys"] if is_movable and "movablekeys" not in self.flags else self.flags
        return [
            *(name, self.arity, flags, first, last, step, self._all_categories()),
            *(list(self.tips), list(self.keys), []),
        ]

    def _all_categories(self) -> list[str]:
        flags = self.flags
        found = {*self.categories, "fast" if "fast" in flags else "slow"}
        found.update(flag for flag in ("write", "admin", "pubsub", "blocking") if flag in flags)
        if "readonly" in flags and "scripting" not in found:
            found.add("read")
        if "admin" in flags:
            found.add("dangerous")
        if "module" in flags:  # Redis implies no category for the command of a module.
            found = set(self.categories)
        return [f"@{category}" for category in (*CATEGORIES, *MODULE_CATEGORIES) if category in found]


def _key_range(specs: Sequence[KeySpec]) -> tuple[int, int, int, bool]:
    """Derive the first key, last key and step for clients older than Redis 7.

    The fourth value tells whether the command has keys outside of this range.
    """
    first = last = 0
    is_movable = False
    for spec in specs:
        begin: int = spec["begin_search"]["spec"].get("index", 0)
        find = spec["find_keys"]
        if spec["begin_search"]["type"] != "index" or find["type"] != "range":
            is_movable = True
            continue
        end: int = find["spec"]["lastkey"]
        if len(specs) == 1:
            return begin, end if end < 0 else begin + end, find["spec"]["keystep"], "incomplete" in spec["flags"]
        if find["spec"]["keystep"] != 1 or (last and last != begin - 1):
            is_movable = True
            continue
        is_movable = is_movable or "incomplete" in spec["flags"]
        first = first or begin
        last = end if end < 0 else begin + end
    return first, last, 1 if first else 0, is_movable
