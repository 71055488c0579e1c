"""The recognition of the proxied Sentinel clients, and the record of their state."""

from __future__ import annotations

import pytest

from cluster.node.plain import sentinel_events
from cluster.node.plain.sentinel_tap import Replay, Tap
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


def test_the_replay_restores_what_the_master_has_confirmed_in_single_bytes() -> None:
    tap = Tap()
    requests = b"auth wrong\r\nhello 3\r\nsentinel masters\r\npsubscribe +s* +odown\r\npunsubscribe +odown\r\nping\r\n"
    replies = b"-WRONGPASS\r\n" + HELLO_REPLY + b"*0\r\n"
    replies += b"".join(_confirmation(b"psubscribe", name, b">") for name in (b"+s*", b"+odown"))
    replies += b">" + encode("pmessage", "+s*", "+sdown", "text")[1:] + _confirmation(b"punsubscribe", b"+odown", b">")
    assert all(tap.note_requests(bytes([byte])) for byte in requests)
    assert all(tap.note_replies(bytes([byte])) for byte in replies)
    assert tap.replay() == Replay([[b"hello", b"3"]], [[b"psubscribe", b"+s*"]], [[b"ping"]])


def test_a_login_alone_shows_no_sentinel_client() -> None:
    tap = Tap()
    assert tap.note_requests(encode("AUTH", "word") + encode("PING"))
    assert (tap.has_asked, _subscribed().has_asked) == (False, True)


@pytest.mark.parametrize("name", [b"news", b"-100123", b"*.orders", b"__sentinel__:hello"])
def test_the_first_message_of_an_ordinary_subscriber_ends_the_tap(name: bytes) -> None:
    tap = Tap()
    assert tap.note_requests(encode("PSUBSCRIBE", name)) and tap.note_replies(_confirmation(b"psubscribe", name))
    assert not tap.has_asked
    assert not tap.note_replies(encode("pmessage", name, "channel", "text"))


def test_a_request_causes_no_matching_before_the_master_has_allowed_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(sentinel_events, "matches")
    assert Tap().note_requests(encode("PSUBSCRIBE", "*[" + "0-9" * 20 + "]"))


def test_a_refused_subscription_is_not_restored() -> None:
    tap = Tap()
    assert tap.note_requests(encode("SUBSCRIBE", CHANNEL))
    assert tap.note_replies(b"-NOAUTH Authentication required.\r\n")
    assert tap.replay() == Replay([], [], [])


def test_a_string_that_looks_like_a_confirmation_is_none() -> None:
    tap, text = Tap(), _confirmation(b"subscribe", CHANNEL)
    assert tap.note_requests(encode("PING", text))
    assert tap.note_replies(encode(text)[4:])
    assert tap.replay() == Replay([], [], [])


@pytest.mark.parametrize(
    ("requests", "replies"),
    [
        (encode("PING")[:-1], b""),
        (encode("PING"), encode("pong", "")[:-1]),
        (encode("SUBSCRIBE", "+a", "+b"), _confirmation(b"subscribe", b"+a")),
    ],
    ids=["inside a request", "inside a reply", "between confirmations"],
)
def test_a_connection_cannot_be_continued(requests: bytes, replies: bytes) -> None:
    tap = _subscribed()
    assert tap.note_requests(requests) and tap.note_replies(replies)
    assert tap.replay() is None


@pytest.mark.parametrize(
    "request_",
    [
        *(encode("LRANGE", "list", 0, -1), encode("SSUBSCRIBE", "news"), encode("UNSUBSCRIBE")),
        *(
            encode("RESET"),
            encode("CLIENT", "REPLY", "OFF"),
            encode("PING") * 65,
            encode("PING", "x" * 5000),
            b"*x\r\n",
        ),
    ],
    ids=lambda data: repr(data[:24]),
)
def test_other_requests_end_the_tap(request_: bytes) -> None:
    assert not _subscribed().note_requests(request_)


@pytest.mark.parametrize("replies", [b"$x\r\n", b"$100000\r\n" + b"x" * 70_000], ids=["invalid", "large"])
def test_other_replies_end_the_tap(replies: bytes) -> None:
    assert not _subscribed().note_replies(replies)
