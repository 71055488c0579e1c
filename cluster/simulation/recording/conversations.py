"""The requests of one client's connection, each with its reply. A transaction is one request.

The world's own clients connect from the server's machine. Such a connection gets the lane of the client whose key it
uses first. The others are the operator's.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

import attrs

from cluster.simulation.application.call_sites import current_sites
from cluster.simulation.machines.node import Node
from cluster.simulation.recording.events import Event, Request, TraceKind
from cluster.simulation.recording.resp import Error, Push, Reader, Value, is_command
from cluster.simulation.recording.texts import joined, reply_text, word_text
from cluster.simulation.system.network import Endpoint
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Flag

if TYPE_CHECKING:
    from cluster.simulation.recording.recorder import Recording

OnArrival: TypeAlias = Callable[[int], None]
"""A function that gets the time at which some bytes have arrived."""
OPERATOR: Final = "operator"
TEST: Final = "test"
"""The lane of a simulated test's own requests."""
_SUBSCRIPTIONS: Final = frozenset(
    prefix + name for prefix in (b"", b"P", b"S") for name in (b"SUBSCRIBE", b"UNSUBSCRIBE")
)
_PUBLICATIONS: Final = (b"message", b"pmessage", b"smessage")
_WAITS: Final = (b"WAIT", b"WAITAOF")
_INTRODUCTIONS: Final = ([b"CLIENT", b"SETINFO"], [b"CLIENT", b"MAINT_NOTIFICATIONS"])
"""Libraries send these on each new connection, and ignore an error. A page hides them with the heartbeats."""


@attrs.define
class Awaited:
    """A command that waits for its reply."""

    request: Request
    words: list[bytes]
    is_last: bool
    """False within a transaction."""
    replies: int = 1
    is_secret: bool = False
    """True for the end of a transaction whose reply can show passwords."""


