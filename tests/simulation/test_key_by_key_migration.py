"""What the source of a key-by-key migration does to keep keys from being lost or revived."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.script import Script, perform, run, steps_in
from cluster.simulation.world import World

pytestmark = pytest.mark.ci

SLOT = 10
KEY = tag_of(SLOT) + b"key \xff\n"
FIRST_KEY = tag_of(SLOT) + b"first"
CHANGES = {
    "restart from a snapshot": ({"appendonly": False, "save": "3600 1"}, "stop node0; start node0"),
    "restart from the AOF": ({"appendonly": True}, "kill node0; start node0"),
    "restart from a rewritten AOF": (
        {"appendonly": True, "aof_use_rdb_preamble": False},
        "send node0 BGREWRITEAOF; wait 300; kill node0; start node0",
    ),
    "failover": ({"appendonly": False}, "kill node0; send node3 CLUSTER FAILOVER TAKEOVER"),
    "failover and restart": (
        {"appendonly": True},
        "kill node0; send node3 CLUSTER FAILOVER TAKEOVER; wait 50; kill node3; start node3",
    ),
}


def open_slot(shards: str = "1 1", **settings: int | bool | str) -> tuple[World, Node, Node]:
    """Begin a migration whose connection is open, because a new one carries no key until SELECT is answered."""
    world = World(1, cluster_databases=3, **settings)
    perform(world, f"cluster {shards}")
    source, target = world.nodes[:2]
    source.command("MSET", KEY, "old", FIRST_KEY, "")
    target.command("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id, wait_ms=100)
    source.command("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id, wait_ms=100)
    assert source.command("MIGRATE", target.ip, PORT, FIRST_KEY, 0, 100, wait_ms=500) == b"OK"
    target.command("ASKING")
    assert target.command("DEL", FIRST_KEY) == 1
    return world, source, target


def time_out(world: World, source: Node, target: Node, *script: bytes | str | int) -> None:
    """Let the target store the key after the source has given up."""
    target.stop()
    with pytest.raises(CommandError, match="IOERR"):
        source.command(*script, "MIGRATE", target.ip, PORT, KEY, 0, 100, wait_ms=500)
    target.resume()
    world.run_until(lambda: target.command("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 1)


def change_master(world: World, steps: str) -> Node:
    """Return the node that serves the slot after these steps."""
    perform(world, f"wait 50; {steps}; expect-service {SLOT} 8000")
    return next(node for node in world.nodes if node.serves(SLOT))


def value_after_fix(world: World, target: Node) -> bytes | None:
    world.cli.start("fix", contact(target), "--yes")
    assert world.cli.wait(20_000) == 0, world.cli.lines
    assert target.serves(SLOT)
    return target.command("GET", KEY)


@pytest.mark.parametrize("script", [(), ("EVAL", "return redis.call(unpack(ARGV))", 1, KEY)], ids=["plain", "script"])
def test_key_deleted_after_a_migrate_timeout_does_not_return_from_the_target(script: tuple[str, ...]) -> None:
    world, source, target = open_slot()
    time_out(world, source, target, *script)

    assert source.command("DEL", KEY) == 1

    assert source.command("GET", KEY) is None
    assert source.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10) == [KEY]
    assert value_after_fix(world, target) is None


def test_key_deleted_after_a_migrate_timeout_does_not_return_if_the_migration_is_abandoned() -> None:
    """These are the steps of redis-cli --cluster fix."""
    world, source, target = open_slot()
    time_out(world, source, target)
    payload = source.command("DUMP", KEY)
    source.command("DEL", KEY)
    source.command("CLUSTER", "SETSLOT", SLOT, "STABLE", wait_ms=100)

    for options in ((), ("REPLACE",)):
        with pytest.raises(CommandError, match="BUSYKEY"):
            target.command("MIGRATE", source.ip, PORT, KEY, 0, 100, *options, wait_ms=500)

    world.cli.start("fix", contact(source), "--yes")
    assert world.cli.wait(20_000) == 1, world.cli.lines
    assert source.command("GET", KEY) is None
    assert source.command("RESTORE", KEY, 0, payload) == b"OK"


def test_key_that_gets_an_expiry_after_a_migrate_timeout_does_not_return_from_the_target() -> None:
    world, source, target = open_slot()
    time_out(world, source, target)

    source.command("PEXPIRE", KEY, 10)
    world.run(300)

    assert value_after_fix(world, target) is None


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("is_deleted_first", [True, False])
@pytest.mark.release(
    except_for=[
        "True-restart from a snapshot",
        "False-restart from the AOF",
        "True-restart from a rewritten AOF",
        "False-failover",
        "True-failover and restart",
    ]
)
def test_key_deleted_after_a_migrate_timeout_stays_deleted_if_the_source_changes(
    change: str, is_deleted_first: bool
) -> None:
    settings, steps = CHANGES[change]
    world, source, target = open_slot("2 1 1" if "failover" in change else "1 1 1", **settings)
    time_out(world, source, target)
    if is_deleted_first:
        source.command("DEL", KEY)

    source = change_master(world, steps)

    assert source.command("DEL", KEY) == (0 if is_deleted_first else 1)
    assert source.command("GET", KEY) is None
    assert value_after_fix(world, target) is None


@pytest.mark.parametrize("change", CHANGES)
def test_key_in_doubt_that_a_later_migrate_has_moved_survives_a_change_of_the_source(change: str) -> None:
    settings, steps = CHANGES[change]
    world, source, target = open_slot("2 1 1" if "failover" in change else "1 1 1", **settings)
    time_out(world, source, target)
    source.command("SET", KEY, "new")
    assert source.command("MIGRATE", target.ip, PORT, KEY, 0, 100, "REPLACE", wait_ms=500) == b"OK"

    source = change_master(world, steps)

    with pytest.raises(CommandError, match="ASK"):
        source.command("GET", KEY)
    assert value_after_fix(world, target) == b"new"


def test_migrate_timeout_before_select_is_answered_leaves_the_key_only_on_the_source() -> None:
    world, source, target = open_slot()
    target.stop()

    with pytest.raises(CommandError, match="IOERR"):
        source.command("MIGRATE", target.ip, PORT, KEY, 1, 100, wait_ms=500)
    target.resume()
    world.run(300)

    assert b"keys=" not in target.command("INFO", "keyspace")
    assert value_after_fix(world, target) == b"old"


def test_key_deleted_in_a_migration_without_failures_gets_ask_as_in_redis() -> None:
    _, source, _ = open_slot()

    source.command("DEL", KEY)

    with pytest.raises(CommandError, match="ASK"):
        source.command("GET", KEY)
    assert source.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10) == []


def with_keys_in_two_databases() -> tuple[World, Node, Node]:
    world = World(1, cluster_databases=3)
    perform(world, "cluster 1 1")
    source, target = world.nodes
    source.command("SET", KEY, "in 2")
    source.command("MOVE", KEY, 2)
    source.command("SET", KEY, "in 0")
    target.command("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id, wait_ms=100)
    source.command("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id, wait_ms=100)
    return world, source, target


def test_getkeysinslot_and_migrate_move_all_databases_for_a_tool_that_selects_none() -> None:
    _, source, target = with_keys_in_two_databases()

    while keys := source.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10):
        assert source.command("MIGRATE", target.ip, PORT, "", 0, 1000, "KEYS", *keys, wait_ms=500) == b"OK"
    for node in (target, source):
        node.command("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id, wait_ms=100)

    assert target.command("GET", KEY) == b"in 0"
    target.command("SELECT", 2)
    assert target.command("GET", KEY) == b"in 2"


def test_getkeysinslot_lists_only_the_selected_database_after_select() -> None:
    _, source, _ = with_keys_in_two_databases()

    source.command("SELECT", 1)

    assert source.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10) == []


def test_getkeysinslot_refuses_a_user_who_may_not_select_the_database_with_the_remaining_keys() -> None:
    _, source, _ = with_keys_in_two_databases()
    source.command("DEL", KEY)

    source.command("ACL", "SETUSER", "default", "-select", wait_ms=500)

    with pytest.raises(CommandError, match="NOPERM"):
        source.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10)


def test_restart_of_the_target_does_not_make_the_checker_forget_what_the_source_has_lost_in_a_power_cut() -> None:
    steps = """
        cluster 2 2 1; clients log two-writers; call-operator; burst 60 20; wait 16; slow-down 30; burst 300 40
        meanwhile move-keys; wait 5; name source =m; cut-power m; start m; until m ready; cut-power target; wait 167
        start nodes
    """

    run(Script(600079, steps_in(steps), {"compatible_with": "redis-7.0"}))


def test_simulator_starts_a_node_that_crashes_while_it_waits_for_a_migration_in_the_background() -> None:
    steps = """
        cluster 2 2; clients log; call-operator; slow-down 30; meanwhile move-keys; name source =m
        crash-later m 10 power
    """

    run(Script(1000176, steps_in(steps), {"compatible_with": "valkey-9.1"}))


def test_checker_does_not_take_the_replica_of_a_target_for_the_importing_master() -> None:
    """It would then not allow the target to lose the writes that have reached neither its disk nor its replica."""
    steps = """
        set appendonly no; set save ''; cluster 2 2; clients log queue; call-operator; burst 60 20; wait 40
        slow-down 30; burst 300 40; meanwhile move-keys; wait 43; name target =m; crash-later m 3 power; wait 105
        start nodes
    """

    run(Script(1000165, steps_in(steps), {"compatible_with": "redis-7.0"}))


def test_replaced_target_that_restarts_does_not_complete_its_import_and_win_back_its_shard() -> None:
    steps = """
        set failover-behavior default; set appendonly no; cluster 2 2 1; clients log strings; call-operator
        burst 60 20; wait 21; burst 300 40; meanwhile move-keys; wait 5; name target =m; hold-back m stream 900
        wait 8; kill m; await-recovery; wait 17
    """

    run(Script(1000140, steps_in(steps), {"compatible_with": "valkey-9.1"}))
