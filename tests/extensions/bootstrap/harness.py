"""Node infos, rows and discovery views for the bootstrap rules, and one bootstrap engine whose peers the test plays.

A node is a letter. Its id is forty times that letter, and its entry is ``a:1``. The node under test is ME.
"""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from cluster.base.net.hosts import parse_member
from cluster.extensions.bootstrap.discovery import ANSWER, MODULE_ID, REQUEST, Answer, Contact, Discovery
from cluster.extensions.bootstrap.discovery_view import PATIENCE_MS, DiscoveryView
from cluster.extensions.bootstrap.engine import BootstrapEngine
from cluster.extensions.bootstrap.node_info import (
    SHORT_ID_LENGTH,
    MemberState,
    NodeInfo,
    Row,
    Stage,
    decode_node_info,
    encode_node_info,
)
from cluster.extensions.bootstrap.reconciler import Reconciler
from cluster.gossip.effects import Log, Send
from cluster.gossip.extensions.persistence_levels import SAVES_NOTHING
from cluster.gossip.nodes import Link, Node
from cluster.gossip.wire.messages import MessageType, Module
from tests.support.engines import START_MS, EngineHarness, node_id, stranger

ME = "m"


def entry(letter: str) -> str:
    return f"{letter}:1"


def ids(letters: str) -> tuple[str, ...]:
    return tuple(map(node_id, letters))


def master(letter: str, slots: int = 0, **fields: Any) -> Row:
    """Return the row of a master that the cluster hears. Its shard has its id."""
    return Row(node_id(letter), entry(letter), node_id(letter), True, slots=slots, is_heard=True)._replace(**fields)


def replica(letter: str, of: str, **fields: Any) -> Row:
    return Row(node_id(letter), entry(letter), node_id(of), master_id=node_id(of), is_heard=True)._replace(**fields)


def silent(row: Row) -> Row:
    """Return the row of a node that is unresponsive, and had no persistence."""
    return row._replace(is_heard=False, persistence_level=SAVES_NOTHING)


def member(letter: str, rows: Iterable[Row] = (), *, knows: str = "", **fields: Any) -> NodeInfo:
    """Return the node info of a member that knows itself, the nodes of its table, and those in ``knows``."""
    rows = tuple(rows)
    known = tuple(name[:SHORT_ID_LENGTH] for name in (*ids(letter + knows), *(row.node_id for row in rows)))
    return NodeInfo(node_id(letter), Stage.MEMBER, entry(letter), known=known, rows=rows)._replace(**fields)


def empty(letter: str, at: str = "", **fields: Any) -> NodeInfo:
    """Return the node info of an empty node, by default at the entry of its own letter."""
    return NodeInfo(node_id(letter), Stage.EMPTY, entry(at or letter))._replace(**fields)


def answer(node_info: NodeInfo, now_ms: int = START_MS, age_ms: int = PATIENCE_MS) -> Answer:
    return Answer(node_info, "10.0.0.1", ("10.0.0.1", 1, 0, 10001), now_ms, now_ms, now_ms - age_ms)


def view_of(*node_infos: NodeInfo | Answer, away: str = "", age_ms: int = PATIENCE_MS) -> DiscoveryView:
    """Return a discovery view in which each node info has answered at its entry for ``age_ms``, and no node at those of
    ``away``.
    """
    answers = [one if isinstance(one, Answer) else answer(one, age_ms=age_ms) for one in node_infos]
    by_entry = {one.node_info.entry: one for one in answers}
    contacts = {name: Contact(parse_member(name), problem="silent") for name in (*by_entry, *map(entry, away))}
    discovery: Any = SimpleNamespace(contacts=contacts, answers=lambda: by_entry)
    return DiscoveryView(discovery, START_MS)


class FakeShard:
    """A stand-in for Durability and its shard, whose fields a test sets."""

    def __init__(self) -> None:
        self.shard = self
        self.voters: tuple[str, ...] = ()
        self.must_begin = self.is_active = self.is_loading = self.has_given_up = False
        self.wanted_mode = "no"
        self.shard_config = SimpleNamespace(mode="on-request")
        self.replication = SimpleNamespace(
            state=SimpleNamespace(is_bootstrapping=False),
            feed=SimpleNamespace(replicas=(links := []), counted_replicas=lambda: links),
        )

    def want_mode(self, mode: str) -> None:
        self.wanted_mode = mode

    def give_up(self) -> None:
        self.has_given_up = True


class NodeHarness(EngineHarness):
    """The node ME, whose list has the entries of ``members``."""

    def __init__(self, members: str = "abm", **settings: Any) -> None:
        super().__init__(**{"cluster_members": tuple(map(entry, members)), "cluster_replicas": 0} | settings)
        self.ctx = self.engine.context
        self.own: Any = FakeShard()

    def wait(self, duration_ms: int) -> None:
        self.ctx.now_ms = self.now_ms = self.now_ms + duration_ms

    def heard(self, letter: str, **fields: Any) -> Node:
        """Add a node that has answered, and has connected to this one."""
        node = self.peer(letter, **fields)
        node.answered_link_created_ms = self.link_to(node).created_ms
        node.inbound_link = self.link_from(node.ip)
        return node

    def link_from(self, ip: str) -> Link:
        return Link(1, inbound=True, node=None, created_ms=self.now_ms, peer_ip=ip)

    def reconciler(self, letters: str = "", stage: Stage = Stage.MEMBER, **fields: Any) -> Reconciler:
        """Return the upkeep of this node, whose record has the entries of ``letters``."""
        return Reconciler(self.ctx, self.own, record_of(letters, stage, **fields))

    def discovery(self) -> Discovery:
        discovery = Discovery(self.ctx)
        discovery.follow_settings()
        return discovery

    def logs(self) -> list[str]:
        """Return the lines of the log since the last call."""
        return [effect.text for effect in self.ctx.take_local() if isinstance(effect, Log)]

    def sent_node_infos(self) -> list[NodeInfo]:
        """Return the node infos that this node has sent since the last call."""
        bodies = [effect.message.body for effect in self.ctx.take_bus() if isinstance(effect, Send)]
        return [decode_node_info(body.payload) for body in bodies if isinstance(body, Module)]

    def start(self, record: MemberState | None = None) -> BootstrapEngine:
        """Start the bootstrap engine, with this record in nodes.conf."""
        self.state.members_record = "" if record is None else str(record)
        self.bootstrap = BootstrapEngine(self.ctx, self.engine.operations, self.own)
        self.bootstrap.discovery.follow_settings()
        return self.bootstrap

    def has_answers(self, *node_infos: NodeInfo) -> None:
        """Let these node infos be the answers to calls that began now."""
        for node_info in node_infos:
            self.bootstrap.discovery.contacts[node_info.entry].answer = answer(node_info, self.now_ms)

    def receive(self, node_info: NodeInfo, kind: int = ANSWER, link: Link | None = None) -> None:
        header = self.header(stranger("x"), MessageType.MODULE)
        self.bootstrap.on_node_info(
            link or self.link_from("10.0.0.1"), header, Module(MODULE_ID, kind, encode_node_info(node_info))
        )

    def asked_by(self, node_info: NodeInfo) -> NodeInfo:
        """Return this node's answer to a question."""
        self.receive(node_info, REQUEST)
        return self.sent_node_infos()[-1]


def record_of(letters: str = "", stage: Stage = Stage.MEMBER, **fields: Any) -> MemberState:
    return MemberState(stage, entries={node_id(letter): entry(letter) for letter in letters}, **fields)
