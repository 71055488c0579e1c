"""Stories with several clients, run on a node and on a real server. All clients must receive the same after each step.

A story is a text with one step per line, in shell words with Python's escapes:

    # Blocked clients are served in their order
    a: BLPOP k 0             client a sends a command; compare what all clients receive
    b: RPUSH k 1
    a?                       wait until a receives something, for example after a timeout
    a!: BLPOP k 0.01         send and wait in one step, if a reply may come early on one of the servers
    b&: CLUSTER DELSLOTS 1   compare only after the next step
    a3: HELLO 3              clients whose name ends in 3 use RESP3 from the beginning
    b: CLIENT UNBLOCK $a     $a is the id of client a
    a: RAW *1\\r\\n$4\\r\\n   send these bytes
    a: CLOSE                 close the connection
    let k expire             let the key k expire soon, and wait for that

After each step, another connection sends TIME three times. The first may overtake the step's command, unless the step
has a ``!``. That matters where those commands are counted, as in the slow log.

A client connects when a step first names it. A regular expression hides parts of the replies that always differ:
``a: CLIENT LIST ~ (id|age)=\\d+`` for one step, ``hide (id|age)=\\d+`` for all following steps.
"""

from __future__ import annotations

import re
import select
import shlex
import socket
import time
from collections.abc import Iterator
from typing import Any

from tests.support.differential.servers import BothServers
from tests.support.differential.vocabulary import Request
from tests.support.servers import Server
from tests.support.waiting import PATIENCE
from tests.support.wire import encode

_CLOSED = b"<closed>"
_PATIENCE_S = PATIENCE
_SHORT_LIFE_MS = 200
"""The time to live of an expiring key. Even on a busy machine, both servers get the command before it ends."""
_STEP = re.compile(r"(?P<client>\w+)(?P<kind>[!&]?:|\?)\s*(?P<rest>.*)")
_UNCOMPARED = re.compile(r"\w+&:")
_EXPIRY = re.compile(r"let (?P<key>\S+) expire")
_HIDING = " ~ "
_BULK_SIZE = re.compile(rb"[$=]\d+(?=\r\n)")
"""The size of a bulk string, which depends on hidden parts."""
_FENCE = re.compile(rb'\+[\d.]+ \[0 [\d.:]+\] "TIME"\r\n')
"""The output of MONITOR for this module's own requests."""


class _ToldTooLateError(Exception):
    """The error for a key that expired before both servers got its time. One may have deleted it at once; try again."""


class _Client:
    """One connection to one server. It keeps the received bytes until :meth:`take`."""

    def __init__(self, port: int, *, resp3: bool) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=_PATIENCE_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._heard = b""
        self._open = True
        if resp3:
            self.send(encode("HELLO", "3"))
            self.wait()
            self.take()
        self.send(encode("CLIENT", "ID"))
        self.wait()
        self.id = self.take().strip()[1:]

    def send(self, data: bytes) -> None:
        try:
            self._socket.sendall(data)
        except ConnectionError:
            self._end()

    def wait(self) -> None:
        """Wait until data has arrived. Fails for a client that a previous step has blocked for ever."""
        if not self._heard and self._open:
            readable, _, _ = select.select([self._socket], [], [], _PATIENCE_S)
            assert readable, "no answer: has an earlier step blocked this client?"
            self._receive()

    def _receive(self) -> None:
        while self._open and select.select([self._socket], [], [], 0)[0]:
            try:
                chunk = self._socket.recv(1 << 16)
            except ConnectionError:
                chunk = b""
            if chunk:
                self._heard += chunk
            else:
                self._end()

    def _end(self) -> None:
        if self._open:
            self._open = False
            self._heard += _CLOSED

    def take(self) -> bytes:
        self._receive()
        heard, self._heard = self._heard, b""
        return heard

    def close(self) -> None:
        self._open = False
        self._socket.close()


class _Side:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.clients: dict[str, _Client] = {}
        self._fence = _Client(server.port, resp3=False)

    def client(self, name: str) -> _Client:
        if name not in self.clients:
            self.clients[name] = _Client(self.server.port, resp3=name.endswith("3"))
        return self.clients[name]

    def call(self, *words: str) -> bytes:
        self._fence.send(encode(*words))
        self._fence.wait()
        return self._fence.take()

    def heard(self) -> dict[str, bytes]:
        """Return all data that the clients have received as a result of the steps so far."""
        for _pass in range(3):  # The server may send a result only at the end of the next pass of its event loop.
            self.call("TIME")
        taken = {name: _FENCE.sub(b"", client.take()) for name, client in self.clients.items()}
        return {name: data for name, data in taken.items() if data}

    def end_story(self) -> None:
        for client in self.clients.values():
            client.close()
        self.clients.clear()

    def close(self) -> None:
        self.end_story()
        self._fence.close()


