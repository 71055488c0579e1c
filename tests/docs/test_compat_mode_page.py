"""docs/reference/compatibility-table.md lists the main rows of the table of compatibility modes.

``make reference`` brings the page up to date.
"""

from __future__ import annotations

import re

from cluster.base.compat.families import Family
from cluster.base.compat.table import COMPAT_MODES
from tests.support.pages import REPOSITORY, cells, with_generated

DOCUMENT = REPOSITORY / "docs" / "reference" / "compatibility-table.md"
TABLE = REPOSITORY / "cluster" / "base" / "compat" / "table.py"

LISTED = {
    "server_name", "version", "redis_version", "has_valkey_words", "has_valkey_defaults", "family", "has_ifeq",
    "bitcount_end_is_optional", "has_more_listpacks", "scan_pages_small_collections", "has_valkey_field_grammar",
    "has_short_doubles", "has_scan_noscores", "has_polygons", "notes_every_read_attempt", "shows_consumer_activity",
    "replies_first", "limits_whole_input", "queues_at_maxmemory", "has_more_client_filters", "acl_repeats_rules",
    "acl_has_database_rules", "acl_load_keeps_clients", "has_server_api", "eval_scripts_max",
    "time_stands_still_in_scripts", "xread_takes_block_in_scripts", "has_bgsave_cancel", "has_shutdown_safe",
    "has_cluster_databases", "sorts_by_pattern_of_one_slot", "replicates_setslot", "groups_failed_master", "shows_zone",
    "spreads_forget", "announces_both_ports", "saves_node_name",
}  # fmt: skip
"""The rows that can affect a user's choice of a mode. The others concern wording and edge cases."""

_ROW = re.compile(r"(?m)((?:^ +# .*\n)*)^ +self\.(\w+)\b.*?(?:  # (.*))?$")
"""The comment lines above a row, its name, and the comment on its first line."""


def rows_by_heading() -> dict[str, list[tuple[str, str]]]:
    """Return the name and the sentence of each row, in the order of the source. A missing sentence is empty."""
    _, *parts = re.split(r"\n +# --- (.*)", TABLE.read_text())
    return {
        heading: [
            (name, beside or " ".join(re.findall(r"# (.*)", above))) for above, name, beside in _ROW.findall(source)
        ]
        for heading, source in zip(parts[::2], parts[1::2], strict=True)
    }


ROWS = dict(row for rows in rows_by_heading().values() for row in rows)


def shown(value: object) -> str:
    match value:
        case bool():
            return "yes" if value else "no"
        case Family():
            return value.value
        case str():
            return f"`{value}`"
    return str(value)


def updated(document: str) -> str:
    lines = []
    for heading, all_rows in rows_by_heading().items():
        if not (rows := [(name, text) for name, text in all_rows if name in LISTED]):
            continue
        lines += ["", f"## {heading}", "", cells("", *(f"`{name}`" for name in COMPAT_MODES)), "|---|---|---|---|"]
        lines += [cells(text, *(shown(getattr(each, name)) for each in COMPAT_MODES.values())) for name, text in rows]
    return with_generated(document, "\n".join(lines[1:]))


def test_the_document_lists_the_table_as_it_is() -> None:
    document = DOCUMENT.read_text()

    assert ROWS.keys() >= LISTED
    assert document == updated(document), "bring it up to date: make reference"


def test_every_row_has_a_sentence() -> None:
    assert [name for name, text in ROWS.items() if not text.endswith(".")] == []


def test_the_compat_modes_differ_in_every_row() -> None:
    assert [name for name in ROWS if len({getattr(each, name) for each in COMPAT_MODES.values()}) == 1] == []


def test_every_row_is_read_somewhere() -> None:
    sources = [path.read_text() for path in (REPOSITORY / "cluster").rglob("*.py") if path != TABLE]
    read = {name for source in sources for name in re.findall(r"compat_mode\]?\.(\w+)", source)}

    assert ROWS.keys() - read == set()
