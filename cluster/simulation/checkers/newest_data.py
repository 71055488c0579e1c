"""Checks that a master which restarts with older data, or with none, takes the data of a replica that has more.

Suppose that master A saves version 3 of an item, acknowledges versions 4 to 9, and crashes. Replica B has version 9.
Unless a fault hinders B during A's start, A must start with version 9 too. If an operator has given A a backup
without keys, has gone back to such a snapshot with SHUTDOWN NOSAVE, or has declared a restore, that wins instead, and B
must have a safety snapshot before it drops its data. So does a copied AOF that has outgrown its record, unless B is
surely past its end under the same replication id. Writes under a later id do not prove that B has all of the file.

The rule compares the versions that the checker has recorded. It never asks a node which data is newer, because a bug
in that answer would then excuse itself.
"""

from __future__ import annotations

from cluster.simulation.checkers.roles import DROPS_DATA, FULL_SYNC_DONE, PARTIAL_SYNC_DONE
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.syncs import LOG_DIRECTORY, MANIFEST, log_paths
from cluster.simulation.convergence import replication_position
from cluster.simulation.machines.node import DIR, Node
from cluster.store.persistence.aof_adapter import AofState


def _safety_snapshots(node: Node) -> set[str]:
    names = node.disk.find(DIR).names
    return {name for name in names if name.startswith("lost-writes-") and name.endswith((".rdb", ".aof"))}


