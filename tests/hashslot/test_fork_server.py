"""Tests of the process that starts the servers of a test process."""

from __future__ import annotations

import json
import os
import select
import subprocess
from pathlib import Path

from hashslot.processes import python_command
from tests.support.waiting import PATIENCE


def test_fork_server_answers_two_requests_that_arrive_together(tmp_path: Path) -> None:
    """After Ctrl-C, the request that stops the servers can follow one that has not been read yet."""
    command = [*python_command("hashslot.fork_server"), str(os.getpid()), str(tmp_path / "servers"), ""]
    requests = "".join(json.dumps({"number": number, "wait": [], "timeout": 0}) + "\n" for number in (1, 2))
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        process.stdin.write(requests.encode())
        for number in (1, 2):
            assert select.select([process.stdout], [], [], PATIENCE)[0], f"no answer to request {number}"
            assert json.loads(process.stdout.readline()) == {"number": number, "result": []}
