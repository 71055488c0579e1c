"""Tests of the pytest plugin by running pytest in a separate project."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from hashslot.ports import BUS_PORT_OFFSET, lease_ports

PROJECT = """\
import sys
import unittest

import pytest


def test_a_run_without_fixtures_imports_no_server():
    assert "cluster" not in sys.modules


@pytest.mark.parametrize("number", range(3))
def test_each_test_gets_an_empty_server(hashslot_node, number):
    client = hashslot_node.client()
    assert client.dbsize() == 0
    client.set("key", number)
    hashslot_node.call("DEBUG", "LOG", "of an earlier test")


@pytest.mark.hashslot(masters=2, replicas=0, directives={"maxmemory": "10mb"})
def test_the_marker_sets_size_and_directives(hashslot_cluster):
    assert [node.name for node in hashslot_cluster.nodes] == ["master-1", "master-2"]
    assert hashslot_cluster.nodes[1].client().config_get("maxmemory") == {"maxmemory": "10485760"}


def test_the_ini_file_sets_them_too(hashslot_replication):
    assert len(hashslot_replication.nodes) == 2
    assert hashslot_replication.client().config_get("timeout") == {"timeout": "77"}


class TestCase(unittest.TestCase):
    @pytest.fixture(autouse=True)
    def _servers(self, hashslot_node):
        self.servers = hashslot_node

    def test_a_test_case_can_use_them(self):
        assert self.servers.client().ping()


def test_that_fails(hashslot_node):
    hashslot_node.call("DEBUG", "LOG", "seen in the report")
    assert hashslot_node.nodes == []
"""
SETTINGS = """\
[pytest]
hashslot_replicas = 1
hashslot_directives =
    timeout 77
"""
APPLICATION = """\
import os
import redis

client = redis.from_url(os.environ["CACHE_URL"], retry=None)
client.set("imported", 1)
"""
SUITE = """\
import os
from cluster import client


def test_the_application_uses_the_servers_of_the_session(hashslot_session_node):
    assert hashslot_session_node.client(db=2).get("imported") == b"1"
    assert (hashslot_session_node.port == {port}) == ("PYTEST_XDIST_WORKER" not in os.environ)


def test_a_fault(hashslot_node):
    assert client.dbsize() == 0
    hashslot_node.out_of_memory()
    hashslot_node.advance(1)


def test_the_fault_has_ended():
    client.connection_pool.disconnect()
    assert client.set("order:17", "paid")
"""
MARKED = """\
import os

import pytest
import redis

client = redis.from_url(os.environ["REDIS_URL"])


@pytest.fixture(scope="session")
def listener():
    with client.pubsub() as one:
        one.subscribe("news")
        assert one.get_message(timeout=60)
        yield one


def test_a_subscription_of_the_session_outlasts_the_reset(listener, hashslot_node):
    assert client.publish("news", "hello") == 1


@pytest.mark.hashslot(directives={"timeout": 77})
def test_the_application_reaches_the_servers_of_the_marker(hashslot_node):
    assert os.environ["REDIS_URL"] == hashslot_node.url
    assert client.config_get("timeout") == {"timeout": "77"}
    hashslot_node.fail_next(command="GETDEL")


@pytest.mark.hashslot(strict=True, password="secret")
def test_a_marker_needs_no_fixture():
    with pytest.raises(redis.ResponseError, match="unknown command"):
        redis.from_url(os.environ["REDIS_URL"]).httl("order:17", "state")


def test_the_usual_servers_are_back(hashslot_session_node):
    hashslot_session_node.lose_reply()
    assert "REDIS_PASSWORD" not in os.environ
    assert client.config_get("timeout") == {"timeout": "0"}
"""


def run_pytest(directory: Path, *options: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-ra", "-p", "no:cacheprovider", "--strict-markers", *options],
        cwd=directory,
        env={name: value for name, value in os.environ.items() if not name.startswith("PYTEST")},
        capture_output=True,
        text=True,
        timeout=250,
        check=False,
    )
    return done.stdout + done.stderr


@pytest.mark.slow
def test_fixtures_markers_and_settings(tmp_path: Path) -> None:
    (tmp_path / "test_project.py").write_text(PROJECT)
    (tmp_path / "pytest.ini").write_text(SETTINGS)
    output = run_pytest(tmp_path)
    assert "1 failed, 7 passed" in output, output
    assert "FAILED test_project.py::test_that_fails" in output
    assert "DEBUG LOG: seen in the report" in output
    assert "of an earlier test" not in output


@pytest.mark.parametrize(
    ("option", "results"),
    [
        ("-n1", ["3 passed"]),
        pytest.param(
            "--hashslot-server=redis-server",
            ["2 passed, 1 skipped", "advance needs Hashslot's server, not redis-server"],
            marks=pytest.mark.real_redis,
        ),
        ("--hashslot-version=redis-1.0", ["ERROR: hashslot:", "compatible-with redis-1.0"]),
    ],
)
@pytest.mark.slow
def test_servers_run_before_the_application_is_imported(tmp_path: Path, option: str, results: list[str]) -> None:
    lease = lease_ports(1, "127.0.0.1")
    port = lease.first + BUS_PORT_OFFSET  # The reservation keeps other tests away from this port too.
    settings = (
        f"hashslot_port = {port}\nhashslot_password = secret\nhashslot_environment = node\n CACHE_URL=$REDIS_URL/2"
    )
    (tmp_path / "pytest.ini").write_text(f"[pytest]\n{settings}\n")
    (tmp_path / "cluster.py").write_text(APPLICATION)
    (tmp_path / "conftest.py").write_text("import cluster")
    (tmp_path / "test_suite.py").write_text(SUITE.format(port=port))
    try:
        output = run_pytest(tmp_path, option)
    finally:
        lease.release()
    assert all(result in output for result in results), output


def test_markers_apply_to_the_servers_of_the_environment(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nhashslot_environment = node\n")
    (tmp_path / "test_marked.py").write_text(MARKED)
    output = run_pytest(tmp_path)
    assert "4 passed, 2 warnings" in output, output
    assert "UnusedFault: the fault fail_next(command='GETDEL')" in output
