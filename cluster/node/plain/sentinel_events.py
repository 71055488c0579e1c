"""The events that a Sentinel publishes, derived from two views of the shard. It does no I/O.

Every node counts as a Sentinel and as the master or a replica, so a failed node causes two ``+sdown`` events.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final, NamedTuple

from cluster.gossip.nodes import Node
from cluster.store.keyspace.glob import matches

NAME_BYTES_MAX: Final = 64
"""No event has a longer name."""
_EVENT_STARTS: Final = (b"+", b"-", b"switch-", b"__sentinel__:")
_WILDCARDS: Final = (b"*", b"?", b"[", b"\\")
_MASTER: Final = "master {name} {host} {port}"
_REPLICA: Final = "slave {address} {host} {port} @ {name} {master_host} {master_port}"
_SENTINEL: Final = "sentinel {id} {host} {port} @ {name} {master_host} {master_port}"
_SWITCH: Final = "{name} {host} {port} {master_host} {master_port}"


class ShardView(NamedTuple):
    """The nodes whose plain ports are known, which of them are down, and which is the master."""

    master: Node
    nodes: tuple[Node, ...]
    down: frozenset[Node]


class Event(NamedTuple):
    """A message about ``node``. Its text depends on the subscriber, who may reach the nodes through NAT."""

    channel: bytes
    template: str
    node: Node
    master: Node

    def text(self, name: str, endpoint_of: Callable[[Node], tuple[str, int]]) -> str:
        """Return the payload for the service ``name``."""
        (host, port), (master_host, master_port) = endpoint_of(self.node), endpoint_of(self.master)
        return self.template.format(
            name=name,
            id=self.node.node_id,
            address=instance_name(host, port),
            host=host,
            port=port,
            master_host=master_host,
            master_port=master_port,
        )


def instance_name(host: str, port: int) -> str:
    """Return the name of a replica."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def events_between(old: ShardView, new: ShardView) -> Iterator[Event]:
    """Yield the events that lead from one view to the next, in a Sentinel's order."""
    master = old.master
    if any(node not in new.nodes for node in old.nodes):
        yield Event(b"+reset-master", _MASTER, master, master)
    for node in new.nodes:
        if node not in old.nodes and node is not master:
            yield Event(b"+slave", _REPLICA, node, master)
            yield Event(b"+sentinel", _SENTINEL, node, master)
        if (node in old.down) != (node in new.down):
            channel = b"+sdown" if node in new.down else b"-sdown"
            yield Event(channel, _MASTER if node is master else _REPLICA, node, master)
            if not node.is_myself:
                yield Event(channel, _SENTINEL, node, master)
    if new.master is not master:
        yield from _failover_events(master, new)


def _failover_events(former: Node, new: ShardView) -> Iterator[Event]:
    master = new.master
    if former in new.down:  # The election shows that a majority agrees.
        quorum = len(new.nodes) // 2 + 1
        yield Event(b"+odown", f"{_MASTER} #quorum {quorum}/{quorum}", former, former)
    yield Event(b"+new-epoch", str(master.config_epoch), master, master)
    yield Event(b"+switch-master", _SWITCH, former, master)
    for node in new.nodes:
        if node is not master:
            yield Event(b"+slave", _REPLICA, node, master)
    if former in new.down:
        yield Event(b"+sdown", _REPLICA, former, master)


def names_event(name: bytes, *, is_pattern: bool) -> bool:
    """Return whether a channel or a pattern may be meant for a Sentinel.

    Only the beginning counts, because a client without a login must not keep the node busy with matching.
    """
    return len(name) <= NAME_BYTES_MAX and name.startswith(_EVENT_STARTS + _WILDCARDS if is_pattern else _EVENT_STARTS)


def message_heads(channel: bytes, channels: Collection[bytes], patterns: Iterable[bytes]) -> list[list[bytes]]:
    """Return the words before the payload of each message that a client with these subscriptions gets."""
    heads = [[b"message", channel]] if channel in channels else []
    return heads + [[b"pmessage", each, channel] for each in patterns if each and matches(each, channel)]
