"""The second look at keys that have disagreed, which tells a real difference from a write that is on its way.

A key is *equal* if the sides agree at one moment (pairs.py), and *different* if they never do although both have stood
still at the end. Otherwise it is *undecided*.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import attrs

from cluster.admin.cli_context import Context
from cluster.admin.comparing.pairs import Batch, Look, Pair
from cluster.admin.comparing.states import State
from cluster.admin.loading.equality import Mismatch
from cluster.admin.loading.key_loader import BATCH_KEYS, bounded
from cluster.admin.loading.payloads import FOOTER_BYTES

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


def _digest(state: State) -> int:
    payload, expire_ms = state
    return 0 if payload is None else hash((payload[:-FOOTER_BYTES], expire_ms))


@attrs.define
class Suspect:
    """The last look at a key."""

    digests: tuple[int, int] | None = None
    mismatch: Mismatch | None = None
    changed_ms: int = 0

    def agrees(self, key: bytes, look: Look, pair: Pair, read_ms: int) -> bool:
        """Take into account a look that has ended at ``read_ms``, and return whether the sides agree in it."""
        source, target = look.source[key], look.target[key]
        digests = None if key in look.changing else (_digest(source), _digest(target))
        if digests is not None and digests == self.digests:
            return False
        self.digests, self.changed_ms = digests, read_ms
        if digests is not None or self.mismatch is None:  # Decoding a large key in each look would leave few looks.
            self.mismatch = pair.mismatch(source, target, pair.now_ms())
        return digests is not None and self.mismatch is None

    def is_still(self, look_ms: int) -> bool:
        return look_ms - self.changed_ms >= STILL_MS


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
            self._look(context, pair)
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
                is_decided = suspect.is_still(look_ms) and suspect.mismatch is not Mismatch.OPAQUE
                yield Finding(database, key, suspect.mismatch or Mismatch.VALUE, is_decided)

    def _look(self, context: Context, pair: Pair) -> None:
        for look in pair.looks(self._batches(pair), rereads=len(self) <= BATCH_KEYS):
            known, read_ms = self._keys[look.database], context.now_ms()
            for key in look.source:
                if known[key].agrees(key, look, pair, read_ms):
                    del known[key]

    def _batches(self, pair: Pair) -> Iterator[Batch]:
        for database, known in self._keys.items():
            names = list(known)
            for keys in (names[start : start + BATCH_KEYS] for start in range(0, len(names), BATCH_KEYS)):
                sizes = map(max, pair.source.sizes(database, keys), pair.target.sizes(database, keys))
                yield from ((database, batch) for batch in bounded(keys, sizes))
