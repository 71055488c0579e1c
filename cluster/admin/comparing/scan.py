"""The comparison of two sides: each key of one is looked up in the other, and the other is scanned for extra keys.

Lookups need neither equal encodings nor equal shards, and no memory that grows with the number of keys.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from cluster.admin.cli_context import Context
from cluster.admin.comparing.pairs import Look, Pair, pair_of
from cluster.admin.comparing.sides import Backup, Servers
from cluster.admin.comparing.suspects import Finding, Suspects
from cluster.admin.loading.equality import Mismatch, is_same_payload
from cluster.admin.loading.key_loader import bounded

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
    pair = pair_of(context, source, target)
    first, second = (target, source) if isinstance(target, Backup) else (source, target)
    assert isinstance(second, Servers)
    suspects = Suspects()
    pair.catch_up()
    with context.console.progress("Comparing", first.key_count + second.key_count) as bar:
        key_count = done = 0
        for look in _looks(first, pair):
            keys = _disagreeing(look, pair)
            suspects.add(look.database, keys)
            if isinstance(first, Backup):
                first.keep(look.database, ((key, look.source[key]) for key in keys))
            bar.show(done := (key_count := key_count + len(look.source)))
            if suspects.has_overflowed:
                break
        for database, keys in () if suspects.has_overflowed else second.names():
            suspects.add(database, first.lacking(database, keys))
            bar.show(done := done + len(keys))
            if suspects.has_overflowed:
                break
    findings = suspects.examine(context, pair)
    return Outcome(key_count, findings, _libraries(context, pair), suspects.has_overflowed, pair.lagging)


def _looks(first: Servers | Backup, pair: Pair) -> Iterator[Look]:
    """Read the keys of ``first`` on both sides, in batches of limited size. A backup counts as the source in them."""
    if isinstance(first, Backup):
        second = pair.source if first is pair.target else pair.target
        return (Look(database, states, second.read(database, list(states))) for database, states in first.states())
    return pair.looks(
        (database, batch) for database, keys in first.names() for batch in bounded(keys, first.sizes(database, keys))
    )


def _disagreeing(look: Look, pair: Pair) -> list[bytes]:
    """Return the keys that are not known to be equal. Most have equal bytes, and need no decoding."""
    keys, others, now_ms = list(look.changing), look.target, pair.now_ms()
    for key, one in look.source.items():
        other = others[key]
        if one == other or (one[1] == other[1] and one[0] and other[0] and is_same_payload(one[0], other[0])):
            continue
        if key not in look.changing and pair.mismatch(one, other, now_ms):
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
