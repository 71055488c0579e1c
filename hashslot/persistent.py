"""Sets of servers that keep their data: the servers save it at the end, and the next start loads it.

``redis-cluster-cli up --directory`` uses them. Each server has a directory with the name of its port.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from hashslot import directories
from hashslot.clusters import Cluster
from hashslot.directives import text_of, write_private
from hashslot.errors import ReplyError, StartError
from hashslot.replicated import Sentinel
from hashslot.server import Server
from hashslot.server_set import ServerSet
from hashslot.shard import Shard
from hashslot.single import Node

_SAVE_S: Final = 60.0
_SAVED_AFTER: Final = "60 1"
_ACCESS_FILE: Final = "access.json"
_LISTENING: Final = ("bind", "bind-source-addr", "port", "tls-port", "protected-mode", "metrics-port", "include")
"""The directives that decide who can connect to a server."""
_PEER_ADDRESS: Final = re.compile(r"^((?:replicaof|sentinel (?:monitor|known-\w+) \S+) )\S+ (\d+)\b")
_NODE_ADDRESS: Final = re.compile(r"^(\w{40} )[^ ,]*:(\d+)@(\d+)", re.MULTILINE)


class _PersistentSet(ServerSet):
    """A set whose servers keep their files."""

    def __init__(self, *, directives: dict[str, Any], **options: Any) -> None:
        super().__init__(directives={"save": _SAVED_AFTER, **directives}, **options)

    def _directory_of(self, name: str, port: int) -> Path:
        return super()._directory_of(str(port), port)

    def _first_start(self) -> None:
        if any(directories.contents(node.directory) for node in self.nodes):
            self._use_files()
            self._launch_all()
            return
        existed = {node.directory: node.directory.exists() for node in self.nodes}
        try:
            self._start_fresh()
        except BaseException:
            super().stop()
            for directory, stays in existed.items():  # The next start must not take these files for a set with data.
                (directories.make_empty if stays else directories.remove)(directory)
            raise

    def _use_files(self) -> None:
        """Prepare servers with existing files for their start."""

    def _prepare_files(self) -> None:
        """End the faults that would outlast the stop or prevent the save. The next start knows nothing of them."""
        if self.nodes and self._faults.active():
            self._restore_servers()

    def stop(self) -> None:
        """Shut down all servers, so that they save their data."""
        self._stop_threads()
        with contextlib.suppress(RuntimeError):  # A paused server has ended meanwhile.
            self._prepare_files()
        saving = []
        for node in [node for node in self.nodes if node.pid]:
            with contextlib.suppress(ReplyError, OSError):
                node.send("SHUTDOWN", "SAVE", "NOW")
                saving.append(node.pid)
        if self._processes is not None:
            self._processes.wait(saving, _SAVE_S)
        super().stop()


class PersistentNode(_PersistentSet, Node):
    """A single server that keeps its data."""

    def _use_files(self) -> None:
        (node,) = self.nodes
        if (node.directory / "nodes.conf").exists():
            raise ValueError(f"{self.directory} holds the data of a cluster")
        self._write_configuration(node)


class PersistentCluster(_PersistentSet, Cluster):
    """A cluster that keeps its data."""

    def _start_groups(self, nodes: Sequence[Server]) -> list[Sequence[Server]]:
        """Start all nodes together.

        On a busy machine, replicas that wait for the masters can miss a short node timeout, and the cluster's history
        would then begin with their failures.
        """
        return [nodes]

    def _use_files(self) -> None:
        for node in self.nodes:
            if not (node.directory / "nodes.conf").exists():
                raise ValueError(
                    f"{self.directory} holds the data of other servers: {node.directory} has no nodes.conf"
                )
        for node in self.nodes:
            text = (node.directory / "nodes.conf").read_text()
            self._ids[node.name] = next(line.split()[0] for line in text.splitlines() if "myself" in line)
            if (moved := _NODE_ADDRESS.sub(self._with_current_host, text)) != text:
                _replace_file(node.directory / "nodes.conf", moved)
            self._write_configuration(node)

    def _prepare_files(self) -> None:
        super()._prepare_files()
        if not self._migrations.open:
            return
        with contextlib.suppress(OSError, ReplyError, StartError):  # If it fails, the slot stays open with its keys.
            for node in [node for node in self.nodes if not node.pid]:
                self.restart(node)
            self.wait_until_ok(_SAVE_S)
        self._finish_migrations()

    def _with_current_host(self, found: re.Match[str]) -> str:
        """Return the start of a line of nodes.conf. The set may have listened on another address before."""
        is_own = any(int(found[3]) == node.bus_port for node in self.nodes)
        return f"{found[1]}{self.host}:{found[2]}@{found[3]}" if is_own else found[0]


class PersistentShard(PersistentCluster, Shard):
    """A shard with plain ports that keeps its data."""


class PersistentSentinel(_PersistentSet, Sentinel):
    """A Sentinel set that keeps its data. The configuration files name the master, so only their addresses change."""

    def _write_configuration(self, node: Server) -> None:
        super()._write_configuration(node)
        write_private(node.directory / _ACCESS_FILE, self._access_text())

    def _use_files(self) -> None:
        assert self.directory is not None
        # The file lies in the first node's directory, or else beside the servers' directories.
        paths = [
            path
            for directory in (self.nodes[0].directory, self.directory)
            if (path := directory / _ACCESS_FILE).exists()
        ]
        if paths and paths[0].read_text() != self._access_text():
            raise ValueError(
                f"{self.directory} holds servers with a different user, password, service name or TLS setting"
            )
        for node in self.nodes:
            self._update_addresses(node)

    def _update_addresses(self, node: Server) -> None:
        """Make a server listen as the current options say, and look for the others there."""
        directories.keep_own(node.directory)
        path = node.directory / "redis.conf"
        ports = {str(other.port) for other in self.nodes}
        lines: list[str] = []
        for line in os.fsdecode(path.read_bytes()).splitlines():
            if (found := _PEER_ADDRESS.match(line)) and found[2] in ports:
                line = f"{found[1]}{self.host} {found[2]}{line[found.end() :]}"
            if line.partition(" ")[0].lower() not in _LISTENING and not (found and line in lines):
                lines.append(line)
        current = {name: value for name, value in self._directives_of(node).items() if name in _LISTENING}
        _replace_file(path, "".join(f"{line}\n" for line in lines) + text_of(current))

    def _access_text(self) -> str:
        """Return the options that both the configuration files and the URLs depend on."""
        return json.dumps(
            [*self.nodes[0].access.application, self.sentinel_password, self.service_name, self._uses_tls]
        )


def _replace_file(path: Path, text: str) -> None:
    draft = path.with_suffix(".new")
    write_private(draft, text)
    draft.replace(path)
