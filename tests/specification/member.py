"""One node of a Network: what a test can ask it, and what it can make it do."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

import attrs

from cluster.base.settings import Settings
from cluster.failover.engine import ClusterEngine
from cluster.gossip import effects, outgoing
from cluster.gossip.nodes import Node, NodeFlags
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.state import ClusterState
from cluster.gossip.wire.messages import EMPTY, Body, Gossip, GossipEntry, Message
from cluster.slots import routing
from cluster.slots.ranges import slots_to_bitmap
from tests.specification.transcript import MESSAGE_TYPES, Transcript
from tests.support.engines import UNIX_OFFSET_MS, FakeLocalNode

if TYPE_CHECKING:
    from tests.specification.network import Network

PORT, BUS_PORT = 6379, 16379


class Member:
    """One node: an engine, the keys of its database, and its nodes.conf."""

    def __init__(self, net: Network, name: str, state: ClusterState, settings: Settings) -> None:
        self.net, self.name, self.settings = net, name, settings
        self.ip = state.myself.ip
        self.data = FakeLocalNode()
        self.keys: set[str] = set()
        self.published: list[bytes] = []
        """The payloads that have arrived for this node's subscribers."""
        self.ignored: set[str] = set()
        """The kinds of messages that are lost on their way to this node."""
        self.is_running = self.is_listening = True
        self.nodes_conf = ""
        """The file as of the last sync."""
        self.start(state)

    def __repr__(self) -> str:
        return self.name

    def start(self, state: ClusterState) -> None:
        now_ms = self.net.now_ms
        self.state = state
        state.myself.run_id = next(self.net.run_ids)
        rng = random.Random(f"{self.name} {self.net.seed}")
        self.engine = ClusterEngine(state, self.settings, self.data, rng, now_ms, now_ms + UNIX_OFFSET_MS)

    # -- what the node knows --------------------------------------------------------------------------

    @property
    def id(self) -> str:
        return self.state.myself.node_id

    @property
    def config_epoch(self) -> int:
        return self.state.myself.config_epoch

    @property
    def master(self) -> Member | None:
        return self.net.member(self.state.myself.master)

    @property
    def peers(self) -> set[Member | None]:
        return {self.net.member(node) for node in self.state.nodes.values() if not node.is_myself}

    def view(self, other: Member) -> Node:
        """Return this node's table entry about another one."""
        return self.state.nodes[other.id]

    def flags(self, other: Member) -> str:
        """Return FAIL, PFAIL or an empty string."""
        return "FAIL" if self.view(other).is_fail else "PFAIL" if self.view(other).is_pfail else ""

    def owner(self, slot: int) -> Member | None:
        return self.net.member(self.state.owners[slot])

    # -- actions --------------------------------------------------------------------------------------

    def error(self, *keys: str, endpoint_type: str = "ip", **flags: bool) -> str:
        """Return the node's error for a command on these keys. It is empty if the node runs the command."""
        names = [key.encode() for key in keys]
        request = sum(getattr(routing.Request, name.removeprefix("is_").upper()) for name in flags if flags[name])
        slot, missing = routing.slot_of_keys(names), sum(key not in self.keys for key in keys)
        outcome = routing.route(self.state, request, names, slot, missing, Settings())
        target = routing.redirection_target(self.state, outcome, slot)
        if target is None:
            return outcome.value.decode()
        endpoint = routing.EndpointType(endpoint_type)
        return routing.redirection_text(outcome, slot, target, endpoint, uses_second_port=False).decode()

    def request(self, *keys: str, **flags: bool) -> str:
        """Return OK, the code of an error, or a redirection with the node's name for its address."""
        match self.error(*keys, **flags).split():
            case ["MOVED" | "ASK" as code, slot, address]:
                return f"{code} {slot} {self.net.at(address.removesuffix(f':{PORT}'))}"
            case [code, *_]:
                return code
        return "OK"

    def publishes(self, payload: bytes, *, is_sharded: bool = False) -> Transcript:
        self.engine.publish(b"b", payload, is_sharded, self.net.now_ms)
        return self.net.follow(self)

    def cluster(self, command: str, *arguments: Any) -> Transcript:
        """Run the method of a CLUSTER command. Members among the arguments stand for their ids."""
        words = [word.id if isinstance(word, Member) else word for word in arguments]
        return self.net.follow(self, getattr(self.engine.operations, command)(*words, self.net.now_ms))

    def sends(self, receiver: Member, kind: str, body: Body | None = None, **changes: Any) -> Transcript:
        """Send one message now, with this node's usual header except for ``changes``."""
        if "slots" in changes:
            changes["slots"] = slots_to_bitmap(changes["slots"])
        header = attrs.evolve(outgoing.build_header(self.engine.context, MESSAGE_TYPES[kind]), **changes)
        message = Message(header, body or (Gossip() if kind in ("PING", "PONG", "MEET") else EMPTY))
        known = self.state.find(receiver.id)
        link = known.link if known else self.net.connect_once(self, receiver)
        return self.net.follow(self, [effects.Send((link,), message)])

    def gossips(self, receiver: Member, about: Member, flag: str = "") -> Transcript:
        """Send a PING whose gossip section has one node, with the flag PFAIL or FAIL or without either."""
        flags = about.state.myself.flags & ~NodeFlags.MYSELF | (NodeFlags[flag] if flag else 0)
        return self.sends(receiver, "PING", Gossip((GossipEntry(about.id, 0, 0, about.ip, PORT, BUS_PORT, flags),)))

    def stop(self) -> None:
        """Stop without closing any connection, as in a power failure."""
        self.is_running = False

    def crash(self) -> Transcript:
        """End the process. The kernel closes its connections and refuses new ones."""
        self.is_running = self.is_listening = False
        return self.net.hang_up(self)

    def restart(self, ip: str | None = None) -> None:
        """Crash, and start from the last synced nodes.conf, perhaps at another address."""
        self.crash()
        self.ip = ip or self.ip
        self.is_running = self.is_listening = True
        self.start(parse(self.nodes_conf, self.net.now_ms).state)
