"""The base class of all kinds of sets. It adds the servers' time and the record of commands to its parts.

Each part extends the previous one: lifecycle.py, resets.py, topology.py and injection.py.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import Unpack

from hashslot import real_time
from hashslot.errors import ReplyError, Unsupported
from hashslot.injection import FaultInjection, milliseconds
from hashslot.lifecycle import Options
from hashslot.record import Record
from hashslot.server import Server
from hashslot.server_clocks import FOLLOWERS, ServerClocks


class ServerSet(FaultInjection):
    """A set of servers. Use it as a context manager, or call ``start`` and ``stop``."""

    def __init__(self, **options: Unpack[Options]) -> None:
        super().__init__(**options)
        self.clocks = ServerClocks(lambda: self._data_nodes, self._require_hashslot)
        self._records: list[Record] = []

    def _start_fresh(self) -> None:
        self.clocks.join()
        super()._start_fresh()

    def _variables(self, node: Server) -> dict[str, str] | None:
        return self.clocks.environment(node)

    def _launch(self, nodes: Sequence[Server]) -> None:
        super()._launch(nodes)
        self.clocks.update()

    def reset(self) -> None:
        """Return the set to its initial state: empty, without faults, each server in its first role."""
        with self._reporting_faults():
            self._stop_records()
            self._reset_clocks()
            super().reset()

    def _reset_clocks(self) -> None:
        """Undo ``advance``. If a server keeps its time, let the reset restart the servers."""
        self.clocks.join()
        try:
            self.is_disturbed = self.is_disturbed or not self.clocks.update()
        except (ReplyError, Unsupported):  # The test may have left the server in any state.
            self.is_disturbed = True

    def stop(self) -> None:
        """Kill all servers. Their files are deleted, unless the set was created with the option ``directory``."""
        self.clocks.leave()
        with self._reporting_faults():
            self._stop_records()
            super().stop()

    def advance(self, seconds: float) -> None:
        """Move the clocks of all servers forward: keys expire, and blocking commands time out.

        The timeouts with which the servers watch one another are not affected, so no failover follows. The test's own
        clock does not move. To move it together with the servers' clocks, use ``Clock``.
        """
        self._require_hashslot("advance")
        # A key lives through its last millisecond, which must be over after advance(its TTL).
        by_ms = milliseconds(seconds) + (0 if FOLLOWERS.setting().runs else 1)
        self.clocks.ahead_ms = milliseconds((self.clocks.ahead_ms + by_ms) / 1000)
        real_time.sleep(0.001)
        if not self.clocks.update():
            raise RuntimeError("a server has not set its clock: it is busy, has paused its clients, or has exited")

    def record(self) -> Record:
        """Start recording the commands that clients send to masters and replicas."""
        self._require_hashslot("record")
        record = Record(self._data_nodes, self._end_record)
        self._records.append(record)
        for node in self._reachable():
            node.call_with_retry("DEBUG", "FAULT", "RECORD", 1)
        return record

    def keys_without_expiry(self, pattern: str | bytes = "*") -> list[bytes]:
        """Return the keys of all masters and databases that match a pattern and never expire, sorted."""
        found = []
        for master in self._writable():
            server = master.twin()  # The control connection stays in database 0.
            try:
                for database in server.info("keyspace"):
                    server.call("SELECT", database.removeprefix("db"))
                    found += [key for key in server.call("KEYS", pattern) if self._time_to_live(server, key) == -1]
            finally:
                server.hang_up()
        return sorted(found)

    def _time_to_live(self, server: Server, key: bytes) -> int:
        return int(server.call("TTL", key))

    def _stop_records(self) -> None:
        for record in list(self._records):
            record.stop()

    def _end_record(self, record: Record) -> None:
        self._records.remove(record)
        if not self._records:
            for node in self._reachable():
                with contextlib.suppress(OSError, ReplyError):  # The test may have left the server in any state.
                    node.call_with_retry("DEBUG", "FAULT", "RECORD", 0)

    def _bring_up_to_date(self, server: Server) -> None:
        super()._bring_up_to_date(server)
        self.clocks.update()
        if server in self._data_nodes and self._records:
            server.call_with_retry("DEBUG", "FAULT", "RECORD", 1)
