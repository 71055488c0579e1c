"""Sentinels for tests: `OurSentinel` and `RealSentinel`, used like the servers in servers.py, and `SentinelGroup`.

with SentinelGroup(sentinels=["ours", "real", "ours"], nodes=["ours"] * 3) as group:
    group.master.kill9()
    group.await_new_master(group.master)
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from tests.support.relay import Relay
from tests.support.servers import KINDS, Kind, OurNode, RealRedis, Server, parse_info
from tests.support.waiting import eventually

NAME = "mymaster"
DOWN_AFTER_MS = 1000
MIXED_DOWN_AFTER_MS = 2000
"""The down-after time with a redis-sentinel in the group. It sends the first PING to a new master 1000 ms after it has
learned the address, so with 1000 ms it can take the new master for down at once, and fail over a second time."""
FAILOVER_TIMEOUT_MS = 10_000
LONG_DOWN_AFTER = f"down-after-milliseconds {NAME} 60000"
"""A line for ``sentinel_lines``. With it, a busy machine causes no failover until `SentinelGroup.detect_failures`."""


class _KeepsItsFile(Server):
    """A server that keeps its state in its configuration file. The file is written only before the first start."""

    keeps_conf = True

    def masters(self) -> dict[str, dict[str, str]]:
        """Return SENTINEL MASTERS as dictionaries by master name."""
        return {fields["name"]: fields for fields in map(fields_of, self.call("SENTINEL", "MASTERS"))}

    def master_port(self, name: str = NAME) -> int:
        """Return the port that the Sentinel tells clients."""
        return int(self.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)[1])


class OurSentinel(_KeepsItsFile, OurNode):
    """A Sentinel of this package."""

    def command(self, conf: Path) -> list[str]:
        return [*super().command(conf), "--sentinel"]


class RealSentinel(_KeepsItsFile, RealRedis):
    """The redis-sentinel 7.0 of Debian."""

    def command(self, conf: Path) -> list[str]:
        program = shutil.which("redis-sentinel")
        return [program, str(conf)] if program else [*super().command(conf), "--sentinel"]


Sentinel = OurSentinel | RealSentinel
SENTINELS: dict[Kind, type[Sentinel]] = {"ours": OurSentinel, "real": RealSentinel}


def fields_of(reply: list[bytes]) -> dict[str, str]:
    """Return a flat reply of names and values as a dictionary."""
    words = [word.decode() for word in reply]
    return dict(zip(words[::2], words[1::2], strict=True))


class SentinelGroup:
    """One master with replicas, and Sentinels that know all of them and each other."""

    def __init__(
        self,
        *,
        sentinels: Sequence[Kind],
        nodes: Sequence[Kind],
        quorum: int = 2,
        node_directives: dict[str, Any] | None = None,
        sentinel_lines: Sequence[str] = (),
        sentinel_directives: dict[str, Any] | None = None,
        is_relayed: bool = False,
    ) -> None:
        """Create the servers. With ``is_relayed``, connections to the nodes go through relays, which tests can cut."""
        self._stack = ExitStack()
        self._quorum = quorum
        self._lines = sentinel_lines
        directives = node_directives or {}
        self.nodes: list[Server] = [KINDS[kind](**directives) for kind in nodes]
        self.relays: dict[Server, Relay] = {}
        self._is_relayed = is_relayed
        self.sentinels: list[Sentinel] = [SENTINELS[kind](**(sentinel_directives or {})) for kind in sentinels]
        self._down_after_ms = MIXED_DOWN_AFTER_MS if "real" in sentinels else DOWN_AFTER_MS

    @property
    def master(self) -> Server:
        """The first master."""
        return self.nodes[0]

    def port_of(self, node: Server) -> int:
        """Return the port at which other servers reach a node."""
        return self.relays[node].port if self._is_relayed else node.port

    def node_at(self, port: int) -> Server:
        """Return the node that other servers reach at a port."""
        return next(node for node in self.nodes if self.port_of(node) == port)

    def current_master(self) -> Server:
        """Return the master that all running Sentinels report. Raises AssertionError while they differ."""
        ports = {sentinel.master_port() for sentinel in self._living()}
        assert len(ports) == 1, ports
        return self.node_at(ports.pop())

    def detect_failures(self) -> None:
        """End the effect of LONG_DOWN_AFTER: set the short time after which a silent server is down."""
        for sentinel in self._living():
            sentinel.call("SENTINEL", "SET", NAME, "down-after-milliseconds", self._down_after_ms)

    def _living(self) -> list[Sentinel]:
        return [sentinel for sentinel in self.sentinels if sentinel.running and not sentinel.paused]

    def __enter__(self) -> Self:
        try:
            self._start()
        except BaseException:
            self._stack.close()
            raise
        return self

    def _start(self) -> None:
        for node in self.nodes:
            if self._is_relayed:
                relay = self.relays[node] = self._stack.enter_context(Relay(node.port))
                node.directives["replica-announce-port"] = relay.port
            if node is not self.master:
                node.directives["replicaof"] = f"127.0.0.1 {self.port_of(self.master)}"
            self._stack.callback(node.close)
            node.start(wait=False)
        for node in self.nodes:
            node.wait_ready()
        eventually(self._replicas_are_online, message="all replicas to be online")
        for sentinel in self.sentinels:
            sentinel.directives["sentinel"] = [
                f"monitor {NAME} 127.0.0.1 {self.port_of(self.master)} {self._quorum}",
                f"down-after-milliseconds {NAME} {self._down_after_ms}",
                f"failover-timeout {NAME} {FAILOVER_TIMEOUT_MS}",
                *self._lines,
            ]
            self._stack.callback(sentinel.close)
            sentinel.start(wait=False)
        for sentinel in self.sentinels:
            sentinel.wait_ready()
        eventually(self.is_known_to_all, message="every Sentinel to know all nodes and Sentinels")

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        if value is not None:
            for server in (*self.sentinels, *self.nodes):
                print(f"--- {server}\n{server.log_text()[-4000:]}")
        self._stack.close()

    def _replicas_are_online(self) -> bool:
        replication = parse_info(self._ask(self.master, "INFO", "replication"))
        return sum("state=online" in value for value in replication.values()) == len(self.nodes) - 1

    def _ask(self, node: Server, *words: str) -> Any:
        password = node.directives.get("requirepass")
        with node.raw() as connection:
            if password:
                connection.call("AUTH", str(password))
            return connection.call(*words)

    def is_known_to_all(self) -> bool:
        """Return whether all running Sentinels know all nodes and Sentinels, none is down, and no failover runs."""
        for sentinel in self._living():
            master = sentinel.masters()[NAME]
            if (int(master["num-slaves"]), int(master["num-other-sentinels"])) != (
                len(self.nodes) - 1,
                len(self.sentinels) - 1,
            ):
                return False
            if master["flags"] != "master":
                return False
            for each in sentinel.call("SENTINEL", "REPLICAS", NAME):
                fields = fields_of(each)
                if fields["flags"] != "slave" or fields["master-link-status"] != "ok":
                    return False
        return True

    def role(self, node: Server) -> str:
        """Return ``master`` or ``slave``."""
        role: bytes = self._ask(node, "ROLE")[0]
        return role.decode()

    def await_new_master(self, old: Server) -> Server:
        """Wait for a new master that all running Sentinels report and whose own role is master. Return it."""

        def agreed() -> Server | None:
            node = self.current_master()
            if node is old:
                return None
            return node if self.role(node) == "master" else None

        node = eventually(agreed, message="the Sentinels to agree on a new master")
        assert node is not None
        return node

    def await_replica(self, node: Server) -> None:
        """Wait until a node is a replica of the current master, and in sync.

        On a busy machine, the Sentinels may replace the new master again. Therefore it is looked up each time.
        """

        def follows() -> bool:
            replication = parse_info(self._ask(node, "INFO", "replication"))
            return (
                replication["role"] == "slave"
                and replication["master_port"] == str(self.port_of(self.current_master()))
                and replication["master_link_status"] == "up"
            )

        eventually(follows, message=f"{node} to follow the master")
