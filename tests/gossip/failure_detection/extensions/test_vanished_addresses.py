"""A crashed master whose address is removed, as after ``docker kill``: it refuses briefly, and then answers nothing."""

from __future__ import annotations

import pytest

from cluster.gossip.nodes import Condition, Node
from cluster.gossip.wire.messages import MessageType
from tests.gossip.failure_detection.extensions.test_crashes import CRASH_TIMEOUT_MS, FAIL, NODE_TIMEOUT_MS, Cluster
from tests.support.engines import receivers

DETECTION_MS = 900


class Containers(Cluster):
    """A cluster in which dead nodes refuse connections only while ``refuses`` is true."""

    refuses = True

    def refuse(self, effects):
        return super().refuse(effects) if self.refuses else list(effects)

    def kill(self, *nodes: Node, **signs: bool) -> None:
        self.run(200)  # The links are old enough to be opened again at once.
        self.crash(*nodes, **signs)
        self.run(100)
        self.refuses = False

    def close_own_links(self, *nodes: Node) -> None:
        """Let the transport close the outbound links. Nothing answers the new ones."""
        self.run(200)
        self.refuses = False
        for node in nodes:
            self.bench.do(self.bench.engine.link_closed(node.link, self.bench.now_ms, by_me=True))
        self.dead += nodes

    def hang_up(self, *nodes: Node) -> None:
        for node in nodes:
            self.bench.do(self.bench.engine.link_closed(node.inbound_link, self.bench.now_ms, in_order=True))

    def assert_waits_for_the_node_timeout(self) -> None:
        assert self.until(lambda: self.a.is_suspected, 2 * NODE_TIMEOUT_MS) > NODE_TIMEOUT_MS - 2 * DETECTION_MS


def test_crashed_master_whose_ip_vanishes_is_reported_as_pfail_soon_after_the_crash_timeout() -> None:
    cluster = Containers()
    cluster.kill(cluster.a)
    cluster.run(DETECTION_MS - 200)
    assert not cluster.a.is_suspected
    assert cluster.bench.engine.next_tick_ms() <= cluster.bench.now_ms

    effects = cluster.run(100)

    assert cluster.a.is_early_suspect
    assert cluster.b in receivers(effects, MessageType.PONG)


@pytest.mark.parametrize("missing", ["hangs_up", "drops_link", "is_in_sync"])
def test_vanished_ip_causes_no_early_pfail_unless_both_links_closed_and_a_replica_was_in_sync(missing: str) -> None:
    """A proxy for one direction restarts, a peer closes one link, or no replica can take over."""
    cluster = Containers()
    cluster.kill(cluster.a, **{missing: False})
    cluster.assert_waits_for_the_node_timeout()


@pytest.mark.parametrize("in_order", [True, False])
def test_crashed_master_is_suspected_early_without_a_refusal_and_without_a_clean_end(in_order: bool) -> None:
    cluster = Containers()
    cluster.refuses = False
    cluster.kill(cluster.a, in_order=in_order)
    assert cluster.until(lambda: cluster.a.is_suspected, NODE_TIMEOUT_MS) <= DETECTION_MS


def test_vanished_ip_causes_no_early_pfail_for_a_master_that_announced_its_shutdown() -> None:
    cluster = Containers()
    cluster.kill(cluster.a)
    cluster.a.is_stopping = True
    cluster.assert_waits_for_the_node_timeout()


def test_vanished_ip_causes_no_early_pfail_if_cluster_crash_timeout_is_0() -> None:
    cluster = Containers(cluster_crash_timeout=0)
    cluster.kill(cluster.a)
    cluster.assert_waits_for_the_node_timeout()


def test_refused_connection_causes_no_early_pfail_if_the_next_tcp_connection_is_accepted() -> None:
    cluster = Containers()
    cluster.kill(cluster.a)
    cluster.run(DETECTION_MS - 200)
    cluster.a.link.is_accepted = True  # The handshake for TLS or the token has not ended.
    cluster.assert_waits_for_the_node_timeout()


