"""The states that a server's data has had, and the check of what it loads from its files.

Always      A server starts with a state that it has had, in all logs together, or with a snapshot of its master.
            If its files were complete at its end, it starts with the same keys, values, expiry times and functions.
Floors      That state is not older than the floor of the files that it loads. A floor only rises, with each promise:
            a reply, a sync that the server reports or that ``appendfsync`` demands, a saved or received snapshot, a
            FLUSHALL, an orderly stop. A power cut lowers the floor ``written`` to ``synced``.
"""

from __future__ import annotations

from collections import deque
from fnmatch import fnmatch
from typing import Final, TypeAlias

from cluster.persistence.aof_adapter import AofState
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS, log_key, tag_of
from cluster.simulation.judges.persistence import FSYNC_MS
from cluster.simulation.machines.server import DIR, SimulatedServer

SLOTS: Final = SLOTS_WITH_KEYS[::6]
OTHER_DATABASE: Final = 3
OTHER_LOG: Final = tag_of(0) + b"other"
_REPLACING: Final = ("MASTER <-> REPLICA sync: Flushing old data", "MASTER <-> REPLICA sync: Swapping active DB")

State: TypeAlias = tuple[bytes, ...]
"""The log of each slot, and the one in another database."""
Floor: TypeAlias = tuple[int, State]
"""The index of a state in a diary, and that state or one on the way to it."""
EMPTY: Final[State] = (b"",) * (len(SLOTS) + 1)


def state_of(server: SimulatedServer) -> State:
    """Return the logs that a server has now."""
    databases = server.server.keyspace.databases
    logs = [databases[0].peek(log_key(slot)) for slot in SLOTS]
    logs.append(databases[OTHER_DATABASE].peek(OTHER_LOG) if len(databases) > OTHER_DATABASE else None)
    return tuple(bytes(log) if isinstance(log, bytes | bytearray) else b"" for log in logs)


def leads_to(earlier: State, later: State) -> bool:
    """Return whether writes alone can turn one state into the other."""
    return all(map(bytes.startswith, later, earlier))


