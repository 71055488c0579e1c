"""A node misses the move of a slot. It keeps the keys of the other slots, and brings no moved key back."""

from __future__ import annotations

import pytest

from cluster.simulation.checkers.operator_acts import RESTORE
from cluster.simulation.machines.node import DIR, PORT, Configuration, Node
from cluster.simulation.script import perform
from cluster.simulation.world import World
from cluster.store.recovery.safety_snapshots import State
from tests.node.data_set.safety.harness import kept_by, keys_in

pytestmark = pytest.mark.slow

MOVED_KEY, MOVED_SLOT = "{b}deleted", 3300
KEPT_KEY, KEPT_SLOT = "{f}kept", 3168
GONE_MS = 2000
"""After this time, a master does not wait for a replica that is away."""
FILES: dict[str, Configuration] = {"snapshot": {"appendonly": False, "save": "3600 1"}, "aof": {"appendonly": True}}

both_moves = pytest.mark.parametrize("how", ["key-by-key", "whole"])
both_files = pytest.mark.parametrize("files", FILES)


class Story:
    """Three shards. The first has a key in a slot that moves to the second shard, and a key in a slot that stays."""

    def __init__(self, files: str, how: str, shards: str = "2 1 1", behavior: str = "default") -> None:
        self.how = how
        self.world = world = World(1, failover_behavior=behavior, **FILES[files])
        perform(world, f"cluster {shards}")
        self.master, self.target, _, self.replica = world.nodes[:4]
        self.master.command("SET", MOVED_KEY, "old")
        self.master.command("SET", KEPT_KEY, "old")
        world.run(600)  # The nodes tell each other their offsets.
        self.master.command("SAVE")
        self.replica.command("SAVE")

    def move_to(self, target: Node) -> None:
        order = "migrate" if self.how == "whole" else "move-keys"
        perform(self.world, f"{order} {target} {MOVED_SLOT}; expect-moved; wait 20")

    def move_away_and_delete(self) -> None:
        self.move_to(self.target)
        assert self.target.command("DEL", MOVED_KEY) == 1

    def stop(self, node: Node) -> None:
        perform(self.world, f"stop {node}")

    def start(self, node: Node, *, hears_first: Node | None = None) -> None:
        others = [each for each in self.world.nodes if hears_first and each not in (node, hears_first)]
        cuts = {pair for other in others for pair in ((node.ip, other.ip), (other.ip, node.ip))}
        self.world.network.cut |= cuts
        node.start()
        self.world.run(300)
        self.world.network.cut -= cuts

    def promote_replica(self) -> None:
        self.world.run_until(lambda: self.replica.state.owners[MOVED_SLOT].node_id == self.target.node_id)
        self.replica.command("CLUSTER", "FAILOVER", "TAKEOVER")
        self.world.run_until(lambda: self.replica.serves(KEPT_SLOT))

    def check_fix_gives_key_to_owner(self) -> None:
        assert MOVED_SLOT in self.master.state.importing, "check must fail"
        perform(self.world, "tool fix at:node0")
        assert self.target.command("GET", MOVED_KEY) == b"old"

    def check_return_of_slot(self, master: Node) -> None:
        self.world.run(500)
        self.world.run_until(lambda: master.serves(KEPT_SLOT) and self.target.serves(MOVED_SLOT))
        assert not master.state.importing, "fix would move the old keys to the owner"
        self.move_to(master)
        assert master.command("GET", KEPT_KEY) == b"old"
        assert master.command("GET", MOVED_KEY) is None


@pytest.mark.ci
@both_moves
@both_files
@pytest.mark.parametrize("first", ["replica", "target"])
@pytest.mark.release(
    except_for=["replica-snapshot-key-by-key", "replica-aof-whole", "target-snapshot-whole", "target-aof-key-by-key"]
)
def test_a_master_with_a_directory_from_before_the_move_keeps_its_other_keys(files: str, how: str, first: str) -> None:
    check_start_from_old_directory(Story(files, how), first)


