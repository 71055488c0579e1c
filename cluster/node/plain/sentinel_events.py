"""The channels of a Sentinel, and the messages that tell a subscriber about a new master."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from cluster.keyspace.glob import match_step_by_step
from cluster.resp.encode import bulk_array
from cluster.sessions.channels import SWITCH_MASTER

_CHANNELS: Final = (
    *(SWITCH_MASTER, b"switch-master", b"+reset-master", b"+sentinel", b"+slave", b"+replica"),
    *(b"+sdown", b"-sdown", b"+odown", b"-odown", b"+slave-reconf-done", b"+replica-reconf-done"),
    *(b"+failover-end", b"+failover-end-for-timeout", b"+convert-to-slave", b"+role-change", b"-role-change"),
)
"""The events to which libraries subscribe on a Sentinel. Only the first one has messages here."""
NAME_BYTES_MAX: Final = 64
"""No event has a longer name."""


def names_event(name: bytes, *, is_pattern: bool) -> bool:
    """Return whether a channel or a pattern is meant for a Sentinel. The name of each event begins with a sign."""
    if len(name) > NAME_BYTES_MAX:
        return False
    if name.startswith((b"+", b"-", b"__sentinel__:")) or name in _CHANNELS:
        return True
    return is_pattern and any(_matches(name, channel) for channel in _CHANNELS)


def _matches(pattern: bytes, channel: bytes) -> bool:
    """Match without compiling the pattern, which clients without a login must not cause."""
    return bool(pattern) and match_step_by_step(pattern, channel)


def switch_messages(channels: Collection[bytes], patterns: Iterable[bytes], text: bytes, *, is_resp3: bool) -> bytes:
    """Encode ``+switch-master`` for a client with these subscriptions. The result is empty if none of them matches."""
    heads = [[b"message"]] if SWITCH_MASTER in channels else []
    heads += [[b"pmessage", pattern] for pattern in patterns if _matches(pattern, SWITCH_MASTER)]
    kind = b">" if is_resp3 else b"*"
    return b"".join(kind + bulk_array([*head, SWITCH_MASTER, text])[1:] for head in heads)
