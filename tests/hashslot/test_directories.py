"""Tests that the servers for tests, and the examples, leave the user's files alone."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import hashslot
from hashslot import directories
from hashslot.persistent import PersistentCluster, PersistentNode, PersistentSentinel
from hashslot.ports import BUS_PORT_OFFSET, lease_ports
from tests.support.servers import REPOSITORY

TUTORIAL = "port 7000\ncluster-enabled yes\ncluster-config-file nodes.conf\ncluster-node-timeout 5000\nappendonly yes\n"
OF_EARLIER_RELEASES = 'save 60 1\nenable-debug-command local\nrepl-diskless-sync-delay 0\nunixsocket "control"\n'


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def read(directory: Path) -> dict[str, str]:
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize("set_class", [PersistentNode, PersistentCluster, PersistentSentinel])
@pytest.mark.parametrize("names", [["dump.rdb"], ["redis.conf"], ["redis.conf", "nodes.conf"]], ids=str)
def test_the_directories_of_the_tutorial_are_refused(
    set_class: type[PersistentNode], names: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(set_class, "_reserve_ports", lambda _self, count: list(range(7000, 7000 + count)))
    monkeypatch.setattr(set_class, "_launch_all", lambda *_: None)  # No server may start on these ports.
    files = {f"7000/{name}": TUTORIAL for name in names}
    write(tmp_path, files)
    with pytest.raises(hashslot.StartError, match="7000 was not created by Hashslot"):
        set_class(directives={}, directory=tmp_path, username="app", password="secret", tls=True).start()
    assert read(tmp_path) == files


@pytest.mark.parametrize("name", ["node/notes.txt", "node", "tls/ca.key", "tls/redis.crt"])
def test_the_python_interface_refuses_the_users_files(name: str, tmp_path: Path) -> None:
    write(tmp_path, {name: "mine"})
    with pytest.raises(hashslot.StartError, match="was not created by Hashslot"):
        hashslot.Node(directory=tmp_path, tls=True).start()
    assert read(tmp_path) == {name: "mine"}


def test_a_directory_is_used_again_and_keeps_other_files(tmp_path: Path) -> None:
    write(tmp_path, {"access.json": "mine"})
    lease = lease_ports(2, "127.0.0.1")
    try:
        for expected in (None, b"paid"):
            with PersistentSentinel(
                directives={}, replicas=0, sentinels=1, directory=tmp_path, port=lease.first + BUS_PORT_OFFSET
            ) as servers:
                assert servers.master.call("SET", "order:17", "paid", "GET") == expected
    finally:
        lease.release()
    assert (tmp_path / "access.json").read_text() == "mine"


@pytest.mark.parametrize("first", ['dir "/data/7000"\nbind ::1\nport 0\n', "port 7000\nbind ::1\ndir /data/7000\n"])
def test_the_directories_of_earlier_releases_are_recognised(first: str, tmp_path: Path) -> None:
    write(tmp_path, {"ours/redis.conf": first + OF_EARLIER_RELEASES, "other/redis.conf": first + "save 60 1\n"})
    assert directories.is_own(tmp_path / "ours")
    assert not directories.is_own(tmp_path / "other")


@pytest.mark.parametrize(("example", "port"), [("six-node/six_node.py", 7000), ("sentinel/sentinel.py", 7100)])
def test_the_examples_delete_only_their_own_directories(example: str, port: int, tmp_path: Path) -> None:
    shutil.copy(REPOSITORY / "examples" / "starter.py", tmp_path)
    directory = tmp_path / "example"
    shutil.copytree((REPOSITORY / "examples" / example).parent, directory, ignore=shutil.ignore_patterns("data"))
    files = {f"{port}/redis.conf": TUTORIAL, "notes.txt": "mine"}
    own = f"dir /data\nbind ::1\nport {port + 1}\n{OF_EARLIER_RELEASES}pidfile node.pid\nlogfile node.log\n"
    write(directory / "data", {**files, f"{port + 1}/redis.conf": own})
    # Without stop, the script asks no server on its fixed ports.
    program = f"from {Path(example).stem} import EXAMPLE; EXAMPLE.stop = lambda: None; EXAMPLE.clean()"
    subprocess.run([sys.executable, "-B", "-c", program], cwd=directory, check=True, timeout=120)
    assert read(directory / "data") == files


@pytest.mark.slow
def test_no_node_of_a_persistent_cluster_starts_only_after_another_has_answered(tmp_path: Path) -> None:
    """On a busy machine, the masters would mark such a node as failed before it has started."""
    unstarted = []

    class Watched(PersistentCluster):
        def wait_for(self, *arguments: Any, **options: Any) -> None:
            unstarted.extend(node.name for node in self.nodes if not node.pid)
            super().wait_for(*arguments, **options)

    with Watched(masters=1, replicas=1, directives={}, directory=tmp_path):
        assert not unstarted
