"""nodes.conf: the lines that Redis writes, and damage."""

from __future__ import annotations

from collections.abc import Callable

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.compat.table import VALKEY_9_1
from cluster.base.errors import ConfigError
from cluster.base.settings import Settings
from cluster.gossip.nodes import NO_FLAGS, Link, Node, NodeFlags
from cluster.gossip.nodes_conf.parser import CORRUPTED, parse
from cluster.gossip.nodes_conf.serializer import (
    NodesConfContent,
    describe_nodes,
    format_flags,
    format_nodes_conf,
    node_line,
)
from cluster.gossip.state import ClusterState, new_state
from cluster.gossip.wire.profiles import Profile
from cluster.slots.hashing import SLOT_COUNT

A = "a" * 40
B = "b" * 40
C = "c" * 40
NOW_MS = 5_000

WRITTEN_BY_REDIS = f"""\
{B} 127.0.0.1:7001@17001,two.example master - 0 1763649000123 2 connected 5461-10922
{C} 127.0.0.1:7002@17002 slave,fail {B} 1763649000001 1763648999000 2 disconnected
{A} 127.0.0.1:7000@17000 myself,master - 0 1763649000000 7 connected 0-5460 10923 [93->-{B}] [5461-<-{B}]
vars currentEpoch 9 lastVoteEpoch 6
"""


def test_nodes_conf_of_0_8_opens_without_a_warning_and_loses_its_retired_variables() -> None:
    retired = f"vars formerMasters {C}\nvars lender {A}\nvars lastStop 1763649000000,aa,bb,0\n"

    loaded = parse(retired + WRITTEN_BY_REDIS, NOW_MS)

    assert not loaded.warnings
    assert format_nodes_conf(loaded.state) == format_nodes_conf(parse(WRITTEN_BY_REDIS, NOW_MS).state)


def test_nodes_conf_written_by_redis_is_parsed_with_its_roles_epochs_and_slots() -> None:
    state = parse(WRITTEN_BY_REDIS, NOW_MS).state
    a, b, c = (state.nodes[node_id] for node_id in (A, B, C))

    assert state.myself is a
    assert (state.current_epoch, state.last_vote_epoch) == (9, 6)
    assert (b.ip, b.port, b.bus_port, b.hostname) == ("127.0.0.1", 7001, 17001, "two.example")
    assert (a.config_epoch, b.config_epoch, c.config_epoch) == (7, 2, 0)
    assert c.master is b
    assert b.replicas == [c]
    assert c.flags == NodeFlags.SLAVE | NodeFlags.FAIL
    assert (c.fail_since_ms, c.ping_sent_ms, c.pong_received_ms) == (0, NOW_MS, NOW_MS)
    assert (b.ping_sent_ms, b.pong_received_ms) == (0, NOW_MS)
    assert (a.slot_count, b.slot_count) == (5462, 5462)
    assert state.owners[10923] is a
    assert state.migrating == {93: b}
    assert state.importing == {5461: b}


def test_nodes_conf_round_trip_keeps_everything_but_ping_times_and_link_states() -> None:
    state = parse(WRITTEN_BY_REDIS, NOW_MS).state

    assert format_nodes_conf(state) == (
        f"{B} 127.0.0.1:7001@17001,two.example master - 0 5000 2 disconnected 5461-10922\n"
        f"{C} 127.0.0.1:7002@17002 slave,fail {B} 5000 5000 2 disconnected\n"
        f"{A} 127.0.0.1:7000@17000 myself,master - 0 5000 7 connected 0-5460 10923 [93->-{B}] [5461-<-{B}]\n"
        "vars currentEpoch 9 lastVoteEpoch 6\n"
    )


