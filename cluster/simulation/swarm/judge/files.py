"""The rule about files: a server starts with what its files have promised.

Always      Each item starts with a value that it has had, and with none that is older than its *floor* on that server.
Floors      A floor is a version. It rises with each promise: a reply under ``appendfsync``, a sync that the server
            reports or that ``everysec`` demands, a saved or received snapshot, an orderly stop. It falls when the
            server takes an older value from its master. A power cut lowers the floor ``written`` to ``synced``.
Edits       Files that an operator has replaced or damaged promise nothing.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.persistence.aof_adapter import AofState
from cluster.simulation.swarm.clients.connection import Reply
from cluster.simulation.swarm.clients.items import Item, Value, with_absence
from cluster.simulation.swarm.judge.roles import DROPS_DATA, HAS_COPY
from cluster.simulation.swarm.judge.rule import Rule
from cluster.simulation.swarm.judge.texts import short
from cluster.simulation.swarm.machines.node import DIR, NODES_CONF, Node

if TYPE_CHECKING:
    from cluster.simulation.swarm.world import World

FSYNC_MS: Final = 2000
"""With ``appendfsync everysec`` a write is on disk after this time at the latest, if the disk is quick."""

_DROPS_SNAPSHOT: Final = "the data has changed, and saving is off."
"""A cache puts the snapshot of the cluster's stop aside, so that it brings no old data back."""

Versions: TypeAlias = dict[Item, int]
"""A version of each item. A missing item has the version 0."""


