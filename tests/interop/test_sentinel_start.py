"""Comparison of a Sentinel's start with redis-sentinel: errors, and the rewritten configuration file."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.node.config.config_support import with_hidden_passwords
from tests.support import processes
from tests.support.sentinels import SENTINELS, OurSentinel, RealSentinel, Sentinel
from tests.support.servers import REPOSITORY, Kind
from tests.support.waiting import PATIENCE
from tests.support.wire import ReplyError

REFUSED = {
    "no master": "sentinel auth-pass mymaster 123456",
    "line number": "port 1\n# a comment\n\nsentinel monitor a 127.0.0.1 1 1\nsentinel auth-user b c",
    "quorum": "sentinel monitor a 127.0.0.1 1 0",
    "port": "sentinel monitor a 127.0.0.1 70000 1",
    "host": "sentinel monitor a no.such.host 1 1",
    "twice": "sentinel monitor a 127.0.0.1 1 1\nsentinel monitor a 127.0.0.1 2 1",
    "arguments": "sentinel monitor a 127.0.0.1 1",
    "unknown": "sentinel nonsense 1",
    "myid": "sentinel myid 1",
    "time": "sentinel monitor a 127.0.0.1 1 1\nsentinel down-after-milliseconds a 0",
    "time-out": "sentinel monitor a 127.0.0.1 1 1\nsentinel failover-timeout a x",
    "reboot": "sentinel monitor a 127.0.0.1 1 1\nsentinel master-reboot-down-after-period a -1",
    "script": "sentinel monitor a 127.0.0.1 1 1\nsentinel notification-script a /no/such/script",
    "other script": "sentinel monitor a 127.0.0.1 1 1\nsentinel client-reconfig-script a /no/such/script",
    "renamed twice": "sentinel monitor a 127.0.0.1 1 1\n" + "sentinel rename-command a CONFIG X\n" * 2,
    "replica twice": "sentinel monitor a 127.0.0.1 1 1\n" + "sentinel known-replica a 127.0.0.1 3\n" * 2,
    "sentinel twice": "sentinel monitor a 127.0.0.1 1 1\n" + "sentinel known-sentinel a 127.0.0.1 3 x\n" * 2,
    "yes or no": "sentinel deny-scripts-reconfig maybe",
    "yes or no 2": "sentinel resolve-hostnames maybe",
    "yes or no 3": "sentinel announce-hostnames maybe",
    "not Sentinel's": "nonsense",
    "renamed": "rename-command GET FETCH",
    "renamed to another": "rename-command SENTINEL INFO",
}


def outcome(command: list[str], directory: Path) -> tuple[int, str]:
    """Return the exit status and the output, without times and process ids."""
    environment = {**os.environ, "PYTHONPATH": str(REPOSITORY)}
    done = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=100, check=False
    )
    return done.returncode, without_prefixes(done.stdout + done.stderr)


def without_prefixes(output: str) -> str:
    return re.sub(r"^\d+:X .*? ([#*]) ", r"\1 ", output, flags=re.MULTILINE)


OURS = [sys.executable, "-m", "cluster.node"]


@pytest.mark.real_redis
@pytest.mark.parametrize("text", REFUSED.values(), ids=REFUSED)
def test_refusals_are_those_of_redis(tmp_path: Path, text: str) -> None:
    (tmp_path / "x.conf").write_text(text + "\n")
    log = tmp_path / "log.txt"
    sentinel = processes.spawn([processes.FORKED_NODE, "x.conf", "--sentinel"], cwd=tmp_path, log=log)
    ours = sentinel.wait(PATIENCE), without_prefixes(log.read_text())
    status, text = outcome(["redis-sentinel", "x.conf"], tmp_path)
    assert ours == (status, with_hidden_passwords(text))
    assert ours[0] == 1


def test_commands_of_a_sentinel_can_be_renamed(kind: Kind) -> None:
    renamed = {"rename-command": ["SENTINEL guarded", 'SHUTDOWN ""']}
    with SENTINELS[kind](sentinel=["monitor one 127.0.0.1 1 2"], **renamed) as sentinel:
        assert sentinel.call("GUARDED", "FLUSHCONFIG") == b"OK"
        sentinel.kill9()
        sentinel.start()
        assert sentinel.call("GUARDED", "GET-MASTER-ADDR-BY-NAME", "one") == [b"127.0.0.1", b"1"]
        for command in ("SENTINEL", "SHUTDOWN"):
            with pytest.raises(ReplyError, match="unknown command"):
                sentinel.call(command, "MYID")


@pytest.mark.real_redis
def test_a_sentinel_needs_a_file_that_is_there(tmp_path: Path) -> None:
    for words in ([], ["no.conf"]):
        ours = outcome([*OURS, *words, "--sentinel"], tmp_path)
        assert ours == outcome(["redis-sentinel", *words], tmp_path)
        assert ours[0] == 1


@pytest.mark.real_redis
def test_the_file_is_rewritten_as_redis_does_it() -> None:
    """Existing lines keep their places, and new lines are added at the end."""
    lines = [
        "down-after-milliseconds one 5000",
        "monitor one 127.0.0.1 1 2",
        "parallel-syncs one 3",
        "auth-pass one secret",
        "auth-user one somebody",
        "rename-command one CONFIG GUESSED",
        "known-replica one 127.0.0.1 3",
        "known-sentinel one 127.0.0.1 4 " + "a" * 40,
        "config-epoch one 5",
        "myid " + "b" * 40,
        "announce-ip 1.2.3.4",
        "announce-port 7",
        "sentinel-pass hidden",
        "deny-scripts-reconfig no",
        "master-reboot-down-after-period one 7",
    ]
    texts = []
    for kind in (RealSentinel, OurSentinel):
        with kind(sentinel=lines) as sentinel:
            for _ in range(2):
                assert sentinel.call("SENTINEL", "FLUSHCONFIG") == b"OK"
            text = (sentinel.directory / "redis.conf").read_text()
            texts.append(sorted_tail(text.replace(str(sentinel.directory), "DIR").replace(str(sentinel.port), "PORT")))
    texts[0].remove("user default on nopass ~* &* +@all")  # It would override a requirepass that is added later.
    assert texts[0] == texts[1]


def sorted_tail(text: str) -> list[str]:
    """Return the lines, with the added ones sorted, because their order may differ."""
    head, mark, tail = text.partition("# Generated by CONFIG REWRITE\n")
    return [*head.splitlines(), mark, *sorted(tail.splitlines())]


def test_what_a_sentinel_knows_survives_its_death() -> None:
    with OurSentinel(sentinel=["monitor one 127.0.0.1 1 2"]) as sentinel:
        my_id = sentinel.call("SENTINEL", "MYID")
        assert sentinel.call("SENTINEL", "MONITOR", "two", "127.0.0.1", 2, 1) == b"OK"
        assert sentinel.call("SENTINEL", "SET", "two", "quorum", 3) == b"OK"
        vote = ["SENTINEL", "IS-MASTER-DOWN-BY-ADDR", "127.0.0.1", 2, 9, "c" * 40]
        assert sentinel.call(*vote) == [0, b"c" * 40, 9]
        sentinel.kill9()
        sentinel.start()

        assert sentinel.call("SENTINEL", "MYID") == my_id
        assert sentinel.masters()["two"]["quorum"] == "3"
        assert sentinel.call(*vote[:-1], "d" * 40)[1] != b"d" * 40, "a second vote in the same epoch"


def test_a_sentinel_stops_when_it_is_told_to() -> None:
    sentinel: Sentinel
    with OurSentinel(sentinel=["monitor one 127.0.0.1 1 2"]) as sentinel:
        with sentinel.raw() as connection:
            connection.send("SHUTDOWN", "SAVE")
            assert sentinel.wait_exit() == 0
        assert "Sentinel is now ready to exit, bye bye..." in sentinel.log_text()
        assert not (sentinel.directory / "dump.rdb").exists()
