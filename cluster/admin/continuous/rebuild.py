"""``restore --at``: chooses a restore point, and replays its shards into an ordinary backup for ``restore``."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import itertools
import os
import tempfile
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from cluster.admin.backups.file_names import MANIFEST_NAME, USERS_NAME
from cluster.admin.backups.manifest import FORMAT_VERSION, File, Manifest, ShardFile, manifest_text
from cluster.admin.backups.users import user_lines
from cluster.admin.console import Console
from cluster.admin.continuous import replay
from cluster.admin.continuous.archive import Archive, Damaged
from cluster.admin.continuous.catalog import Catalog, Position, Route
from cluster.admin.continuous.points import GAP_MS, Choice, Indexes, Point, Record, Shard, choose
from cluster.admin.continuous.times import time_text
from cluster.admin.errors import Refused, refusing_os_errors
from cluster.admin.interrupt import interrupted_by_signals
from cluster.admin.printable import printable_name
from cluster.base.machine import MACHINE
from cluster.base.native.kernel import bulk_array
from cluster.base.shell_commands import as_argument, cli_command
from cluster.store.persistence.rdb_imports import INDEXES_FIELD
from cluster.store.persistence.snapshot import encode_indexes

_END_OF_TIME_MS: Final = 1 << 61
_NOTES_MAX: Final = 5
_UNCHANGED: Final = "Nothing was changed."


@contextlib.contextmanager
def rebuilt(console: Console, path: str, at_ms: int | None, *, with_users: bool) -> Iterator[str]:
    """Provide a temporary backup directory with the data of a time, or of the last point. Raises Refused."""
    archive, scratch = Archive(path), MACHINE.files.temporary_directory()
    with interrupted_by_signals(), contextlib.ExitStack() as stack:
        with archive.kept_from_retention():
            catalog = archive.read_catalog()
            point = find_point(archive, catalog, at_ms)
            _show(console, point, at_ms)
            with refusing_os_errors(f"Cannot replay the backup in {scratch}, which TMPDIR selects"):
                directory = stack.enter_context(tempfile.TemporaryDirectory(dir=scratch, prefix="restore-"))
                _write_backup(console, archive, catalog, point, directory)
        for name, reason in point.users.left_out.items() if with_users else ():
            console.left_out("user", printable_name(name), reason)
        if point.indexes and point.indexes.left_out:
            console.left_out("index", "*", point.indexes.left_out)
        yield directory


def find_point(archive: Archive, catalog: Catalog, at_ms: int | None) -> Point:
    """Return the point for a time, or the last one. Raises Refused, which names the gap."""
    files, wanted_ms = archive.point_files(), _END_OF_TIME_MS if at_ms is None else at_ms

    def backwards() -> Iterator[Record]:
        earlier = [file for file in files if file.first_ms <= wanted_ms]
        for file in sorted(earlier, key=lambda file: (min(file.last_ms, wanted_ms), file.first_ms), reverse=True):
            yield from reversed(archive.read_records(file))

    forwards = (record for file in files if file.last_ms > wanted_ms for record in archive.read_records(file))
    choice = choose(backwards(), forwards, catalog, wanted_ms)
    if point := choice.before if at_ms is None else choice.point:
        return point
    causes = [f"{time_text(note.unix_ms)}: {note.text}" for note in choice.notes[:_NOTES_MAX]]
    advice = f"To see what can be restored: {cli_command('restore', '--list', as_argument(archive.path))}"
    raise Refused(f"[ERR] {_describe_gap(choice, archive.path)} {_UNCHANGED}", "\n".join([*causes, advice]))


def _describe_gap(choice: Choice, path: str) -> str:
    before, after = (point and time_text(point.ended_ms) for point in (choice.before, choice.after))
    if not (before or after):
        return f"{path} has no restore point yet."
    refusal = f"{time_text(choice.at_ms)} cannot be restored"
    if before and after:
        return f"{refusal}: there is a gap between the restore points {before} and {after}."
    if after:
        return f"{refusal}: it is in the gap before the first restore point, {after}."
    return f"{refusal}: it is in the gap that begins {GAP_MS // 1000} seconds after the last restore point, {before}."


def _show(console: Console, point: Point, at_ms: int | None) -> None:
    if at_ms is not None:
        console.line(f"Requested time: {time_text(at_ms)}")
    console.line(
        f"Restore point:  {time_text(point.ended_ms)}. It has every write that was acknowledged at least "
        f"{point.ended_ms - point.began_ms} ms before that time, and none that was sent after it."
    )
    console.flush()
    console.result({"point": {"began_unix_ms": point.began_ms, "ended_unix_ms": point.ended_ms}})


def _write_backup(console: Console, archive: Archive, catalog: Catalog, point: Point, directory: str) -> None:
    console.info(f">>> Replaying {console.count(len(point.shards), 'shard')}")
    shards = []
    with contextlib.closing(replay.Replayer(directory)) as replayer:
        for number, (shard, position) in enumerate(zip(point.shards, point.positions, strict=True), 1):
            path = os.path.join(directory, f"shard-{number}.rdb")
            write = functools.partial(_write_snapshot, replayer, point.indexes, shard.compat_mode, path)
            _replay_shard(console, archive, catalog, shard, position, write)
            slots = shard.slots, shard.migrating, shard.importing
            shards.append(ShardFile(_describe(path), *slots, {}, shard.node_id, shard.address, shard.version, 0))
    users = None
    if point.users.rules:
        with open(path := os.path.join(directory, USERS_NAME), "wb") as file:
            file.writelines(user_lines(point.users.rules))
        users = _describe(path)
    manifest = Manifest(FORMAT_VERSION, point.ended_ms, tuple(shards), None, users, has_exact_users=True)
    with open(os.path.join(directory, MANIFEST_NAME), "w") as text_file:
        text_file.write(manifest_text(manifest))


def _write_snapshot(
    replayer: replay.Replayer, indexes: Indexes | None, compat_mode: str, path: str, data: replay.Input
) -> None:
    """Replay a shard. The indexes of the point replace those of the base, as a cluster tells a replica outside it."""
    if indexes is not None and not indexes.left_out:
        commands = [[word.encode("utf-8", "surrogateescape") for word in command] for command in indexes.commands]
        request = bulk_array([b"REPLCONF", b"GETACK", b"*", INDEXES_FIELD, encode_indexes(commands)])
        data = data._replace(stream=itertools.chain(data.stream, [request]))
    replayer.replay(data, compat_mode, path)


def _describe(path: str) -> File:
    with open(path, "rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
        return File(os.path.basename(path), file.tell(), digest)


def _replay_shard(
    console: Console,
    archive: Archive,
    catalog: Catalog,
    shard: Shard,
    position: Position,
    write: Callable[[replay.Input], None],
) -> None:
    """Replay the shortest route. If its base is damaged, begin at an earlier one."""
    route = catalog.route(position)
    if route is None:
        raise Refused(f"[ERR] {archive.path} lacks a file of {shard.address}. {_UNCHANGED}")
    try:
        total = route.base.size + sum(piece.end - piece.start for piece in route.pieces)
        with console.progress(f"Replaying {shard.address} (MB)", total >> 20) as bar:
            write(replay_input(archive, route, lambda size: bar.show(size >> 20)))
    except Damaged as damage:
        if damage.path == archive.path_of(route.base):
            catalog.remove(route.base)
            if catalog.route(position):
                console.warn(f"*** WARNING: {damage.path} is damaged, so the replay begins at an earlier base.")
                _replay_shard(console, archive, catalog, shard, position, write)
                return
        listing = cli_command("restore", "--list", as_argument(archive.path), "--check")
        raise Refused(f"{damage} {_UNCHANGED}", f"To see what can still be restored: {listing}") from None
    except replay.ReplayFailed as failure:
        raise Refused(f"[ERR] The stream of {shard.address} cannot be replayed: {failure}", _UNCHANGED) from None


def replay_input(archive: Archive, route: Route, on_progress: Callable[[int], None]) -> replay.Input:
    """Return the verified bytes of a route. The base is checked at once, or the replica would report its damage."""
    done = 0

    def counted(chunks: Iterable[bytes]) -> Iterator[bytes]:
        nonlocal done
        for chunk in chunks:
            yield chunk
            on_progress(done := done + len(chunk))

    archive.verify(route.base)
    stream = (chunk for piece in route.pieces for chunk in archive.read_piece(piece))
    return replay.Input(route.base.size, counted(archive.read_base(route.base)), counted(stream))
