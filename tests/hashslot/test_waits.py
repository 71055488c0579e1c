"""Every wait of the test servers says what it waits for."""

from __future__ import annotations

import ast
import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

import hashslot
from hashslot import background, real_time, waits
from hashslot.connection import Connection
from hashslot.slot_moves import wait_until
from tests.support.servers import REPOSITORY

WITHOUT_A_USER = {
    ("background.py", "_end_unless_released"),
    ("control_port.py", "_accept"),
    ("fork_server.py", "_wait"),  # Its client explains the wait.
}
"""The functions that may pause in a loop without ``Wait``."""


class Explained(BaseException):
    """Ends a wait at its first explanation."""


@contextlib.contextmanager
def explains(pattern: str) -> Iterator[None]:
    def end(text: str) -> None:
        raise Explained(text)

    with pytest.MonkeyPatch.context() as patch, waits.reporting_to(end), pytest.raises(Explained, match=pattern):
        patch.setattr(waits, "EXPLAIN_AFTER_S", 0)
        yield


def test_every_loop_that_sleeps_uses_wait() -> None:
    examples = REPOSITORY / "examples"
    found = set()
    for path in [*(REPOSITORY / "hashslot").glob("*.py"), examples / "starter.py", examples / "sentinel/sentinel.py"]:
        if "time.sleep(" not in (source := path.read_text()):
            continue
        for function in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)):
            if any(isinstance(node, ast.While) and "time.sleep(" in ast.unparse(node) for node in ast.walk(function)):
                found.add((path.name, function.name))
    assert found == WITHOUT_A_USER


def test_a_wait_is_explained_after_five_seconds_and_then_every_fifteen(monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    now = [0.0]
    monkeypatch.setattr(real_time, "monotonic", lambda: now[0])
    monkeypatch.setattr(real_time, "sleep", lambda seconds: now.__setitem__(0, now[0] + seconds))
    wait = waits.Wait("a replica", lambda: "it is loading")
    while wait.elapsed_s < 30:
        wait.sleep(1)
    assert capsys.readouterr().err == "".join(
        f"Still waiting after {s} s for a replica: it is loading\n" for s in (5, 20)
    )


def test_a_migration_names_its_missing_step() -> None:
    with explains("a slot migration: slot 7 has not arrived"):
        wait_until(lambda: False, "slot 7 has not arrived")


def test_a_server_that_does_not_reply_is_named(short_tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waits, "_SLICE_S", 0)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(short_tmp_path / "control"))
        listener.listen()
        connection = Connection(short_tmp_path / "control")
        with contextlib.closing(connection), explains(f"a reply from the server in {short_tmp_path}"):
            connection.receive()


def test_the_cli_shows_the_waits_of_a_keeper_before_its_result(capsys) -> None:
    keeper, client = socket.socketpair()
    with keeper, client, client.makefile("rb") as replies:
        keeper.sendall(b'{"waiting": "Still waiting \\u001b"}\n{"result": 7}\n')
        assert background._result(replies, "the keeper") == 7
    assert capsys.readouterr().err == "Still waiting \\x1b\n"


@pytest.mark.slow
def test_an_unhealthy_cluster_names_the_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waits, "_SLICE_S", 60)  # Only the wait for health is long.
    with hashslot.Cluster(1, 1) as cluster:
        master, replica = cluster.nodes
        replica.call("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
        master.call("CLIENT", "KILL", "TYPE", "replica")
        master.call("CLUSTER", "DELSLOTS", 1, 2, 3)
        cluster.wait_for(lambda: replica.info("replication")["master_link_status"] == "down")
        with explains(f"Cluster to be ok: 3 slots have no master.*<replica-1 .* has not synced with .*:{master.port}"):
            cluster.wait_until_ok()
