"""The recognition of the passed-on clients that wait for +switch-master."""

from __future__ import annotations

import pytest

from cluster.node.plain import sentinel_events
from cluster.node.plain.sentinel_tap import Tap
from tests.support.wire import encode

CHANNEL = b"+switch-master"
HELLO_REPLY = b"%2\r\n$5\r\nproto\r\n:3\r\n$7\r\nmodules\r\n*0\r\n"


def _confirmation(word: bytes, name: bytes, kind: bytes = b"*") -> bytes:
    return kind + b"3" + encode(word, name)[2:] + b":1\r\n"


def _subscribed() -> Tap:
    tap = Tap()
    assert tap.note_requests(encode("SUBSCRIBE", CHANNEL))
    assert tap.note_replies(_confirmation(b"subscribe", CHANNEL))
    return tap


def test_a_confirmed_subscriber_gets_the_message() -> None:
    assert _subscribed().messages(b"text") == encode("message", CHANNEL, "text")


def test_patterns_and_resp3_in_single_bytes() -> None:
    tap = Tap()
    requests = encode("HELLO", 3) + encode("SENTINEL", "get-master-addr-by-name", "x") + b"psubscribe +s* +odown\r\n"
    replies = (
        HELLO_REPLY + b"_\r\n" + b"".join(_confirmation(b"psubscribe", name, b">") for name in (b"+s*", b"+odown"))
    )
    assert all(tap.note_requests(bytes([byte])) for byte in requests)
    assert all(tap.note_replies(bytes([byte])) for byte in replies)
    assert tap.messages(b"text") == b">" + encode("pmessage", "+s*", CHANNEL, "text")[1:]


def test_a_request_causes_no_matching_before_the_master_has_allowed_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(sentinel_events, "match_step_by_step")
    assert Tap().note_requests(encode("PSUBSCRIBE", "*[" + "0-9" * 20 + "]"))


def test_a_refused_subscriber_gets_nothing() -> None:
    tap = Tap()
    assert tap.note_requests(encode("SUBSCRIBE", CHANNEL))
    assert tap.note_replies(b"-NOAUTH Authentication required.\r\n")
    assert not tap.listens


def test_a_string_that_looks_like_a_confirmation_is_none() -> None:
    tap, text = Tap(), _confirmation(b"subscribe", CHANNEL)
    assert tap.note_requests(encode("PING", text))
    assert tap.note_replies(encode(text)[4:])
    assert not tap.listens


@pytest.mark.parametrize(
    "replies",
    [_confirmation(b"unsubscribe", CHANNEL), encode("pong", "cut off")[:-1]],
    ids=["unsubscribed", "inside a reply"],
)
def test_no_message_follows(replies: bytes) -> None:
    tap = _subscribed()
    assert tap.note_replies(replies)
    assert tap.messages(b"text") == b""


@pytest.mark.parametrize(
    "request_",
    [
        *(encode("LRANGE", "list", 0, -1), encode("SUBSCRIBE", "news"), encode("PSUBSCRIBE", "news.*")),
        *(encode("RESET"), encode("HELLO", 2), encode("PING", "x" * 5000), b"*x\r\n"),
    ],
    ids=lambda data: repr(data[:24]),
)
def test_other_requests_end_the_tap(request_: bytes) -> None:
    assert not _subscribed().note_requests(request_)


@pytest.mark.parametrize("replies", [b"$x\r\n", b"$100000\r\n" + b"x" * 70_000], ids=["invalid", "large"])
def test_other_replies_end_the_tap(replies: bytes) -> None:
    assert not _subscribed().note_replies(replies)
