"""The checker finds a breach of each of the four promises, and waives only what the manual says."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from cluster.extensions.durability.takeover_cases import Resolution, Verdict
from cluster.simulation import checkers
from cluster.simulation.checkers.kept_files import has_in_file
from cluster.simulation.checkers.promises import WAIVERS, Promise
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR
from cluster.simulation.script import Script, perform, run, steps_in
from cluster.simulation.world import World

pytestmark = pytest.mark.ci

MONITORED = "servers 2; watch 1; wait 1100"
"""A Sentinel connects to a server only once a second."""
GUARD = "cluster.node.data_set.safety.guard.EraseGuard"
OLD_SNAPSHOT = "clients log; wait 100; send node0 SAVE; burst 300 20; wait 300; writes off; wait 20"


def lost(steps: str) -> set[str]:
    """Run a script without append-only files, and return the windows in which it has lost writes."""
    return set(run(Script(1, steps_in(f"set appendonly no; {steps}"))).lost)


def waived(steps: str) -> set[str]:
    """Run a script without append-only files, and return the waivers that it has needed."""
    worlds = []
    run(Script(1, steps_in(f"set appendonly no; {steps}")), on_world=worlds.append)
    return set(worlds[0].checker.promises.waived)


def test_the_manual_has_the_sentence_of_each_waiver_and_no_other_exception() -> None:
    page = (Path(__file__).parents[2] / "docs/how-it-works/consistency.md").read_text()
    rows = re.findall(r"^\| (.*) \| (.*) \|$", page.split("| promise | exception |")[1].split("\n\n")[0], re.MULTILINE)

    assert len(WAIVERS) <= 12
    assert rows == [
        (", ".join(promise.name.lower().replace("_", " ") for promise in row.promises), row.quote)
        for row in WAIVERS.values()
    ]


@pytest.mark.parametrize(
    "name",
    [
        "promises",
        "operator_acts",
        "health",
        "kept_files",
        "owners",
        "replies",
        "roles",
        "files",
        "state_history",
        "migrations",
    ],
)
def test_the_judges_of_losses_read_no_log(name: str) -> None:
    assert not re.findall(r"on_log|\.log\b|has_logged", (Path(checkers.__file__).parent / f"{name}.py").read_text())


def test_no_rule_reaches_the_servers_comparison_through_an_attribute() -> None:
    """The contract in .importlinter covers only imports."""
    for path in Path(checkers.__file__).parent.glob("*.py"):
        assert not re.findall(r"\.(?:history_tracker|guard|own_files|refill)\b", path.read_text()), path.name


@pytest.mark.parametrize("topology", ["cluster 2", MONITORED, "servers 2"])
def test_a_master_with_older_keys_must_refill(topology: str, monkeypatch: pytest.MonkeyPatch) -> None:
    steps = f"{topology}; {OLD_SNAPSHOT}; kill node0; start node0; wait 1500"
    assert lost(steps) == set()
    monkeypatch.setattr("cluster.store.replication.refill._is_ahead", lambda *_: False)

    with pytest.raises(AssertionError, match=r"Best copy: node0 serves without the write .* which node1 holds"):
        lost(steps)


@pytest.mark.parametrize(
    ("topology", "restart", "waivers"),
    [
        ("set failover-behavior redis; cluster 2", "kill node0; start node0", {"like Redis"}),
        ("cluster 2", "stop node0 NOSAVE; start node0", {"restore"}),
        ("cluster 2", "kill node0; partition node1; start node0; wait 5200; writes on; burst 200; wait 200", set()),
    ],
    ids=["like-redis", "nosave", "partitioned-replica"],
)
def test_a_master_may_keep_its_older_keys_where_the_manual_says(topology: str, restart: str, waivers: set[str]) -> None:
    assert waived(f"{topology}; {OLD_SNAPSHOT}; {restart}; wait 100") == waivers


def test_a_replica_that_drops_the_last_copy_without_a_file_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = f"servers 2; {OLD_SNAPSHOT}; stop node0 NOSAVE; start node0; wait 1500"
    assert waived(steps) == {"restore"}
    assert waived(f"set save-lost-writes no; {steps}") == {"restore", "no files"}
    monkeypatch.setattr(f"{GUARD}.begin_safety_snapshot", lambda *_: None)

    with pytest.raises(AssertionError, match="No silent loss: node1 has dropped the write"):
        waived(steps)


def test_a_safety_snapshot_without_the_dropped_write_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.node.data_set.safety.writing.write_snapshot", lambda *_: None)

    with pytest.raises(AssertionError, match="No silent loss: node1 has dropped the write"):
        waived(f"servers 2; {OLD_SNAPSHOT}; stop node0 NOSAVE; start node0; wait 1500")


@pytest.mark.parametrize(("workload", "text"), [("log", "Best copy: node3 serves"), ("queue", "but it must be in")])
def test_a_failover_from_a_healthy_master_may_lose_writes_only_if_it_is_forced(
    workload: str, text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps = f"cluster 2 1 1; clients {workload}; wait 1100; slow-down 60; burst 500 3; wait 200; {READ_AFTER_TAKEOVER}"
    assert "failover" in lost(steps)
    monkeypatch.delitem(WAIVERS, "forced promotion")

    with pytest.raises(AssertionError, match=text):
        lost(steps)


def test_a_durable_shard_may_lose_committed_writes_only_by_its_waivers(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = """
        set appendonly yes; cluster 3:yes; clients log; wait 100; partition node1; burst 200 20; wait 200
        cut-power node0 node2; erase node0 node2 data; take-advice
    """
    perform(World(1), steps)
    monkeypatch.delitem(WAIVERS, "guarantee given up")
    monkeypatch.delitem(WAIVERS, "lost majority")

    with pytest.raises(AssertionError, match="Durable: node1 serves without a committed write"):
        perform(World(1), steps)


@pytest.mark.parametrize("topology", ["cluster 2 1 1", "cluster 3:yes", MONITORED])
@pytest.mark.parametrize("fault", ["kill", "partition"])
def test_await_recovery_ends_when_another_node_serves(topology: str, fault: str) -> None:
    world = World(1)

    perform(world, f"{topology}; wait 100; {fault} node0; await-recovery")

    assert any(node.accepts(0) for node in world.nodes[1:])


@pytest.mark.parametrize(
    "steps", ["cluster 2 1 1; kill node0 node1", "cluster 2 1 1; kill shard0", "servers 2; kill node0"]
)
def test_await_recovery_does_not_wait_without_a_majority_or_a_copy(steps: str) -> None:
    world = World(1)
    perform(world, steps)
    begin_ms = world.now_ms

    perform(world, "await-recovery")

    assert world.now_ms == begin_ms


def test_recovery_is_not_promised_for_a_slot_that_an_operator_has_unassigned() -> None:
    world = World(1)
    perform(world, "cluster 1 1; wait 100; send node0 CLUSTER DELSLOTS slot0; wait 100")

    assert world.owner_of(0) is None
    assert not world.checker.promises.outages


def test_a_replica_that_never_stands_for_election_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.failover.election._has_reason", lambda *_: False)

    with pytest.raises(AssertionError, match="Recovery: node3 and a majority are healthy, but nobody has served"):
        perform(World(1), "cluster 2 1 1; wait 100; kill node0; await-recovery")


def test_a_master_refills_after_a_power_cut_that_follows_its_first_snapshot() -> None:
    assert lost(f"{MONITORED}; {OLD_SNAPSHOT}; lose-unsynced node0; start node0; wait 1500") == set()


def test_a_master_refills_after_a_failed_write_of_its_file_record() -> None:
    failure = "fail-call node0 write error 1; send node0 SAVE; burst 300 20; wait 300; writes off; wait 20"
    assert lost(f"cluster 2; clients log; wait 100; {failure}; kill node0; start node0; wait 1500") == set()


def test_a_shutdown_that_does_not_wait_for_a_healthy_replica_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = "servers 2; clients log; wait 1100; slow-down 60; burst 600 3; wait 100; stop node0 SAVE"
    lost(steps)
    monkeypatch.setattr("cluster.node.process.shutdown.Stopping._replicas_are_in_sync", lambda _self: True)

    with pytest.raises(AssertionError, match="node0 has shut down before node1 had its last write"):
        lost(steps)


def test_a_write_may_wait_only_for_the_periodic_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = "set appendonly yes; servers 1; clients waitaof log; slow-disk node0 30; burst 1200 20; wait 1200"
    assert lost(steps) == set()
    any_fsync = property(lambda aof: aof.sync_in_progress, lambda *_: None)
    monkeypatch.setattr("cluster.store.persistence.aof.AppendOnlyFile._is_sync_periodic", any_fsync, raising=False)

    with pytest.raises(AssertionError, match="before it has written its append-only file"):
        lost(steps)


READ_AFTER_TAKEOVER = "send node3 CLUSTER FAILOVER TAKEOVER; wait 20; heal"


def test_a_replica_need_not_have_the_keys_that_its_former_shard_has_migrated() -> None:
    world = World(1)
    perform(world, "cluster 2 2; clients log; burst 100; wait 100; migrate node0; expect-moved; child-time 200")
    world.nodes[3].command("CLUSTER", "REPLICATE", world.nodes[0].node_id)
    perform(world, f"wait 50; {READ_AFTER_TAKEOVER}")

    assert world.checker.replies.lost["failover"]


def waiver_after(steps: str, promise: Promise, node: int = 0) -> str | None:
    """Return the waiver that would cover a breach by a node after these steps."""
    world = World(1)
    perform(world, steps)
    return world.checker.promises.case(promise, 0, world.nodes[node], world.nodes[-1]).waiver


@pytest.mark.parametrize(
    ("steps", "waiver"),
    [
        ("kill node0; start node0", None),
        ("stop node0 NOSAVE; start node0", "restore"),
        ("send node0 SHUTDOWN NOSAVE SAVE", None),
        ("copy-folder node0; send node0 SET a b; kill node0; put-back node0 data; start node0", "restore"),
        ("kill node0; copy-folder node0; put-back node0 data; start node0", None),
        ("kill node0; erase node0 data; start node0", None),
    ],
    ids=["crash", "nosave", "refused-nosave", "older-files", "same-files", "no-files"],
)
def test_restore_waiver_needs_changed_data_files_or_an_obeyed_nosave(steps: str, waiver: str | None) -> None:
    assert waiver_after(f"servers 2; wait 100; {steps}; until node0 ready", Promise.BEST_COPY) == waiver


def test_a_refill_after_shutdown_nosave_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.node.process.shutdown.Stopping.rolls_back", False)

    with pytest.raises(AssertionError, match="not with the restored snapshot"):
        lost(f"servers 2; {OLD_SNAPSHOT}; stop node0 NOSAVE; start node0; wait 1500")


def test_json_documents_are_compared_with_those_of_the_restored_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    writes = "burst 300 20; wait 300"
    steps = f"servers 2; clients json; {writes}; send node0 SAVE; {writes}; writes off; wait 20"
    steps += "; stop node0 NOSAVE; start node0; wait 1500"
    assert lost(steps)

    monkeypatch.setattr("cluster.node.process.shutdown.Stopping.rolls_back", False)
    with pytest.raises(AssertionError, match="not with the restored snapshot"):
        lost(steps)


@pytest.mark.parametrize(
    ("steps", "node", "waiver"),
    [
        ("send node1 CLUSTER FAILOVER TAKEOVER", 1, "forced promotion"),
        ("send node0 CLUSTER FAILOVER TAKEOVER", 0, None),
        ("send node1 CLUSTER FAILOVER TAKEOVER; until node1 serving; kill node1; start node1", 1, None),
    ],
    ids=["accepted", "refused", "restarted-afterwards"],
)
def test_forced_promotion_waiver_needs_an_accepted_request(steps: str, node: int, waiver: str | None) -> None:
    assert waiver_after(f"cluster 2; wait 100; {steps}", Promise.BEST_COPY, node) == waiver


def test_a_request_of_the_cli_that_a_node_refuses_waives_nothing() -> None:
    world = World(1)
    perform(world, "cluster 1; wait 100")

    world.cli.call("call", contact(world.nodes[0]), "CLUSTER", "FAILOVER", "FORCE")

    assert world.cli.has_printed("to a replica")
    assert not world.checker.operator_acts.forced_ms(world.nodes[0])


@pytest.mark.parametrize(
    ("steps", "waiver"),
    [
        ("switch node1 no; send node0 CLUSTER FAILOVER TAKEOVER now", None),
        ("switch node0 no", "guarantee given up"),
        ("kill node1 node2; copy-folder node1 node2; put-back node1 node2; start node1 node2", None),
        ("kill node1 node2; erase node1 node2 data; start node1 node2", "lost majority"),
    ],
    ids=["refused", "accepted", "same-files", "lost-files"],
)
def test_durable_waivers_need_an_accepted_request_or_lost_files(steps: str, waiver: str | None) -> None:
    assert waiver_after(f"cluster 3:yes; wait 100; {steps}", Promise.DURABLE) == waiver


def test_a_restart_before_the_drop_does_not_excuse_a_missing_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{GUARD}.begin_safety_snapshot", lambda *_: None)
    steps = f"servers 2; {OLD_SNAPSHOT}; stop node1; stop node0 NOSAVE; start node0 node1; wait 1500"

    with pytest.raises(AssertionError, match="No silent loss: node1 has dropped the write"):
        waived(steps)
    assert "unfinished file" in waived(f"{steps}; kill node1; erase node1; wait 100")


@pytest.mark.parametrize(
    ("steps", "waiver"),
    [
        ("kill node0; wait 100", "interrupted migration"),
        ("kill node2; wait 100", None),
        ("send node1 CLUSTER SETSLOT slot0 STABLE; wait 1100; partition node0; wait 100", None),
    ],
    ids=["source", "other-shard", "after-the-end"],
)
def test_interrupted_migration_waiver_needs_a_fault_of_its_shards_at_its_time(steps: str, waiver: str | None) -> None:
    beginning = "cluster 1 1 1; wait 1100; send node1 CLUSTER SETSLOT slot0 IMPORTING id:node0"

    assert waiver_after(f"{beginning}; {steps}", Promise.NO_SILENT_LOSS, 1) == waiver


@pytest.mark.parametrize(
    ("command", "waiver"),
    [
        ("node1 CLUSTER FORGET id:node2", "reconfiguration"),
        ("node0 CLUSTER FORGET id:node3", None),
        ("node3 CLUSTER RESET", None),
        ("node0 CLUSTER FORGET id:node1", "reconfiguration"),
        ("node0 CLUSTER FORGET id:node0", None),
    ],
    ids=["own-replica", "other-replica", "reset-of-other-replica", "other-master", "refused"],
)
def test_reconfiguration_waives_recovery_only_for_the_shards_concerned(command: str, waiver: str | None) -> None:
    assert waiver_after(f"cluster 2 2; wait 100; send {command}", Promise.RECOVERY) == waiver


LOST_IMPORT = """
    cluster 1 1 1; clients log; burst 100; wait 100; child-time node1 500; migrate node1 slot0
    until-move import:confirming; wait 2; kill node1
