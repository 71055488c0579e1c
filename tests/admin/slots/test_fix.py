"""``fix`` on a model of a cluster: the result is a healthy cluster with all its keys, or a refusal."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cluster.admin.errors import Refused
from cluster.admin.inspection.check import run_check
from cluster.admin.nodes.view import load_view
from cluster.admin.slots.fix import FixOptions, fix_cluster
from cluster.admin.slots.key_migration import MigrationOptions
from cluster.slots.hashing import key_slot
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import FakeUser, person_at

A, B, C = "10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"
SLOT = key_slot(b"{open}")  # The first node's.
KEYS = [b"{open}:%d" % number for number in range(12)]


def three_masters() -> ModelCluster:
    cluster = ModelCluster()
    for last in (1, 2, 3):
        cluster.add(f"10.0.0.{last}", 7000)
    others = [slot for slot in range(16384) if slot != SLOT]
    cluster.form({A: [SLOT, *others[:5000]], B: others[5000:10000], C: others[10000:]})
    return cluster


def fix(cluster: ModelCluster, *answers: str, **options: object) -> tuple[bool, FakeUser]:
    person = person_at(cluster, *answers)
    view = load_view(person.context, cluster.nodes[0].address)
    return fix_cluster(person.context, view, FixOptions(**options)), person  # type: ignore[arg-type]


def assert_whole(cluster: ModelCluster, owner: str) -> None:
    cluster.gossip()
    assert not any(node.migrating or node.importing for node in cluster.nodes)
    holder = next(node for node in cluster.nodes if str(node.address) == owner)
    assert all(node.owners[SLOT] == holder.node_id for node in cluster.nodes)
    assert all(cluster.read(key, node) == key for key in KEYS for node in cluster.nodes)
    assert set(holder.data) >= set(KEYS)


def keys(*numbers: int) -> dict[bytes, bytes]:
    return {KEYS[number]: KEYS[number] for number in numbers}


def half_migrated(cluster: ModelCluster) -> str:
    one, two, _ = cluster.nodes
    one.migrating, two.importing = {SLOT: two.node_id}, {SLOT: one.node_id}
    one.data, two.data = keys(*range(6)), keys(*range(6, 12))
    return ">>> Case 1: Moving slot"


def only_importing(cluster: ModelCluster) -> str:
    one, two, _ = cluster.nodes
    two.importing = {SLOT: one.node_id}
    one.data, two.data = keys(*range(6)), keys(*range(6, 12))
    return ">>> Case 2: Moving all the"


def several_importing(cluster: ModelCluster) -> str:
    one, two, three = cluster.nodes
    one.migrating = {SLOT: two.node_id}
    two.importing = three.importing = {SLOT: one.node_id}
    three.importing = dict(two.importing)
    one.data = keys(*range(12))
    return ">>> Case 3: Moving slot"


def migrating_to_nobody(cluster: ModelCluster) -> str:
    one, two, _ = cluster.nodes
    one.migrating, one.data = {SLOT: two.node_id}, keys(*range(12))
    return ">>> Case 4: Closing slot"


def two_owners(cluster: ModelCluster) -> str:
    one, two, _ = cluster.nodes
    two.owners[SLOT] = two.node_id
    one.migrating = {SLOT: two.node_id}
    one.data, two.data = keys(0, 1), keys(*range(2, 12))
    return f"*** Configuring {B} as the slot owner"


@pytest.mark.parametrize(
    ("damage", "owner"),
    [(half_migrated, B), (only_importing, A), (several_importing, B), (migrating_to_nobody, A), (two_owners, B)],
)
def test_an_open_slot_is_closed_and_its_keys_are_in_one_place(
    damage: Callable[[ModelCluster], str], owner: str
) -> None:
    cluster = three_masters()
    announced = damage(cluster)
    fixed, person = fix(cluster)

    assert fixed, person.seen
    assert announced in person.seen
    assert_whole(cluster, owner)


def test_stray_keys_beside_a_migration_are_gathered_at_its_target() -> None:
    cluster = three_masters()
    several_importing(cluster)
    del cluster.nodes[0].data[KEYS[5]]
    cluster.nodes[2].data = keys(5)
    fixed, person = fix(cluster)

    assert fixed, person.seen
    assert_whole(cluster, B)


def test_a_half_done_migration_is_finished_with_every_key_readable_at_every_step() -> None:
    """redis-cli first closes the slot on the source, so that the moved keys are unreachable for a while."""
    cluster = three_masters()
    half_migrated(cluster)
    looks: list[bool] = []
    cluster.after = lambda node, command: looks.append(all(cluster.read(key, cluster.nodes[2]) == key for key in KEYS))
    fixed, _ = fix(cluster)

    assert fixed
    assert len(looks) > 20
    assert all(looks)


def test_uncovered_slots_without_keys_go_to_any_master_when_accepted() -> None:
    cluster = three_masters()
    for node in cluster.nodes:
        del node.owners[SLOT]
    fixed, person = fix(cluster, "yes")

    assert fixed, person.seen
    assert f"The following uncovered slots have no keys across the cluster:\n[{SLOT}]\n" in person.seen
    assert sum(SLOT in node.slots for node in cluster.nodes) == 1


def test_each_master_claims_all_its_uncovered_slots_at_once() -> None:
    """Half of the slots have an owner in the table of the first master, which must delete only these."""
    cluster = three_masters()
    one, two, three = cluster.nodes
    for slot in sorted(three.slots)[:400]:
        for node in (one, two, three)[slot % 2 :]:
            del node.owners[slot]
    fixed, person = fix(cluster, "yes")

    assert fixed, person.seen
    assert sum(words[1] == b"ADDSLOTS" for words in changes(cluster)) == 2  # The third has most slots.


def test_uncovered_slots_stay_so_when_not_accepted() -> None:
    cluster = three_masters()
    for node in cluster.nodes:
        del node.owners[SLOT]
    fixed, person = fix(cluster, "no")

    assert not fixed
    assert f"[ERR] Still not covered: [{SLOT}]\n" in person.complaints


def test_uncovered_slots_with_keys_go_where_the_keys_are() -> None:
    cluster = three_masters()
    for node in cluster.nodes:
        del node.owners[SLOT]
    cluster.nodes[2].data = keys(*range(12))
    fixed, person = fix(cluster, "yes")

    assert fixed, person.seen
    assert_whole(cluster, C)


def test_uncovered_slots_with_keys_in_several_nodes_are_gathered_where_most_are() -> None:
    cluster = three_masters()
    for node in cluster.nodes:
        del node.owners[SLOT]
    cluster.nodes[1].data, cluster.nodes[2].data = keys(*range(4)), keys(*range(4, 12))
    fixed, person = fix(cluster, "yes")

    assert fixed, person.seen
    assert_whole(cluster, C)


@pytest.mark.ci
def test_stray_keys_are_brought_home_when_looked_for() -> None:
    cluster = three_masters()
    cluster.nodes[0].data, cluster.nodes[1].data = keys(*range(8)), keys(*range(8, 12))
    fixed, person = fix(cluster, search_multiple_owners=True)

    assert fixed, person.seen
    assert_whole(cluster, A)


def test_with_a_master_out_of_reach_nothing_is_touched() -> None:
    """Its slots would look uncovered, and get another owner."""
    cluster = three_masters()
    half_migrated(cluster)
    cluster.nodes[2].is_down = True

    with pytest.raises(Refused, match="with 1 unreachable masters is dangerous"):
        fix(cluster)
    assert SLOT in cluster.nodes[0].migrating


def test_a_failed_master_that_was_replaced_is_not_needed() -> None:
    """It failed while a slot moved to node B, which did not accept the successor's claim, as in Redis."""
    cluster = three_masters()
    one, two, _ = cluster.nodes
    successor = cluster.add("10.0.0.4", 7000)
    successor.epoch = 4
    for node in cluster.nodes:
        node.known[successor.node_id] = successor
        successor.known[node.node_id] = node
        node.owners = {slot: successor.node_id if owner == one.node_id else owner for slot, owner in two.owners.items()}
    two.importing, two.owners[SLOT] = {SLOT: one.node_id}, one.node_id
    two.data, successor.data = keys(*range(4)), keys(*range(4, 12))
    one.is_down = True
    person = person_at(cluster)

    fixed = fix_cluster(person.context, load_view(person.context, two.address), FixOptions())

    assert fixed, person.seen
    cluster.nodes.remove(one)
    assert_whole(cluster, str(successor.address))


