"""Tests of reading text files as editors save them: with a byte-order mark, in UTF-8 or UTF-16."""

from __future__ import annotations

import codecs
from pathlib import Path

import pytest

from cluster.base.errors import ConfigError
from cluster.base.files.text_files import normalized_text
from cluster.base.settings import Settings
from cluster.gossip.nodes_conf.file import NodesConfFile
from cluster.node.config import file as config_file
from cluster.store.persistence.aof_directory import AofDirectory
from tests.support.sessions import ServerHarness

WAYS = {
    "utf-8": lambda text: codecs.BOM_UTF8 + text.encode(),
    "utf-16-le": lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
    "utf-16-be": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "utf-32": lambda text: text.encode("utf-32"),
}
NODE = "a" * 40 + " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-5\r\nvars currentEpoch 1 lastVoteEpoch 0\r\n"


@pytest.mark.parametrize("way", WAYS)
def test_a_marked_text_reads_like_a_clean_one(way: str, tmp_path: Path) -> None:
    def save(name: str, text: str) -> str:
        (tmp_path / name).write_bytes(WAYS[way](text))
        return str(tmp_path / name)

    assert config_file.read(save("redis.conf", "# Größe\r\nport 7000\r\n")) == "# Größe\r\nport 7000\r\n".encode()
    loaded = NodesConfFile(save("nodes.conf", NODE)).load(0)
    assert loaded is not None
    assert loaded.state.myself.port == 7000
    with ServerHarness(aclfile=save("users.acl", "user alice on\r\n")) as bench:
        assert bench.connect().ask("ACL", "LOAD") == b"+OK\r\n"
        assert bench.server.acl.find(b"alice") is not None
    (tmp_path / "appendonlydir").mkdir()
    save("appendonlydir/appendonly.aof.manifest", "file a.1.base.rdb seq 1 type b\r\n")
    directory = AofDirectory(Settings(dir=str(tmp_path), appendonly=True), print, print)
    directory.load()
    assert directory.manifest.base is not None


def test_lines_that_end_with_cr_alone_are_lines() -> None:
    assert normalized_text(b"# A node\rport 7000\r") == b"# A node\nport 7000\n"
    assert normalized_text(b"port 7000\r\nrequirepass a\rb") == b"port 7000\r\nrequirepass a\rb"


def test_text_without_a_mark_stays_as_it_is() -> None:
    for text in (b"", b"port 7000", b"\xe9t\xe9", b"\xef\xbbx"):
        assert normalized_text(text) == text


@pytest.mark.parametrize("password", ["secret", "café"])
def test_truncated_utf_16_is_refused(password: str, tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(f"user alice on >{password}".encode("utf-16")[:-1])

    with pytest.raises(OSError, match="text is truncated"):
        config_file.read(str(path))
    with pytest.raises(ConfigError, match="text is truncated"):
        NodesConfFile(str(path)).load(0)
    with ServerHarness(aclfile=str(path)) as bench:
        assert b"text is truncated" in bench.connect().ask("ACL", "LOAD")
