"""The options of SHUTDOWN on a master with a replica, and the clients that wait on that master."""

from __future__ import annotations

import pytest

from cluster.base import clock
from cluster.base.settings import SavePoint
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.simulated_clusters import given_cluster

pytestmark = pytest.mark.slow

KEY = tag_of(0)


@pytest.fixture
def world() -> World:
    """Provide six nodes. With this node timeout, only a manual failover happens in time."""
    return given_cluster(appendonly=False, save="", cluster_node_timeout=60_000, shutdown_timeout=600)


def send(node: Node, *words: Word) -> list[Reply]:
    """Send a command, and return a list that gets its reply."""
    replies: list[Reply] = []
    node.request([list(words)], replies.extend)
    node.world.run(10)
    return replies


def shut_down(node: Node, *options: str) -> None:
    replies = send(node, "SHUTDOWN", *options)
    node.world.run_until(lambda: not node.is_running, 5000)
    assert [type(reply) for reply in replies] == [ConnectionError]


def test_waiting_clients_are_redirected(world: World) -> None:
    master, replica = world.nodes[0], world.nodes[3]
    blocked = send(master, "BLPOP", KEY, 0)
    master.command("CLIENT", "PAUSE", 600_000, "WRITE")
    paused = send(master, "SET", KEY, "value")
    assert b"blocked_clients:2\r\n" in master.command("INFO", "clients")

    shut_down(master)

    assert list(map(str, blocked + paused)) == [f"MOVED 0 {replica.ip}:{PORT}"] * 2
    assert replica.command("SET", KEY, "value") == b"OK"


def test_now_means_without_a_successor(world: World) -> None:
    shut_down(world.nodes[0], "NOW")
    assert not world.nodes[3].is_master

    shut_down(world.nodes[1], "NOW", "FAILOVER")
    assert world.nodes[4].is_master


def test_an_aborted_shutdown_leaves_a_node_that_can_be_stopped_again(world: World) -> None:
    master, replica = world.nodes[0], world.nodes[3]
    replica.stop()
    replies = send(master, "SHUTDOWN")
    assert b"shutdown_in_milliseconds" in master.command("INFO", "server")

    assert master.command("SHUTDOWN", "ABORT") == b"OK"

    world.run_until(lambda: replies, 100)
    assert str(replies[0]) == "ERR Errors trying to SHUTDOWN. Check logs."
    replica.resume()
    # The replica may have got the request. Then it takes over, and nothing is lost.
    world.run_until(lambda: any(send(node, "SET", KEY, "value") == [b"OK"] for node in (master, replica)))
    master.shut_down()
    world.run_until(lambda: not master.is_running)
    assert world.owner_of(0) is replica
    assert replica.command("GET", KEY) == b"value"


def test_no_save_point_follows_a_shutdown_in_the_same_round_of_the_cron() -> None:
    world = given_cluster(1, 0, save="", shutdown_on_sigterm="nosave now")
    world.converge()
    node = world.nodes[0]
    node.command("SET", "key", "value")
    server = node.server

    def run_a_round() -> None:
        server.settings.save = [SavePoint(seconds=0, changes=1)]
        server.stopping.signal("SIGTERM")
        server.cron.run_due(clock.monotonic_ms() + 1000)

    node.inside(run_a_round)

    assert server.exit_requested.is_set()
    assert not [line for line in node.log if "Background saving started" in line]


def test_shutdown_waits_for_a_lagging_replica_that_crash_detection_would_disconnect() -> None:
    """A master disconnects its replicas once after a Sentinel with ``crash-timeout`` has connected."""
    world = World(1)
    perform(world, "servers 2; clients log; wait 1100; hold-back node0 stream 1500; burst 100; wait 100")
    master, replica = world.nodes
    master.replication.state.has_watchful_sentinel = True

    perform(world, "stop node0")

    assert replica.replication.state.master_repl_offset == master.replication.state.master_repl_offset
