"""Tests of our Sentinel with scripts, subscribers and host names."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.sentinels import OurSentinel, fields_of
from tests.support.servers import OurNode
from tests.support.waiting import eventually

SCRIPT = """\
#!/bin/sh
ls /proc/self/fd | wc -l >> "$0.descriptors"
echo "$@" >> "$0.told"
"""


def make_script(path: Path) -> Path:
    path.write_text(SCRIPT)
    path.chmod(0o755)
    return path


@pytest.mark.linux
def test_scripts_are_told_what_happens_and_inherit_no_sockets(tmp_path: Path) -> None:
    notify, reconfigure = make_script(tmp_path / "notify"), make_script(tmp_path / "reconfigure")
    lines = [
        "monitor one 127.0.0.1 1 1",
        "down-after-milliseconds one 200",
        f"notification-script one {notify}",
        f"client-reconfig-script one {reconfigure}",
    ]
    told = Path(f"{notify}.told")
    with OurSentinel(sentinel=lines) as sentinel:
        eventually(lambda: told.exists() and "+odown master one 127.0.0.1 1 #quorum 1/1" in told.read_text())
        hello = f"127.0.0.1,9,{'a' * 40},1,one,127.0.0.1,2,1"
        assert sentinel.call("PUBLISH", "__sentinel__:hello", hello) == 1
        other = Path(f"{reconfigure}.told")
        eventually(lambda: other.exists() and other.read_text() == "one observer start 127.0.0.1 1 127.0.0.1 2\n")
        for event in ("+monitor master one 127.0.0.1 1 quorum 1", "+switch-master one 127.0.0.1 1 127.0.0.1 2"):
            eventually(lambda event=event: event in told.read_text())  # Scripts run at the same time, in any order.
    # These are standard input, output and error, and the directory that ls reads.
    assert set(Path(f"{notify}.descriptors").read_text().split()) == {"4"}


def test_a_script_that_cannot_run_is_reported_and_not_tried_again(tmp_path: Path) -> None:
    script = tmp_path / "broken"
    script.write_text("#!/no/such/interpreter\n")
    script.chmod(0o755)
    with OurSentinel(sentinel=["monitor one 127.0.0.1 1 1", f"notification-script one {script}"]) as sentinel:
        eventually(lambda: f"-script-error {script} 0 2" in sentinel.log_text())
        eventually(lambda: sentinel.call("SENTINEL", "PENDING-SCRIPTS") == [])


def test_subscribers_hear_of_events_at_once() -> None:
    with OurSentinel(sentinel=["monitor one 127.0.0.1 1 1"]) as sentinel, sentinel.raw() as subscriber:
        subscriber.call("PSUBSCRIBE", "*")
        sentinel.call("SENTINEL", "SET", "one", "down-after-milliseconds", 100)
        assert subscriber.reply() == [
            *(b"pmessage", b"*", b"+set"),
            b"master one 127.0.0.1 1 down-after-milliseconds 100",
        ]
        assert subscriber.reply() == [b"pmessage", b"*", b"+sdown", b"master one 127.0.0.1 1"]


def test_host_names_are_resolved() -> None:
    lines = ["resolve-hostnames yes", "announce-hostnames yes"]
    with OurNode() as node, OurSentinel(sentinel=lines) as sentinel:
        monitor = ["SENTINEL", "MONITOR", "one"]
        assert sentinel.call(*monitor, "localhost", node.port, 1) == b"OK"
        with sentinel.raw() as connection:
            refusal = connection.ask("SENTINEL", "MONITOR", "two", "no.such.host.invalid", 1, 1)
            assert str(refusal) == "ERR Invalid IP address or hostname specified"
            assert connection.call("PING") == b"PONG"
        eventually(lambda: fields_of(sentinel.call("SENTINEL", "MASTER", "one"))["runid"])
        assert sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "one") == [b"localhost", b"%d" % node.port]
        sentinel.restart()
        eventually(lambda: fields_of(sentinel.call("SENTINEL", "MASTER", "one"))["flags"] == "master")
