"""Sets of servers that keep their data: the servers save it at the end, and the next start loads it.

``redis-cluster-cli up --directory`` uses them. Each server has a directory with the name of its port.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from hashslot import directories
from hashslot.clusters import Cluster
from hashslot.directives import text_of, write_private
from hashslot.errors import ReplyError, StartError
from hashslot.health import added_nodes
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
_PATHS: Final = ("dir", "tls-ca-cert-file", "tls-cert-file", "tls-key-file")
"""The directives that name places in the set's directory, which may have been moved."""
_PEER_ADDRESS: Final = re.compile(r"^((?:replicaof|sentinel (?:monitor|known-\w+) \S+) )\S+ (\d+)\b")
_NODE_ADDRESS: Final = re.compile(r"^(\w{40} )[^ ,]*:(\d+)@(\d+)", re.MULTILINE)


class _PersistentSet(ServerSet):
    """A set whose servers keep their files."""

    def __init__(self, *, directives: dict[str, Any], **options: Any) -> None:
        super().__init__(directives={"save": _SAVED_AFTER, **directives}, **options)
        self.unsaved: list[str] = []
        """The addresses of the servers that ``stop`` has ended without a save."""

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

    def _require_file(self, name: str) -> None:
        for node in self.nodes:
            if not (node.directory / name).exists():
                raise ValueError(
                    f"{self.directory} holds the data of other servers, or is incomplete: {node.directory} has no "
                    f"{name}. Restore that file, or delete {self.directory} with all its data to start again"
                )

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
        if self._processes is not None:
            self._save_and_exit([node for node in self.nodes if node.pid])
        super().stop()

    def _save_and_exit(self, nodes: list[Server]) -> None:
        assert self._processes is not None
        asked, refusing = [], []
        for node in nodes:
            try:
                node.send("SHUTDOWN", "SAVE", "NOW")
                asked.append(node)
            except (ReplyError, OSError):  # Its socket is gone.
                _terminate(node)
        for node in asked:
            try:
                node.receive()
            except ReplyError as refusal:
                if "Errors trying to SHUTDOWN" in refusal.text:
                    refusing.append(node)
                else:  # Its password has been changed.
                    _terminate(node)
            except OSError:  # A server that has saved exits without a reply.
                pass
        saving = [node for node in nodes if node not in refusing]
        statuses = self._processes.wait([node.pid for node in saving], _SAVE_S, "the servers to save and exit")
        late = [node for node, status in zip(saving, statuses, strict=True) if status is None]
        self.unsaved = [node.address for node in (*refusing, *late)]
        for node in set(saving) - set(late):
            node.pid = 0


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

    @property
    def has_added_nodes(self) -> bool:
        """True if a user has added nodes to the cluster."""
        return any(added_nodes(node, self._ids.values()) for node in self._reachable()[:1])

    def _has_started(self) -> bool:
        """Do not wait for added nodes. If one is missing, the user needs running servers to repair the cluster."""
        return self.has_added_nodes or super()._has_started()

    def _use_files(self) -> None:
        self._require_file("nodes.conf")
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
        self._require_file("redis.conf")
        # The file lies in the first node's directory, or else beside the servers' directories.
        paths = [
            path
            for directory in (self.nodes[0].directory, self.directory)
            if (path := directory / _ACCESS_FILE).exists()
        ]
        if paths and paths[0].read_text() != self._access_text():
            raise ValueError(
                f"{self.directory} holds servers with a different user, password, service name or TLS setting. "
                "Use the former settings, or delete that directory with all its data to start again"
            )
        for node in self.nodes:
            self._update_addresses(node)

    def _update_addresses(self, node: Server) -> None:
        """Make a server listen as the current options say, and look for the others there."""
        directories.keep_own(node.directory)
        path = node.directory / "redis.conf"
        ports = {str(other.port) for other in self.nodes}
        lines: list[str] = []
        directives = self._directives_of(node)
        self._write_included(node)
        for line in os.fsdecode(path.read_bytes()).splitlines():
            if (name := line.partition(" ")[0].lower()) in _PATHS and name in directives:
                line = text_of({name: directives[name]}).rstrip("\n")
            if (found := _PEER_ADDRESS.match(line)) and found[2] in ports:
                line = f"{found[1]}{self.host} {found[2]}{line[found.end() :]}"
            if name not in _LISTENING and not (found and line in lines):
                lines.append(line)
        current = {name: value for name, value in directives.items() if name in _LISTENING}
        _replace_file(path, "".join(f"{line}\n" for line in lines) + text_of(current))

    def _access_text(self) -> str:
        """Return the options that both the configuration files and the URLs depend on."""
        return json.dumps(
            [*self.nodes[0].access.application, self.sentinel_password, self.service_name, self._uses_tls]
        )


def _terminate(node: Server) -> None:
    """Make a server that takes no command save and exit."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(node.pid, signal.SIGTERM)


def _replace_file(path: Path, text: str) -> None:
    draft = path.with_suffix(".new")
    write_private(draft, text)
    draft.replace(path)
