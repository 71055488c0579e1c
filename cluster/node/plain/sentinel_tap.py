"""Detects Sentinel clients among proxied connections, without doing I/O.

A master that has vanished cannot send ``+switch-master``, so the proxying node must. That node inspects the traffic
until a request shows an ordinary client, which is usually the first request after the login.

Only the master's confirmations count as subscriptions, so logins and ACL rules hold. No request of a tapped client
returns stored data, so data cannot look like a confirmation. No message follows a part of a reply.
"""

from __future__ import annotations

from typing import Final

from cluster.node.plain.sentinel_events import names_event, switch_messages
from cluster.resp.parser import ParserLimits, RequestParser

_REQUEST_BYTES_MAX: Final = 4096
_REPLY_BYTES_MAX: Final = 64 * 1024
_SUBSCRIPTIONS_MAX: Final = 64
_OF_SENTINEL_CLIENTS: Final = frozenset(
    {b"auth", b"client", b"info", b"ping", b"punsubscribe", b"role", b"select", b"sentinel", b"unsubscribe"}
)
_VALUES_PER_ELEMENT: Final = {b"*": 1, b">": 1, b"~": 1, b"%": 2}
_STRINGS: Final = (b"$", b"=")


class Tap:
    """The reader of one connection's two directions. A result of False ends its use: the client is an ordinary one."""

    def __init__(self) -> None:
        self._parser = RequestParser(ParserLimits())
        self._unread = b""
        """The beginning of a reply."""
        self._channels: dict[bytes, None] = {}
        self._patterns: dict[bytes, None] = {}
        self._has_subscribed = False
        self._is_resp3 = False

    @property
    def listens(self) -> bool:
        """True if the client waits for ``+switch-master``, and can take a message now."""
        return bool(self.messages(b""))

    def messages(self, text: bytes) -> bytes:
        """Return ``+switch-master`` with this text, once for each subscription that matches."""
        if self._unread:
            return b""
        return switch_messages(self._channels, self._patterns, text, is_resp3=self._is_resp3)

    def note_requests(self, data: bytes) -> bool:
        """Read bytes of the client, before the master gets them."""
        parser = self._parser
        if len(data) + parser.buffered_bytes + parser.argument_bytes > _REQUEST_BYTES_MAX:
            return False
        return all(map(self._note_request, parser.feed(data))) and parser.error is None

    def _note_request(self, argv: list[bytes]) -> bool:
        name = argv[0].lower()
        if name in (b"subscribe", b"psubscribe"):
            self._has_subscribed = True
            return any(names_event(word, is_pattern=name == b"psubscribe") for word in argv[1:])
        return not self._has_subscribed if name == b"hello" else name in _OF_SENTINEL_CLIENTS

    def note_replies(self, data: bytes) -> bool:
        """Read bytes of the master."""
        data, start = self._unread + data, 0
        try:
            while (reply := _next_reply(data, start)) is not None:
                self._note_reply(data[start : start + 1], reply[0])
                start = reply[1]
        except ValueError:
            return False
        self._unread = data[start:]
        return len(self._unread) <= _REPLY_BYTES_MAX and len(self._channels) + len(self._patterns) <= _SUBSCRIPTIONS_MAX

    def _note_reply(self, kind: bytes, strings: list[bytes]) -> None:
        match strings:
            case [b"subscribe" | b"psubscribe" as word, name]:
                (self._channels if word == b"subscribe" else self._patterns)[name] = None
                self._is_resp3 = kind == b">"
            case [b"unsubscribe" | b"punsubscribe" as word, name]:
                (self._channels if word == b"unsubscribe" else self._patterns).pop(name, None)


def _next_reply(data: bytes, position: int) -> tuple[list[bytes], int] | None:
    """Return the strings in a reply of RESP2 or RESP3, and its end; None if it is incomplete. Raises ValueError."""
    strings = []
    missing = 1
    while missing:
        end = data.find(b"\r\n", position)
        if end < 0:
            return None
        kind, text = data[position : position + 1], data[position + 1 : end]
        position = end + 2
        missing -= 1
        if kind in _VALUES_PER_ELEMENT:
            missing += _VALUES_PER_ELEMENT[kind] * max(int(text), 0)
        elif kind in _STRINGS and (size := int(text)) >= 0:
            strings.append(data[position : position + size])
            position += size + 2
    return (strings, position) if position <= len(data) else None
