"""Errors about configuration lines show the line, but no password in it."""

from __future__ import annotations

import pytest

from cluster.base.errors import ConfigError
from cluster.node.config.command_line import parse_command_line
from cluster.node.config.directives import BY_NAME, Flag
from cluster.node.config.live import Config
from tests.node.config.config_support import loaded
from tests.support.sessions import ServerHarness

PASSWORD = "0pen-sesame"


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        (f"requirepass {PASSWORD} two", "requirepass (redacted)"),
        (f"RequirePass '{PASSWORD}' two", "RequirePass (redacted)"),
        (f'masterauth "{PASSWORD}', "masterauth (redacted)"),
        (f"requirepas {PASSWORD}", "requirepas (redacted)"),
        (f"tls-key-file-pass {PASSWORD} two", "tls-key-file-pass (redacted)"),
        (f"user alice on >{PASSWORD} nonsense", "user alice on >(redacted) nonsense"),
        (f"user alice >{PASSWORD} nonsense", "user alice >(redacted) nonsense"),
        (f"user alice '>{PASSWORD}", "user alice '> (redacted)"),
        (f"user alice on #{PASSWORD}", "user alice on #(redacted)"),
        (f"user alice 'on >{PASSWORD}'", "user alice on >(redacted)"),
        (f"replicaof redis://:{PASSWORD}@host", "replicaof redis:// (redacted)"),
        ("dir /nowhere/pascal", "dir /nowhere/pascal"),
        ("tls-auth-clients perhaps", "tls-auth-clients perhaps"),
        ("port 'x'", "port 'x'"),
    ],
)
def test_a_refused_line_is_shown_without_its_password(line: str, shown: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        loaded(line)

    assert f">>> '{shown}'\n" in str(refusal.value)
    assert PASSWORD not in str(refusal.value)


SECRET_DIRECTIVES = [
    name.decode() for name, row in BY_NAME.items() if row.flags & Flag.SENSITIVE and b"user" not in name
]
MALFORMED = [
    ["--{name}={secret}"],
    ["--{name}={secret}.x", "--port", "1"],
    ["--{name}:{secret}"],
    ["--{name}: {secret}"],
    ["--{name}{secret}"],
    ["--{name} '{secret}"],
    ["--{name}", "my", "{secret}", "x", "x"],
    ["-{name}", "{secret}"],
    ["--port", "1", "-{name}", "{secret}"],
    ["--port", "1", "{name}", "{secret}"],
    ["--port", "1", "\N{EN DASH}{name}", "{secret}"],
    ["--appendonly yes --{name} {secret}"],
    ["--appendonly", "yes --{name}={secret}"],
    ["--sentinel auth-pass main {secret}'s"],
    ["redis.conf --{name} {secret}"],
]


@pytest.mark.parametrize("words", MALFORMED, ids=" ".join)
def test_a_malformed_option_is_refused_without_the_secret_of_any_directive(words: list[str], capfd) -> None:
    for name in SECRET_DIRECTIVES:
        options = parse_command_line(["node", *(word.format(name=name, secret=PASSWORD) for word in words)])
        with pytest.raises(ConfigError) as refusal:
            Config.load(options)
        assert PASSWORD not in "".join([str(refusal.value), *capfd.readouterr()])


def test_requirepass_is_bytes_in_a_latin_1_locale(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.fsencode", lambda text: text.encode("latin-1", "surrogateescape"))
    with ServerHarness(requirepass="caf\u00e9") as bench:
        client = bench.connect()
        assert client.ask("AUTH", "caf\u00e9".encode()) == b"+OK\r\n"
        assert client.ask("CONFIG", "SET", "requirepass", b"\xe2\x82\xac\xff") == b"+OK\r\n"
        assert client.ask("AUTH", b"\xe2\x82\xac\xff") == b"+OK\r\n"
