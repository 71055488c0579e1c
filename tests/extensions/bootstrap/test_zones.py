"""Even zones. The node under test is a replica of a, in zone y."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.extensions.bootstrap.node_info import Stage
from cluster.extensions.bootstrap.zones import (
    CHANCE_MS,
    HEARING_MS,
    READY_MS,
    REST_MS,
    RETRY_MS,
    TAKING_ROLE,
    EvenZones,
)
from cluster.failover import manual
from cluster.gossip.extensions.causes import Cause, Trigger
from cluster.gossip.nodes import ClusterHealth, NodeFlags
from cluster.gossip.state import Todo
from cluster.gossip.wire.messages import MessageType
from cluster.gossip.wire.profiles import Profile
from tests.extensions.bootstrap.harness import NodeHarness
from tests.support.engines import receivers


class Harness(NodeHarness):
    """The masters a, b, c … with a zone each, and the replicas d and z of b. A blank is no zone."""

    def __init__(self, zones: str = "xxz") -> None:
        super().__init__()
        for slot, (letter, zone) in enumerate(zip("abce", zones, strict=False)):
            self.heard(letter, slots=[slot]).profile = Profile(availability_zone=zone.strip())
        for letter in "dz":
            self.heard(letter, of=self.find("b"))
        self.replicate(self.find("a"))
        self.myself.profile = Profile(availability_zone="y")
        self.be_ok()
        self.builds_index = False
        self.zones = EvenZones(self.ctx, lambda: self.builds_index)

    def step(self, after_ms: int = 0, stage: Stage = Stage.MEMBER) -> bool:
        """Tick, and return whether this node has asked its master for a pause."""
        self.wait(after_ms)
        manual.check_timeout(self.ctx)
        self.zones.tick(stage)
        return receivers(self.ctx.take_bus(), MessageType.MFSTART) == {self.find("a")}

    def acts(self, after_ms: int = 0) -> bool:
        return self.step(after_ms) or self.step(HEARING_MS)

    def change(self, path: str, value: Any) -> None:
        owner, name = path.split(".")
        setattr(self.find(owner) if len(owner) == 1 else getattr(self, owner), name, value)


def test_a_replica_takes_the_role_only_after_it_has_built_its_indexes() -> None:
    bench = Harness()
    bench.builds_index = True
    assert not bench.acts() and not bench.acts(READY_MS)
    assert bench.zones.reason_to_wait() is None

    bench.builds_index = False

    assert bench.zones.reason_to_wait() == TAKING_ROLE
    assert bench.acts()


def test_a_replica_claims_listens_and_begins_a_manual_failover() -> None:
    bench = Harness()

    assert not bench.step()
    assert bench.myself.claims_role and Todo.ANNOUNCE in bench.state.todo
    assert not bench.step(HEARING_MS - 1)
    assert bench.step(1)
    assert not bench.state.manual.can_start
    assert not bench.step(1)
    assert bench.myself.claims_role

    bench.state.turn_into_master(bench.myself)
    bench.step(1)
    assert bench.zones.is_over and not bench.myself.claims_role


@pytest.mark.parametrize(
    ("zones", "onward", "acts"),
    [
        ("xxz", "", True),
        ("xxxy", "", True),
        ("xyz", "", False),
        ("xzz", "", False),
        ("xx ", "", False),
        ("xyx", "", False),
        ("xyx", "x", False),
        ("xyx", "z", True),
        ("xyz", "w", False),
        ("xzxy", "w", False),
    ],
)
def test_a_replica_acts_only_if_the_zones_gain(zones: str, onward: str, acts: bool) -> None:
    bench = Harness(zones)
    bench.find("d").profile = Profile(availability_zone=onward)

    assert bench.acts() == acts


def test_a_replica_does_not_count_on_an_onward_move_that_the_priority_forbids() -> None:
    bench = Harness("xyx")
    bench.find("d").profile, bench.find("d").replica_priority = Profile(availability_zone="z"), 1

    assert not bench.acts()


@pytest.mark.parametrize(
    ("path", "value", "is_ready"),
    [
        ("settings.cluster_even_zones", False, True),
        ("myself.profile", Profile(), True),
        ("myself.flags", NodeFlags.MYSELF | NodeFlags.SLAVE | NodeFlags.NOFAILOVER, True),
        ("a.persistence_level", 1, True),
        ("myself.replica_priority", 1, True),
        ("a.slot_count", 0, True),
        ("data.is_link_up", False, True),
        ("data.missed_command", True, True),
        ("a.repl_offset", 1, False),
        ("c.link", None, False),
        ("d.is_stopping", True, False),
        ("myself.waits_to_stop", True, False),
        ("state.health", ClusterHealth.FAIL, False),
        ("state.importing", {5: None}, False),
        ("state.migrating", {0: None}, False),
        ("migrations.moving", 1, False),
        ("hooks.failover_refusal", lambda _is_takeover: "no member", False),
    ],
)
def test_obstacles_withdraw_the_claim(path: str, value: Any, is_ready: bool) -> None:
    bench = Harness("xxxz")
    bench.migrations, bench.hooks = bench.state.migrations, bench.ctx.hooks
    bench.step()

    bench.change(path, value)

    assert not bench.step(HEARING_MS) and not bench.myself.claims_role
    assert bench.zones.reason_to_wait() == (None if is_ready else TAKING_ROLE)


@pytest.mark.parametrize("is_durable", [False, True])
@pytest.mark.parametrize(("needed_kb", "acts"), [(100, True), (101, False)])
def test_the_masters_data_must_fit_below_maxmemory(needed_kb: int, acts: bool, is_durable: bool) -> None:
    bench = Harness()
    bench.state.durable_members = (bench.myself.node_id,) * is_durable
    bench.myself.memory_limit_kb, bench.find("a").memory_needed_kb = 100, needed_kb

    assert bench.acts() is acts


def test_neither_persistence_in_a_durable_shard_nor_a_replica_that_has_left_is_an_obstacle() -> None:
    bench = Harness()
    bench.state.durable_members, bench.find("a").persistence_level = (bench.myself.node_id,), 1
    bench.find("d").is_stopping, bench.find("d").claims_role, bench.find("d").link = True, True, None

    assert bench.acts()


@pytest.mark.parametrize(("rival", "keeps_claim"), [("d", False), ("z", True)])
def test_one_replica_acts_at_a_time(rival: str, keeps_claim: bool) -> None:
    bench = Harness()
    bench.step()

    bench.find(rival).claims_role = True
    assert not bench.acts()
    assert bench.myself.claims_role == keeps_claim

    bench.find(rival).claims_role = False
    assert bench.acts()


def test_a_replica_tries_twice() -> None:
    bench = Harness()

    assert [bench.acts(after_ms) for after_ms in (0, 6000, RETRY_MS, RETRY_MS)] == [True, False, True, False]


def test_a_failover_of_an_operator_or_a_bootstrap_ends_the_chance() -> None:
    ordered, bootstrap = Harness(), Harness()
    manual.start(ordered.ctx, Trigger(Cause.COMMAND))
    bootstrap.step(stage=Stage.BOOTSTRAPPING)

    assert not ordered.acts() and not ordered.acts(RETRY_MS)
    assert not bootstrap.acts() and bootstrap.zones.reason_to_wait() is None


@pytest.mark.parametrize("has_replica", [True, False])
def test_a_master_has_a_chance_only_if_it_was_replaced(has_replica: bool) -> None:
    bench = Harness()
    bench.state.turn_into_master(bench.myself)
    bench.data.is_link_up, bench.data.acknowledgements_ms = False, (bench.now_ms,) * has_replica
    bench.step()

    bench.replicate(bench.find("a"))

    assert bench.acts() != has_replica


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("d.port", 1),
        ("d.link", None),
        ("d.is_stopping", True),
        ("d.has_no_data", True),
        ("d.claims_role", True),
        ("c.slot_count", 0),
    ],
)
def test_the_chance_ends_when_the_cluster_is_at_rest(path: str, value: Any) -> None:
    bench = Harness("xyz")
    bench.step()
    bench.step(REST_MS - 1)
    assert not bench.zones.is_over

    bench.change(path, value)
    bench.step(1)
    assert bench.zones.is_over == (path == "d.port")
    bench.step(CHANCE_MS)
    assert bench.zones.is_over


def test_ready_waits_for_the_role_but_not_for_long() -> None:
    bench = Harness()
    assert bench.zones.reason_to_wait() == TAKING_ROLE
    bench.step()

    bench.wait(READY_MS - 1)
    assert bench.zones.reason_to_wait() == TAKING_ROLE
    bench.wait(1)
    assert bench.zones.reason_to_wait() is None


def test_a_node_without_a_claim_announces_nothing() -> None:
    bench = Harness("xyz")

    bench.step()

    assert Todo.ANNOUNCE not in bench.state.todo
