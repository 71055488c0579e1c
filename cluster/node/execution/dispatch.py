"""The way from a client's bytes to its reply: the fast path, the checks, and the unit of execution.

Fast path   Requests take it while a flag of the client and one of the server (fast_path.py) allow it. The flags are
            computed when the state they depend on changes, not for each command. All other requests go through
            :meth:`Dispatcher.process` and the checks (checks.py).
Invariants  One request runs to completion before the next; its effects are handed to replication as one unit.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from cluster import clock
from cluster.errors import CommandError
from cluster.housekeeping import attempt
from cluster.native.kernel import share_names
from cluster.node.clients.expulsion import drop_large_request, drop_replying_replica, end_after_protocol_error
from cluster.node.execution.checks import CommandChecks, Redirected
from cluster.node.execution.lookahead import FEW, look_ahead
from cluster.resp.encode import QUEUED, error
from cluster.sessions.registry import Command
from cluster.sessions.transactions import discard_transaction
from cluster.slots.hashing import SLOT_COUNT, key_slot, through_hash_tag
from cluster.slots.routing import build_fast_map

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server
    from cluster.sessions.session import Session

_ALL_SLOTS: Final = b"\x01" * SLOT_COUNT
_SLOW_NS: Final = 1_000_000
"""No threshold of LATENCY or the slow log is below a millisecond while the fast path is open: see fast_path.py."""


class Dispatcher:
    """The runner of one server's requests."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._handlers = server.handlers
        self._keyspace = server.keyspace
        self._rows = server.commands.by_spelling
        share_names(list(self._rows))
        self._replication_state = server.replication.state
        self._clock_ns = time.perf_counter_ns
        self._fast_slots = _ALL_SLOTS
        self._fast_slots_version = -1
        self._restricted_slots = 0
        self._depth = 0
        self._checks = CommandChecks(server)
        self.replies_first = server.settings.dialect.replies_first
        self._limits_whole_input = server.settings.dialect.limits_whole_input

    @property
    def is_in_transaction(self) -> bool:
        """True while a transaction or a script runs its commands: the unit's effects are not complete yet."""
        return self._depth > 1

    # Input --------------------------------------------------------------------------------------------------

    def receive(self, client: Client, data: bytes) -> None:
        """Run every request that ``data`` completes; replies are added to ``client.out``."""
        server = self._server
        client.last_active_ms = server.passes.now_ms
        client.received_bytes += len(data)
        parser = client.parser
        if server.fast_path.limits_memory:
            earlier_bytes = parser.buffered_bytes + parser.argument_bytes if parser.pending else 0
            server.memory_limit.charge(earlier_bytes + len(data))
        if client.blocked is not None:
            parser.receive(data)
        elif parser.pending and self._limits_whole_input and self._is_over_limit(client, len(data)):
            drop_large_request(server, client)
            return
        elif client.authenticated:
            requests = parser.feed(data)
            if requests:
                self.run_requests(client, requests, data if parser.is_exact else None)
        else:  # The first request may log the client in, which changes the parser's limits for the next one.
            request = parser.next(data)
            while request is not None and not client.closed:
                self.run_requests(client, [request])
                if client.close_after_reply:
                    return
                request = parser.next()
        if parser.error is not None or parser.pending or (self._limits_whole_input and client.transaction is not None):
            self._check_input(client)

    def _check_input(self, client: Client) -> None:
        """Disconnect a client that broke the protocol, or whose unfinished request or transaction is too large."""
        parser = client.parser
        if parser.error is not None and not client.closed and not client.close_after_reply:
            if client.blocked is None:
                end_after_protocol_error(self._server, client, parser.error)
        elif self._is_over_limit(client, 0) and not client.closed:
            drop_large_request(self._server, client)
        elif parser.pending:
            self._server.client_limit.note(client)

    def _is_over_limit(self, client: Client, arriving_bytes: int) -> bool:
        """Return whether a client's input that has not run yet exceeds client-query-buffer-limit."""
        size = arriving_bytes + client.parser.buffered_bytes
        if self._limits_whole_input and client.transaction is not None:
            size += client.transaction.queued_bytes()
        return size > self._server.settings.client_query_buffer_limit

    def run_requests(self, client: Client, requests: list[list[bytes]], encoded: bytes | None = None) -> None:
        """Run parsed requests in order. The rest waits when the client gets blocked, and is dropped when it closes.

        ``encoded`` is the client's input if it contains exactly these requests, in their usual spelling.
        """
        server = self._server
        index = 0
        while index < len(requests):
            if client.blocked is not None:
                client.queued.extend(requests[index:])
                return
            if client.may_use_fast_path and server.fast_path.is_open:
                index = self.run_fast(client, requests, index, encoded)
                if index == len(requests):
                    return
            elif client.close_after_reply:
                return  # The client sent QUIT in an earlier read, and its last reply is not sent yet.
            elif client.replica is not None and server.durable is not None:
                if server.durable.takes_ack(client, requests[index]):
                    index += 1
                    continue
            self.process(client, requests[index])
            if client.close_after_reply or client.closed:
                return
            index += 1

    def resume(self, client: Client) -> None:
        """Run the requests that a client sent while it was blocked."""
        while client.queued and client.blocked is None and not client.closed and not client.close_after_reply:
            self.process(client, client.queued.popleft())
        if client.blocked is None and not client.closed and not client.close_after_reply:
            self.receive(client, b"")
            if client.out:
                self._server.reactor.schedule_write(client)

    # The fast path -------------------------------------------------------------------------------------------

    def run_fast(self, client: Client, requests: list[list[bytes]], index: int, encoded: bytes | None = None) -> int:
        """Run requests from ``index`` on; return the index of the first that does not qualify for the fast path.

        ``encoded`` is the encoding of all requests, if it is known. The client may be the master.
        """
        server = self._server
        keyspace = self._keyspace
        rows = self._rows
        obeys = client.is_master_link
        fast_slots = _ALL_SLOTS if obeys else self.fast_slots()
        accepts_writes = obeys or server.fast_path.accepts_writes
        limits_memory = server.fast_path.limits_memory and not obeys
        needs_room = limits_memory and server.memory_limit.credit_bytes < 0
        ready = server.blocking.ready
        out = client.out
        defers_messages = self.replies_first and client.subscriptions is not None
        clock_ns = self._clock_ns
        tracks_latency = server.fast_path.tracks_latency
        large_bytes = server.fast_path.large_bytes
        may_be_large = encoded is None or len(encoded) >= large_bytes
        began_ns = clock_ns()
        running: Command | None = None
        running_since = index
        count = len(requests)
        first_index = index
        units: list[tuple[int, list[bytes]]] = []
        """Requests that are propagated as they are, each a unit of its own. They are handed over together."""
        name = key = None
        row: Command | None = None
        slot = 0
        seen = index if count - index >= FEW else count
        while index < count:
            if index == seen:
                seen = look_ahead(requests, index, client.db.table)
            argv = requests[index]
            if argv[0] is not name:  # Repeated names and keys are the same object: see kernel.py.
                name = argv[0]
                row = rows.get(name)
            if row is None or not row.has_fast_path or not row.accepts(len(argv)):
                break
            if row.is_write and not accepts_writes:
                break
            if needs_room and row.is_write and not self._make_room(client, units):
                break
            if row.single_key:
                if argv[1] is not key:
                    key = argv[1]
                    slot = key_slot(key)
                if not fast_slots[slot] and not (row.implies_asking and self._imports(slot)):
                    break
            elif row.has_keys and not self._share_a_fast_slot(client, row, argv, fast_slots):
                break
            if row is not running:
                if row.uses_data and server.fast_path.refuses_data and not obeys:
                    break
                client.shows_data = row.uses_data or (client.shows_data and len(out) > 0)
                if running is not None:
                    now_ns = clock_ns()
                    running.note_durations(now_ns - began_ns, index - running_since, tracks_latency)
                    began_ns = now_ns
                if limits_memory and row.grows_much:
                    server.memory_limit.end_credit()
                    needs_room = True
                running = row
                running_since = index
            row.calls += 1
            client.begin_command()
            earlier_pieces = len(out) if large_bytes >= 0 else 0
            dirty_before = keyspace.dirty
            if defers_messages:
                client.defers_messages = True
            try:
                reply = row.handler(client, argv)  # type: ignore[misc]
                if row.is_write and keyspace.collects_effects and keyspace.dirty != dirty_before:
                    if client.propagated_commands is None and not keyspace.effects:
                        units.append((client.db.index, argv))
                    else:
                        self._collect(client, argv)
            except CommandError as refusal:
                reply = self._handlers.refuse(row, refusal)
            except Exception:
                reply = self._handlers.report_bug(client, argv)
            if keyspace.unpacked:
                keyspace.pack()
            if keyspace.effects or ready:
                self._end_units(client, units)
                if keyspace.effects:
                    self.end_unit()
                    client.write_offset = self._replication_state.master_repl_offset
                    client.aof_position = self._server.aof.position
                if ready:
                    server.blocking.serve()
            if reply is not None:
                out.append(reply)
            if large_bytes >= 0 and (may_be_large or reply is None or len(reply) >= large_bytes):
                size = sum(map(len, out[earlier_pieces:])) if reply is None else len(reply)
                self._handlers.note_sizes(client, row, argv, size)
            if defers_messages:
                client.push_deferred()
            index += 1
        if units:
            self._end_units(client, units, encoded if len(units) == count else None)
        if running is not None:
            elapsed_ns = clock_ns() - began_ns
            client.last_command = running.name
            server.statistics.commands += index - first_index
            client.commands_run += index - first_index
            calls = index - running_since
            running.note_durations(elapsed_ns, calls, tracks_latency)
            if elapsed_ns > _SLOW_NS and elapsed_ns // calls >= server.fast_path.slow_us * 1000:
                self._handlers.note_slow(client, running, requests[index - 1], elapsed_ns // calls // 1000)
        return index

    def _make_room(self, client: Client, units: list[tuple[int, list[bytes]]]) -> bool:
        """Evict keys if a write needs it. Return False if it must pass the checks."""
        limit = self._server.memory_limit
        if limit.has_room():
            return True
        self._end_units(client, units)  # The deletions come after them.
        return limit.make_room()

    def _end_units(self, client: Client, units: list[tuple[int, list[bytes]]], encoded: bytes | None = None) -> None:
        """Hand over the collected requests, each a unit of its own, before later effects."""
        if units:
            self._server.passes.replicate_requests(units, encoded)
            units.clear()
            client.write_offset = self._replication_state.master_repl_offset
            client.aof_position = self._server.aof.position

    def fast_slots(self) -> bytes:
        """Return a byte for each slot: 1 if every client may use the slot here without :func:`route`."""
        cluster = self._server.cluster
        if cluster is not None and cluster.routing_version != self._fast_slots_version:
            self._fast_slots = build_fast_map(cluster, self._restricted_slots)
            self._fast_slots_version = cluster.routing_version
        return self._fast_slots

    def restrict_slots(self, slots: int) -> None:
        """Keep the requests for these slots, one bit each, off the fast path. A whole move restricts them."""
        self._restricted_slots, self._fast_slots_version = slots, -1

    def _imports(self, slot: int) -> bool:
        """Return whether :func:`route` lets a client with ASKING use any single key of this slot, which moves here."""
        cluster = self._server.cluster
        if cluster is None or cluster.health or slot not in cluster.importing:
            return False
        owner = cluster.owners[slot]
        return owner is not None and owner is not cluster.myself

    def _share_a_fast_slot(self, client: Client, row: Command, argv: list[bytes], fast_slots: bytes) -> bool:
        """Return whether the keys of a multi-key request may be used here; in cluster mode they must share one slot."""
        first, last, step = row.first_key, row.last_key, row.key_step
        if first == 0:
            return False
        key = argv[first]
        slot = key_slot(key)
        if not fast_slots[slot]:
            return False
        if self._server.cluster is None:
            return True
        others = argv[first + step : last + 1 if last >= 0 else len(argv) + last + 1 : step]
        head = through_hash_tag(key)
        for other in others:  # noqa: SIM110 - A generator would cost more than the loop.
            if not (head and other.startswith(head)) and key_slot(other) != slot:
                return False
        return True

    # The checks ---------------------------------------------------------------------------------------------

    def process(self, client: Client, argv: list[bytes]) -> None:
        """Check and run one request; its reply, if any, is added to the client's output."""
        server = self._server
        server.keyspace.now_ms = clock.unix_ms()
        client.request = argv
        server.tracking.begin_command(client)
        has_faults = server.fast_path.has_faults
        if has_faults:
            server.faults.record(client, argv)
        try:
            row = self._checks.admit(client, argv)
            client.defers_messages = self.replies_first
            reply = None if row is None else self._queue_or_run(client, row, argv)
        except CommandError as refusal:
            reply = self._encode_refusal(client, refusal)
        server.passes.has_changes = True
        if client.blocked is None:
            client.request = None
        if client.asking and client.transaction is None and client.blocked is None and argv[0].lower() != b"asking":
            client.asking = False  # ASKING is valid for one command, served or refused, or for one transaction.
            client.refresh_fast_path()
        if client.reply_mode != b"on":
            reply = self._apply_reply_mode(client, argv, reply)
            if server.durable is not None and client.shows_data and not client.out and not client.is_master_link:
                client.out.append(b"")  # Later replies wait behind the suppressed one.
                server.reactor.schedule_write(client)
        if has_faults:
            reply = server.faults.of_commands.after(client, reply)
        if reply is not None:
            if client.replica is not None:
                # A reply would corrupt the snapshot or the stream that this connection carries.
                drop_replying_replica(server, client, reply)
            else:
                client.out.append(reply)
                server.reactor.schedule_write(client)
        client.push_deferred()
        server.tracking.end_command(client)
        if server.keyspace.effects:
            self.end_unit()
        if server.blocking.ready and not server.scripting.is_busy:
            server.blocking.serve()

    def _encode_refusal(self, client: Client, refusal: CommandError) -> bytes:
        """Return the error of a refused request. The refusal breaks an open transaction; a refused EXEC ends it."""
        message = refusal.message
        if client.transaction is not None:
            client.transaction.broken = True
        if client.last_command == b"exec" and not isinstance(refusal, Redirected):
            discard_transaction(client)
            message = b"EXECABORT Transaction discarded because of: " + message.removeprefix(b"ERR ")
        self._server.statistics.count_error(message)
        return error(message)

    @staticmethod
    def _apply_reply_mode(client: Client, argv: list[bytes], reply: bytes | None) -> bytes | None:
        """Drop a reply as CLIENT REPLY OFF or SKIP demands. SKIP drops its own reply and that of the next request."""
        if client.reply_mode == b"off" or client.blocked is not None:
            return None
        if client.reply_mode == b"skip":
            client.reply_mode = b"skipping"
            return None
        client.reply_mode = b"on"
        client.refresh_fast_path()
        return None

    def _queue_or_run(self, client: Client, row: Command, argv: list[bytes]) -> bytes | None:
        """Queue a request that passed the checks if a transaction is open; run it otherwise."""
        transaction = client.transaction
        if transaction is not None and not row.is_never_queued:
            if not (transaction.broken or client.watch_broken):  # A broken one never runs: save the memory.
                transaction.queue.append((row, argv))
            return QUEUED
        if self._server.fast_path.counts_slot_usage:
            return self._server.slot_usage.run(client, row, argv)
        return self.run(client, row, argv)

    # Running ------------------------------------------------------------------------------------------------

    def run(self, client: Session, row: Command, argv: list[bytes]) -> bytes | None:
        """Run a command that passed the checks, and collect its effects. Return the encoded reply or error."""
        server = self._server
        keyspace = server.keyspace
        dirty_before = keyspace.dirty
        if client.no_touch and row.has_keys and row.name != b"touch":
            keyspace.clock.notes_uses = False
        imports = client.is_import_source and self._depth == 0 and server.settings.import_mode
        if imports:
            server.fast_path.obey_master(True)
        self._depth += 1
        try:
            reply = self._handlers.call(client, row, argv)
        finally:
            self._depth -= 1
            if imports:
                server.fast_path.obey_master(False)
            keyspace.clock.notes_uses = keyspace.notes_uses
        if client.tracking is not None:
            server.tracking.remember(client, row, argv)
        if keyspace.collects_effects and not client.has_failed and not client.prevent_propagation:
            if keyspace.dirty != dirty_before or client.propagated_commands is not None:
                self._collect(client, argv, row)
        if self._depth == 0 and keyspace.effects:
            self.end_unit(is_atomic=not row.touches_arbitrary_keys)
            client.write_offset = self._replication_state.master_repl_offset
            client.aof_position = self._server.aof.position
        return reply

    def _collect(self, client: Session, argv: list[bytes], row: Command | None = None) -> None:
        """Add the effects of the command that just ran to those of the unit."""
        effects = client.propagated_commands
        keyspace = self._server.keyspace
        index = client.db.index
        if effects is None:
            if row is None or row.is_write:
                keyspace.effects.append((index, argv))
        else:
            keyspace.effects.extend((index, effect) for effect in effects)

    def end_unit(self, *, is_atomic: bool = True) -> None:
        """Hand the effects of the unit of execution that just ended to replication and the AOF.

        ``is_atomic`` is False for independent effects, such as keys that expired during a SCAN. Each is then a unit.
        """
        keyspace = self._server.keyspace
        effects, keyspace.effects = keyspace.effects, []
        if is_atomic:
            self._server.passes.replicate(effects)
        else:
            for effect in effects:
                attempt(self._server.report_exception, self._server.passes.replicate, [effect])
