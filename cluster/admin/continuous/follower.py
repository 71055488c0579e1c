"""``backup --follow``: records a restore point each second, and starts and stops the recorders of the streams.

After its first usable point, no failure of a node or of the disk ends the follower: it reports the failure, and tries
again. Before that, a failure that only the operator can fix ends it. SIGTERM and Ctrl-C end it after a last point.

Times are monotonic milliseconds, unless their name says Unix.
"""

from __future__ import annotations

import contextlib
import signal
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from cluster.admin.address import Address
from cluster.admin.amounts import short_bytes
from cluster.admin.backups.point_in_time import cause_of
from cluster.admin.backups.users import read_users_of
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call, call_text, info_field
from cluster.admin.continuous import unknown_commands
from cluster.admin.continuous.archive import METRICS_NAME, PointLog, WritableArchive
from cluster.admin.continuous.catalog import Base, Position, Segment
from cluster.admin.continuous.health import metrics_text
from cluster.admin.continuous.journal import Journal
from cluster.admin.continuous.links import ANSWER_TIMEOUT_S
from cluster.admin.continuous.points import Indexes, Point, Users
from cluster.admin.continuous.pruning import Pruner
from cluster.admin.continuous.recorder import Ended, Event, Forked, NewCommand, Recorder, Stored
from cluster.admin.continuous.steering import Kind, Node, Situation, Start, Steering, new_branches
from cluster.admin.continuous.survey import Observation, Survey, open_survey
from cluster.admin.continuous.times import time_text
from cluster.admin.errors import AdminError, ConnectionLost, NodeError, Refused, ReplyError
from cluster.admin.nodes.versions import hashslot_release, is_hashslot
from cluster.admin.printable import printable_name
from cluster.base.clock import unix_ms
from cluster.base.machine import MACHINE

POINT_MS: Final = 1000
_RETRY_MS: Final = 200
"""The time between two attempts while there is no point, or a shard is not recorded."""
_WAKE_S: Final = 0.1
_USERS_MS: Final = 5000
_METRICS_MS: Final = 5000
_LAST_POINT_MS: Final = 2500
"""The time for which a follower that was told to stop waits for the streams to reach its last point."""
_PENDING_MAX: Final = 100_000
_DAY_MS: Final = 86_400_000
_DENIALS: Final = ("NOPERM", "NOAUTH", "WRONGPASS", "ERR unknown command")
_DISK: Final = "disk"
_DIRECTORY: Final = "directory"
_LAG_MS: Final = 20_000
_SMALL_BACKLOG_BYTES: Final = 64 << 20