def test_vanished_ip_causes_no_early_pfail_for_time_in_which_the_local_node_was_stalled() -> None:
    cluster = Containers()
    cluster.kill(cluster.a)
    cluster.run(100)
    cluster.bench.tick(3000)
    assert not cluster.a.is_suspected


@pytest.mark.parametrize(("has_refused", "is_accepted"), [(True, False), (True, True), (False, False)])
def test_no_route_to_host_causes_early_pfail_only_with_no_connection_accepted(has_refused, is_accepted) -> None:
    cluster = Containers()
    cluster.refuses = has_refused
    cluster.kill(cluster.a)
    for _ in range(DETECTION_MS // 100):
        cluster.run(100)
        if (link := cluster.a.link) is not None:
            link.is_accepted = is_accepted
            cluster.bench.do(cluster.bench.engine.link_failed(link, "No route to host", cluster.bench.now_ms))
    assert cluster.a.is_suspected is not is_accepted


def test_master_keeps_serving_after_losing_all_links_if_its_new_tcp_connections_are_accepted() -> None:
    cluster = Containers()
    cluster.refuses = False
    cluster.kill(*cluster.others, is_in_sync=False)
    for node in cluster.others:
        node.link.is_accepted = True
    cluster.run(2 * DETECTION_MS)
    assert cluster.bench.state.health is not FAIL


@pytest.mark.parametrize("is_refused", [True, False])
def test_master_that_loses_all_links_and_cannot_reconnect_stops_serving_before_peers_can_suspect_it(
    is_refused: bool,
) -> None:
    cluster = Containers()
    cluster.refuses = is_refused
    cluster.kill(*cluster.others, is_in_sync=False)
    assert cluster.until(lambda: cluster.bench.state.health is FAIL, NODE_TIMEOUT_MS) < DETECTION_MS - 300


@pytest.mark.parametrize("is_refused", [True, False])
def test_link_closed_by_the_transport_causes_early_pfail_only_after_a_refusal(is_refused: bool) -> None:
    cluster = Containers()
    cluster.close_own_links(cluster.a)
    cluster.hang_up(cluster.a)
    cluster.bench.hear(cluster.replicas[1], MessageType.PONG, condition=Condition.WAS_IN_SYNC)
    cluster.bench.do(cluster.bench.engine.link_failed(cluster.a.link, "", cluster.bench.now_ms, is_refused=is_refused))
    cluster.run(2 * DETECTION_MS)
    assert cluster.a.is_suspected is is_refused


def test_master_stops_serving_if_its_transport_closed_the_links_and_it_cannot_reconnect() -> None:
    cluster = Containers()
    cluster.close_own_links(cluster.a, cluster.b)
    cluster.hang_up(cluster.a, cluster.b)
    assert cluster.until(lambda: cluster.bench.state.health is FAIL, NODE_TIMEOUT_MS) == CRASH_TIMEOUT_MS


@pytest.mark.parametrize("handshake", ["waits for a busy peer", "is tried again", "fails"])
def test_handshake_keeps_a_master_serving_only_if_it_lasts_until_the_crash_timeout(handshake: str) -> None:
    cluster = Containers()
    cluster.close_own_links(cluster.a, cluster.b)
    link = cluster.a.link
    link.is_accepted = True
    cluster.hang_up(cluster.a, cluster.b)
    cluster.run(100)

    link.is_redialing = handshake == "is tried again"
    if handshake == "fails":
        cluster.bench.do(cluster.bench.engine.link_failed(link, "Connection reset", cluster.bench.now_ms))

    is_busy = handshake == "waits for a busy peer"
    cluster.run(5000 if is_busy else CRASH_TIMEOUT_MS - 100)
    assert (cluster.bench.state.health is FAIL) is not is_busy