class TestLine:
    def test_cluster_nodes_shows_pong_times_as_unix_time(self) -> None:
        state = new_state(A, NOW_MS)
        state.unix_offset_ms = 1_000_000
        state.myself.pong_received_ms = 20

        assert node_line(state, state.myself) == f"{A} :0@0 myself,master - 0 1000020 0 connected"

    def test_cluster_nodes_shows_a_peer_as_connected_only_while_it_has_an_outbound_link(self) -> None:
        state = new_state(A, NOW_MS)
        peer = Node(B, NodeFlags.MASTER)
        state.add_node(peer)

        assert node_line(state, peer).endswith(" disconnected")
        peer.link = Link(1, inbound=False, node=peer, created_ms=NOW_MS)
        assert node_line(state, peer).endswith(" connected")

    def test_cluster_nodes_shows_a_replica_with_the_config_epoch_of_its_master(self) -> None:
        state = parse(WRITTEN_BY_REDIS, NOW_MS).state
        assert node_line(state, state.nodes[C]).split()[6] == "2"

    def test_handshake_node_is_shown_in_cluster_nodes_but_not_saved_in_nodes_conf(self) -> None:
        state = new_state(A, NOW_MS)
        state.add_node(Node(B, NodeFlags.HANDSHAKE | NodeFlags.MEET, ip="10.0.0.1", port=1, bus_port=2))

        assert f"{B} 10.0.0.1:1@2 handshake - 0 0 0 disconnected\n" in describe_nodes(state)
        assert B not in format_nodes_conf(state)

    def test_cluster_nodes_shows_a_slot_that_is_both_migrating_and_importing_as_migrating(self) -> None:
        state = parse(WRITTEN_BY_REDIS, NOW_MS).state
        state.set_importing(93, state.nodes[B])

        assert node_line(state, state.myself).split()[10:] == [f"[93->-{B}]", f"[5461-<-{B}]"]

    @pytest.mark.parametrize(
        ("flags", "text"),
        [
            (NO_FLAGS, "noflags"),
            (NodeFlags.MEET | NodeFlags.MIGRATE_TO, "noflags"),
            (NodeFlags.MASTER | NodeFlags.PFAIL | NodeFlags.NOFAILOVER, "master,fail?,nofailover"),
            (NodeFlags.NOADDR | NodeFlags.HANDSHAKE | NodeFlags.SLAVE, "slave,handshake,noaddr"),
        ],
    )
    def test_cluster_nodes_flags_are_formatted_in_redis_order_without_internal_flags(
        self, flags: NodeFlags, text: str
    ) -> None:
        assert format_flags(flags) == text

    @pytest.mark.parametrize("name", ["x\nvars currentEpoch 99", "a b", "a,b", "a\0b", "ü", '"', "a@b"])
    def test_peer_ip_or_hostname_cannot_inject_fields_or_lines_into_nodes_conf(self, name: str) -> None:
        state = new_state(A, NOW_MS)
        state.add_node(Node(B, NodeFlags.MASTER, ip=name, hostname=name, port=1, bus_port=2))

        assert f"{B} :1@2 master - 0 0 0 disconnected\n" in describe_nodes(state)
        assert parse(format_nodes_conf(state), NOW_MS).state.current_epoch == 0


