"""Three plain ports and three real Sentinels go through the same failures, and their clients must notice the same."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import pytest

from cluster.store.sessions.channels import SENTINEL_EVENTS
from tests.support.plain_shard import PlainShard
from tests.support.sentinels import NAME, SentinelGroup, fields_of
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

pytestmark = [pytest.mark.real_redis, pytest.mark.release]

_FAILURES: dict[str, tuple[Callable[[Server], object], Callable[[Server], object]]] = {
    "stopped": (Server.stop, Server.start),
    "killed": (Server.kill9, Server.start),
    "hung": (Server.pause, Server.resume),
}


class _Observer:
    """A client with one connection for queries and one for events. It fails if either closes."""

    def __init__(self, stack: ExitStack, port: int, victim_port: int) -> None:
        self._asking, self._listening = (stack.enter_context(RawConnection(port)) for _ in range(2))
        self._victim = str(victim_port)
        self._listening.call("PSUBSCRIBE", "*")
        self.events: set[tuple[str, str]] = set()
        eventually(lambda: self.flags() == ["master", "slave", "slave"])

    def flags(self) -> list[str]:
        """Return the flags of the master and of the replicas. A hung server may or may not be ``disconnected``."""
        replies = [self._asking.call("SENTINEL", "MASTER", NAME), *self._asking.call("SENTINEL", "REPLICAS", NAME)]
        flags = [fields_of(reply)["flags"].replace(",disconnected", "") for reply in replies]
        return [flags[0], *sorted(flags[1:])]

    def has_heard(self, event: tuple[str, str]) -> bool:
        """Collect the events about the failed server, each with the role that it names."""
        self._listening.send("PING")
        while (message := self._listening.reply())[0] != b"pong":
            channel, text = message[2], message[3].decode().partition(" @ ")[0]
            if channel in SENTINEL_EVENTS and self._victim in re.split("[ :]", text) and text.split()[0] != "sentinel":
                self.events.add((channel.decode(), text.split()[0]))
        return event in self.events


def _observe(victim: Server, failure: str, port: int, victim_port: int) -> set[tuple[str, str]]:
    fail, repair = _FAILURES[failure]
    with ExitStack() as stack:
        observer = _Observer(stack, port, victim_port)
        fail(victim)
        eventually(lambda: observer.flags() == ["master", "s_down,slave", "slave"], timeout=90)
        eventually(lambda: observer.has_heard(("+sdown", "slave")))
        repair(victim)
        eventually(lambda: observer.has_heard(("-sdown", "slave")))
        eventually(lambda: observer.flags() == ["master", "slave", "slave"])
        return observer.events


@pytest.mark.parametrize("failure", _FAILURES)
@pytest.mark.parametrize("role", ["master", "replica"])
def test_replies_events_and_connections_are_those_of_sentinels(role: str, failure: str) -> None:
    with SentinelGroup(sentinels=["real"] * 3, nodes=["real"] * 3) as group:
        victim: Any = group.nodes[role == "replica"]
        theirs = _observe(victim, failure, group.sentinels[0].port, victim.port)
    with PlainShard() as shard, shard.detecting_failures():
        master = shard.elected()
        first, second = (node for node in shard.nodes if node is not master)
        victim = master if role == "master" else first
        ours = _observe(victim, failure, shard.plain_ports[second], shard.plain_ports[victim])
    # A node, like a Sentinel, may hear of the successor before it takes the master for down.
    overtaken = {("+sdown", "master"), ("+odown", "master")}
    assert ours - overtaken == theirs - overtaken
    assert overtaken <= ours or (role, failure) != ("master", "killed")