def test_a_healthy_cluster_is_only_looked_at() -> None:
    cluster = three_masters()
    fixed, _ = fix(cluster)

    assert fixed
    asked = {words[0] + b" " + words[1] if words[0] == b"CLUSTER" else words[0] for _, words in cluster.trace}
    assert asked == {b"INFO", b"CONFIG", b"DBSIZE", b"CLUSTER NODES", b"CLUSTER GETSLOTMIGRATIONS"}


# Two copies of a key


def test_a_migration_is_finished_with_the_copies_of_the_source() -> None:
    cluster = three_masters()
    half_migrated(cluster)
    cluster.nodes[1].data[KEYS[0]] = b"unfinished"
    looks: list[bytes | None] = []
    cluster.after = lambda node, command: looks.append(cluster.read(KEYS[0], cluster.nodes[2]))
    fixed, person = fix(cluster)

    assert fixed, person.seen
    assert set(looks) == {KEYS[0]}
    assert_whole(cluster, B)


@pytest.mark.ci
@pytest.mark.parametrize(("replace", "search"), [(False, False), (True, False), (False, True)])
def test_stale_copies_get_neither_the_slot_nor_the_keys_and_are_named(replace: bool, search: bool) -> None:
    cluster = three_masters()
    one, two, _ = cluster.nodes
    two.importing = {} if search else {SLOT: one.node_id}
    one.data, two.data = keys(0, 1, 11), {**keys(*range(12)), KEYS[0]: b"old", KEYS[11]: b"old"}
    fixed, person = fix(cluster, move=MigrationOptions(replace=replace), search_multiple_owners=search)

    assert fixed and person.context.console.has_left_out
    assert_whole(cluster, A)
    assert two.data == {KEYS[0]: b"old", KEYS[11]: b"old"}
    assert [line.split()[4] for line in person.complaints.splitlines()] == ["{open}:0:", "{open}:11:"]
    assert "--replace" not in person.seen + person.complaints


