"""Nodes as a container engine runs them: each has a name, a volume and a network namespace. Units: seconds.

The names stand in a hosts file, which only the nodes see, in mount namespaces of their own. A name resolves while its
node runs. No lookup reaches a resolver. The caller needs what machines.py needs, and `unshare` and `mount`.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, Self

import attrs

from tests.support import processes
from tests.support.machines import Machine, Network
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError

PORT: Final = 6379
VOLUME: Final = "/data"
"""This word of a command line stands for the node's own directory."""
_WITH_NAMES: Final = 'mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && exec "$@"'
_HOSTS_BYTES: Final = 4096
_KEYS_OF_ALL_SHARDS: Final = ("a", "b", "c")


def with_names(command: Sequence[str]) -> list[str]:
    """Return a command line that sees the files `hosts` and `nsswitch.conf` of its first working directory."""
    return ["unshare", "--mount", "sh", "-c", _WITH_NAMES, "-", *command]


def write_names(directory: Path, lines: Sequence[str]) -> None:
    """Write the hosts file of a directory in place and in one piece, because it is mounted."""
    with (directory / "hosts").open("r+b", buffering=0) as file:
        os.write(file.fileno(), "\n".join(["127.0.0.1 localhost", *lines]).ljust(_HOSTS_BYTES, "\n").encode())


def prepare_names(directory: Path) -> None:
    """Make the files for `with_names`."""
    (directory / "nsswitch.conf").write_text("hosts: files\n")
    (directory / "hosts").touch()


@attrs.define(eq=False)
class Container:
    """A node. It keeps its name and its volume when it starts on another machine."""

    name: str
    command: list[str]
    volume: Path
    machine: Machine
    process: processes.Process | None = None

    @property
    def log(self) -> Path:
        return self.volume.with_name(f"{self.volume.name}.log")

    def empty_volume(self) -> None:
        shutil.rmtree(self.volume)
        self.volume.mkdir()


class Containers:
    """The nodes of one network, and a client machine. Leaving the block kills the nodes."""

    def __init__(self, network: Network, directory: Path, password: str) -> None:
        self.network, self.directory, self.password = network, directory, password
        self.client = network.add_machine()
        self.nodes: list[Container] = []
        prepare_names(directory)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.stop(*self.nodes, by=signal.SIGKILL)

    def add(self, name: str, command: Sequence[str]) -> Container:
        """Make a node without starting it. The first word of ``command`` is a program of this installation."""
        volume = self.directory / f"volume-{len(self.nodes)}"
        volume.mkdir()
        words = [str(volume) if word == VOLUME else word for word in command[1:]]
        program = str(Path(sys.executable).with_name(command[0]))
        self.nodes.append(Container(name, [program, *words], volume, self.network.add_machine()))
        return self.nodes[-1]

    def start(self, *nodes: Container) -> None:
        for node in nodes:
            self._write_names(starting=node)
            command = node.machine.command(with_names(node.command))
            node.process = processes.spawn(command, cwd=self.directory, log=node.log)

    def stop(self, *nodes: Container, by: int = signal.SIGTERM) -> list[int]:
        """Send a signal to all of these nodes at once, and return their exit statuses."""
        running = [node.process for node in nodes if node.process]
        for process in running:
            process.send_signal(by)
        for process in running:
            process.wait(60)
        for node in nodes:
            node.process = None
        self._write_names()
        return [processes.kill(process) for process in running]

    def _write_names(self, starting: Container | None = None) -> None:
        lines = [f"{node.machine.ip} {node.name}" for node in self.nodes if node.process or node is starting]
        write_names(self.directory, lines)

    # As clients see them ----------------------------------------------------------------------------------------------

    def connect(self, host: str, port: int = PORT) -> RawConnection:
        """Connect from the client's machine, and log in."""
        connection = self.client.call(lambda: RawConnection(port, host))
        try:
            assert connection.ask("AUTH", self.password) == b"OK"
        except BaseException:
            connection.close()
            raise
        return connection

    def call(self, node: Container, *words: str | int) -> Any:
        """Send a command to a node, and follow one redirection. An error reply raises AssertionError."""
        with self.connect(node.machine.ip) as connection:
            reply = connection.ask(*words)
        if isinstance(reply, ReplyError) and str(reply).startswith("MOVED"):
            with self.connect(str(reply).split()[2].rpartition(":")[0]) as connection:
                reply = connection.ask(*words)
        assert not isinstance(reply, ReplyError), f"{node.name}: {reply}"
        return reply

    def fields(self, node: Container, *words: str) -> dict[str, str]:
        """Return the fields of INFO or CLUSTER INFO."""
        return dict(line.split(":", 1) for line in self.call(node, *words).decode().splitlines() if ":" in line)

    def masters(self) -> list[Container]:
        return [node for node in self.nodes if node.process and self.call(node, "ROLE")[0] == b"master"]

    def probe(self, node: Container, port: int, path: str) -> int:
        """Return the status of an HTTP request."""
        with self.client.call(lambda: socket.create_connection((node.machine.ip, port), 10)) as sock:
            sock.sendall(f"GET {path} HTTP/1.1\r\nHost: {node.machine.ip}\r\nConnection: close\r\n\r\n".encode())
            return int(sock.recv(4096)[9:12] or 0)

    def wait_for_service(self, nodes: Sequence[Container]) -> None:
        """Wait until each of these nodes has taken or redirected a write for each of three shards."""
        for node in nodes:
            for key in _KEYS_OF_ALL_SHARDS:
                eventually(lambda node=node, key=key: self.call(node, "INCR", key), interval=0.05, message=self.logs)  # type: ignore[misc]

    def wait_until_whole(self, nodes: Sequence[Container]) -> None:
        """Wait until these nodes know just one another, and each replica has the writes that its master has now."""

        def is_whole() -> bool:
            for node in nodes:
                rows = self.call(node, "CLUSTER", "NODES").decode().splitlines()
                known = {row.split()[1].partition(":")[0] for row in rows if " connected" in row and "fail" not in row}
                assert len(rows) == len(nodes) and known == {each.machine.ip for each in nodes}, rows
            infos = [self.fields(node, "INFO", "replication", "keyspace") for node in nodes]
            keys = {
                node.machine.ip: info.get("db0", "").partition(",")[0] for node, info in zip(nodes, infos, strict=True)
            }
            return all(
                info["master_link_status"] == "up" and keys.get(info["master_host"]) == keys[node.machine.ip]
                if info["role"] == "slave"
                else info["connected_slaves"] != "0"
                for node, info in zip(nodes, infos, strict=True)
            )

        eventually(is_whole, message=self.logs)

    def logs(self) -> str:
        """Return the end of each node's log."""
        logs = [(node.name, node.log.read_text().splitlines()[-12:]) for node in self.nodes if node.log.exists()]
        return "".join(f"\n--- {name}\n" + "\n".join(lines) for name, lines in logs)
