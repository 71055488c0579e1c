"""The operator's terminal, into which the check types the commands of the manual's page."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from checks.kubernetes.control_plane import Api
from checks.kubernetes.pod import EXAMPLES
from tests.support import processes
from tests.support.pages import REPOSITORY

PAGE: Final = REPOSITORY / "docs" / "how-to" / "run-in-containers.md"
BLOCK_SECONDS_MAX: Final = 300
_STAND_INS: Final = """
docker() { :; }
kubectl() {
    [ "$1" = exec ] || { "$KUBECTL" "$@"; return; }
    [ "$2 $4" = "-i --" ] || { echo "The check knows only: kubectl exec -i POD -- COMMAND" >&2; return 1; }
    "$PODS/$3/exec" "${@:5}"
}
"""
"""The pods need no image. `kubectl exec` enters a pod directly, because the stand-in for the kubelet has no server."""
_WITH_STATE: Final = '. "$HOME/state"; set -a\n{}\n{{ export -p; declare -f; echo \'cd "$PWD"\'; }} > "$HOME/state"'
"""Each block gets the variables, functions and working directory that the last one has left."""


def blocks(heading: str, language: str = "sh", page: Path = PAGE) -> list[str]:
    """Return the blocks of code between a heading of a page and the next one."""
    (section,) = re.findall(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", page.read_text(), re.MULTILINE | re.DOTALL)
    return re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


def patched(text: str, diff: str, *, undo: bool = False) -> str:
    """Return a text with the changes of a diff whose parts are separated by lines `@@`."""
    for part in diff.split("@@\n"):
        lines = part.splitlines(keepends=True)
        old, new = ("".join(line[1:] for line in lines if line[0] != other) for other in ("-+" if undo else "+-"))
        assert text.count(old) == 1, f"the file does not have these lines exactly once:\n{old}"
        text = text.replace(old, new)
    return text


class Terminal:
    """A shell on the machine of the control plane, in a directory with a copy of the examples."""

    def __init__(self, api: Api, kubectl: str, directory: Path) -> None:
        self._machine, self._home = api.machine, directory / "operator"
        self.manifest = self._home / "examples" / "containers" / "kubernetes.yaml"
        shutil.copytree(EXAMPLES, self.manifest.parent, ignore=shutil.ignore_patterns("secrets"))
        (self._home / "state").write_text(_STAND_INS)
        self._environment = {
            "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
            "HOME": str(self._home),
            "KUBECONFIG": str(api.kubeconfig),
            "KUBECTL": kubectl,
            "PODS": str(directory / "pods"),
        }
        self._log = directory / "terminal.log"
        self._log.touch()

    def type(self, block: str) -> str:
        """Run a block of commands, and return its output. A command that fails raises AssertionError."""
        with self.typing(block) as start:
            pass
        return self._log.read_bytes()[start:].decode()

    @contextlib.contextmanager
    def typing(self, block: str) -> Iterator[int]:
        """Run a block of commands beside the caller, and then wait for it. An exception of the caller kills it.

        Yields the place in the log at which its output begins.
        """
        with self._log.open("a") as log:
            log.write(f"$ {block}\n")
            start = log.tell()
        command = self._machine.command(["bash", "-e", "-o", "pipefail", "-c", _WITH_STATE.format(block)])
        process = processes.spawn(command, cwd=self._home, log=self._log, env=self._environment)
        try:
            yield start
            outcome = f"status {process.wait(BLOCK_SECONDS_MAX)}"
        except subprocess.TimeoutExpired:
            outcome = f"did not finish within {BLOCK_SECONDS_MAX} s"
        finally:
            status = processes.kill(process)
        output = self._log.read_bytes()[start:].decode()
        assert status == 0, f"{outcome}:\n{block}\n{output[-3000:]}"

    def follow(self, heading: str) -> None:
        """Type all commands under a heading."""
        self.type("".join(blocks(heading)))

    def edit(self, heading: str, *, undo: bool = False) -> None:
        """Make or undo the edit of the manifest that stands under a heading."""
        (diff,) = blocks(heading, "diff")
        self.manifest.write_text(patched(self.manifest.read_text(), diff, undo=undo))

    def variable(self, name: str) -> str:
        """Return the value of a variable of the shell."""
        self.type(f'printf %s "${name}" > "$HOME/value"')
        return (self._home / "value").read_text()
