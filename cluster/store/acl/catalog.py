"""The commands and categories that rules can name.

Each command and subcommand has one bit, so a set of commands is an integer. Rules name Redis's commands by
their original names. It does not matter whether this server implements a command or renames it with rename-command.

The table is read on first use. A server without restricted users never reads it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce
from operator import or_
from typing import Any, Final

import attrs

from cluster.base.compat.table import CompatMode

CATEGORIES: Final = (
    *("keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo"),
    *("stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting"),
)
"""All categories, in the order in which Redis lists and tries them."""
MODULE_CATEGORIES: Final = ("json", "search")

FUTURE: Final = 1 << 1023
"""The bit that stands for commands of future Redis versions: only +@all sets it."""
ALL_COMMANDS: Final = (1 << 1024) - 1
NO_COMMANDS: Final = 0


@attrs.frozen
class CatalogCommand:
    """One command or subcommand."""

    name: bytes
    """Lower-case name; ``container|subcommand`` for a subcommand."""
    bit: int
    reach: int
    """The bit of the command and those of its subcommands: a rule for the command sets or clears all of them."""
    subcommands: tuple[CatalogCommand, ...]
    is_subcommand: bool
    needs_no_permission: bool
    """True for commands that every user may run (NO_AUTH in Redis): AUTH, HELLO, QUIT and RESET."""


@attrs.frozen
class Category:
    """One category: ``members`` are its commands; ``reach`` adds the subcommands of its container commands."""

    name: bytes
    members: int
    reach: int
    names: tuple[bytes, ...]


class Catalog:
    """All commands by name and by category."""

    def __init__(self, read_records: Callable[[str], list[Any]], compat_mode: CompatMode) -> None:
        """Create the catalog; ``read_records`` returns the recorded command table (cluster.store.sessions.registry)."""
        self._read_records = read_records
        self.compat_mode = compat_mode
        self.warn: Callable[[str], None] = lambda text: None
        """Function that logs a warning about a rule that is allowed but deprecated."""
        self._commands: tuple[CatalogCommand, ...] = ()
        self._categories: dict[bytes, Category] = {}
        self._by_name: dict[bytes, CatalogCommand] = {}
        self._module_names: dict[bytes, list[bytes]] = {}

    @property
    def commands(self) -> tuple[CatalogCommand, ...]:
        """The top-level commands."""
        self._build()
        return self._commands

    @property
    def categories(self) -> dict[bytes, Category]:
        """Categories by lower-case name, in the order of CATEGORIES."""
        self._build()
        return self._categories

    @property
    def by_name(self) -> dict[bytes, CatalogCommand]:
        """Commands and subcommands by full lower-case name."""
        self._build()
        return self._by_name

    def module_commands(self, name: bytes) -> list[bytes]:
        """Return the commands of JSON and search that a command name or ``@category`` covers, if they have no bits.

        They have none under redis-7.0, because generated ACL rules would then list them, and Redis 7.0 could not load
        those rules.
        """
        self._build()
        return self._module_names.get(name.lower(), [])

    def find(self, name: bytes) -> CatalogCommand | None:
        """Return the command or ``container|subcommand`` of this name, in any case, or None."""
        return self.by_name.get(name.lower())

    def _build(self) -> None:
        """Fill the tables at their first use. Most nodes never need them."""
        if self._commands:
            return
        commands: list[CatalogCommand] = []
        found: dict[str, list[CatalogCommand]] = {name: [] for name in CATEGORIES}
        next_bit = 1

        def build(record: list[Any], subcommands: tuple[CatalogCommand, ...], is_subcommand: bool) -> CatalogCommand:
            nonlocal next_bit
            row = CatalogCommand(
                name=record[0].lower().encode(),
                bit=next_bit,
                reach=next_bit | sum(each.bit for each in subcommands),
                subcommands=subcommands,
                is_subcommand=is_subcommand,
                needs_no_permission="no_auth" in record[2],
            )
            next_bit <<= 1
            for category in record[6]:
                found.setdefault(category.removeprefix("@"), []).append(row)
            return row

        for record in self._read_records(self.compat_mode.name):
            if not self.compat_mode.acl_repeats_rules and "module" in record[2]:
                for name in (record[0], *record[6]):
                    self._module_names.setdefault(name.encode(), []).append(record[0].encode())
                continue
            subcommands = tuple(build(each, (), True) for each in record[9])
            commands.append(build(record, subcommands, False))
        self._categories = {
            name.encode(): Category(
                name=name.encode(),
                members=sum(row.bit for row in rows),
                reach=reduce(or_, [row.reach for row in rows], NO_COMMANDS),
                names=tuple(row.name for row in rows),
            )
            for name, rows in found.items()
        }
        self._by_name = {row.name: row for command in commands for row in (command, *command.subcommands)}
        self._commands = tuple(commands)
