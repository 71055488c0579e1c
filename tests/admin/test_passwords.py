"""Passwords in the arguments of the CLI and in the commands that it prints."""

from __future__ import annotations

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.admin.connection import Credentials
from cluster.admin.passwords import shown_arguments, shown_command
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        ("-a secret check h:1", "-a * check h:1"),
        ("--user ann --pass secret check h:1", "--user ann --pass * check h:1"),
        ("--pass=secret check h:1", "--pass=* check h:1"),
        ("-asecret check h:1", "-a* check h:1"),
        ("-a call check h:1", "-a * check h:1"),
        ("up --set requirepass=a=b --masters 1", "up --set requirepass=* --masters 1"),
        ("call --only-masters h:1 CONFIG SET requirepass secret", "call --only-masters h:1 CONFIG SET requirepass *"),
        ("call h:1 SET passport 1", "call h:1 SET passport 1"),
    ],
)
def test_arguments_are_shown_without_passwords(words: str, shown: str) -> None:
    assert " ".join(shown_arguments(words.split())) == shown


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("AUTH secret", "AUTH *"),
        ("HELLO 3 AUTH ann secret", "HELLO 3 AUTH * *"),
        ("config set masterauth secret requirepass secret hz 10", "config set masterauth * requirepass * hz 10"),
        ("CONFIG SET cluster-token new old", "CONFIG SET cluster-token * *"),
        ("ACL SETUSER ann on >secret ~*", "ACL SETUSER ann on * ~*"),
        ("MIGRATE h 1 k 0 5000 AUTH2 ann secret", "MIGRATE h 1 k 0 5000 AUTH2 * *"),
        ("SENTINEL SET one auth-pass secret", "SENTINEL SET one auth-pass *"),
    ],
)
def test_commands_are_printed_without_passwords(command: str, shown: str) -> None:
    assert " ".join(shown_command(command.split())) == shown


@pytest.mark.slow
@pytest.mark.linux
def test_ps_does_not_show_the_password() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:  # The CLI waits for its answer.
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        words = [str(REPOSITORY / "tools" / "redis_cluster_cli.py"), "-a", "0pen-sesame", "check", address]
        process = subprocess.Popen([sys.executable, *words], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            arguments = Path(f"/proc/{process.pid}/cmdline")
            eventually(lambda: b"\0-a\0*\0check\0" in arguments.read_bytes(), message="the password to be hidden")
            assert b"0pen-sesame" not in arguments.read_bytes()
        finally:
            process.kill()
            process.wait()


def test_credentials_do_not_show_their_password() -> None:
    credentials = Credentials("0pen-sesame", "alice")
    for text in (str(credentials), repr(credentials), f"{[credentials]}"):
        assert "alice" in text
        assert "sesame" not in text
