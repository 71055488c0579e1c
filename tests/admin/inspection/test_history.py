"""The merging of the nodes' events, and ``history`` and ``watch`` with a real node."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials
from cluster.admin.inspection import history_merge
from cluster.admin.inspection.history_merge import merge, parse_event_report
from cluster.admin.watch.live_model import LiveModel
from cluster.admin.watch.live_poller import Poller
from cluster.extensions.history.events import Event, EventKind, Party, encode
from cluster.extensions.history.wording import headline
from cluster.gossip.extensions.causes import Cause
from tests.support.history import history
from tests.support.servers import OurNode, RealRedis
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

A, B, C, D = (Party(letter * 40, f"{letter}:1") for letter in "abcd")
HOUR_MS = 3_600_000


def told(node: Party, *events: Event) -> history_merge.EventReport:
    return history_merge.EventReport(node, events)


def failover(at_ms: int, winner: Party, former: Party, epoch: int, **fields: Any) -> Event:
    return Event(EventKind.FAILOVER, at_ms, winner, former, epoch=epoch, **fields)


def test_views_are_matched_by_epoch_whatever_their_times() -> None:
    there = failover(1000, B, A, 5, is_account=True, cause=Cause.SILENCE)
    back = failover(1001, A, B, 7, is_account=True, cause=Cause.COMMAND)
    again = failover(1002, B, A, 8, is_account=True, cause=Cause.CRASH)
    late = failover(HOUR_MS, B, A, 6, lost_writes=3)  # B has taken another epoch since.
    witness = told(C, failover(1, B, A, 5), failover(2, A, B, 7), failover(3, B, A, 8))

    events = merge([told(A, late, back), told(B, there, again), witness])

    assert [(event.cause, event.lost_writes) for event in events] == [
        (Cause.SILENCE, 3),
        (Cause.COMMAND, None),
        (Cause.CRASH, None),
    ]


def test_without_an_account_a_node_that_was_away_does_not_name_the_cause() -> None:
    returned = told(A, failover(HOUR_MS, B, A, 5, cause=Cause.EMPTY_MASTER))
    (event,) = merge([returned, told(C, failover(1000, B, A, 5, voters=(C,)))])
    assert (event.at_ms, event.cause, event.voters) == (1000, Cause.UNKNOWN, (C,))


def test_a_wrong_clock_is_corrected_and_a_slow_reply_is_no_wrong_clock() -> None:
    lines = [encode(Event(EventKind.STARTED, HOUR_MS + 500, Party(A.node_id))), b"damaged", 7]
    wrong = parse_event_report(A, [HOUR_MS + 1000, b"v", lines], 1000, 1000)
    slow = parse_event_report(A, [5000, b"v", []], 1000, 9000)
    assert wrong is not None and slow is not None and slow.ahead_ms == 0
    assert merge([wrong]) == [Event(EventKind.STARTED, 500, A)]


def test_each_change_of_a_node_and_each_move_is_listed_once() -> None:
    def changes(delay_ms: int) -> list[Event]:
        return [Event(kind, at_ms + delay_ms, D) for at_ms, kind in ((100, EventKind.FAILED), (200, EventKind.BACK))]

    moved = Event(EventKind.SLOTS, 5000, B, A, slot_count=10)
    to_foreign_node = [Event(EventKind.SLOTS, 6000, D, A, slot_count=count) for count in (3, 4)]
    events = merge(
        [
            told(A, *changes(0), Event(EventKind.FAILED, 300, D), to_foreign_node[0]),
            told(B, *changes(1), moved, to_foreign_node[1]),
            told(C, Event(EventKind.SLOTS, HOUR_MS, B, A, slot_count=10)),
        ]
    )
    assert events == [*changes(0), Event(EventKind.FAILED, 300, D), moved, to_foreign_node[1]]


def watched(port: int) -> list[str]:
    """Return the timeline of ``watch`` after two rounds. In the second, the node does not repeat its events."""
    model, poller = LiveModel(Address("127.0.0.1", port)), Poller(Credentials())

    async def ask() -> None:
        for now_ms in range(2):
            model.update(await poller.ask(model.addresses(), 60), now_ms)
        poller.close()

    asyncio.run(ask())
    return [event.text for event in model.report().events]


@pytest.mark.slow
def test_a_node_keeps_its_events_over_restarts_and_no_name_controls_the_terminal() -> None:
    with OurNode(cluster=True) as node:
        path = Path(node.call("CONFIG", "GET", "dir")[1].decode(), "nodes.conf.events")
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 99)
        node.call("ACL", "SETUSER", b"eve\x1b[2J\xff", "on", ">secret", "+@all", "-client|list")
        with node.raw() as operator:
            operator.call("AUTH", b"eve\x1b[2J\xff", "secret")
            with pytest.raises(ReplyError, match="NOPERM"):
                operator.call("CLUSTER", "EVENTS")
            document, lines = history(node.port, Credentials("secret", "eve\x1b[2J\udcff"))
            assert not document["ok"] and not document["events"]
            assert lines.startswith(
                f"{node.address} does not show its events to a user without CLUSTER NODES and CLIENT"
            )
            assert [each["name"] for each in document["left_out"]] == [node.address]
            operator.send("SHUTDOWN", "NOSAVE")
            eventually(lambda: not node.running)
        path.write_bytes(b"\0half a li\n" + path.read_bytes() + path.read_bytes()[:30])
        node.restart()
        eventually(lambda: (text := path.read_bytes()).count(b"started") == 2 and b"half" not in text)
        node.kill9()
        node.restart()
        eventually(lambda: path.read_bytes().count(b"started") == 3)  # PING may be answered before the start is noted.

        document, lines = history(node.port)
        texts = [event["text"].removeprefix(node.address) for event in document["events"]]
        assert texts[0] == texts[3] == " started" and texts[4:] == [" started after a crash"]
        assert texts[1] == f"100 slots assigned to {node.address}: 0-99"
        assert texts[2].startswith(r" stopped: SHUTDOWN by user eve\x1b[2J\xff from 127.0.0.1:") and texts[2] in lines
        assert watched(node.port) == [event["text"] for event in document["events"]]

        node.kill9()
        path.unlink()
        path.mkdir()
        node.restart()
        eventually(lambda: "Cannot save the last events" in node.log_text())
        assert [event["kind"] for event in history(node.port)[0]["events"]] == ["started"]
        node.call("CLUSTER", "RESET")
        assert history(node.port)[0]["events"] == []


@pytest.mark.slow
@pytest.mark.real_redis
def test_a_node_of_redis_is_named_as_one_without_events() -> None:
    with RealRedis(cluster=True) as node:
        document, lines = history(node.port)
        assert document["ok"] and not document["events"]
        assert f"{node.address} runs Redis 7.0.15 and does not report events" in lines


@pytest.mark.parametrize("arrival", [EventKind.STARTED, EventKind.JOINED])
def test_history_tells_a_replaced_node_from_its_replacement(arrival: EventKind) -> None:
    new = Party("e" * 40, D.address)
    steps = (EventKind.FAILED, D), (arrival, new), (EventKind.LEFT, D), (EventKind.FAILED, new), (EventKind.LEFT, new)

    events = merge([told(A, *(Event(kind, at_ms, node) for at_ms, (kind, node) in enumerate(steps)))])

    assert list(map(headline, events)) == [
        "d:1 has failed",
        f"d:1 {arrival.value}",
        "the former node dddddddd (replaced at d:1) left",
        "d:1 has failed",
        "d:1 left",
    ]
