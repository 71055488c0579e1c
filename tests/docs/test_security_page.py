"""The steps of docs/how-to/security.md that add and change a password."""

import re
import shlex
import subprocess

import pytest

from tests.support.clusters import ClusterFixture
from tests.support.servers import REPOSITORY, OurNode
from tests.support.waiting import eventually
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.slow

PAGE = (REPOSITORY / "docs/how-to/security.md").read_text()


def steps_of(heading):
    section = PAGE.partition(f"# {heading}\n")[2].partition("\n#")[0]
    return re.findall(r"redis-cluster-cli ([^`\n]*)", section)


def test_a_step_with_a_placeholder_cannot_run_as_it_is():
    steps = [step for step in re.findall(r"redis-cluster-cli [^`\n]*", PAGE) if "<" in step]
    assert len(steps) == 8
    assert all(subprocess.run(["sh", "-nc", step], capture_output=True, check=False).returncode for step in steps)


def test_an_added_and_then_rotated_password_survives_a_restart_with_an_aclfile(tmp_path, monkeypatch):
    (tmp_path / "users.acl").touch()
    monkeypatch.delenv("REDISCLI_AUTH", raising=False)
    with OurNode(cluster=True, aclfile=str(tmp_path / "users.acl")) as node:

        def call(step, password, *login):
            words = shlex.split(re.sub(r"<\w+>", password, step).replace("10.0.0.1:7000", node.address))
            assert main([*login, *words]) == 0

        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        for step, password in zip(steps_of("Add a password to a running cluster"), ("of-app", "old"), strict=True):
            call(step, password)
        for number, step in enumerate(steps_of("Without shared users")):
            call(step, "new", "-a", "new" if number else "old")
        node.kill9()
        node.restart()

        with node.raw() as connection:
            assert connection.call("AUTH", "app", "of-app") == connection.call("AUTH", "new")
            for login in (["old"], ["default", ""]):
                with pytest.raises(Exception, match="WRONGPASS"):
                    connection.call("AUTH", *login)


def test_rotation_with_a_separate_masteruser_keeps_the_replica_able_to_log_in(monkeypatch):
    monkeypatch.delenv("REDISCLI_AUTH", raising=False)
    with ClusterFixture(masters=1, replicas=1) as cluster:
        master = cluster.nodes[0]
        for node in cluster.nodes:
            node.call("ACL", "SETUSER", "replication", "on", ">old", "+psync", "+replconf", "+ping")
            node.call("CONFIG", "SET", "masteruser", "replication", "masterauth", "old")
        for step in steps_of("With a separate masteruser"):
            assert main(shlex.split(step.replace("<new>", "new").replace("10.0.0.1:7000", master.address))) == 0
            assert master.call("CLIENT", "KILL", "TYPE", "replica") == 1
            eventually(lambda: b"user=replication" in master.call("CLIENT", "LIST", "TYPE", "replica"))
        master.keeps_conf = True
        master.kill9()
        master.restart()

        with master.raw() as connection:
            assert connection.call("AUTH", "replication", "new") == b"OK"
            assert "WRONGPASS" in str(connection.ask("AUTH", "replication", "old"))