@pytest.mark.ci
def test_a_master_with_a_directory_from_before_the_move_keeps_the_keys_that_its_successor_serves() -> None:
    check_start_from_old_directory(Story("snapshot", "whole", behavior="hashslot"), "replica")


def check_start_from_old_directory(story: Story, first: str) -> None:
    master, replica = story.master, story.replica
    # With their own nodes.conf.files, the old files would not count as restored, and newer data would win.
    backup = {path: content for path, content in master.disk.files(DIR).items() if not path.endswith(".files")}
    story.move_away_and_delete()
    master.command("SET", KEPT_KEY, "newer than the backup")
    story.stop(master)
    records = {path: content for path, content in master.disk.files(DIR).items() if path.endswith(".files")}
    master.disk.replace_files(DIR, backup | records)
    if replica.is_master:  # After a handover, only a declared restore wins.
        master.disk.write(master.record_path, RESTORE)

    story.start(master, hears_first=getattr(story, first))

    story.world.run_until(lambda: replica.state.myself.is_replica and replica.replication.state.link_up)
    assert replica.command("CLUSTER", "GETKEYSINSLOT", KEPT_SLOT, 10) == [KEPT_KEY.encode()]
    story.check_return_of_slot(master)


@both_moves
def test_a_master_that_crashes_after_a_migration_refills_and_the_moved_keys_stay_deleted(how: str) -> None:
    story = Story("snapshot", how)
    story.move_away_and_delete()
    story.master.kill()

    story.start(story.master)

    story.check_return_of_slot(story.master)


@pytest.mark.ci
def test_refill_keeps_the_only_copy_of_migrated_keys_that_the_target_has_lost() -> None:
    story = Story("snapshot", "whole")
    story.master.command("SET", "{f}later", "only on the replica")
    perform(story.world, "wait 20; stop node3")
    story.world.run(GONE_MS)
    story.move_to(story.target)

    perform(story.world, "kill node0; kill node1; erase node1 data; start node1; start node3; wait 100; start node0")
    story.world.run(3000)

    assert story.master.command("GET", "{f}later") == b"only on the replica"
    story.check_fix_gives_key_to_owner()


@pytest.mark.ci
def test_refill_keeps_the_keys_of_a_returned_slot_whose_migrations_are_not_in_the_ledger() -> None:
    story = Story("snapshot", "whole")
    story.master.command("DEL", MOVED_KEY)
    perform(story.world, "wait 20; send shard0 SAVE")  # A restart from these files records no release of the slot.
    story.master.command("SET", MOVED_KEY, "new")
    story.move_to(story.target)
    perform(story.world, "wait 1100; copy-folder node0; kill node0; kill node3; start node0; start node3; wait 3000")
    story.how = "key-by-key"
    story.move_to(story.master)

    perform(story.world, "kill node0; put-back node0 folder; start node0; wait 3000")

    assert story.master.command("CLUSTER", "GETKEYSINSLOT", MOVED_SLOT, 10) == [MOVED_KEY.encode()]


@pytest.mark.ci
def test_refill_keeps_the_keys_of_a_slot_that_has_returned_since_nodes_conf_was_copied() -> None:
    story = Story("snapshot", "whole")
    story.move_to(story.target)
    perform(story.world, "wait 1100; copy-folder node0")
    story.move_to(story.master)

    perform(story.world, "kill node0; put-back node0 folder; start node0; wait 3000")

    assert story.master.command("CLUSTER", "GETKEYSINSLOT", MOVED_SLOT, 10) == [MOVED_KEY.encode()]


def test_a_rollback_to_a_snapshot_from_before_an_atomic_migration_drops_the_moved_keys() -> None:
    story = Story("snapshot", "whole")
    story.move_away_and_delete()
    perform(story.world, "stop node0 NOSAVE NOW")

    story.start(story.master)

    story.check_return_of_slot(story.master)


