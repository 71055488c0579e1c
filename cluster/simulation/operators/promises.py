"""The writes that must survive an operator's routine: all that Redis would keep, and all that an empty master lacks.

Role        Redis leaves the role with a master until that one has been away for the timeout. :class:`Promises` calls
            this server the keeper of its shard, whatever role it has here. Every acknowledged write must be there at
            the end, unless it falls into a window. The checks of judges/history.py apply too.
Windows     ``unsaved``      The keeper or the master ended, and the keeper's persistence saves nothing at such an end.
                             The window closes if a master comes back empty while another server has the write in
                             memory. It opens again with the next end of a process in the shard.
            ``timeout``      A master was away so long that Redis replaces it too, and its successor lacks the write.
            ``operator``     The operator deleted the write, or put an older backup in place. The writes in a backup
                             of the keeper must be there again. Until that server is master, later writes may be lost.
            ``empty master`` Under Sentinels, a master came back empty, and accepted the write before it heard of a
                             replica with data. Only one of the two data sets can stay.
"""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import attrs

from cluster.persistence.rdb_cursor import Cursor
from cluster.persistence.rdb_entries import EntryParser
from cluster.replication.empty_master_guard import YOUNG_MS
from cluster.simulation.clients.keys import numbers_in
from cluster.simulation.judges.history import History, Write
from cluster.simulation.operators.steps import SNAPSHOT

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.machines.server import SimulatedServer

PING_MS: Final = 1100
"""A timeout counts from the last answer, which can be so much older than the end of the process."""
EMPTY_MS: Final = 1500
"""A replica calls its master within this time after all processes run and all links work."""


@attrs.define(eq=False)
class _Shard:
    """A master with its replicas, and the writes that they have acknowledged."""

    servers: list[SimulatedServer]
    keeper: SimulatedServer
    master: SimulatedServer
    windows: dict[Write, str] = attrs.field(factory=dict)
    """The window of each write. Empty while the write must survive."""
    came_back_empty: bool = False
    """True if the last start of a master found no keys."""
    rescued: list[Write] = attrs.field(factory=list)
    """The writes that must survive only because a replica had them when the master came back empty."""
    is_restoring: bool = False
    """True from the restore of the keeper's backup until that server is the only master again."""
    is_overdue: bool = False
    """True after a master was away for the timeout."""

    def excuse(self, writes: Iterable[Write], window: str, *, but: set[int]) -> None:
        self.windows |= {write: window for write in writes if not self.windows[write] and write.number not in but}

    def lost(self) -> list[Write]:
        kept = _in_memory(self.master)
        return [write for write in self.windows if write.number not in kept]


