"""A terminal that types the commands of a page, and compares their output with the page.

A block ``console`` has commands behind ``$``, each with its output. A block ``python`` whose first line is ``#
NAME.py`` is a file to save. Other blocks are not typed.

Only these may differ: node ids, dates, durations, the order of voters, and the width of columns. An id stands for the
same node throughout a page. ``…`` stands for any lines, or for any text within a line.

``redis-cluster-cli`` writes to a terminal without colours or progress bars, as for a reader. A command that only
looks is repeated until its output matches, as a reader looks again after a second.
"""

from __future__ import annotations

import contextlib
import os
import pty
import re
import select
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from hashslot.ports import lease_ports
from tests.support.servers import REPOSITORY
from tests.support.waiting import PATIENCE, eventually, without_waits

_PORTS: Final = {
    "six-node": range(7000, 7006),
    "sentinel": (7100, 7101, 7102, 7110, 7111, 7112, 7120, 7121),
    "plain-port": range(7200, 7206),
}
_FOR_A_BUSY_MACHINE: Final = {
    "cluster-node-timeout 2000": "cluster-node-timeout 6000",
    "down-after-milliseconds mymaster 2000": "down-after-milliseconds mymaster 15000\n"
    "sentinel crash-timeout mymaster 500",
    "socket_timeout=0.5": f"socket_timeout={PATIENCE}",
}
_BLOCK: Final = re.compile(r"^```(?:console\n|python\n# (\S+\.py)\n)(.*?)^```$", re.M | re.S)
_COMMAND: Final = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.M)
_ONLY_LOOKS: Final = re.compile(r"-status$| history | status | get | dbsize$| role$")
_OF_THE_CLI: Final = re.compile(r"(\.venv/bin/)?redis-cluster-cli (?!run )")
_ID: Final = re.compile(r"\b[0-9a-f]{8}\b")
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d [\d:.]{12}|\d+\.\d+(?= ?s\b| seconds)|(?<=s) \(\d:\d\d:\d\d\)")
_OF_THE_TEST_RUN: Final = re.compile(r"MAKE\w+|MFLAGS|PYTEST_\w+|CI|BUILD_NUMBER|COLUMNS")
"""The variables that change what make and pytest print."""
_TIMEOUT_S: Final = 200


def _lines(text: str) -> list[str]:
    """Return the lines of an output without times, widths and the order of voters."""
    lines = filter(None, (_TIME.sub("", line).split() for line in without_waits(text).splitlines()))
    return [" ".join(sorted(word.rstrip(",") for word in words) if "voters:" in words else words) for words in lines]


def matches(shown: str, printed: str, ids: dict[str, str]) -> bool:
    """Return whether a command has printed what a page shows. ``ids`` collects the real node id for each shown one."""
    new: set[str] = set()

    def pattern_of_id(found: re.Match[str]) -> str:
        name = found[0]
        if name in ids or name in new:
            return ids.get(name, f"(?P=id{name})")
        new.add(name)
        return f"(?P<id{name}>[0-9a-f]{{8}})"

    pattern = "".join(
        r"(?:.*\n)*?" if line == "…" else _ID.sub(pattern_of_id, re.escape(line)).replace("…", ".*") + r"\n"
        for line in _lines(shown)
    )
    match = re.fullmatch(pattern, "".join(f"{line}\n" for line in _lines(printed)))
    if match:
        ids.update({name: match[f"id{name}"] for name in new})
    return match is not None


