"""Tests that docs/reference/directives.md lists all directives of the table, and Hashslot's own once more.

``make reference`` updates the lists. The meanings come from the comments
beside or above the fields of cluster.base.settings.Settings, the headings from its ``# ---`` lines.
"""

from __future__ import annotations

import functools
import re
import textwrap
from collections.abc import Iterable, Iterator

import attrs
import pytest

from cluster.base.compat.table import COMPAT_MODES
from cluster.base.settings import Settings
from cluster.node.config.directives import LATER_NAMES, TABLE, Directive, Effect, Flag
from tests.support.pages import REPOSITORY, cells, title_of, with_generated

DOCUMENT = REPOSITORY / "docs" / "reference" / "directives.md"
HEADER = "| directive | default (values) | meaning |\n|---|---|---|"
IMMUTABLE = " *immutable*"
EVIDENT_KINDS = {"yes, no", "integer", "text"}

# These directives work only in files. They are fields of Settings, but not rows of the table.
FILE_ONLY = {
    "user": ("name and rules", Effect.WORKS),
    "rename_command": ("old and new name", Effect.WORKS),
    "loadmodule": ("path and arguments", Effect.REMEMBERED),
}


EFFECT_PREFIXES = {Effect.WORKS: "", Effect.REMEMBERED: "**ignored:** ", Effect.REFUSED: "**refused:** "}


def fields_by_heading() -> Iterator[tuple[str, list[tuple[str, str]]]]:
    """Return (heading, [(field, meaning)]) in the order of the source."""
    heading, open_field, above = "", "", ""
    fields: list[tuple[str, str]] = []
    for line in (REPOSITORY / "cluster" / "base" / "settings.py").read_text().splitlines():
        if match := re.fullmatch(r"    # --- (.*)", line):
            if heading:
                yield heading, fields
            heading, fields = match[1], []
        elif heading and (match := re.fullmatch(r"    # (.*)", line)):
            above = f"{above} {match[1]}".lstrip()
        elif heading and (match := re.fullmatch(r"    (\w+): .*?(?:  # (.*))?", line)):
            open_field, meaning, above = match[1], match[2] or above, ""
            if meaning:
                fields.append((open_field, meaning))
        elif heading and (match := re.fullmatch(r"    \)  # (.*)", line)):
            fields.append((open_field, match[1]))
    yield heading, fields


def row_text(row: Directive, meaning: str) -> str:
    attribute = "failover_behavior_in_effect" if row.name == "failover-behavior" else row.attribute
    shown = row.kind.show(getattr(Settings(), attribute)).decode()
    default = f"`{shown}`" if shown else "none"
    values = "" if row.kind.label in EVIDENT_KINDS or meaning.startswith(row.kind.label) else f" ({row.kind.label})"
    mark = IMMUTABLE if row.flags & Flag.IMMUTABLE else " *protected*" if row.flags & Flag.PROTECTED else ""
    alias = f"<br>`{row.alias}`" if row.alias else ""
    alias += "".join(f"<br>`{later.decode()}`" for later, (name, _) in LATER_NAMES.items() if name == row.name.encode())
    meaning = meaning.removesuffix(f": {row.kind.label}")  # The column of the default has the choices.
    known = [compat_mode for compat_mode in COMPAT_MODES if compat_mode in row.known]
    if len(known) < len(COMPAT_MODES):
        meaning += f" ({', '.join(known)})"
    meaning = re.sub(r"[\w-]+\.md", lambda name: f"[{title_of(DOCUMENT.with_name(name[0]))}]({name[0]})", meaning)
    return cells(f"`{row.name}`{alias}{mark}", default + values, EFFECT_PREFIXES[row.effect] + meaning)


def generated() -> str:
    """Return the headings and tables."""
    rows = {row.attribute: row for row in TABLE}
    parts = []
    for heading, fields in fields_by_heading():
        lines = [f"### {heading}", "", *HEADER.split("\n")]
        for field, meaning in fields:
            if field in rows:
                if rows[field].effect is not Effect.REMEMBERED:
                    lines.append(row_text(rows[field], meaning))
            else:
                value, file_effect = FILE_ONLY[field]
                lines.append(
                    cells(
                        f"`{field.replace('_', '-')}`{IMMUTABLE}",
                        f"none ({value})",
                        EFFECT_PREFIXES[file_effect] + meaning,
                    )
                )
        parts.append("\n".join(lines))
    return "\n\n".join(parts)


def names_of(rows: Iterable[Directive]) -> str:
    names = ", ".join(f"`{row.name}`" for row in rows)
    return textwrap.fill(names, 120, break_long_words=False, break_on_hyphens=False)


def updated(document: str) -> str:
    own = names_of(row for row in TABLE if row.flags & Flag.OWN)
    ignored = names_of(row for row in TABLE if row.effect is Effect.REMEMBERED)
    return with_generated(document, own, generated(), ignored)


@functools.cache
def words_of_the_server() -> set[str]:
    """Return the words of all modules but the two that declare the directives, and the fields that Settings reads."""
    table = {
        REPOSITORY / "cluster" / "base" / "settings.py",
        REPOSITORY / "cluster" / "node" / "config" / "directives.py",
    }
    sources = [path.read_text() for path in (REPOSITORY / "cluster").rglob("*.py") if path not in table]
    sources += re.findall(r"self\.\w+", (REPOSITORY / "cluster" / "base" / "settings.py").read_text())
    return {word for source in sources for word in re.findall(r"\w+", source)}


def test_the_document_lists_the_table_as_it_is() -> None:
    document = DOCUMENT.read_text()

    assert document == updated(document), "bring it up to date: make reference"


def test_every_field_has_a_meaning() -> None:
    described = [field for _, fields in fields_by_heading() for field, _ in fields]

    assert described == [field.name for field in attrs.fields(Settings) if field.init]


@pytest.mark.ci
def test_what_is_said_to_work_is_read_somewhere() -> None:
    """A field that no other module uses cannot have an effect."""
    words = words_of_the_server()

    assert [row.name for row in TABLE if row.effect is Effect.WORKS and row.attribute not in words] == []


@pytest.mark.ci
def test_what_is_said_to_have_no_effect_is_read_nowhere() -> None:
    words = words_of_the_server()

    assert [row.name for row in TABLE if row.effect is not Effect.WORKS and row.attribute in words] == []


def test_every_directive_is_listed_once() -> None:
    tables = DOCUMENT.read_text().partition("\n## All directives\n")[2]

    for row in TABLE:
        cell = "" if row.effect is Effect.REMEMBERED else "| "
        assert tables.count(f"{cell}`{row.name}`") == 1, row.name
