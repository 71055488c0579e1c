"""The replies of the real servers to COMMAND, as tools/record_command_table.py recorded them.

A record is the list that COMMAND INFO gives for a command. The file of a newer server has only the records that differ
from those of Redis 7.0. All servers of a process share the records, so no caller may change one.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import Any, Final

from cluster.base.compat.table import REDIS_7_0, REDIS_8_0, VALKEY_9_1

CommandEntry = list[Any]

_DIRECTORY: Final = Path(__file__).parent
_OF_REDIS_7_0: Final = (_DIRECTORY / "command_table.json").read_bytes()
_CHANGES: Final = {
    REDIS_7_0: b"[]",
    REDIS_8_0: (_DIRECTORY / "command_table.redis-8.0.json").read_bytes(),
    VALKEY_9_1: (_DIRECTORY / "command_table.valkey-9.1.json").read_bytes(),
}

BACKPORTED_FROM_REDIS_8: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("client|setinfo", "client|no-touch"), ("client|setname",)),
    "cluster|myshardid": ("cluster|myid",),
    "waitaof": ("wait",),
    **dict.fromkeys(("hexpire", "hexpireat", "hpexpire", "hpexpireat"), ("hdel",)),
    **dict.fromkeys(("httl", "hpttl", "hexpiretime", "hpexpiretime"), ("hget",)),
    **dict.fromkeys(("hgetdel", "hgetex"), ("hget", "hdel")),
    "hpersist": ("hset",),
    "hsetex": ("hset", "hdel"),
    **dict.fromkeys(("vadd", "vsetattr"), ("zadd",)),
    "vrem": ("zrem",),
    **dict.fromkeys(("vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember"), ("zrange",)),
    **dict.fromkeys(("vlinks", "vrandmember", "vsim"), ("zrange",)),
}
"""The backported commands of Redis 8.0, each with the commands whose permissions it needs.

ACL rules cannot name them, because Redis 7.0 could not load such rules.
"""
BACKPORTED_FROM_REDIS_8_8: Final[dict[str, tuple[str, ...]]] = {
    "delex": ("get", "del"),
    "digest": ("get",),
    "hotkeys": ("slowlog",),
    "hotkeys|get": ("slowlog|get",),
    "hotkeys|help": ("slowlog|help",),
    "hotkeys|reset": ("slowlog|reset",),
    "hotkeys|start": ("slowlog|reset",),
    "hotkeys|stop": ("slowlog|reset",),
    "increx": ("incrby", "expire"),
    "msetex": ("set",),
    "xackdel": ("xack", "xdel"),
    "xcfgset": ("xadd",),
    "xdelex": ("xdel",),
    "xidmprecord": ("xadd",),
    "xnack": ("xclaim",),
}
"""The same for commands of Redis 8.8. That server is not recorded, so each handler declares its metadata."""
STAND_INS_OF_MODULES: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("json.del", "json.forget"), ("del",)),
    **dict.fromkeys(
        ("ft.drop", "ft.dropindex", "ft._dropifx", "ft._dropindexifx", "ft._purge"), ("del", "restore-asking")
    ),
    "ft.config": ("config|set",),
    "ft.tagvals": ("get", "sort_ro"),
}
"""The commands whose permissions those of JSON and search need under redis-7.0. The others need SET or GET.

RESTORE-ASKING and SORT_RO stand for @dangerous: they are in that category, and rules seldom name them.
"""
ONLY_REPLICATED: Final = ("bless", "trimslots")
"""The commands of Redis 8 that only a master or an AOF may use."""
BORROWED_ARITIES: Final = {b"zrank": -3, b"zrevrank": -3}
"""Commands that take more arguments than their record says, because they have an option of Redis 8.0."""


def offered_from_redis_8_8(has_all: bool) -> dict[str, tuple[str, ...]]:
    """Return those of BACKPORTED_FROM_REDIS_8_8 that a mode has. Each has HOTKEYS, which the CLI's diagnostics need."""
    return {name: each for name, each in BACKPORTED_FROM_REDIS_8_8.items() if has_all or name.startswith("hotkeys")}


@cache
def changed_records(compat_mode: str) -> tuple[CommandEntry, ...]:
    """Return the commands that Redis 7.0 lacks or describes otherwise."""
    return tuple(json.loads(_CHANGES[compat_mode]))


@cache
def own_records(compat_mode: str) -> tuple[CommandEntry, ...]:
    """Return the commands of the compatibility mode's real server."""
    by_name = {record[0].lower(): record for record in (*json.loads(_OF_REDIS_7_0), *changed_records(compat_mode))}
    return tuple(by_name[name] for name in sorted(by_name))


def borrowed_records() -> list[CommandEntry]:
    """Return the records of the commands and subcommands in BACKPORTED_FROM_REDIS_8."""
    return [record for record in flatten(changed_records(REDIS_8_0)) if record[0].lower() in BACKPORTED_FROM_REDIS_8]


def flatten(records: Iterable[CommandEntry]) -> Iterator[CommandEntry]:
    """Iterate over commands and their subcommands."""
    for record in records:
        yield record
        yield from record[9]


def with_additions(records: Iterable[CommandEntry], additions: list[CommandEntry]) -> list[CommandEntry]:
    """Add commands and subcommands, or replace those of the same name."""
    by_name = {record[0].lower(): record for record in records}
    for addition in additions:
        container, bar, _subname = addition[0].lower().partition("|")
        if not bar:
            by_name[container] = addition
        elif container in by_name:
            *fields, siblings = by_name[container]
            by_name[container] = [*fields, [*(record for record in siblings if record[0] != addition[0]), addition]]
        else:
            raise RuntimeError(f"a subcommand without its container: {addition[0]}")
    return [by_name[name] for name in sorted(by_name)]
