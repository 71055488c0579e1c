"""The directory of a continuous backup. docs/reference/continuous-backup.md specifies its layout.

One follower writes it, while any number of restores read it. A file is open until it gets the name with its end, and
the follower closes the files that a crash has left open. Only its owner can read the directory.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import zlib
from collections import deque
from collections.abc import Iterable, Iterator
from typing import BinaryIO, Final, NamedTuple

from cluster.admin.continuous import points
from cluster.admin.continuous.catalog import Base, Branch, Catalog, Part, Piece, Position, Segment, parse_name
from cluster.admin.continuous.format_file import FORMAT_NAME, is_archive
from cluster.admin.continuous.frames import FrameLog, frame, intact_frames, read_frames
from cluster.admin.continuous.points import Point, Record
from cluster.admin.errors import Refused, refusing_os_errors
from cluster.base.clock import stand_still, unix_ms
from cluster.base.files.atomic_files import Replacement, remove_quietly, sync_directory
from cluster.base.machine import MACHINE

FORMAT_VERSION: Final = 1
METRICS_NAME: Final = "metrics.prom"
_LOCK_NAME: Final = ".follower.lock"
_STREAMS: Final = "streams"
_POINTS: Final = "points"
_PARTIAL: Final = ".partial"
_POINT_FILE: Final = re.compile(r"(\d{1,15})(?:-(\d{1,15})\.zst|\.open)")
_NO_END: Final = 1 << 62
_CHUNK_BYTES: Final = 1 << 20


class Damaged(Refused):
    """A file that is unreadable, or has other content than it was written with."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"[ERR] {path} is damaged: {reason}.")
        self.path, self.reason = path, reason


class PointFile(NamedTuple):
    first_ms: int
    last_ms: int = _NO_END

    @property
    def is_open(self) -> bool:
        return self.last_ms == _NO_END

    @property
    def name(self) -> str:
        return f"{self.first_ms}.open" if self.is_open else f"{self.first_ms}-{self.last_ms}.zst"


