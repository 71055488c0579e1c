"""Sets of servers that keep their data: the servers save it at the end, and the next start loads it.

``redis-cluster-cli up --directory`` uses them. Each server has a directory with the name of its port.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from hashslot import directories
from hashslot.clusters import Cluster
from hashslot.directives import write_private
from hashslot.errors import ReplyError
from hashslot.replicated import Sentinel
from hashslot.server import Server
from hashslot.server_set import ServerSet
from hashslot.shard import Shard
from hashslot.single import Node

_SAVE_S: Final = 60.0
_SAVED_AFTER: Final = "60 1"
_ACCESS_FILE: Final = "access.json"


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

    def stop(self) -> None:
        """Shut down all servers, so that they save their data."""
        saving = []
        for node in [node for node in self.nodes if node.pid]:
            with contextlib.suppress(ReplyError, OSError, RuntimeError):
                if node.is_paused:
                    self.resume(node)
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
            lines = (node.directory / "nodes.conf").read_text().splitlines()
            self._ids[node.name] = next(line.split()[0] for line in lines if "myself" in line)
            self._write_configuration(node)


class PersistentShard(PersistentCluster, Shard):
    """A shard with plain ports that keeps its data."""


class PersistentSentinel(_PersistentSet, Sentinel):
    """A Sentinel set that keeps its data. The configuration files are used unchanged, because they name the master."""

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

    def _access_text(self) -> str:
        """Return the options that both the configuration files and the URLs depend on."""
        return json.dumps(
            [*self.nodes[0].access.application, self.sentinel_password, self.service_name, self._uses_tls]
        )
