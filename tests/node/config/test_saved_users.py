"""CONFIG REWRITE saves the users without overriding later edits of ``requirepass`` or of included files."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.store.acl.users import User
from tests.node.config.config_support import in_directory
from tests.support.sessions import ServerHarness

__all__ = ["in_directory"]
pytestmark = pytest.mark.usefixtures("in_directory")

MAIN, INCLUDED, LOG = Path("redis.conf"), Path("included.conf"), Path("log")
OPEN = "user default on nopass ~* &* +@all\n"


def run(*commands: str, overrides: bytes = b"") -> dict[bytes, User]:
    """Start a server, run commands, and return its users."""
    LOG.write_text("")
    with ServerHarness(str(MAIN), overrides, logfile=str(LOG)) as bench:
        client = bench.connect()
        bench.server.sessions.set_authenticated(client.session, authenticated=True)
        for command in commands:
            assert not client.ask(*command.split()).startswith(b"-")
        return {user.name: user for user in bench.server.acl.users()}


def has_only_new_password(user: User) -> bool:
    return user.accepts_password(b"new") and not user.accepts_password(b"old")


@pytest.mark.parametrize("text", ["", "requirepass old", OPEN, "requirepass old\nuser default on >old ~* &* +@all"])
def test_requirepass_can_be_edited_after_a_rewrite(text: str) -> None:
    MAIN.write_text(text)
    run("CONFIG REWRITE")
    MAIN.write_text(MAIN.read_text().replace('requirepass "old"', "") + "requirepass new")
    assert has_only_new_password(run()[b"default"])
    assert "requirepass" not in LOG.read_text()


def test_included_passwords_can_be_edited_after_a_rewrite() -> None:
    MAIN.write_text(f"include {INCLUDED}")
    INCLUDED.write_text("requirepass old\nuser amy on >old")
    run("CONFIG REWRITE")
    INCLUDED.write_text("requirepass new\nuser amy on >new")
    assert [has_only_new_password(user) for user in run().values()] == [True, True]


@pytest.mark.parametrize("overrides", [b'requirepass ""', b"include included.conf"])
def test_a_saved_password_outlasts_the_command_line_as_in_redis(overrides: bytes) -> None:
    MAIN.touch()
    INCLUDED.write_text("requirepass old")
    run("CONFIG SET requirepass new", "CONFIG REWRITE", "CONFIG REWRITE", overrides=overrides)
    assert has_only_new_password(run(overrides=overrides)[b"default"])


@pytest.mark.slow
@pytest.mark.parametrize("is_included", [True, False])
def test_users_from_elsewhere_stay_changed_or_deleted(is_included: bool) -> None:
    INCLUDED.write_text("user amy on >old\nuser bob on\nuser zoe on")
    MAIN.write_text(f"include {INCLUDED}" if is_included else "")
    overrides = b"" if is_included else INCLUDED.read_bytes()
    run("ACL SETUSER amy <old >new", "ACL DELUSER bob", "CONFIG REWRITE", overrides=overrides)
    for _ in range(2):
        users = run("CONFIG REWRITE", overrides=overrides)
        assert list(users) == [b"amy", b"default", b"zoe"] and has_only_new_password(users[b"amy"])
        assert "overrides the user 'amy'" in LOG.read_text()


@pytest.mark.parametrize("line", ["user default on >old", "requirepass old"])
def test_an_overridden_requirepass_is_logged(line: str) -> None:
    MAIN.write_text(f"requirepass sesame\n{line}")
    run()
    log = LOG.read_text()
    assert "WARNING: requirepass" in log and "sesame" not in log
