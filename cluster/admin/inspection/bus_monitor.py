"""``monitor``: prints the messages on the cluster bus as they are sent, merged from all nodes.

Each node has a thread that reads its CLUSTER MONITOR and reconnects when it ends. A message is printed as its sender
reports it. If the sender has no listener, as a Redis node cannot, the reports of its receivers are printed instead.
"""

from __future__ import annotations

import contextlib
import heapq
import re
import time
from collections import deque
from functools import partial
from typing import Final, NamedTuple

from cluster.admin.address import Address
from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.connection import Connection, call, connect
from cluster.admin.errors import AdminError, Refused, ReplyError, UnexpectedReply
from cluster.admin.inspection.history_merge import clock_ahead_ms
from cluster.admin.nodes.view import read_nodes, require_cluster_mode
from cluster.admin.printable import printable_name
from cluster.base import clock
from cluster.base.machine import MACHINE

MERGE_DELAY_MS: Final = 200
"""The time for which a record waits for earlier ones from other nodes."""
_BROADCAST_US: Final = 20_000
_POLL_S: Final = 0.05
_RECONNECT_MS: Final = 200
_DISCOVERY_MS: Final = 1000
_SILENCE_S: Final = 86_400
_NODE_ID: Final = re.compile(r"\b[0-9a-f]{40}\b")


class MonitorEntry(NamedTuple):
    unix_us: int
    """On this machine's clock."""
    node_id: str
    action: str
    """``sent``, ``received`` or ``logged``; or ``notice`` for a remark on the connection to the node."""
    peers: tuple[str, ...]
    text: str


