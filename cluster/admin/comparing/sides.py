"""The things that ``compare`` can read: a cluster or a standalone server, one node of a shard, and a backup."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeAlias, cast

from cluster.admin.address import Address
from cluster.admin.comparing.lookups import Replies, look_up, receive, send
from cluster.admin.comparing.states import ABSENT, State, States
from cluster.admin.connection import Link, call, exchange, info_fields, read_info
from cluster.admin.errors import Refused, ReplyError
from cluster.admin.loading.key_loader import GUESSED_BYTES, bounded
from cluster.admin.loading.key_names import KeyNames
from cluster.admin.loading.key_router import Command, KeyRouter, Work
from cluster.admin.loading.restore_files import RestoreFiles
from cluster.admin.loading.selection import scan
from cluster.admin.nodes.copy_checks import Survey, require_data_server, survey
from cluster.admin.nodes.databases import databases_in
from cluster.admin.nodes.node_config import read_libraries_if_any, text_of
from cluster.admin.nodes.versions import release
from cluster.base.clock import unix_ms
from cluster.slots.hashing import key_slot

Libraries: TypeAlias = dict[str, set[str | None]]
"""The versions of each library's code. None stands for a master that lacks the library."""
_READ: Final = ((b"DUMP",), (b"PEXPIRETIME",))
_READ_BEFORE_7: Final = ((b"DUMP",), (b"PTTL",))
_EXISTS: Final = ((b"EXISTS",),)
_SIZE: Final = ((b"MEMORY", b"USAGE"),)
_OFFSET: Final = b"INFO", b"replication"
_NO_DATABASE: Final = ("ERR DB index is out of range", "ERR SELECT is not allowed")


class Side(Protocol):
    """A data set in which keys can be looked up."""

    name: str
    surveys: Sequence[Survey]

    def read(self, database: int, keys: Sequence[bytes], meanwhile: Work | None = None) -> States:
        """Return the state of each key. ``meanwhile`` is called once, so that two sides are read at the same time."""

    def has_new_writes(self) -> bool:
        """Return whether a key may have been written since the last call, or else since the side was opened."""

    def sizes(self, database: int, keys: Sequence[bytes]) -> list[int]:
        """Return about the number of bytes that reading each key takes."""

    def lacking(self, database: int, keys: Sequence[bytes]) -> list[bytes]:
        """Return those of the keys that do not exist."""

    def libraries(self) -> Libraries:
        """Return the function libraries."""


class Reading(NamedTuple):
    """The states of some keys on one node, and its replication offsets just before and after it has read them."""

    states: States
    first_offset: int
    last_offset: int

    def is_at_offset_of(self, other: Reading) -> bool:
        return self.first_offset == self.last_offset == other.first_offset == other.last_offset


def read_both(one: Side, other: Side, database: int, keys: Sequence[bytes]) -> tuple[States, States]:
    """Read two sides at the same time."""
    others: States = {}
    return one.read(database, keys, lambda: others.update(other.read(database, keys))), others