class Promises(History):
    """The writes of all clients during a routine. Clients write to every server that takes itself for a master."""

    def __init__(self, world: AnySimulation, masters: int, timeout_ms: int) -> None:
        super().__init__(world)
        self._timeout_ms = timeout_ms
        self._impaired_ms = 0
        """The last time at which a process was away, or a link was down."""
        self._shards = [_Shard(world.nodes[index::masters], *[world.nodes[index]] * 2) for index in range(masters)]

    def _shard_of(self, server: SimulatedServer) -> _Shard:
        return self._shards[server.index % len(self._shards)]

    # -- clients ----------------------------------------------------------------------------------------

    def run_clients(self) -> None:
        if any(not _is_there(host) or host.settings.masterauth for host in self.world.hosts()):
            self._impaired_ms = self.world.now_ms
        for shard in self._shards:
            self._watch_timeout(shard)
            shard.is_restoring = shard.is_restoring and not _is_only_master(shard.keeper, shard)
        super().run_clients()

    def may_reach(self, _server: SimulatedServer) -> bool:
        """Return True: a proxy such as HAProxy asks the servers for their roles, and not the Sentinels."""
        return True

    def acknowledged(self, write: Write) -> None:
        super().acknowledged(write)
        shard = self._shard_of(write.server)
        shard.windows[write] = ""
        if shard.is_overdue and write.server is not shard.master:
            shard.windows[write] = "timeout"
        elif shard.is_restoring and write.server is not shard.keeper:
            shard.windows[write] = "operator"

    # -- the timeout ------------------------------------------------------------------------------------

    def _watch_timeout(self, shard: _Shard) -> None:
        """Note if Redis could replace a master that is away."""
        for away in (shard.keeper, shard.master):
            if not _is_there(away) and self.world.now_ms - away.ended_ms >= self._timeout_ms - PING_MS:
                heirs = [server for server in shard.servers if self._may_replace(server, away)]
                shard.is_overdue |= bool(heirs)
                if away is shard.keeper and shard.master in heirs and shard.master.is_running:
                    self._change_keeper(shard)

    def _may_replace(self, server: SimulatedServer, away: SimulatedServer) -> bool:
        """Return whether Redis could promote ``server``. A cluster elects no replica that has started since."""
        is_cluster = server.settings.cluster_enabled
        return server is not away and (not is_cluster or (server.is_running and server.started_ms <= away.ended_ms))

    def _change_keeper(self, shard: _Shard) -> None:
        shard.keeper = shard.master
        kept = _held_by(shard.master)
        shard.windows = {
            write: "" if write.number in kept else was or "timeout" for write, was in shard.windows.items()
        }

    # -- events -----------------------------------------------------------------------------------------

    def take_slots(self, server: SimulatedServer, slots: Iterable[int]) -> None:
        super().take_slots(server, slots)
        shard = self._shard_of(server)
        former, shard.master = shard.master, server
        if former is not server and shard.came_back_empty and not server.settings.cluster_enabled:
            last_ms = min(self._impaired_ms + EMPTY_MS, former.started_ms + self.world.load_ms + YOUNG_MS)
            first = [write for write in shard.windows if former.started_ms <= write.at_ms <= last_ms]
            shard.excuse(first, "empty master", but=_in_memory(server))
        if shard.is_overdue:
            self._change_keeper(shard)

    def ended(self, server: SimulatedServer) -> None:
        super().ended(server)
        shard = self._shard_of(server)
        keeper = shard.keeper
        shard.excuse(shard.rescued, "unsaved", but=set())
        shard.rescued = []
        options = server.server.stopping.options if server.process.exit_code == 0 else None
        saves = options is not None and (bool(keeper.settings.save) if options.save is None else options.save)
        if server in (keeper, shard.master) and not keeper.settings.appendonly and not saves:
            shard.excuse(shard.windows, "unsaved", but=_held_by(server) | _held_by(keeper))

    def restarted(self, server: SimulatedServer) -> None:
        super().restarted(server)
        shard = self._shard_of(server)
        self._impaired_ms = self.world.now_ms
        if server is shard.master:
            shard.came_back_empty = not server.writes()
        if server is shard.master and shard.came_back_empty and shard.windows:
            copies = [_in_memory(each) for each in shard.servers if _is_there(each) and each.has_complete_data]
            best = max(copies, key=len, default=set())
            if not server.settings.cluster_enabled:
                # Sentinels cannot tell which of two replicas that have started from append-only files has more.
                best = best.intersection(*filter(None, map(_held_by, shard.servers)))
            shard.rescued = [write for write, was in shard.windows.items() if was == "unsaved" and write.number in best]
            shard.windows |= dict.fromkeys(shard.rescued, "")

    def flushed(self, server: SimulatedServer) -> None:
        super().flushed(server)
        shard = self._shard_of(server)
        shard.excuse(shard.windows, "operator", but=set())

    def restored(self, server: SimulatedServer) -> None:
        super().restored(server)
        shard, backup = self._shard_of(server), _in_snapshot(server)
        shard.is_restoring |= server is shard.keeper
        if server in (shard.keeper, shard.master):
            for write in shard.windows:
                if write.number not in backup:
                    shard.windows[write] = "operator"
                elif server is shard.keeper:
                    shard.windows[write] = ""

    def check_end(self) -> None:
        for shard in self._shards:
            if lost := [write for write in shard.lost() if not shard.windows[write]]:
                first, last = lost[0], lost[-1]
                self.world.checker.fail(
                    f"{shard.master} lacks {len(lost)} of {len(shard.windows)} writes that the routine must keep. "
                    f"The first went to {first.server} at {first.at_ms} ms, the last to {last.server} at "
                    f"{last.at_ms} ms"
                )
        super().check_end()

    def losses(self) -> dict[str, int]:
        windows = Counter(shard.windows[write] for shard in self._shards for write in shard.lost())
        return dict(sorted(windows.items()))


def _is_there(server: SimulatedServer) -> bool:
    return server.is_running and not server.is_starting


def _is_only_master(server: SimulatedServer, shard: _Shard) -> bool:
    masters = [each for each in shard.servers if each.is_running and not each.replication.state.is_replica]
    return server is shard.master and masters == [server]


def _in_memory(server: SimulatedServer) -> set[int]:
    return {number for numbers in server.writes().values() for number in numbers}


def _in_snapshot(server: SimulatedServer) -> set[int]:
    content = server.disk.read(SNAPSHOT)
    portions = EntryParser(len(content)).portions(io.BytesIO(content)) if content else ()
    logs = [entry.body[1:] for portion in portions for entry in portion if entry.key.endswith(b"}log")]
    return {number for log in logs for number in numbers_in(Cursor(log).string())}


def _held_by(server: SimulatedServer) -> set[int]:
    """Return the writes in the memory of ``server``, or on its disk if it is away."""
    has_log = server.settings.appendonly and server.has_started
    return _in_memory(server) if _is_there(server) or has_log else _in_snapshot(server)
