"""``backup --keep`` with a running node: the backups that count, and the directories that are never deleted."""

from __future__ import annotations

import errno
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster.admin.backups.directory import NewDirectory
from cluster.admin.backups.series import Series
from tests.support import disk_faults
from tests.support.clusters import ClusterFixture
from tests.support.loading import Before, tool
from tests.support.servers import OurNode, Server
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.slow

Run = Callable[..., tuple[int, str]]


@pytest.fixture(scope="module")
def node() -> Iterator[Server]:
    with ClusterFixture(1) as cluster:
        cluster.nodes[0].call("ACL", "SETUSER", "saver", "on", ">secret", "+@all", "-acl")
        yield cluster.nodes[0]


@pytest.fixture
def run(node: Server, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Run:
    """Provide the command. It returns the exit status and all output."""

    def back_up(keep: int, *options: str, address: str = node.address) -> tuple[int, str]:
        status = main(["backup", address, str(tmp_path), "--keep", str(keep), "--pause", "20000", *options])
        return status, "".join(capsys.readouterr())

    return back_up


def directories(parent: Path) -> list[Path]:
    return sorted(path for path in parent.iterdir() if path.name != ".backup.lock")


def copy_for_day(backup: Path, day: int, end: str = "") -> Path:
    return Path(shutil.copytree(backup, backup.with_name(f"backup-200001{day:02}T000000Z{end}")))


@pytest.mark.ci
def test_the_last_whole_backups_stay_and_nothing_is_printed(run: Run, tmp_path: Path) -> None:
    assert run(3) == (0, "")
    (first,) = directories(tmp_path)
    *_, whole, damaged = (copy_for_day(first, day) for day in (1, 2, 3, 4))
    incomplete = copy_for_day(first, 5, ".incomplete")
    shutil.copytree(first, tmp_path / f".{incomplete.name}.0a1b.partial")
    (damaged / "shard-1.rdb").write_bytes(b"REDIS")

    assert run(3) == (0, f"*** WARNING: {damaged} is damaged and does not count towards --keep.\n")
    *older, second = directories(tmp_path)
    assert older == [whole, damaged, incomplete, first]
    assert run(2) == (0, "")
    assert directories(tmp_path)[:-1] == [second]
    assert main(["restore", "--check", str(directories(tmp_path)[-1])]) == 0


@pytest.mark.ci
def test_only_backups_of_this_cluster_are_deleted(run: Run, node: Server, tmp_path: Path) -> None:
    run(1)
    (first,) = directories(tmp_path)
    other, annotated, unreadable = (copy_for_day(first, day) for day in (1, 2, 3))
    manifest = other / "manifest.json"
    manifest.write_text(manifest.read_text().replace(node.call("CLUSTER", "MYID").decode(), "0" * 40))
    (annotated / "notes.txt").touch()
    (unreadable / "manifest.json").write_text("{")
    (tmp_path / "backup-20000104T000000Z").symlink_to(copy_for_day(first, 5, "-keep"))
    foreign = set(directories(tmp_path)) - {first}

    assert run(1) == (0, "")
    assert set(directories(tmp_path)[:-1]) == foreign


@pytest.mark.ci
def test_backups_of_a_clock_that_was_ahead_displace_no_others(run: Run, tmp_path: Path) -> None:
    run(2)
    ahead = directories(tmp_path)[0].rename(tmp_path / "backup-29990101T000000Z")
    manifest = ahead / "manifest.json"
    manifest.write_text(manifest.read_text().replace('"created_unix_ms": ', '"created_unix_ms": 3'))

    warning = (
        f"*** WARNING: {ahead} is newer than this machine's clock. It is kept and does not count towards --keep.\n"
    )
    assert [run(2) for _ in range(3)] == [(0, warning)] * 3
    assert directories(tmp_path)[2:] == [ahead]


def test_a_single_server_keeps_its_own_backups(run: Run, tmp_path: Path) -> None:
    run(1)
    with OurNode() as single:
        warning = (
            f"*** WARNING: The earlier backups in {tmp_path} may be from other nodes. "
            "They are kept until you delete them.\n"
        )
        assert [run(1, address=single.address) for _ in range(2)] == [(0, warning), (0, "")]

    assert sorted('"node_id": ""' in (path / "manifest.json").read_text() for path in directories(tmp_path)) == [
        False,
        True,
    ]


@pytest.mark.ci
def test_no_backup_is_deleted_while_a_restore_reads_one(run: Run, node: Server, tmp_path: Path) -> None:
    def cron() -> None:
        assert run(1) == (0, f"*** WARNING: A restore is reading {used}, so no backup is deleted this time.\n")

    run(1)
    (used,) = directories(tmp_path)
    for path in used.iterdir():
        path.chmod(0o400)
    tool("restore", node.address, used, "--replace", before=Before("FLUSHALL", "SYNC", cron))
    assert len(directories(tmp_path)) == 2
    assert run(1) == (0, "") and len(directories(tmp_path)) == 1


@pytest.mark.ci
def test_an_emptied_cluster_keeps_its_backups_until_the_operator_accepts_that(
    run: Run, node: Server, tmp_path: Path
) -> None:
    node.call("SET", "a", 1)
    run(2), run(2)
    good = directories(tmp_path)
    node.call("FLUSHALL")
    for _ in range(3):
        status, output = run(2)
        assert status == 1 and f"{good[0]}: this old backup was not deleted: it has 1 keys" in output
    assert directories(tmp_path)[:-2] == good
    assert run(2, "--allow-shrink") == (0, "") and len(directories(tmp_path)) == 2


@pytest.mark.ci
def test_a_run_that_fails_deletes_nothing(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(text: str, *options: str, keep: int = 1) -> list[str]:
        status, output = run(keep, *options)
        assert status == 1 and text in output and old.exists()
        return [path.suffix for path in directories(tmp_path) if path != old]

    def publish_damaged(
        directory: NewDirectory, publish: Callable[[NewDirectory], None] = NewDirectory.publish
    ) -> None:
        publish(directory)
        Path(directory.path, "shard-1.rdb").write_bytes(b"REDIS")

    run(1)
    (old,) = directories(tmp_path)
    assert fails("at least 1", keep=0) == []
    with Series(str(tmp_path)):
        assert fails("is still running") == []
    with monkeypatch.context() as patch:
        disk_faults.fail(patch, "fsync", errno.ENOSPC)
        assert fails("No space left") == []
    with monkeypatch.context() as patch:
        patch.setattr(NewDirectory, "publish", publish_damaged)
        assert fails("has 5 bytes") == []
    assert fails("not all users", "--user", "saver", "-a", "secret") == [".incomplete"]


@pytest.mark.ci
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_keep_knows_a_single_server_after_its_restart_but_not_another_at_its_address(
    tmp_path: Path, appendonly: str
) -> None:
    def count_after_backup() -> int:
        server.call("INCR", "counter")
        tool("backup", server.address, tmp_path, "--keep", 1, "--pause", 20_000)
        return len(list(tmp_path.glob("backup-*")))

    with OurNode(appendonly=appendonly, save="3600 1") as server:
        assert count_after_backup() == 1
        server.restart()
        assert count_after_backup() == 1

        server.kill9()
        shutil.rmtree(server.directory / "appendonlydir", ignore_errors=True)
        (server.directory / "dump.rdb").unlink()
        server.start()
        assert count_after_backup() == 2
