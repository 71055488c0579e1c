"""Comparison of our Sentinel's replies with those of redis-sentinel."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.sentinels import OurSentinel, RealSentinel, Sentinel
from tests.support.wire import RawConnection

pytestmark = pytest.mark.real_redis

LINES = [
    "monitor one 127.0.0.1 1 2",
    "monitor two 127.0.0.1 2 1",
    "known-replica two 127.0.0.1 3",
    "known-sentinel two 127.0.0.1 4 " + "a" * 40,
    "config-epoch two 5",
]
"""The configuration of both Sentinels. No server listens on these ports."""


@pytest.fixture(scope="module")
def pair() -> Iterator[tuple[Sentinel, Sentinel]]:
    with RealSentinel(sentinel=LINES) as real, OurSentinel(sentinel=LINES) as ours:
        yield real, ours


REQUESTS = [
    "PING",
    "PING a b",
    "ROLE",
    "SET a b",
    "CONFIG GET port",
    "DEBUG SLEEP 0",
    "QUIT now",
    "PUBLISH channel message",
    "PUBLISH __sentinel__:hello nonsense",
    "PUBLISH __sentinel__:hello 127.0.0.1,9,bb,7,nobody,127.0.0.1,1,0",
    "SENTINEL",
    "SENTINEL HELP",
    "SENTINEL NO-SUCH-COMMAND",
    "SENTINEL MASTER",
    "SENTINEL MASTER nobody",
    "SENTINEL MASTER one",
    "SENTINEL MASTER two",
    "SENTINEL MASTERS now",
    "SENTINEL REPLICAS nobody",
    "SENTINEL REPLICAS one",
    "SENTINEL SLAVES two",
    "SENTINEL SENTINELS two",
    "SENTINEL GET-MASTER-ADDR-BY-NAME nobody",
    "SENTINEL get-master-addr-by-name one",
    "SENTINEL CKQUORUM nobody",
    "SENTINEL CKQUORUM one",
    "SENTINEL CKQUORUM two",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 9 0 *",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 9 x *",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 6 " + "c" * 40,
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 6 " + "d" * 40,
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 5 " + "d" * 40,
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 7 " + "d" * 40,
    "SENTINEL FAILOVER nobody",
    "SENTINEL FAILOVER one",
    "SENTINEL PENDING-SCRIPTS",
    "SENTINEL INFO-CACHE one two nobody",
    "SENTINEL SIMULATE-FAILURE help",
    "SENTINEL SIMULATE-FAILURE nonsense",
    "SENTINEL DEBUG",
    "SENTINEL DEBUG info-period 20000 ping-period 500",
    "SENTINEL DEBUG info-period",
    "SENTINEL DEBUG info-period 0",
    "SENTINEL DEBUG nonsense 1",
    "SENTINEL DEBUG",
    "SENTINEL MONITOR one 127.0.0.1 1 2",
    "SENTINEL MONITOR three 127.0.0.1 1 0",
    "SENTINEL MONITOR three 127.0.0.1 1 x",
    "SENTINEL MONITOR three 127.0.0.1 x 1",
    "SENTINEL MONITOR three 127.0.0.1 70000 1",
    "SENTINEL MONITOR three no.such.host 1 1",
    "SENTINEL MONITOR three 127.0.0.1 5 1",
    "SENTINEL SET nobody quorum 1",
    "SENTINEL SET three",
    "SENTINEL SET three quorum 0",
    "SENTINEL SET three quorum x",
    "SENTINEL SET three quorum 3 nonsense 1",
    "SENTINEL SET three down-after-milliseconds 500 failover-timeout 700 parallel-syncs 2",
    "SENTINEL SET three notification-script /bin/true",
    "SENTINEL SET three auth-pass secret auth-user somebody",
    "SENTINEL SET three rename-command CONFIG GUESSED",
    "SENTINEL SET three rename-command CONFIG",
    "SENTINEL SET three master-reboot-down-after-period 100",
    "SENTINEL SET three master-reboot-down-after-period -1",
    "SENTINEL MASTER three",
    "SENTINEL CONFIG",
    "SENTINEL CONFIG GET",
    "SENTINEL CONFIG GET *",
    "SENTINEL CONFIG GET ANNOUNCE-*",
    "SENTINEL CONFIG SET announce-port 70000",
    "SENTINEL CONFIG SET announce-port 7000",
    "SENTINEL CONFIG SET announce-ip 1.2.3.4",
    "SENTINEL CONFIG SET resolve-hostnames maybe",
    "SENTINEL CONFIG SET nonsense 1",
    "SENTINEL CONFIG GET *",
    "SENTINEL CONFIG SET SENTINEL-USER joe",
    "SENTINEL CONFIG SET sentinel-pass hidden",
    "SENTINEL CONFIG GET sentinel-*",
    "SENTINEL CONFIG SET sentinel-user ''",
    "SENTINEL CONFIG SET sentinel-pass ''",
    "SENTINEL CONFIG GET a b",
    "SENTINEL CONFIG SET a",
    "SENTINEL CONFIG SET announce-port x",
    "SENTINEL CONFIG SET announce-port -1",
    "SENTINEL CONFIG SET resolve-hostnames YES",
    "SENTINEL MONITOR local localhost 9 1",
    "SENTINEL MONITOR bad no.such.host.invalid 1 1",
    "SENTINEL GET-MASTER-ADDR-BY-NAME local",
    "SENTINEL CONFIG SET announce-hostnames yes",
    "SENTINEL GET-MASTER-ADDR-BY-NAME local",
    "SENTINEL CONFIG SET announce-hostnames no",
    "SENTINEL CONFIG SET resolve-hostnames no",
    "SENTINEL MONITOR six ::1 1 1",
    "SENTINEL GET-MASTER-ADDR-BY-NAME six",
    "SENTINEL MONITOR Two 127.0.0.1 0 1",
    "SENTINEL MONITOR minus 127.0.0.1 -1 1",
    "SENTINEL MONITOR big 127.0.0.1 1 99999999999999999999",
    *(
        f"SENTINEL SET six {option} {value}"
        for option in ("down-after-milliseconds", "failover-timeout", "parallel-syncs", "client-reconfig-script")
        for value in ("0", "x", "")
    ),
    "SENTINEL SET six rename-command '' X",
    "SENTINEL SET six rename-command X ''",
    "SENTINEL SET six rename-command ping pung rename-command INFO guess",
    "SENTINEL SET six rename-command PING PING",
    "SENTINEL SET six quorum 2 quorum",
    "SENTINEL SET six QUORUM 4 Parallel-Syncs 3",
    "SENTINEL SET six auth-pass secret auth-user joe auth-pass ''",
    "SENTINEL SIMULATE-FAILURE crash-after-election CRASH-AFTER-PROMOTION",
    "SENTINEL SIMULATE-FAILURE",
    "SENTINEL DEBUG ask-period 2000 publish-period 3000 tilt-trigger 5000 tilt-period 10000 election-timeout 9000",
    "SENTINEL DEBUG slave-reconf-timeout 20000 min-link-reconnect-period 20000 SCRIPT-RETRY-DELAY 5",
    "SENTINEL DEBUG",
    "SENTINEL DEBUG ping_period 5",
    *(
        f"SENTINEL {subcommand} a b c d e f"
        for subcommand in (
            "CKQUORUM",
            "FAILOVER",
            "FLUSHCONFIG",
            "MONITOR",
            "MYID",
            "PENDING-SCRIPTS",
            "REMOVE",
            "RESET",
        )
    ),
    "SENTINEL FLUSHCONFIG",
    "SENTINEL RESET nobody*",
    "SENTINEL RESET t*",
    "SENTINEL REPLICAS two",
    "SENTINEL REMOVE nobody",
    "SENTINEL REMOVE three",
    "ROLE",
    "CLIENT GETNAME",
    "CLIENT REPLY maybe",
    "ACL WHOAMI",
    "ACL LIST",
    "ACL SETUSER joe on >secret allchannels +sentinel|masters",
    "ACL GETUSER joe",
    "ACL DRYRUN joe sentinel masters",
    "ACL DRYRUN joe sentinel master two",
    "ACL SETUSER joe +get",
    "ACL SAVE",
    "ACL CAT pubsub",
    "ACL CAT dangerous",
    "AUTH joe wrong",
    "AUTH joe secret",
    "SENTINEL MYID",
    "AUTH default ''",
    "MULTI",
    "RESET",
    "CLIENT KILL TYPE nonsense",
    "CLIENT TRACKINGINFO",
    "COMMAND COUNT",
    "COMMAND LIST",
    "COMMAND DOCS ping sentinel|set",
    "COMMAND INFO ping publish role info shutdown",
    "COMMAND GETKEYS ping",
    "SUBSCRIBE +sdown",
    "SHUTDOWN nonsense",
]

_VOLATILE = {
    *("last-ping-sent", "last-ok-ping-reply", "last-ping-reply", "info-refresh", "role-reported-time"),
    *("link-pending-commands", "last-hello-message", "flags", "s-down-time", "o-down-time"),
}
"""Fields whose values depend on the time."""


def normalized(reply: Any) -> Any:
    """Return a reply without the parts that always differ."""
    if isinstance(reply, Exception):
        return f"-{reply}"
    if isinstance(reply, list):
        parts = [normalized(part) for part in reply]
        if parts[:1] == [b"name"]:  # This is an instance. If it is down, it has more fields.
            fields = dict(zip(parts[::2], parts[1::2], strict=True))
            return {name: value for name, value in fields.items() if name.decode() not in _VOLATILE}
        return parts
    return reply


def ask(connection: RawConnection, request: str) -> Any:
    return normalized(connection.ask(*shlex.split(request)))


def test_requests_are_answered_alike(pair: tuple[Sentinel, Sentinel]) -> None:
    real, ours = pair
    with real.raw() as real_connection, ours.raw() as our_connection:
        different = []
        for request in REQUESTS:
            expected, got = ask(real_connection, request), ask(our_connection, request)
            if request == "SENTINEL HELP":
                got = [line for line in got if b"COORDINATED" not in line]
                expected = [line for line in expected if not line.startswith(b"FAILOVER")]
            if request == "ROLE":  # In Redis, the order is that of a hash table.
                expected, got = sorted(expected[1]), sorted(got[1])
            if isinstance(expected, list) and request.startswith(("SENTINEL INFO-CACHE", "ACL CAT", "COMMAND LIST")):
                expected, got = sorted(map(str, expected)), sorted(map(str, got))
            if expected != got:
                different.append(f"{request}\n  real {expected}\n  ours {got}")
    assert not different, "\n".join(different)


def test_the_requests_have_the_same_effects(pair: tuple[Sentinel, Sentinel]) -> None:
    """Log and configuration file are alike after the requests above."""
    logs, files = [], []
    for sentinel in pair:
        events = re.findall(r" # ([+-](?!sdown|odown|tilt).*)", sentinel.log_text())
        lines = re.findall("^sentinel (?!myid).*", (sentinel.directory / "redis.conf").read_text(), re.MULTILINE)
        logs.append(sorted(events))
        files.append(sorted(lines))
    assert logs[0] == logs[1]
    assert files[0] == files[1]


def test_info_has_the_same_sections_and_fields(pair: tuple[Sentinel, Sentinel]) -> None:
    real, ours = pair
    for sections in ([], ["sentinel"], ["server", "cpu"], ["memory"], ["everything"], ["default"]):
        names = [
            re.findall(r"^(?:# )?[^:\r]+", server.call("INFO", *sections).decode(), re.MULTILINE)
            for server in (real, ours)
        ]
        assert [name for name in names[0] if name not in names[1]] == [], sections
        extra = [name for name in names[1] if name not in names[0] and not name.startswith(("hashslot", "python"))]
        assert extra == [], sections