@both_moves
@both_files
@pytest.mark.parametrize("part", ["data", "folder"])
@pytest.mark.release(
    except_for=["data-snapshot-key-by-key", "data-aof-whole", "folder-snapshot-whole", "folder-aof-key-by-key"]
)
def test_a_cluster_that_is_restored_from_before_a_move_has_its_keys(files: str, how: str, part: str) -> None:
    """With its old nodes.conf, the source has the slot again. Otherwise ``fix`` gives the keys to the target."""
    story = Story(files, how)
    perform(story.world, "send nodes SAVE; copy-folder nodes")
    story.move_to(story.target)
    perform(story.world, f"stop node3; stop nodes; put-back nodes {part}; start nodes; wait 3000")

    perform(story.world, "tool fix at:node0")

    assert (story.master if part == "folder" else story.target).command("GET", MOVED_KEY) == b"old"


@pytest.mark.ci
def test_fix_revives_no_deleted_key_after_a_start_from_an_own_snapshot_older_than_the_move() -> None:
    story = Story("snapshot", "whole")
    source = story.master
    story.stop(story.replica)
    story.world.run(GONE_MS)
    story.move_away_and_delete()
    source.kill()

    perform(story.world, "start node0; wait 3000; tool fix at:node0")

    assert story.target.command("GET", MOVED_KEY) is None
    story.check_return_of_slot(source)
    assert any(MOVED_KEY in keys_in(source, file) for file in kept_by(source))


@pytest.mark.ci
def test_fix_brings_back_saved_keys_if_both_masters_crash_after_a_key_by_key_migration() -> None:
    story = Story("snapshot", "key-by-key")
    story.stop(story.replica)
    story.move_to(story.target)

    perform(story.world, "kill node0; kill node1; start node0; start node1; wait 3000; tool fix at:node0")

    assert story.target.command("GET", MOVED_KEY) == b"old"


@pytest.mark.ci
@both_moves
@pytest.mark.parametrize("is_cluster", [False, True])
@pytest.mark.release(except_for=["False-key-by-key", "True-whole"])
def test_fix_distributes_the_dump_of_a_standalone_server_or_of_another_cluster(how: str, is_cluster: bool) -> None:
    story = Story("snapshot", how)
    story.stop(story.replica)
    story.world.run(GONE_MS)
    story.move_away_and_delete()
    other = story.world.new_node(cluster_enabled=is_cluster)
    other.start()
    story.world.run(300)
    if is_cluster:
        other.command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        story.world.run_until(lambda: other.serves(MOVED_SLOT))
    for key in (MOVED_KEY, "{c}other"):
        other.command("SET", key, "imported")
    other.command("SAVE")
    story.stop(other)
    story.stop(story.master)
    story.master.disk.write(f"{DIR}/dump.rdb", other.disk.read(f"{DIR}/dump.rdb"))

    perform(story.world, "start node0; wait 3000; tool fix at:node0")

    assert story.target.command("GET", MOVED_KEY) == story.target.command("GET", "{c}other") == b"imported"


@pytest.mark.ci
def test_a_master_without_persistence_keeps_the_moved_keys_of_a_backup_for_fix() -> None:
    story = Story("snapshot", "key-by-key")
    backup = story.master.disk.read(f"{DIR}/dump.rdb")
    story.stop(story.replica)
    story.move_away_and_delete()
    story.stop(story.master)
    story.master.disk.write(f"{DIR}/dump.rdb", backup)
    story.master.directives["save"] = ""

    perform(story.world, "start node0; wait 3000")

    story.check_fix_gives_key_to_owner()
    assert not story.master.settings.save


@pytest.mark.ci
def test_moved_keys_that_a_restored_directory_loses_survive_in_a_safety_snapshot() -> None:
    """The source's copy is from after the migration, with an older snapshot, and looks like the remains of a crash."""
    story = Story("snapshot", "whole")
    perform(story.world, "send node1 SAVE; copy-folder node1")
    story.move_to(story.target)
    perform(story.world, "send node1 SAVE; wait 1500; copy-folder node0; stop node3; stop nodes")

    perform(story.world, "put-back node0 node1; start nodes; wait 8000")

    kept = kept_by(story.master)
    assert [file.state for file in kept] == [State.MISSING], "it may be a backup"
    assert all(MOVED_KEY in keys_in(story.master, file) for file in kept)


