"""Compares the first keys of a snapshot file with the data in memory, to tell whether the file is worth keeping."""

from __future__ import annotations

import enum
from typing import Any, Final

from cluster.base import clock
from cluster.base.errors import RdbError
from cluster.base.machine import MACHINE
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.values import mix_value
from cluster.store.persistence.rdb_reader import LoadPolicy, RdbParser, RdbSink, load_slices

SAMPLE_KEYS: Final = 10_000
SAMPLE_BYTES: Final = 8 << 20
"""A start compares at most this much of a snapshot with the loaded data."""


class Match(enum.Enum):
    """The outcome of comparing a snapshot with the loaded data."""

    NO = enum.auto()
    SAMPLE = enum.auto()
    """The first keys are equal, and so are the sizes of their databases."""
    ALL = enum.auto()


class _Comparison(RdbSink):
    """A receiver that looks for the keys of a snapshot in the loaded data."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._databases = keyspace.databases
        self.has_equal_values = self.has_equal_sizes = True

    def key(self, database: int, key: bytes, value: Any, *_times: int | None) -> None:
        loaded = self._databases[database].peek(key)
        self.has_equal_values &= loaded is not None and _digest(loaded) == _digest(value)

    def resize(self, database: int, keys: int, expires: int) -> None:
        self.has_equal_sizes &= keys == len(self._databases[database])


def _digest(value: Any) -> bytes:
    return mix_value(EMPTY_DIGEST, value, expires=False)


def compare(path: str, keyspace: Keyspace) -> Match:
    """Compare the beginning of a snapshot with the loaded data. A file that cannot be read does not match."""
    return _feed(_Comparison(keyspace), path, keyspace)


def has_same_data(path: str, keyspace: Keyspace) -> bool:
    """Return whether the data is that of a snapshot, as far as a sample shows. For an AOF, return False."""
    sink = _Comparison(keyspace)
    return _feed(sink, path, keyspace) is not Match.NO and sink.has_equal_values and sink.has_equal_sizes


def _feed(sink: _Comparison, path: str, keyspace: Keyspace) -> Match:
    try:
        with MACHINE.files.open_file(path, "rb", buffering=0) as file:
            size = MACHINE.files.fstat(file.fileno()).st_size
            parser = RdbParser(sink, LoadPolicy(False, clock.unix_ms(), len(keyspace.databases), size))
            for _offset in load_slices(parser, file, SAMPLE_KEYS // 10):
                if not sink.has_equal_values:
                    return Match.NO
                if parser.counts.keys_loaded > SAMPLE_KEYS or file.tell() > SAMPLE_BYTES:
                    return Match.SAMPLE if sink.has_equal_sizes else Match.NO
    except (OSError, RdbError):
        return Match.NO
    return Match.ALL
