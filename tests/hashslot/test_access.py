"""Tests of passwords, users, TLS and Unix sockets, and of starts that cannot succeed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import redis
from celery import Celery

import hashslot
from hashslot.ports import PortsTaken

PASSWORD = "p@ss w/or:d;\"'\\#ü"
APP = "app on >secret ~order:* +@read +@write +@connection"


@pytest.mark.slow
def test_a_cluster_with_a_user_and_tls_replicates_and_moves_slots() -> None:
    with hashslot.Cluster(2, 1, username="app", password=PASSWORD, tls=True) as servers:
        servers.client().set("order:17", "paid")
        master = servers.move_slot("order:17")
        servers.wait_for_replicas()

        assert servers.replicas_of(master)[0].call("DBSIZE") == 1
        assert redis.RedisCluster.from_url(servers.url).get("order:17") == b"paid"
        assert servers.url.startswith("rediss://app:")
        assert servers.environment["REDIS_PASSWORD"] == PASSWORD
        with pytest.raises(redis.AuthenticationError):
            master.client(username=None, password=None, retry=None).ping()


@pytest.mark.parametrize(
    ("options", "of_sentinels"),
    [
        ({"directives": {"requirepass": "secret"}}, "secret"),
        ({"password": PASSWORD}, None),
        ({"sentinel_password": "other", "service_name": "orders"}, "other"),
        ({"username": "app", "password": "secret", "sentinel_password": "other", "tls": True}, "other"),
    ],
)
@pytest.mark.slow
def test_clients_find_the_master_of_protected_sentinels(options: dict[str, Any], of_sentinels: str | None) -> None:
    with hashslot.Sentinel(1, 1, **options) as servers:
        servers.client().set("order:17", "paid")

        assert redis.from_url(servers.url_for("redis-py")).get("order:17") == b"paid"
        assert servers.environment.get("REDIS_SENTINEL_PASSWORD") == of_sentinels
        assert list(servers.sentinels[0].client().sentinel_masters()) == [options.get("service_name", "mymaster")]
        if of_sentinels:
            with pytest.raises(redis.AuthenticationError):
                servers.sentinels[0].client(password=None, retry=None).ping()
        assert_that_celery_reads_the_order(servers)


def assert_that_celery_reads_the_order(servers: hashslot.ServerSet) -> None:
    with Celery(set_as_current=False) as app:
        app.conf.update(servers.settings_for("celery"))
        assert app.backend.client.get("order:17") == b"paid"
        with app.connection_for_write() as broker:
            assert broker.channel().client.get("order:17") == b"paid"


def test_settings_for_a_cluster_work_with_every_master_or_are_refused() -> None:
    with hashslot.Cluster(2, 0, password=PASSWORD) as cluster:
        with redis.RedisCluster(**cluster.settings_for("redis-py")) as client:
            assert client.mset_nonatomic({"a": 1, "b": 2}) == [True, True]
        for ask, library in [
            (cluster.settings_for, "django"),
            (cluster.settings_for, "celery"),
            (cluster.url_for, "celery"),
        ]:
            with pytest.raises(ValueError, match="cannot use a cluster"):
                ask(library)


@pytest.mark.parametrize("way", ["tls", "unix_socket"])
def test_urls_carry_the_password_and_the_way(way: str) -> None:
    with hashslot.Node(password=PASSWORD, **{way: True}) as server:
        server.client().set("order:17", "paid")
        client = redis.from_url(server.settings_for("django")["LOCATION"])

        assert client.get("order:17") == b"paid"
        assert ("U" in client.client_info()["flags"]) == (way == "unix_socket")
        assert_that_celery_reads_the_order(server)


@pytest.mark.parametrize("in_file", [False, True])
def test_users_need_no_permissions_for_the_set(in_file: bool, tmp_path: Path) -> None:
    (tmp_path / "users.acl").write_text(f"user default off\nuser {APP}\n")
    directives = {"aclfile": tmp_path / "users.acl"} if in_file else {"user": ["default off", APP]}
    with hashslot.Replication(1, directives=directives) as servers:
        client = redis.from_url(servers.url)
        client.set("order:17", "paid")
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.get("user:1")
        servers.reset()
        assert client.get("order:17") is None


def test_clients_on_a_given_unix_socket_meet_faults(short_tmp_path: Path) -> None:
    path = str(short_tmp_path / "s")
    with hashslot.Replication(1, directives={"unixsocket": path}) as servers:
        client = redis.Redis(unix_socket_path=path, retry=None)
        assert servers.environment["REDIS_SOCKET"] == path
        servers.refuse_connections("master")
        with pytest.raises(redis.ConnectionError):
            client.get("order:17")
        servers.master.hang_up()
        servers.heal()
        assert client.set("order:17", "paid")


def test_a_directory_may_have_any_name(tmp_path: Path) -> None:
    with hashslot.Node(directory=tmp_path / ("my files ü" * 12)) as server:
        assert server.client().ping()


@pytest.mark.linux
@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"directives": {"maxmemory-policy": "any"}}, "maxmemory-policy any.*must be one of"),
        ({"directives": {"tls-replication": True, "logfile": "my.log"}}, "tls-cert-file.*tls-replication"),
        ({"directives": {"masterauth": "wrong"}, "password": "secret"}, "WRONGPASS.*masterauth"),
        ({"directives": {"rename-command": 'INFO ""'}}, "unknown command 'INFO'.*rename-command"),
        ({"directives": {"daemonize": True}}, "daemonize"),
        ({"directives": {"port": 0}}, "option port"),
        ({"directives": {"bind": "127.0.0.2"}}, "bind lacks 127.0.0.1"),
        ({"version": "redis-1.0"}, "compatible-with redis-1.0"),
        ({"server": "no-such-server"}, "no-such-server is not installed"),
    ],
)
@pytest.mark.slow
def test_a_hopeless_start_says_why(options: dict[str, Any], reason: str) -> None:
    servers = hashslot.Replication(1, **options)
    with pytest.raises(hashslot.StartError, match=f"(?s){reason}"):
        servers.start()
    assert servers.nodes == []


def test_a_port_in_use_is_named() -> None:
    with hashslot.Node() as first, pytest.raises(PortsTaken, match=f"port {first.port} is in use"):
        hashslot.Sentinel(sentinels=1, sentinel_port=first.port).start()
