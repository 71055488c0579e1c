"""Checks that a server restarts with a state that it once had, and no older one than its persistence guarantees.

A lower bound is the index in the server's state history of the oldest acceptable state. There are three:

- ``written`` rises after an event-loop iteration whose writes are in the AOF. syncs.py ties the replies to that file.
- ``synced`` rises with a reported fsync, or a graceful shutdown.
- ``snapshot`` rises with a saved or received snapshot, FLUSHALL with save points, or a shutdown that saves.

A power failure lowers ``written`` to ``synced``, and a hole left by a failed fsync (syncs.py) stops ``synced`` from
rising. At startup, ``written`` applies with ``appendonly yes`` and a manifest; otherwise the server must load its
snapshot. In a shared directory, the last save to end may be another server's, so the lowest of their bounds applies.

A master may instead start with a state that one of its replicas has had since the master ended (a refill), if
this state lacks no write of the lower bound.

An operator may change the files. A copied directory guarantees what it did when it was copied, unless slots have
migrated since. A truncated file guarantees what precedes the truncation. After other edits, any value that was ever
written is accepted. A snapshot must win if its restore is declared, or after SHUTDOWN NOSAVE.

The target of an atomic slot migration must have persisted the items by the time that the source deletes them. No save
of older data may survive FLUSHALL, and a server that counts no unsaved changes must have all its writes in its
snapshot.
"""

from __future__ import annotations

from collections import deque
from fnmatch import fnmatch
from typing import Final, NamedTuple

from cluster.simulation.checkers.kept_files import texts_in
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.state_history import State, StateHistory, Versions
from cluster.simulation.checkers.syncs import MANIFEST, has_hole, log_paths, promises_syncs
from cluster.simulation.checkers.texts import short
from cluster.simulation.machines.node import DIR, NODES_CONF, Node
from cluster.simulation.system.disk import Inode
from cluster.store.persistence.aof_adapter import AofState

NO_GUARANTEE: Final = -1
"""The lower bound for a file whose content is not in the state history."""
_SNAPSHOT: Final = f"{DIR}/dump.rdb"


class Copy(NamedTuple):
    """An operator's copy of a server's data files, with their lower bounds."""

    files: dict[str, bytes]
    written: int
    snapshot: int
    grants: int
    """The number of slots that atomic slot migrations had granted by then. A start deletes the keys of a later one."""


def _is_data(path: str) -> bool:
    return path.startswith(DIR) and not path.startswith(NODES_CONF)


def _data_files(node: Node) -> dict[str, bytes]:
    return {path: content for path, content in node.disk.files(DIR).items() if _is_data(path)}


class LogBounds:
    """The oldest states that one server's AOF may contain."""

    def __init__(self, node: Node, state_history: StateHistory) -> None:
        self._node, self._state_history = node, state_history
        self.written = self.synced = 0
        self._unsynced: deque[tuple[int, int]] = deque()
        """The written states, as pairs of a file position and an index into the state history."""
        self._ends: list[tuple[str, int, int]] = []
        """The last AOF file and its size, for each state that the latest process has written."""

    def promise(self, index: int, *, is_synced: bool) -> None:
        self.written = max(self.written, index)
        if is_synced and not has_hole(self._node):
            self.synced = max(self.synced, index)

    def sample(self) -> None:
        """Note what the server has written and synced, between two iterations."""
        aof, index, unsynced = self._node.server.aof, self._state_history.last_index, self._unsynced
        has_written_all = aof.state is AofState.ON and not aof.buffer_bytes
        if aof.state is not AofState.ON:
            unsynced.clear()
        elif has_written_all and index > (unsynced[-1][1] if unsynced else self.synced):
            self.promise(index, is_synced=False)
            unsynced.append((aof.position, index))
        if has_written_all and index > (self._ends[-1][2] if self._ends else 0):
            for path in log_paths(self._node)[-1:]:
                self._ends.append((path, len(self._node.disk.find(path).data), index))
        while unsynced and aof.has_synced(unsynced[0][0]):
            self.promise(unsynced.popleft()[1], is_synced=True)

    def before_start(self, edited: set[str]) -> None:
        """Reduce the lower bounds for files that an operator has edited, for example by truncating the last one."""
        if edited:
            sizes = {path: len(self._node.disk.read(path) or b"") for path in edited if len(edited) == 1}
            kept = [index for path, size, index in self._ends if 0 < size <= sizes.get(path, 0)]
            self.written = min(self.written, max(kept, default=NO_GUARANTEE))
            self.synced = min(self.synced, self.written)
        self._ends.clear()

    def ended(self, *, is_graceful: bool) -> None:
        aof = self._node.server.aof
        if is_graceful and aof.state is AofState.ON and aof.last_write_ok:
            self.promise(self._state_history.last_index, is_synced=True)
        self._unsynced.clear()


