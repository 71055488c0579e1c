"""The CLI names the likely cause when it cannot reach a node or log in."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from cluster.admin import connection
from tests.support.ports import lease_port
from tests.support.servers import OurNode
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def nodes() -> Iterator[dict[str, str]]:
    unused = lease_port()
    with OurNode(cluster=True) as member, OurNode(cluster=True) as new, OurNode(requirepass="secret") as locked:
        member.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        yield {
            "member": member.address,
            "bus": f"127.0.0.1:{member.bus_port}",
            "new": new.address,
            "locked": locked.address,
            "unused": f"127.0.0.1:{unused.port}",
        }
    unused.release()


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("check {unused}", "Nothing listens"),
        ("check {bus}", "bus port, use {member}"),
        ("check {locked}", "needs a password"),
        ("check {locked} -a wrong", "refuses the password"),
        ("check {member} -a secret", "has no password"),
        ("import {member} --from {locked} --copy", "--from-pass"),
        ("--tls check {member}", "Leave out --tls"),
        ("add-node {member} {new} --replica", "add-node --slave {new} {member}"),
    ],
)
def test_the_last_line_has_the_advice(
    nodes: dict[str, str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, line: str, advice: str
) -> None:
    if "--tls" in line:  # The node waits for the end of the line, so the handshake times out.
        monkeypatch.setattr(connection, "CONNECT_TIMEOUT_S", 1.0)
    assert main(line.format(**nodes).split()) == 1
    assert advice.format(**nodes) in capsys.readouterr().err.splitlines()[-1]


def test_the_password_of_valkey_cli_counts(
    nodes: dict[str, str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("VALKEYCLI_AUTH", "secret")
    main(["check", nodes["locked"]])
    assert "not configured as a cluster node" in capsys.readouterr().out