class Diary:
    """The states of one server, over all its processes."""

    def __init__(self, server: SimulatedServer) -> None:
        self._server = server
        self._states = [(EMPTY, False)]
        """Each state, and whether commands have led to it. Otherwise a load has, and no state lies on the way."""
        self.floors: dict[str, Floor] = dict.fromkeys(("written", "synced", "snapshot"), (0, EMPTY))
        self._is_replaced = True
        self._received: set[bytes] = set()
        """The snapshots that have arrived from a master, and that the server has not loaded completely."""
        self._unsynced: deque[tuple[int, int, Floor]] = deque()
        """The states in the append-only file, each with its position there, and the time at which it must be synced."""
        self._begun: dict[int, Floor] = {}
        """The state in each snapshot of this process, by its number."""
        self._last: tuple[bool, bool, dict[tuple[int, bytes], tuple[bytes, int | None]]] | None = None
        """After an end with complete files: ``appendonly``, whether they are synced, and their content."""

    def _sample(self) -> Floor:
        if (state := state_of(self._server)) != self._states[-1][0]:
            self._states.append((state, not self._is_replaced))
        return len(self._states) - 1, state

    def _promise(self, floor: Floor, *names: str) -> None:
        for name in names:
            self.floors[name] = max(self.floors[name], floor)

    def _has_had(self, state: State, floor: Floor = (0, EMPTY)) -> bool:
        """Return whether the server has had this state, not earlier than ``floor``."""
        index, before = floor
        for after, is_gradual in self._states[index:]:
            sides = leads_to(before, state), leads_to(state, after)
            is_between = all(sides) if leads_to(before, after) else any(sides)  # Otherwise a FLUSHALL lies between.
            if state in (before, after) or (is_gradual and is_between):
                return True
            before = after
        return False

    # -- promises ---------------------------------------------------------------------------------------

    def look(self) -> None:
        """Note the state of a running server, and the promises that it has made. Called after each of its steps."""
        server, node = self._server, self._server.server
        transfer, saver = server.replication.state.transfer, node.saving.saver
        if transfer is not None and transfer.is_received:
            files = server.disk.find(DIR).names.items()
            self._received.update(bytes(file.data) for name, file in files if fnmatch(name, "temp-*.*.rdb"))
        if server.is_loading or node.aof.failed_command or (self._is_replaced and node.exit_requested.is_set()):
            return
        floor = self._sample()
        self._begun.setdefault(saver.files_begun, floor)
        if saver.file_on_disk in self._begun and saver.file_on_disk:
            self._promise(self._begun[saver.file_on_disk], "snapshot")
        if server.process.loop.is_idle:
            self._is_replaced = False
            self._look_at_file(floor)
            if saver.file_on_disk and not node.keyspace.dirty and server.has_complete_data:
                self._promise(floor, "snapshot")  # No save point would save it again.

    def _look_at_file(self, floor: Floor) -> None:
        server, aof, now_ms = self._server, self._server.server.aof, self._server.world.now_ms
        if aof.state is not AofState.ON or not aof.last_write_ok or server.has_had_bad_disk:
            self._unsynced.clear()
        elif aof.position and not aof.buffer_bytes:
            self._promise(floor, "written")
            if not self._unsynced or self._unsynced[-1][2] != floor:
                self._unsynced.append((aof.position, now_ms + FSYNC_MS + 4 * server.slowest_sync_ms, floor))
        while self._unsynced:
            position, due_ms, floor = self._unsynced[0]
            if not aof.has_synced(position) and (now_ms < due_ms or server.settings.appendfsync == "no"):
                break
            self._promise(self._unsynced.popleft()[2], "synced")

    def acknowledged(self, place: int, log: bytes) -> None:
        """Note the reply to the write with which the log in this place of the state has become ``log``."""
        aof, policy, (index, _) = self._server.server.aof, self._server.settings.appendfsync, self._sample()
        while self._states[index - 1][0][place].startswith(log):
            index -= 1
        before = self._states[index - 1][0]
        may_wait = policy != "always" and (aof.sync_in_progress or not aof.last_write_ok)
        if aof.state is AofState.ON and not may_wait and leads_to(before, self._states[index][0]):
            floor = index, (*before[:place], log, *before[place + 1 :])
            self._promise(floor, "written", *["synced"] * (policy == "always"))

    def flushed(self) -> None:
        """Note the reply to a FLUSHALL. With save points, the server has saved the empty data set."""
        if self._server.settings.save and not self._server.has_had_bad_disk:
            self._sample()
            index = max(index for index, (state, _) in enumerate(self._states) if state == EMPTY)
            self._promise((index, EMPTY), "snapshot")

    def on_log(self, text: str) -> None:
        """Note a line of the server's log."""
        self.look()
        self._is_replaced |= text.startswith(_REPLACING)
        if text == "MASTER <-> REPLICA sync: Finished with success":
            self._is_replaced = False
            if self._server.settings.repl_diskless_load == "disabled":
                self._promise(self._sample(), "snapshot")
                self._received.clear()

    def ended(self) -> None:
        """Note the end of a process."""
        server, node = self._server, self._server.server
        self._unsynced.clear()
        self._begun.clear()
        if not server.has_started or node.aof.failed_command:
            pass  # The process has changed no data.
        elif server.is_loading or self._is_replaced:
            self._last = None
        else:
            self._last = None
            floor, order, aof = self._sample(), node.stopping.options, node.aof
            is_orderly = server.process.exit_code == 0 and order is not None
            if order is not None and is_orderly and (server.settings.save if order.save is None else order.save):
                if node.stopping.has_saved or not server.has_had_bad_disk:
                    self._promise(floor, "snapshot")
                    self._last = False, True, server.contents()
            is_written = is_orderly or (server.process.loop.is_idle and not aof.buffer_bytes)
            if aof.state is AofState.ON and is_written and not server.has_had_bad_disk and aof.last_write_ok:
                self._promise(floor, "written", *["synced"] * is_orderly)
                self._last = True, is_orderly, server.contents()
        if not server.is_powered:
            self.lost_power()

    def lost_power(self) -> None:
        """Reduce the promises of a server that is down to what it has synced."""
        self.floors["written"] = self.floors["synced"]
        if self._last is not None and not self._last[1]:
            self._last = None

    def cut_off(self) -> None:
        """Note that an operator has damaged the append-only file of a server that is down."""
        self.floors["synced"], self._last = (0, EMPTY), None
        self.lost_power()

    # -- the check --------------------------------------------------------------------------------------

    def restarted(self) -> None:
        """Check the data with which a process starts."""
        server, fail = self._server, self._server.world.checker.fail
        state, has_log = state_of(server), server.settings.appendonly
        is_masters = not has_log and server.disk.read(server.server.saving.path()) in self._received
        if not self._has_had(state, self.floors["written" if has_log else "snapshot"]) and not is_masters:
            what = "is older than its files have promised" if self._has_had(state) else "it has never had"
            fail(f"{server} starts with a state that {what}")
        if self._last is not None and self._last[0] == has_log:
            changed = self._last[2].items() ^ server.contents().items()
            now_ms = server.unix_ns() // 1_000_000
            if keys := sorted({key for key, (_, expiry) in changed if has_log or expiry is None or expiry > now_ms}):
                fail(f"{server} had complete files, and starts with other keys: {keys[:3]}")
        self._is_replaced, self._last = True, None
        self._sample()
        self._is_replaced = False