class Terminal:
    """A shell in an empty directory, with the programs of this test run."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._ids: dict[str, str] = {}
        self.environment = {
            **{name: value for name, value in os.environ.items() if not _OF_THE_TEST_RUN.fullmatch(name)},
            "PYTHONPATH": os.pathsep.join([str(REPOSITORY), str(REPOSITORY / "tools")]),
            "PATH": os.pathsep.join([str(directory / ".venv" / "bin"), os.environ["PATH"]]),
        }
        self._add_program(".venv/bin/python", sys.executable)
        self._add_program(".venv/bin/pytest", sys.executable, "-m", "pytest")
        self._add_program(".venv/bin/redis-cluster-cli", sys.executable, "-m", "redis_cluster_cli")

    def _add_program(self, name: str, *words: str) -> None:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        path.chmod(0o755)

    def adapt(self, text: str) -> str:
        """Return the text of a page or file as this terminal needs it."""
        return text

    def run_on_terminal(self, command: str) -> subprocess.CompletedProcess[str]:
        """Do the same as ``run``, with a pseudo-terminal of 80 columns as the output."""
        ours, theirs = pty.openpty()
        words, text = ["bash", "-c", self.adapt(command)], b""
        environment = {**self.environment, "TERM": "dumb", "COLUMNS": "80"}
        with subprocess.Popen(
            words, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL, stdout=theirs, stderr=theirs
        ) as process:
            os.close(theirs)
            with contextlib.suppress(OSError), open(ours, "rb", buffering=0) as screen:  # Linux ends it with EIO.
                while select.select([screen], [], [], _TIMEOUT_S)[0] and (piece := screen.read(4096)):
                    text += piece
            process.wait(_TIMEOUT_S)
        return subprocess.CompletedProcess(words, process.returncode, text.decode().replace("\r\n", "\n"))

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command line of a page. ``stdout`` has both of its outputs."""
        command = re.sub("^redis-cli ", "redis-cli --no-raw ", command)  # It prints so on a terminal.
        return subprocess.run(
            ["bash", "-c", self.adapt(command)],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=_TIMEOUT_S,
            check=False,
        )

    def check(self, command: str, shown: str, *, on_terminal: bool = False) -> None:
        """Run a command, and fail unless it prints ``shown``."""

        def attempt() -> bool:
            done = self.run_on_terminal(command) if on_terminal else self.run(command)
            story = f"$ {command}\n{done.stdout}(exit status {done.returncode})\nThe page shows:\n{self.adapt(shown)}"
            assert matches(self.adapt(shown), done.stdout, self._ids), story
            assert bool(done.returncode) == ("FAILED" in shown), story
            return True

        if _ONLY_LOOKS.search(command):
            eventually(attempt, interval=0.5)
        else:
            attempt()

    def type_page(self, page: str) -> None:
        """Save the files and check the commands of a page of the repository, in their order."""
        blocks = _BLOCK.findall((REPOSITORY / page).read_text())
        assert blocks, f"{page} has nothing to type"
        for name, text in blocks:
            if name:
                (self.directory / name).write_text(self.adapt(text))
                continue
            assert text.startswith("$ "), text
            for command, shown in _COMMAND.findall(text):
                self.check(command, shown, on_terminal=bool(_OF_THE_CLI.match(command)))


class NodeTerminal(Terminal):
    """A shell for a page that starts nodes by hand, from port 7000 on. They get reserved ports."""

    def __init__(self, directory: Path, count: int) -> None:
        super().__init__(directory)
        self._add_program(".venv/bin/redis-cluster-node", sys.executable, "-m", "redis_cluster_node")
        self._lease = lease_ports(count, "127.0.0.1")

    def adapt(self, text: str) -> str:
        return re.sub(r"\b700(\d)\b", lambda port: str(self._lease[int(port[1])]), text)

    def close(self) -> None:
        """End the nodes that a failed test has left, and release the ports."""
        for pid_file in self.directory.glob("*/node.pid"):
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                os.kill(int(pid_file.read_text()), signal.SIGKILL)
        self._lease.release()


def copy_makefiles(directory: Path) -> None:
    """Copy the Makefile and the files that it includes."""
    for name in ("Makefile", *re.findall(r"^include (.*)", (REPOSITORY / "Makefile").read_text(), re.MULTILINE)):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(REPOSITORY / name, directory / name)


class ExampleTerminal(Terminal):
    """A shell in a clone that has the Makefile, a finished installation, and one example on reserved ports."""

    def __init__(self, directory: Path, example: str) -> None:
        super().__init__(directory)
        self.example = directory / "examples" / example
        self._lease = lease_ports(2 * len(_PORTS[example]), "127.0.0.1")
        self.ports = {old: self._lease[index] for index, old in enumerate(_PORTS[example])}
        """The reserved port for each port of the example."""
        self.step = len(self.ports)
        """The distance to the example's second choice of ports, which is reserved too."""
        self.environment["TMPDIR"] = str(directory)  # The example locks its ports there, beside this test's locks.
        self.example.mkdir(parents=True)
        for path in (REPOSITORY / "examples" / example).iterdir():
            if path.is_file() and path.suffix != ".pid":
                (self.example / path.name).write_text(self.adapt(path.read_text()))
        copy_makefiles(directory)
        shutil.copy(REPOSITORY / "pyproject.toml", directory)
        starter = (REPOSITORY / "examples" / "starter.py").read_text()
        starter = starter.replace("STEP = 300", f"STEP = {self.step}").replace("CHOICES = 9", "CHOICES = 2")
        (directory / "examples" / "starter.py").write_text(starter)
        (directory / "cluster").mkdir()
        (directory / ".venv" / ".runtime").touch()
        self._add_program("tools/setup/can-compile", "false")

    def adapt(self, text: str) -> str:
        for usual, patient in _FOR_A_BUSY_MACHINE.items():
            text = text.replace(usual, patient)
        return re.sub(r"\b7\d{3}\b", lambda port: str(self.ports.get(int(port[0]), port[0])), text)

    def script(self, word: str) -> subprocess.CompletedProcess[str]:
        """Run the example's script without make."""
        return self.run(f"python examples/{self.example.name}/{self.example.name.replace('-', '_')}.py {word}")

    def close(self) -> None:
        """End the servers, and release the ports."""
        self.script("clean")
        for pid_file in self.example.glob("data/*/node.pid"):  # There are files only if clean has failed.
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid_file.read_text()), signal.SIGKILL)
        self._lease.release()
