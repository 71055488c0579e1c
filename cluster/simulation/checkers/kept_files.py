"""Finds a client's entry in the files on the servers' disks."""

from __future__ import annotations

import contextlib
import functools
import re
from typing import Any

from cluster.base.errors import RdbError
from cluster.simulation.clients.items import Item, text_of
from cluster.simulation.machines.node import DIR, Node
from cluster.store.persistence.rdb_reader import RdbParser, RdbSink


def has_in_file(nodes: list[Node], item: Item, entry: bytes) -> bool:
    """Return whether a recovery file has the entry, or any file of a directory whose servers are all down.

    The data files of a running server do not count, because its next save replaces them.
    """
    for node in nodes:
        for path, content in node.disk.files(DIR).items():
            is_kept = not any(user.is_ready for user in node.disk_users) or path.startswith(f"{DIR}/lost-writes-")
            if is_kept and not path.endswith(".part") and _has(content, item.keys[0], entry):
                return True
    return False


def _has(content: bytes, key: bytes, entry: bytes) -> bool:
    if content.startswith((b"REDIS", b"VALKEY")):
        return entry in texts_in(content).get(key, b"")
    # The value follows the key: in an AOF on a line of its own, and in a lost-writes file on the same line.
    return re.search(re.escape(key) + rb'(\r\n\$\d+\r\n|"? ).*' + re.escape(entry), content) is not None


class _Texts(RdbSink):
    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}

    def key(self, database: int, key: bytes, value: Any, *_details: int | None) -> None:
        if (text := text_of(value)) is not None:
            self.values[key] = text


@functools.lru_cache(16)
def texts_in(snapshot: bytes) -> dict[bytes, bytes]:
    sink = _Texts()
    parser = RdbParser(sink)
    parser.feed(snapshot)
    parser.feed_end()
    with contextlib.suppress(RdbError):
        parser.parse()
    return sink.values if parser.done else {}
