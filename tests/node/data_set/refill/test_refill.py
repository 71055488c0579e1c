"""The refill between real processes: what the simulator cannot show."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.certificates import shared_certificates
from tests.support.replication import in_sync
from tests.support.servers import OurNode
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


def follow(master: OurNode, replica: OurNode) -> None:
    replica.call("REPLICAOF", "127.0.0.1", master.port)
    eventually(lambda: b"master_link_status:up" in replica.call("INFO", "replication"))
    master.call("SET", "k", "old")
    in_sync(master, replica)


@pytest.mark.ci
def test_refill_with_tls_and_a_password_finds_its_replica_although_the_directory_is_lost() -> None:
    settings: dict[str, Any] = {"tls": shared_certificates(), "password": "secret", "save": ""}
    with OurNode(**settings) as master, OurNode(**settings) as replica:
        follow(master, replica)
        master.kill9()
        for path in master.directory.glob("*.replicas"):
            path.unlink()
        master.is_forked = False  # A fork would serve within less than the replica's pause between two calls.
        master.start()
        assert master.call("GET", "k") == b"old"
        in_sync(master, replica)


def test_refill_works_if_master_and_replica_share_a_directory(tmp_path: Path) -> None:
    with OurNode(dir=str(tmp_path), save="3600 1") as master, OurNode(dir=str(tmp_path), save="3600 1") as replica:
        follow(master, replica)
        eventually((tmp_path / f"node-{master.port}.replicas").exists)
        master.call("SAVE")
        master.call("SET", "k", "new")
        in_sync(master, replica)
        master.kill9()
        master.start()
        assert master.call("GET", "k") == b"new"
        in_sync(master, replica)


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_list_of_replicas_is_on_disk_before_a_replica_gets_a_write(diskless: str) -> None:
    with OurNode(hz=1, repl_diskless_sync=diskless) as master, OurNode() as replica:
        path = master.directory / f"node-{master.port}.replicas"
        replica.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: b"state=online" in master.call("INFO", "replication"), interval=0.002)
        assert f":{replica.port}" in path.read_text()


def test_fresh_server_answers_no_queued_client_with_loading() -> None:
    node = OurNode()
    node.start(wait=False)
    with node:
        replies = []

        def ask() -> bool:
            try:
                with node.raw() as silent, node.raw() as link:
                    replies.append(link.call("DBSIZE"))
                    replies.append(silent.call("PING"))
            except ConnectionRefusedError:
                return False
            return True

        eventually(ask, interval=0.002)
        assert replies == [0, b"PONG"]