class SnapshotBound:
    """The oldest state that one server's snapshot may contain."""

    def __init__(self, node: Node, state_history: StateHistory) -> None:
        self._node, self._state_history = node, state_history
        self.index = 0
        self._begun: dict[int, dict[SnapshotBound, int]] = {}
        """For each snapshot number of this process, the bounds that its end raises for all users of the directory."""
        self._received: set[Inode] = set()
        """The files that have arrived from a master since the last complete load of one."""
        self._loads_file = False
        self._child: object = None
        self._forked = 0
        """The last child that was seen, and the index of the state at the last fork."""

    def promise(self, index: int) -> None:
        self.index = max(self.index, index)

    def has_new_save(self) -> bool:
        return self._node.server.saving.saver.files_begun not in self._begun

    def sample(self, *, is_fork: bool = False) -> None:
        """Note the saves that have begun or succeeded. The server counts a background save only after its fork."""
        saver = self._node.server.saving.saver
        if self.has_new_save():
            snapshots = self._node.world.checker.files.snapshots
            users = [snapshots[user] for user in self._node.disk_users if user.has_started]
            self._begun[saver.files_begun] = {user: user.oldest_unsaved() for user in users}
            if saver.child is self._child:  # The save has not forked.
                self._begun[saver.files_begun][self] = self._state_history.last_index
        self._child = saver.child
        if is_fork:
            self._forked = self._state_history.last_index
        bounds = self._begun.get(saver.file_on_disk, {}) if saver.file_on_disk else {}
        while bounds:  # Each counts once, because the server may remove the file later.
            SnapshotBound.promise(*bounds.popitem())

    def check_changes(self) -> None:
        """Fail if no save point would save a write that the snapshot lacks."""
        node, history = self._node, self._state_history
        if self.index != NO_GUARANTEE and node.server.saving.saver.file_on_disk and not node.server.keyspace.dirty:
            for item in node.world.clients.items if self.index != history.last_index else ():
                saved = [history.states[self.index].values.get(item)]  # As in Redis, an expiry counts as no change.
                saved += node.world.checker.replies.as_seen(saved, node, node.world.now_ms)
                if history.values.get(item) not in saved and node.claims(item.slot):
                    node.world.fail(f"{node} counts no change since its last snapshot, which lacks a write of {item}")

    def oldest_unsaved(self) -> int:
        """Return the oldest state that a running or later save can write."""
        return self._forked if self._node.server.saving.disk_snapshot_is_running() else self._state_history.last_index

    def sample_transfer(self) -> None:
        """Note the file that a master has sent. It becomes the snapshot before the server has loaded it."""
        if (transfer := self._node.replication.state.transfer) is not None:
            self._loads_file = transfer.is_received
            if self._loads_file:
                names = self._node.disk.find(DIR).names
                self._received.update(names[name] for name in names if fnmatch(name, "temp-*.*.rdb"))

    def full_sync_loaded(self) -> None:
        if self._loads_file:
            self._received.clear()
            is_temporary = self._node.settings.rdb_del_sync_files or self._node.saves_nothing
            self.index = NO_GUARANTEE if is_temporary else self._state_history.last_index

    def lower_bound_at_start(self) -> int:
        """Return the lower bound. A snapshot has none if it was not loaded, or if a cache has set it aside."""
        disk = self._node.disk
        file = disk.inode_at(f"{DIR}/{self._node.settings.dbfilename}")
        is_set_aside = file is None and disk.inode_at(f"{_SNAPSHOT}.outdated")
        return NO_GUARANTEE if file in self._received or is_set_aside else self.index

    def ended(self, *, is_graceful: bool) -> None:
        node, stopping = self._node, self._node.server.stopping
        if is_graceful and stopping.options is not None:
            saves = bool(node.settings.save) if stopping.options.save is None else stopping.options.save
            if saves and (stopping.has_saved or not node.has_bad_disk):
                self.promise(self._state_history.last_index)
        self._begun.clear()