class Archive:
    """An archive for reading. The methods raise Refused."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._format_path = os.path.join(path, FORMAT_NAME)
        if not is_archive(path):
            with refusing_os_errors(f"Cannot read {path}"):
                MACHINE.files.listdir(path)
            raise Refused(f"[ERR] {path} was not written by backup --follow: it has no {FORMAT_NAME}.")
        with _reading(self._format_path), MACHINE.files.open_file(self._format_path, "rb") as file:
            fields = json.loads(file.read(_CHUNK_BYTES))
        version = fields.get("format_version") if isinstance(fields, dict) else None
        if version != FORMAT_VERSION:
            raise Refused(f"[ERR] {path} has format {version!r}, and this program reads only format {FORMAT_VERSION}.")

    @contextlib.contextmanager
    def kept_from_retention(self) -> Iterator[None]:
        """Let the follower delete nothing during the block."""
        with contextlib.ExitStack() as stack:
            with _reading(self._format_path):
                file = stack.enter_context(MACHINE.files.open_file(self._format_path, "rb"))
                while not _try_lock(file.fileno(), is_shared=True):
                    stand_still(0.05)
            yield

    def path_of(self, part: Part | PointFile) -> str:
        return os.path.join(self.path, _POINTS if isinstance(part, PointFile) else _STREAMS, part.name)

    def _names(self, directory: str) -> list[str]:
        path = os.path.join(self.path, directory)
        with refusing_os_errors(f"Cannot read {path}"):
            return sorted(MACHINE.files.listdir(path))

    def read_catalog(self) -> Catalog:
        catalog = Catalog()
        for part in filter(None, map(parse_name, self._names(_STREAMS))):
            if isinstance(part, Segment) and part.is_open:
                part = part._replace(end=self.intact_end(part))
            catalog.add(part)
        return catalog

    def intact_end(self, segment: Segment) -> int:
        with _reading(self.path_of(segment)), contextlib.suppress(FileNotFoundError), self._open(segment) as file:
            return segment.start + sum(len(data) for data, _ in intact_frames(file))
        return segment.start  # The follower has deleted an empty one.

    def verify(self, part: Base | Segment) -> None:
        """Read a file. Raises Damaged."""
        if isinstance(part, Base):
            deque(self.read_base(part), maxlen=0)
        elif part.start < part.end:
            deque(self.read_piece(Piece(part, part.start, part.end)), maxlen=0)

    def _open(self, part: Segment | PointFile) -> BinaryIO:
        """Open a file, even if the follower has closed it since it was listed."""
        path = self.path_of(part)
        try:
            return MACHINE.files.open_file(path, "rb")
        except FileNotFoundError:
            directory, prefix = os.path.dirname(path), part.name.removesuffix(".open") + "-"
            for name in MACHINE.files.listdir(directory) if part.is_open else ():
                if name.startswith(prefix) and name.endswith(".zst"):
                    return MACHINE.files.open_file(os.path.join(directory, name), "rb")
            raise

    def read_base(self, base: Base) -> Iterator[bytes]:
        """Yield the bytes of a base. Raises Damaged, for a wrong checksum only after the last of them."""
        path, crc32 = self.path_of(base), 0
        with _reading(path), MACHINE.files.open_file(path, "rb") as file:
            if (size := MACHINE.files.fstat(file.fileno()).st_size) != base.size:
                raise ValueError(f"it has {size} bytes, and not {base.size}")
            while data := file.read(_CHUNK_BYTES):
                crc32 = zlib.crc32(data, crc32)
                yield data
            if crc32 != base.crc32:
                raise ValueError("its checksum is wrong")

    def read_piece(self, piece: Piece) -> Iterator[bytes]:
        """Yield the verified bytes of a piece. Damage behind its end does not matter."""
        offset = piece.segment.start
        with _reading(self.path_of(piece.segment)), self._open(piece.segment) as file:
            for data, _ in read_frames(file):
                if offset + len(data) > piece.start:
                    yield data[max(piece.start - offset, 0) : piece.end - offset]
                offset += len(data)
                if offset >= piece.end:
                    return
            raise ValueError("it is truncated")

    def point_files(self) -> list[PointFile]:
        found = filter(None, map(_POINT_FILE.fullmatch, self._names(_POINTS)))
        return sorted(PointFile(int(one[1]), int(one[2] or _NO_END)) for one in found)

    def read_records(self, point_file: PointFile) -> list[Record]:
        with _reading(self.path_of(point_file)):
            return list(points.decode(self._read_lines(point_file)))

    def _read_lines(self, point_file: PointFile) -> bytes:
        with self._open(point_file) as file:
            return b"".join(data for data, _ in (intact_frames if point_file.is_open else read_frames)(file))


class WritableArchive(Archive):
    """An archive for its follower. Unlike those for reading, the methods raise OSError."""

    def __init__(self, path: str, stack: contextlib.ExitStack) -> None:
        """Create or open the directory, and lock it until ``stack`` is closed. Raises Refused."""
        files = MACHINE.files
        with refusing_os_errors(f"Cannot write the backup to {path}"):
            if not files.isdir(path):
                files.mkdir(path, 0o700)
            descriptor = files.open(os.path.join(path, _LOCK_NAME), os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
            stack.callback(files.close, descriptor)
            if not _try_lock(descriptor):
                raise Refused(f"[ERR] Another backup --follow is already writing to {path}.")
            if not is_archive(path):
                _create(path)
            super().__init__(path)
            self._recover()

    def _recover(self) -> None:
        for directory in (_STREAMS, _POINTS):
            for name in self._names(directory):
                if name.endswith(_PARTIAL):
                    MACHINE.files.unlink(os.path.join(self.path, directory, name))
        for part in map(parse_name, self._names(_STREAMS)):
            if isinstance(part, Segment) and part.is_open:
                with MACHINE.files.open_file(self.path_of(part), "r+b") as file:
                    end, intact_size = part.start, 0
                    for data, size in intact_frames(file):
                        end, intact_size = end + len(data), size
                    MACHINE.files.ftruncate(file.fileno(), intact_size)
                    MACHINE.files.fsync(file.fileno())  # A killed follower can leave frames that are not synced.
                self.close_segment(part._replace(end=end))

    def close_segment(self, segment: Segment) -> Segment | None:
        """Give an open segment its final name, or delete it if it is empty."""
        closed = segment._replace(is_open=False)
        if segment.end == segment.start:
            MACHINE.files.unlink(self.path_of(segment))
            return None
        MACHINE.files.rename(self.path_of(segment), self.path_of(closed))
        return closed

    def close_point_file(self, point_file: PointFile) -> None:
        """Rewrite an open file of points as a single frame, which is several times smaller."""
        lines = self._read_lines(point_file)
        with _reading(self.path_of(point_file)):
            times = [points.time_of(record) for record in points.decode(lines)]
        if times:
            _replace(self.path_of(PointFile(min(point_file.first_ms, *times), max(times))), frame(lines))
        MACHINE.files.unlink(self.path_of(point_file))

    def write_branch(self, branch: Branch) -> None:
        _replace(self.path_of(branch), b"")

    def write_base(self, position: Position, chunks: Iterable[bytes]) -> Base:
        files, size, crc32, began_ms = MACHINE.files, 0, 0, unix_ms()
        partial = os.path.join(self.path, _STREAMS, MACHINE.process.random_bytes(8).hex() + _PARTIAL)
        try:
            with files.open_file(files.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                for chunk in chunks:
                    file.write(chunk)
                    size, crc32 = size + len(chunk), zlib.crc32(chunk, crc32)
                file.flush()
                files.fsync(file.fileno())
            base = Base(*position, began_ms, size, crc32)
            files.rename(partial, self.path_of(base))
        except Exception:
            remove_quietly(partial)
            raise
        sync_directory(os.path.dirname(partial))
        return base

    def write_metrics(self, text: str) -> None:
        _replace(os.path.join(self.path, METRICS_NAME), text.encode(), 0o644)

    def delete(self, point_files: Iterable[PointFile], parts: Iterable[Part]) -> bool:
        """Delete files, the points first. Return False, and delete nothing, while a restore reads the archive."""
        with MACHINE.files.open_file(self._format_path, "r+b") as file:
            if not _try_lock(file.fileno()):
                return False
            for part in (*point_files, *parts):
                with contextlib.suppress(FileNotFoundError):
                    MACHINE.files.unlink(self.path_of(part))
        return True


class PointLog:
    """The open file of points. A new one begins after ``period_ms``, or if the clock has gone back."""

    def __init__(self, archive: WritableArchive, period_ms: int) -> None:
        self._archive, self._period_ms = archive, period_ms
        self.directory = archive.path
        self._log: FrameLog | None = None
        self._last_ms = self._due_ms = 0
        self._previous: Point | None = None

    def append(self, record: Record) -> None:
        """Write and sync a record. Raises OSError."""
        at_ms = points.time_of(record)
        if self._log is None or not self._last_ms - points.GAP_MS <= at_ms < self._due_ms:
            self.close()
            self._log = FrameLog(self._archive.path_of(PointFile(at_ms)))
            self._due_ms, self._previous = at_ms + self._period_ms, None
        self._last_ms = at_ms
        self._log.append(points.encode(record, self._previous))
        self._log.sync()
        self._previous = record if isinstance(record, Point) else self._previous

    def close(self) -> None:
        """Close all open files, also those of an earlier run. On a full disk they stay open, which costs only space."""
        log, self._log = self._log, None
        if log is not None:
            log.close()
        for point_file in self._archive.point_files():
            if point_file.is_open:
                with contextlib.suppress(OSError, Damaged):
                    self._archive.close_point_file(point_file)


def _create(path: str) -> None:
    for directory in (os.path.join(path, name) for name in (_STREAMS, _POINTS)):
        if not MACHINE.files.isdir(directory):
            MACHINE.files.mkdir(directory, 0o700)
        elif MACHINE.files.listdir(directory):
            raise Refused(f"[ERR] {directory} is not empty, but {path} has no {FORMAT_NAME}.")
    _replace(os.path.join(path, FORMAT_NAME), json.dumps({"format_version": FORMAT_VERSION}).encode() + b"\n")
    sync_directory(os.path.dirname(MACHINE.files.abspath(path)))


def _replace(path: str, content: bytes, mode: int = 0o600) -> None:
    with Replacement(path, path + _PARTIAL, mode=mode) as file:
        file.write(content)


def _try_lock(descriptor: int, *, is_shared: bool = False) -> bool:
    try:
        MACHINE.files.lock(descriptor, is_shared=is_shared)
    except BlockingIOError:
        return False
    return True


@contextlib.contextmanager
def _reading(path: str) -> Iterator[None]:
    try:
        with refusing_os_errors(f"Cannot read {path}"):
            yield
    except (ValueError, RecursionError) as error:
        raise Damaged(path, str(error)) from None
