"""Tests of users in the configuration and the ACL file, at start and in CONFIG REWRITE (ACLLoadUsersAtStartup)."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.base.errors import ConfigError
from cluster.node.config.command_line import LaunchOptions
from cluster.node.config.live import Config
from tests.node.config.config_support import in_directory
from tests.support.sessions import ServerHarness

__all__ = ["in_directory"]

OK = b"+OK\r\n"


def words(*lines: str) -> list[list[bytes]]:
    """Return the value of the ``user`` directive for these lines."""
    return [line.encode().split() for line in lines]


def listed(bench: ServerHarness) -> list[bytes]:
    reply = bench.connect().ask("ACL", "LIST")
    return [line for line in reply.split(b"\r\n") if line.startswith(b"user ")]


def test_users_of_the_configuration() -> None:
    with ServerHarness(user=words("bob on nopass (+get ~a) +set", "amy off")) as bench:
        bench.server.acl_adapter.load_at_start()
        assert listed(bench) == [
            b"user amy off resetchannels -@all",
            b"user bob on nopass resetchannels -@all +set (~a resetchannels -@all +get)",
            b"user default on nopass ~* &* +@all",
        ]
        assert bench.connect().ask("AUTH", "bob", "x") == OK


def test_requirepass_gives_a_default_user_of_the_configuration_its_password_and_leaves_its_rules() -> None:
    with ServerHarness(requirepass="secret", user=words("default on nopass +ping")) as bench:
        before = bench.server.acl.default
        bench.server.acl_adapter.load_at_start()
        assert bench.server.acl.default is before
        client = bench.connect()
        assert client.ask("PING").startswith(b"-NOAUTH")
        assert (client.ask("AUTH", "secret"), client.ask("PING")) == (OK, b"+PONG\r\n")
        assert client.ask("TIME").startswith(b"-NOPERM")


def test_channels_of_configured_users_are_as_the_setting_has_them() -> None:
    with ServerHarness(acl_pubsub_default="allchannels", user=words("bob", "default reset")) as bench:
        bench.server.acl_adapter.load_at_start()
        assert bench.server.acl.find(b"bob").root.all_channels
        assert bench.server.acl.default.root.all_channels


@pytest.mark.parametrize("line", ["bob on +nosuch", "bob +get (+set", "bob +@nosuch", "a\vb on"])
def test_a_start_that_fails(line: str) -> None:
    with ServerHarness(user=[line.encode().split(b" ")]) as bench:
        with pytest.raises(ConfigError, match="Critical error while loading ACLs"):
            bench.server.acl_adapter.load_at_start()
        assert len(bench.server.acl.users()) == 1


def test_users_come_from_one_place_only(tmp_path: Path) -> None:
    with (
        ServerHarness(aclfile=str(tmp_path / "users.acl"), user=words("bob on")) as bench,
        pytest.raises(ConfigError, match=r"Configuring Redis with users defined in redis\.conf and at the same"),
    ):
        bench.server.acl_adapter.load_at_start()


def test_the_users_file_at_start(tmp_path: Path) -> None:
    path = tmp_path / "users.acl"
    with ServerHarness(aclfile=str(path)) as bench:
        with pytest.raises(ConfigError, match=r"Aborting Redis startup because of ACL errors: .*No such file"):
            bench.server.acl_adapter.load_at_start()
        path.write_text("user bob on\nuser default on >x +@all\n")
        bench.server.acl_adapter.load_at_start()
        assert [user.name for user in bench.server.acl.users()] == [b"bob", b"default"]
        assert bench.connect().ask("PING").startswith(b"-NOAUTH ")


def test_rewrite_writes_users_as_they_are(in_directory: Path) -> None:
    conf = in_directory / "redis.conf"
    conf.write_text("user bob on\nport 1\nuser amy on\nuser zoe on\n")
    with ServerHarness() as bench:
        bench.server.config.path = str(conf)
        bench.server.settings.port = 1
        client = bench.connect()
        client.ask("ACL", "SETUSER", "bob", "+get", "~a")
        assert client.ask("CONFIG", "REWRITE") == OK
        lines = [line for line in conf.read_bytes().splitlines() if line.startswith((b"user ", b"port "))]
        assert lines == [
            b"user bob off ~a resetchannels -@all +get",
            b"port 1",
        ]


def test_rewrite_quotes_what_a_configuration_would_take_for_quotes(in_directory: Path) -> None:
    conf = in_directory / "redis.conf"
    conf.write_text("")
    with ServerHarness() as bench:
        bench.server.config.path = str(conf)
        client = bench.connect()
        client.ask("ACL", "SETUSER", 'o"neil', "on", "nopass", "~it's:\\*", "+get")
        assert client.ask("CONFIG", "REWRITE") == OK
        neil = listed(bench)[-1]
    config = Config.load(LaunchOptions(config_path=str(conf)))
    with ServerHarness(user=config.settings.user) as bench:
        bench.server.acl_adapter.load_at_start()
        assert listed(bench)[-1] == neil


def test_rewrite_leaves_users_to_their_file(in_directory: Path) -> None:
    conf = in_directory / "redis.conf"
    conf.write_text("user bob on\n")
    with ServerHarness(aclfile="users.acl") as bench:
        bench.server.config.path = str(conf)
        assert bench.connect().ask("CONFIG", "REWRITE") == OK
    assert b"user " not in conf.read_bytes()
    assert b"aclfile" in conf.read_bytes()
