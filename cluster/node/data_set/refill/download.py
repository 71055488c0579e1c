"""Loads a replica's snapshot as it arrives, and then puts it in the place of the master's own files.

The old files are kept by hard links first, and one rename replaces them, so a crash leaves the old data or the new. A
node without persistence writes nothing, and one with only save points does without the file if its disk fails.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

import trio

from cluster.base.errors import RdbError
from cluster.base.machine import MACHINE
from cluster.node.data_set.load import Load
from cluster.node.peer_commands import PeerConnection
from cluster.node.replication.snapshot_receiver import TemporaryFile
from cluster.store.recovery.start_plan import keep_if_replaced
from cluster.store.replication.data_files import DataFiles
from cluster.store.replication.refill import ABSENT_MS

if TYPE_CHECKING:
    from cluster.node.server import Server

STATUS: Final = (b"REPLCONF", b"REFILL", b"STATUS")
_BEGIN: Final = (b"REPLCONF", b"REFILL", b"BEGIN")
_READ: Final = (b"REPLCONF", b"BACKUP", b"READ")
READS_AHEAD: Final = 32
"""These are always under way, so that the replica saves while this node loads."""


class SilentSourceError(TimeoutError):
    """The replica has sent nothing for as long as a master waits."""


async def download(
    server: Server, link: PeerConnection, files: DataFiles, source: str, is_source: Callable[[bytes], bool]
) -> str:
    """Return the path under which the old files are kept, if any. After OSError or RdbError, nothing has changed.

    ``is_source`` judges the replica's status once more, on the connection that brings the data. The replica may have
    restarted from an old snapshot since it was chosen, which would replace newer data of this master.
    """
    loader = server.loader
    loader.begin_loading(0)
    load = Load(server, loader.sink(server.keyspace), loader.policy())
    parser = load.parser
    copy = _Copy(server)
    try:
        if not is_source(await _next_reply(server, link, STATUS, _BEGIN, *[_READ] * (READS_AHEAD - 1))):
            raise ConnectionAbortedError("it no longer offers newer data")
        await _next_reply(server, link, _READ)  # This reply is that of BEGIN.
        while not parser.done:
            if data := await _next_reply(server, link, _READ):
                copy.write(data)
            await load.feed(data)
        if failure := loader.index_failure(parser):
            raise RdbError(failure)
        await copy.sync()
        file = keep_if_replaced(files, is_ordinary_master=True, is_refill=True)
        kept = "" if file is None else server.data.erase_guard.keep_files(file, is_aof=files.is_aof)
        copy.install()
    except BaseException:
        copy.discard()
        server.data.drop()
        raise
    server.data.own_files.note_refill()
    loader.take_metadata(parser)
    text = (
        f"Refilled with {parser.counts.keys_loaded} keys from replica {source}, which had more data than this master."
    )
    if kept:
        text += f" Its own data is kept in {kept}."
    if kept or files.is_empty:
        command = server.data.erase_guard.files.restore_command(kept, is_empty=files.is_empty)
        text += f" To go back to what it had: {command}"
    server.log.warning(text)
    return kept


async def _next_reply(server: Server, link: PeerConnection, *requests: tuple[bytes, ...]) -> bytes:
    with trio.move_on_after(ABSENT_MS / 1000):
        (reply,) = await link.ask(*requests, ahead=len(requests) - 1)
        if not isinstance(reply, bytes):
            raise ConnectionAbortedError(str(reply))
        return reply
    raise SilentSourceError("it does not answer")


class _Copy:
    """The snapshot on the disk. Only a node with an append-only file cannot do without it."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._file: TemporaryFile | None = None
        if server.settings.appendonly or server.settings.save:
            with self._attempt():
                self._file = TemporaryFile(server.settings.dir, server.data.erase_guard.make_room)

    @contextlib.contextmanager
    def _attempt(self) -> Iterator[None]:
        try:
            yield
        except OSError:
            self.discard()
            if self._server.settings.appendonly:
                raise

    def write(self, data: bytes) -> None:
        if self._file is not None:
            with self._attempt():
                self._file.write(data)

    async def sync(self) -> None:
        if self._file is not None:
            with self._attempt():
                await self._file.sync()

    def install(self) -> None:
        """Make the file the snapshot, or the base of the append-only file. Raises OSError."""
        server, settings, directory = self._server, self._server.settings, self._server.aof.directory
        if self._file is not None and settings.appendonly:
            # Without a new incr file, the start after a crash would reuse the name of one that it then deletes.
            manifest = directory.manifest.with_base(settings.appendfilename, as_rdb=True).with_incr(
                settings.appendfilename
            )
            assert manifest.base is not None
            directory.create()
            MACHINE.files.open_file(directory.path(manifest.incrs[-1].name), "wb").close()
            self._file.rename_to(os.path.join(directory.name, manifest.base.name))
            if not directory.save(manifest.with_incrs_rewritten(keep_last=True)):
                raise OSError(errno.EIO, "the manifest cannot be written")
            server.aof.loaded(self._file.size_bytes, self._file.size_bytes)
        elif self._file is not None:
            with self._attempt():
                self._file.rename_to(settings.dbfilename)
        if self._file is None:
            server.keyspace.count_changes(1)  # For the save points.

    def discard(self) -> None:
        if self._file is not None:
            self._file.discard()
            self._file = None