class Schedule(NamedTuple):
    """The periods that follow from the retention time. They shrink with it, so that old files can be deleted."""

    keep_ms: int

    @property
    def base_ms(self) -> int:
        return max(min(self.keep_ms, _DAY_MS), 5000)

    @property
    def file_ms(self) -> int:
        return max(self.base_ms // 24, 2000)


def follow(context: Context, contact: Address, path: str, keep_days: float, *, with_users: bool) -> bool:
    """Record until a signal arrives. Return False if the backup is failing at that time."""
    with contextlib.ExitStack() as stack:
        signals: list[int] = []
        for number in (signal.SIGTERM, signal.SIGINT):
            MACHINE.process.on_signal(number, lambda number, _frame: signals.append(number))
        survey = stack.enter_context(contextlib.closing(open_survey(context, contact, path)))
        archive = WritableArchive(path, stack)
        follower = Follower(context, archive, survey, Schedule(round(keep_days * _DAY_MS)), with_users)
        stack.callback(follower.close)
        context.console.info(f">>> Following {contact} into {path}, and keeping {keep_days:g} days")
        context.console.flush()
        while not signals:
            follower.step()
        return follower.finish()


class Follower:
    def __init__(
        self, context: Context, archive: WritableArchive, survey: Survey, schedule: Schedule, with_users: bool
    ) -> None:
        self._context, self._archive, self._survey, self._schedule = context, archive, survey, schedule
        self._catalog = archive.read_catalog()
        self._steering = Steering(self._catalog, schedule.base_ms)
        self._log = PointLog(archive, schedule.file_ms)
        self._journal = Journal(context, self._log)
        self._pruner = Pruner(archive, self._catalog, schedule.keep_ms)
        self._checker = unknown_commands.Checker(context)
        self._recorders: list[Recorder] = []
        self._events: deque[tuple[Recorder, Event]] = deque()
        self._pending: deque[Point] = deque(maxlen=_PENDING_MAX)
        """The points that the streams have not reached yet."""
        self._usable: Point | None = None
        self._reported_unix_ms = 0
        """The time of the last usable point that was recorded while nothing was failing."""
        self._unknown: dict[str, Position] = {}
        """The commands that a replay lacks, each with a position behind its first use since the last base."""
        self._users = None if with_users else Users()
        self._with_users = with_users
        self._due_ms: dict[str, int] = {}
        self._has_told_backlog = False
        self._journal.note("backup --follow has started.")

    def step(self) -> None:
        """Record a point, steer the recorders, and wait until that is due again."""
        began_ms = self._context.now_ms()
        observation = self._survey.observe()
        self._take_events()
        self._record_point(observation)
        is_settled = self._steer(observation)
        self._tend(observation)
        due_ms = began_ms + (POINT_MS if is_settled else _RETRY_MS)
        # A backlog lasts only seconds under load, so the end of a stream must not wait for the next point.
        while not self._take_events() and (left_ms := due_ms - self._context.now_ms()) > 0:
            self._context.sleep_s(min(_WAKE_S, left_ms / 1000))

    def finish(self) -> bool:
        """Record a last point, and end the recorders."""

        def has_received_all() -> bool:
            received = dict(one.state.position for one in self._recorders if one.has_stream)
            wanted = self._pending[-1].positions if self._pending else ()
            return all(received.get(replid, offset) >= offset for replid, offset in wanted)

        self._record_point(self._survey.observe())
        self._context.wait_until(has_received_all, _LAST_POINT_MS, 20)
        self._end_recorders()
        self._journal.note("backup --follow was stopped.")
        last = self._usable and self._usable.ended_ms
        self._context.console.result({"last_point_unix_ms": last})
        self._report_health(self._survey.observe().nodes)
        if failures := self._journal.failures:
            raise Refused(f"[ERR] Stopped while the backup was failing. {failures[0]}")
        if last is None:
            raise Refused("[ERR] Stopped before the first restore point.")
        self._context.console.ok(f"[OK] Stopped. The last restore point is {time_text(last)}.")
        return True

    def close(self) -> None:
        with contextlib.suppress(AdminError):
            self._end_recorders()
        with contextlib.suppress(OSError, AdminError):
            self._log.close()

    def _end_recorders(self) -> None:
        for recorder in self._recorders:
            recorder.stop()
        while self._recorders:
            self._context.sleep_s(0.01)
            self._take_events()

    def _is_due(self, job: str, period_ms: int) -> bool:
        now_ms = self._context.now_ms()
        if is_due := now_ms >= self._due_ms.get(job, now_ms):
            self._due_ms[job] = now_ms + period_ms
        return is_due

    # Points

    def _record_point(self, observation: Observation) -> None:
        point = observation.point
        if point is not None and self._with_users and (self._users is None or self._is_due("users", _USERS_MS)):
            self._read_users(point)
        if point is None or self._users is None:
            self._journal.lasting("point", f"There is no restore point: {observation.problem or 'users are unknown'}.")
            return
        self._journal.resolved("point", "Restore points are recorded again.")
        point = point._replace(users=self._users, indexes=self._read_indexes(point, observation.nodes))
        if self._journal.append(point):
            self._pending.append(point)
            self._confirm_points()
        if self._pending:
            text = "New restore points cannot be used yet: a shard's base snapshot is not saved, or its recording lags."
            self._journal.lasting("lag", text, after_ms=_LAG_MS)

    def _read_users(self, point: Point) -> None:
        links = {str(link.address): link for link in self._survey.links.connected()}
        masters = dict.fromkeys(shard.address for shard in point.shards)
        try:
            saved = read_users_of([links[address] for address in masters if address in links])
        except NodeError as failure:
            self._survey.links.drop(failure)
            return
        self._users = Users(saved.rules, dict(saved.left_out))
        if saved.left_out:
            name, reason = saved.left_out[0]
            text = f"The user {printable_name(name)} is left out, so a restore needs --no-users: {reason}."
            self._journal.lasting("users", text, after_ms=_USERS_MS // 2)
        else:
            self._journal.resolved("users", "All users are saved again.")

    def _read_indexes(self, point: Point, nodes: Sequence[Node]) -> Indexes | None:
        master = next(node for node in nodes if str(node.address) == point.shards[0].address)
        if not (point.shards[0].node_id and is_hashslot(master.info)):
            return None
        try:
            commands = _index_commands(self._survey.links.link(master.address))
        except AdminError as failure:
            if isinstance(failure, ConnectionLost):
                self._survey.links.drop(failure)
            reason = cause_of(failure).removeprefix("[ERR] ").removesuffix(".")
            self._journal.lasting("indexes", f"The search indexes are left out: {reason}.")
            return Indexes(left_out=reason)
        self._journal.resolved("indexes", "The search indexes are saved again.")
        return Indexes(tuple(tuple(word.decode("utf-8", "surrogateescape") for word in words) for words in commands))

    def _confirm_points(self) -> None:
        """Find the newest usable point. The pending ones before it no longer matter."""
        point = next((point for point in reversed(self._pending) if point.is_usable(self._catalog)), None)
        if point is None:
            return
        while self._pending.popleft() is not point:
            pass
        if self._usable is None:
            self._journal.say(f"The first restore point is {time_text(point.ended_ms)}.")
        self._usable = point
        self._journal.resolved("lag", "New restore points can be used again.")
        self._journal.resolved(_DISK, "The disk works again.")
        if not self._journal.failures:
            self._reported_unix_ms = point.ended_ms

    # Streams

    def _steer(self, observation: Observation) -> bool:
        """Start and stop recorders. Return False if the next look at the nodes should come soon."""
        try:
            for branch in new_branches(self._catalog, observation.nodes, has_point=observation.point is not None):
                self._archive.write_branch(branch)
                self._catalog.add(branch)
            free_bytes = MACHINE.files.free_bytes(self._archive.path)
        except OSError as error:
            self._disk_has_failed(_DIRECTORY, error)
            return True
        self._journal.resolved(_DIRECTORY, "")
        recordings = [(recorder.state, recorder) for recorder in self._recorders]
        orders = self._steering.decide(
            Situation(
                observation.nodes,
                [state for state, _ in recordings],
                self._context.now_ms(),
                unix_ms(),
                free_bytes,
                has_point=observation.point is not None,
                is_connecting=self._survey.links.is_connecting,
            )
        )
        for state, recorder in recordings:
            if any(state is stop for stop in orders.stops):
                recorder.stop()
        for obstacle in orders.obstacles:
            if obstacle.is_permanent and self._usable is None:
                raise Refused(f"[ERR] {obstacle.text}")
        self._journal.standing("obstacle", [obstacle.text for obstacle in orders.obstacles])
        for start in orders.starts:
            self._start(start)
        return observation.point is not None and not orders.is_waiting

    def _start(self, start: Start) -> None:
        source = start.source
        recorder = Recorder(self._context, self._archive, start, self._schedule.file_ms, self._events)
        if unknown_commands.may_send_unknown(source.info):
            recorder.scanner = unknown_commands.NameScanner()
        MACHINE.process.start_thread(recorder.run)
        self._recorders.append(recorder)
        if start.kind is Kind.FULL_SYNC and self._catalog.end_of(source.replid) is not None:
            self._journal.warn(f"The backlog of {source.address} lacks the missed writes. Raise repl-backlog-size.")
        if start.kind is not Kind.BASE:
            self._journal.say(f"Reading from the {'master' if source.is_master else 'replica'} {source.address}.")
        if not self._has_told_backlog and (size := source.number("repl_backlog_size")) < _SMALL_BACKLOG_BYTES:
            self._has_told_backlog = True
            self._journal.say(
                f"repl-backlog-size is {short_bytes(size)}. If a shard gets more writes than that while the backup is "
                "interrupted, it needs a new base snapshot, and the time until then cannot be restored."
            )

    def _take_events(self) -> bool:
        """Return whether a stream has ended."""
        has_ended = False
        while self._events:
            recorder, event = self._events.popleft()
            source = recorder.start.source
            match event:
                case Forked(position):
                    self._steering.note_fork(position.replid, self._context.now_ms())
                    if recorder.start.kind is not Kind.BASE:
                        self._journal.note(f"The stream of {source.address} begins with a new base snapshot.")
                case Stored(Base() as base):
                    self._catalog.add(base)
                    self._steering.note_base(base.replid, recorder.start.kind)
                    self._journal.say(f"Saved a base snapshot of {short_bytes(base.size)} from {source.address}.")
                    self._forget_unknown_before(base)
                    self._confirm_points()
                case Stored(Segment() as segment):
                    self._catalog.add(segment)
                    self._journal.resolved(f"stream {source.replid}", "")
                    self._confirm_points()
                case NewCommand(name):
                    self._checker.check(name.decode(), source, recorder.state.position)
                case Ended(failure):
                    self._recorders.remove(recorder)
                    has_ended |= recorder.has_stream and not isinstance(failure, OSError)
                    self._recorder_has_ended(recorder, failure)
        return has_ended

    def _recorder_has_ended(self, recorder: Recorder, failure: Exception | None) -> None:
        source = recorder.start.source
        is_brief = self._context.now_ms() - recorder.started_ms < _RETRY_MS
        if isinstance(failure, OSError) or (failure and (is_brief or not recorder.has_stream)):
            self._steering.note_failure(source.replid, self._context.now_ms())
        if isinstance(failure, OSError):
            self._disk_has_failed(_DISK, failure)
        elif isinstance(failure, AdminError):
            is_denied = isinstance(failure, ReplyError) and failure.text.startswith(_DENIALS)
            if is_denied and self._usable is None:
                raise Refused(f"[ERR] No backup: {cause_of(failure)}", "The user needs REPLCONF and PSYNC.")
            if not recorder.is_stopping:
                text = f"A stream is interrupted: {cause_of(failure)}."
                self._journal.lasting(f"stream {source.replid}", text, after_ms=0)
        elif failure is not None:
            raise failure

    def _disk_has_failed(self, key: str, error: OSError) -> None:
        self._journal.failing(key, f"Cannot write to {self._archive.path}: {error.strerror}.")

    # Commands that a replay lacks

    def _note_unknown(self) -> None:
        for name, source, position in self._checker.take_unknown():
            self._unknown[f"{name} {position.replid}"] = position
            text = (
                f"The stream of {source} has the command {name.upper()}, which Hashslot cannot replay. "
                "No later point can be restored until that shard has a new base snapshot."
            )
            self._journal.failing(f"{name} {position.replid}", text, is_warning=True)

    def _forget_unknown_before(self, base: Base) -> None:
        """Look for unknown commands anew behind a base. It has their results, so a replay no longer meets them."""
        lineage = self._catalog.lineage(base.replid)
        followed = {replid for one in self._recorders for replid in self._catalog.lineage(one.state.position.replid)}
        for key, (replid, offset) in list(self._unknown.items()):
            if (replid in lineage and offset <= base.offset) or replid not in followed:
                del self._unknown[key]
                self._journal.resolved(key, "")
        for recorder in self._recorders:
            if recorder.scanner and recorder.state.position.replid == base.replid:
                recorder.scanner = unknown_commands.NameScanner()

    # Retention and monitoring

    def _tend(self, observation: Observation) -> None:
        self._note_unknown()
        self._report_health(observation.nodes)
        try:
            if self._is_due("retention", self._schedule.file_ms // 4):
                live = [one.state.position for one in self._recorders]
                live += [Position(node.replid, node.offset) for node in observation.nodes]
                if count := self._pruner.prune(unix_ms(), live):
                    self._context.console.verbose(f"Deleted {count} old files.")
                self._journal.resolved("retention", "Old files are deleted again.")
        except (OSError, AdminError) as error:
            reason = error.strerror if isinstance(error, OSError) else str(error).removeprefix("[ERR] ")
            self._journal.lasting("retention", f"Old files are not deleted: {reason}", after_ms=0)

    def _report_health(self, nodes: Sequence[Node]) -> None:
        """Tell the nodes the age of the last usable point, for doctor and the metrics. No answer is needed."""
        age_ms = max(unix_ms() - self._reported_unix_ms, 0) if self._reported_unix_ms else -1
        listening = (node.address for node in nodes if hashslot_release(node.info) >= (0, 10))
        self._survey.links.ask(listening, [("REPLCONF", "BACKUP-POINT", age_ms)])
        if self._reported_unix_ms and self._is_due("metrics", _METRICS_MS):
            try:
                self._archive.write_metrics(metrics_text(self._reported_unix_ms))
            except OSError as error:
                text = f"Cannot write {METRICS_NAME} to {self._archive.path}: {error.strerror}."
                self._journal.lasting("metrics", text, after_ms=0)
            else:
                self._journal.resolved("metrics", f"{METRICS_NAME} is written again.")


def _index_commands(link: Link | None) -> list[list[bytes]]:
    """Return the definitions of a node. One without indexes is not asked, or it would load the code for search."""
    if link is None:
        raise Refused("[ERR] The master does not answer.")
    count = info_field(call_text(link, "INFO", "search", timeout_s=ANSWER_TIMEOUT_S), "search_number_of_indexes")
    return [] if count == "0" else list(call(link, "FT._DEFINITIONS", timeout_s=ANSWER_TIMEOUT_S))
