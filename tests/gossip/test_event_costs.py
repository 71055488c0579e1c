"""The work of an event at two cluster sizes, counted in executed lines, so that a loop without calls counts too."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

import pytest

from benchmarks.support.played_nodes import cluster_of
from cluster.extensions.history.journal import Journal
from cluster.extensions.history.observer import Observer
from cluster.gossip.effects import Send
from cluster.gossip.failure_detection.failure_detector import add_failure_report
from cluster.gossip.nodes import Link
from cluster.gossip.nodes_conf.serializer import NodesConfContent
from cluster.gossip.transport.connection import Connection
from cluster.gossip.transport.outbox import Outbox
from cluster.gossip.wire.codec import encode
from cluster.gossip.wire.messages import Gossip, MessageType
from tests.support.engines import TIMEOUT_MS, UNIX_OFFSET_MS, EngineHarness, of_kind, sent

SMALL, LARGE = 48, 192


def lines_of(event: Callable[[], object]) -> int:
    """Count the lines of the cluster protocols. Other threads and the finalizers of other tests run none here."""
    count = 0

    def trace(frame: FrameType, kind: str, _argument: object) -> Any:
        nonlocal count
        count += kind == "line"
        name = frame.f_globals.get("__name__", "")
        return trace if name.startswith(("cluster.gossip", "cluster.failover", "cluster.extensions.history")) else None

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        event()
    finally:
        sys.settrace(before)
    return count


class Crowd(EngineHarness):
    """A master that suspects a third of the shards."""

    def __init__(self, size: int) -> None:
        super().__init__()
        self._start(cluster_of(size, 6379, 16379))
        self.state.size, self.state.health_clock.evidence_since_ms = size // 2, 0
        _, *peers = self.state.nodes.values()
        for node in peers:
            self.link_to(node)
            node.members, node.answered_ms = self.state.pongs.members.digest, self.now_ms
        masters = [node for node in peers if node.is_master]
        self.voters = masters[size // 6 :]
        self.lost = [node for master in masters[: size // 6] for node in (master, *master.replicas)]
        self.engine.suspect([node.node_id for node in self.lost], self.now_ms)

    def given_reports(self, missing: int) -> None:
        for voter in self.voters[: self.state.quorum - 1 - missing]:
            for node in self.lost:
                add_failure_report(self.engine.context, node, voter)

    def lines_of_message(self, kind: MessageType, body: Gossip) -> int:
        sender = self.voters[-1]
        link = self.engine.link_accepted(sender.ip, "", self.now_ms)
        message = self.message(sender, kind, body, members=sender.members)
        return lines_of(lambda: self.engine.on_message(link, message, self.now_ms)) + self.lines_of_encoding()

    def lines_of_encoding(self) -> int:
        sends = of_kind(self.engine.context.take_bus(), Send)
        self.effects += sends
        return lines_of(lambda: [encode(send.message) for send in sends])


def failure_report(bench: Crowd) -> float:
    bench.given_reports(missing=2)
    return bench.lines_of_message(MessageType.PONG, Gossip(tuple(map(bench.entry, bench.lost[:16]))))


def each_fail_of_a_last_report(bench: Crowd) -> float:
    bench.given_reports(missing=1)
    lines = bench.lines_of_message(MessageType.PONG, Gossip(tuple(map(bench.entry, bench.lost))))
    assert len(sent(bench.effects, MessageType.FAIL)) == len(bench.lost) * (len(bench.state.nodes) - 1)
    return lines / len(bench.lost)


def answer_that_names_all_suspects(bench: Crowd) -> float:
    bench.lines_of_message(MessageType.PING, Gossip())
    return bench.lines_of_message(MessageType.PING, Gossip())


def each_ping_of_a_tick(bench: Crowd) -> float:
    bench.given_reports(missing=2)
    now_ms = bench.now_ms + TIMEOUT_MS // 2
    lines = lines_of(lambda: bench.engine.tick(now_ms, now_ms + UNIX_OFFSET_MS)) + bench.lines_of_encoding()
    return lines / len(sent(bench.effects, MessageType.PING))


def vote(bench: Crowd) -> float:
    master, replica = bench.lost[:2]
    bench.engine.declare_failed([master.node_id], bench.now_ms)
    link = bench.engine.link_accepted(replica.ip, "", bench.now_ms)
    request = bench.message(replica, MessageType.FAILOVER_AUTH_REQUEST, current_epoch=1000)
    lines = lines_of(lambda: bench.engine.on_message(link, request, bench.now_ms))
    assert bench.state.last_vote_epoch == 1000
    return lines


def each_of_many_broadcasts(bench: Crowd) -> float:
    links = tuple(Link(number, False, None, 1) for number in range(len(bench.state.nodes)))
    connections = {link.link_id: Connection(link) for link in links}
    outbox = Outbox(connections, print)
    lines = sum(lines_of(lambda: outbox.add(links, b"FAIL")) for _ in bench.lost) + lines_of(outbox._distribute)
    assert len({id(chunk) for each in connections.values() for chunk in each.chunks}) == 1
    return lines / len(bench.lost)


@pytest.mark.parametrize(
    "cost",
    [
        failure_report,
        each_fail_of_a_last_report,
        answer_that_names_all_suspects,
        each_ping_of_a_tick,
        vote,
        each_of_many_broadcasts,
    ],
)
def test_cpu_cost_of_a_failure_report_ping_vote_or_broadcast_does_not_grow_with_cluster_size(
    cost: Callable[[Crowd], float],
) -> None:
    assert 0 < cost(Crowd(LARGE)) <= 1.1 * cost(Crowd(SMALL))


def test_nodes_conf_save_and_event_detection_run_only_a_few_lines_per_unchanged_node() -> None:
    def costs(bench: Crowd) -> tuple[int, int]:
        content, observer = NodesConfContent(bench.state), Observer(bench.state, Journal())
        content.refresh()
        bench.state.assign_slot(0, bench.voters[0])
        return lines_of(lambda: (content.refresh(), content.text())), lines_of(lambda: observer.look(bench.now_ms))

    small, large = costs(Crowd(SMALL)), costs(Crowd(LARGE))

    assert large[0] - small[0] <= 5 * (LARGE - SMALL)
    assert large[1] - small[1] <= 20 * (LARGE - SMALL)
