"""The bus of processes that have a password or certificates, and no token: beside Redis, and in the CLI."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.certificates import shared_certificates
from tests.support.clusters import ClusterFixture, nodes_seen_by
from tests.support.servers import OurNode, RealRedis, Server, hashslot_cli
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

PASSWORD = "secret"


def cli(*words: str) -> str:
    done = hashslot_cli(*words, "-a", PASSWORD)
    assert done.returncode == 0 or words[0] == "doctor", done.stdout + done.stderr
    return done.stdout + done.stderr


def is_refused(stranger: Server, member: Server) -> bool:
    before = member.log_text().count("Refused a link")
    stranger.call("CLUSTER", "MEET", "127.0.0.1", member.port, member.bus_port)
    stranger_id = stranger.call("CLUSTER", "MYID").decode()
    eventually(lambda: member.log_text().count("Refused a link") > before or stranger_id in nodes_seen_by(member))
    return stranger_id not in nodes_seen_by(member)


@pytest.mark.real_redis
@pytest.mark.parametrize("command", ["add-node", "meet"])
def test_the_cli_adds_redis_to_a_cluster_with_a_password_and_doctor_names_it(command: str) -> None:
    with ClusterFixture(masters=2, password=PASSWORD) as cluster, RealRedis(cluster=True, password=PASSWORD) as real:
        first = cluster.prevent_failovers().nodes[0]
        assert "have not proved" not in cli("doctor", first.address)

        cli(command, *((real.address, first.address) if command == "add-node" else (first.address, real.address)))

        assert f"have not proved it: {real.address}" in cli("doctor", first.address)
        with RealRedis(cluster=True) as stranger:
            assert is_refused(stranger, first)


@pytest.mark.real_redis
@pytest.mark.parametrize("kinds", [("ours", "real", "ours"), ("real", "ours", "real")], ids="-".join)
def test_create_joins_redis_and_hashslot_nodes_that_have_a_password(kinds: Any) -> None:
    with ClusterFixture(masters=3, kind=kinds, create="none", password=PASSWORD) as cluster:
        cli("create", "--yes", *(node.address for node in cluster.nodes))

        cluster.wait_ok()


def test_certificate_admits_a_node_only_if_its_user_may_run_cluster_meet() -> None:
    of_node, of_application = (shared_certificates().sign(name) for name in ("bus-node", "bus-application"))
    users = ["default off", "bus-node on ~* &* +@all", "bus-application on ~* &* +@all -@admin"]
    with ClusterFixture(masters=2, tls=of_node, tls_auth_clients_user="CN", user=users) as cluster:
        first = cluster.prevent_failovers().nodes[0]
        eventually(lambda: first.cluster_info()["cluster_unproven_nodes"] == "0")

        with OurNode(cluster=True, tls=of_application) as stranger:
            assert is_refused(stranger, first)

        assert "its certificate names no user with +cluster|meet" in first.log_text()
