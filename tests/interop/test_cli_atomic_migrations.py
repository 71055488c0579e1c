"""The CLI moves slots between different servers, or refuses before it changes anything."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from subprocess import CompletedProcess

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials, connect
from cluster.admin.nodes.view import read_myself
from cluster.admin.slots.slot_costs import MEASURES
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import person_at
from tests.support.clusters import ClusterFixture
from tests.support.servers import Server, hashslot_cli

pytestmark = [pytest.mark.newer_servers, pytest.mark.real_redis]

KEY = "{06S}key"  # Slot 0.
LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 1 end)"


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterFixture]:
    with ClusterFixture(3, kind=["ours", "valkey-9.1", "real"]) as running:
        yield running.prevent_failovers()


def move(source: Server, target: Server) -> CompletedProcess[str]:
    return hashslot_cli("reshard", source.address, "--ranges", "0", "--to", target.address, "--yes")


def test_data_and_functions_go_only_where_they_can_be_read(cluster: ClusterFixture) -> None:
    ours, valkey, redis = cluster.nodes

    def assert_refused(source: Server, target: Server, cause: str) -> None:
        done = move(source, target)
        assert (done.returncode, cause in done.stderr) == (1, True), done.stdout + done.stderr
        assert source.call("EXISTS", KEY) and not target.call("FUNCTION", "LIST")
        assert not any(b"[" in node.call("CLUSTER", "NODES") for node in (source, target))

    def assert_moves(source: Server, target: Server) -> None:
        done = move(source, target)
        assert done.returncode == 0, done.stdout + done.stderr
        assert not done.stderr
        assert (target.call("HGET", KEY, "field"), target.call("FCALL", "f", 1, KEY)) == (b"value", 1)
        source.call("FUNCTION", "FLUSH")
        cluster.wait_agreement()

    ours.call("FUNCTION", "LOAD", LIBRARY)
    ours.call("VADD", KEY, "VALUES", 2, 1, 0, "element")
    assert_refused(ours, valkey, "is a vector set")
    ours.call("DEL", KEY)
    ours.call("HSETEX", KEY, "EX", 1000, "FIELDS", 1, "field", "value")
    assert_refused(ours, redis, "has fields that expire")
    assert_moves(ours, valkey)
    assert_refused(valkey, redis, "their formats differ")
    assert_moves(valkey, ours)
    assert len(valkey.call("CLUSTER", "GETSLOTMIGRATIONS")) == 2
    assert ours.call("HPERSIST", KEY, "FIELDS", 1, "field") == [1]
    assert_moves(ours, redis)
    assert_moves(redis, ours)


def test_a_node_tells_the_requests_of_its_slots_under_the_default_setting(cluster: ClusterFixture) -> None:
    ours, person = cluster.nodes[0], person_at(ModelCluster())
    ours.call("CONFIG", "SET", "cluster-slot-stats-enabled", "yes")
    ours.call("EVAL", "for _ = 1, 1000 do end", 1, "{b}")
    person.context.sleep_s = lambda _seconds: ours.call("EVAL", "for _ = 1, 1000 do end", 1, "{f}")

    with closing(connect(Address("127.0.0.1", ours.port), Credentials())) as link:
        costs = MEASURES["requests"].read(person.context, [read_myself(link)])

    assert [slot for slot, cost in costs.items() if cost] == [3168]


@pytest.mark.slow
def test_rebalance_reads_the_costs_of_every_server(cluster: ClusterFixture) -> None:
    ours = cluster.nodes[0]
    for tag in "bf":  # Slots 3300 and 3168.
        ours.call("SET", f"{{{tag}}}", "x" * 100_000)
    ours.call("SET", "{j}", "x" * 300_000)  # Slot 3564.

    planned = hashslot_cli("rebalance", ours.address, "--by", "memory", "--simulate")
    refused = hashslot_cli("rebalance", ours.address, "--by", "requests")

    assert planned.returncode == 0, planned.stdout + planned.stderr
    moved = [line.rpartition(" in slots ")[2] for line in planned.stdout.splitlines() if " gives " in line]
    assert {slot for text in moved for slot in text.split(",")} - {"0"} == {"3168", "3300"}
    assert (refused.returncode, "cannot report requests per slot" in refused.stderr) == (1, True)
    assert ours.call("EXISTS", "{b}")