class Stage(BothServers):
    """A node of this package and a real server, on which stories run."""

    def __init__(self, *, cluster: bool = False, **directives: Any) -> None:
        super().__init__(cluster=cluster, **directives)
        self._sides: list[_Side] = []
        self._hidden: list[re.Pattern[bytes]] = []

    def connect(self) -> None:
        self._sides = [_Side(server) for server in self.servers]

    def close(self) -> None:
        for side in self._sides:
            side.close()
        super().close()

    def play(self, story: str) -> Iterator[tuple[str, str | None]]:
        """Run a story. Yield each step with the difference between the servers, or None."""
        for side in self._sides:
            side.end_story()
            side.call("CLIENT", "UNPAUSE")
            flushed = side.call("FLUSHALL")
            assert flushed == b"+OK\r\n", f"an earlier story left the server unusable: {flushed!r}"
            side.call("FUNCTION", "FLUSH")
            side.call("SCRIPT", "FLUSH")
            side.call("CONFIG", "RESETSTAT")
        hidden: list[re.Pattern[bytes]] = []
        for line in story.strip().splitlines():
            if not line.strip() or line.startswith("#"):
                continue
            if line.startswith("hide "):
                hidden.append(_pattern(line[5:]))
                continue
            self._hidden = [*hidden, *self._step(line)]
            if _UNCOMPARED.match(line):
                continue
            ours, theirs = (self._comparable(side) for side in self._sides)
            yield line, None if ours == theirs else f"ours:   {ours}\n  theirs: {theirs}"
        for side in self._sides:
            side.end_story()

    def check(self, story: str) -> None:
        """Run a story. Raises AssertionError at the first difference, with all steps up to it."""
        while True:
            try:
                self._check_once(story)
            except _ToldTooLateError:
                continue  # Start again. play() resets the servers.
            return

    def _check_once(self, story: str) -> None:
        told = []
        for line, difference in self.play(story):
            told.append(line)
            assert difference is None, "\n".join(["what was heard differs:", *told, f"  {difference}"])

    def _comparable(self, side: _Side) -> dict[str, bytes]:
        heard = side.heard()
        for name, data in heard.items():
            for pattern in self._hidden:
                data = pattern.sub(b"~", data)
            heard[name] = _BULK_SIZE.sub(b"$", data) if self._hidden else data
        return heard

    def _step(self, line: str) -> list[re.Pattern[bytes]]:
        """Do one step on both servers. Return the patterns to hide in its results."""
        expiry = _EXPIRY.fullmatch(line)
        if expiry is not None:
            due_ms = int(time.time() * 1000) + _SHORT_LIFE_MS
            for side in self._sides:
                side.call("PEXPIREAT", expiry["key"], str(due_ms))
            if time.time() * 1000 >= due_ms:
                raise _ToldTooLateError
            time.sleep(max(due_ms + 2 - time.time() * 1000, 0) / 1000)
            return []
        step = _STEP.fullmatch(line)
        assert step is not None, f"not a step: {line}"
        if step["kind"] == "?":
            for side in self._sides:
                side.client(step["client"]).wait()
            return []
        rest, _, hidden = step["rest"].partition(_HIDING)
        for side in self._sides:
            client = side.client(step["client"])
            if rest == "CLOSE":
                client.close()
                del side.clients[step["client"]]
            elif rest.startswith("RAW "):
                client.send(_unescaped(rest[4:]))
            else:
                client.send(encode(*self._request(side, rest)))
        if step["kind"] == "!:":
            for side in self._sides:
                side.client(step["client"]).wait()
        return [_pattern(hidden)] if hidden else []

    @staticmethod
    def _request(side: _Side, text: str) -> Request:
        return tuple(
            side.client(word[1:]).id if word.startswith("$") and word[1:].isalnum() else _unescaped(word)
            for word in shlex.split(text)
        )


def _pattern(text: str) -> re.Pattern[bytes]:
    return re.compile(text.encode("latin-1"))


def _unescaped(word: str) -> bytes:
    return word.encode("latin-1").decode("unicode-escape").encode("latin-1")


def stories(text: str) -> dict[str, str]:
    """Split a file into stories by title. Titles are lines that begin with ``# ``."""
    parts = re.split(r"^# (.+)$", text, flags=re.MULTILINE)
    return {title: body for title, body in zip(parts[1::2], parts[2::2], strict=True) if body.strip()}
