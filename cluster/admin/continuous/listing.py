"""``restore --list``: the periods that an archive can restore, and with ``--find`` the uses of a command or key."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.admin.console import Console
from cluster.admin.continuous.archive import Archive, Damaged
from cluster.admin.continuous.catalog import Branch, Catalog, Segment
from cluster.admin.continuous.points import Note, Period, Point, Record, periods
from cluster.admin.continuous.search import Use, find_uses
from cluster.admin.continuous.times import time_text
from cluster.admin.errors import Refused
from cluster.admin.printable import printable_name
from cluster.base.shell_commands import Placeholder, as_argument, cli_command

_NOTES_MAX: Final = 3
_COMMAND_CHARACTERS: Final = 80


def list_archive(console: Console, path: str, words: Sequence[str], *, verifies: bool) -> bool:
    """Print the periods, or the uses of any of the words. With ``verifies``, first read all files."""
    archive = Archive(path)
    with archive.kept_from_retention():
        catalog = archive.read_catalog()
        if verifies:
            _leave_out_damage(console, archive, catalog)
        records = _records(console, archive)
        if words:
            points = (record for record in records if isinstance(record, Point) and record.is_usable(catalog))
            uses = find_uses(archive, catalog, points, list(map(os.fsencode, words)))
            _show_uses(console, path, words, uses)
        else:
            _show_periods(console, path, periods(records, catalog))
    return True


def _records(console: Console, archive: Archive) -> Iterator[Record]:
    for file in console.track("Reading restore points", archive.point_files()):
        try:
            yield from archive.read_records(file)
        except Damaged as damage:
            console.left_out("file", damage.path, damage.reason)


def _leave_out_damage(console: Console, archive: Archive, catalog: Catalog) -> None:
    """Remove damaged bases from the catalog, and shorten damaged segments to their intact part."""
    for part in console.track("Checking files", [part for part in catalog if not isinstance(part, Branch)]):
        try:
            archive.verify(part)
        except Damaged as damage:
            console.left_out("file", damage.path, damage.reason)
            catalog.remove(part)
            if isinstance(part, Segment):
                catalog.add(part._replace(end=min(archive.intact_end(part), part.end)))


def _show_periods(console: Console, path: str, found: Sequence[Period]) -> None:
    console.result({"periods": [{"first_unix_ms": one.first_ms, "last_unix_ms": one.last_ms} for one in found]})
    if not found:
        raise Refused(f"[ERR] {path} has no restore point yet.")
    console.line(f"{path} can restore any time in these periods:")
    for period in found:
        console.line(f"  {time_text(period.first_ms)} to {time_text(period.last_ms)}")
        _show_notes(console, "except after", period.warnings)
        _show_notes(console, "gap", period.causes[:_NOTES_MAX])
    console.hint(f"To restore one: {_restore_command(path, found[-1].last_ms)}")


def _show_notes(console: Console, label: str, notes: Sequence[Note]) -> None:
    for note in notes:
        console.line(f"    {label} {time_text(note.unix_ms)}: {note.text}")


def _show_uses(console: Console, path: str, words: Sequence[str], uses: Iterator[Use]) -> None:
    found: list[Use] = []
    for use in uses:
        if not found:
            console.line("The last restore point before each use:")
        found.append(use)
        more = f", and {use.total - 1} more" if use.total > 1 else ""
        console.line(f"  {time_text(use.point_ms)}  {use.address}  {_command_text(use)}{more}")
    rows = [
        {"point": time_text(use.point_ms), "point_unix_ms": use.point_ms, "node": use.address}
        | {"command": _command_text(use), "count": use.total}
        for use in found
    ]
    console.result({"uses": rows})
    if found:
        console.hint(f"To go back to before the last one: {_restore_command(path, found[-1].point_ms)}")
    else:
        names = " or ".join(map(printable_name, words))
        console.line(f"No write since the first restore point has the command or key {names}.")


def _command_text(use: Use) -> str:
    text = " ".join(printable_name(word[: _COMMAND_CHARACTERS + 1]) for word in use.command[:_COMMAND_CHARACTERS])
    return text if len(text) <= _COMMAND_CHARACTERS else text[: _COMMAND_CHARACTERS - 3] + "..."


def _restore_command(path: str, at_ms: int) -> str:
    return cli_command("restore", Placeholder("host:port"), as_argument(path), "--at", time_text(at_ms))