class Servers:
    """The masters of a cluster, or a standalone server, as clients see them.

    With ``only_database``, that database takes the place of database 0, and there is no other.
    """

    def __init__(self, router: KeyRouter, nodes: Sequence[Address], only_database: int | None = None) -> None:
        self.name = str(router.contact)
        self.router = router
        self.surveys: Sequence[Survey] = [survey(router.link(address, may_load=True)) for address in nodes]
        for node in self.surveys:
            require_data_server(node)
        self._verbs = _READ if all(release(node.info) >= (7, 0) for node in self.surveys) else _READ_BEFORE_7
        self._write_counts = [_write_count(node.info) for node in self.surveys]
        self._only_database = only_database
        self._without_database: dict[int, set[Address]] = {0: set()}
        self._tells_sizes = True
        if only_database and len(self._without(only_database)) == len(nodes):
            raise Refused(f"[ERR] {self.name} has no database {only_database}.")
        self.key_count = sum(count for node in self.surveys for count in self._databases(node).values())

    def _databases(self, node: Survey) -> dict[int, int]:
        counts = databases_in(node.info)
        return {0: 0} | counts if self._only_database is None else {0: counts.get(self._only_database, 0)}

    def _index(self, database: int) -> int:
        return self._only_database or database

    def _without(self, index: int) -> set[Address]:
        """Return the nodes that lack a database. A node of Redis Cluster has only database 0, unlike its peers."""
        if index not in self._without_database:
            self._without_database[index] = set()
            for node in self.surveys:
                with contextlib.closing(self.router.new_link(node.address)) as link:
                    if str(exchange(link, "SELECT", index)).startswith(_NO_DATABASE):
                        self._without_database[index].add(node.address)
        return self._without_database[index]

    def names(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yield the names of all keys in batches, each with its database. A key can come twice."""
        for node in self.surveys:
            for database in self._databases(node):
                if node.address in self._without(self._index(database)):
                    continue
                for keys in filter(None, scan(self.router, node.address, self._index(database))):
                    yield database, list(dict.fromkeys(keys))

    def read(self, database: int, keys: Sequence[bytes], meanwhile: Work | None = None) -> States:
        return self._states(self._ask(database, self._verbs, keys, ABSENT, meanwhile))

    def _states(self, replies: Replies) -> States:
        found, now_ms = cast(States, replies), unix_ms()
        if self._verbs is _READ:
            return found
        return {key: (payload, left if left < 0 else now_ms + left) for key, (payload, left) in found.items()}

    def has_new_writes(self) -> bool:
        links, known = [self.router.link(node.address) for node in self.surveys], self._write_counts
        for link in links:
            link.send("INFO", "persistence")
        replies = [link.receive(self.router.timeout_s) for link in links]
        infos = [info_fields(text_of(reply)) if isinstance(reply, bytes) else {} for reply in replies]
        self._write_counts = list(map(_write_count, infos))
        return self._write_counts != known

    def only_node(self) -> Node:
        """Return the one node of a side that has no other."""
        (node,) = self.surveys
        return self if isinstance(self, Node) else Node(self.router, node.address, self._only_database)

    def sizes(self, database: int, keys: Sequence[bytes]) -> list[int]:
        if self._tells_sizes:
            try:
                found = self._ask(database, _SIZE, keys, (0,))
                return [found[key][0] or 0 for key in keys]
            except ReplyError:
                self._tells_sizes = False
        return [GUESSED_BYTES] * len(keys)

    def lacking(self, database: int, keys: Sequence[bytes]) -> list[bytes]:
        return [key for key, (count,) in self._ask(database, _EXISTS, keys, (0,)).items() if not count]

    def _ask(
        self,
        database: int,
        verbs: Sequence[Command],
        keys: Sequence[bytes],
        if_absent: tuple[object, ...],
        meanwhile: Work | None = None,
    ) -> Replies:
        asked = keys
        if without := self._without(index := self._index(database)):
            owners, has_some = self.router.owners, len(without) < len(self.surveys)
            asked = [key for key in keys if has_some and owners[key_slot(key)] not in without]
        found = self._look_up(index, verbs, asked, meanwhile) if asked else {}
        if not asked and meanwhile is not None:
            meanwhile()
        return found if len(found) == len(keys) else dict.fromkeys(keys, if_absent) | found

    def _look_up(self, index: int, verbs: Sequence[Command], keys: Sequence[bytes], meanwhile: Work | None) -> Replies:
        return look_up(self.router, index, verbs, keys, meanwhile)

    def libraries(self) -> Libraries:
        read = self.router.context.read_with_retries
        tables = [read(read_libraries_if_any, self.router.link(node.address)) for node in self.surveys]
        return {name: {table.get(name) for table in tables} for name in set().union(*tables)}


class Node(Servers):
    """One master or replica. A key for which it redirects counts as absent."""

    def __init__(self, router: KeyRouter, address: Address, only_database: int | None) -> None:
        super().__init__(router, [address], only_database)
        self.name, self._address = str(address), address
        self.is_master = self.surveys[0].info["role"] == "master"
        if router.is_cluster and not self.is_master:
            call(router.link(address), "READONLY")

    def offset(self) -> int:
        return _offset(read_info(self.router.link(self._address), "replication"))

    def read_with_offsets(self, database: int, keys: Sequence[bytes]) -> Reading:
        if self._without(index := self._index(database)):
            return Reading(dict.fromkeys(keys, ABSENT), offset := self.offset(), offset)
        send(link := self.router.link(self._address, index), self._verbs, keys, _OFFSET)
        first, found, last = self._next_offset(link), self._receive(link, self._verbs, keys), self._next_offset(link)
        return Reading(
            self._states(found if len(found) == len(keys) else dict.fromkeys(keys, ABSENT) | found), first, last
        )

    def _next_offset(self, link: Link) -> int:
        if not isinstance(reply := link.receive(self.router.timeout_s), bytes):
            raise ReplyError(self._address, str(reply))
        return _offset(info_fields(text_of(reply)))

    def _look_up(self, index: int, verbs: Sequence[Command], keys: Sequence[bytes], meanwhile: Work | None) -> Replies:
        send(link := self.router.link(self._address, index), verbs, keys)
        if meanwhile is not None:
            meanwhile()
        return self._receive(link, verbs, keys)

    def _receive(self, link: Link, verbs: Sequence[Command], keys: Sequence[bytes]) -> Replies:
        found, errors = receive(link, len(verbs), keys, self.router.timeout_s)
        for text in map(str, errors):
            if not text.startswith(("MOVED ", "ASK ")):
                raise ReplyError(self._address, text)
        return found


def _offset(info: Mapping[str, str]) -> int:
    return int(info.get("slave_repl_offset") or info.get("master_repl_offset", "0"))


def _write_count(info: Mapping[str, str]) -> object:
    """Return a value that changes with each write. Without a count in ``info``, the value equals no other."""
    return info.get("rdb_changes_since_last_save", object()), info.get("rdb_last_save_time")


class Backup:
    """The keys that ``restore`` would load from some files. It reads only the keys that it was told to ``keep``."""

    surveys: Sequence[Survey] = ()

    def __init__(self, name: str, files: RestoreFiles, only_database: int | None) -> None:
        self.name = name
        self._files = files
        self._only_database = only_database
        self._names = KeyNames()
        self._kept = sqlite3.connect("")  # A temporary file, of which little is in memory.
        self._kept.execute("CREATE TABLE kept (db, key, payload, expire_ms, PRIMARY KEY (db, key))")
        files.open()
        files.verify(lambda _done: None)
        self.key_count = files.manifest.key_count if files.manifest else 0  # Only for the progress bar.

    def close(self) -> None:
        self._kept.close()

    def states(self) -> Iterator[tuple[int, States]]:
        """Yield all keys in batches, each with its database. ``lacking`` knows the keys that were yielded."""
        for portion in filter(None, self._files.checked_entries()):
            entries = [entry for _, entry in portion]
            if self._only_database in (None, entries[0].database):
                database = entries[0].database if self._only_database is None else 0
                footer = entries[0].version.to_bytes(10, "little")  # Its checksum is zero.
                for batch in bounded(entries, [entry.size for entry in entries]):
                    states: States = {
                        key: (body + footer, -1 if expire_ms is None else expire_ms)
                        for _, key, body, _, expire_ms, _, _ in batch
                    }
                    self._names.add(database, states)
                    yield database, states

    def keep(self, database: int, states: Iterable[tuple[bytes, State]]) -> None:
        try:
            rows = ((database, key, *state) for key, state in states)
            self._kept.executemany("INSERT OR REPLACE INTO kept VALUES (?, ?, ?, ?)", rows)
        except sqlite3.Error as error:
            raise Refused(f"[ERR] Cannot write a temporary file: {error}") from None

    def read(self, database: int, keys: Sequence[bytes], meanwhile: Work | None = None) -> States:
        if meanwhile is not None:
            meanwhile()
        return {key: self._row("payload, expire_ms", database, key) or ABSENT for key in keys}

    def has_new_writes(self) -> bool:
        return False

    def sizes(self, database: int, keys: Sequence[bytes]) -> list[int]:
        return [sum(self._row("length(payload)", database, key) or ()) for key in keys]

    def _row(self, columns: str, database: int, key: bytes) -> Any:
        return self._kept.execute(f"SELECT {columns} FROM kept WHERE db = ? AND key = ?", (database, key)).fetchone()

    def lacking(self, database: int, keys: Sequence[bytes]) -> list[bytes]:
        return self._names.lacking(database, keys)

    def libraries(self) -> Libraries:
        return {text_of(name): {text_of(code)} for name, code in self._files.libraries.items()}
