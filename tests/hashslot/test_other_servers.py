"""Tests of sets whose servers are Redis or Valkey."""

from __future__ import annotations

import pytest

import hashslot
from tests.support.real_servers import newer_program

pytestmark = pytest.mark.real_redis
NEWER = [
    pytest.param(newer_program(f"{name}-server"), id=f"newer {name}", marks=pytest.mark.newer_servers)
    for name in ("redis", "valkey")
]


@pytest.mark.slow
@pytest.mark.parametrize("program", ["redis-server", *NEWER])
def test_a_cluster_moves_slots_and_replaces_a_master(program: str) -> None:
    with hashslot.Cluster(server=program, password="secret") as servers:
        assert servers.nodes[0].info("server")["executable"].endswith("-server")
        assert len(servers.client().get_replicas()) == 3
        servers.client().set("order:17", "paid")
        master = servers.move_slot("order:17")
        servers.heal()
        servers.kill(master)
        servers.wait_until_ok()
        assert servers.client().get("order:17") == b"paid"
        servers.restart(master)
        servers.wait_until_ok()
        assert master in servers.replicas


@pytest.mark.slow
@pytest.mark.parametrize("program", ["redis-server", *NEWER])
def test_sentinels_replace_a_master(program: str) -> None:
    with hashslot.Sentinel(1, 1, server=program, username="app", password="secret") as servers:
        servers.lagging("replica-1")
        servers.client().set("order:17", "paid")
        assert servers.replicas[0].call("GET", "order:17") is None
        servers.heal()
        servers.kill(servers.master)
        servers.wait_until_ok()
        assert servers.client().get("order:17") == b"paid"


@pytest.mark.slow
def test_faults_that_only_hashslot_has_are_refused_with_a_reason() -> None:
    faults = ["partition", "delay", "refuse_connections", "loading", "read_only", "lose_reply", "fail_next", "record"]
    with hashslot.Node(server="redis-server") as server:
        for fault, arguments in {**dict.fromkeys(faults, ()), "advance": (1,), "slow_next": (1,)}.items():
            with pytest.raises(hashslot.Unsupported, match=f"^{fault} needs Hashslot's server, not redis-server$"):
                getattr(server, fault)(*arguments)
        assert not server.is_disturbed


@pytest.mark.slow
def test_three_sentinels_do_not_undo_the_failover_of_one() -> None:
    with hashslot.Sentinel(server="redis-server") as servers:
        master = servers.master
        assert servers.fail_over() is not master
        assert master in servers.replicas


@pytest.mark.slow
def test_the_clock_of_another_server_cannot_be_set() -> None:
    with hashslot.Node(server="redis-server") as server, hashslot.Clock() as clock:
        assert server.client().ping()
        with pytest.raises(hashslot.Unsupported, match=r"^setting the clock needs Hashslot's server, not redis-server"):
            clock.stop()
