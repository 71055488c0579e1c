"""What a side holds under one key, and how two such states differ."""

from __future__ import annotations

from typing import Final, TypeAlias

from cluster.admin.loading.equality import Mismatch, is_same_deadline, value_mismatch
from cluster.admin.loading.payloads import Entry, entry_of, has_expired
from cluster.admin.nodes.clocks import TOLERANCE_MS

State: TypeAlias = tuple[bytes | None, int]
"""The replies to DUMP and PEXPIRETIME."""
States: TypeAlias = dict[bytes, State]
ABSENT: Final[State] = None, -2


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
