"""Snapshots of a running node: taking, sending and loading them. The trio side of cluster.persistence.saver.

Invariants  About RELAY_BYTES_MAX of a snapshot, at most, wait in one replica's output: the child's output is read more
            slowly instead. The end of a snapshot is reported to replication exactly once, after its last byte was
            handed out.
Units       bytes; ``*_unix_s`` seconds since 1970; monotonic ms.
"""

from __future__ import annotations

import contextlib
import errno
import os
from typing import TYPE_CHECKING, BinaryIO

import attrs
import trio

from cluster import clock
from cluster.dialects.families import Family
from cluster.errors import RdbError, UnknownRdbFormat
from cluster.keyspace.effects import Housekeeping
from cluster.machine import MACHINE
from cluster.node.process.cpu_affinity import confine
from cluster.persistence.child import ChildKind, ChildProcess
from cluster.persistence.rdb_reader import LoadCounts, LoadPolicy, RdbParser
from cluster.persistence.saver import SnapshotScheduler
from cluster.persistence.snapshot import BOOKMARK_FIELD, LOAD_SLICE_KEYS, KeyspaceSink, load_file
from cluster.replication.replica import RdbRequirement, Replica
from cluster.replication.server_facts import SaveInfo
from cluster.scripting.functions import Collection, LibraryError

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.keyspace.keyspace import Keyspace
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server

RELAY_BYTES_MAX = 8 << 20
READ_BYTES = 256 << 10
FULL_OUTPUT_PAUSE_S = 0.002
KILLED_LOOK_S = 0.1
_SILENT_CPU_S = 0.1
"""The processor time after which a load serves clients in any case, because other nodes miss a silent node."""
_CREDIT_S = 0.01
"""The most time by which later sleeps of key-load-delay are shortened after a long one."""
_DAMAGE = "Internal error in RDB reading offset "


