"""The rule of all commands: what is left out stands on standard error and in --json, and the exit status is 1."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster.admin import cli_context
from cluster.admin.cli_context import Context
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import person_at
from tests.admin.inspection.test_doctor import healthy
from tools.redis_cluster_cli import main

CONTACT, MASTER, REPLICA = "10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.1:7001"
Run = Callable[..., tuple[int, dict[str, Any], str]]


@pytest.fixture
def cluster() -> ModelCluster:
    return healthy()


@pytest.fixture
def run(cluster: ModelCluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Provide the CLI with the model as its cluster. It returns the status, the JSON and standard error."""
    monkeypatch.setattr(cli_context, "Context", lambda console, **_: Context(console, open_link=cluster.open_link))

    def run_cli(name: str, *words: str) -> tuple[int, dict[str, Any], str]:
        status = main([name, "--json", *words])
        out, err = capsys.readouterr()
        return status, json.loads(out), err

    return run_cli


def stop(cluster: ModelCluster, address: str) -> None:
    next(node for node in cluster.nodes if str(node.address) == address).is_down = True


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "silent"),
    [
        (("call", CONTACT, "DBSIZE"), REPLICA),
        (("call", "--only-masters", CONTACT, "DBSIZE"), MASTER),
        (("set-timeout", CONTACT, "5000"), REPLICA),
        (("check", CONTACT), REPLICA),
        (("doctor", CONTACT), REPLICA),
        (("history", CONTACT), REPLICA),
        (("info", CONTACT), MASTER),
    ],
)
def test_an_unresponsive_node_is_left_out(cluster: ModelCluster, run: Run, words: tuple[str, ...], silent: str) -> None:
    stop(cluster, silent)
    status, document, errors = run(*words)

    assert (status, document["ok"]) == (1, False)
    assert [(each["kind"], each["name"]) for each in document["left_out"]] == [("node", silent)]
    assert f"Left out: node {silent}" in errors


@pytest.mark.parametrize("words", [("call", "--only-masters", CONTACT, "DBSIZE"), ("info", CONTACT)])
def test_a_node_that_the_command_does_not_need_is_no_omission(
    cluster: ModelCluster, run: Run, words: tuple[str, ...]
) -> None:
    stop(cluster, REPLICA)
    status, document, errors = run(*words)

    assert (status, document.get("left_out"), document["silent_nodes"]) == (0, None, [REPLICA])
    assert f"{REPLICA} does not answer" in errors


@pytest.mark.slow
@pytest.mark.parametrize("name", ["check", "doctor", "history"])
def test_a_report_names_a_replica_that_the_cluster_has_given_up(
    cluster: ModelCluster, run: Run, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    stop(cluster, REPLICA)
    listed = ModelNode.do_cluster_nodes
    row = f"{REPLICA}@17001 slave".encode()
    monkeypatch.setattr(ModelNode, "do_cluster_nodes", lambda *words: listed(*words).replace(row, row + b",fail"))
    status, document, errors = run(name, CONTACT)

    assert (document.get("left_out"), document["silent_nodes"]) == (None, [REPLICA])
    assert f"{REPLICA} does not answer" in errors
    if name == "doctor":
        assert status == 1 and f"{REPLICA} is marked as failed" in document["error"]


def test_only_the_lines_of_redis_cli_stay_on_standard_output() -> None:
    person = person_at(ModelCluster())
    console = person.context.console
    shared = ["[ERR] No such node ID 7", "[ERR] Node h:1 NOAUTH Authentication required."]
    own = ["[ERR] Node h:1 is the same node as h:2.", "*** WARNING: A new text."]
    for text in (*shared, *own):
        console.error(text)
    console.follows_redis_cli = False
    console.warn(shared[0])

    assert person.seen.splitlines() == shared
    assert person.complaints.splitlines() == [*own, shared[0]]
