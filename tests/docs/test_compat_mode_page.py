"""docs/reference/compatibility-table.md lists the table of compatibility modes.

``make reference`` brings the page up to date.
"""

from __future__ import annotations

import re

from cluster.compat.families import Family
from cluster.compat.table import COMPAT_MODES
from tests.support.pages import REPOSITORY, cells, with_generated

DOCUMENT = REPOSITORY / "docs" / "reference" / "compatibility-table.md"
TABLE = REPOSITORY / "cluster" / "compat" / "table.py"
PLACEHOLDER = re.compile(r"%(\(\w+\))?b|\{[\w.]*\}")


def rows_by_heading() -> dict[str, list[tuple[str, str]]]:
    """Return the name and the sentence of each row, in the order of the source. A missing sentence is empty."""
    _, *parts = re.split(r"\n +# --- (.*)", TABLE.read_text())
    return {
        heading: re.findall(r"(?m)^ +self\.(\w+)\b.*?(?:  # (.*))?$", source)
        for heading, source in zip(parts[::2], parts[1::2], strict=True)
    }


ROWS = dict(row for rows in rows_by_heading().values() for row in rows)


def shown(value: object) -> str:
    match value:
        case bool():
            return "yes" if value else "no"
        case Family():
            return value.value
        case tuple():
            return " and ".join(map(shown, value))
        case bytes():
            return shown(value.decode())
        case str():
            return f"`{PLACEHOLDER.sub('…', value).strip()}`" if value else "none"
    return str(value)


def updated(document: str) -> str:
    lines = []
    for heading, rows in rows_by_heading().items():
        lines += ["", f"## {heading}", "", cells("", *(f"`{name}`" for name in COMPAT_MODES)), "|---|---|---|---|"]
        lines += [cells(text, *(shown(getattr(each, name)) for each in COMPAT_MODES.values())) for name, text in rows]
    return with_generated(document, "\n".join(lines[1:]))


def test_the_document_lists_the_table_as_it_is() -> None:
    document = DOCUMENT.read_text()

    assert document == updated(document), "bring it up to date: make reference"


def test_every_row_has_a_sentence() -> None:
    assert [name for name, text in ROWS.items() if not text.endswith(".")] == []


def test_the_compat_modes_differ_in_every_row() -> None:
    assert [name for name in ROWS if len({getattr(each, name) for each in COMPAT_MODES.values()}) == 1] == []


def test_every_row_is_read_somewhere() -> None:
    sources = [path.read_text() for path in (REPOSITORY / "cluster").rglob("*.py") if path != TABLE]
    read = {name for source in sources for name in re.findall(r"compat_mode\]?\.(\w+)", source)}

    assert ROWS.keys() - read == set()
