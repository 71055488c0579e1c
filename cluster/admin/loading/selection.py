"""The part of the keys that a restore concerns, and the keys that a target has in that part."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Set

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import call_text
from cluster.admin.errors import UsageError
from cluster.admin.loading.key_loader import BATCH_KEYS
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.payloads import matcher
from cluster.admin.nodes.databases import key_counts, scan_keys
from cluster.admin.nodes.node_table import ALL_SLOTS, slots_text
from cluster.admin.printable import printable_name
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.slots.ranges import SlotRangeError, expand, parse_range


@attrs.define
class Selection:
    """The keys of some slots that match one of some patterns, in all databases."""

    slots: Set[int] = ALL_SLOTS
    patterns: tuple[bytes, ...] = ()  # Without patterns, every key matches.
    spared: set[tuple[int, bytes]] = attrs.field(factory=set)
    """Databases and keys that are no part of it, because the backup's value cannot be restored."""
    _matchers: list[Callable[[bytes], bool]] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._matchers = list(map(matcher, self.patterns))

    @property
    def is_everything(self) -> bool:
        return len(self.slots) == SLOT_COUNT and not self.patterns and not self.spared

    def has(self, database: int, key: bytes, slot: int) -> bool:
        if slot not in self.slots or (database, key) in self.spared:
            return False
        return not self._matchers or any(matches(key) for matches in self._matchers)

    def __str__(self) -> str:
        text = "the keys" if self.patterns else "all keys"
        if len(self.slots) < SLOT_COUNT:
            text = f"the keys of the slots {short_slots_text(self.slots)}"
        if self.patterns:
            text += " that match " + " or ".join(f"'{printable_name(pattern)}'" for pattern in self.patterns)
        return text + (f", except {len(self.spared)} that are skipped" if self.spared else "")


def short_slots_text(slots: Set[int]) -> str:
    """Return the first ranges of some slots for a message."""
    ranges = slots_text(slots).split(",")
    return ",".join(ranges[:8]) + (",..." if len(ranges) > 8 else "")


def parse_slots(text: str) -> frozenset[int]:
    """Parse a text such as ``0-99,120``. The brackets in which the CLI prints slots are allowed."""
    try:
        return frozenset(expand(parse_range(piece.strip("[]")) for piece in text.split(",")))
    except SlotRangeError as error:
        raise UsageError(f"[ERR] {error}. Example: --slots 0-99,120") from None


def scan(router: KeyRouter, address: Address, database: int, *options: bytes) -> Iterator[list[bytes]]:
    """Yield the keys of one database of a node, in batches."""
    count = BATCH_KEYS - 24  # SCAN can return a few keys more, which would need a batch of their own.
    return scan_keys(lambda: router.link(address, database), *options, count=count)


def selected_keys(router: KeyRouter, selection: Selection) -> Iterator[tuple[Address, int, list[bytes]]]:
    """Yield the target's keys in the selection, in batches, each with its master and database."""
    options = (b"MATCH", *selection.patterns) if len(selection.patterns) == 1 else ()
    for address in router.masters:
        for database in key_counts(call_text(router.link(address), "INFO", "keyspace")):
            for keys in scan(router, address, database, *options):
                if chosen := [key for key in keys if selection.has(database, key, key_slot(key))]:
                    yield address, database, chosen
