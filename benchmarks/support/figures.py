"""The measurements of both servers, and the JSON files that store them."""

from __future__ import annotations

import json
import statistics
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import attrs

DIRECTORY: Final = Path(__file__).parents[1]
RESULTS: Final = DIRECTORY / "results"
"""The directory with a JSON file for each section, and with the chart."""
Progress = Callable[[str], None]
Samples = Sequence[float]
"""The results of all repetitions of a measurement."""


@attrs.frozen
class Row:
    """One measurement. ``real`` has the peer's figures, or is None if the row has no peer."""

    name: str
    ours: Samples
    real: Samples | None = None
    notes: Mapping[str, str] = attrs.field(factory=dict)
    unit: str = ""
    """The unit, if it is not that of the section."""


@attrs.frozen
class Section:
    """Measurements of one kind, in the same unit."""

    command: str
    """The command or the situation that was measured."""
    unit: str
    rows: Sequence[Row]
    remark: str = ""


def ratio(row: Row) -> float | None:
    """Return our median as a fraction of the peer's, unless that is missing or zero."""
    peers = statistics.median(row.real) if row.real else 0
    return statistics.median(row.ours) / peers if peers and row.ours else None


def medians(ours: Samples, real: Samples) -> str:
    """Return the medians of a second quantity, for the notes of a row."""
    return f"{statistics.median(ours):.1f} / {statistics.median(real):.1f}"


def save(name: str, section: Section, conditions: Mapping[str, object]) -> None:
    """Write a section to its file, with the machine and the versions."""
    text = json.dumps({**attrs.asdict(section), **conditions}, indent=1, ensure_ascii=False)
    (RESULTS / f"{name}.json").write_text(text + "\n")


def saved(name: str) -> Section:
    """Read a section from its file."""
    found = json.loads((RESULTS / f"{name}.json").read_text())
    rows = [Row(**row) for row in found["rows"]]
    return Section(found["command"], found["unit"], rows, found["remark"])


def saved_machine(name: str) -> str:
    """Return the machine, the system and the Python with which a section was measured."""
    return "{machine}, {system}, Python {python}".format_map(json.loads((RESULTS / f"{name}.json").read_text()))


def saved_version(name: str) -> str:
    """Return the version of Hashslot on which a section was measured."""
    return str(json.loads((RESULTS / f"{name}.json").read_text())["version"])


def is_saved(name: str, row_name: str) -> bool:
    """Return whether a row was measured."""
    return (RESULTS / f"{name}.json").exists() and any(row.name == row_name for row in saved(name).rows)


def saved_row(name: str, row_name: str) -> tuple[Section, Row]:
    """Read a section from its file, and find one of its rows. Raises KeyError if the file lacks the row."""
    section = saved(name)
    return section, {row.name: row for row in section.rows}[row_name]
