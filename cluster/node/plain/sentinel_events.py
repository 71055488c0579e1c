"""The channels of a Sentinel, and the messages that tell a subscriber about a new master."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from cluster.resp.encode import bulk_array
from cluster.sessions.channels import SWITCH_MASTER, channel_matcher

_CHANNELS: Final = (
    *(SWITCH_MASTER, b"switch-master", b"+reset-master", b"+sentinel", b"+slave", b"+replica"),
    *(b"+sdown", b"-sdown", b"+odown", b"-odown", b"+slave-reconf-done", b"+replica-reconf-done"),
    *(b"+failover-end", b"+failover-end-for-timeout", b"+convert-to-slave", b"+role-change", b"-role-change"),
)
"""The names to which libraries subscribe on a Sentinel. Only the first one has messages here."""
_PREFIXES: Final = frozenset(name[:size] + b"*" for name in _CHANNELS for size in range(len(name) + 1))
"""The patterns that count. Other patterns would need compiling, which clients without a login must not cause."""


def names_event(name: bytes, *, is_pattern: bool) -> bool:
    """Return whether a channel or a pattern is meant for the events of a Sentinel."""
    return name in _CHANNELS or (is_pattern and name in _PREFIXES)


def switch_messages(channels: Collection[bytes], patterns: Iterable[bytes], text: bytes, *, is_resp3: bool) -> bytes:
    """Encode ``+switch-master`` for a client with these subscriptions. The result is empty if none of them matches."""
    heads = [[b"message"]] if SWITCH_MASTER in channels else []
    heads += [[b"pmessage", pattern] for pattern in patterns if channel_matcher(pattern)(SWITCH_MASTER)]
    kind = b">" if is_resp3 else b"*"
    return b"".join(kind + bulk_array([*head, SWITCH_MASTER, text])[1:] for head in heads)
