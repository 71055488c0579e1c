"""Finds the safety snapshots that the nodes list, and determines which of them are on this machine."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Sequence

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import Link, call_text
from cluster.admin.nodes.node_config import read_setting
from cluster.base.machine import MACHINE
from cluster.store.recovery.safety_snapshots import AOF_SUFFIX, NAME, SafetySnapshot, listed_in


@attrs.frozen
class Listing:
    """A safety snapshot, as its node lists it."""

    node: Address
    path: str
    """The path on the node's machine."""
    file: SafetySnapshot

    @property
    def is_directory(self) -> bool:
        return self.file.name.endswith(AOF_SUFFIX)

    def fits(self, path: str) -> bool:
        """Return whether a file on this machine has the name and the size of the node's file."""
        try:
            size = MACHINE.files.stat(path).st_size
        except OSError:
            return False
        has_size = self.is_directory or self.file.size_bytes in (0, size)
        return has_size and os.path.basename(os.path.normpath(path)) == self.file.name


def list_safety_snapshots(links: Sequence[Link]) -> list[Listing]:
    """Ask the nodes for their safety snapshots. The oldest is first."""
    listings = []
    for link in links:
        if files := listed_in(call_text(link, "INFO", "persistence")):
            directory = read_setting(link, "dir") or ""
            listings += [Listing(link.address, os.path.join(directory, file.name), file) for file in files]
    return sorted(listings, key=lambda listing: listing.file.name)


def find_here(listings: Sequence[Listing]) -> tuple[list[str], list[Listing]]:
    """Return the paths of the files on this machine, and the files that are or may be elsewhere.

    Nodes on several machines often have the same directory and port, and can keep files in the same millisecond. The
    CLI cannot tell which of these files is here.
    """
    here = Counter(listing.path for listing in listings if listing.fits(listing.path))
    return list(here), [listing for listing in listings if here[listing.path] != 1 or not listing.fits(listing.path)]


def has_keys(path: str) -> bool:
    """Return whether a path is a safety snapshot (RDB file or AOF directory) rather than a lost-writes file."""
    if NAME.fullmatch(os.path.basename(os.path.normpath(path))):
        return True
    try:
        if not MACHINE.files.isfile(path):  # A pipe can be read only once.
            return False
        with MACHINE.files.open_file(path, "rb") as file:
            return file.read(6).startswith((b"REDIS", b"VALKEY"))
    except OSError:
        return False
