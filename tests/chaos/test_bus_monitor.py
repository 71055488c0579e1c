"""``redis-cluster-cli monitor`` and CLUSTER MONITOR on running nodes."""

import re
import signal
import subprocess
import sys

import pytest

from tests.support.clusters import ClusterFixture
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster():
    with ClusterFixture(masters=3, replicas=1) as started:
        yield started.prevent_failovers()


def cli(*words):
    return [sys.executable, str(REPOSITORY / "tools/redis_cluster_cli.py"), *words]


def records_until(listener, text):
    records = [listener.reply()]
    while text not in records[-1][3]:
        records.append(listener.reply())
    return records


def test_heartbeats_show_gossip_but_no_published_data(cluster):
    with cluster.nodes[0].raw() as listener:
        node_id, _now_us = listener.call("CLUSTER", "MONITOR", "HEARTBEATS")
        assert node_id.decode() == cluster.node_id(cluster.nodes[0])
        cluster.nodes[1].call("PUBLISH", "private-channel", "private-payload")
        records = records_until(listener, b"PUBLISH") + records_until(listener, b"gossip: ")
    assert "private" not in repr(records)
    assert re.search(rb"^P[IO]NG, gossip: [0-9a-f]{40} (master|slave)", records[-1][3])


def test_it_needs_the_permission_for_monitor(cluster):
    for node in cluster.nodes:
        node.call("ACL", "SETUSER", "app", "on", ">secret", "+@all", "-monitor")
    address = f"127.0.0.1:{cluster.nodes[0].port}"
    done = subprocess.run(cli("monitor", address, "--user", "app", "-a", "secret"), capture_output=True, check=False)
    assert done.returncode == 1
    assert b"NOPERM" in done.stdout + done.stderr


def test_it_ends_when_its_reader_has_left(cluster):
    command = cli("monitor", f"127.0.0.1:{cluster.nodes[0].port}", "--heartbeats")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as monitor:
        try:
            assert b" -> " in monitor.stdout.readline()
            monitor.stdout.close()
            assert monitor.wait(120) == 1
            assert b"Traceback" not in monitor.stderr.read()
        finally:
            monitor.kill()


def test_reset_ends_the_stream(cluster):
    node = cluster.nodes[0]
    with node.raw() as listener, node.raw() as other:
        listener.call("CLUSTER", "MONITOR", "HEARTBEATS")
        other.call("CLUSTER", "MONITOR", "HEARTBEATS")
        listener.send("RESET")
        while isinstance(listener.reply(), list):
            pass
        node.call("PUBLISH", "channel", "payload")
        records_until(other, b"PUBLISH")
        assert listener.call("ECHO", "next") == b"next"


def test_the_debug_log_shows_heartbeats(cluster):
    node = cluster.nodes[0]
    node.call("CONFIG", "SET", "loglevel", "debug")
    assert eventually(lambda: re.search(r"pong packet received: \w{40}\n.* GOSSIP \w{40} 127", node.log_text()))
    node.call("CONFIG", "SET", "loglevel", "notice")


def test_an_election_is_shown_after_the_contact_has_died(cluster, tmp_path):
    master = cluster.master_of(0)
    (replica,) = cluster.replicas_of(master)
    output = tmp_path / "output"
    with output.open("w") as file:
        monitor = subprocess.Popen(cli("monitor", f"127.0.0.1:{master.port}"), stdout=file, stderr=file)
    try:
        assert eventually(lambda: all(b"flags=O" in node.call("CLIENT", "LIST") for node in cluster.nodes))
        with cluster.detecting_failures():
            master.kill9()
            claim = rf"{replica.port} -> .* PONG: I have slots 0-5460, config epoch \d+"
            assert eventually(lambda: re.search(claim, output.read_text()))
        master.restart()
        assert eventually(lambda: f"{master.port} is now being monitored" in output.read_text())
        monitor.send_signal(signal.SIGINT)
        assert monitor.wait(120) == 0
    finally:
        monitor.kill()
        monitor.wait()
    text = output.read_text()
    steps = (f" FAIL {master.port}", "AUTH_REQUEST, current", f"-> {replica.port}  FAILOVER_AUTH_ACK", "I have")
    positions = [text.index(step) for step in steps]
    assert positions == sorted(positions), text
    assert "gossip:" not in text
    assert re.search(rf"FAIL {master.port}: PFAIL for me, .* \(2 of 3 masters\)", text), text
