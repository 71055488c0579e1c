"""Tests of ``compatible-with`` that need no real server. tests/interop/ has the comparisons."""

from __future__ import annotations

import grp
import json
import os
import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base import errors
from cluster.base.compat.table import REDIS_7_0, REDIS_8_0, VALKEY_9_1
from cluster.base.compat.wording import reworded
from cluster.base.resp.doubles import short_double
from cluster.base.settings import Settings
from cluster.node.config.live import Config
from cluster.node.monitoring.log import Log
from cluster.store.sessions.records import BACKPORTED_FROM_REDIS_8, flatten, own_records
from tests.support.servers import OurNode
from tests.support.sessions import HarnessClient


def test_the_compat_mode_follows_compatible_with() -> None:
    settings = Settings(compatible_with=REDIS_8_0)
    assert settings.compat_mode.version == "8.0.6"

    settings.compatible_with = VALKEY_9_1

    assert settings.compat_mode.version == "9.1.2"


def configured(path: Path, text: str, overrides: bytes = b"") -> Config:
    path.write_text(text)
    settings = Settings()
    config = Config(settings, Log(settings))
    config.read(str(path), overrides=overrides)
    return config


def test_the_setting_holds_for_the_lines_before_it(tmp_path: Path) -> None:
    text = "loglevel nothing\nuser u on db=1\nlazyfree-lazy-expire no\nprimaryauth secret\n"
    config = configured(tmp_path / "conf", text, b"compatible-with valkey-9.1")
    config.rewrite()

    for settings in (config.settings, configured(tmp_path / "again", (tmp_path / "conf").read_text()).settings):
        assert (settings.compatible_with, settings.loglevel, settings.masterauth) == (VALKEY_9_1, "nothing", "secret")
        assert (settings.lazyfree_lazy_expire, settings.lazyfree_lazy_eviction) == (False, True)


def test_an_error_in_the_file_has_the_words_of_the_setting(tmp_path: Path) -> None:
    with pytest.raises(errors.ConfigError, match=r"(?s)ERROR \(Version 9\.1\.2\).*Invalid primary port"):
        configured(tmp_path / "conf", "replicaof host x\n", b"compatible-with valkey-9.1")


def test_the_default_writes_only_directives_of_redis_7(tmp_path: Path) -> None:
    config = configured(tmp_path / "conf", "compatible-with redis-7.0\nset-max-listpack-entries 128\nprimaryauth x\n")
    config.rewrite(force_all=True)

    assert not re.search("compatible-with|\nset-max-listpack|primaryauth", (tmp_path / "conf").read_text())
    assert config.get([b"primaryauth", b"set-max-listpack-*"]) == []


def test_the_default_borrows_every_command_of_redis_8() -> None:
    old, new = ({record[0].lower() for record in flatten(own_records(each))} for each in (REDIS_7_0, REDIS_8_0))

    assert BACKPORTED_FROM_REDIS_8.keys() == new - old
    assert {name for needed in BACKPORTED_FROM_REDIS_8.values() for name in needed} <= old


@pytest.mark.parametrize(
    ("rules", "is_allowed"),
    [("+@hash ~h", True), ("+hget +hdel ~h", True), ("+hget ~h", False), ("+hdel ~h", False), ("+@all %R~h", False)],
)
def test_a_borrowed_command_needs_the_permissions_of_old_ones(
    client: HarnessClient, rules: str, is_allowed: bool
) -> None:
    client.ask("ACL", "SETUSER", "u", *rules.split())

    assert (client.ask("ACL", "DRYRUN", "u", "HGETDEL", "h", "FIELDS", "1", "f") == b"+OK\r\n") == is_allowed
    assert b"hgetdel" not in client.ask("ACL", "LIST")


@given(st.floats(allow_nan=False))
def test_a_short_double_keeps_its_value(value: float) -> None:
    assert float(short_double(value)).hex() == value.hex()


def test_errors_name_valkey_unless_it_poses_as_redis() -> None:
    settings = Settings(compatible_with=VALKEY_9_1)
    assert reworded(errors.LOADING, settings) == b"LOADING Valkey is loading the dataset in memory"
    settings.extended_redis_compatibility = True
    assert reworded(errors.LOADING, settings) == errors.LOADING


@pytest.mark.parametrize("compat_mode", [REDIS_8_0, VALKEY_9_1])
def test_the_refusal_of_failover_in_a_cluster_keeps_its_advice(compat_mode: str) -> None:
    text = b"ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead."
    assert reworded(text, Settings(compatible_with=compat_mode)) == text


def test_formats_of_the_log(tmp_path: Path) -> None:
    settings = Settings(logfile=str(tmp_path / "log"), log_format="json", log_timestamp_format="milliseconds")
    log = Log(settings, lambda: "M", lambda: 1_700_000_000_123_456)
    log.notice('a "b"\nc')
    settings.log_format, settings.log_timestamp_format = "logfmt", "iso8601"
    log.warning('a "b"\nc')
    settings.loglevel = "nothing"
    log.warning("silence")

    first, second = (tmp_path / "log").read_text().splitlines()
    assert list(json.loads(first).values()) == [os.getpid(), "primary", "1700000000123", "notice", 'a "b"\nc']
    assert re.match(r'pid=\d+ role=primary timestamp="2023-11-1\dT[\d:]{8}\.123[+-]\d\d:\d\d" ', second)
    assert second.endswith("level=warning message=\"a 'b' c\"")


@pytest.mark.slow
def test_an_unknown_group_for_the_socket_ends_the_start() -> None:
    with OurNode(compatible_with=VALKEY_9_1, unixsocket="s", unixsocketgroup=grp.getgrgid(os.getgid()).gr_name) as node:
        node.stop()
        node.directives["unixsocketgroup"] = ["no-such-group"]
        node.launch()
        assert node.wait_exit() == 1
        assert "no such group" in node.log_text()
