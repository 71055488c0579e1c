"""Two processes with one node id, and what must not be mistaken for them. See also simulation/test_duplicates.py."""

from __future__ import annotations

import pytest

from cluster.gossip import links
from cluster.gossip.extensions import duplicates
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.wire.messages import MessageFlags, Module
from tests.specification.member import Member
from tests.specification.network import NODE_TIMEOUT, TICK, Network

SPARE = "10.0.9.9"


def start_copy(original: Member, ip: str = SPARE) -> Member:
    net = original.net
    copy = net.new_node(f"{original.name}'")
    copy.ip = ip
    copy.start(parse(original.nodes_conf, net.now_ms).state)
    return copy


def without_run_id(member: Member) -> None:
    """Make a node look like Redis or Hashslot 0.7."""
    for node in member.net.nodes:
        node.view(member).run_id = 0
    member.net.run(NODE_TIMEOUT)


def addresses(member: Member, peers: list[Member]) -> set[str]:
    return {peer.view(member).ip for peer in peers}


def test_process_with_a_duplicate_node_id_gets_no_vote_and_its_takeover_is_ignored() -> None:
    net = Network("A B C A1")
    a, b, c, a1 = net.nodes
    copy = start_copy(a1)
    net.run(TICK)

    assert not copy.sends(b, "AUTH_REQUEST", current_epoch=9, mflags=MessageFlags.FORCEACK).of("AUTH_ACK")
    copy.sends(b, "PONG", master_id=None, flags=a.state.myself.flags, current_epoch=9, config_epoch=9)
    net.run(NODE_TIMEOUT)

    assert b.owner(0) is a and b.state.current_epoch == 3
    assert copy.state.is_duplicate and addresses(a1, [a, b, c]) == {a1.ip}
    assert a1.sends(b, "AUTH_REQUEST", current_epoch=9, mflags=MessageFlags.FORCEACK).of("AUTH_ACK")


def test_clone_of_the_whole_cluster_is_marked_as_duplicate_and_changes_no_address() -> None:
    net = Network("A B C")
    originals = list(net.nodes)
    copies = [start_copy(member, f"10.0.9.{number}") for number, member in enumerate(originals, 1)]

    net.run(3 * NODE_TIMEOUT)

    assert all(addresses(member, originals) == {member.ip} for member in originals)
    assert [member.state.is_duplicate for member in originals + copies] == [False] * 3 + [True] * 3


def test_cluster_meet_with_a_duplicate_node_id_keeps_the_address_of_the_original() -> None:
    net = Network("A B C")
    a, b, _ = net.nodes
    copy = start_copy(a)
    net.partition(copy, only_from=net["C"])
    b.cluster("meet", SPARE, 6379, 16379)

    net.run(NODE_TIMEOUT)

    assert b.view(a).ip == a.ip


def test_duplicate_node_id_is_detected_and_ignored_even_without_run_ids() -> None:
    net = Network("A B C")
    a, b, c = net.nodes
    without_run_id(a)
    start_copy(a).state.myself.run_id = 0

    net.run(NODE_TIMEOUT)

    assert addresses(a, [b, c]) == {a.ip} and b.state.duplicates[a.id].duplicate == f"{SPARE}:6379"


@pytest.mark.parametrize("has_run_id", [True, False])
def test_new_cluster_announce_ip_of_a_running_node_is_not_mistaken_for_a_duplicate_node_id(has_run_id: bool) -> None:
    net = Network("A B C")
    a, b, _ = net.nodes
    if not has_run_id:
        without_run_id(a)
    a.settings.cluster_announce_ip = SPARE

    a.sends(b, "PING")

    assert b.view(a).ip == SPARE and not b.state.duplicates


@pytest.mark.parametrize("has_run_id", [True, False])
def test_reconnection_from_another_ip_is_not_mistaken_for_a_duplicate_node_id(has_run_id: bool) -> None:
    net = Network("A B C")
    a, b, _ = net.nodes
    if not has_run_id:
        without_run_id(a)
    a.ip = SPARE
    links.close_link(a.engine.context, a.view(b).link)

    net.run(TICK)

    assert b.view(a).ip == SPARE and not b.state.duplicates


def test_node_restarted_at_a_new_ip_has_its_address_updated_by_its_first_ping() -> None:
    net = Network("A B C")
    a, b, c = net.nodes
    a.restart(SPARE)

    net.run(TICK)

    assert addresses(a, [b, c]) == {SPARE}


def test_duplicate_node_id_warning_from_a_peer_does_not_disable_a_node_that_has_long_been_in_the_cluster() -> None:
    net = Network("A B C")
    a, b, _ = net.nodes
    net.run(2 * NODE_TIMEOUT)

    b.sends(a, "MODULE", Module(duplicates.MODULE_ID, duplicates.TO_DUPLICATE, b"10.0.9.9:6379 10.0.0.1:6379"))

    assert a.id in a.state.duplicates and not a.state.is_duplicate
