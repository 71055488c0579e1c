"""``--announce HOST:PORT,…``, and the script of the image test-cluster that uses it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from hashslot.background import Keeper
from hashslot.ports import lease_ports
from hashslot.published import PublishedCluster, split_announce
from tests.support.servers import REPOSITORY

SCRIPT = REPOSITORY / "examples/containers/test-cluster.sh"


@pytest.mark.parametrize(
    ("announce", "expected"),
    [(None, (None, [])), ("redis", ("redis", [])), ("localhost:32769,32768", ("localhost", [32769, 32768]))],
)
def test_announce_takes_ports_after_the_host(announce: str | None, expected: object) -> None:
    assert split_announce(announce) == expected


@pytest.mark.parametrize(
    ("announce", "options", "error"),
    [
        *((f"127.0.0.1:{ports}", {}, "different ports") for ports in ("", "1,1", "1,x", "0,1", "1,65536", "1-2")),
        ("127.0.0.1:1", {}, "each of the 2 nodes, not 1"),
        ("127.0.0.1:1,2", {"directory": "data"}, "only for --cluster without --directory"),
        ("127.0.0.1:1,2", {"kind": "shard"}, "only for --cluster without --directory"),
    ],
)
def test_announce_refuses_unusable_ports(announce: str, options: dict[str, str], error: str) -> None:
    usual = {"kind": "cluster", "directory": None, "directives": {}, "masters": 1, "replicas": 1}
    with pytest.raises(ValueError, match=error):
        Keeper(bind="127.0.0.1", announce=announce, control_port=0, **{**usual, **options})


@pytest.mark.slow
def test_clients_see_only_published_ports_through_faults_and_a_reset() -> None:
    lease = lease_ports(6, "127.0.0.1")
    published = [lease[index] for index in reversed(range(6))]
    with PublishedCluster(published) as cluster:
        lease.release()

        def check(value: bytes | None) -> None:
            with cluster.client() as client:
                assert {node.port for node in client.get_nodes()} == set(published)
                assert client.get("order:17") == value
                client.set("order:17", "paid")
            cluster.wait_for_replicas()

        check(None)
        master = cluster.move_slot("order:17")
        check(b"paid")
        cluster.partition(master)
        assert cluster.master_of("order:17") is not master
        cluster.heal()
        check(b"paid")
        cluster.restart(cluster.kill(cluster.master_of("order:17")))
        cluster.wait_until_ok()
        check(b"paid")
        cluster.reset()
        check(None)


def run_script(directory: Path, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run the script with a CLI that prints its arguments."""
    cli = directory / "redis-cluster-cli"
    cli.write_text('#!/bin/sh\necho "$*"\n')
    cli.chmod(0o755)
    path = f"{directory}:{Path(sys.executable).parent}:{os.environ['PATH']}"  # Its helper needs this Python.
    environment = {"PATH": path, "TMPDIR": str(directory), **variables}
    return subprocess.run(
        ["sh", SCRIPT, *words], env=environment, capture_output=True, text=True, check=False, timeout=60
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("variables", "effect"),
    [
        ({}, "--port 7000 --masters 3 --replicas 1 "),
        ({"INITIAL_PORT": "8000", "MASTERS": "5", "SLAVES_PER_MASTER": "0"}, "--port 8000 --masters 5 --replicas 0 "),
        ({"IP": "0.0.0.0", "HASHSLOT_ANNOUNCE": "", "SENTINEL": "false"}, "--announce 127.0.0.1 "),
        ({"IP": "10.0.0.5", "HASHSLOT_ANNOUNCE": ""}, "--announce 10.0.0.5 "),
        ({"PASSWORD": "secret"}, "--password=secret "),
        ({"IP": "10.0.0.5", "HASHSLOT_ANNOUNCE": "redis"}, "variable IP is ignored"),
        ({"PASSWORD": "a", "HASHSLOT_PASSWORD": "b"}, "variable PASSWORD is ignored"),
        *(
            ({name: "true"}, f"{name} is ignored")
            for name in ("STANDALONE", "SENTINEL", "PROTECTED_MODE", "BIND_ADDRESS")
        ),
    ],
)
def test_a_variable_of_grokzen_works_or_gets_a_warning(tmp_path: Path, variables: dict[str, str], effect: str) -> None:
    done = run_script(tmp_path, **{"HASHSLOT_PASSWORD": "", "HASHSLOT_ANNOUNCE": "127.0.0.1", **variables})
    assert (done.returncode, bool(done.stderr)) == (0, "ignored" in effect)
    assert effect in done.stdout + done.stderr


@pytest.mark.ci
def test_the_image_does_not_start_without_an_address_to_announce(tmp_path: Path) -> None:
    done = run_script(tmp_path, HASHSLOT_PASSWORD="")
    assert (done.returncode, done.stdout) == (1, "") and "Set HASHSLOT_ANNOUNCE" in done.stderr
    assert "HASHSLOT_ANNOUNCE" not in SCRIPT.with_name("Dockerfile").read_text()


@pytest.mark.slow
def test_announced_ports_hold_for_one_start_only(tmp_path: Path) -> None:
    (announcement := tmp_path / "test-cluster.announce").write_text("localhost:1,2")
    assert "--announce localhost:1,2 " in run_script(tmp_path, HASHSLOT_PASSWORD="", HASHSLOT_ANNOUNCE="later").stdout
    assert not announcement.exists()
