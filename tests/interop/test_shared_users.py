"""Shared users with real processes: beside Redis, and with a password that changes under load."""

from __future__ import annotations

import contextlib
import io
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from redis import Redis

from tests.support.clusters import ClusterFixture, meet
from tests.support.servers import RealRedis
from tests.support.waiting import eventually
from tools.redis_cluster_cli import main


@pytest.mark.real_redis
def test_a_node_of_redis_keeps_its_users_and_doctor_names_it() -> None:
    with ClusterFixture(1, 1, cluster_share_users="yes") as cluster, RealRedis(cluster=True) as real:
        master, replica = cluster.prevent_failovers().nodes
        meet(master, real)

        assert replica.call("ACL", "SETUSER", "app", "on", ">secret") == b"OK"

        assert [b"app" in node.call("ACL", "USERS") for node in (master, real)] == [True, False]
        assert "cluster_stats_messages_module_received" not in str(real.call("CLUSTER", "INFO"))
        with contextlib.redirect_stdout(io.StringIO()) as output:
            main(["doctor", master.address])
        assert any("app" in line and real.address in line for line in output.getvalue().splitlines()), output.getvalue()


def test_restore_does_not_ask_for_a_file_for_shared_users(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ClusterFixture(1, 0, cluster_share_users="yes") as cluster:
        (node,) = cluster.prevent_failovers().nodes
        node.call("ACL", "SETUSER", "app")
        main(["backup", node.address, str(tmp_path / "backup")])
        node.call("ACL", "DELUSER", "app")

        main(["restore", node.address, str(tmp_path / "backup"), "--yes", "--users"])

        output = "".join(capsys.readouterr())
        assert "Created users: app." in output and "A restart drops" not in output


def test_a_password_changes_under_load_without_a_failed_request() -> None:
    with ClusterFixture(1, 1, cluster_share_users="yes") as cluster, ThreadPoolExecutor(1) as pool:
        master, replica = cluster.prevent_failovers().nodes
        passwords, used = ["0"], []
        admin = Redis(port=replica.port, single_connection_client=True)
        admin.execute_command("CONFIG", "SET", "requirepass", "0")

        def load() -> None:
            while password := passwords[-1]:
                with Redis(port=master.port, password=password, retry=None) as client:
                    client.incr("k")
                used.append(password)

        writer = pool.submit(load)
        try:
            for new in "123":
                admin.execute_command("ACL", "SETUSER", "default", f">{new}")
                passwords.append(new)
                eventually(lambda: writer.done() or passwords[-1] in used)
                admin.execute_command("CONFIG", "SET", "requirepass", new)
                admin.execute_command("CLIENT", "KILL", "TYPE", "master")
        finally:
            passwords.append("")
        writer.result()

        admin.execute_command("READONLY")
        eventually(lambda: admin.get("k") == b"%d" % len(used))
        admin.close()
