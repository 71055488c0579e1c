"""Tests that docs/reference/commands.md lists the command table as it is.

``make reference`` updates the page.
"""

from __future__ import annotations

import functools
import textwrap
from collections import defaultdict
from collections.abc import Iterable

import pytest

from cluster.base.compat.table import COMPAT_MODES, REDIS_7_0, REDIS_8_0
from cluster.node.sentinel.command_table import sentinel_records
from cluster.store.sessions.documentation import docs_of
from cluster.store.sessions.records import BACKPORTED_FROM_REDIS_8_8, flatten, own_records
from cluster.store.sessions.registry import Command, load_command_table, module_commands
from tests.support.pages import REPOSITORY, with_generated

DOCUMENT = REPOSITORY / "docs" / "reference" / "commands.md"

TITLES = {
    "generic": "Keys",
    "string": "Strings",
    "bitmap": "Bitmaps",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
    "geo": "Geospatial indexes",
    "hyperloglog": "HyperLogLog",
    "module": "Vector sets",  # Redis 8.0 has them in a module.
    "ReJSON": "JSON",
    "search": "Search",
    "pubsub": "Publish/subscribe",
    "transactions": "Transactions",
    "scripting": "Scripts and functions",
    "connection": "Connections",
    "server": "Server",
    "cluster": "Cluster",
}
"""The heading for each group of COMMAND DOCS."""

OFFERED = (b"client|durable", b"cluster|events", b"cluster|monitor")
"""The subcommands that a cluster node adds to its table."""

INTERNAL = {"ft._definitions", "ft._part", "ft._purge"}
"""The search commands that only nodes and the CLI send, and that Redis lacks."""

ALWAYS_FAILING = {"module|load", "module|loadex", "module|unload"}


@functools.cache
def rows_of(compat_mode: str) -> dict[str, Command]:
    """Return the commands and subcommands that a cluster node runs."""
    table = load_command_table(compat_mode)
    for name in OFFERED:
        table.offer(name)
    table.offer_atomic_migrations()
    table.offer_slot_stats()
    return {row.name.decode(): row for row in table.all_rows() if row.handler is not None}


@functools.cache
def names_of_real_server(compat_mode: str) -> set[str]:
    """Return the commands and subcommands of a real server, without containers that only take a subcommand."""
    return {record[0].lower() for record in flatten(own_records(compat_mode)) if not record[9] or record[1] == -1}


def group_of(name: str, compat_mode: str) -> str:
    docs = rows_of(compat_mode)[name].declaration.docs or docs_of(compat_mode)[name]
    return docs["module"] if name in module_commands() else docs["group"]


def shown(names: Iterable[str]) -> str:
    """Return the names in lines. A subcommand stays in one line with its container, so that a search finds it."""
    text = ", ".join(f"`{name.upper()}`" for name in sorted(names) if not name.endswith("|help"))
    return textwrap.fill(text, 110, break_long_words=False, break_on_hyphens=False).replace("|", " ")


def only_with(compat_modes: list[str]) -> str:
    return (
        ""
        if len(compat_modes) == len(COMPAT_MODES)
        else "only with " + " or ".join(f"`{each}`" for each in compat_modes)
    )


def label_of(name: str) -> str:
    """Return the conditions under which a command exists, or "" if there are none."""
    conditions = [only_with([compat_mode for compat_mode in COMPAT_MODES if name in rows_of(compat_mode)])]
    if name in BACKPORTED_FROM_REDIS_8_8:
        conditions.insert(0, "from Redis 8.8")
    elif name in INTERNAL:
        conditions.insert(0, "Hashslot's own, for internal use")
    elif name in module_commands():
        conditions.insert(0, "from Redis 8.0")
    elif not any(name in names_of_real_server(compat_mode) for compat_mode in COMPAT_MODES):
        conditions.insert(0, "Hashslot's own")
    elif name in rows_of(REDIS_7_0) and name not in names_of_real_server(REDIS_7_0):
        conditions.insert(0, "from Redis 8.0" if name in names_of_real_server(REDIS_8_0) else "from Valkey 9.1")
    if name in ALWAYS_FAILING:
        conditions.append("always fail")
    return ", ".join(filter(None, conditions))


def section(title: str, names_by_label: dict[str, set[str]]) -> str:
    paragraphs = [f"### {title}"]
    for label, names in sorted(names_by_label.items()):
        paragraphs.append(f"**{label[0].upper()}{label[1:]}:**\n{shown(names)}" if label else shown(names))
    return "\n\n".join(paragraphs)


def supported() -> str:
    """Return a section for each group of commands."""
    groups: dict[str, dict[str, set[str]]] = {group: defaultdict(set) for group in TITLES}
    for compat_mode in COMPAT_MODES:
        for name in rows_of(compat_mode):
            groups[group_of(name, compat_mode)][label_of(name)].add(name)
    return "\n\n".join(section(TITLES[group], names) for group, names in groups.items())


def of_sentinels() -> str:
    """Return the commands that a Sentinel has, and the subcommands of SENTINEL."""
    settings: dict[str, list[str]] = defaultdict(list)
    for compat_mode in COMPAT_MODES:
        for record in sentinel_records(compat_mode):
            for each in record[9] if record[0] == "sentinel" else [record]:
                settings[each[0]].append(compat_mode)
    names: dict[str, set[str]] = defaultdict(set)
    for name, known in settings.items():
        names[only_with(known)].add(name)
    return section("Sentinel mode", names)


def updated(document: str) -> str:
    return with_generated(document, f"{supported()}\n\n{of_sentinels()}")


@pytest.mark.ci
def test_the_document_lists_the_table_as_it_is() -> None:
    document = DOCUMENT.read_text()

    assert document == updated(document), "bring it up to date: make reference"


def test_no_mode_lacks_a_command_of_its_server() -> None:
    for compat_mode in COMPAT_MODES:
        assert names_of_real_server(compat_mode) - set(rows_of(compat_mode)) == set(), compat_mode