class Diary:
    """The data of one server over all its processes, and the promises of its files."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.values: dict[Item, Value] = {}
        """The values in memory, at the last look."""
        self.versions: Versions = {}
        self.best: Versions = {}
        """The greatest versions since the server last loaded a data set."""
        self.floors: dict[str, Versions] = {"written": {}, "synced": {}, "snapshot": {}}
        self.is_whole = True
        """False from a start whose files have promised less than the last process had, until a copy or a write."""
        self.is_edited = False
        """True from a start with files that an operator has changed, until a copy or a write."""
        self.is_replacing = False
        self._changes: object = None
        self._has_had_log = False
        self._unsynced: deque[tuple[int, int, Versions]] = deque()
        """The states in the append-only file, each with its position there and the time at which it must be synced."""
        self._snapshots: dict[int, Versions] = {}
        """The state in each snapshot of this process, by its number."""

    def read_memory(self) -> None:
        """Note the present values, if the data set has changed."""
        node, keyspace = self._node, self._node.server.keyspace
        changes = keyspace.dirty, len(keyspace.databases[0]), node.replication.state.master_repl_offset
        if changes == self._changes:
            return
        self._changes = changes
        for item in node.world.clients.items:
            if (value := item.value_on(node)) != self.values.get(item):
                self.values[item], before = value, self.versions.get(item, 0)
                version = item.version_of(value, before)
                self.versions = self.versions | {item: version}
                self.best[item] = max(version, self.best.get(item, 0))
                if version < before:
                    self._lower(item, version)

    def _lower(self, item: Item, version: int) -> None:
        for floor in (*self.floors.values(), *self._snapshots.values(), *(each[2] for each in self._unsynced)):
            floor[item] = min(floor.get(item, 0), version)

    def promise(self, versions: Versions, *names: str) -> None:
        """Raise the floors of these names."""
        for floor in (self.floors[name] for name in names):
            floor |= {item: version for item, version in versions.items() if version > floor.get(item, 0)}

    def loaded(self) -> None:
        """Note that the server has another data set, from its files or from its master."""
        self._changes, self.is_replacing = None, False
        self.read_memory()
        self.best = dict(self.versions)

    def take_over(self, items: list[Item]) -> None:
        """Forget the earlier values of items whose slot comes from another shard, and may have been here before."""
        self.read_memory()
        latest = {item: item.version_of(self.values.get(item), len(item.history) - 1) for item in items}
        self.versions, self.best = self.versions | latest, self.best | latest

    # -- promises ---------------------------------------------------------------------------------------

    def look(self) -> None:
        """Note the data of a running server, and the promises that it has made."""
        node, saver = self._node, self._node.server.saving.saver
        if node.is_loading or self.is_replacing or node.server.aof.failed_command:
            return
        self.read_memory()
        if saver.files_begun and saver.files_begun not in self._snapshots:
            self._snapshots[saver.files_begun] = dict(self.versions)
        if self._snapshots.get(saver.file_on_disk):
            self.promise(self._snapshots[saver.file_on_disk], "snapshot")
            self._snapshots[saver.file_on_disk] = {}
        if node.process.loop.is_idle:
            self._look_at_log()

    def _look_at_log(self) -> None:
        node, aof, now_ms = self._node, self._node.server.aof, self._node.world.now_ms
        if aof.state is not AofState.ON:
            self._unsynced.clear()
            return
        self._has_had_log = True
        if aof.position and not aof.buffer_bytes and aof.last_write_ok:
            if not self._unsynced or self._unsynced[-1][0] != aof.position:
                self.promise(self.versions, "written")
                self._unsynced.append((aof.position, now_ms + FSYNC_MS + 4 * node.slowest_sync_ms, dict(self.versions)))
        for position, due_ms, versions in self._unsynced:
            is_on_time = node.settings.appendfsync != "no" and due_ms > node.resumed_ms + FSYNC_MS
            is_due = now_ms >= due_ms and is_on_time and not node.bad_disk_ms
            if versions and (is_due or aof.has_synced(position)):
                self.promise(versions, "synced")
                versions.clear()
        while len(self._unsynced) > 1 and not self._unsynced[0][2]:
            self._unsynced.popleft()

    def promise_item(self, item: Item, *names: str) -> None:
        """Raise these floors of one item to its present version."""
        self.read_memory()
        self.promise({item: self.versions.get(item, 0)}, *names)

    def ended(self) -> None:
        """Note the promises of an orderly stop."""
        node, server = self._node, self._node.server
        if node.has_started and not node.is_loading and not self.is_replacing and not server.aof.failed_command:
            self.read_memory()
            if node.process.exit_code == 0 and (order := server.stopping.options) is not None:
                saves = bool(node.settings.save) if order.save is None else order.save
                if saves and (server.stopping.has_saved or not node.has_bad_disk):
                    self.promise(self.versions, "snapshot")
                if server.aof.state is AofState.ON and server.aof.last_write_ok and not node.has_bad_disk:
                    self.promise(self.versions, "written", "synced")
        self._unsynced.clear()
        self._snapshots.clear()

    # -- the check --------------------------------------------------------------------------------------

    def check_start(self) -> None:
        """Check the data with which a process starts. Without an append-only file, it must load the snapshot."""
        node = self._node
        if any(path.startswith(DIR) and not path.startswith(NODES_CONF) for path in node.disk.edited):
            self.floors, self.is_edited = {name: {} for name in self.floors}, True
        node.disk.edited.clear()
        floor = self.floors["written" if node.settings.appendonly and self._has_had_log else "snapshot"]
        self.is_whole &= not self.is_edited and all(floor.get(item, 0) >= last for item, last in self.versions.items())
        for item in node.world.clients.items:
            value, promised = item.value_on(node), item.history[floor.get(item, 0) :]
            if value not in with_absence(promised) and not self._may_lack(item, value):
                known = "is older than its files have promised" if value in item.history else "it has never had"
                node.world.fail(f"{node} starts with {item} as {short(value)}, which {known}: {short(promised[:3])}")
        self.versions, self.values = dict(floor), {item: item.history[version] for item, version in floor.items()}
        self.loaded()

    def _may_lack(self, item: Item, value: Value) -> bool:
        """Return whether the start may have deleted an item, because its slot belongs to another shard."""
        node = self._node
        return value is None and node.in_cluster and node.state.owners[item.slot] is not node.state.myself.shard_master


class Files(Rule):
    """The diaries of all servers."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._diaries: dict[Node, Diary] = {}

    def __getitem__(self, node: Node) -> Diary:
        return self._diaries.get(node) or self._diaries.setdefault(node, Diary(node))

    def started(self, node: Node) -> None:
        self[node].check_start()

    def after_pass(self, node: Node) -> None:
        self[node].look()

    def on_log(self, node: Node, text: str) -> None:
        diary = self[node]
        if text.startswith(DROPS_DATA):
            diary.is_replacing = True
        elif text == HAS_COPY:
            diary.loaded()
            diary.is_whole, diary.is_edited = True, False
            if node.settings.repl_diskless_load == "disabled" and not node.settings.rdb_del_sync_files:
                diary.promise(diary.versions, "snapshot")
        elif text.endswith(_DROPS_SNAPSHOT):
            diary.floors["snapshot"] = {}
        elif node.has_started and text.startswith(("Background saving started", "DB saved on disk")):
            diary.look()

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        """Note that the write is in the append-only file. With ``everysec``, it may wait there for a sync."""
        diary, aof, is_synced = self[node], node.server.aof, node.settings.appendfsync == "always"
        diary.is_whole, diary.is_edited = True, False
        if node.is_master and aof.state is AofState.ON:
            if is_synced or (aof.last_write_ok and not aof.sync_in_progress and not node.has_bad_disk):
                diary.promise_item(item, "written", *["synced"] * is_synced)

    def confirmed(self, item: Item, node: Node, reply: Reply) -> None:
        if isinstance(reply, list) and reply[0] == 1:
            self[node].promise_item(item, "written", "synced")

    def ended(self, node: Node) -> None:
        self[node].ended()

    def lost_power(self, node: Node) -> None:
        floors = self[node].floors
        floors["written"] = dict(floors["synced"])