@attrs.define
class Loading:
    """The progress of a load, for INFO's loading_* fields, and the moment from which clients are served again.

    Like redis-server, a node serves no client before it has loaded ``silent_bytes``. So clients never get LOADING
    because of a small data set.
    """

    total_bytes: int
    silent_bytes: int
    started_unix_s: int = attrs.field(factory=lambda: clock.unix_ms() // 1000)
    started_ms: int = attrs.field(factory=clock.monotonic_ms)
    loaded_bytes: int = 0
    is_async: bool = False
    _silent_until_s: float = attrs.field(factory=lambda: clock.SOURCE.thread_s() + _SILENT_CPU_S)

    def serves_clients(self) -> bool:
        """Return whether the load may be interrupted for other tasks."""
        return self.loaded_bytes >= self.silent_bytes or clock.SOURCE.thread_s() >= self._silent_until_s

    def eta_seconds(self) -> int:
        """Return how many seconds the rest of the load takes at its speed so far."""
        elapsed_ms = clock.monotonic_ms() - self.started_ms
        if not self.loaded_bytes:
            return 1
        left = max(self.total_bytes - self.loaded_bytes, 0)
        return elapsed_ms * left // self.loaded_bytes // 1000


class Snapshots:
    """The snapshots of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.saver = SnapshotScheduler(
            keyspace=server.keyspace,
            settings=server.settings,
            log=self._log,
            child_log=self._log_of_child,
            memory_bytes=server.memory.used_bytes,
            place=self._place,
            functions=server.scripting.functions.sources,
            bookmark=self._bookmark,
            ledger=server.ledger_records.to_save,
            last_save_unix_s=clock.unix_ms() // 1000,
        )
        self.progress: Loading | None = None
        self.is_loading = False
        """True while clients get LOADING, because a data set is being loaded."""
        self.last_load = LoadCounts()
        """The counts of the latest load of a snapshot, from a file or from the master; they grow during the load."""
        self._relaying = False
        self._owed_s = 0.0
        """The time that a load with key-load-delay must still wait; negative if it has waited too long."""

    # State --------------------------------------------------------------------------------------------------

    def child_is_active(self) -> bool:
        """Return whether a child runs, or its snapshot is still being relayed."""
        return self.saver.child is not None or self._relaying

    def disk_snapshot_is_running(self) -> bool:
        """Return whether a child writes a snapshot file."""
        return self.saver.child is not None and self.saver.child.kind is ChildKind.RDB_DISK

    def stream_snapshot_is_running(self) -> bool:
        """Return whether a snapshot is being streamed to replicas."""
        return self._relaying

    def all_data_flushed(self) -> None:
        """Kill a running snapshot of the old data after FLUSHALL. With save points, save the empty data set at once."""
        saver = self.saver
        if saver.rdb_child_is_running:
            saver.kill_child()
        if self._server.settings.save:
            if self.disk_snapshot_is_running():
                self.kill_child()  # Waits for the child's end, so that its file cannot replace the new one.
            # The stream does not have the FLUSHALL yet, and a durable shard may never commit it.
            saver.save(has_place=self._server.durable is None)

    # SAVE and BGSAVE ----------------------------------------------------------------------------------------

    def save(self, *, is_in_transaction: bool = False) -> bool:
        """Write the snapshot file within this call, while no client is served; return whether that succeeded.

        The stream lacks the writes of a running transaction, so a durable shard has no position for that data set.
        """
        saved = self.saver.save(has_place=not is_in_transaction or self._server.durable is None)
        self._server.conditions.refresh()
        return saved

    def start_background_save(self) -> bool:
        """Fork a child that writes the snapshot file; return False if that fails."""
        return self._watch(self.saver.start_background_save())

    def start_disk_snapshot(self, info: SaveInfo, family: Family | None) -> bool:
        """Fork a child that writes the snapshot file for waiting replicas; return False if that fails."""
        return self._watch(self.saver.start_background_save(info, family))

    def _watch(self, started: bool) -> bool:
        child = self.saver.child
        if started and child is not None:
            self.watch_child()
        self._server.conditions.refresh()
        return started

    def watch_child(self) -> None:
        """Set up a child that has just been forked, and watch it until it ends."""
        child = self.saver.child
        if child is not None:
            self._set_up_child(child)
            child.before_close = MACHINE.loop.notify_closing
            self._server.nursery.start_soon(self._watch_child, child)

    def _set_up_child(self, child: ChildProcess) -> None:
        """Record the duration of the fork, and give the child its CPUs and its OOM score."""
        self._server.latency.note(b"fork", child.fork_us)
        self._server.oom_score.adjust_child(child.pid)
        settings = self._server.settings
        is_rewrite = child.kind is ChildKind.AOF
        confine(settings.aof_rewrite_cpulist if is_rewrite else settings.bgsave_cpulist, child.pid)

    async def _watch_child(self, child: ChildProcess) -> None:
        """Process a child's end at once, instead of in the next run of the cron."""
        while self.saver.child is child and child.report_fd >= 0:
            # check_child, or code that kills the child, may close the descriptor during the wait.
            with contextlib.suppress(trio.ClosedResourceError, trio.BusyResourceError, OSError):
                await MACHINE.loop.wait_readable(child.report_fd)
            try:
                self.check_child()
            except Exception:
                self._server.report_exception()
                return  # The cron continues to check the child.
            await trio.sleep(0.001)

    def check_child(self) -> None:
        """Process the child's log lines and its end, and report the outcome to the AOF or to replication."""
        saver = self.saver
        if saver.child is None or self._relaying:
            return
        if saver.child.kind is ChildKind.AOF and self.is_loading:
            return  # The end of a rewrite would change the files that are being loaded.
        ended = saver.poll()
        if ended is None:
            return
        child, child_exit = ended
        server = self._server
        server.conditions.refresh()
        if server.cron is not None:
            server.cron.child_ended()
        if child.kind is ChildKind.AOF:
            server.aof.rewrites.ended(child, child_exit)
        elif child.kind is ChildKind.RDB_DISK:
            self._report_end(child_exit.success, is_streamed=False)
            server.reactor.request_flush()

    def kill_child(self) -> None:
        """Kill the child that makes a snapshot, if any, and wait until it is gone."""
        child = self.saver.child
        if child is not None and child.kind is not ChildKind.AOF:
            if child.kind is ChildKind.RDB_DISK:
                self._server.log.warning("There is a child saving an .rdb. Killing it!")
            child.kill()
            child.wait()
            if not self._relaying:
                self.check_child()

    def check_save_points(self) -> None:
        """Start a snapshot if a save point or BGSAVE SCHEDULE asks for one. The cron calls this ten times a second."""
        now_unix_s = clock.unix_ms() // 1000
        if self._relaying or self.is_loading:
            return
        if self.saver.save_point_due(now_unix_s):
            self.start_background_save()
        elif self.saver.scheduled_save_due(now_unix_s) and self.start_background_save():
            self.saver.bgsave_scheduled = False

    # For replicas -------------------------------------------------------------------------------------------

    def start_stream_snapshot(self, info: SaveInfo, replicas: tuple[Replica, ...], requirement: RdbRequirement) -> bool:
        """Fork a child whose snapshot is relayed to ``replicas``, framed by an EOF mark; return False if that fails."""
        options = self.saver.options(
            info,
            family=replicas[0].announced.family,
            include_keys=RdbRequirement.EXCLUDE_DATA not in requirement,
            functions=()
            if RdbRequirement.EXCLUDE_FUNCTIONS in requirement
            else self._server.scripting.functions.sources(),
        )
        child = self.saver.start_stream(options)
        if child is None:
            return False
        self._set_up_child(child)
        self._relaying = True
        self._server.nursery.start_soon(self._relay, child, replicas)
        return True

    async def _relay(self, child: ChildProcess, replicas: tuple[Replica, ...]) -> None:
        """Pass the child's snapshot on to the replicas that are still connected, then report its end."""
        server = self._server
        mark = MACHINE.process.random_bytes(20).hex().encode()
        header_sent = all_gone = success = False
        server.reactor.tasks_at_work += 1
        try:
            while True:
                await MACHINE.loop.wait_readable(child.data_fd)
                try:
                    chunk = MACHINE.files.read(child.data_fd, READ_BYTES)
                except BlockingIOError:
                    continue
                if not chunk:
                    break
                present = [replica for replica in replicas if replica in server.replication.feed.replicas]
                if not present:
                    server.log.warning("Diskless rdb transfer, last replica dropped, killing fork child.")
                    child.kill()
                    await self._wait_for_end(child)
                    all_gone = True
                    break
                for replica in present:
                    server.replication.send(replica, chunk if header_sent else b"$EOF:%b\r\n%b" % (mark, chunk))
                header_sent = True
                await self._wait_for_room(present, child)
                if child.exit is not None and not child.exit.success:
                    break  # The rest of a failed snapshot is useless.
            if not all_gone:
                for level, text in child.log_lines():  # The child's last log lines come before the next one.
                    self._log_of_child(child.pid, level, text)
                still_up = sum(replica in server.replication.feed.replicas for replica in replicas)
                server.log.warning(f"Diskless rdb transfer, done reading from pipe, {still_up} replicas still up.")
        except Exception:
            server.report_exception()
            child.kill()
        finally:
            MACHINE.loop.notify_closing(child.data_fd)
            MACHINE.files.close(child.data_fd)
            child.data_fd = -1
            child.wait()
            ended = self.saver.poll()
            success = ended is not None and ended[1].success
            self._relaying = False
            server.reactor.tasks_at_work -= 1
        if success:
            for replica in replicas:
                if replica in server.replication.feed.replicas:
                    server.replication.send(replica, mark)
        self._report_end(success, is_streamed=True)
        server.conditions.refresh()
        server.reactor.flush()

    def _report_end(self, success: bool, *, is_streamed: bool) -> None:
        """Let replication continue after a snapshot, for which replicas may be waiting."""
        replication = self._server.replication.engine
        self._server.replication.perform(replication.snapshot_done(success, is_streamed, clock.monotonic_ms()))

    @staticmethod
    async def _wait_for_end(child: ChildProcess) -> None:
        """Wait until a killed child is gone. Checks this ten times a second, as Redis does, and not more often.

        A replica that was dropped for its output reconnects at once. Without the delay, the node would fork for it
        again and again, and drop it from each snapshot.
        """
        while True:
            await trio.sleep(KILLED_LOOK_S)
            if child.poll() is not None:
                return

    async def _wait_for_room(self, replicas: list[Replica], child: ChildProcess | None = None) -> None:
        """Wait until no replica has more than RELAY_BYTES_MAX of unsent output, or until the child has failed."""
        server = self._server
        await trio.lowlevel.checkpoint()
        held: dict[Replica, int] = {}
        while full := [
            replica
            for replica in replicas
            if replica in server.replication.feed.replicas and replica.session.output_bytes() > RELAY_BYTES_MAX
        ]:
            for replica in full:
                if held.get(replica) != replica.session.output_bytes():
                    held[replica] = replica.session.output_bytes()
                    replica.partial_write_since_ms = clock.monotonic_ms()
            await trio.sleep(FULL_OUTPUT_PAUSE_S)
            ended = child.poll() if child is not None else None
            if ended is not None and not ended.success:
                break
        for replica in replicas:
            replica.partial_write_since_ms = None

    def send_snapshot_file(self, replica: Replica) -> bool:
        """Start sending the finished snapshot file; return False if it cannot be opened (the reason is logged)."""
        path = self._path()
        try:
            file = MACHINE.files.open_file(path, "rb")  # Closed by the task that sends it.
        except OSError as failure:
            self._server.log.warning(f"SYNC failed. Can't open/stat DB after BGSAVE: {failure.strerror}")
            return False
        self._server.nursery.start_soon(self._send_file, replica, file)
        return True

    async def _send_file(self, replica: Replica, file: BinaryIO) -> None:
        self._server.reactor.tasks_at_work += 1
        try:
            await self._send_whole_file(replica, file)
        finally:
            self._server.reactor.tasks_at_work -= 1

    async def _send_whole_file(self, replica: Replica, file: BinaryIO) -> None:
        server = self._server
        with file:
            left = MACHINE.files.fstat(file.fileno()).st_size
            server.replication.send(replica, b"$%d\r\n" % left)
            while left:
                try:
                    chunk = file.read(min(READ_BYTES, left))
                    problem = "premature EOF"
                except OSError as failure:
                    chunk = b""
                    problem = failure.strerror or str(failure)
                if replica not in server.replication.feed.replicas:
                    return
                if not chunk:
                    # The replica expects more bytes, and would take the command stream for them.
                    server.log.warning(f"Read error sending DB to replica: {problem}")
                    server.replication.close_replica(replica)
                    return
                left -= len(chunk)
                server.replication.send(replica, chunk)
                await self._wait_for_room([replica])
        if replica in server.replication.feed.replicas:
            server.replication.perform(server.replication.engine.file_sent(replica, clock.monotonic_ms()))
            server.reactor.request_flush()

    # Loading ------------------------------------------------------------------------------------------------

    def begin_loading(self, total_bytes: int, *, is_async: bool = False) -> Loading:
        """Start a load: clients get LOADING from now on, unless ``is_async`` says that the old data is served."""
        silent_bytes = self._server.settings.loading_process_events_interval_bytes
        self.progress = Loading(total_bytes, silent_bytes, is_async=is_async)
        self.is_loading = not is_async
        self._server.conditions.refresh()
        return self.progress

    def end_loading(self) -> None:
        """End a load that is complete or was given up."""
        self.progress = None
        self.is_loading = False
        self._server.conditions.refresh()

    def sink(
        self,
        keyspace: Keyspace,
        *,
        allow_duplicates: bool = False,
        libraries: Collection | None = None,
        on_expired: Callable[[int, bytes], None] | None = None,
    ) -> KeyspaceSink:
        """Create the receiver of a snapshot's content, which adds keys and function libraries to the existing ones."""
        functions = self._server.scripting.functions

        def load_library(source: bytes) -> None:
            try:
                functions.load(source, replace=allow_duplicates, into=libraries)
            except LibraryError as problem:
                text = problem.message.decode("utf-8", "backslashreplace")
                self._server.log.warning(f"Failed loading library, {text}")
                raise RdbError(f"Failed loading library, {text}") from None

        return KeyspaceSink(
            keyspace,
            self._log,
            allow_duplicates=allow_duplicates,
            on_function=load_library,
            on_expired=on_expired,
            settings=self._server.settings,
        )

    def reload(self, client: Client, *, flush: bool, merge: bool) -> bool:
        """Load the snapshot file within this call, into the present keyspace or the emptied one (DEBUG RELOAD).

        Other clients get LOADING meanwhile. Further requests of ``client``, which sent the command, wait.
        """
        server = self._server
        if flush:
            server.tracking.all_keys_gone()
            server.keyspace.flush_all()
            server.scripting.functions.replace_all(Collection())
        sink = self.sink(server.keyspace, allow_duplicates=merge)
        policy = LoadPolicy(
            verify_checksum=server.settings.rdbchecksum and not server.debug.skip_checksum_validation,
            drop_expired_before_ms=None if self._is_replica() else clock.unix_ms(),
            database_count=len(server.keyspace.databases),
            accepts_damage=server.settings.sanitize_dump_payload != "yes",
        )
        loaded_keys = 0
        try:
            progress = self.begin_loading(MACHINE.files.stat(self._path()).st_size)
            for parser in load_file(self._path(), sink, policy, clock.unix_ms() // 1000, self.slice_keys()):
                progress.loaded_bytes = parser.offset
                self.rest_in_load(parser.counts.keys_loaded - loaded_keys, client)
                loaded_keys = parser.counts.keys_loaded
                self.last_load = parser.counts
            server.ledger_records.snapshot_reloaded(parser)
        except (OSError, RdbError) as failure:
            server.log.warning(str(failure))
            return False
        finally:
            self.end_loading()
        return True

    def rest_in_load(self, count: int, client: Client) -> None:
        """Serve the other clients during a load within a command of ``client``, after ``count`` keys or commands.

        Before that, wait as long as key-load-delay demands.
        """
        delay_s = self._delay_s(count)
        if delay_s:
            clock.stand_still(delay_s)
        if delay_s or self._serves_clients():
            self._server.reactor.pump(client)

    def _path(self) -> str:
        return os.path.join(self._server.settings.dir, self._server.settings.dbfilename)

    async def load_at_start(self) -> bool:
        """Load the snapshot file if it exists; return False if it is damaged and the server must not start."""
        server = self._server
        settings = server.settings
        path = self._path()
        if not MACHINE.files.exists(path):
            return True
        began = clock.monotonic_s()
        progress = self.begin_loading(MACHINE.files.stat(path).st_size)
        # A member of a durable shard is no master before it is elected.
        keeps_expired = self._is_replica() or (server.durable is not None and server.durable.is_member)
        policy = LoadPolicy(
            verify_checksum=settings.rdbchecksum,
            drop_expired_before_ms=None if keeps_expired else clock.unix_ms(),
            database_count=len(server.keyspace.databases),
            accepts_damage=server.settings.sanitize_dump_payload != "yes",
        )
        parser: RdbParser | None = None
        loaded_keys = 0
        expired: list[tuple[int, bytes]] = []
        sink = self.sink(server.keyspace, on_expired=lambda database, key: expired.append((database, key)))
        try:
            for parser in load_file(path, sink, policy, clock.unix_ms() // 1000, self.slice_keys()):
                progress.loaded_bytes = parser.offset
                self.last_load = parser.counts
                await self.delay_load(parser.counts.keys_loaded - loaded_keys)
                loaded_keys = parser.counts.keys_loaded
                if server.exit_requested.is_set():
                    return True  # SHUTDOWN during the load: the data is not needed.
        except UnknownRdbFormat as failure:
            server.log.warning(str(failure))
            server.log.warning(f"Fatal error loading the DB: {os.strerror(errno.EINVAL)}. Exiting.")
            return False
        except RdbError as failure:
            self._report_damage(str(failure), parser.offset if parser is not None else 0)
            return False
        except OSError as failure:
            server.log.warning(f"Fatal error loading the DB, check server logs. Exiting.: {failure.strerror}")
            return False
        self.end_loading()  # Not after a failure: LOADING hides the incomplete data set from clients.
        elapsed = clock.monotonic_s() - began
        if parser is not None:
            keys, megabytes = parser.counts.keys_loaded, parser.offset / (1024 * 1024)
            per_second = keys / max(elapsed, 1e-6)
            server.log.notice(f"RDB loading speed: {keys} keys, {megabytes:.2f} MB, {per_second:.0f} keys per second")
        server.log.notice(f"DB loaded from disk: {elapsed:.3f} seconds")
        if parser is not None:
            server.ledger_records.snapshot_loaded(parser)
            self._restore_history(parser)
            # Replicas that continue from this offset still have these keys, and need the deletions.
            for database, key in expired:
                server.replication.feed.feed([(database, Housekeeping((server.keyspace.deletion_word, key)))])
        return True

    def _report_damage(self, text: str, offset: int) -> None:
        """Log the damage as Redis does, and as redis-check-rdb does, which Redis runs on a file that it cannot read."""
        log = self._server.log
        if not text.startswith(_DAMAGE):
            text = f"{_DAMAGE}{offset} -> {text}"
        log.warning(text)
        place, _, reason = text.removeprefix(_DAMAGE).partition(" -> ")
        log.warning("--- RDB ERROR DETECTED ---")
        log.warning(f"[offset {place}] {reason}")
        log.warning("Terminating server after rdb file reading failure.")

    async def delay_load(self, keys: int) -> None:
        """Let other tasks run, and wait as long as key-load-delay demands after ``keys`` keys.

        key-load-delay is a test aid: microseconds for each key, or if it is negative, keys for each microsecond.
        """
        delay_s = self._delay_s(keys)
        if delay_s:
            # A short sleep can take twice as long as ordered. The next ones are shortened by that.
            self._owed_s += delay_s
            began_s = clock.monotonic_s()
            await trio.sleep(max(self._owed_s, 0))
            self._owed_s = max(self._owed_s - (clock.monotonic_s() - began_s), -_CREDIT_S)
        elif self._serves_clients():
            await trio.sleep(0)

    def _serves_clients(self) -> bool:
        return self.progress is None or self.progress.serves_clients()

    def slice_keys(self) -> int:
        """Return how many keys to load at once: fewer if key-load-delay demands a wait after each."""
        delay = self._server.settings.key_load_delay
        return LOAD_SLICE_KEYS if delay == 0 else 1 if delay > 0 else min(-delay, LOAD_SLICE_KEYS)

    def _delay_s(self, keys: int) -> float:
        delay = self._server.settings.key_load_delay
        return max(keys * delay, keys / -delay) / 1e6 if delay else 0.0

    def _restore_history(self, parser: RdbParser) -> None:
        """Restore the replication history that the snapshot names."""
        aux = parser.aux
        replid = aux.get(b"repl-id", b"").decode("ascii", "replace")
        try:
            offset, database = int(aux.get(b"repl-offset", b"")), int(aux.get(b"repl-stream-db", b"0"))
        except ValueError:
            return
        if len(replid) == 40 and offset >= 0:
            if self._server.durable is not None:
                self._server.durable.snapshot_loaded(replid, offset, aux.get(BOOKMARK_FIELD, b""))
            effects = self._server.replication.engine.restore_history(
                replid, offset, database, clock.monotonic_ms(), as_replica=self._is_replica()
            )
            self._server.replication.perform(effects)

    def _is_replica(self) -> bool:
        """Return whether this node is a replica.

        In a cluster, nodes.conf says so: the node connects to its master only after the data is loaded.
        """
        cluster = self._server.cluster
        return self._server.replication.state.is_replica if cluster is None else cluster.myself.is_replica

    # Details ------------------------------------------------------------------------------------------------

    def _place(self) -> SaveInfo | None:
        info = self._server.replication.engine.full_sync.save_info()
        return info

    def _bookmark(self) -> str:
        mode = self._server.durable
        return "" if mode is None else mode.snapshot_bookmark()

    def _log(self, level: str, text: str) -> None:
        getattr(self._server.log, level)(text)

    def _log_of_child(self, pid: int, level: str, text: str) -> None:
        self._server.log.of_child(pid, level, text)
