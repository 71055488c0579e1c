"""Helpers for tests that drive simulated nodes by hand, without the simulator's clients.

Such a test writes to a *log*: a string to which each write appends its number. So a lost or doubled write shows.
"""

from __future__ import annotations

from cluster.gossip.nodes import ClusterHealth
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import PORT, Node


def log_key(slot: int) -> bytes:
    """Return the key of the log in a slot."""
    return tag_of(slot) + b"log"


def entry(number: int) -> bytes:
    """Return the bytes that a write appends to a log."""
    return b"%6d," % number


def numbers_on(node: Node, slot: int) -> list[int]:
    """Return the numbers in the log of a slot, from the node's memory."""
    log = node.server.keyspace.databases[0].peek(log_key(slot)) or b""
    assert isinstance(log, bytes | bytearray)
    return [int(number) for number in log.split(b",")[:-1]]


def meet(node: Node, other: Node) -> None:
    """Send CLUSTER MEET to ``node``."""
    node.command("CLUSTER", "MEET", other.ip, PORT)


def replicate(node: Node, master: Node) -> None:
    """Send CLUSTER REPLICATE to ``node``. Raises CommandError."""
    node.command("CLUSTER", "REPLICATE", master.node_id)


def fail_over(node: Node, *option: str) -> None:
    """Send CLUSTER FAILOVER to ``node``. Raises CommandError."""
    node.command("CLUSTER", "FAILOVER", *option)


def accepts_queries(node: Node) -> bool:
    """Return whether a node of a cluster is a master that would serve any slot of its own."""
    return node.is_master and node.state.health is ClusterHealth.OK and not node.is_loading
