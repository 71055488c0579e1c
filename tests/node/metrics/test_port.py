"""Tests of the metrics port of a running node: HTTP, the probes, and the metrics that redis_exporter lacks."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.node.clients.listening import METRICS_CONNECTIONS_MAX
from cluster.node.metrics.answers import answer
from tests.support.loading import tool
from tests.support.metrics import await_ready, get, metrics_ports, port_of, scrape
from tests.support.replication import fill, follow, in_sync, link_is
from tests.support.servers import OurNode, StartFailure
from tests.support.sessions import ServerHarness
from tests.support.waiting import PATIENCE, eventually

BACKUP = "hashslot_last_backup_timestamp_seconds"


@contextlib.contextmanager
def watched(**directives: Any) -> Iterator[OurNode]:
    node = OurNode(**directives)
    with metrics_ports([node]), node:
        yield node


def connect(node: OurNode) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port_of(node)), PATIENCE)


@pytest.mark.slow
def test_the_port_only_reads_three_paths() -> None:
    with watched() as node:
        assert get(node, "/live") == (200, "live\n")
        assert get(node, "/ready/?verbose=1") == (200, "ready\n")
        assert get(node, "/metrics", "HEAD") == (200, "")
        assert get(node, "/")[0] == 404
        assert get(node, "/metrics", "POST")[0] == 405
        for request, status in ((b"PING\r\n", b"400"), (b"\x16\x03\x01", b"400"), (b"GET /live HTTP/1.0\n\n", b"200")):
            with connect(node) as sock, sock.makefile("rb") as response:
                sock.sendall(request)
                assert response.read().split()[1] == status


@pytest.mark.slow
def test_idle_and_slow_connections_keep_no_probe_out() -> None:
    with watched() as node, contextlib.ExitStack() as stack:
        idle = [stack.enter_context(connect(node)) for _ in range(2 * METRICS_CONNECTIONS_MAX)]
        idle[-1].sendall(b"GET /li")
        assert get(node, "/live")[0] == 200
        assert idle[0].recv(1) == b""
        idle[-1].sendall(b"ve HTTP/1.1\r\n\r\n")
        assert idle[-1].recv(12) == b"HTTP/1.1 200"


@pytest.mark.slow
def test_a_taken_port_ends_the_start() -> None:
    with watched() as node:
        second = OurNode(metrics_port=port_of(node))
        with contextlib.closing(second), pytest.raises(StartFailure, match=r"\(metrics-port\), aborting"):
            second.start()


@pytest.mark.slow
@pytest.mark.linux
def test_the_port_follows_bind() -> None:
    with watched(bind="127.0.0.1") as node:
        with pytest.raises(ConnectionRefusedError):
            get(node, "/live", host="127.0.0.2")
        node.call("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2")
        assert get(node, "/live", host="127.0.0.2")[0] == 200
        with socket.create_server(("127.0.0.3", port_of(node))), node.raw() as client:
            assert "metrics-port" in str(client.ask("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.3"))
        assert get(node, "/live", host="127.0.0.2")[0] == 200
        node.call("CONFIG", "SET", "bind", "127.0.0.1")
        with pytest.raises(ConnectionRefusedError):
            get(node, "/live", host="127.0.0.2")


def test_protected_mode_hides_the_metrics_but_not_the_probes() -> None:
    with ServerHarness(protected_mode=True) as bench:
        for path, status in ((b"/metrics", b"403"), (b"/live", b"200"), (b"/ready", b"200")):
            response = answer(bench.server, b"GET %b HTTP/1.1\r\n\r\n" % path, "192.0.2.1")
            assert response is not None and response.split()[1] == status


@pytest.mark.slow
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_a_node_that_loads_is_live_but_not_ready(appendonly: str) -> None:
    with watched(appendonly=appendonly, rdbcompression="no") as node:
        fill(node, 3000, 1000)
        node.call("SAVE")
        node.stop()
        node.directives["key-load-delay"] = 10_000
        node.start(wait=False)
        assert eventually(lambda: get(node, "/live"), ignore=(OSError,)) == (200, "live\n")
        assert get(node, "/ready") == (503, "not ready: the node is loading its data\n")
        assert scrape(node)["redis_loading_dump_file"] == 1


@pytest.mark.ci
def test_a_node_with_a_busy_script_is_live_but_not_ready() -> None:
    with watched(busy_reply_threshold=1) as node, node.raw() as client:
        client.sendall(b'EVAL "while true do end" 0\r\n')
        eventually(lambda: get(node, "/ready") == (503, "not ready: a script is busy\n"))
        assert get(node, "/live")[0] == 200
        assert scrape(node)["hashslot_ready"] == 0
        node.call("SCRIPT", "KILL")
        await_ready(node)


@pytest.mark.ci
def test_a_replica_is_ready_from_its_synchronisation_on_also_without_its_master() -> None:
    with watched(repl_diskless_sync_delay=600) as master, watched() as replica:
        replica.call("REPLICAOF", "127.0.0.1", master.port)
        assert get(replica, "/ready") == (503, "not ready: this replica is not in sync with its master\n")
        master.call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        await_ready(replica)
        in_sync(master, replica)
        replica.pause()
        master.call("SET", "key", "x" * 1000)
        lag = f'hashslot_replica_lag_bytes{{slave_ip="127.0.0.1",slave_port="{replica.port}",slave_state="online"}}'
        assert scrape(master)[lag] > 1000
        with master.raw() as client:
            client.sendall(b"SHUTDOWN\r\n")
            eventually(lambda: get(master, "/ready") == (503, "not ready: the node is shutting down\n"))
        master.kill9()
        replica.resume()
        link_is(replica, "down")
        assert get(replica, "/ready")[0] == 200


@pytest.mark.slow
def test_the_time_of_a_backup_reaches_the_replica_and_outlasts_a_restart(tmp_path: Path) -> None:
    with watched() as master, watched() as replica:
        follow(replica, master)
        eventually(lambda: "state=online" in master.info()["slave0"])
        assert scrape(master)[BACKUP] == 0
        began_s = int(time.time())
        tool("backup", master.address, tmp_path / "backup")
        replica.restart()
        assert all(began_s - 1 <= scrape(node)[BACKUP] <= time.time() + 1 for node in (master, replica))


@pytest.mark.slow
def test_codes_that_scripts_invent_are_escaped_and_stay_distinct_series() -> None:
    with watched() as node, node.raw() as client:
        for code in (b'a"b\\c', b"\xff", b"\xfe"):
            client.ask("EVAL", "return redis.error_reply(ARGV[1] .. ' text')", 0, code)
        errors = {name: value for name, value in scrape(node).items() if name.startswith("redis_errors_total")}
        assert errors == {
            r'redis_errors_total{err="a\"b\\c"}': 1,
            'redis_errors_total{err="?"}': 2,
        }
