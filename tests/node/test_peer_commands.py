"""Tests of the limits for the replies of another server."""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable

import pytest
import trio

from cluster.node import peer_commands
from cluster.node.peer_commands import PeerConnection
from cluster.store.replication.lost_writes import _parse
from tests.support.sessions import ServerHarness


def answered(bench: ServerHarness, answer: bytes, question: Callable[[PeerConnection], Awaitable[object]]) -> object:
    """Return the result of a question to a peer that sends ``answer`` and nothing more."""
    ours, theirs = socket.socketpair()
    with theirs, PeerConnection(bench.server, ours) as link:
        ours.setblocking(False)
        theirs.sendall(answer)
        theirs.shutdown(socket.SHUT_WR)
        return trio.run(question, link)


def test_replies_come_in_order_and_errors_are_values(bench: ServerHarness) -> None:
    replies = answered(bench, b"$1\r\na\r\n$-1\r\n:0\r\n-ERR no\r\n", lambda link: link.ask(*[[b"PING"]] * 4))
    assert repr(replies) == "[b'a', None, 0, Exception('ERR no')]"


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"*20000000\r\n", "too many elements"),
        (b"*1\r\n" * 101, "nested too deeply"),
        (b"$2000000000\r\n", "its reply is too long"),
        (b"+" + b"x" * 70_000, "a line of its reply is too long"),
        (b"$50000\r\n%b\r\n" % bytes(50_000) * 2, "its replies are too long"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_reply_beyond_a_limit_ends_the_connection(
    bench: ServerHarness, answer: bytes, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_commands, "REPLY_BYTES_MAX", 90_000)
    with pytest.raises(ConnectionAbortedError, match=reason):
        answered(bench, answer, lambda link: link.ask([b"PING"], [b"PING"]))


def test_a_command_of_a_stored_stream_has_limits() -> None:
    with pytest.raises(ValueError, match="too many elements"):
        list(_parse([b"*20000000\r\n"]))