# Refusals


def changes(cluster: ModelCluster) -> list[list[bytes]]:
    changing = {b"MIGRATE", b"UNLINK", b"SETSLOT", b"ADDSLOTS", b"DELSLOTS", b"BUMPEPOCH"}
    return [words for _, words in cluster.trace if changing & set(words[:2])]


def test_a_listed_node_that_looks_for_its_place_gets_no_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = ModelCluster()
    cluster.add("10.0.0.1", 7000)
    monkeypatch.setattr(ModelNode, "do_cluster_info", lambda _node, _command: b"cluster_members_state:empty\r\n")

    with pytest.raises(Refused, match="is waiting to join"):
        fix(cluster, "yes")
    assert not changes(cluster)


def test_an_unresponsive_target_without_slots_prevents_the_repair_of_all_slots() -> None:
    cluster = three_masters()
    one, two, _ = cluster.nodes
    new = cluster.add("10.0.0.4", 7000)
    for node in cluster.nodes:
        node.known[new.node_id] = new
    two.importing, one.migrating, new.is_down = {0: one.node_id}, {SLOT: new.node_id}, True

    with pytest.raises(Refused, match=r"10\.0\.0\.4:7000, the target of the migration, does not answer") as refusal:
        fix(cluster)
    assert refusal.value.hint == "Start 10.0.0.4:7000 again. Then run fix."
    assert not changes(cluster)

    fixed, person = fix(cluster, with_unreachable_masters=True)
    assert fixed
    assert f"*** Abandoning the keys of slot {SLOT} that have moved to 10.0.0.4:7000.\n" in person.complaints