"""


def test_a_target_that_has_lost_an_import_does_not_serve_its_closed_slot() -> None:
    assert waived(f"{LOST_IMPORT}; wait 1500; start node1; wait 2500") == set()


def test_a_closed_slot_that_its_healthy_source_does_not_take_back_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.simulation.checkers.promises.RESTART_MS", -8000)  # The test need not wait so long.
    world = World(1, appendonly=False, cluster_require_full_coverage=False)
    perform(world, f"{LOST_IMPORT}; freeze node0; start node1; wait 1000")
    assert 0 not in world.checker.promises.outages  # The only copy is not healthy.
    monkeypatch.setattr("cluster.slots.exports.Export.advance", lambda _self: None)

    with pytest.raises(AssertionError, match=r"Recovery: node1 .* nobody has served slot 0"):
        perform(world, "thaw node0; wait 300; await-recovery")


def test_a_snapshot_in_a_shared_directory_must_be_as_new_as_the_last_save() -> None:
    world = World(1, appendonly=False)
    perform(world, "servers 2 one-directory; clients log; wait 100; send node1 SAVE")
    disk = world.nodes[0].disk
    older = disk.read(f"{DIR}/dump.rdb")
    perform(world, "burst 100 20; wait 100; send node0 SAVE; kill node0 node1")
    disk.write(f"{DIR}/dump.rdb", older)
    disk.edited.clear()  # No operator has done it.

    with pytest.raises(AssertionError, match=r"node0 starts with .* older than its files have promised"):
        world.heal()


def test_the_later_save_in_a_shared_directory_may_be_that_of_a_lagging_replica() -> None:
    steps = """
        servers 2 one-directory; clients log; wait 100; partition node1; burst 100 20; wait 100
        send node0 SAVE; send node1 SAVE; kill node0 node1
    """

    assert lost(steps) == {"restart"}


def test_a_shared_snapshot_keeps_no_write_while_a_running_server_can_replace_it() -> None:
    world = World(1, appendonly=False)
    perform(world, f"servers 2 one-directory; {OLD_SNAPSHOT}; send node0 SAVE; kill node0")
    item = world.clients.items[0]
    value = item.value_on(world.nodes[0])
    assert not has_in_file(world.nodes, item, value)

    world.nodes[1].kill()

    assert has_in_file(world.nodes, item, value)


LAGGING_MEMBER = """
    set compatible-with valkey-9.1; set cluster-manual-failover-timeout 600; cluster 3:{}; clients log client-durable
    wait 100; cut node0 node1; burst 200 20; wait 200
