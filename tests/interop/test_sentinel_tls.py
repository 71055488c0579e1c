"""Sentinels of both kinds with masters and replicas of both kinds, which accept only TLS."""

from __future__ import annotations

import pytest

from tests.support.certificates import shared_certificates
from tests.support.sentinels import LONG_DOWN_AFTER, NAME, SentinelGroup

pytestmark = pytest.mark.real_redis


def test_a_mixed_group_replaces_its_master_over_tls() -> None:
    """Each Sentinel reaches every server and every other Sentinel, before and after the failover."""
    encrypted = {"tls": shared_certificates()}
    with SentinelGroup(
        sentinels=["ours", "real", "ours"],
        nodes=["real", "ours", "real"],
        sentinel_lines=[LONG_DOWN_AFTER],
        node_directives=encrypted,
        sentinel_directives=encrypted,
    ) as group:
        old = group.master
        known = group.sentinels[0].call("SENTINEL", "SENTINELS", NAME)
        assert {int(each[5]) for each in known} == {sentinel.port for sentinel in group.sentinels[1:]}
        old.kill9()
        group.detect_failures()

        new = group.await_new_master(old)
        group.await_replica(next(node for node in group.nodes if node not in (old, new)))