class TestReading:
    ME = f"{A} 127.0.0.1:7000@17000 myself,master - 0 0 1 connected"

    def test_blank_lines_in_nodes_conf_are_skipped(self) -> None:
        assert parse(f"\n\n{self.ME}\n\nvars currentEpoch 1 lastVoteEpoch 0\n\n\n", NOW_MS).state.current_epoch == 1

    def test_bus_port_missing_from_nodes_conf_defaults_to_the_port_plus_10000(self) -> None:
        state = parse(self.ME.replace("@17000", ""), NOW_MS).state
        assert state.myself.bus_port == 17000

    def test_ipv6_address_in_nodes_conf_is_parsed_and_written_back(self) -> None:
        state = parse(self.ME.replace("127.0.0.1", "2001:db8::7"), NOW_MS).state
        assert (state.myself.ip, state.myself.port) == ("2001:db8::7", 7000)
        assert " 2001:db8::7:7000@17000 " in node_line(state, state.myself)

    def test_auxiliary_address_fields_in_nodes_conf_do_not_become_part_of_the_hostname(self) -> None:
        state = parse(self.ME.replace("@17000", "@17000,me.example,shard-id=123"), NOW_MS).state
        assert state.myself.hostname == "me.example"

    def test_malformed_numbers_in_nodes_conf_are_read_as_redis_does_with_a_warning(self) -> None:
        loaded = parse(f"{self.ME.replace(':7000', ':7000x').replace(' 0 0 ', ' -5 0x ')} 5 9-7 x\n", NOW_MS)
        assert loaded.state.myself.port == 7000
        assert loaded.state.myself.slot_count == 1
        assert [warning.partition(" in ")[0] for warning in loaded.warnings] == [
            "Reading '7000x'",
            "Skipping '9-7'",
            "Skipping 'x'",
        ]

    def test_current_epoch_loaded_from_nodes_conf_is_raised_to_the_greatest_config_epoch(self) -> None:
        assert parse(self.ME.replace(" 1 conn", " 12 conn"), NOW_MS).state.current_epoch == 12

    def test_unknown_variable_in_nodes_conf_is_skipped_with_a_warning(self) -> None:
        loaded = parse(f"{self.ME}\nvars currentEpoch 3 colour 7\n", NOW_MS)
        assert loaded.warnings == ("Skipping unknown cluster config variable 'colour'",)
        assert loaded.state.current_epoch == 3

    def test_node_listed_as_its_own_replica_in_nodes_conf_is_loaded_without_a_master(self) -> None:
        peer = f"{B} 127.0.0.1:7001@17001 slave {B} 0 0 1 connected"
        loaded = parse(f"{self.ME}\n{peer}\n\0\0\0", NOW_MS)
        assert loaded.state.nodes[B].master is None
        assert loaded.warnings == (f"Node {B} is listed as its own replica: its master is not known",)

    def test_node_that_nodes_conf_references_without_its_own_line_is_created_without_flags(self) -> None:
        text = f"{A} 127.0.0.1:7000@17000 myself,slave {B} 0 0 1 connected [7-<-{C}]"
        state = parse(text, NOW_MS).state
        assert state.myself.master is state.nodes[B]
        assert state.importing == {7: state.nodes[C]}
        assert state.nodes[B].flags & ~NodeFlags.MIGRATE_TO == NO_FLAGS

    def test_slot_listed_for_two_nodes_in_nodes_conf_goes_to_the_first(self) -> None:
        other = self.ME.replace(A, B).replace("myself,", "")
        state = parse(f"{self.ME} 5\n{other} 5 6\n", NOW_MS).state
        assert [node and node.node_id for node in state.owners[5:7]] == [A, B]
        assert state.nodes[B].slot_count == 1

    @pytest.mark.parametrize(
        "text",
        [
            "hello",
            "\n",
            ME.replace("myself,", ""),
            f"{ME}\n{ME}",
            ME[1:],
            ME.replace(A, A.upper()),
            ME.replace(":7000@17000", ""),
            ME.replace(":7000", ":70000"),
            ME.replace("master", "boss"),
            ME.replace("- 0", f"{B[1:]} 0"),
            ME.replace(" 1 connected", " -1 connected"),
            ME.replace(" 1 connected", f" {2**64} connected"),
            ME.replace(" connected", ""),
            f"{ME} 16384",
            f"{ME} [7]",
            f"{ME} [7->-{B[1:]}]",
            f"{ME}\nvars currentEpoch",
            f"{ME}\nvars currentEpoch -1 lastVoteEpoch 0",
        ],
    )
    def test_corrupt_nodes_conf_is_refused_with_the_error_text_of_redis(self, text: str) -> None:
        with pytest.raises(ConfigError) as caught:
            parse(text, NOW_MS)
        assert str(caught.value).startswith(CORRUPTED)

    @given(st.text(max_size=200))
    def test_random_text_as_nodes_conf_raises_config_error(self, text: str) -> None:
        with pytest.raises(ConfigError):  # Without a line for myself, the node id is unknown.
            parse(text, NOW_MS)

    @given(st.data())
    def test_randomly_corrupted_nodes_conf_is_either_parsed_or_refused_with_config_error(
        self, data: st.DataObject
    ) -> None:
        text = WRITTEN_BY_REDIS
        for _ in range(data.draw(st.integers(1, 4))):
            start = data.draw(st.integers(0, len(text) - 1))
            end = data.draw(st.integers(start, min(len(text), start + 12)))
            text = text[:start] + data.draw(st.text("ab09 -,:@[]<>\n\0x", max_size=4)) + text[end:] or "x"
        try:
            state = parse(text, NOW_MS).state
        except ConfigError:
            return
        assert parse(format_nodes_conf(state), NOW_MS).state.myself.node_id == state.myself.node_id


node_ids = st.text("0123456789abcdef", min_size=40, max_size=40)
names = st.text(st.characters(min_codepoint=97, max_codepoint=122), max_size=8)


@st.composite
def states(draw: st.DrawFn) -> ClusterState:
    """Generate clusters of up to six nodes in any role, with ranges of slots and open slots."""
    ids = draw(st.lists(node_ids, min_size=1, max_size=6, unique=True))
    state = new_state(ids[0], NOW_MS)
    for node_id in ids[1:]:
        state.add_node(Node(node_id, draw(st.sampled_from([NodeFlags.MASTER, NodeFlags.SLAVE, NO_FLAGS]))))
    nodes = list(state.nodes.values())
    for node in nodes:
        node.ip = draw(st.sampled_from(["", "127.0.0.1", "::1"]))
        node.hostname = draw(names)
        node.port, node.bus_port = draw(st.integers(0, 65535)), draw(st.integers(0, 65535))
        node.flags |= draw(st.sampled_from([NO_FLAGS, NodeFlags.PFAIL, NodeFlags.FAIL, NodeFlags.NOFAILOVER]))
        masters = [other for other in nodes if other is not node and other.is_master]
        if node.is_replica and masters:
            state.set_replica_of(node, draw(st.sampled_from(masters)))
        else:
            node.config_epoch = draw(st.integers(0, 2**64 - 1))
    for _ in range(draw(st.integers(0, 5))):
        start = draw(st.integers(0, SLOT_COUNT - 1))
        owner = draw(st.sampled_from(nodes))
        for slot in range(start, min(SLOT_COUNT, start + draw(st.integers(1, 40)))):
            state.assign_slot(slot, owner)
    for slot in draw(st.sets(st.integers(0, SLOT_COUNT - 1), max_size=3)):
        draw(st.sampled_from([state.set_importing, state.set_migrating]))(slot, draw(st.sampled_from(nodes)))
    state.current_epoch = draw(st.integers(0, 2**64 - 1))
    state.last_vote_epoch = draw(st.integers(0, 2**64 - 1))
    return state


