"""The test servers read include files and ACL files with the node's rules."""

from __future__ import annotations

import codecs
import os
from pathlib import Path

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st

import hashslot
from cluster.base.files import text_files
from cluster.base.resp.parser import split_inline
from cluster.node.config.command_line import parse_command_line
from cluster.node.config.live import Config
from hashslot.access import Login, plan_access
from hashslot.config_files import Configuration, normalized_text
from hashslot.directives import as_argument, split_line, word_of

PIECES = [*(bytes([byte]) for byte in b" \t\v\r\n\0\"'\\xn4a#\xff"), b"\\x41", "ü".encode()]
TEXTS = st.lists(st.sampled_from(PIECES), max_size=12).map(b"".join)
AS_SAVED = pytest.mark.parametrize(
    ("encoding", "line_end"), [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-8", "\r")]
)


@given(TEXTS)
def test_a_line_has_the_same_words_as_in_a_node(line: bytes) -> None:
    words = split_line(os.fsdecode(line))
    assert (words and list(map(os.fsencode, words))) == split_inline(line)
    assert split_inline(as_argument(os.fsdecode(line)).encode()) == [line]


@given(st.sampled_from(["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"]), TEXTS)
def test_a_file_has_the_same_text_as_in_a_node(encoding: str, text: bytes) -> None:
    for content in (text, codecs.BOM_UTF8 + text, f"\ufeff#{text.decode('latin-1')}".encode(encoding)):
        assert normalized_text(content) == text_files.normalized_text(content)


@AS_SAVED
@pytest.mark.parametrize(
    "text",
    [
        "requirepass secret",
        "  REQUIREPASS\t'it\\'s ü'",
        'requirepass "a\\x20b\\n"\n# requirepass comment',
        'requirepass secret\nrequirepass ""',
        "requirepass outer\ninclude {}/conf.d/*.conf",
        "Include {}/conf.d/1.conf\nrequirepass outer",
        "include {}/conf.d/none-*.conf\ninclude {}/conf.d",
    ],
)
def test_include_gives_the_same_password_as_in_a_node(tmp_path: Path, text: str, encoding: str, line_end: str) -> None:
    (tmp_path / "conf.d").mkdir()
    path = tmp_path / "my common.conf"
    for file, content in {path: text, "conf.d/1.conf": "requirepass one", "conf.d/2.conf": "requirepass two"}.items():
        (tmp_path / file).write_text(f"{content}\n".replace("{}", str(tmp_path)), encoding, newline=line_end)
    of_node = Config.load(parse_command_line(["node", "--include", str(path)]), command_names=iter(()))

    directives = Configuration({"include": as_argument(str(path))}, None).directives
    assert word_of(directives, "requirepass") == of_node.settings.requirepass


def test_a_relative_include_begins_in_the_directory_of_a_server(tmp_path: Path) -> None:
    (tmp_path / "common.conf").write_text("requirepass secret\n")
    assert Configuration({"include": "../common.conf"}, tmp_path / "7000").directives == {"requirepass": "secret"}


@pytest.mark.parametrize("line", ["include {}", "include {}.missing", "requirepass two words", "requirepass 'open"])
def test_a_mistake_in_an_included_file_is_left_for_the_server(tmp_path: Path, line: str) -> None:
    path = tmp_path / "common.conf"
    path.write_text(f"requirepass secret\n{line.format(path)}\n")
    text = Configuration({"include": path}, None).included_text_without(["requirepass"])
    assert text.strip() == line.format(path)


@AS_SAVED
@pytest.mark.parametrize(
    ("rules", "password"),
    [("on >secret", "secret"), ("ON >'quoted'", "'quoted'"), ("on >a resetpass >b >c <b", "c"), ("on >ü\x85", "ü\x85")],
)
def test_aclfile_gives_the_login(tmp_path: Path, rules: str, password: str, encoding: str, line_end: str) -> None:
    path = tmp_path / "users.acl"
    path.write_text(f"user app {rules} ~* +@all\n\nuser default off\n", encoding, newline=line_end)
    access = plan_access(Login(), {"aclfile": path}, None, tmp_path)
    assert access.application == Login("app", password)


def test_comments_in_an_aclfile_do_not_reach_the_servers_and_keep_the_line_numbers(tmp_path: Path) -> None:
    (tmp_path / "given.acl").write_text("# For the shop\n  # only\nuser app on >secret ~* +@all\n")
    (server := tmp_path / "server").mkdir()
    plan_access(Login(), {"aclfile": tmp_path / "given.acl"}, None, tmp_path).write_files(server)
    [copy] = server.iterdir()
    assert copy.read_text().startswith("\n\nuser app on >secret ~* +@all\n")


@pytest.mark.parametrize(
    "line", ["dir /tmp", "port 6379", "daemonize yes", "replicaof 127.0.0.1 1", "cluster-enabled no"]
)
def test_an_included_directive_is_refused_like_a_given_one(tmp_path: Path, line: str) -> None:
    (tmp_path / "common.conf").write_text(line)
    with pytest.raises(hashslot.StartError, match=f"the directive {line.split(maxsplit=1)[0]} "):
        hashslot.Cluster(directives={"include": tmp_path / "common.conf"}).start()


@pytest.mark.slow
@pytest.mark.parametrize("set_class", [hashslot.Cluster, hashslot.Sentinel, hashslot.Shard])
@pytest.mark.parametrize(
    "text", ["requirepass 'a b'", "user default off\nuser app on >secret ~* &* +@all\nmasterauth x", "aclfile {}"]
)
def test_logins_in_an_included_file_work(tmp_path: Path, set_class: type[hashslot.ServerSet], text: str) -> None:
    (tmp_path / "users.acl").write_text("user default on >secret ~* &* +@all\n", "utf-16")
    (tmp_path / "common.conf").write_text(f"maxmemory 50mb\n{text.format(tmp_path / 'users.acl')}\n", "utf-8-sig")
    size = {"masters": 1} if set_class is hashslot.Cluster else {}
    with set_class(**size, directives={"include": tmp_path / "common.conf"}) as servers:
        assert servers.client().set("order:17", "paid")
        assert servers.nodes[1].call("CONFIG", "GET", "maxmemory")[1] == b"%d" % (50 << 20)
        with redis.Redis(port=servers.nodes[0].port) as stranger, pytest.raises(redis.AuthenticationError):
            stranger.ping()
