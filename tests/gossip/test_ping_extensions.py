"""Shard ids, profiles and removed nodes in gossip messages and in nodes.conf."""

from __future__ import annotations

import struct

import pytest

from cluster.base.compat.table import COMPAT_MODES
from cluster.failover.operations import FailoverMode
from cluster.gossip.nodes import Node, NodeFlags
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.gossip.wire.codec import decode, encode
from cluster.gossip.wire.messages import Gossip, Message, MessageType
from cluster.gossip.wire.profiles import NO_PROFILE, Profile
from tests.support.engines import EngineHarness, logged, sent

SHARD = "5" * 40
PROFILE = Profile("name", "10.1.1.1", "::2", 7, 8, "zone-a")


def answer(bench: EngineHarness, peer: Node, body: Gossip, flags: NodeFlags = NodeFlags.MASTER) -> Gossip:
    """Return the body of the PONG that a peer gets after it has introduced itself."""
    bench.hear(peer, MessageType.PING, body, flags=flags)
    (pong,) = sent(bench.hear(peer, MessageType.PING, body, flags=flags), MessageType.PONG)
    assert isinstance(pong.body, Gossip)
    return pong.body


def test_pong_carries_only_the_ping_extensions_that_the_peer_supports() -> None:
    bench = EngineHarness(cluster_announce_human_nodename="me", cluster_announce_client_ipv4="10.1.1.1")
    peer, mine = bench.peer("a"), bench.myself.shard_id

    to_valkey = answer(bench, peer, Gossip(), NodeFlags.MASTER | NodeFlags.EXTENSIONS_SUPPORTED)
    assert to_valkey == Gossip(shard_id=mine, profile=Profile("me", "10.1.1.1"))
    assert answer(bench, peer, Gossip(shard_id=SHARD)) == Gossip(shard_id=mine, profile=Profile("me"))
    assert answer(bench, peer, Gossip(hostname="redis-7")) == Gossip()


def test_ping_extensions_round_trip_and_the_redis_8_secret_is_not_read_as_an_ip() -> None:
    bench = EngineHarness()
    body = Gossip(hostname="h", shard_id=SHARD, profile=PROFILE, forgotten=(("b" * 40, 59),))
    packet = encode(bench.message(bench.peer("a"), MessageType.PING, body))
    with_secret = packet.replace(struct.pack(">IH", 48, 3), struct.pack(">IH", 48, 4))

    plain, other = decode(packet), decode(with_secret)
    assert isinstance(plain, Message)
    assert isinstance(other, Message)
    assert plain.body == body
    assert other.body == Gossip(hostname="h", profile=PROFILE, forgotten=body.forgotten)


def test_unknown_ping_extension_is_logged_once() -> None:
    bench = EngineHarness()
    peer = bench.peer("a")
    first, second = (bench.hear(peer, MessageType.PING, Gossip(unknown_extensions=(77,))) for _ in range(2))
    assert "Received unknown extension type 77" in logged(first)
    assert not logged(second)


@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_shard_id_survives_a_failover_and_a_restart(compat_mode: str) -> None:
    bench = EngineHarness(compatible_with=compat_mode)
    master = bench.peer("a", slots=[1])
    bench.replicate(master)
    bench.hear(master, MessageType.PING, Gossip(shard_id=SHARD, profile=PROFILE))
    bench.do(bench.engine.operations.failover(FailoverMode.TAKEOVER, bench.now_ms))

    loaded = parse(format_nodes_conf(bench.state, bench.settings), 1)
    assert loaded.state.myself.shard_id == SHARD
    assert not loaded.warnings
    saved = {"redis-7.0": NO_PROFILE, "redis-8.0": Profile("name"), "valkey-9.1": PROFILE}
    assert loaded.state.nodes[master.node_id].profile == saved[compat_mode]


def test_invalid_shard_id_or_node_name_in_a_ping_does_not_reach_nodes_conf() -> None:
    bench = EngineHarness(compatible_with="valkey-9.1")
    peer = bench.peer("a")
    bench.hear(peer, MessageType.PING, Gossip())
    before = format_nodes_conf(bench.state, bench.settings)
    bench.hear(peer, MessageType.PING, Gossip(shard_id="\n" * 40, profile=Profile("a b", availability_zone="x=y")))
    assert format_nodes_conf(bench.state, bench.settings) == before


@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_forgotten_node_extension_removes_nodes_except_the_receiver_its_master_and_the_sender(compat_mode: str) -> None:
    bench = EngineHarness(compatible_with=compat_mode)
    sender, master, gone = map(bench.peer, "abc")
    bench.replicate(master)

    pong = answer(bench, sender, Gossip(shard_id=SHARD, forgotten=tuple((each, 30) for each in bench.state.nodes)))

    assert set(bench.state.nodes.values()) == {bench.myself, sender, master}
    assert pong.forgotten == (() if compat_mode == "redis-7.0" else ((gone.node_id, 30),))


def test_ban_of_a_node_that_has_been_added_again_does_not_spread() -> None:
    bench = EngineHarness(compatible_with="valkey-9.1")
    sender, gone = map(bench.peer, "ab")
    ban = ((gone.node_id, 30),)
    assert answer(bench, sender, Gossip(shard_id=SHARD, forgotten=ban)).forgotten == ban

    bench.peer("b")

    assert answer(bench, sender, Gossip(shard_id=SHARD)).forgotten == ()


@pytest.mark.parametrize(
    ("flags", "shard_id", "is_removed"),
    [
        (NodeFlags(0), "", False),
        (NodeFlags.FAIL, "", True),
        (NodeFlags.NOADDR, "", True),
        (NodeFlags.FAIL, SHARD, False),
    ],
)
def test_forgotten_node_extension_removes_a_master_with_slots_only_if_unresponsive_and_of_another_shard(
    flags: NodeFlags, shard_id: str, is_removed: bool
) -> None:
    bench = EngineHarness()
    sender, master = map(bench.peer, "ab")
    bench.engine.context.assign_slot(0, master)
    master.flags |= flags
    master.own_shard_id = shard_id

    answer(bench, sender, Gossip(shard_id=SHARD, forgotten=((master.node_id, 30),)))

    assert (master.node_id not in bench.state.nodes) == is_removed