def test_a_source_that_has_not_heard_of_its_targets_successor_stays_open_until_it_has() -> None:
    """A closed source would answer for the keys that have left."""
    cluster = three_masters()
    half_migrated(cluster)
    one, two, _ = cluster.nodes
    successor = cluster.add("10.0.0.4", 7000)
    for node in cluster.nodes:
        node.known[successor.node_id], successor.known[node.node_id] = successor, node
    successor.master_id, successor.owners, successor.data, two.importing = (
        two.node_id,
        two.owners.copy(),
        dict(two.data),
        {},
    )
    before = one.owners.copy()
    successor.execute([b"CLUSTER", b"FAILOVER"])
    one.owners, one.outdated_roles = before, {two.node_id: None, successor.node_id: two.node_id}

    with pytest.raises(Refused, match=f"{A} does not know {successor.address} as a master"):
        fix(cluster)
    assert not changes(cluster)

    one.outdated_roles = {}
    cluster.gossip()
    fixed, person = fix(cluster)
    assert fixed, person.seen
    assert_whole(cluster, str(successor.address))


def test_a_plan_that_the_cluster_has_outdated_does_not_run() -> None:
    cluster = three_masters()
    for node in cluster.nodes:
        del node.owners[SLOT]
    three, asked = cluster.nodes[2], []

    def claims(node: object, command: object) -> None:
        if node is three:
            asked.append(command)
            if command == [b"CLUSTER", b"INFO"] and [b"CLUSTER", b"COUNTKEYSINSLOT", b"%d" % SLOT] in asked:
                three.owners[SLOT] = three.node_id  # That was the last question for the evidence.

    cluster.after = claims
    with pytest.raises(Refused, match="Slots or roles changed"):
        fix(cluster, "yes")
    assert not changes(cluster)


# Atomic slot migrations


def granted(cluster: ModelCluster, state: str = "failover-granted") -> None:
    """Let the source give the slot away, which the target has not claimed yet."""
    one, two, _ = cluster.nodes
    move = {"slot_ranges": f"{SLOT}-{SLOT}", "source_node": one.node_id, "target_node": two.node_id, "state": state}
    one.atomic_migrations, two.atomic_migrations = [{**move, "operation": "EXPORT"}], [{**move, "operation": "IMPORT"}]
    one.owners[SLOT], one.data, two.data = two.node_id, keys(*range(12)), keys(*range(12))


@pytest.mark.parametrize(("state", "is_open"), [("failover-granted", True), ("failed", False)])
def test_check_names_an_open_atomic_migration_and_finds_no_fault_in_its_slots(state: str, is_open: bool) -> None:
    cluster = three_masters()
    granted(cluster, state)
    person = person_at(cluster)
    findings = run_check(person.context, load_view(person.context, cluster.nodes[0].address))

    assert findings.is_healthy is is_open
    assert (
        person.seen.count(f"*** Slots [{SLOT}] are being migrated atomically from {A} to {B} ({state}).\n") == is_open
    )


@pytest.mark.ci
def test_fix_repairs_other_slots_and_leaves_those_of_an_atomic_migration_alone() -> None:
    cluster = three_masters()
    granted(cluster)
    cluster.nodes[2].importing = {0: cluster.nodes[0].node_id}
    fixed, person = fix(cluster, "yes", search_multiple_owners=True)

    assert fixed, person.seen
    assert f">>> Leaving [{SLOT}] alone" in person.seen
    assert {words[2] for words in changes(cluster)} == {b"0"}


def test_uncovered_slots_are_assigned_and_printed_as_ranges() -> None:
    cluster = ModelCluster()
    nodes = [cluster.add(f"10.0.0.{last}", 7000) for last in (1, 2, 3)]
    cluster.form({C: range(200, 16384)})

    fixed, person = fix(cluster, "yes")

    assert fixed and nodes[0].slots == set(range(100))
    assert person.seen.endswith(f">>> Covering slots 0-99 with {A}\n>>> Covering slots 100-199 with {B}\n")
