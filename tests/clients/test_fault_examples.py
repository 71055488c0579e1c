"""The examples of examples/faults, with the commands of their README: each finds its bug, and passes with the fix."""

from __future__ import annotations

import os
import re
import subprocess
import sys

from tests.support.servers import REPOSITORY

EXAMPLES = REPOSITORY / "examples" / "faults"


def output_of(directory: str, runner: str) -> str:
    (line,) = re.findall(rf"^(?:.* -- )?{runner} test.*", (EXAMPLES / "README.md").read_text(), re.M)
    path = os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()])
    done = subprocess.run(
        ["sh", "-c", line],
        cwd=EXAMPLES / directory,
        env={**os.environ, "PATH": path, "NODE_OPTIONS": "--test-reporter=tap", "CGO_ENABLED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1, done.stdout + done.stderr
    assert "has not affected any command" not in done.stderr
    return done.stdout + done.stderr


def test_javascript() -> None:
    output = output_of("node", "npm")

    results = re.findall(r"^ *(ok|not ok) \d+ - (\w+): (bug|fix)$", output, re.M)
    assert sorted(results) == [
        (result, example, case)
        for result, case in (("not ok", "bug"), ("ok", "fix"))
        for example in ("seats", "wallet")
    ], output
    assert "the seat belongs to bob" in output
    assert "actual: '1900'" in output


def test_go() -> None:
    output = output_of("go", "go")

    assert re.findall(r"^--- (\w+): (\w+)", output, re.M) == [("FAIL", "TestBug"), ("PASS", "TestFix")], output
    assert "2 jobs were accepted, but 0 are queued" in output