@pytest.mark.ci
@both_moves
def test_masters_that_are_restored_in_turn_from_before_a_move_keep_its_keys_for_fix(how: str) -> None:
    story = Story("snapshot", how, "2 2 1")
    source, target = story.master, story.target
    target.command("SET", "{c}own", "old")
    target.command("SAVE")
    backups = {node: node.disk.read(f"{DIR}/dump.rdb") for node in (source, target)}
    story.move_to(target)

    for node, slot in ((source, KEPT_SLOT), (target, MOVED_SLOT)):
        story.stop(node)
        node.disk.write(f"{DIR}/dump.rdb", backups[node])
        story.start(node)
        perform(story.world, f"expect-service {slot} 6000")
        assert node.serves(slot)
    story.world.run(2500)

    story.check_fix_gives_key_to_owner()


@pytest.mark.ci
@both_moves
@both_files
@pytest.mark.parametrize("absence", ["down", "without its link"])
@pytest.mark.release(
    except_for=[
        "down-snapshot-whole",
        "down-aof-key-by-key",
        "without its link-snapshot-key-by-key",
        "without its link-aof-whole",
    ]
)
def test_a_replica_that_missed_the_move_drops_the_moved_keys_as_master(files: str, how: str, absence: str) -> None:
    story = Story(files, how)
    master, replica = story.master, story.replica
    if absence == "down":
        story.stop(replica)
    else:
        perform(story.world, f"cut {master} {replica}")
    story.world.run(GONE_MS)
    story.move_away_and_delete()
    master.kill()
    if absence == "down":
        story.start(replica)

    story.promote_replica()

    story.check_return_of_slot(replica)


@both_moves
def test_the_same_for_a_replica_that_has_seen_the_move_begin(how: str) -> None:
    story = Story("aof", how)
    master, target, replica = story.master, story.target, story.replica
    if how == "whole":
        master.command("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        master.command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", MOVED_SLOT, MOVED_SLOT, "NODE", target.node_id)
    else:
        perform(story.world, f"open-slot node1 {MOVED_SLOT}")
    story.world.run_until(lambda: bool(replica.state.migrations.moving or replica.state.migrating))
    story.stop(replica)
    story.world.run(GONE_MS)
    if how == "whole":
        master.command("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
    else:
        story.move_to(target)
    story.world.run_until(lambda: target.serves(MOVED_SLOT))
    assert target.command("DEL", MOVED_KEY) == 1
    story.world.run(500)
    master.kill()
    story.start(replica)

    story.promote_replica()

    story.check_return_of_slot(replica)


@both_moves
def test_the_keys_stay_away_if_the_new_master_restarts_from_its_old_snapshot(how: str) -> None:
    story = Story("snapshot", how)
    story.stop(story.replica)
    story.world.run(GONE_MS)
    story.move_away_and_delete()
    story.master.kill()
    story.start(story.replica)
    story.promote_replica()

    story.replica.kill()
    story.start(story.replica)

    story.check_return_of_slot(story.replica)


@both_moves
@pytest.mark.parametrize("first", ["replica", "target"])
def test_a_replaced_master_that_missed_the_move_can_lead_again(how: str, first: str) -> None:
    story = Story("aof", how)
    master, replica = story.master, story.replica
    master.kill()
    story.world.run_until(lambda: replica.serves(KEPT_SLOT) and story.target.serves(6000))
    story.move_away_and_delete()
    story.world.network.closed_ports.add((replica.ip, PORT))
    story.start(master, hears_first=getattr(story, first))
    story.world.run_until(lambda: master.state.myself.is_replica)
    replica.kill()

    master.command("CLUSTER", "FAILOVER", "TAKEOVER")

    story.check_return_of_slot(master)
