"""Loads function libraries for ``restore`` and ``import``, without deleting any of the target's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cluster.admin.address import Address
from cluster.admin.connection import Link, call
from cluster.admin.loading.key_router import KeyRouter
from cluster.store.persistence.function_payload import dump_libraries


def read_libraries(link: Link) -> dict[bytes, bytes]:
    """Return the sources of a node's function libraries by their names."""
    rows = (dict(zip(row[::2], row[1::2], strict=True)) for row in call(link, "FUNCTION", "LIST", "WITHCODE"))
    return {row[b"library_name"]: row[b"library_code"] for row in rows}


def compare_libraries(
    router: KeyRouter, libraries: Mapping[bytes, bytes], *, replace: bool
) -> tuple[dict[Address, list[bytes]], dict[bytes, Address]]:
    """Return the names to load on each master, and for some names a master that has other code under that name."""
    wanted: dict[Address, list[bytes]] = {}
    differing: dict[bytes, Address] = {}
    for address in router.masters if libraries else ():
        present = read_libraries(router.link(address))
        others = [name for name, source in libraries.items() if present.get(name) != source]
        differing |= {name: address for name in others if name in present}
        if names := [name for name in others if replace or name not in present]:
            wanted[address] = names
    return wanted, differing


def load_libraries(link: Link, sources: Sequence[bytes]) -> None:
    """Give a master libraries, all or none. Raises ReplyError."""
    call(link, "FUNCTION", "RESTORE", dump_libraries(sources), "REPLACE")
