"""Recognises the requests of Sentinel clients, and records the state of a proxied one. It does no I/O.

A connection to a Sentinel outlasts the master, so the proxying node must take it over. That node inspects the traffic
until a request shows an ordinary client, which is usually the first request after the login. It records the logins and
subscriptions that the master has confirmed, and the requests without a reply. None of these requests returns stored
data, so data cannot look like a confirmation, and all may run twice.
"""

from __future__ import annotations

import re
from collections import deque
from typing import Final, NamedTuple

from cluster.base.resp.parser import ParserLimits, RequestParser
from cluster.node.plain.sentinel_events import names_event

_REQUEST_BYTES_MAX: Final = 4096
_REPLY_BYTES_MAX: Final = 64 * 1024
_RECORDS_MAX: Final = 64
"""The limit for each of logins, subscriptions and unanswered requests."""
_SETUP: Final = frozenset({b"auth", b"hello", b"select", b"client|setname", b"client|setinfo", b"client|capa"})
_WITHOUT_EFFECT: Final = frozenset(
    {b"info", b"ping", b"role", b"acl|whoami", b"client|getname", b"client|id", b"client|info"}
    | {b"client|maint_notifications"}  # It is refused.
)
_SUBSCRIBE: Final = (b"subscribe", b"psubscribe")
_UNSUBSCRIBE: Final = (b"unsubscribe", b"punsubscribe")
_EVENT_CHARACTERS: Final = re.compile(rb"[-+a-z*?\[\]^\\]+")
"""Those of event names and of wildcards. A subscriber of ``+4930123`` or ``*.orders`` is an ordinary client."""
_VALUES_PER_ELEMENT: Final = {b"*": 1, b">": 1, b"~": 1, b"%": 2}
_STRINGS: Final = (b"$", b"=")


def _name_of(argv: list[bytes]) -> bytes:
    name = argv[0].lower()
    return name + b"|" + argv[1].lower() if name in (b"acl", b"client") and len(argv) > 1 else name


def asks_sentinel(argv: list[bytes]) -> bool:
    """Return whether a request is meant for a Sentinel: a query, or a subscription to events."""
    name = argv[0].lower()
    if name in _SUBSCRIBE:
        is_pattern = name == b"psubscribe"
        return any(names_event(word, is_pattern=is_pattern) and _EVENT_CHARACTERS.fullmatch(word) for word in argv[1:])
    return name == b"sentinel"


def suits_sentinel(argv: list[bytes]) -> bool:
    """Return whether a Sentinel client may send this request.

    It may subscribe to any channel: StackExchange.Redis begins with one of its own.
    """
    name = _name_of(argv)
    if name in _SUBSCRIBE + _UNSUBSCRIBE:
        return len(argv) > 1
    return name in _SETUP or name in _WITHOUT_EFFECT or name == b"sentinel"


class Replay(NamedTuple):
    """The requests that continue a connection in a new session."""

    setup: list[list[bytes]]
    subscriptions: list[list[bytes]]
    unanswered: list[list[bytes]]
    """The client has had the replies to all other requests."""


class Tap:
    """The reader of one connection's two directions. A result of False ends its use: the client is an ordinary one."""

    def __init__(self) -> None:
        self._parser = RequestParser(ParserLimits())
        self._unread = b""
        """The beginning of a reply."""
        self._unanswered: deque[list[bytes]] = deque()
        self._confirmations = 0
        """The replies so far to the first unanswered request, which gets one for each channel."""
        self._setup: list[list[bytes]] = []
        self._subscriptions: dict[tuple[bytes, bytes], None] = {}
        """The command and the name of each subscription."""
        self.has_asked = False
        """True once the client has sent a request that is meant for a Sentinel."""

    def replay(self) -> Replay | None:
        """Return the requests that continue the connection. None in the middle of a request or of a reply."""
        if self._unread or self._confirmations or self._parser.pending:
            return None
        return Replay(self._setup, [list(argv) for argv in self._subscriptions], list(self._unanswered))

    def note_requests(self, data: bytes) -> bool:
        """Read bytes of the client, before the master gets them."""
        parser = self._parser
        if len(data) + parser.buffered_bytes + parser.argument_bytes > _REQUEST_BYTES_MAX:
            return False
        for argv in parser.feed(data):
            if not suits_sentinel(argv):
                return False
            self.has_asked = self.has_asked or asks_sentinel(argv)
            self._unanswered.append(argv)
        return parser.error is None and len(self._unanswered) <= _RECORDS_MAX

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
        return len(self._unread) <= _REPLY_BYTES_MAX and max(len(self._setup), len(self._subscriptions)) <= _RECORDS_MAX

    def _note_reply(self, kind: bytes, strings: list[bytes]) -> None:
        """Match a reply with its request. Raises ValueError if there is none, or for an ordinary client's message."""
        if kind in b"*>" and len(strings) > 2 and strings[0] in (b"message", b"pmessage"):
            if not self.has_asked:
                raise ValueError
            return
        if not self._unanswered:
            raise ValueError
        argv = self._unanswered[0]
        name = _name_of(argv)
        if kind == b"-":
            pass
        elif name in _SETUP:
            self._setup.append(argv)
        elif name in _SUBSCRIBE + _UNSUBSCRIBE:
            self._confirmations += 1
            if name in _SUBSCRIBE:
                self._subscriptions[name, argv[self._confirmations]] = None
            else:
                self._subscriptions.pop((name.replace(b"un", b""), argv[self._confirmations]), None)
            if self._confirmations < len(argv) - 1:
                return
        self._confirmations = 0
        self._unanswered.popleft()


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