class NewestData(Rule):
    def _init_state(self) -> None:
        self._sources: dict[Node, list[Node]] = {}
        """The replicas of each starting node that no fault has hindered so far."""
        self._has_backup: dict[Node, bool] = {}
        self._has_rollback: dict[Node, bool] = {}
        self._started_without_aof: dict[Node, bool] = {}
        self._has_runtime_aof: dict[Node, bool] = {}
        """Whether each node has crashed with an AOF that was turned on at run time. Its next start loads that file."""
        self._possible_ends: dict[Node, dict[str, int]] = {}
        self._final_offsets: dict[str, int] = {}
        """Where each stream has ended, if a graceful shutdown has left its exact end to a replica."""
        self._losers: dict[Node, Node] = {}
        """The replicas whose newer data loses against a backup, each with the master that has loaded it."""
        self._old_snapshots: dict[Node, set[str]] = {}
        """The safety snapshots that each replica had at its last sync. They lack its present data."""

    def before_start(self, node: Node) -> None:
        self._sources[node] = [other for other in self.world.nodes if other.is_ready and other.master is node]
        has_list = any(path.endswith((".replicas", "nodes.conf")) for path in node.disk.files(DIR))
        if not has_list:  # Only a real start is slow enough for replicas to get into the queue of its port.
            self._sources[node] = []
        if not node.disk.read(MANIFEST):
            self._has_runtime_aof[node] = False
        self._has_backup[node] = self.world.checker.files.has_backup(node)
        self._has_rollback[node] = self.world.checker.files.has_rollback(node)
        self._possible_ends[node] = self._possible_end(node)

    def _possible_end(self, node: Node) -> dict[str, int]:
        """Return the offset, by replication id, up to which a copied AOF that has outgrown its record may reach."""
        copy, record = self.world.checker.files.restored_copy(node), f"{LOG_DIRECTORY}/appendonly.aof.origin"
        words = copy.files.get(record, b"").split() if copy and node.settings.appendonly else []
        if not (copy and copy.position and words[2:] and words[2].isdigit()):  # A power cut can tear the record.
            return {}
        grown_bytes = sum(len(copy.files.get(path, b"")) for path in log_paths(node)) - int(words[2])
        replid, offset = copy.position
        # Only the stream has PINGs, and the GETACK that can follow each write and be nearly three times as long.
        return {replid: offset + 4 * grown_bytes + 128} if grown_bytes > 0 else {}

    def _may_lack_nothing(self, master: Node, replica: Node) -> bool:
        stream = replica.replication.state
        offsets = self._final_offsets | {stream.replid: stream.master_repl_offset}
        return any(offsets.get(replid, 0) <= end for replid, end in self._possible_ends[master].items())

    def ended(self, node: Node) -> None:
        if node.has_started:
            has_crashed_with_aof = node.process.exit_code != 0 and node.server.aof.state is AofState.ON
            self._has_runtime_aof[node] = has_crashed_with_aof and self._started_without_aof.get(node, False)
        is_stopped_master = node.has_started and node.process.exit_code == 0 and not node.replication.state.is_replica
        if is_stopped_master and (end := replication_position(node)):
            others = [other for other in self.world.nodes if other is not node and other.is_ready]
            if end in map(replication_position, others):
                self._final_offsets[end[0]] = end[1]
        self._forget_losers(node)
        self.poll()

    def _forget_losers(self, node: Node) -> None:
        """Stop expecting safety snapshots that depend on this node's data, because it has ended or synced."""
        self._losers = {replica: master for replica, master in self._losers.items() if node not in (replica, master)}

    def poll(self) -> None:
        for master, replicas in self._sources.items():
            replicas[:] = [replica for replica in replicas if self._can_deliver(replica, master)]

    def started(self, node: Node) -> None:
        self._started_without_aof[node] = not node.settings.appendonly
        self.poll()
        for replica in self._sources.pop(node, ()):
            if node.is_master and self._promises_to_refill(node) and self._is_ahead(replica, node):
                is_rolled_back = self._has_rollback[node] and not node.settings.appendonly
                is_restored = self._has_backup[node] or self.world.checker.roles[node].is_declared
                if not (is_restored or is_rolled_back or self._may_lack_nothing(node, replica)):
                    self.world.fail(f"{node} starts with older data than its replica {replica}")
                self._losers[replica] = node

    def on_log(self, node: Node, text: str) -> None:
        if text.startswith((FULL_SYNC_DONE, PARTIAL_SYNC_DONE)):
            self._forget_losers(node)
            self._old_snapshots[node] = _safety_snapshots(node)
        elif text.startswith(DROPS_DATA) and (master := self._losers.pop(node, None)) is node.master:
            if self._promises_safety_snapshot(node) and _safety_snapshots(node) <= self._old_snapshots[node]:
                self.world.fail(f"{node} drops newer data than the backup of {master} without a safety snapshot")

    def _promises_safety_snapshot(self, replica: Node) -> bool:
        """Return whether a replica must save its keys. Without persistence it needs proof, which a backup can lack."""
        has_working_disk = not replica.has_bad_disk and replica.bad_disk_ms < replica.master.started_ms
        return replica.settings.save_lost_writes and not replica.saves_nothing and has_working_disk

    def _can_deliver(self, replica: Node, master: Node) -> bool:
        """Return whether no fault hinders a replica. A master waits only for a while, and then serves."""
        if replica.settings.masterauth and not replica.settings.requirepass:
            return False  # With a wrong password, it cannot tell its master of its keys.
        is_up = replica.is_ready and replica.is_awake and not replica.is_stopping and replica.master is master
        return is_up and master.is_awake and self.world.checker.reach.is_network_sound()

    def _promises_to_refill(self, master: Node) -> bool:
        """Return whether the manual lets this master's files lose against any replica that is ahead."""
        files = self.world.checker.files
        if master.fails_over_like_redis or master.is_durable:
            return False
        if master.in_cluster and not master.state.myself.slot_count:
            return False  # It has lost its nodes.conf, and is a new node.
        has_runtime_aof = self._has_runtime_aof.get(master, False)
        if not master.key_count:
            # After a crash, the master knows only roughly where its own append-only file ends.
            has_loaded_aof = master.server.aof_adapter.has_loaded_aof or has_runtime_aof
            return master in self.world.checker.owners.restored or not has_loaded_aof
        is_deliberate = files[master].is_edited or files.rolled_back.get(master, False)
        return not (is_deliberate or master.settings.appendonly or has_runtime_aof)

    def _is_ahead(self, replica: Node, master: Node) -> bool:
        """Return whether a replica surely has a later write than the master, and is behind it in no item.

        A value can recur, so the replica's is later only if the item has never had the master's value since.
        """
        checker = self.world.checker
        role, items = checker.roles[replica], checker.owners.items_of(master)
        theirs, loaded = checker.files[replica].versions, checker.files[master].versions
        if role.synced_with is None or not role.has_complete_data:
            return False
        if not checker.roles.are_of_one_shard(role.synced_with[0], master):
            return False  # It has changed shards, and has only the items that its former master was importing.
        has_later_write = any(not item.has_had(item.value_on(master), theirs.get(item, 0)) for item in items)
        if not master.key_count:
            return has_later_write
        # A replica of an earlier process may have missed writes that the master has made after another restart.
        has_followed = role.synced_with == (master, master.incarnation - 1)
        return has_later_write and has_followed and all(theirs.get(item, 0) >= loaded.get(item, 0) for item in items)
