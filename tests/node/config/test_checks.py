"""Tests of the values that cannot work."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError, ConfigError
from cluster.base.settings import Settings
from cluster.node.config.checks import check_whole
from tests.node.config.config_support import loaded


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("cluster-announce-ip 10.0.0.1:7000", "without a port"),
        ("cluster-announce-ip [::1]:7000", "without a port"),
        ('cluster-announce-ip "10.0.0.1 10.0.0.2"', "one IP address or host name"),
        ("cluster-announce-ip $POD_IP", "one IP address or host name"),
        ("cluster-announce-ip redis-0.redis-headless.production.svc.cluster.local", "longer than 45"),
        ("replica-announce-ip 10.0.0.1:6379", "without a port"),
        ("replica-announce-ip a,b", "one IP address or host name"),
        ('cluster-config-file ""', "can't be empty"),
        ('dbfilename ""', "can't be empty"),
        ("dbfilename ..", "just a filename"),
        ("pidfile ./dump.rdb", "dbfilename and pidfile can't be the same file"),
        ("cluster-enabled yes\ncluster-config-file dump.rdb", "dbfilename and cluster-config-file"),
        ("cluster-enabled yes\nfailover-behavior redis\ndurable-writes yes", "durable-writes cannot be used with"),
        ("cluster-enabled yes\nfailover-behavior redis\ncluster-members a:1", "cluster-members cannot be used with"),
        ("cluster-enabled yes\nfailover-behavior no-handover\ncluster-members a:1", "failover-behavior no-handover"),
        ("appendonly yes\nappenddirname dump.rdb", "dbfilename and appenddirname"),
    ],
)
def test_a_value_that_cannot_work_ends_the_start(text: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        loaded(text)


@pytest.mark.parametrize("address", ["10.0.0.1", "::1", "fe80::1%eth0", "::ffff:10.0.0.1", "app_redis-1.local", ""])
def test_addresses_and_host_names_can_be_announced(address: str) -> None:
    settings = loaded(f'cluster-announce-ip "{address}"\nreplica-announce-ip "{address}"').settings

    assert settings.cluster_announce_ip == settings.replica_announce_ip == address


def test_no_other_file_may_replace_the_configuration_file() -> None:
    with pytest.raises(ConfigError, match="the configuration file and pidfile"):
        check_whole(Settings(dir="/etc/redis", pidfile="redis.conf"), "/etc/redis/redis.conf")


def test_config_set_refuses_an_address_with_a_port() -> None:
    config = loaded("cluster-announce-ip 10.0.0.1")

    with pytest.raises(CommandError, match="without a port"):
        config.set([(b"cluster-announce-ip", b"10.0.0.1:7000")])
    assert config.settings.cluster_announce_ip == "10.0.0.1"
