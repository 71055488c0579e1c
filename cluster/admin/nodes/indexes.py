"""The search indexes and aliases of a node, as the commands that create them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, TypeAlias

from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, Link, call_optional, exchange, is_error, raise_error, read_info
from cluster.admin.errors import Refused, ReplyError, is_temporary
from cluster.admin.printable import printable_name

Indexes: TypeAlias = dict[bytes, list[bytes]]
"""The command for each name. It is empty if the node does not tell it, as Redis does not."""
_COUNT_FIELD: Final = "search_number_of_indexes"


class HiddenIndexes(Refused):
    """A refusal, because a node may have indexes that the CLI's user cannot list."""

    def __init__(self, link: Link) -> None:
        self.reason = f"The user may not list all search indexes of {link.address}. It needs +@search and %R~*."
        super().__init__(f"[ERR] {self.reason}")


def by_name(commands: Iterable[list[bytes]]) -> Indexes:
    """Return FT.CREATE and FT.ALIASADD commands by the names that they create."""
    return {words[1]: words for words in commands if len(words) > 2 and words[0] in (b"FT.CREATE", b"FT.ALIASADD")}


def read_indexes(link: Link) -> Indexes:
    """Return all indexes and aliases of a node. Raises HiddenIndexes, or ReplyError if the node does not tell them."""
    if isinstance(commands := call_optional(link, "FT._DEFINITIONS"), list):
        return by_name(commands)
    reply = call_optional(link, "FT._LIST")
    # INFO counts all indexes, even if FT._LIST is renamed, or leaves out those that the user may not read.
    names = reply if isinstance(reply, list) else []
    count = read_info(link, "search").get(_COUNT_FIELD, "")
    is_forbidden = is_error(commands, "NOPERM") or is_error(reply, "NOPERM")
    if count.isdecimal():
        is_complete = int(count) <= len(names)
    else:
        is_complete = not is_forbidden and (isinstance(reply, list) or is_error(reply, "ERR unknown command"))
    if not is_complete:
        if not is_forbidden:
            raise_error(link, reply)
        raise HiddenIndexes(link)
    return {name: [] for name in names}


def passes_indexes_on(link: Link) -> bool:
    """Return whether a node is one of Hashslot that can search.

    A server looks a command up before it checks permissions or its own state, so these errors show that it has search.
    """
    reply = exchange(link, "FT._DEFINITIONS")
    return isinstance(reply, list) or is_error(reply, "NOPERM") or is_temporary(str(reply))


def build_percent(info: Mapping[str, str]) -> int | None:
    """Return how far a node is with building its indexes, according to its INFO. None: it builds none."""
    text = info.get("search_index_build_perc", "")
    return int(text) if text.isdecimal() else None


def lacks_indexes(replica_info: Mapping[str, str], master_info: Mapping[str, str]) -> bool:
    """Return whether a replica that can search counts fewer indexes in its INFO than its master."""
    own, wanted = (info.get(_COUNT_FIELD, "") for info in (replica_info, master_info))
    return own.isdecimal() and wanted.isdecimal() and int(own) < int(wanted)


def create_indexes(context: Context, link: Link, wanted: Indexes) -> Iterator[tuple[str, str]]:
    """Create what a master lacks; it tells the other nodes. Yield each name that is left out, with the reason."""
    try:
        present = context.read_with_retries(read_indexes, link) if wanted else {}
    except (HiddenIndexes, ReplyError):
        present = {}  # The master refuses each name that it has or cannot create.
    for name, words in sorted(wanted.items(), key=lambda item: item[1][:1] != [b"FT.CREATE"]):
        if name in present:
            if words and present[name] and present[name] != words:
                yield printable_name(name), f"{link.address} has a different definition under this name, which is kept."
        elif not words:
            yield printable_name(name), "Its definition cannot be read. Send its FT.CREATE to the target."
        elif isinstance(reply := exchange(link, *words), ErrorReply):
            yield printable_name(name), f"{link.address} refuses it: {reply}"
