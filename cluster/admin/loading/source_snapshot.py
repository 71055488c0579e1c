"""The snapshot of a large source of ``import``, which costs both sides less than SCAN and DUMP.

The source must send it without writing to its disk. It is stored in a temporary file, so that the source's child
process does not wait for the target, and is checked before its first key is used. After any failure up to then, the
caller can still scan the source.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from operator import mul
from typing import BinaryIO, Final

from cluster.admin.address import Address
from cluster.admin.backups.sources import SyncSource
from cluster.admin.connection import Connection, Link, call, call_text, info_fields
from cluster.admin.errors import NodeError
from cluster.admin.loading.held_files import SHARE_OF_FREE_SPACE
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.payloads import Entry, EntryParser, has_expired
from cluster.admin.nodes.databases import key_counts
from cluster.admin.nodes.node_config import is_watched_by_sentinels, read_number, read_setting
from cluster.admin.nodes.versions import hashslot_release
from cluster.base.clock import unix_ms
from cluster.base.errors import RdbError
from cluster.base.machine import MACHINE
from cluster.slots.hashing import key_slot

KEYS_PER_S: Final = 50_000
"""A source is scanned if, at this speed, that takes less than a second more than it would delay its snapshot."""


def read_snapshot(
    source: KeyRouter, address: Address, databases: list[int], routes: bytes, stack: contextlib.ExitStack
) -> Iterator[list[Entry]] | None:
    """Return a master's keys in portions of one database, or None if it must be scanned. ``stack`` gets the file."""
    link = source.link(address)
    text = call_text(link, "INFO")
    info, keys = info_fields(text), sum(count for index, count in key_counts(text).items() if index in databases)
    try:
        if keys < KEYS_PER_S or not _suits(link, info, keys):
            return None
        file = stack.enter_context(MACHINE.files.temporary_file(MACHINE.files.temporary_directory()))
        with contextlib.closing(source.new_link(address)) as replica_link:
            assert isinstance(link, Connection) and isinstance(replica_link, Connection)
            call(replica_link, "REPLCONF", "capa", "eof")
            sync = SyncSource(link, info, replica_link)
            sync.prepare(source.context)
            sync.start()
            sync.confirm_start()
            file.writelines(sync.chunks())
        is_own = [owner == address for owner in source.owners]  # A slot migration can leave other keys behind.
        now_ms = int(info.get("server_time_usec", 0)) // 1000 or unix_ms()  # Redis before 6.2 tells no time.
        sum(map(len, _portions(file, is_own, routes, now_ms)))  # This checks the whole file.
    except (NodeError, OSError, RdbError) as error:
        source.context.console.verbose(f"Scanning {address}, because its snapshot cannot be used: {error}")
        return None
    return (part for part in _portions(file, is_own, routes, now_ms) if part and part[0].database in databases)


def _suits(link: Link, info: Mapping[str, str], keys: int) -> bool:
    free_bytes = MACHINE.files.free_bytes(MACHINE.files.temporary_directory())
    return (
        not any(name.endswith("_in_progress") and value == "1" for name, value in info.items())
        and int(info.get("used_memory", 0)) * SHARE_OF_FREE_SPACE < free_bytes
        and read_setting(link, "repl-diskless-sync") == "yes"
        and keys >= KEYS_PER_S * (1 + read_number(link, "repl-diskless-sync-delay"))
        and not _sentinels_would_list_us(link, info)
    )


def _sentinels_would_list_us(link: Link, info: Mapping[str, str]) -> bool:
    """Return whether the transfer would leave a dead replica in the files of the source's Sentinels."""
    hides_readers = hashslot_release(info) >= (0, 10)
    return not hides_readers and info.get("cluster_enabled") != "1" and is_watched_by_sentinels(link)


def _portions(file: BinaryIO, is_own: list[bool], routes: bytes, now_ms: int) -> Iterator[list[Entry]]:
    parser = EntryParser(file.seek(0, os.SEEK_END), routes=bytes(map(mul, routes, is_own)), now_ms=now_ms)
    file.seek(0)
    for portion in parser.portions(file):
        yield [entry for entry in portion if is_own[key_slot(entry.key)] and not has_expired(entry, now_ms)]