class _Listener:
    def __init__(self, monitor: Monitor, node_id: str) -> None:
        self._monitor, self._node_id = monitor, node_id
        self.connection: Connection | None = None
        self.is_listening = False
        self.refusal = ""
        self.has_tried = False

    def run(self) -> None:
        monitor, last_problem = self._monitor, ""
        while not monitor.has_ended and self._node_id in monitor.addresses:
            try:
                self._listen(is_back=bool(last_problem))
            except AdminError as error:
                self.refusal = error.text if isinstance(error, ReplyError) else ""
                problem = _explain(self.refusal) if self.refusal else "does not answer"
                if self.is_listening or problem != last_problem:
                    self._notice("has closed the connection" if self.is_listening else problem)
                last_problem = problem
            finally:
                self.is_listening, self.has_tried = False, True
                if self.connection is not None:
                    self.connection.close()
            monitor.pause(10 * _DISCOVERY_MS if self.refusal else _RECONNECT_MS)

    def _listen(self, *, is_back: bool) -> None:
        monitor = self._monitor
        address = monitor.addresses.get(self._node_id)
        if address is None:
            return
        self.connection = link = connect(address, monitor.context.credentials)
        asked_ms = clock.system_unix_ms()
        match call(link, "CLUSTER", "MONITOR", *["HEARTBEATS"] * monitor.with_heartbeats):
            case [bytes(node_id), int(node_us)] if node_id.decode("latin-1") == self._node_id:
                ahead_us = 1000 * clock_ahead_ms(node_us // 1000, asked_ms, clock.system_unix_ms())
            case _:  # Another node has the address now.
                raise UnexpectedReply(address, "CLUSTER MONITOR")
        self.is_listening, self.has_tried, self.refusal = True, True, ""
        if is_back:
            self._notice("is now being monitored")
        while not monitor.has_ended:
            match link.receive(_SILENCE_S):
                case [int(node_us), bytes(action), list(peers), bytes(text)]:
                    ids = tuple(peer.decode(errors="replace") for peer in peers if isinstance(peer, bytes))
                    words = action.decode("latin-1"), ids, text.decode(errors="replace")
                    monitor.arrived.append(MonitorEntry(node_us - ahead_us, self._node_id, *words))
                case _:
                    raise UnexpectedReply(address, "CLUSTER MONITOR")

    def _notice(self, text: str) -> None:
        self._monitor.arrived.append(MonitorEntry(clock.system_unix_us(), self._node_id, "notice", (), text))


def _explain(refusal: str) -> str:
    if refusal.lower().startswith("err unknown"):
        return "has no CLUSTER MONITOR, so only what it sends to monitored nodes is shown"
    return f"refuses CLUSTER MONITOR: {refusal}"


class Monitor:
    """The listeners of all nodes, and the records that they have read."""

    def __init__(self, context: Context, *, with_heartbeats: bool) -> None:
        self.context, self.with_heartbeats = context, with_heartbeats
        self.addresses: dict[str, Address] = {}
        self.arrived: deque[MonitorEntry] = deque()
        self.has_ended = False
        self._names: dict[str, str] = {}
        """The address of each node that was ever listed."""
        self._listeners: dict[str, _Listener] = {}
        self._records: dict[int, MonitorEntry] = {}
        """The records that are not printed yet, by their numbers."""
        self._waiting: list[tuple[int, int]] = []
        """A heap of their times and numbers."""
        self._latest: dict[str, int] = {}
        """The number of each node's latest record."""
        self._count = 0
        self._discovery: Connection | None = None

    def run(self, contact: Address, duration_ms: int | None) -> None:
        """Print records until the time is over, the user interrupts, or the output cannot be written."""
        link = self._discovery = connect(contact, self.context.credentials)
        try:
            require_cluster_mode(link)
            self._discover(link)
            self._await_listeners()
            MACHINE.process.start_thread(partial(self._keep_discovering, link))
            started_ms = self.context.now_ms()
            with contextlib.suppress(KeyboardInterrupt):
                while duration_ms is None or self.context.now_ms() - started_ms < duration_ms:
                    self._print(clock.system_unix_us() - 1000 * MERGE_DELAY_MS)
                    self.context.sleep_s(_POLL_S)
            self._print(None)
        finally:
            self.has_ended = True
            for connection in (self._discovery, *(each.connection for each in list(self._listeners.values()))):
                if connection is not None:
                    connection.interrupt()

    def pause(self, duration_ms: int) -> None:
        self.context.wait_until(lambda: self.has_ended, duration_ms, 50)

    def _await_listeners(self) -> None:
        listeners = self._listeners.values()
        self.context.wait_until(lambda: all(each.has_tried for each in listeners), _DISCOVERY_MS, 10)
        if all(each.refusal for each in listeners):
            raise Refused(
                f"[ERR] No node can be monitored: {printable_name(next(iter(listeners)).refusal)}",
                hint="This needs Hashslot without strict-compatibility, and the permission for MONITOR.",
            )
        self.context.console.complain(
            f"Monitoring the cluster bus of {counted(len(listeners), 'node')}. Press Ctrl-C to stop."
        )

    def _discover(self, link: Connection) -> None:
        """Start a listener for each new node in the table of ``link``'s node."""
        rows = [row for row in read_nodes(link) if row.is_myself or (row.host and not row.is_in_handshake)]
        if len(rows) == 1 < len(self.addresses):
            raise Refused("The node has left the cluster.")
        self.addresses = {row.node_id: link.address if row.is_myself else row.address for row in rows}
        self._names = self._names | {node_id: str(address) for node_id, address in self.addresses.items()}
        for node_id in self.addresses.keys() - self._listeners.keys():
            self._listeners[node_id] = listener = _Listener(self, node_id)
            MACHINE.process.start_thread(partial(self._run_listener, node_id, listener))

    def _run_listener(self, node_id: str, listener: _Listener) -> None:
        listener.run()
        del self._listeners[node_id]

    def _keep_discovering(self, link: Connection) -> None:
        failures = 0
        while not self.has_ended:
            self.pause(_DISCOVERY_MS)
            try:
                self._discover(link)
            except AdminError:
                link.close()
                failures += 1
                addresses = list(self.addresses.values())
                with contextlib.suppress(AdminError):
                    link = self._discovery = connect(addresses[failures % len(addresses)], self.context.credentials)
        link.close()

    def _queue(self, record: MonitorEntry) -> None:
        """Add a record. A node broadcasts a PONG as one message for each receiver, and these share a line."""
        number = self._latest.get(record.node_id, 0)
        last = self._records.get(number)
        if last is not None and _continues(last, record):
            self._records[number] = last._replace(peers=last.peers + record.peers)
            return
        self._count += 1
        self._records[self._count], self._latest[record.node_id] = record, self._count
        heapq.heappush(self._waiting, (record.unix_us, self._count))

    def _print(self, until_us: int | None) -> None:
        while self.arrived:
            record = self.arrived.popleft()
            sender = self._listeners.get(record.peers[0]) if record.action == "received" and record.peers else None
            if sender is None or not sender.is_listening:
                self._queue(record)
        while self._waiting and (until_us is None or self._waiting[0][0] <= until_us):
            record = self._records.pop(heapq.heappop(self._waiting)[1])
            self.context.console.line(format_record(record, self._names))
        self.context.console.flush()
        if self.context.console.output_error is not None:  # As in ``monitor | grep -m 1 FAIL``.
            raise self.context.console.output_error


def _continues(last: MonitorEntry, record: MonitorEntry) -> bool:
    """Return whether a record repeats the preceding message of its node for further receivers."""
    is_same = last.action == record.action == "sent" and last.text == record.text
    return is_same and record.unix_us - last.unix_us <= _BROADCAST_US and set(last.peers).isdisjoint(record.peers)


def format_record(record: MonitorEntry, names: dict[str, str]) -> str:
    """Return a line such as ``10:15:02.114 7003 -> 7001 7002  FAIL 7000``.

    Nodes are named by their ports if all are on one host, and otherwise by their addresses.
    """
    is_one_host = len({name.rpartition(":")[0] for name in names.values()}) == 1

    def name_of(found: re.Match[str]) -> str:
        name = names.get(found[0], found[0][:8])
        return name.rpartition(":")[2] if is_one_host else name

    peers = " ".join(sorted(_NODE_ID.sub(name_of, peer) for peer in record.peers))
    subject = {
        "sent": f"{record.node_id} -> {peers} ",
        "received": f"{peers} -> {record.node_id} ",
        "logged": f"{record.node_id} logs:",
    }.get(record.action, record.node_id)
    seconds, rest_us = divmod(record.unix_us, 1_000_000)
    moment = time.strftime("%H:%M:%S", MACHINE.process.local_time(seconds))
    return printable_name(f"{moment}.{rest_us // 1000:03} {_NODE_ID.sub(name_of, f'{subject} {record.text}')}")
