"""Finds the entries of a snapshot whose code a thread is still importing (cluster/base/late_imports.py)."""

from __future__ import annotations

from typing import Final

from cluster.base.late_imports import JSON, LATE_IMPORTS, features_of_indexes
from cluster.store.persistence.added_types import DOCUMENT
from cluster.store.persistence.rdb_cursor import Cursor
from cluster.store.persistence.rdb_format import RdbType

INDEXES_FIELD: Final = b"hashslot-indexes"
"""The commands that create search indexes and aliases: a line for each, with percent-encoded words."""


class ImportPending(Exception):
    """The entry must be read again later."""


def check_key(code: int, cursor: Cursor) -> None:
    """Raise ImportPending if the key at the cursor must wait. Raises ShortRead."""
    if code == RdbType.MODULE_2 and LATE_IMPORTS.is_missing(JSON):
        start = cursor.position
        cursor.string()
        module_id, cursor.position = cursor.length(), start
        if module_id in DOCUMENT.loaders and LATE_IMPORTS.is_pending(JSON):
            raise ImportPending


def check_aux(name: bytes, text: bytes) -> None:
    """Raise ImportPending if an aux field must wait."""
    if name == INDEXES_FIELD and text and LATE_IMPORTS.is_pending(*features_of_indexes(text)):
        raise ImportPending
