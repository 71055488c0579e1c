"""Tests of the discovery requests to one entry."""

from __future__ import annotations

import pytest

from cluster.extensions.bootstrap.discovery import ANSWER_MS, CONNECT_MS, FAST_POLL_MS, Discovery
from cluster.gossip.effects import OpenLink
from cluster.gossip.wire.messages import MessageType
from tests.extensions.bootstrap.harness import NodeHarness, empty
from tests.support.engines import START_MS, of_kind, stranger

FIRST, SECOND = "10.0.0.1", "10.0.0.2"


class Caller(NodeHarness):
    """A node whose list has the one entry ``a:1``."""

    def __init__(self, *addresses: str) -> None:
        super().__init__("a")
        self.all: Discovery = self.discovery()
        self.contact = self.all.contacts["a:1"]
        self.all.note_addresses("a", addresses)

    def called(self, after_ms: int = 0, pause_ms: int = FAST_POLL_MS) -> list[str]:
        """Advance the calls, and return the addresses of the new ones."""
        self.wait(after_ms)
        self.all.advance(lambda _entry: pause_ms, lambda: empty("m"))
        return [effect.host for effect in of_kind(self.ctx.take_bus(), OpenLink)]

    def is_answered_by(self, letter: str) -> bool:
        link = self.contact.link or self.link_from(FIRST)
        return self.all.note_answer(link, self.header(stranger(letter), MessageType.MODULE), empty(letter))


def test_a_name_is_looked_up_once_in_a_pause_and_called_when_it_has_an_address() -> None:
    node = Caller()

    assert node.called() == node.called(FAST_POLL_MS - 1) == []
    assert node.all.lookups == ["a"]
    node.all.note_addresses("b", (SECOND,))
    assert node.called() == []
    node.all.note_addresses("a", (FIRST,))
    assert node.contact.problem == "it has not answered yet"
    assert node.called() == [FIRST]


def test_an_address_is_not_looked_up() -> None:
    node = Caller()
    node.settings.cluster_members = (f"{FIRST}:1",)
    node.all.follow_settings()

    assert node.called() == [FIRST]
    assert node.all.lookups == []


def test_an_entry_has_one_connection_at_a_time_and_a_pause_after_it() -> None:
    node = Caller(FIRST)

    assert node.called() == [FIRST]
    node.all.follow_settings()
    assert node.called(FAST_POLL_MS) == []
    assert node.is_answered_by("a")
    assert node.called() == [FIRST]
    assert node.is_answered_by("a")
    assert node.called(FAST_POLL_MS - 1) == []


@pytest.mark.parametrize(
    ("is_connected", "limit_ms", "problem"),
    [(False, CONNECT_MS, "does not accept connections"), (True, ANSWER_MS, "does not answer")],
)
def test_a_connection_that_takes_too_long_gives_way_to_the_next_address(
    is_connected: bool, limit_ms: int, problem: str
) -> None:
    node = Caller(FIRST, SECOND)
    node.called()
    node.contact.link.is_accepted, node.contact.link.peer_ip = is_connected, FIRST * is_connected

    assert node.called(limit_ms - 1) == []
    node.all.query_all()
    assert node.called() == []
    assert node.called(1) == [SECOND]
    assert problem in node.contact.problem


def test_a_closed_connection_ends_the_attempt_and_an_unchanged_lookup_keeps_the_next_address() -> None:
    node = Caller(FIRST, SECOND)
    node.called()
    node.contact.link.is_open = False
    node.called()

    node.all.note_addresses("a", (FIRST, SECOND))

    assert node.called(FAST_POLL_MS) == [SECOND]


def test_an_answer_counts_only_on_the_link_of_its_request_and_only_for_a_while() -> None:
    node = Caller(FIRST)
    assert not node.is_answered_by("a")
    assert node.all.answers() == {}

    node.called()
    node.is_answered_by("a")
    node.wait(ANSWER_MS + FAST_POLL_MS)
    assert list(node.all.answers()) == ["a:1"]
    node.wait(1)
    assert node.all.answers() == {}


def test_an_answer_tells_since_when_the_same_node_answers() -> None:
    node, times = Caller(FIRST), []
    for letter in "aab":
        node.called(1000)
        node.is_answered_by(letter)
        times.append(node.contact.answer.since_ms - START_MS)

    assert times == [1000, 1000, 3000]


def test_an_answer_is_dropped_when_the_name_has_none_of_its_former_addresses() -> None:
    node = Caller(FIRST)
    node.called()
    node.is_answered_by("a")

    node.all.note_addresses("a", (FIRST, SECOND))
    assert node.all.answers()
    node.all.note_addresses("a", ())
    assert not node.all.answers()
    assert node.contact.problem == "its name does not resolve"


def test_news_end_a_long_pause() -> None:
    node = Caller(FIRST)
    node.called()
    node.is_answered_by("a")

    node.all.query_soon("unknown:1")
    node.all.query_soon("a:1")
    assert node.called(FAST_POLL_MS, pause_ms=30_000) == []
    node.all.query_soon("a:1")
    assert node.called(pause_ms=30_000) == [FIRST]
    node.is_answered_by("a")
    node.all.query_all()
    assert node.called(pause_ms=30_000) == [FIRST]
