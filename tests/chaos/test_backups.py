"""The verdict of ``checks.backups``, and backups of real servers in situations that this check does not create."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from checks.backups import TAGS, fault_of, read_backup
from cluster.admin.backups.manifest import read_manifest
from tests.support.certificates import shared_certificates, tls_server
from tests.support.clusters import ClusterFixture
from tests.support.servers import hashslot_cli
from tests.support.waiting import eventually

pytestmark = pytest.mark.release  # In CI, the simulator checks this.

PATIENT = ("--pause", "20000")  # For a busy machine.


def test_the_checker_notices_a_later_write_without_an_earlier_one_and_a_lost_key() -> None:
    ring = {tag: b"%d" % number for number, tag in enumerate(TAGS)}

    assert not fault_of(ring | {TAGS[0]: b"12"}, [])
    assert "never had" in fault_of(ring | {TAGS[1]: b"13"}, [])
    assert "missing" in fault_of(ring, [b"k"])


def test_a_master_that_dies_during_its_snapshot_is_named_and_no_file_stays(tmp_path: Path) -> None:
    with ClusterFixture(2, rdb_key_save_delay=100_000_000) as cluster:
        first, second = cluster.prevent_failovers().nodes
        first.call("SET", "{b}", 1)
        second.call("SET", "{a}", 1)
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(hashslot_cli, "backup", first.address, str(tmp_path / "broken"), *PATIENT)
            eventually(lambda: len(list(tmp_path.glob(".broken*/*.rdb"))) == 2)
            second.kill9()
            broken = running.result()
        assert broken.returncode == 1
        assert f"the master {second.address} does not answer" in broken.stderr
        assert not [name for name in os.listdir(tmp_path) if "broken" in name]


@pytest.mark.real_redis
def test_a_single_redis_server_with_tls_and_users(tmp_path: Path) -> None:
    with tls_server("real") as (server, port):
        server.call("ACL", "SETUSER", "saver", "on", ">secret", "+@all")
        server.call("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)")
        server.call("SET", "k", large := os.urandom(1 << 20))
        server.call("CLIENT", "PAUSE", 600_000, "WRITE")
        login = ("--user", "saver", "-a", "secret", *shared_certificates().options(), *PATIENT)
        for delay in (5, 0):  # From its disk, and without.
            server.call("CONFIG", "SET", "repl-diskless-sync-delay", delay)
            directory = tmp_path / str(delay)

            result = hashslot_cli("backup", f"127.0.0.1:{port}", str(directory), *login)

            assert result.returncode == 0, result
            assert read_backup(directory) == {b"k": large}
            assert read_manifest(directory).key_count == 1
            assert (directory / "functions.dump").read_bytes() == server.call("FUNCTION", "DUMP")
            assert "user saver on" in (directory / "users.acl").read_text()
        with server.raw() as writer:
            writer.send("SET", "k", 1)
            eventually(lambda: b"flags=b" in server.call("CLIENT", "LIST"))
