"""The roles and slots in a cluster, as its nodes report them in CLUSTER NODES. A set of slots is a bit mask."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from hashslot.errors import ReplyError
from hashslot.server import Server, ask_all
from hashslot.waits import Wait

_LOAD_S: Final = 10.0
_POLL_S: Final = 0.01


class NodeLine(NamedTuple):
    """One line of CLUSTER NODES."""

    id: str
    bus_port: int
    flags: list[str]
    master: str
    """The id of its master, or "-"."""
    epoch: int
    link: str
    slots: list[str]
    """Slots and ranges, and the migrating and importing slots in brackets."""
    address: str = ""
    """The address for clients."""
    awaits_pong: bool = False


def parse_nodes(text: str) -> list[NodeLine]:
    """Parse the reply to CLUSTER NODES."""
    lines = []
    for line in text.splitlines():
        node_id, address, flags, master, ping, _pong, epoch, link, *slots = line.split(" ")
        bus_port = int(address.partition("@")[2].partition(",")[0])
        client = address.partition("@")[0]
        lines.append(
            NodeLine(node_id, bus_port, flags.split(","), master, int(epoch), link, slots, client, ping != "0")
        )
    return lines


class View:
    """One node's view of the cluster."""

    def __init__(self, text: str) -> None:
        self.id = ""
        self.flags: frozenset[str] = frozenset()
        """The node's own flags."""
        self.master = ""
        """The id of its master."""
        self.missing: set[str] = set()
        """The ids of the nodes that are neither connected nor marked as failed."""
        self.unanswered: set[str] = set()
        """The ids of the nodes that owe a PONG, and are not marked as failed. Their link may show as connected."""
        self.slots_of: dict[str, int] = {}
        """The slots of each master that has any, by its id."""
        self.epochs: dict[str, int] = {}
        """The config epoch of each node, by its id."""
        owners = []
        masters_of_replicas = {}
        for node_id, _bus_port, flags, master, epoch, link, words, _address, awaits_pong in parse_nodes(text):
            names = frozenset(flags)
            ranges = [word for word in words if not word.startswith("[")]
            self.epochs[node_id] = epoch
            if "master" in names and ranges:
                self.slots_of[node_id] = _mask(ranges)
            if "slave" in names and "fail" not in names:
                masters_of_replicas[node_id] = master
            if "myself" in names:
                self.id, self.flags, self.master = node_id, names, master
            elif link != "connected" and "fail" not in names:
                self.missing.add(node_id)
            if "fail?" in names or "handshake" in names:
                self.missing.add(node_id)
            if awaits_pong and "fail" not in names:
                self.unanswered.add(node_id)
            owners.append((node_id, master, *ranges))
        self.owners = tuple(sorted(owners))
        self.voters = set(self.slots_of)
        """The ids of the masters with slots."""
        self.slots = self.slots_of.get(self.id, 0)
        """The node's own slots."""
        self.replicas = {node_id for node_id, master in masters_of_replicas.items() if master in self.voters}
        """The ids of the replicas of masters with slots, without those that are marked as failed."""

    def owner_of(self, slot: int) -> str | None:
        """Return the id of the master that has a slot."""
        return next((node_id for node_id, slots in self.slots_of.items() if slots >> slot & 1), None)


def _mask(ranges: list[str]) -> int:
    bounds = (text.partition("-") for text in ranges)
    return sum((2 << int(last or first)) - (1 << int(first)) for first, _, last in bounds)


def views_of(nodes: Iterable[Server]) -> dict[Server, View]:
    """Return the view of each server. All are asked at the same time, and again while a replica loads a snapshot."""
    asked = list(nodes)
    wait = Wait("a node to load its data")
    while True:
        try:
            replies = ask_all(asked, ("CLUSTER", "NODES"))
            return {node: View(text.decode()) for node, (text,) in zip(asked, replies, strict=True)}
        except ReplyError as refusal:
            if not refusal.text.startswith("LOADING") or wait.elapsed_s > _LOAD_S:
                raise
        wait.sleep(_POLL_S)


def master_of_slots(views: dict[Server, View], slots: int) -> Server:
    """Return the master that serves most of these slots under the newest epoch. Raises LookupError.

    This identifies a shard through failovers, and also after single slots have moved.
    """
    masters = [node for node, view in views.items() if 2 * (view.slots & slots).bit_count() > slots.bit_count()]
    if not masters:
        raise LookupError(f"no running master serves slot {first_slot(slots)}")
    return max(masters, key=lambda node: views[node].epochs[views[node].id])


def first_slot(slots: int) -> int:
    """Return the lowest slot of a set."""
    return (slots & -slots).bit_length() - 1
