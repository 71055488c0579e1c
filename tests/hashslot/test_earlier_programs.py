"""Tests of the uses that earlier releases allowed."""

from __future__ import annotations

import json
import random

import pytest

import hashslot
from cluster.admin.errors import ConnectionLost, ReplyError


def test_a_password_is_given_and_set() -> None:
    with hashslot.Node() as servers:
        (server,) = servers.nodes
        server.call("CONFIG", "SET", "requirepass", "secret")
        server.password = "secret"
        server.hang_up()
        place = (server.name, server.host, server.port, server.directory)
        for one in (server, hashslot.Server(*place, password="secret"), hashslot.Server(*place, "secret")):
            assert (one.call("PING"), one.url) == (b"PONG", f"redis://:secret@{server.address}")
            one.hang_up()
        assert hashslot.Server(*place).password is None
        assert hashslot.Server(*place, access=server.access).password == "secret"

        servers.reset()
        assert servers.url == f"redis://{server.address}"


def test_failures_have_the_classes_of_both_releases() -> None:
    with hashslot.Node() as server:
        with pytest.raises(ReplyError) as refusal:
            server.call("GET")
        assert isinstance(refusal.value, hashslot.ReplyError)
        assert str(refusal.value) == refusal.value.text == "ERR wrong number of arguments for 'get' command"
        assert refusal.value.address.port == server.port
        with pytest.raises(ConnectionLost) as loss:
            server.call("SHUTDOWN")
        assert isinstance(loss.value, ConnectionError)
        assert (server.masters, server.replicas) == (1, 0)


def test_roles_are_numbers() -> None:
    cluster = hashslot.Cluster(masters=3, replicas=1)
    masters, replicas, sentinels = cluster.masters, cluster.replicas, hashslot.Sentinel(sentinels=5).sentinels
    assert f"{masters} {replicas:02d} {sentinels!r}" == "3 01 5"
    assert json.dumps({"masters": masters, replicas: sentinels}) == '{"masters": 3, "1": 5}'
    assert (masters + replicas, masters / 2, 7 % masters, masters + 0.5, sum([masters])) == (4, 1.5, 1, 3.5, 3)
    assert {3: "three"}[masters] == "three"
    assert replicas
    cluster.masters += 1
    assert cluster.masters == 4


def test_roles_are_lists() -> None:
    with hashslot.Replication(replicas=2) as servers:
        master, *replicas = servers.nodes
        assert [master] + servers.replicas == servers.masters + replicas == servers.nodes  # noqa: RUF005 - is tested
        assert (repr(servers.replicas), str(servers.replicas), f"{servers.replicas}") == (repr(replicas), "2", "2")
        assert master.call("WAIT", servers.replicas, 0) == 2
        assert set(random.sample(servers.replicas, 2)) == set(replicas)
        assert (servers.replicas.pop(), servers.replicas[:1]) == (replicas[1], replicas[:1])
        assert servers.client().wait(servers.replicas, 0) == 2
        servers.partition(servers.replicas)
        for replica in servers.replicas:
            servers.kill(replica)
        assert not servers.replicas
