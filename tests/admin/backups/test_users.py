"""The users that a backup leaves out."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cluster.store.acl.passwords import hash_password
from tests.support.clusters import ClusterFixture
from tests.support.servers import OurNode
from tools.redis_cluster_cli import main


@pytest.mark.slow
def test_users_that_the_backup_lacks_are_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ClusterFixture(2, 1) as cluster:
        first, second, replica, _ = cluster.prevent_failovers().nodes
        first.call("ACL", "SETUSER", "app", "on", "+get")
        second.call("ACL", "SETUSER", "app", "on", "+set")
        replica.call("ACL", "SETUSER", "reader", "on")
        first.call("ACL", "SETUSER", "saver", "on", ">secret", "+@all", "-acl")
        second.call("ACL", "SETUSER", "saver", "on", ">secret", "+@all", "-acl")

        def left_out(directory: str, *options: str) -> list[str]:
            capsys.readouterr()
            status = main(["backup", first.address, str(tmp_path / directory), "--json", "--pause", "20000", *options])
            names = [each["name"] for each in json.loads(capsys.readouterr().out).get("left_out", [])]
            assert status == bool(names) and (tmp_path / directory / "manifest.json").exists()
            return names

        assert left_out("different") == ["app", "reader"]
        assert left_out("refused", "--user", "saver", "-a", "secret") == ["*"]
        assert left_out("asked", "--no-users") == []

        for master in (first, second):
            master.call("ACL", "SETUSER", "lua", "+@all", "-eval", "+eval|local a\nreturn a", "-flushall")
        assert left_out("line break") == ["app", "lua", "reader"]
        assert b"lua" not in (tmp_path / "line break" / "users.acl").read_bytes()


@pytest.mark.slow
def test_backup_by_a_user_without_acl_setuser_has_no_hash_of_an_administrator_and_restores_it(tmp_path: Path) -> None:
    with OurNode() as source, OurNode() as target:
        source.call("ACL", "SETUSER", "root", "on", ">root-secret", "+@all")
        source.call("ACL", "SETUSER", "saver", "on", ">secret", "~*", "+@all", "-acl|setuser")

        assert main(["backup", source.address, str(tmp_path / "backup"), "--user", "saver", "-a", "secret"]) == 0
        assert main(["restore", target.address, str(tmp_path / "backup")]) == 0

        assert hash_password(b"root-secret") not in (tmp_path / "backup" / "users.acl").read_bytes()
        assert target.call("AUTH", "root", "root-secret") == b"OK"
