"""The search indexes and aliases of a node, as the commands that create them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TypeAlias

from cluster.admin.connection import ErrorReply, Link
from cluster.admin.printable import printable_name

Indexes: TypeAlias = dict[bytes, list[bytes]]
"""The command for each name. It is empty if the node does not tell it, as Redis does not."""


def by_name(commands: Iterable[list[bytes]]) -> Indexes:
    """Return FT.CREATE and FT.ALIASADD commands by the names that they create."""
    return {words[1]: words for words in commands if len(words) > 2 and words[0] in (b"FT.CREATE", b"FT.ALIASADD")}


def read_indexes(link: Link) -> Indexes | None:
    """Return the indexes and aliases of a node. None: it has no search, or refuses to list them."""
    link.send("FT._DEFINITIONS")
    if isinstance(commands := link.receive(), list):
        return by_name(commands)
    link.send("FT._LIST")
    names = link.receive()
    return {name: [] for name in names} if isinstance(names, list) else None


def build_percent(info: Mapping[str, str]) -> int | None:
    """Return how far a node is with building its indexes, according to its INFO. None: it builds none."""
    text = info.get("search_index_build_perc", "")
    return int(text) if text.isdecimal() else None


def create_indexes(link: Link, wanted: Indexes) -> Iterator[tuple[str, str]]:
    """Create what a master lacks; it tells the other nodes. Yield each name that is left out, with the reason."""
    present = (read_indexes(link) or {}) if wanted else {}
    for name, words in sorted(wanted.items(), key=lambda item: item[1][:1] != [b"FT.CREATE"]):
        if name in present:
            if words and present[name] and present[name] != words:
                yield printable_name(name), f"{link.address} has another definition under this name, which stays."
        elif not words:
            yield printable_name(name), "Its definition cannot be read. Send its FT.CREATE to the target."
        else:
            link.send(*words)
            if isinstance(reply := link.receive(), ErrorReply):
                yield printable_name(name), f"{link.address} refuses it: {reply}"
