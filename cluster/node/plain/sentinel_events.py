"""The channels of a Sentinel, and the messages that tell a subscriber about a new master."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from cluster.keyspace.glob import match_step_by_step
from cluster.resp.encode import bulk_array
from cluster.sessions.channels import SWITCH_MASTER

NAME_BYTES_MAX: Final = 64
"""No event has a longer name."""
_EVENT_STARTS: Final = (b"+", b"-", b"switch-", b"__sentinel__:")
_WILDCARDS: Final = (b"*", b"?", b"[", b"\\")


def names_event(name: bytes, *, is_pattern: bool) -> bool:
    """Return whether a channel or a pattern may be meant for a Sentinel.

    Only the beginning counts, because a client without a login must not keep the node busy with matching.
    """
    return len(name) <= NAME_BYTES_MAX and name.startswith(_EVENT_STARTS + _WILDCARDS if is_pattern else _EVENT_STARTS)


def _matches(pattern: bytes, channel: bytes) -> bool:
    """Match without compiling the pattern, which clients without a login must not cause."""
    return bool(pattern) and match_step_by_step(pattern, channel)


def switch_messages(channels: Collection[bytes], patterns: Iterable[bytes], text: bytes, *, is_resp3: bool) -> bytes:
    """Encode ``+switch-master`` for a client with these subscriptions. The result is empty if none of them matches."""
    heads = [[b"message"]] if SWITCH_MASTER in channels else []
    heads += [[b"pmessage", pattern] for pattern in patterns if _matches(pattern, SWITCH_MASTER)]
    kind = b">" if is_resp3 else b"*"
    return b"".join(kind + bulk_array([*head, SWITCH_MASTER, text])[1:] for head in heads)