class Conversation:
    """Both directions of a client's connection."""

    def __init__(self, recording: Recording, client_end: Endpoint, *, is_proxied: bool = False) -> None:
        assert client_end.peer is not None
        assert isinstance(client_end.peer.host, Node)
        self._recording, self._server_end, self._node = recording, client_end.peer, client_end.peer.host
        self.client_end, self._is_passed_on = client_end, is_proxied
        self.incarnation = client_end.host.incarnation
        self.is_of_application = client_end.host is not self._node
        """False for the operator and the world's own clients, which repeat no write."""
        self.last_open_ms = recording.now_ms
        """The last time at which the client could still wait for a reply."""
        self._lane = OPERATOR if client_end.host is self._node else client_end.host.name
        self._keyless: list[Request] | None = [] if self._lane == OPERATOR else None
        """The requests so far, while the connection may still turn out to be of one of the world's clients."""
        self._commands, self._replies = Reader(takes_inline=True), Reader()
        self._awaited: deque[Awaited] = deque()
        self._transaction: Request | None = None
        self._database = 0
        self._has_secret_reply = False
        self._channels: dict[bool, int] = {}
        """The numbers of shard channels (True) and of other subscriptions, while messages look like replies (RESP2)."""
        self._reply_mode = b"ON"

    def note_if_open(self) -> bool:
        """Note the time if the client's end of the connection is still open. Return whether it is."""
        end = self.client_end
        if end.is_gone or end.is_broken or end.has_input_ended:
            return False
        self.last_open_ms = self._recording.now_ms
        return True

    # -- requests ---------------------------------------------------------------------------------------

    def client_sends(self, data: bytes) -> list[OnArrival]:
        """Note the commands that ``data`` completes."""
        requests = [self._add(words) for words in self._commands.values(data) if is_command(words)]
        return [partial(self._arrive, request) for request in requests if request is not None]

    def _add(self, words: list[bytes]) -> Request | None:
        """Add a command. Return its request if that is complete."""
        recording, name, request = self._recording, words[0].upper(), self._transaction
        text = recording.passwords.command_text(words)
        if request is None:
            kind = TraceKind.HEARTBEAT if [word.upper() for word in words[:2]] in _INTRODUCTIONS else TraceKind.REQUEST
            request = Request(
                kind, recording.now_ms, self._lane, text, self._node.name, node=self._node, connection=self
            )
            if self._lane in recording.functions or self._lane == TEST:
                request.call_sites = current_sites()
            request.may_block = bool(self._awaited) and self._awaited[-1].request.may_block
            self._has_secret_reply = False
            recording.events.append(request)
            recording.requests.append(request)
            if self._keyless is not None:
                self._keyless.append(request)
        elif not request.text.endswith("; …"):
            request.text = joined([request.text, text], "; ")
        request.digest = hash((request.digest, *words))
        self._note_keys(request, words)
        is_open = name == b"MULTI" or (self._transaction is not None and name not in (b"EXEC", b"DISCARD", b"RESET"))
        self._transaction = request if is_open else None
        if name == b"SELECT" and words[-1].isdigit() and len(words[-1]) < 10:
            self._database = int(words[-1])
        elif name == b"RESET":
            self._database, self._reply_mode = 0, b"ON"
        self._has_secret_reply |= name in (b"ACL", b"CONFIG")
        gets_reply = self._gets_reply(words)
        if gets_reply:
            replies = max(len(words) - 1, 1) if name in _SUBSCRIPTIONS else 1
            is_secret = name == b"EXEC" and self._has_secret_reply
            self._awaited.append(Awaited(request, words[:3], not is_open, replies, is_secret))
        if not gets_reply or name in (b"DISCARD", b"RESET"):  # Such a write is neither acknowledged nor repeated.
            request.written, request.read, request.flushes = [], [], False
        if is_open:
            return None
        if self._is_passed_on:
            request.front = recording.take_original(request)
        return request

    def _gets_reply(self, words: list[bytes]) -> bool:
        mode = self._reply_mode
        if [word.upper() for word in words[:2]] == [b"CLIENT", b"REPLY"] and len(words) == 3:
            mode = self._reply_mode = words[2].upper()
        elif mode == b"SKIP":
            self._reply_mode = b"ON"
        return mode not in (b"OFF", b"SKIP")

    def _note_keys(self, request: Request, words: list[bytes]) -> None:
        row = self._node.server.commands.resolve(words) if hasattr(self._node, "server") else None
        if row is None or not row.accepts(len(words)) or row.is_shard_pubsub:
            return
        has_keys = row.has_keys and row.name != b"migrate"  # Its keys change their place, and not their value.
        keys = [(self._database, key) for key in keys_of(row, words)] if has_keys else []
        if row.is_write or (row.runs_script and not row.name.endswith(b"_ro")):
            request.written += keys
        elif row.flags & Flag.READONLY:
            request.read += keys
        request.may_block |= bool(row.flags & Flag.BLOCKING) or row.name.upper() in _WAITS
        request.flushes |= row.name in (b"flushall", b"flushdb", b"swapdb")
        if keys and self._keyless is not None:
            item = next((item for item in self._recording.world.clients.items if keys[0][1] in item.keys), None)
            if item is not None:
                self._lane = f"client {word_text(item.keys[0])}"
                for earlier in self._keyless:
                    earlier.lane = self._lane
            self._keyless = None

    def _arrive(self, request: Request, now_ms: int) -> None:
        request.arrived_ms, node = now_ms, self._node
        if self._server_end.address[1] == node.settings.cluster_plain_port and not node.is_master:
            request.is_front = True
            self._recording.unproxied[node.name].append(request)
        else:
            self._recording.versions.arrived(request, self._server_end)

    # -- replies ----------------------------------------------------------------------------------------

    def server_sends(self, data: bytes) -> list[OnArrival]:
        """Note the replies and pushes that ``data`` completes."""
        found: list[OnArrival] = []
        for value in self._replies.values(data):
            if self._is_push(value):
                text = self._recording.passwords.hide(reply_text(value))
                push = Event(TraceKind.PUSH, self._recording.now_ms, self._node.name, text, self._lane)
                self._recording.events.append(push)
                found.append(push.arrive)
            elif (request := self._take_reply(value)) is not None:
                found.append(partial(self._answer, request))
        return found

    def _is_push(self, value: Value) -> bool:
        """Return whether a value answers no command. Note the number of subscriptions in a confirmation."""
        first = value[0] if isinstance(value, list) and value and isinstance(value[0], bytes) else b""
        name = self._awaited[0].words[0].upper() if self._awaited else None
        is_listening = any(self._channels.values())
        if first.upper() in _SUBSCRIPTIONS and (first.upper() == name or is_listening):
            if type(value) is list:
                self._channels[first in (b"ssubscribe", b"sunsubscribe")] = value[-1]
            return first.upper() != name
        if name == b"RESET" and value == name:
            self._channels.clear()
        return name is None or isinstance(value, Push) or (is_listening and first in _PUBLICATIONS)

    def _take_reply(self, value: Value) -> Request | None:
        """Give a reply to the oldest command. Return its request if that has all replies."""
        awaited = self._awaited[0]
        request, is_error = awaited.request, isinstance(value, Error)
        awaited.replies -= 1
        if awaited.replies and not is_error:
            return None
        self._awaited.popleft()
        if not request.is_refused:  # The first error of a transaction tells more than EXECABORT.
            is_hidden = awaited.is_secret and not is_error
            request.reply = "(redacted)" if is_hidden else self._recording.passwords.reply_text(awaited.words, value)
            request.is_refused, request.is_void = is_error, _is_void(value)
        if not awaited.is_last:
            return None
        request.replied_ms = self._recording.now_ms
        self._recording.versions.replied(request)
        return request

    def _answer(self, request: Request, now_ms: int) -> None:
        request.answered_ms = now_ms


def _is_void(reply: Value) -> bool:
    return all(map(_is_void, reply)) if isinstance(reply, list) else reply in (None, 0)