"""
TAKEOVER = "send node1 CLUSTER FAILOVER TAKEOVER; wait 700"
DURABILITY = "cluster.extensions.durability"


@pytest.mark.parametrize("mode", ["yes", "on-request"])
def test_a_takeover_that_passes_over_a_member_with_more_is_found(mode: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{DURABILITY}.takeover.verdict_of", lambda _inquiry: Verdict.ALONE)

    with pytest.raises(AssertionError, match="Durable: node1 takes over beside node2, but lacks a committed write"):
        perform(World(1), f"{LAGGING_MEMBER.format(mode)}; {TAKEOVER}")


def test_a_takeover_beside_a_master_and_a_majority_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{DURABILITY}.takeover.verdict_of", lambda _inquiry: Verdict.ALONE)

    with pytest.raises(AssertionError, match="node1 takes over alone, although it reaches a master and a majority"):
        perform(World(1), f"cluster 3:yes; wait 100; {TAKEOVER}")


def test_a_member_with_more_that_joins_a_takeover_by_itself_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{DURABILITY}.lineage.resolution_in_parent", lambda *_, **__: Resolution.JOIN)
    steps = f"{LAGGING_MEMBER.format('yes')}; kill node0 node2; repair-network; {TAKEOVER}; start node2; wait 2000"

    with pytest.raises(AssertionError, match="Durable: node1 replaces the data of node2, but lacks a committed"):
        perform(World(1), steps)


def test_a_member_that_trusts_a_truncated_file_is_found_at_its_start(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = "cluster 3:yes; clients log; burst 200 20; wait 200; kill node1; tear-file node1 600; start node1; wait 50"
    perform(World(1), steps)
    monkeypatch.setattr(f"{DURABILITY}.storage.Storage.file_truncated", lambda _self: None)

    with pytest.raises(AssertionError, match="Durable: node1 trusts its log, but lacks a committed write"):
        perform(World(1), steps)


SLOW_REWRITE = "cluster 3:yes; clients log; wait 100; kill node1; erase node1 data; child-time node1 {}; heal"


def test_heal_does_not_hide_a_recovery_that_waits_for_a_rewrite(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.simulation.checkers.promises.RECOVERY_TIMEOUTS", -2)  # The limit is three seconds.

    with pytest.raises(AssertionError, match="Recovery: node"):
        perform(World(1), f"{SLOW_REWRITE.format(8000)}; kill node2; wait 1500; await-recovery")


def test_lost_files_count_until_the_rewrite_has_replaced_them() -> None:
    world = World(1)
    perform(world, SLOW_REWRITE.format(2000))
    assert world.checker.operator_acts.changed_files == {world.nodes[1]}

    perform(world, "until node1 no-child 2100; wait 100")

    assert not world.checker.operator_acts.changed_files
