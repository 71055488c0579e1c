"""The second look at keys that have disagreed, which tells a real difference from a write that is on its way.

A key is *equal* if the sides ever agree, and *different* if they never do although both have stood still at the end.
Otherwise it is *undecided*. For example, a client increments a counter on master A, and replica B is always one step
behind. One look finds 7 on A and 6 on B, and the next 8 on A and 7 on B. Both have had 7, so the key is equal.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import attrs

from cluster.admin.cli_context import Context
from cluster.admin.comparing.sides import Side, State, States, read_both
from cluster.admin.loading.equality import Mismatch, is_same_deadline, value_mismatch
from cluster.admin.loading.key_loader import BATCH_KEYS, bounded
from cluster.admin.loading.payloads import FOOTER_BYTES, Entry, entry_of, has_expired
from cluster.admin.nodes.clocks import TOLERANCE_MS

SUSPECTS_MAX: Final = 100_000
LOOKS_MIN: Final = 4
WATCH_MS_MIN: Final = 4000
WATCH_MS_MAX: Final = 15_000
"""How long a suspect that keeps changing is watched."""
STILL_MS: Final = 2000
_PAUSE_MS_MIN, _PAUSE_MS_MAX = 10, 1000
_PAUSE_PER_LOOK: Final = 3
"""A pause takes so many times as long as the look before it. Few suspects thus get many looks, at a low load."""


class Finding(NamedTuple):
    """A key on which the sides have never agreed."""

    database: int
    key: bytes
    mismatch: Mismatch
    is_decided: bool


def mismatch_of(source: State, target: State, now_ms: int, *, is_replicated: bool = False) -> Mismatch | None:
    """Return how two states of a key differ, or None. A key that is about to expire may be absent from either side."""
    one, other = _entry(source), _entry(target)
    if one is None or other is None:
        if (present := one or other) is None or has_expired(present, now_ms + TOLERANCE_MS):
            return None
        return Mismatch.MISSING if one else Mismatch.EXTRA
    if mismatch := value_mismatch(one, other, now_ms, is_replicated=is_replicated):
        return mismatch
    return None if is_same_deadline(one.expire_ms, other.expire_ms) else Mismatch.TTL


def _entry(state: State) -> Entry | None:
    payload, expire_ms = state
    return (
        None if payload is None or expire_ms == -2 else entry_of(0, b"", payload, None if expire_ms < 0 else expire_ms)
    )


def _digest(state: State) -> int:
    payload, expire_ms = state
    return 0 if payload is None else hash((payload[:-FOOTER_BYTES], expire_ms))


@attrs.define
class Suspect:
    """The last look at a key."""

    source: int | None = None
    target: int | None = None
    mismatch: Mismatch | None = None
    changed_ms: int = 0

    def agrees(self, source: State, target: State, look_ms: int, now_ms: int, *, is_replicated: bool = False) -> bool:
        """Take a look into account, and return whether the sides have agreed. ``now_ms`` is a Unix time."""
        one, other = _digest(source), _digest(target)
        if (one, other) == (self.source, self.target):
            return False
        if other in (one, self.source) or one == self.target:
            return True
        self.source, self.target, self.changed_ms = one, other, look_ms
        self.mismatch = mismatch_of(source, target, now_ms, is_replicated=is_replicated)
        return self.mismatch is None

    def is_still(self, look_ms: int) -> bool:
        return look_ms - self.changed_ms >= STILL_MS


class Pair(NamedTuple):
    """The two sides of a comparison."""

    source: Side
    target: Side
    now_ms: Callable[[], int]
    """Returns the Unix time by the servers' clocks."""
    catch_up: Callable[[], None]
    """Waits until a side that replicates the other has all of its earlier writes."""
    is_replicated: bool
    master: Side | None = None
    """The side that the other one replicates."""

    def read(self, database: int, keys: Sequence[bytes]) -> tuple[States, States]:
        """Read both sides. A replica comes after its master, so that the last write has had time to reach it."""
        if self.master is None:
            return read_both(self.source, self.target, database, keys)
        ahead = self.master.read(database, keys)
        if self.master is self.source:
            return ahead, self.target.read(database, keys)
        return self.source.read(database, keys), ahead


class Suspects:
    """The keys that have disagreed, up to ``SUSPECTS_MAX``."""

    def __init__(self) -> None:
        self._keys: dict[int, dict[bytes, Suspect]] = defaultdict(dict)
        self.has_overflowed = False

    def __len__(self) -> int:
        return sum(map(len, self._keys.values()))

    def add(self, database: int, keys: Iterable[bytes]) -> None:
        room, known = SUSPECTS_MAX - len(self), self._keys[database]
        new = [key for key in keys if key not in known]
        self.has_overflowed |= len(new) > room
        known.update((key, Suspect()) for key in new[:room])

    def examine(self, context: Context, pair: Pair) -> list[Finding]:
        """Watch the keys for up to ``WATCH_MS_MAX``, and return those on which the sides have never agreed."""
        findings: list[Finding] = []
        began_ms = looks = 0
        while len(self):
            pair.catch_up()
            look_ms = context.now_ms()
            began_ms = began_ms if looks else look_ms
            self._look(pair, look_ms)
            looks += 1
            if looks >= LOOKS_MIN and look_ms - began_ms >= WATCH_MS_MIN:
                findings += self._conclude(look_ms, is_last=look_ms - began_ms >= WATCH_MS_MAX)
            if len(self):
                pause_ms = _PAUSE_PER_LOOK * (context.now_ms() - look_ms)
                context.sleep_s(min(max(pause_ms, _PAUSE_MS_MIN), _PAUSE_MS_MAX) / 1000)
        return sorted(findings, key=lambda finding: (finding.database, finding.key))

    def _conclude(self, look_ms: int, *, is_last: bool) -> Iterator[Finding]:
        """Stop watching the keys that stand still, or all keys after the last look."""
        for database, known in self._keys.items():
            for key in [key for key, suspect in known.items() if is_last or suspect.is_still(look_ms)]:
                suspect = known.pop(key)
                assert suspect.mismatch is not None
                is_decided = suspect.is_still(look_ms) and suspect.mismatch is not Mismatch.OPAQUE
                yield Finding(database, key, suspect.mismatch, is_decided)

    def _look(self, pair: Pair, look_ms: int) -> None:
        for database, known in self._keys.items():
            names = list(known)
            for keys in (names[start : start + BATCH_KEYS] for start in range(0, len(names), BATCH_KEYS)):
                sizes = map(max, pair.source.sizes(database, keys), pair.target.sizes(database, keys))
                for batch in bounded(keys, sizes):
                    (source, target), now_ms = pair.read(database, batch), pair.now_ms()
                    for key in batch:
                        if known[key].agrees(
                            source[key], target[key], look_ms, now_ms, is_replicated=pair.is_replicated
                        ):
                            del known[key]
