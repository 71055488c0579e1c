"""Tests of configuration files that were written for newer servers."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.base.errors import ConfigError
from cluster.node.config.live import Config
from cluster.node.config.rewrite import ConfText
from tests.node.config.config_support import loaded, quiet_config
from tests.support.sessions import ServerHarness


def with_warnings(text: str) -> tuple[Config, list[str]]:
    config, lines = quiet_config(), []
    config.log.on_line = lambda _level, line: lines.append(line)
    config.read(overrides=text.encode())
    return config, lines


def test_settings_that_only_tune_are_listed_in_one_warning() -> None:
    text = "activedefrag yes\nio-threads 4\nlookahead 16\nforkless-policy prefer-forkless\nactiverehashing yes"
    config, lines = with_warnings(text)
    assert [line.split(": ")[-1] for line in lines] == ["activedefrag io-threads lookahead forkless-policy"]
    config.set([(b"list-compress-depth", b"1")])
    assert [line.split(": ")[-1] for line in lines[1:]] == ["list-compress-depth"]


def test_settings_of_redis_8_12_and_valkey_9_2_do_not_prevent_the_start() -> None:
    text = "off-cpu-tracking yes\nstream-stats yes\nbitmap-default-roaring yes\nmaxmemory-scripts 1mb"
    (warning,) = with_warnings(text + "\nio-threads-client-types normal replica")[1]
    assert warning.endswith("maxmemory-scripts io-threads-client-types")


def test_settings_that_ask_for_nothing_cause_no_warning() -> None:
    text = 'activedefrag yes\nactivedefrag no\nlua-enable-insecure-api no\ntls-expected-peer-name ""\npreload-file ""'
    assert with_warnings(text)[1] == []


@pytest.mark.parametrize(
    ("line", "attribute", "value"),
    [
        ("rdbcompression ZSTD", "rdbcompression", True),
        ("repl-diskless-load flushdb", "repl_diskless_load", "swapdb"),
        ("cluster-slot-stats-enabled cpu net", "cluster_slot_stats_enabled", True),
    ],
)
def test_a_newer_value_that_only_tunes_is_replaced(line: str, attribute: str, value: object) -> None:
    config, (warning,) = with_warnings(line)
    assert getattr(config.settings, attribute) == value
    assert line.lower() in warning


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("hide-user-data-from-log yes", "restrict who may read"),
        ("aof-load-corrupt-tail-max-size 4096", "redis-check-aof --fix"),
        ("maxclients-reserved 10", "Keep maxclients above"),
        ("rdb-version-check strict", "restore --check"),
    ],
)
def test_an_ignored_protection_says_what_to_do_instead(line: str, advice: str) -> None:
    (warning,) = with_warnings(line)[1]
    assert advice in warning


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("loglevel nothing", "compatible-with redis-8.0 or valkey-9.1"),
        ("shutdown-on-sigterm safe", "compatible-with valkey-9.1"),
        ("repl-diskless-load flush-before-load", "compatible-with valkey-9.1"),
        ("io-threads 200", "compatible-with valkey-9.1"),
        ("compatible-with valkey-9.1\nmaxmemory-samples 100", "compatible-with redis-7.0"),
        ("user default on nopass ~* &* alldbs +@all", "compatible-with valkey-9.1"),
        ("maxmemory-policy allkeys-lrm", "end in -lru"),
        ("notify-keyspace-events KEo", "ocaSTIV"),
        ("rdma-port 6379", "over TCP"),
        ("tls-expected-peer-name a.example", "tls-ca-cert-file"),
        ("preload-file rdb:/backup/dump.rdb", "redis-cluster-cli restore"),
        ("role reader ~* +@read", "to each of its users"),
    ],
)
def test_a_refusal_names_the_way_out(text: str, advice: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        loaded(text)
    assert advice in str(refusal.value).splitlines()[-1]


@pytest.mark.parametrize("text", ["loglevel loud", "user app junk"])
def test_a_mistake_in_every_mode_names_none(text: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        loaded(text)
    assert "compatible-with" not in str(refusal.value)


@pytest.mark.slow
@pytest.mark.parametrize(("rule", "is_newer"), [("+client|setinfo", True), ("-hexpire", True), ("+nothing", False)])
def test_an_acl_file_with_newer_commands_names_the_mode(tmp_path: Path, rule: str, is_newer: bool) -> None:
    (path := tmp_path / "users.acl").write_text(f"user shop on nopass ~* +@read {rule}\r\n")
    bench = ServerHarness()
    bench.server.settings.aclfile = str(path)
    with pytest.raises(ConfigError) as refusal:
        bench.server.acl_adapter.load_at_start()
    assert ("compatible-with redis-8.0 or valkey-9.1" in str(refusal.value)) == is_newer


def test_cluster_bus_port_protected_mode_does_not_prevent_a_start_without_a_token() -> None:
    loaded("cluster-enabled yes\ncluster-bus-port-protected-mode yes")


def test_config_rewrite_keeps_the_lines_for_the_other_server() -> None:
    assert ConfText.parse(b"lookahead 16\n").render().strip() == b"lookahead 16"
