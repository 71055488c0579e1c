"""The search indexes and aliases of a node, as the commands that create them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TypeAlias

from cluster.admin.connection import ErrorReply, Link, Reply, read_info
from cluster.admin.errors import Refused
from cluster.admin.printable import printable_name

Indexes: TypeAlias = dict[bytes, list[bytes]]
"""The command for each name. It is empty if the node does not tell it, as Redis does not."""


class HiddenIndexes(Refused):
    """A refusal, because a node may have indexes that the CLI's user cannot list."""

    def __init__(self, link: Link) -> None:
        self.reason = f"The user may not list all search indexes of {link.address}. It needs +@search and %R~*."
        super().__init__(f"[ERR] {self.reason}")


def by_name(commands: Iterable[list[bytes]]) -> Indexes:
    """Return FT.CREATE and FT.ALIASADD commands by the names that they create."""
    return {words[1]: words for words in commands if len(words) > 2 and words[0] in (b"FT.CREATE", b"FT.ALIASADD")}


def _is_forbidden(reply: Reply) -> bool:
    return isinstance(reply, ErrorReply) and str(reply).startswith("NOPERM")


def read_indexes(link: Link) -> Indexes | None:
    """Return all indexes and aliases of a node. None: it has no search. Raises HiddenIndexes."""
    link.send("FT._DEFINITIONS")
    if isinstance(commands := link.receive(), list):
        return by_name(commands)
    link.send("FT._LIST")
    reply = link.receive()
    is_forbidden = _is_forbidden(commands) or _is_forbidden(reply)
    if not (is_forbidden or isinstance(reply, list)):
        return None
    # FT._LIST leaves out the indexes that the user may not read, but INFO counts all.
    names = reply if isinstance(reply, list) else []
    count = read_info(link, "search").get("search_number_of_indexes", "")
    if int(count) > len(names) if count.isdecimal() else is_forbidden:
        raise HiddenIndexes(link)
    return {name: [] for name in names}


def passes_indexes_on(link: Link) -> bool:
    """Return whether a node is one of Hashslot that can search. Its user needs no permission for that."""
    link.send("FT._DEFINITIONS")
    return isinstance(reply := link.receive(), list) or _is_forbidden(reply)


def build_percent(info: Mapping[str, str]) -> int | None:
    """Return how far a node is with building its indexes, according to its INFO. None: it builds none."""
    text = info.get("search_index_build_perc", "")
    return int(text) if text.isdecimal() else None


def create_indexes(link: Link, wanted: Indexes) -> Iterator[tuple[str, str]]:
    """Create what a master lacks; it tells the other nodes. Yield each name that is left out, with the reason."""
    try:
        present = (read_indexes(link) or {}) if wanted else {}
    except HiddenIndexes:
        present = {}  # The master refuses each name that it has.
    for name, words in sorted(wanted.items(), key=lambda item: item[1][:1] != [b"FT.CREATE"]):
        if name in present:
            if words and present[name] and present[name] != words:
                yield printable_name(name), f"{link.address} has a different definition under this name, which is kept."
        elif not words:
            yield printable_name(name), "Its definition cannot be read. Send its FT.CREATE to the target."
        else:
            link.send(*words)
            if isinstance(reply := link.receive(), ErrorReply):
                yield printable_name(name), f"{link.address} refuses it: {reply}"
