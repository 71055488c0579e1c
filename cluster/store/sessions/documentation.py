"""The replies of the real servers to COMMAND DOCS, as tools/record_command_table.py recorded them.

The texts are those of Redis 7.0 and of Valkey, under their BSD licences. Of Redis 8.0 only the syntax is recorded.
"""

from __future__ import annotations

import json
from functools import cache
from pathlib import Path
from typing import Any, Final

from cluster.base.compat.table import COMPAT_MODES, REDIS_7_0, REDIS_8_0, VALKEY_9_1

Docs = dict[str, dict[str, Any]]

_files: Final[dict[str, list[bytes]]] = {compat_mode: [] for compat_mode in COMPAT_MODES}
_TEXTS_FROM: Final = {"summary": VALKEY_9_1, "complexity": VALKEY_9_1, "replaced_by": REDIS_7_0, "history": REDIS_7_0}
"""The compatibility mode that provides a text which was not recorded."""


def recorded_file(directory: Path, stem: str, compat_mode: str) -> bytes:
    """Read the file that was recorded from the server of a compatibility mode."""
    return (directory / (f"{stem}.json" if compat_mode == REDIS_7_0 else f"{stem}.{compat_mode}.json")).read_bytes()


def add_directory(directory: Path) -> None:
    """Read the documentation in a directory. It is parsed on first use, because most clients never ask for it."""
    for compat_mode, texts in _files.items():
        texts.append(recorded_file(directory, "command_docs", compat_mode))
    docs_of.cache_clear()


def _recorded(compat_mode: str) -> Docs:
    docs = {name.lower(): doc for text in _files[compat_mode] for name, doc in json.loads(text)}
    return docs | {name: subdoc for doc in docs.values() for name, subdoc in doc.pop("subcommands", {}).items()}


@cache
def docs_of(compat_mode: str) -> Docs:
    """Return the documentation of commands and subcommands by their full names."""
    recorded = {each: _recorded(each) for each in COMPAT_MODES}
    docs = (
        recorded[REDIS_8_0] | recorded[compat_mode]
        if COMPAT_MODES[compat_mode].borrows_commands
        else recorded[compat_mode]
    )
    docs = {name: doc for name, doc in recorded[VALKEY_9_1].items() if name.startswith(("cluster|", "msetex"))} | docs
    for name, doc in docs.items():
        for field in [field for field, value in doc.items() if value is None]:
            doc[field] = recorded[_TEXTS_FROM[field]].get(name, {}).get(field)
            if doc[field] is None:
                del doc[field]
    return docs


add_directory(Path(__file__).parent)
