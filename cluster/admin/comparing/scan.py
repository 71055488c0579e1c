"""The comparison of two sides: each key of one is looked up in the other, and the other is scanned for extra keys.

Lookups need neither equal encodings nor equal shards, and no memory that grows with the number of keys.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from cluster.admin.cli_context import Context
from cluster.admin.comparing.sides import Backup, Servers, States, read_both
from cluster.admin.comparing.suspects import Finding, Pair, Suspects, mismatch_of
from cluster.admin.connection import read_info
from cluster.admin.loading.equality import Mismatch, is_same_payload
from cluster.admin.loading.key_loader import bounded
from cluster.base.clock import unix_ms

CATCH_UP_MS: Final = 30_000
_POLL_MS: Final = 2
_LIBRARY_PAUSE_S: Final = 1


class Outcome(NamedTuple):
    key_count: int
    keys: list[Finding]
    libraries: dict[str, Mismatch]
    has_overflowed: bool
    lagging: list[str]
    """The sides that have not caught up with the side that they replicate."""


def compare_sides(context: Context, source: Servers | Backup, target: Servers | Backup) -> Outcome:
    """Compare two sides, of which at most one is a backup."""
    replication = _Replication(context, source, target)
    # By a clock that is ahead, missing keys would pass as expired.
    lead_ms = min((node.clock.least_ms for side in (source, target) for node in side.surveys if node.clock), default=0)
    pair = Pair(
        source, target, lambda: unix_ms() + lead_ms, replication.catch_up, replication.exists, replication.master
    )
    first, second = (target, source) if isinstance(target, Backup) else (source, target)
    assert isinstance(second, Servers)
    suspects = Suspects()
    pair.catch_up()
    with context.console.progress("Comparing", first.key_count + second.key_count) as bar:
        key_count = done = 0
        for database, ones, others in _both_states(first, second):
            keys = _disagreeing(ones, others, pair)
            suspects.add(database, keys)
            if isinstance(first, Backup):
                first.keep(database, ((key, ones[key]) for key in keys))
            bar.show(done := (key_count := key_count + len(ones)))
            if suspects.has_overflowed:
                break
        for database, keys in () if suspects.has_overflowed else second.names():
            suspects.add(database, first.lacking(database, keys))
            bar.show(done := done + len(keys))
            if suspects.has_overflowed:
                break
    findings = suspects.examine(context, pair)
    return Outcome(key_count, findings, _libraries(context, pair), suspects.has_overflowed, replication.lagging)


def _both_states(first: Servers | Backup, second: Servers) -> Iterator[tuple[int, States, States]]:
    """Yield the keys of ``first`` in batches of limited size: the database, and their states on both sides."""
    if isinstance(first, Backup):
        for database, states in first.states():
            yield database, states, second.read(database, list(states))
        return
    for database, keys in first.names():
        for batch in bounded(keys, first.sizes(database, keys)):
            yield database, *read_both(first, second, database, batch)


def _disagreeing(ones: States, others: States, pair: Pair) -> list[bytes]:
    """Return the keys whose states differ. Most have equal bytes, and need no decoding."""
    keys, now_ms = [], pair.now_ms()
    for key, one in ones.items():
        other = others[key]
        if one == other or (one[1] == other[1] and one[0] and other[0] and is_same_payload(one[0], other[0])):
            continue
        if mismatch_of(one, other, now_ms, is_replicated=pair.is_replicated):
            keys.append(key)
    return keys


def _libraries(context: Context, pair: Pair) -> dict[str, Mismatch]:
    """Return the libraries that differ in two looks. A client needs a moment to load one on every master."""

    def look() -> dict[str, Mismatch]:
        pair.catch_up()
        source, target = pair.source.libraries(), pair.target.libraries()
        found = {}
        for name in sorted(source.keys() | target.keys()):
            ones, others = source.get(name, {None}), target.get(name, {None})
            if ones != others:
                is_lacking = None in ones ^ others
                found[name] = (Mismatch.MISSING if None in others else Mismatch.EXTRA) if is_lacking else Mismatch.VALUE
        return found

    if not (first := look()):
        return first
    context.sleep_s(_LIBRARY_PAUSE_S)
    return {name: mismatch for name, mismatch in look().items() if name in first}


class _Replication:
    """The link between two sides that are a master and its replica, or two replicas of one master.

    A key can stand still on both while its last write is still on its way, so each look waits for the earlier writes.
    """

    def __init__(self, context: Context, *sides: Servers | Backup) -> None:
        self._context = context
        self._sides = [side for side in sides if isinstance(side, Servers)]
        infos = [node.info for side in self._sides for node in side.surveys]
        self.exists = (
            len(self._sides) == len(infos) == 2
            and infos[0].get("master_replid") == infos[1].get("master_replid")
            and any(info["role"] != "master" for info in infos)
        )
        masters = (side for side in self._sides if self.exists and side.surveys[0].info["role"] == "master")
        self.master = next(masters, None)
        self.lagging: list[str] = []

    def catch_up(self) -> None:
        if self.exists and not self.lagging:
            offsets = {side: _offset(side) for side in self._sides}
            behind, wanted = min(offsets, key=offsets.__getitem__), max(offsets.values())
            if not self._context.wait_until(lambda: _offset(behind) >= wanted, CATCH_UP_MS, _POLL_MS):
                self.lagging.append(behind.name)


def _offset(side: Servers) -> int:
    info = read_info(side.router.link(side.surveys[0].address), "replication")
    return int(info.get("slave_repl_offset") or info.get("master_repl_offset", "0"))
