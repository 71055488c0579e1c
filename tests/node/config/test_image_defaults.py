"""Tests of the defaults of redis-server and redis-sentinel in the image hashslot-redis."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.base.errors import CommandError, ConfigError
from cluster.node.clients.accepting import refusal_for_remote
from cluster.node.config.command_line import parse_command_line
from cluster.node.config.live import Config
from tests.support.sessions import ServerHarness

PRIVATE = [
    "127.0.0.1",
    "::1",
    "10.0.0.1",
    "172.16.0.1",
    "172.31.255.254",
    "192.168.65.1",
    "169.254.1.1",
    "100.64.0.1",
    "198.19.0.2",
    "240.0.0.5",
    "fd00::2",
    "fe80::1%eth0",
    "::ffff:172.17.0.1",
]
PUBLIC = [
    "203.0.113.7",
    "192.0.2.1",
    "172.15.255.255",
    "172.32.0.1",
    "100.128.0.1",
    "11.0.0.1",
    "2001:db8::1",
    "::ffff:203.0.113.7",
    "2002:a00:1::1",
    "2001::1",
    "64:ff9b::a00:1",
    "::10.0.0.1",
]


@pytest.fixture(autouse=True)
def in_image(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HASHSLOT_IMAGE", "redis")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "redis.conf").write_text("logfile /dev/null\n")
    return tmp_path / "redis.conf"


def started(*words: object, program: str = "/usr/local/bin/redis-server") -> Config:
    return Config.load(parse_command_line([program, *map(str, words)]))


def values(config: Config) -> tuple[str, int, bool | None]:
    return config.settings.failover_behavior_in_effect, config.settings.shutdown_timeout, config.settings.protected_mode


@pytest.mark.parametrize("program", ["redis-server", "/usr/local/bin/redis-sentinel"])
def test_the_names_of_redis_get_the_defaults_of_the_image(program: str) -> None:
    config = started(program=program)
    assert values(config) == ("no-handover", 5, None)
    assert config.get([b"protected-mode"]) == [(b"protected-mode", b"yes")]


def test_no_default_changes_under_another_name_or_outside_the_image(monkeypatch: pytest.MonkeyPatch) -> None:
    assert values(started(program="redis-cluster-node")) == ("no-handover", 10, True)
    monkeypatch.delenv("HASHSLOT_IMAGE")
    assert values(started()) == ("no-handover", 10, True)
    assert values(started(program="redis-sentinel")) == ("no-handover", 10, False)


@pytest.mark.parametrize("program", ["redis-server", "redis-sentinel"])
def test_config_rewrite_writes_no_default_of_the_image(file: Path, program: str) -> None:
    started(file, program=program).rewrite()
    assert not {"failover-behavior", "shutdown-timeout", "protected-mode"} & set(file.read_text().split())
    started(file, program=program).rewrite(force_all=True)
    assert values(started(file, program=program)) == ("no-handover", 5, None)


@pytest.mark.parametrize("is_protected", [True, False])
def test_config_rewrite_keeps_explicit_values_that_are_defaults_elsewhere(file: Path, is_protected: bool) -> None:
    options = f"--failover-behavior hashslot --shutdown-timeout 10 --protected-mode {'yes' if is_protected else 'no'}"
    started(file, *options.split()).rewrite()
    config = started(file)
    assert values(config) == ("hashslot", 10, is_protected)
    assert config.settings.crash_timeout_ms == 500


def test_config_rewrite_keeps_lines_that_repeat_the_defaults_of_the_image(file: Path) -> None:
    file.write_text("logfile /dev/null\nfailover-behavior no-handover\nshutdown-timeout 5\n")
    started(file).rewrite()
    assert values(started(file, program="redis-cluster-node")) == ("no-handover", 5, True)


def test_config_set_makes_protected_mode_explicit_unless_it_fails(file: Path) -> None:
    config = started(file)
    with pytest.raises(CommandError):
        config.set([(b"protected-mode", b"no"), (b"maxmemory", b"much")])
    assert config.settings.protected_mode is None
    config.set([(b"protected-mode", b"yes")])
    assert config.unsaved() == ["protected-mode"]
    config.rewrite()
    assert started(file).settings.protected_mode is True


def refused(bench: ServerHarness) -> list[str]:
    return [ip for ip in PRIVATE + PUBLIC if refusal_for_remote(bench.server, ip)]


def test_protected_mode_refuses_only_public_addresses_until_there_is_a_password(bench: ServerHarness) -> None:
    bench.server.settings.protected_mode = started().settings.protected_mode
    assert refused(bench) == PUBLIC
    refusal = refusal_for_remote(bench.server, PUBLIC[0]) or b""
    assert refusal.startswith(b"DENIED ")
    assert b"--requirepass" in refusal and b"127.0.0.1:6379:6379" in refusal
    bench.server.config.set([(b"requirepass", b"secret")])
    assert refused(bench) == []


@pytest.mark.parametrize(("word", "expected"), [(b"yes", PRIVATE[2:] + PUBLIC), (b"no", [])])
def test_an_explicit_protected_mode_wins(bench: ServerHarness, word: bytes, expected: list[str]) -> None:
    bench.server.settings.protected_mode = started().settings.protected_mode
    bench.server.config.set([(b"protected-mode", word)])
    assert refused(bench) == expected


@pytest.mark.parametrize("program", ["redis-server", "redis-cluster-node"])
@pytest.mark.parametrize("options", ["--cluster-members a:1 b:1 c:1", "--durable-writes yes"])
def test_cluster_members_and_durable_writes_imply_failover_behavior_hashslot_unless_it_is_set(
    file: Path, program: str, options: str
) -> None:
    words = [file, "--cluster-enabled", "yes", *options.split()]
    with pytest.raises(ConfigError, match="Set failover-behavior hashslot"):
        started(*words, "--failover-behavior", "no-handover", program=program)
    config = started(*words, program=program)
    assert config.get([b"failover-behavior"]) == [(b"failover-behavior", b"hashslot")]
    config.rewrite()
    assert "failover-behavior" not in file.read_text()
