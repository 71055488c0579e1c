"""A search for passwords in everything that servers log, show to other clients, and write for others to read."""

from __future__ import annotations

import contextlib
import signal
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.sentinels import NAME, OurSentinel
from tests.support.servers import OurNode

PASSWORD = "0pen-sesame"

COMMANDS = [
    f"AUTH {PASSWORD}",
    f"AUTH default {PASSWORD}",
    f"AUTH default wrong-{PASSWORD}",
    f"AUTH default {PASSWORD} more",
    f"HELLO 3 AUTH default {PASSWORD}",
    f"HELLO 9 AUTH default {PASSWORD}",
    f"HELLO 3 NONSENSE AUTH default {PASSWORD}",
    f"HELLO 3 AUTH {PASSWORD}",
    f"CONFIG SET requirepass {PASSWORD}",
    f"CONFIG SET masterauth {PASSWORD} masteruser {PASSWORD}",
    f"CONFIG SET requirepass two {PASSWORD}",
    f"CONFIG SET tls-key-file-pass {PASSWORD}",
    f"ACL SETUSER bob on >{PASSWORD} allkeys +@all",
    f"ACL SETUSER bob <not-{PASSWORD}",
    f"ACL SETUSER bob >{PASSWORD} nonsense",
    f"MIGRATE 127.0.0.1 1 no-key 0 1000 AUTH {PASSWORD}",
    f"MIGRATE 127.0.0.1 1 no-key 0 1000 COPY AUTH2 default {PASSWORD}",
    f"MIGRATE 127.0.0.1 1 no-key 0 1000 NONSENSE AUTH {PASSWORD}",
]


@pytest.fixture(scope="module")
def traces() -> Iterator[dict[str, str]]:
    """Return the texts that one server leaves after all these commands, by place."""
    directives = {"slowlog-log-slower-than": 0, "slowlog-max-len": 1000, "loglevel": "debug"}
    with OurNode(arguments=["--requirepass", PASSWORD, "--masterauth", PASSWORD], **directives) as node:
        with node.raw() as admin, node.raw() as watcher:
            admin.call("AUTH", PASSWORD)
            watcher.call("AUTH", PASSWORD)
            watcher.call("MONITOR")
            for command in COMMANDS:
                admin.ask(*command.split())
            for broken in (b"*2\r\n$4\r\nAUTH\r\n$x\r\n%b\r\n", b'AUTH "%b\r\n'):
                with node.raw() as client, contextlib.suppress(OSError):
                    client.sendall(broken % PASSWORD.encode())
                    client.recv_until_closed()
            admin.ask("ECHO", "the end")
            monitored = b""
            while b"the end" not in monitored:
                monitored += watcher.recv()
            texts = {
                "MONITOR": monitored.decode(),
                "SLOWLOG": repr(admin.call("SLOWLOG", "GET", 1000)),
                "CLIENT LIST": admin.call("CLIENT", "LIST").decode(),
                "INFO": admin.call("INFO", "everything").decode(),
                "ACL LOG": repr(admin.call("ACL", "LOG", 1000)),
                "LATENCY": repr([admin.call("LATENCY", "LATEST"), admin.call("LATENCY", "DOCTOR")]),
                "process title": Path(f"/proc/{node.pid}/cmdline").read_bytes().decode(),
            }
        texts["log"] = node.log_text()
        node.signal(signal.SIGABRT)
        node.wait_exit()
        texts["crash report"] = node.log_text().partition("BUG REPORT START")[2]
        yield texts


@pytest.mark.linux
@pytest.mark.parametrize(
    "place",
    ["MONITOR", "SLOWLOG", "CLIENT LIST", "INFO", "ACL LOG", "LATENCY", "process title", "log", "crash report"],
)
def test_a_node_does_not_show_passwords(traces: dict[str, str], place: str) -> None:
    assert traces[place]
    assert PASSWORD not in traces[place]


@pytest.mark.linux
def test_the_search_would_find_them(traces: dict[str, str]) -> None:
    """All commands ran, so a password that is not replaced would be in the texts."""
    assert traces["SLOWLOG"].count("AUTH") >= 8
    assert traces["MONITOR"].count('"MIGRATE"') == 3
    assert traces["log"].count("Protocol error") == 2


def test_a_sentinel_does_not_show_passwords() -> None:
    with OurSentinel(loglevel="debug", sentinel=[f"monitor {NAME} 127.0.0.1 1 1"]) as sentinel:
        with sentinel.raw() as admin, sentinel.raw() as watcher:
            watcher.call("PSUBSCRIBE", "*")
            admin.call("SENTINEL", "SET", NAME, "auth-pass", PASSWORD)
            admin.call("SENTINEL", "CONFIG", "SET", "sentinel-pass", PASSWORD)
            events = b""
            while b"+set" not in events:
                events += watcher.recv()
            shown = [events.decode(), sentinel.log_text(), admin.call("CLIENT", "LIST").decode()]
        conf = sentinel.directory / "redis.conf"
        assert PASSWORD in conf.read_text()
        assert stat.S_IMODE(conf.stat().st_mode) == 0o600
    assert PASSWORD not in "".join(shown)


def test_files_with_secrets_belong_to_their_owner_alone() -> None:
    with OurNode() as node:
        node.call("CONFIG", "SET", "requirepass", PASSWORD)
        with node.raw() as admin:
            admin.call("AUTH", PASSWORD)
            admin.call("CONFIG", "REWRITE")
        conf = node.directory / "redis.conf"
        assert PASSWORD in conf.read_text()
        assert stat.S_IMODE(conf.stat().st_mode) == 0o600
