"""Operations and faults in one durable shard. They harm one member at a time, or kill all.

Units: seconds.
"""

from __future__ import annotations

import contextlib
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from checks.chaos.histories import KEYS
from tests.support.clusters import NOT_YET, SLOTS
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually
from tests.support.wire import Argument, ReplyError

FILES: Final[Mapping[str, Mapping[str, str]]] = {"everysec": {"appendonly": "yes"}, "none": {}}
"""The configured persistence, which only a shard without durable writes or of an old release follows."""
MEMBERS: Final = 3
NODE_TIMEOUT: Final = 2.0
HEAL_SECONDS: Final = 60.0


class Member(OurNode):
    """A node that can run the sources of another release."""

    sources: Path | None = None

    def environment(self) -> dict[str, str]:
        return super().environment() | ({"PYTHONPATH": str(self.sources)} if self.sources else {})


def _request(node: Server, *command: Argument) -> None:
    """Send a command that the node may refuse, or answer by closing the connection."""
    with contextlib.suppress(OSError, ReplyError):
        node.call(*command)


def _insist(node: Server, *command: Argument) -> None:
    eventually(lambda: node.call(*command), HEAL_SECONDS, interval=0.1, ignore=NOT_YET, message=f"{node}: {command}")


def _id_of(node: Server) -> str:
    return str(node.call("CLUSTER", "MYID").decode())


class ShardOperator:
    """The operator of one shard. ``stack`` ends its nodes."""

    def __init__(self, stack: contextlib.ExitStack, files: str, mode: str, rng: random.Random) -> None:
        self.nodes: list[Member] = []
        self.all_nodes: list[Server] = []
        """Also those that were replaced."""
        self._stack, self._files, self._mode, self._rng = stack, files, mode, rng
        self.actions: dict[str, Callable[[], None]] = {
            "failover": self._fail_over,
            "failover force": partial(self._fail_over, "FORCE"),
            "failover takeover": partial(self._fail_over, "TAKEOVER"),
            "stop": partial(self._restart, Server.stop),
            "kill -9": partial(self._restart, Server.kill9),
            "freeze": self._freeze,
            "close the streams": lambda: _request(self.master(), "CLIENT", "KILL", "TYPE", "replica"),
            "replace a dead machine": partial(self._replace, is_dead=True),
            "replace a running machine": partial(self._replace, is_dead=False),
            "rewrite": partial(self._interrupt, ("BGREWRITEAOF",)),
        }
        if mode != "no":
            self.actions["change durable-writes"] = self._change_mode
            self.actions["kill -9 of all"] = self._kill_all

    def create(self, sources: Path | None) -> None:
        """Start the shard, with the sources of another release if they are given."""
        master, *replicas = [self._new_node(sources) for _ in range(MEMBERS)]
        master.call("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1)
        for node in replicas:
            self._join(node, lambda: master)
        self.wait_until_healed()

    def _new_node(self, sources: Path | None = None) -> Member:
        timeout_ms = int(NODE_TIMEOUT * 1000)
        directives: dict[str, Any] = {"durable_writes": self._mode, "cluster_node_timeout": timeout_ms}
        directives.update(FILES[self._files])
        node = Member(cluster=True, **directives)
        node.sources = sources
        self.nodes.append(self._stack.enter_context(node))
        self.all_nodes.append(node)
        return node

    def _join(self, node: Member, master: Callable[[], Member]) -> None:
        """Make a node a replica. Each attempt asks for the master anew, because a failover may be under way."""
        node.call("CLUSTER", "MEET", "127.0.0.1", master().port)
        eventually(
            lambda: node.call("CLUSTER", "REPLICATE", _id_of(master())),
            HEAL_SECONDS,
            interval=0.1,
            ignore=NOT_YET,
            message=f"{node} becomes a replica",
        )

    def master(self) -> Member:
        """Wait for a master that serves, and return it."""

        def serving() -> Member | None:
            for node in self.nodes:
                with contextlib.suppress(OSError, ReplyError):
                    node.call("EXISTS", KEYS[0])
                    return node
            return None

        master = eventually(serving, HEAL_SECONDS, interval=0.1, message="a master that serves")
        assert master is not None
        return master

    def wait_until_healed(self) -> None:
        """Wait until the shard has one master, and all nodes are members with complete data and files."""

        def is_ready(node: Server) -> bool:
            info = node.info() | node.cluster_info()
            is_member = self._mode == "no" or (
                info.get("durable_state") == "ok" and info["durable_members"].count(",") + 1 == len(self.nodes)
            )
            is_saved = info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"
            is_linked = info.get("master_link_status") == "up" or info["connected_slaves"] == str(len(self.nodes) - 1)
            return is_member and is_saved and is_linked and info["cluster_state"] == "ok"

        eventually(
            lambda: all(map(is_ready, self.nodes)),
            HEAL_SECONDS,
            interval=0.2,
            ignore=NOT_YET,
            message="a complete shard",
        )

    def upgrades(self, *, master_first: bool) -> Iterator[tuple[str, Callable[[], None]]]:
        """Yield a step for each node that runs another release, and a failover between any two steps."""
        master = self.master()
        for number, node in enumerate(sorted(self.nodes, key=lambda node: (node is master) != master_first)):
            if number:
                yield "failover", self._fail_over
            node.sources = None
            yield "upgrade", partial(self._restart, Server.stop, node)

    def _any_node(self) -> Member:
        return self._rng.choice([self.master(), self._rng.choice(self.nodes)])

    def _fail_over(self, *option: str) -> None:
        master = self.master()
        _request(self._rng.choice([node for node in self.nodes if node is not master]), "CLUSTER", "FAILOVER", *option)
        time.sleep(self._rng.random())

    def _restart(self, end: Callable[[Server], object], node: Member | None = None) -> None:
        node = node or self._any_node()
        end(node)
        time.sleep(self._rng.choice((0, NODE_TIMEOUT)))
        node.start()

    def _kill_all(self) -> None:
        for step in (Server.kill9, Server.start):
            for node in self._rng.sample(self.nodes, len(self.nodes)):
                step(node)

    def _freeze(self) -> None:
        node = self._any_node()
        node.pause()
        time.sleep(self._rng.choice((0.2, 1.5)) * NODE_TIMEOUT)
        node.resume()

    def _interrupt(self, *commands: Sequence[str]) -> None:
        """Send commands that begin a rewrite, and perhaps kill the node before it ends."""
        node = self._any_node()
        for command in commands:
            time.sleep(self._rng.random() / 3)
            _request(node, *command)
        if self._rng.random() < 0.5:
            self._restart(Server.kill9, node)

    def _change_mode(self) -> None:
        _request(self.master(), "CONFIG", "SET", "durable-writes", self._rng.choice(("yes", "on-request")))

    def _replace(self, *, is_dead: bool) -> None:
        """Add a new node, and remove an old one: before that if its machine is dead, otherwise afterwards."""
        master = self.master()
        # Without durable writes, a single shard elects no master.
        old = self._rng.choice([node for node in self.nodes if node is not master or self._mode != "no"])
        if is_dead:
            self._remove(old)
        self._join(self._new_node(), self.master)
        if not is_dead:
            self.wait_until_healed()
            self._remove(old)

    def _remove(self, old: Member) -> None:
        old_id = _id_of(old)
        old.kill9()
        self.nodes.remove(old)
        self.master()
        for node in self.nodes:
            _insist(node, "CLUSTER", "FORGET", old_id)
