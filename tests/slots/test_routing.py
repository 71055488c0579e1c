"""Tests of routing: one test for each rule of getNodeByQuery, and the fast map against the full decision."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.settings import Settings
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.slots.ranges import slots_to_bitmap
from cluster.slots.routing import (
    EndpointType,
    Outcome,
    Request,
    build_fast_map,
    build_replica_map,
    preferred_endpoint,
    redirection_target,
    redirection_text,
    route,
    route_blocked,
    slot_of_keys,
)

FOO = 12182  # key_slot(b"foo")
BAR = 5061


@attrs.frozen(eq=False)
class Node:
    ip: str = "10.0.0.1"
    port: int = 7000
    hostname: str = ""
    master: "Node | None" = None
    slots: bytearray = attrs.field(factory=lambda: bytearray(2048))


ME = Node()
OTHER = Node(ip="10.0.0.2", port=7001, hostname="two.example")
THIRD = Node(ip="10.0.0.3", port=7002)


@attrs.define
class Table:
    """A slot table with three nodes. ``keys`` are stored on this node."""

    is_down: bool = False
    myself: Node = ME
    owners: list[Node | None] = attrs.field(factory=lambda: [ME] * SLOT_COUNT)
    migrating: dict[int, Node] = attrs.field(factory=dict)
    importing: dict[int, Node] = attrs.field(factory=dict)
    keys: set[bytes] = attrs.field(factory=set)
    policy: Settings = attrs.field(factory=Settings)

    def write_bitmaps(self) -> None:
        """Set the bitmap of each node according to ``owners``."""
        for node in (ME, OTHER, THIRD, self.myself):
            node.slots[:] = slots_to_bitmap(slot for slot, owner in enumerate(self.owners) if owner is node)

    def route(self, *keys: bytes, **flags: bool) -> Outcome | tuple[Outcome, Node]:
        """Return the outcome, and for a redirection also its target."""
        request = sum(getattr(Request, name.removeprefix("is_").upper()) for name in flags if flags[name])
        slot, missing = slot_of_keys(list(keys)), sum(key not in self.keys for key in keys)
        outcome = route(self, request, list(keys), slot, missing, self.policy)
        target = redirection_target(self, outcome, slot)
        return outcome if target is None else (outcome, target)


def owned_by(node: Node | None) -> Table:
    return Table(owners=[node] * SLOT_COUNT)


def migrating(*keys: bytes) -> Table:
    return Table(migrating={FOO: OTHER}, keys=set(keys))


def importing(*keys: bytes) -> Table:
    table = owned_by(OTHER)
    table.importing[FOO] = OTHER
    table.keys = set(keys)
    return table


def replica_of(node: Node) -> Table:
    return Table(myself=Node(master=node), owners=[OTHER] * SLOT_COUNT)


def test_command_without_keys_is_served_even_while_the_cluster_is_down() -> None:
    table = owned_by(None)
    table.is_down = True

    assert table.route() is Outcome.HERE


def test_keys_in_different_slots_get_crossslot() -> None:
    assert Table().route(b"foo", b"bar") is Outcome.CROSS_SLOT
    assert owned_by(OTHER).route(b"foo", b"bar") is Outcome.CROSS_SLOT
    assert Table().route(b"{foo}1", b"{foo}2", b"foo") is Outcome.HERE


def test_unassigned_slot_error_takes_precedence_over_cluster_down_and_crossslot() -> None:
    table = owned_by(None)
    table.is_down = True

    assert table.route(b"foo", b"bar") is Outcome.SLOT_NOT_SERVED


def test_crossslot_takes_precedence_over_clusterdown() -> None:
    assert Table(is_down=True).route(b"foo", b"bar") is Outcome.CROSS_SLOT


def test_reads_and_writes_get_clusterdown_while_the_cluster_is_down() -> None:
    assert Table(is_down=True).route(b"foo") is Outcome.CLUSTER_DOWN
    assert Table(is_down=True).route(b"foo", is_write=True) is Outcome.CLUSTER_DOWN


def test_allow_reads_when_down_serves_reads_and_refuses_writes_while_the_cluster_is_down() -> None:
    table = Table(is_down=True, policy=Settings(cluster_allow_reads_when_down=True))

    assert table.route(b"foo") is Outcome.HERE
    assert table.route(b"foo", is_write=True) is Outcome.CLUSTER_READ_ONLY
    # EXEC itself is not a write command. The writes were refused when they were queued.
    assert table.route(b"foo", queues_write=True) is Outcome.HERE


def test_allow_pubsubshard_when_down_decides_whether_shard_pubsub_works_while_the_cluster_is_down() -> None:
    allowed = Table(is_down=True)
    refused = Table(
        is_down=True, policy=Settings(cluster_allow_reads_when_down=True, cluster_allow_pubsubshard_when_down=False)
    )

    assert allowed.route(b"foo", is_shard_pubsub=True) is Outcome.HERE
    assert refused.route(b"foo", is_shard_pubsub=True) is Outcome.CLUSTER_DOWN


class TestMigratingSlot:
    def test_missing_key_named_twice_in_a_migrating_slot_gets_ask(self) -> None:
        assert migrating().route(b"foo", b"foo") == (Outcome.ASK, OTHER)

    def test_migrate_is_served_locally_while_its_slot_is_being_migrated(self) -> None:
        assert migrating().route(b"foo", is_migrate=True, is_write=True) is Outcome.HERE

    def test_migrate_accepts_keys_of_several_slots_that_are_migrating_to_the_same_target(self) -> None:
        table = Table(migrating={FOO: OTHER, BAR: OTHER})
        assert table.route(b"foo", b"bar", is_migrate=True, is_write=True) is Outcome.HERE
        assert table.route(b"foo", b"bar", is_write=True) is Outcome.CROSS_SLOT
        table.is_down = True
        assert table.route(b"foo", b"bar", is_migrate=True, is_write=True) is Outcome.CLUSTER_DOWN

    @pytest.mark.parametrize("other", [{}, {BAR: THIRD}])
    def test_migrate_gets_crossslot_for_keys_of_slots_without_a_common_migration_target(
        self, other: dict[int, Node]
    ) -> None:
        table = Table(migrating={FOO: OTHER, **other})
        assert table.route(b"foo", b"bar", is_migrate=True, is_write=True) is Outcome.CROSS_SLOT

    def test_shard_pubsub_in_a_migrating_slot_is_served_by_the_source(self) -> None:
        assert migrating().route(b"foo", is_shard_pubsub=True) is Outcome.HERE

    def test_key_of_a_stable_slot_is_served_while_another_slot_is_migrating(self) -> None:
        assert migrating().route(b"bar") is Outcome.HERE

    def test_missing_key_in_a_migrating_slot_gets_ask_even_after_asking(self) -> None:
        assert migrating().route(b"foo", is_asking=True) == (Outcome.ASK, OTHER)

    def test_migrating_state_is_ignored_and_moved_is_returned_if_another_node_owns_the_slot(self) -> None:
        table = owned_by(OTHER)
        table.migrating[FOO] = THIRD

        assert table.route(b"foo") == (Outcome.MOVED, OTHER)


class TestImportingSlot:
    def test_asking_with_several_keys_in_an_importing_slot_gets_tryagain_if_any_is_missing(self) -> None:
        assert importing(b"foo").route(b"foo", b"{foo}1", is_asking=True) is Outcome.TRY_AGAIN
        assert importing().route(b"foo", b"{foo}1", is_asking=True) is Outcome.TRY_AGAIN
        assert importing().route(b"foo", b"foo", is_asking=True) is Outcome.HERE

    def test_migrate_is_served_locally_while_its_slot_is_being_migrated(self) -> None:
        assert importing().route(b"foo", is_migrate=True) is Outcome.HERE

    def test_owned_slot_in_importing_state_serves_missing_keys_except_after_asking(self) -> None:
        table = Table(importing={FOO: OTHER})

        assert table.route(b"foo", b"{foo}1") is Outcome.HERE
        assert table.route(b"foo", b"{foo}1", is_asking=True) is Outcome.TRY_AGAIN


class TestReplica:
    def test_write_on_a_replica_gets_moved_even_after_readonly(self) -> None:
        assert replica_of(OTHER).route(b"foo", is_readonly_session=True, is_write=True) == (Outcome.MOVED, OTHER)
        assert replica_of(OTHER).route(b"foo", is_readonly_session=True, queues_write=True) == (Outcome.MOVED, OTHER)


class TestBlockedClient:
    def test_blocked_client_gets_clusterdown_when_the_cluster_goes_down(self) -> None:
        table = Table(is_down=True, policy=Settings(cluster_allow_reads_when_down=True))

        assert route_blocked(table, Request.WRITE, FOO) is Outcome.CLUSTER_DOWN

    def test_blocked_client_stays_blocked_while_its_slot_is_owned_or_importing(self) -> None:
        assert route_blocked(Table(), Request.WRITE, FOO) is Outcome.HERE
        assert route_blocked(importing(), Request.WRITE, FOO) is Outcome.HERE

    def test_blocked_client_gets_moved_or_clusterdown_when_its_slot_is_reassigned_or_unassigned(self) -> None:
        moved = route_blocked(owned_by(OTHER), Request.WRITE, FOO)

        assert moved is Outcome.MOVED
        unbound = route_blocked(owned_by(None), Request.WRITE, FOO)
        assert unbound is Outcome.SLOT_NOT_SERVED

    def test_blocked_readonly_client_stays_blocked_on_a_replica_only_for_a_read(self) -> None:
        table = replica_of(OTHER)

        assert route_blocked(table, Request.READONLY_SESSION, FOO) is Outcome.HERE
        assert route_blocked(table, Request.READONLY_SESSION | Request.WRITE, FOO) is Outcome.MOVED


@pytest.mark.parametrize(
    ("endpoint_type", "node", "name"),
    [
        (EndpointType.IP, OTHER, "10.0.0.2"),
        (EndpointType.HOSTNAME, OTHER, "two.example"),
        (EndpointType.HOSTNAME, THIRD, "?"),
        (EndpointType.UNKNOWN, OTHER, ""),
    ],
)
def test_preferred_endpoint_type_selects_the_ip_the_hostname_or_an_empty_endpoint(
    endpoint_type: EndpointType, node: Node, name: str
) -> None:
    assert preferred_endpoint(node, endpoint_type) == name


def test_moved_ask_and_crossslot_errors_have_the_text_of_redis() -> None:
    def text(outcome: Outcome, endpoint_type: EndpointType) -> bytes:
        return redirection_text(outcome, FOO, OTHER, endpoint_type, uses_second_port=False)

    assert text(Outcome.MOVED, EndpointType.IP) == b"MOVED 12182 10.0.0.2:7001"
    assert text(Outcome.MOVED, EndpointType.UNKNOWN) == b"MOVED 12182 :7001"
    assert text(Outcome.ASK, EndpointType.HOSTNAME) == b"ASK 12182 two.example:7001"
    assert Outcome.CROSS_SLOT.value == b"CROSSSLOT Keys in request don't hash to the same slot"


def test_routing_fast_path_covers_exactly_the_owned_slots_that_are_not_migrating_or_importing() -> None:
    table = Table()
    table.owners[7] = OTHER
    table.owners[16383] = None
    table.migrating[FOO] = OTHER
    table.importing[BAR] = OTHER
    table.write_bitmaps()

    fast = build_fast_map(table)

    assert {slot for slot in range(SLOT_COUNT) if not fast[slot]} == {7, 16383, FOO, BAR}
    assert len(fast) == SLOT_COUNT
    assert sum(build_fast_map(Table(is_down=True))) == 0


nodes = st.sampled_from([ME, OTHER, THIRD, None])


@st.composite
def tables(draw: st.DrawFn) -> Table:
    """Draw tables with any state for the slots of foo and bar, including impossible ones."""
    table = owned_by(draw(nodes))
    for slot in (FOO, BAR):
        table.owners[slot] = draw(nodes)
        if draw(st.booleans()):
            table.migrating[slot] = OTHER
        if draw(st.booleans()):
            table.importing[slot] = THIRD
    table.is_down = draw(st.booleans())
    if draw(st.booleans()):
        table.myself = draw(st.sampled_from([Node(master=OTHER), Node(master=THIRD)]))
    table.keys = draw(st.sets(st.sampled_from([b"foo", b"bar", b"{foo}1", b"{bar}1"])))
    return table


@pytest.mark.ci
@given(
    tables(),
    st.lists(st.sampled_from([b"foo", b"{foo}1", b"bar", b"{bar}1", b"x"]), min_size=1, max_size=3),
    st.fixed_dictionaries(
        {
            "is_write": st.booleans(),
            "is_asking": st.booleans(),
            "is_readonly_session": st.booleans(),
            "is_migrate": st.booleans(),
            "is_shard_pubsub": st.booleans(),
        }
    ),
)
def test_routing_fast_path_serves_only_requests_that_full_routing_would_serve(
    table: Table, keys: list[bytes], flags: dict[str, bool]
) -> None:
    outcome = table.route(*keys, **flags)

    if len({key_slot(key) for key in keys}) > 1:
        leaves_together = flags["is_migrate"] and {table.migrating.get(key_slot(key)) for key in keys} != {None}
        assert outcome in (Outcome.CROSS_SLOT, Outcome.SLOT_NOT_SERVED) or leaves_together
        return
    slot = key_slot(keys[0])
    table.write_bitmaps()
    reads_copy = flags["is_readonly_session"] and not flags["is_write"]
    if build_fast_map(table)[slot] or (reads_copy and build_replica_map(table)[slot]):
        assert outcome is Outcome.HERE
