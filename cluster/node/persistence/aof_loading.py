"""The loader of the append only file: it runs the commands of the manifest's files in order.

:func:`load_slices` is a generator, so that its caller can serve clients between slices (they get LOADING). It returns a
:class:`LoadResult`; details are in the log.

Commands run as they were logged: without checks and without effects; expired keys stay. If the last file ends inside a
command or a transaction, and aof-load-truncated is on, that part is cut off. So are zero bytes at its end, which a
power cut leaves if the file's length has reached the disk before its data. Any other damage ends the load, with the
offset in the log.

Source: loadAppendOnlyFiles, loadSingleAppendOnlyFile in aof.c; log texts are Redis's.
"""

from __future__ import annotations

import enum
from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, BinaryIO

import attrs

from cluster.base import clock
from cluster.base.errors import RdbError
from cluster.base.files.atomic_files import reason_with_owner
from cluster.base.machine import MACHINE
from cluster.node.persistence.aof_commands import LoggedCommands, Refused
from cluster.store.persistence import rdb_reader
from cluster.store.persistence.aof_manifest import AofFile, FileKind
from cluster.store.persistence.aof_reader import AofReader, BadFormat, EndOfFile, end_of_data
from cluster.store.persistence.rdb_format import MAGIC, VALKEY_MAGIC
from cluster.store.persistence.rdb_reader import RdbParser
from cluster.store.persistence.snapshot import SAVED_POSITION_FIELD

if TYPE_CHECKING:
    from cluster.node.persistence.snapshot_loader import Loading
    from cluster.node.server import Server

SLICE_S = 0.004
COMMANDS_AT_ONCE = 64
"""The number of commands after which the loader checks the clock."""


class LoadResult(enum.Enum):
    """The outcome of a load, or of loading one file."""

    OK = "ok"
    TRUNCATED = "it was truncated"
    NOT_EXIST = "there is none"
    EMPTY = "empty"
    FAILED = "failed"


def load_slices(server: Server) -> Generator[int, None, LoadResult]:
    """Load all files; yield after each slice how many commands and keys it had. Raises ConfigError."""
    directory = server.aof.directory
    directory.upgrade()
    files = directory.manifest.files
    if not files:
        return LoadResult.NOT_EXIST
    try:
        sizes = [directory.exact_size(file.name) for file in files]
    except OSError:
        return LoadResult.FAILED  # The files of the manifest must exist.
    if not sum(sizes):
        return LoadResult.EMPTY
    loader = AofLoader(server, server.loader.begin_loading(sum(sizes)))
    result = yield from loader.slices(files)
    server.keyspace.effects.clear()
    if result is not LoadResult.FAILED:
        # After a failure the process ends. Until then, LOADING hides the incomplete data set from clients.
        server.loader.end_loading()
        server.aof.loaded(sum(sizes), sizes[0] if files[0].kind is FileKind.BASE else 0)
    return result


