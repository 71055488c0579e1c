"""Copies of command tables for the servers in a test's process. Tests make thousands, and a copy is much cheaper.

They also share the contents of the ACL catalog. Nodes with a process of their own build both as usual.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final

from cluster.store.acl.catalog import Catalog
from cluster.store.sessions import registry
from cluster.store.sessions.registry import Command, CommandTable

_FIELDS: Final[tuple[str, ...]] = vars(Command)["__slots__"]


def _compile_filler() -> Callable[[Command, tuple[Any, ...]], None]:
    """Return a function that assigns all fields of a row in one statement. A loop over setattr is too slow."""
    names: dict[str, Any] = {}
    exec(f"def fill(row, values): {', '.join(f'row.{field}' for field in _FIELDS)} = values", names)
    fill: Callable[[Command, tuple[Any, ...]], None] = names["fill"]
    return fill


_fill: Final = _compile_filler()


class _Original:
    """A table that no server uses."""

    def __init__(self, compat_mode: str, is_strict: bool) -> None:
        self._table = registry.load_command_table(compat_mode, is_strict=is_strict)
        self.declarations = dict(registry._declarations)
        rows = [*self._table.all_rows(), *self._table.of_other_compat_modes.values()]
        self._values = {row: attrgetter(*_FIELDS)(row) for row in rows}

    def copy(self) -> CommandTable:
        """Return an equal table that shares nothing which a server changes."""
        copy_of = {row: Command.__new__(Command) for row in self._values}
        for row, values in zip(copy_of.values(), self._values.values(), strict=True):
            _fill(row, values)
            row.latencies = []
            if row.subcommands is not None:
                row.subcommands = {name: copy_of[each] for name, each in row.subcommands.items()}
        table = CommandTable([copy_of[row] for row in self._table.by_name.values()])
        table.of_other_compat_modes = {name: copy_of[row] for name, row in self._table.of_other_compat_modes.items()}
        return table


_originals: dict[tuple[str, bool], _Original] = {}


def copied_table(compat_mode: str, *, is_strict: bool = False) -> CommandTable:
    """Return what `load_command_table` returns, also after a test has declared a command."""
    original = _originals.get((compat_mode, is_strict))
    if original is None or original.declarations != registry._declarations:
        original = _originals[compat_mode, is_strict] = _Original(compat_mode, is_strict)
    return original.copy()


build_catalog: Final = Catalog._build
_catalogs: dict[tuple[object, str], tuple[object, Catalog]] = {}


def share_catalog(catalog: Catalog) -> None:
    """Do what `Catalog._build` does, with the immutable rows of an earlier catalog."""
    if catalog._commands:
        return
    key = catalog._read_records, catalog.compat_mode.name
    if key not in _catalogs or _catalogs[key][0] != registry._declarations:
        original = Catalog(catalog._read_records, catalog.compat_mode)
        build_catalog(original)
        _catalogs[key] = dict(registry._declarations), original
    original = _catalogs[key][1]
    catalog._categories, catalog._by_name = dict(original._categories), dict(original._by_name)
    catalog._module_names = {name: list(names) for name, names in original._module_names.items()}
    catalog._commands = original._commands
