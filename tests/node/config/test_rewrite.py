"""Tests of CONFIG REWRITE: comments and order stay, values are replaced in their lines, and crashes lose no file."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from cluster.base.errors import CommandError
from cluster.base.settings import MasterAddress
from cluster.node.config.live import Config
from cluster.node.config.rewrite import SIGNATURE, ConfText, replace_file
from tests.node.config.config_support import in_directory, quiet_config
from tests.support.disk_faults import fail

__all__ = ["in_directory"]


def configured(path: Path, text: str) -> Config:
    path.write_text(text)
    config = quiet_config()
    config.read(str(path))
    return config


def test_old_lines_take_the_new_values(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    config = configured(
        path,
        "# top\n\n\n\n  # indented\nPORT 1\nslave-priority 5\nsave 900 1\nsave 300 10\ntimeout 1\ntimeout 2\nhz 10\n"
        "bind * -::*\nlua-replicate-commands yes\nrename-command A B\ninclude nothing*\nloadmodule x\nuser a on\n",
    )
    config.set([(b"port", b"2"), (b"save", b"7 7"), (b"timeout", b"3"), (b"maxmemory", b"1gb")])

    config.rewrite()

    kept, _, added = path.read_bytes().partition(SIGNATURE + b"\n")
    assert kept.split(b"\n") == [
        b"# top",
        b"",
        b"# indented",
        b"port 2",
        b"replica-priority 5",
        b"save 7 7",
        b"",
        b"timeout 3",
        b"",
        b"hz 10",
        b"",
        b"# ??? lua-replicate-commands yes",
        b"rename-command A B",
        b"include nothing*",
        b"loadmodule x",
        b"user a on",
        b"",
        b"",
    ]
    assert set(added.splitlines()) == {
        b"maxmemory 1gb",
        b'dir "%b"' % os.fsencode(os.path.realpath(in_directory)),
        b"latency-tracking-info-percentiles 50 99 99.9",
    }


@pytest.mark.parametrize("earlier", ["", "search-default-dialect 3\n"])
@pytest.mark.parametrize("dialect", [1, 4])
def test_a_new_value_outlasts_an_argument_of_loadmodule(in_directory: Path, earlier: str, dialect: int) -> None:
    path = in_directory / "x.conf"
    config = configured(path, earlier + "loadmodule redisearch.so DEFAULT_DIALECT 2\n")
    config.set([(b"search-default-dialect", b"%d" % dialect)])

    config.rewrite()

    assert configured(path, path.read_text()).settings.search_default_dialect == dialect


def test_a_directive_that_redis_does_not_know_is_written_only_if_it_is_needed(in_directory: Path) -> None:
    """Otherwise redis-server would not start with the file any more."""
    path = in_directory / "x.conf"
    config = configured(path, "cluster-crash-timeout 500\n")
    config.rewrite(force_all=True)
    assert b"cluster-crash-timeout 500\n" in path.read_bytes()

    config.set([(b"cluster-crash-timeout", b"-1")])
    config.rewrite(force_all=True)

    assert b"cluster-crash-timeout" not in path.read_bytes()
    assert config.get([b"cluster-*"]) and (b"cluster-crash-timeout", b"-1") not in config.get([b"cluster-*"])
    assert config.get([b"cluster-crash-timeout"]) == [(b"cluster-crash-timeout", b"-1")]


def test_rewriting_twice_changes_nothing_more(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    config = configured(path, "port 1\n")
    config.set([(b"maxmemory", b"5"), (b"loglevel", b"debug")])
    config.rewrite()
    config.rewrite()
    twice = path.read_bytes()

    config.rewrite()

    assert path.read_bytes() == twice
    assert twice.count(SIGNATURE) == 1


def test_what_was_rewritten_is_read_back(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    config = configured(path, "")
    config.set(
        [
            (b"requirepass", b'a "b" \xff\x00'),
            (b"maxmemory-clients", b"7%"),
            (b"save", b""),
            (b"bind", b""),
            (b"shutdown-on-sigint", b"nosave now"),
            (b"client-output-buffer-limit", b"pubsub 1mb 1 1"),
            (b"notify-keyspace-events", b"KEA"),
        ]
    )

    config.rewrite(force_all=True)

    again = quiet_config()
    again.read(str(path))
    assert again.get([b"*"]) == config.get([b"*"])


def test_a_save_point_that_does_not_fit_into_32_bits_is_read_back(in_directory: Path) -> None:
    """Redis writes a negative number then, and refuses its own file at the next start."""
    path = in_directory / "x.conf"
    config = configured(path, "save 60 10099999999999\n")
    assert config.get([b"save"]) == [(b"save", b"60 2147483647")]

    config.rewrite()

    assert configured(path, path.read_text()).get([b"save"]) == [(b"save", b"60 2147483647")]


def test_the_file_is_found_although_dir_has_changed(in_directory: Path) -> None:
    (in_directory / "sub").mkdir()
    path = in_directory / "x.conf"
    path.write_text("dir sub\nhz 20\n")
    config = quiet_config()
    config.read("x.conf")
    config.set([(b"hz", b"30")])

    config.rewrite()

    assert path.read_text().startswith(f'dir "{os.path.realpath(in_directory / "sub")}"\nhz 30\n')
    assert os.listdir(in_directory / "sub") == []


def test_a_missing_file_is_made(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    config = configured(path, "port 1")
    path.unlink()

    config.rewrite()

    assert path.read_bytes().startswith(SIGNATURE + b"\nport 1\n")


def test_without_a_file() -> None:
    with pytest.raises(CommandError) as error:
        quiet_config().rewrite()

    assert error.value.message == b"ERR The server is running without a config file"


def test_a_directory_that_is_gone(in_directory: Path) -> None:
    (in_directory / "sub").mkdir()
    config = configured(in_directory / "sub" / "x.conf", "")
    (in_directory / "sub" / "x.conf").unlink()
    (in_directory / "sub").rmdir()

    with pytest.raises(CommandError) as error:
        config.rewrite()

    assert error.value.message == b"ERR Rewriting config file: No such file or directory"


def test_the_master_is_written_only_outside_a_cluster(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    config = configured(path, "slaveof old 1\n")
    config.settings.replicaof = MasterAddress("new", 2)  # The command REPLICAOF does the same.
    config.rewrite()
    assert b"replicaof new 2\n" in path.read_bytes()

    config.settings.replicaof = None
    config.rewrite()
    assert b"replicaof" not in path.read_bytes()

    config.settings.replicaof = MasterAddress("new", 2)
    config.settings.cluster_enabled = True
    config.rewrite()
    assert b"replicaof" not in path.read_bytes()


def test_others_add_their_lines(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    config = configured(path, "user a on\nport 1\nuser b on\n")
    config.rewriters.append(lambda conf: conf.put(b"user", b"user default on", force=True))

    config.rewrite()

    assert path.read_bytes().startswith(b"user default on\nport 1\n\n" + SIGNATURE)


def test_users_leave_the_file_when_there_is_an_aclfile(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    config = configured(path, "aclfile users.acl\nuser a on\n")

    config.rewrite()

    assert b"user a" not in path.read_bytes()


def test_sentinel_directives_keep_their_sequence() -> None:
    conf = ConfText.parse(b"sentinel monitor a 1\nport 1\nsentinel myid x\nSENTINEL monitor b 1", sentinel_mode=True)

    conf.put(b"sentinel monitor", b"sentinel monitor c 2", force=True)
    conf.put(b"sentinel monitor", b"sentinel monitor d 2", force=True)
    conf.mark(b"sentinel myid")

    assert conf.render() == b"sentinel monitor c 2\nport 1\n\nsentinel monitor d 2\n"


def test_unreadable_lines_become_comments() -> None:
    assert ConfText.parse(b'a "b\nport 1\n').render() == b'# ??? a "b\nport 1\n\n'


def test_the_old_file_stays_when_the_new_one_cannot_be_put_there(in_directory: Path) -> None:
    (in_directory / "taken").mkdir()
    (in_directory / "taken" / "x").touch()

    with pytest.raises(OSError):
        replace_file(str(in_directory / "taken"), b"new")

    assert os.listdir(in_directory) == ["taken"]  # No temporary file is left.


@pytest.mark.parametrize("error", [errno.EBUSY, errno.EACCES, errno.ENOSPC])
def test_a_file_that_cannot_be_replaced_is_written_in_place(
    in_directory: Path, monkeypatch: pytest.MonkeyPatch, error: int
) -> None:
    """The file is a mount of its own, its directory belongs to root, or the disk has no room for a second file."""
    path = in_directory / "x.conf"
    for before, after in ((b"long\n" * 2000, b"short\n"), (b"short\n", b"long\n" * 2000)):
        path.write_bytes(before)
        inode = path.stat().st_ino
        fail(monkeypatch, "rename", error)
        replace_file(str(path), after)
        monkeypatch.undo()
        assert path.read_bytes() == after and path.stat().st_ino == inode
        assert os.listdir(in_directory) == ["x.conf"]


def test_a_disk_that_fails_keeps_the_old_file(in_directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (in_directory / "x.conf").write_bytes(b"old\n")
    fail(monkeypatch, "fsync", errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        replace_file("x.conf", b"new\n")
    assert (in_directory / "x.conf").read_bytes() == b"old\n"


def test_only_the_owner_can_read_a_new_file(in_directory: Path) -> None:
    replace_file("x.conf", b"new\n")

    assert (in_directory / "x.conf").read_bytes() == b"new\n"
    assert (in_directory / "x.conf").stat().st_mode & 0o777 == 0o600


@pytest.mark.linux
def test_the_new_file_is_on_disk_before_it_replaces_the_old(
    in_directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    order: list[str] = []
    fsync, rename = os.fsync, os.rename

    def noted_fsync(descriptor: int) -> None:
        order.append(f"fsync {os.path.basename(os.readlink(f'/proc/self/fd/{descriptor}'))[:6]}")
        fsync(descriptor)

    def noted_rename(source: str, target: str) -> None:
        order.append("rename")
        rename(source, target)

    monkeypatch.setattr(os, "fsync", noted_fsync)
    monkeypatch.setattr(os, "rename", noted_rename)

    replace_file(str(in_directory / "x.conf"), b"new")

    assert order == ["fsync x.conf", "rename", f"fsync {in_directory.name[:6]}"]


@pytest.mark.parametrize(
    ("included", "name", "value"),
    [
        ("appendonly yes", "appendonly", False),
        ("timeout 1", "timeout", 2),
        ("masterauth a", "masterauth", ""),
        ("bind 127.0.0.1", "bind", ["*", "-::*"]),
        ("replicaof a 1", "replicaof", None),
        ("save 1 1", "save", []),
    ],
)
def test_a_new_value_overrides_an_included_file(in_directory: Path, included: str, name: str, value: object) -> None:
    path = in_directory / "x.conf"
    (in_directory / "common.conf").write_text(included)
    config = configured(path, f"{included}\ninclude common.conf\n")
    config.note(name, value)

    config.rewrite()

    assert configured(path, path.read_text()).get([b"*"]) == config.get([b"*"])


def test_a_relative_include_is_found_after_dir_has_changed(in_directory: Path) -> None:
    path = in_directory / "x.conf"
    (in_directory / "data").mkdir()
    (in_directory / "common.conf").write_text("hz 20")
    config = configured(path, f"enable-protected-configs yes\ndir {in_directory}\ninclude common.conf\n")
    config.set([(b"dir", b"data")])

    config.rewrite()

    assert configured(path, path.read_text()).get([b"*"]) == config.get([b"*"])


@pytest.mark.parametrize(("before", "after"), [(0o644, 0o600), (0o666, 0o600), (0o640, 0o640)])
def test_a_rewrite_in_place_keeps_others_from_reading(in_directory, monkeypatch, before: int, after: int) -> None:
    path = in_directory / "x.conf"
    path.write_bytes(b"hz 10\n")
    path.chmod(before)
    fail(monkeypatch, "rename", errno.EBUSY)
    replace_file("x.conf", b'requirepass "new"\n')
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b'requirepass "new"\n', after)


@pytest.mark.parametrize("directive", [b"requirepass", b"cluster-token", b"sentinel auth-pass main"])
def test_a_file_that_must_stay_readable_gets_no_new_password(in_directory, monkeypatch, directive: bytes) -> None:
    def refuse(*_arguments: object) -> None:
        raise PermissionError(errno.EPERM, "of another user")

    path = in_directory / "x.conf"
    path.write_bytes(directive + b" old\n")
    path.chmod(0o666)
    fail(monkeypatch, "rename", errno.EBUSY)
    monkeypatch.setattr(os, "fchmod", refuse)
    replace_file("x.conf", directive + b' "old"\nhz 20\n')
    with pytest.raises(OSError, match="busy"):
        replace_file("x.conf", directive + b' "new"\n')
    assert path.read_bytes() == directive + b' "old"\nhz 20\n'
