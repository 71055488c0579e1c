"""The parts of the check with Kubernetes that need no cluster: its reading of the manifest, deadlines and reports."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from checks.kubernetes.pod import EXAMPLES, unknown_fields
from checks.kubernetes.watchdog import report
from tests.support.pages import REPOSITORY


@pytest.mark.parametrize(
    ("line", "fields"),
    [
        ("# lifecycle: none", []),
        ("lifecycle: {preStop: {sleep: {seconds: 5}}}", ["lifecycle"]),
        ("startupProbe: {tcpSocket: {port: client}}", ["startupProbe", "tcpSocket"]),
    ],
)
def test_only_hooks_and_other_probes_are_unknown_in_the_example(line: str, fields: list[str]) -> None:
    manifest = (EXAMPLES / "kubernetes.yaml").read_text()
    assert (
        unknown_fields(manifest.replace("image: hashslot:local", f"image: hashslot:local\n          {line}")) == fields
    )


_STEPS = """
import signal
from checks.kubernetes import watchdog
from tests.support.waiting import eventually

watchdog._LOOK = 0.01
for seconds, faults in ((0.05, []), (600, ["a thread has failed"])):
    try:
        with watchdog.deadline("update", seconds, faults):
            eventually(lambda: False, 60)
    except watchdog.StepError as error:
        print(error)
with watchdog.deadline("update", 600, []):
    pass
print(signal.getitimer(signal.ITIMER_REAL), signal.getsignal(signal.SIGALRM).name)
"""


@pytest.mark.slow
def test_a_deadline_or_a_fault_of_the_stand_in_ends_a_waiting_step() -> None:
    """The steps run in a process of their own, because the time limit of tests uses the same timer."""
    output = subprocess.check_output([sys.executable, "-c", _STEPS], cwd=REPOSITORY, text=True)

    assert output.splitlines() == [
        "update: did not finish within 0.05 s",
        "update: a thread has failed",
        "(0.0, 0.0) SIG_DFL",
    ]


def test_a_report_has_the_other_parts_if_kubectl_and_a_node_do_not_answer(tmp_path: Path) -> None:
    def fail(*_words: object) -> str:
        raise TimeoutError

    def call(node: SimpleNamespace, *words: str) -> bytes | str:
        return fail() if node.log.name == "silent" else f"reply to {words[1]}\r\ncluster_stats_sent:1\r\n".encode()

    pods = {}
    for name in ("answering", "silent", "without-power", "pending"):
        (log := tmp_path / name).write_text("".join(f"line {number} of {name}\n" for number in range(100)))
        node = None if name == "pending" else SimpleNamespace(log=log)
        pods[name] = SimpleNamespace(container=node, zone="north", is_ready=False, is_stopping=False, has_power=True)
    deployment: Any = SimpleNamespace(
        terminal=SimpleNamespace(type=fail),
        site=SimpleNamespace(blocked=set(), names={}),
        kubelet=SimpleNamespace(pods=pods),
        view=SimpleNamespace(call=call),
        running=lambda: [pods["answering"], pods["silent"]],
    )

    text = report(deployment)

    assert (text.count("no answer: TimeoutError"), text.count("reply to INFO"), text.count("reply to NODES")) == (
        4,
        1,
        1,
    )
    assert all(f"--- {name} in north" in text for name in pods)
    assert all(f"line 99 of {name}" in text for name in ("answering", "silent", "without-power"))
    assert "line 50" not in text and "_stats_" not in text
