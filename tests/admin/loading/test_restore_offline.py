"""``restore --offline`` on the directories of stopped nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.admin.errors import Refused
from cluster.base.native.rdb_strings import encode_length
from cluster.slots.hashing import key_slot
from cluster.store.recovery import sidecars
from tests.store.persistence.rdb_samples import rdb
from tests.support.loading import saved, tool
from tests.support.servers import OurNode
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.slow

KEYS = [f"key:{number}" for number in range(300)]


@pytest.fixture(scope="module")
def backups(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Provide a directory with empty.rdb, low.rdb with keys in the slots below 8000, and all.rdb."""
    directory = tmp_path_factory.mktemp("backups")
    with OurNode() as server:
        saved(server, directory / "empty.rdb")
        for name, limit in (("low", 8000), ("all", 16384)):
            server.call("MSET", *(word for key in KEYS if key_slot(key.encode()) < limit for word in (key, "old")))
            saved(server, directory / f"{name}.rdb")
        server.call("MOVE", KEYS[0], 2)
        saved(server, directory / "databases.rdb")
    (directory / "cut.rdb").write_bytes((directory / "all.rdb").read_bytes()[:-20])
    return directory


def cluster_directory(path: Path, slots: str, variables: str = "") -> Path:
    """Write the directory of a master that has handed these slots over to its replica."""
    path.joinpath("nodes.conf").write_text(
        f"{'a' * 40} 127.0.0.1:7000@17000 myself,slave {'b' * 40} 0 0 1 connected\n"
        f"{'b' * 40} 127.0.0.1:7001@17001 master - 0 0 1 connected {slots}\n"
        f"{variables}vars currentEpoch 1 lastVoteEpoch 0\n"
    )
    path.joinpath("dump.rdb").write_bytes(b"former")
    return path


def test_a_server_with_an_aof_starts_once_from_the_backup_and_its_former_files_stay(backups: Path) -> None:
    with OurNode(appendonly="yes") as server:
        directory = Path(server.directory)
        server.call("SET", "later", "new")
        with pytest.raises(Refused, match="running"):
            tool("restore", "--offline", directory, backups / "all.rdb")
        server.kill9()

        tool("restore", "--offline", directory, backups / "all.rdb")
        server.start()

        assert server.call("DBSIZE") == len(KEYS)
        assert b"restore" not in (directory / "dump.rdb.files").read_bytes()
        assert any(b"later" in path.read_bytes() for path in directory.glob("appendonlydir.before-restore-*/*"))


@pytest.mark.parametrize(
    ("slots", "file", "advice"),
    [
        ("0-7999", "low", ""),
        ("0-16383", "databases", "database 2"),
    ],
)
def test_offline_restore_names_other_databases(
    backups: Path, tmp_path: Path, slots: str, file: str, advice: str
) -> None:
    output = tool("restore", "--offline", cluster_directory(tmp_path, slots), backups / f"{file}.rdb")

    assert advice in output and ("WARNING" in output) is bool(advice)
    assert (tmp_path / "nodes.conf.files").read_text() == "restore\n"
    assert (tmp_path / "dump.rdb").read_bytes() == (backups / f"{file}.rdb").read_bytes()


@pytest.mark.ci
@pytest.mark.parametrize(
    ("slots", "variables", "file", "message"),
    [
        ("0-16383", "", "empty", "has no keys"),
        ("0-16383", "", "cut", "Cannot use"),
        ("0-16383", "", "missing", "missing.rdb"),
        ("8000-16383", "", "low", "No key of"),
        ("0-7999", "", "all", "had other slots"),
        ("0-16383", "", "low", "had other slots"),
        ("0-16383", "vars durableShard x\n", "all", "durable"),
    ],
)
def test_a_refusal_changes_nothing(
    backups: Path, tmp_path: Path, slots: str, variables: str, file: str, message: str
) -> None:
    with pytest.raises(Refused, match=message):
        tool("restore", "--offline", cluster_directory(tmp_path, slots, variables), backups / f"{file}.rdb")

    assert sorted(path.name for path in tmp_path.iterdir()) == ["dump.rdb", "nodes.conf"]
    assert (tmp_path / "dump.rdb").read_bytes() == b"former"


@pytest.mark.ci
@pytest.mark.parametrize("other", ["appendonlydir/b.aof.manifest", "b/appendonly.aof.manifest", "b.aof"])
def test_the_aof_of_another_server_stays_in_place(backups: Path, tmp_path: Path, other: str) -> None:
    for name in ("appendonlydir/a.aof.manifest", other):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    before = sorted(tmp_path.rglob("*"))

    with pytest.raises(Refused, match="several append-only files"):
        tool("restore", "--offline", tmp_path, backups / "all.rdb")

    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.ci
def test_offline_restore_refuses_a_master_that_sentinels_monitor(backups: Path, tmp_path: Path) -> None:
    sidecars.REPLICAS.write(str(tmp_path / "node-6379"), [1])

    with pytest.raises(Refused, match="Sentinels monitor this server") as refusal:
        tool("restore", "--offline", tmp_path, backups / "all.rdb")

    assert "--replace" in refusal.value.hint and not (tmp_path / "dump.rdb").exists()


def test_another_name_of_the_snapshot_must_be_given(backups: Path, tmp_path: Path) -> None:
    (tmp_path / "redis.rdb").write_bytes(b"former")
    with pytest.raises(Refused, match="--dbfilename"):
        tool("restore", "--offline", tmp_path, backups / "all.rdb")

    tool("restore", "--offline", tmp_path, backups / "all.rdb", "--dbfilename", "redis.rdb")

    assert (tmp_path / "redis.rdb.files").read_text() == "restore\n"


@pytest.mark.ci
def test_restore_names_the_auxiliary_data_of_a_module_and_offline_refuses_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "module.rdb"
    file.write_bytes(rdb(b"\xf7" + encode_length(1 << 63) + b"\x02\x01\x05\x04data\x00", b"\x00\x01k\x01v"))
    (directory := tmp_path / "stopped").mkdir()

    with pytest.raises(Refused, match="No node starts with the data of gAAAAAAAA"):
        tool("restore", "--offline", directory, file)
    with OurNode() as server:
        assert main(["restore", server.address, str(file)]) == 1
        assert server.call("GET", "k") == b"v"
    assert "gAAAAAAAA" in "".join(capsys.readouterr())