def lines_of(state: ClusterState) -> list[str]:
    """Return the lines of CLUSTER NODES sorted, without the states of links, which are not read back."""
    return sorted(describe_nodes(state).replace(" disconnected", "").replace(" connected", "").splitlines())


@pytest.mark.ci
@given(states())
def test_any_cluster_state_survives_a_round_trip_through_nodes_conf(state: ClusterState) -> None:
    text = format_nodes_conf(state)
    loaded = parse(text, NOW_MS)

    assert loaded.warnings == ()
    assert lines_of(loaded.state) == lines_of(state)  # A master named before its own line comes earlier now.
    assert loaded.state.last_vote_epoch == state.last_vote_epoch
    assert loaded.state.current_epoch == max(
        [state.current_epoch, *(node.config_epoch for node in state.nodes.values())]
    )
    for slot, owner in enumerate(state.owners):
        found = loaded.state.owners[slot]
        assert (found and found.node_id) == (owner and owner.node_id)


@pytest.mark.ci
@given(states(), states())
def test_nodes_conf_change_detection_finds_two_states_equal_exactly_if_their_files_are_equal(
    one: ClusterState, other: ClusterState
) -> None:
    assert NodesConfContent(one).refresh() == NodesConfContent(one).refresh()
    assert (NodesConfContent(one).refresh() == NodesConfContent(other).refresh()) == (
        format_nodes_conf(one) == format_nodes_conf(other)
    )


CHANGES: list[Callable[[ClusterState], object]] = [
    lambda state: setattr(state, "current_epoch", 10),
    lambda state: setattr(state, "last_vote_epoch", 8),
    lambda state: state.assign_slot(16000, state.nodes[B]),
    lambda state: state.set_importing(93, state.nodes[B]),
    lambda state: state.set_migrating(93, None),
    lambda state: state.remove_replica(state.nodes[C]),
    lambda state: state.nodes[C].set_flag(NodeFlags.FAIL, False),
    lambda state: setattr(state.nodes[B], "ip", "10.0.0.1"),
    lambda state: setattr(state.nodes[B], "port", 1),
    lambda state: setattr(state.nodes[B], "bus_port", 1),
    lambda state: setattr(state.nodes[B], "hostname", ""),
    lambda state: setattr(state.nodes[B], "config_epoch", 3),
    lambda state: state.remove_node(state.nodes[C]),
]


@pytest.mark.parametrize("change", CHANGES)
def test_nodes_conf_change_detection_sees_persistent_fields_and_ignores_pong_times_and_links(
    change: Callable[[ClusterState], object],
) -> None:
    state = parse(WRITTEN_BY_REDIS, NOW_MS).state
    content = NodesConfContent(state)
    before = content.refresh()
    state.nodes[B].pong_received_ms += 1
    state.nodes[B].flags ^= NodeFlags.MEET | NodeFlags.MIGRATE_TO
    state.nodes[B].link = Link(1, inbound=False, node=state.nodes[B], created_ms=1)
    assert content.refresh() == before
    change(state)
    assert content.refresh() != before
    assert content.text() == format_nodes_conf(state)


@pytest.mark.parametrize("node_id", [B, C])
def test_cached_nodes_conf_line_is_rebuilt_when_any_field_of_its_node_changes(node_id: str) -> None:
    state, settings = parse(WRITTEN_BY_REDIS, NOW_MS).state, Settings(compatible_with=VALKEY_9_1)
    state.set_replica_of(state.nodes[C], state.nodes[B])
    content, node = NodesConfContent(state, settings), state.nodes[node_id]
    content.refresh()
    values = {int: 77, str: "changed", Profile: Profile("changed")}
    for field in attrs.fields(Node):
        if field.name != "slot_count" and (value := values.get(type(getattr(node, field.name)))):
            setattr(node, field.name, value)
            content.refresh()
            assert content.text() == format_nodes_conf(state, settings), field.name