class AofLoader:
    """The loader of one AOF, which may have several files."""

    def __init__(self, server: Server, progress: Loading) -> None:
        self._server = server
        self._progress = progress
        self._directory = server.aof.directory
        self._logged = LoggedCommands(server)
        self.commands = 0

    # All files --------------------------------------------------------------------------------------------------

    def slices(self, files: list[AofFile]) -> Generator[int, None, LoadResult]:
        """Load the files; yield after each slice how many commands and keys it had."""
        server = self._server
        began = clock.monotonic_s()
        loaded_before = 0
        for index, file in enumerate(files):
            is_last = index == len(files) - 1
            started = clock.monotonic_s()
            if file.kind is not FileKind.BASE:  # A base is named in the manifest only after a successful fsync.
                yield from self._directory.write_again(file.name)
            result = yield from self._file(file.name, is_last=is_last)
            if result is LoadResult.TRUNCATED and not is_last:
                server.log.warning("Fatal error: the truncated file is not the last file")
                return LoadResult.FAILED
            if result is LoadResult.FAILED:
                return result
            if result is not LoadResult.EMPTY:
                kind = "base" if file.kind is FileKind.BASE else "incr"
                elapsed = clock.monotonic_s() - started
                server.log.notice(f"DB loaded from {kind} file {file.name}: {elapsed:.3f} seconds")
            loaded_before += self._directory.size(file.name)
            self._progress.loaded_bytes = loaded_before
        server.shard.aof_loaded(ends_with_saved_position=self._logged.ends_with_saved_position)
        elapsed = max(clock.monotonic_s() - began, 1e-6)
        megabytes = loaded_before / (1024 * 1024)
        server.log.notice(
            f"AOF loading speed: {self.commands} commands and keys, {megabytes:.2f} MB in {elapsed:.3f} seconds, "
            f"{self.commands / elapsed:.0f} per second, {megabytes / elapsed:.2f} MB per second"
        )
        # If the last file is empty, another one has content: load_slices has checked that.
        return LoadResult.OK if result is LoadResult.EMPTY else result

    # One file ---------------------------------------------------------------------------------------------------

    def _file(self, name: str, *, is_last: bool) -> Generator[int, None, LoadResult]:
        log = self._server.log
        path = self._directory.path(name)
        self._logged.begin_file(name)
        try:
            with MACHINE.files.open_file(path, "rb", buffering=0) as file:
                size = MACHINE.files.fstat(file.fileno()).st_size
                if not size:
                    return LoadResult.EMPTY
                yield from self._content(file, size, end_of_data(file, size) if is_last else size, name)
            return self._end_early(name, path) if self._logged.is_inside_transaction() else LoadResult.OK
        except FileNotFoundError as failure:
            log.warning(f"The append log file {name} doesn't exist: {failure.strerror}")
        except EndOfFile:
            return self._end_early(name, path)
        except BadFormat as problem:
            log.warning(f"The append only file {name} is damaged: {problem}")
            log.warning(
                f"Bad file format reading the append only file {name}: make a backup of your AOF file, then use "
                "./redis-check-aof --fix <filename.manifest>"
            )
        except RdbError as problem:
            log.warning(str(problem))
            what = "RDB preamble of the AOF" if name == self._server.settings.appendfilename else "RDB base"
            log.warning(f"Error reading the {what} file {name}, AOF loading aborted")
        except Refused as problem:
            log.warning(self._logged.describe_position())
            log.warning(str(problem))
        except OSError as failure:
            log.warning(f"Unrecoverable error reading the append only file {name}: {reason_with_owner(failure, path)}")
        return LoadResult.FAILED

    def _content(self, file: BinaryIO, size: int, end: int, name: str) -> Iterator[int]:
        head = file.read(len(VALKEY_MAGIC))
        offset = 0
        base = self._progress.loaded_bytes
        if head.startswith((MAGIC, VALKEY_MAGIC)):
            file.seek(0)
            parser = self._parser(size, name)
            keys = 0
            for offset in rdb_reader.load_slices(parser, file, self._server.loader.slice_keys()):
                self._progress.loaded_bytes = base + offset
                self.commands += parser.counts.keys_loaded - keys
                yield parser.counts.keys_loaded - keys
                keys = parser.counts.keys_loaded
            self._server.ledger_records.snapshot_loaded(parser)
            self._server.loader.take_indexes(parser)
            self._logged.ends_with_saved_position = SAVED_POSITION_FIELD in parser.aux
            if self._logged.ends_with_saved_position:
                self._server.shard.takes_marker(parser.aux[SAVED_POSITION_FIELD])
            offset = parser.offset
            head = parser.leftover()
            self._logged.valid_up_to = offset
            if head:
                self._server.log.notice("Reading the remaining AOF tail...")
        end = max(end, offset)  # A snapshot can end in zeros.
        reader = AofReader(file, end, head[: end - offset], offset)
        delays = self._server.settings.key_load_delay
        at_once = 1 if delays else COMMANDS_AT_ONCE
        slice_ends = clock.monotonic_s() + SLICE_S
        count = 0
        while batch := reader.batch():
            for first in range(0, len(batch), at_once):
                part = batch[first : first + at_once]
                self._logged.run(part)
                count += len(part)
                if delays or clock.monotonic_s() > slice_ends:
                    self.commands += count
                    self._progress.loaded_bytes = base + part[-1][1]
                    yield count
                    count = 0
                    slice_ends = clock.monotonic_s() + SLICE_S
                    self._server.keyspace.renew_time()
            self._progress.loaded_bytes = base + reader.offset
        self.commands += count
        if reader.oddities:
            self._server.log.warning(
                f"AOF {name}: {reader.oddities} commands have a damaged header or line end and were read nevertheless. "
                "BGREWRITEAOF writes a clean file"
            )
        if end < size:
            raise EndOfFile(end)
        if reader.torn_annotation_at is not None:  # No command is lost, so aof-load-truncated does not apply.
            MACHINE.files.truncate(self._directory.path(name), reader.torn_annotation_at)

    def _parser(self, size: int, name: str) -> RdbParser:
        server = self._server
        old_style = name == server.settings.appendfilename
        server.log.notice(
            "Reading RDB preamble from AOF file..." if old_style else "Reading RDB base file on AOF loading..."
        )
        policy = server.loader.policy(skips_checksum=server.debug.skip_checksum_validation)
        policy = attrs.evolve(policy, total_bytes=size)
        return server.loader.new_parser(server.loader.sink(server.keyspace), policy)

    def _end_early(self, name: str, path: str) -> LoadResult:
        """Cut off the incomplete command or transaction at the end of a file, if aof-load-truncated allows it."""
        log = self._server.log
        if self._logged.is_inside_transaction():
            log.warning(f"Revert incomplete MULTI/EXEC transaction in AOF file {name}")
        if self._server.settings.aof_load_truncated:
            log.warning(f"!!! Warning: short read while loading the AOF file {name}!!!")
            log.warning(f"!!! Truncating the AOF {name} at offset {self._logged.valid_up_to} !!!")
            try:
                MACHINE.files.truncate(path, self._logged.valid_up_to)
            except OSError as failure:
                log.warning(f"Error truncating the AOF file {name}: {failure.strerror}")
            else:
                log.warning(f"AOF {name} loaded anyway because aof-load-truncated is enabled")
                self._server.aof.note_truncation()
                return LoadResult.TRUNCATED
        else:
            log.warning(f"The last complete command of {name} ends at offset {self._logged.valid_up_to}")
        log.warning(
            f"Unexpected end of file reading the append only file {name}. You can: 1) Make a backup of your AOF file, "
            "then use ./redis-check-aof --fix <filename.manifest>. 2) Alternatively you can set the "
            "'aof-load-truncated' configuration option to yes and restart the server."
        )
        return LoadResult.FAILED