class FileChecker(Rule):
    """The state histories and the lower bounds of all servers."""

    def _init_state(self) -> None:
        self._state_histories: dict[Node, StateHistory] = {}
        self._logs: dict[Node, LogBounds] = {}
        self.snapshots: dict[Node, SnapshotBound] = {}
        self._manifests: dict[Node, bool] = {}
        """Whether each server has had a manifest before its latest start."""
        self._restores: dict[Node, bytes | None] = {}
        """The snapshot that an operator wants each server to start with."""
        self._copies: dict[Node, Copy] = {}
        self._since_end: dict[Node, dict[Node, int]] = {}
        """For each server that has not completed a start since it ended, the state index of all others at that end."""

    def __getitem__(self, node: Node) -> StateHistory:
        if node not in self._state_histories:
            state_history = self._state_histories[node] = StateHistory(node)
            self._logs[node], self.snapshots[node] = LogBounds(node, state_history), SnapshotBound(node, state_history)
        return self._state_histories[node]

    def shows_data(self, node: Node) -> bool:
        """Return whether the server's memory has a complete data set."""
        if self[node].is_replacing or not node.has_started:
            return False
        return not node.is_loading and not node.server.aof.failed_command

    # -- the start --------------------------------------------------------------------------------------

    def before_start(self, node: Node) -> None:
        self._manifests[node] = node.disk.read(MANIFEST) is not None
        self._restores[node] = node.disk.read(_SNAPSHOT) if node in self.world.checker.operator_acts.must_win else None
        self[node].is_refilled = False
        log, snapshot = self._logs[node], self.snapshots[node]
        edited = set(filter(_is_data, node.disk.edited))
        log.before_start(edited)
        if edited:
            snapshot.index = NO_GUARANTEE
            copy, grants = self._copies.get(node), self.world.checker.migrations.grant_count
            if copy is not None and copy.files == _data_files(node) and copy.grants == grants:
                log.written = log.synced = copy.written
                snapshot.index = copy.snapshot

    def copied(self, node: Node) -> None:
        """Called when an operator copies the directory of a server."""
        if self.shows_data(node):
            lower_bounds = self._logs[node].written, self.snapshots[node].lower_bound_at_start()
            self._copies[node] = Copy(_data_files(node), *lower_bounds, self.world.checker.migrations.grant_count)

    def started(self, node: Node) -> None:
        state_history, log, snapshot = self[node], self._logs[node], self.snapshots[node]
        node.disk.edited.clear()
        if node.server.aof.failed_command:
            return
        loads_log = node.settings.appendonly and self._manifests[node]
        if (wanted := self._restores[node]) and not loads_log and not node.is_durable:
            for item in self.world.clients.items:
                if type(value := item.value_on(node)) is bytes and value != texts_in(wanted).get(item.keys[0]):
                    self.world.fail(f"{node} starts with {item} as {short(value)}, not with the restored snapshot")
        lower_bound = log.written if loads_log else snapshot.lower_bound_at_start()
        state_history.loaded(like=self._check_start(node, lower_bound))
        self._since_end.pop(node, None)

    def _check_start(self, node: Node, lower_bound: int) -> State:
        """Check the data with which a server starts, and return the recorded state, or the first if that is unknown."""
        state_history, values = self[node], {item: item.value_on(node) for item in self.world.clients.items}
        if lower_bound == NO_GUARANTEE or len(node.disk_users) > 1:
            others = (user for user in node.disk_users if user is not node)
            bounds = {node: lower_bound} | {user: self.snapshots[user].lower_bound_at_start() for user in others}
            for item, value in values.items():
                version = min(self[user].states[max(index, 0)].versions.get(item, 0) for user, index in bounds.items())
                if not item.has_had(value, version):
                    what = "is older than its files have promised" if value in item.history else "no client has written"
                    self.world.fail(f"{node} starts with {item} as {short(value)}, which {what}")
            return self._find_refill(node, state_history.states[0]) or state_history.states[0]
        if (index := state_history.find_loaded(range(lower_bound, len(state_history.states)))) is None:
            if state := self._find_refill(node, state_history.states[lower_bound]):
                state_history.is_refilled = True
                return state
            is_older = state_history.find_loaded(range(lower_bound + 1)) is not None
            what = "is older than its files have promised" if is_older else "it has never had"
            promised = state_history.states[lower_bound].values
            changed = [item for item in values if values[item] != promised.get(item)]
            signs = [f"{item} is {short(values[item])}, not {short(promised.get(item))}" for item in changed[:2]]
            self.world.fail(f"{node} starts with a state that {what}: {'; '.join(signs) or 'its functions differ'}")
        return state_history.states[index]

    def _find_refill(self, node: Node, promised: State) -> State | None:
        """Return the state of a replica that a master has loaded, unless that lacks a write of ``promised``."""
        own = [item for item in self.world.clients.items if node.claims(item.slot)]
        if not node.is_master or node.fails_over_like_redis or not node.key_count:
            return None
        if not all(item.has_had(item.value_on(node), promised.versions.get(item, 0)) for item in own):
            return None
        for other, first in self._since_end.get(node, {}).items():
            if other is not node and self.world.checker.roles.are_of_one_shard(node, other):
                if (index := self[other].find_loaded(range(first, len(self[other].states)), node)) is not None:
                    return self[other].states[index]
        return None

    # -- the running server -----------------------------------------------------------------------------

    def after_iteration(self, node: Node) -> None:
        state_history, snapshot, is_idle = self[node], self.snapshots[node], node.process.loop.is_idle
        snapshot.sample_transfer()
        if state_history.is_replacing and is_idle and not node.is_loading and not node.server.exit_requested.is_set():
            state_history.loaded(like=state_history.states[-1])  # The load has failed, and has left no data.
        if self.shows_data(node):
            state_history.read_memory()
            snapshot.sample()
            if is_idle:
                snapshot.check_changes()
                self._logs[node].sample()

    def before_call(self, node: Node, is_fork: bool) -> None:
        """Note the state that a save writes, because further commands can run in the same iteration."""
        if (is_fork or self.snapshots[node].has_new_save()) and self.shows_data(node):
            self[node].read_memory()
            self.snapshots[node].sample(is_fork=is_fork)

    def dropped_data(self, node: Node) -> None:
        self.snapshots[node].sample_transfer()
        self[node].is_replacing = True

    def synced(self, node: Node, is_full: bool) -> None:
        if is_full:
            self[node].loaded(like=self[node].states[-1])
            self.snapshots[node].full_sync_loaded()

    def flushed(self, node: Node) -> None:
        """Called at the OK to FLUSHALL. With save points, the server has saved the empty data set."""
        if node.is_master and node.settings.save and not node.has_bad_disk and not node.key_count:
            self[node].read_memory()
            if self[node].states[self.snapshots[node].oldest_unsaved()].values:
                self.world.fail(f"{node} answers FLUSHALL, but continues to save the flushed keys")
            self.snapshots[node].promise(self[node].last_index)

    def released(self, target: Node, versions: Versions, *, is_undisturbed: bool) -> None:
        """Called when the target of an atomic slot migration has let the source delete these items.

        ``is_undisturbed``: its present process has imported them, so the checker has seen the end of each save since.
        """
        settings, index = target.settings, self[target].index_of_arrival(versions)
        if target.server.aof.state is AofState.ON:
            if promises_syncs(target):
                self._logs[target].promise(index, is_synced=True)
        elif settings.save and not settings.appendonly:
            saved = self.snapshots[target].index
            for item, version in versions.items() if is_undisturbed and saved != NO_GUARANTEE else ():
                if not item.has_had(self[target].states[saved].values.get(item), version):
                    self.world.fail(f"{target} lets the source delete {item} before a snapshot has it")
            self.snapshots[target].promise(index)

    # -- the end ----------------------------------------------------------------------------------------

    def ended(self, node: Node) -> None:
        if shows_data := self.shows_data(node):
            self[node].read_memory()
        self._since_end.setdefault(node, {other: self[other].last_index for other in self.world.nodes})
        is_graceful = shows_data and node.process.exit_code == 0
        self._logs[node].ended(is_graceful=is_graceful)
        self.snapshots[node].ended(is_graceful=is_graceful)

    def lost_power(self, node: Node) -> None:
        if log := self._logs.get(node):
            log.written = log.synced
