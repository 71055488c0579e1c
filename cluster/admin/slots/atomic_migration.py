"""Atomic slot migrations: the source copies slots to the target by itself, and the CLI starts and follows that job.

A job belongs to two shards, and the CLI looks for their present masters. It starts a job again only if the source's
master has the slots and lists no open job for them.

A failover of either side ends Valkey's job. The CLI then starts another one.

The *grant* (job state ``failover-granted``) is the point at which the source lets the target claim the slots.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import attrs

from cluster.admin.cli_context import Context
from cluster.admin.connection import call, call_text, info_fields, read_info
from cluster.admin.errors import AdminError, ConnectionLost, NodeError, Refused, ReplyError
from cluster.admin.interrupt import StopAtNextStep
from cluster.admin.nodes.durable_shards import lacks_majority
from cluster.admin.nodes.node_table import slot_ranges
from cluster.admin.nodes.view import ClusterNode, ClusterView, read_myself, read_nodes
from cluster.admin.slots.migration_jobs import Job, read_jobs
from cluster.base.shell_commands import cli_command
from cluster.slots.migration_errors import MigrationError

RETRY_TIMEOUT_MS = 90_000
"""The time for which a shard may have no master. With the default node timeout, a failover takes a quarter of it."""
_POLL_MS = 100
_FIRST_POLL_MS = 5
_POLL_SHARE = 0.1
"""The pause between two polls grows by this share of the time so far, so that a short move ends without delay."""
_SEARCH_EVERY_MS = 1000
_STARTS_MAX = 3
_SAVE_MS = 2000
"""The time after the grant from which the CLI asks whether the masters can save."""
_OWNERS_STATUS = "cluster_config_save_status"


class Blocker(Refused):
    """A cause that prevents an atomic slot migration, but not a key-by-key migration.

    The text is a part of a sentence.
    """


def stray_keys(target: ClusterNode) -> Blocker:
    """Return the blocker for a target that has keys in the slots."""
    remedy = f"Run: {cli_command('fix', '--search-multiple-owners', target.address)}"
    return Blocker(f"{target.address} has keys in these slots already", remedy)


def _module_blocker(node: ClusterNode) -> Blocker:
    return Blocker(f"a module of {node.address} does not support it", "Upgrade or unload that module.")


def _failed_saves(node: ClusterNode) -> list[str]:
    """Return the names of the fields in which a node reports that it cannot save its data or its nodes.conf."""
    info: dict[str, str] = {}
    with contextlib.suppress(NodeError):  # The search for the masters reports a node that is down.
        info = read_info(node.link, "persistence") | info_fields(call_text(node.link, "CLUSTER", "INFO"))
    data_status = "aof_last_write_status" if info.get("aof_enabled") == "1" else "rdb_last_bgsave_status"
    return [name for name in (data_status, _OWNERS_STATUS) if info.get(name) == "err"]


class Cancelled(AdminError):
    """A migration that the user has cancelled. Its slots remain at the source."""


class PlanOutdated(Refused):
    """A migration that has not started, because another command has taken some of its slots."""


class OutcomeUnknown(AdminError):
    """A migration whose end the CLI has not seen. The nodes may continue it."""


@attrs.define(eq=False)
class Shard:
    """The nodes of a shard, and the one that was last found to be their master."""

    master: ClusterNode
    members: list[ClusterNode]
    slots: frozenset[int] = frozenset()
    """The slots with which its master was last seen. They identify a successor, because Redis has no shard ids."""

    @classmethod
    def around(cls, view: ClusterView, node: ClusterNode) -> Shard:
        """Return the shard of a master or replica."""
        master = view.by_id(node.master_id or "") or node
        return cls(master, [master, *(other for other in view.nodes if other.master_id == master.node_id)])

    def has(self, node_id: str | None) -> bool:
        return any(node.node_id == node_id for node in self.members)


@attrs.define
class AtomicMigration:
    """The atomic migration of some slots between two shards."""

    context: Context
    view: ClusterView
    source: Shard
    target: Shard
    slots: set[int]
    adopts: bool = True
    """True if another command's migration of these slots to this target counts as this one."""
    _name: str = ""
    _starts: int = 0
    _is_waiting: bool = False
    """True while a node fails or refuses."""
    _is_cancelled: bool = False
    _granted_ms: float | None = None

    def find_masters(self) -> None:
        """Wait until both shards have a master. They may have failed over since the plan was made. Raises Refused."""
        lacking = [self.target, self.source]

        def are_found() -> bool:
            lacking[:] = [shard for shard in (self.target, self.source) if not self._find_master(shard)]
            return not lacking

        if not self.context.wait_until(are_found, RETRY_TIMEOUT_MS, _POLL_MS):
            text = f"The shard of {lacking[0].master.address} has no master."
            raise Refused(f"[ERR] Gave up after {RETRY_TIMEOUT_MS // 1000} seconds. {text}")

    def execute(self, stop: StopAtNextStep, on_progress: Callable[[Job], None]) -> None:
        """Start the job unless it is open, and wait for its end. Ctrl-C cancels the job."""
        context = self.context
        began_ms = well_ms = context.now_ms()
        search_ms = began_ms + _SEARCH_EVERY_MS
        while True:
            try:
                outages = []
                if self._is_waiting or context.now_ms() >= search_ms:
                    outages = [error for shard in (self.target, self.source) if (error := self._outage(shard))]
                    search_ms = context.now_ms() + _SEARCH_EVERY_MS
                if self._step(stop, on_progress):
                    break
                if outages:
                    raise outages[0]
                self._is_waiting, well_ms = False, context.now_ms()
            except NodeError as error:
                if stop.is_requested and not self._starts and not self._name:
                    raise Cancelled("*** Stopped.") from None
                if not self._is_waiting:
                    context.console.complain(f"{error}\n*** Waiting for the shards before resuming the migration.")
                self._is_waiting = True
                if context.now_ms() - well_ms > RETRY_TIMEOUT_MS:
                    raise OutcomeUnknown(f"[ERR] Gave up after {RETRY_TIMEOUT_MS // 1000} seconds. {error}") from None
            context.sleep_s(min(_FIRST_POLL_MS + (context.now_ms() - began_ms) * _POLL_SHARE, _POLL_MS) / 1000)
        for node in self.view.nodes:
            node.slots -= self.slots
        self.target.master.slots |= self.slots

    def _step(self, stop: StopAtNextStep, on_progress: Callable[[Job], None]) -> bool:
        """Look at the job, and start or cancel it. Return whether the slots have moved."""
        source = self.source.master
        jobs = read_jobs(source.link)
        running = [job for job in jobs or () if job.is_open]
        job = next((job for job in running if job.name == self._name or job.slots & self.slots), None)
        if job is not None:
            if job.name != self._name and not self._is_same_migration(job):
                raise PlanOutdated(f"[ERR] Another migration is moving some of these slots from {source.address}.")
            self._name = job.name
            on_progress(job)
            self._require_disks(job)
            # The command cancels all jobs of the node.
            if stop.is_requested and not self._is_cancelled and running == [job] and job.state != "failover-granted":
                self._is_cancelled = True
                with contextlib.suppress(ReplyError):  # The job has just ended.
                    call(source.link, "CLUSTER", "CANCELSLOTMIGRATIONS")
            return False
        ended = next((job for job in jobs or () if job.name == self._name), None)
        if ended is not None and ended.state == "success":
            return True
        has_target = self._refresh(self.target.master) and self.target.master.is_master
        if has_target and self.slots <= self.target.master.slots:
            if not (self.adopts or self._starts):
                raise self._slots_have_left()
            return True
        if not self.slots <= read_myself(source.link).slots:
            if not self._starts and not self._name:
                self._require_planned_owner()
            raise NodeError(source.address, f"Neither {source.address} nor its target has all slots of the migration.")
        if stop.is_requested:
            raise Cancelled("*** Stopped.")
        if ended is not None:
            self._check_outcome(ended)
        if not has_target:
            raise NodeError(self.target.master.address, f"The shard of {self.target.master.address} has no master.")
        self._start(jobs or [])
        return False

    def _is_same_migration(self, job: Job) -> bool:
        """Return whether a job that this run has not seen yet is its own, or one that it can adopt."""
        return (self.adopts or self._starts > 0) and job.slots == self.slots and self.target.has(job.target_id)

    def _require_planned_owner(self) -> None:
        """Raise PlanOutdated if another command has moved some of the slots. Waiting helps only in a failover."""
        source = self.source.master
        owners = [row.node_id for row in read_nodes(source.link) if not self.slots.isdisjoint(row.slots)]
        if not any(all(map(shard.has, owners)) for shard in (self.source, self.target)):
            raise self._slots_have_left()

    def _slots_have_left(self) -> PlanOutdated:
        address = self.source.master.address
        return PlanOutdated(f"[ERR] Some of these slots have left {address} since the plan was made.")

    def _require_disks(self, job: Job) -> None:
        """Raise NodeError while a disk fails after the grant. The nodes wait for it without a limit."""
        now_ms, source, target = self.context.now_ms(), self.source.master, self.target.master
        if job.state != "failover-granted" or self._granted_ms is None:
            self._granted_ms = now_ms if job.state == "failover-granted" else None
            return
        if now_ms - self._granted_ms <= _SAVE_MS:
            return
        if not self.slots.isdisjoint(source.slots) and _OWNERS_STATUS in _failed_saves(source):
            raise NodeError(
                source.address,
                f"{source.address} has taken the slots back, but cannot save that: {_OWNERS_STATUS} is err. "
                "Requests for the slots wait until that disk is repaired.",
            )
        if fields := _failed_saves(target):
            raise NodeError(
                target.address,
                f"{target.address} has the slots, but cannot save them: {fields[0]} is err. "
                f"{source.address} keeps its copy of the keys until that disk is repaired.",
            )

    def _check_outcome(self, job: Job) -> None:
        """Raise the error for a job that has not moved its slots, unless another attempt can succeed."""
        source, target = self.source.master.address, self.target.master.address
        pair = f"from {source} to {target}"
        if job.state == "cancelled":
            raise Refused(f"[ERR] The migration {pair} was cancelled.")
        if MigrationError.NO_PERMISSION.matches(job.message):
            raise Blocker(
                f"the masteruser of {source} lacks permissions at {target} ({job.message})",
                "Allow that user CLUSTER SYNCSLOTS, SELECT, INFO, FUNCTION LIST, FUNCTION LOAD and writes to all keys, "
                "with ACL SETUSER.",
            )
        if MigrationError.LOGIN_FAILED.matches(job.message):
            raise Blocker(
                f"{source} cannot log in at {target} ({job.message})",
                "Set masterauth, and masteruser if needed, on all nodes.",
            )
        if MigrationError.MODULE_FORBIDS.matches(job.message):
            raise _module_blocker(self.target.master)
        if MigrationError.STRAY_KEYS.matches(job.message):
            raise stray_keys(self.target.master)
        if MigrationError.NO_ROOM.matches(job.message):
            raise Refused(
                f"[ERR] The migration {pair} has failed: {job.message}",
                hint=f"Raise maxmemory of {target}, or move fewer slots at a time. "
                "If both nodes are full caches, add --key-by-key.",
            )
        # A source of Hashslot, which counts keys, has tried again by itself.
        if job.keys_total >= 0 or not MigrationError.LOST_PEER.matches(job.message) or self._starts >= _STARTS_MAX:
            raise Refused(f"[ERR] The migration {pair} has failed: {job.message}")
        self._name = ""
        raise NodeError(self.source.master.address, f"The migration {pair} was interrupted: {job.message}")

    def _start(self, earlier: list[Job]) -> None:
        source, target = self.source.master, self.target.master
        if self._starts >= _STARTS_MAX:
            raise Refused(f"[ERR] The shard of {source.address} has lost the migration {self._starts} times.")
        bounds = [slot for one in slot_ranges(self.slots) for slot in one]
        self._starts += 1
        try:
            call(source.link, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *bounds, "NODE", target.node_id)
        except ReplyError as error:
            self._starts -= 1
            if MigrationError.SOURCE_FORBIDS.matches(error.text):
                raise Blocker(f"{source.address} refuses it ({error.text})", "Log in as another user.") from None
            if MigrationError.MODULE_FORBIDS.matches(error.text):
                raise _module_blocker(source) from None
            if MigrationError.SOURCE_NOT_READY.matches(error.text):
                raise
            raise Refused(str(error)) from None
        known = {job.name for job in earlier}
        new = (job for job in read_jobs(source.link) or () if job.name not in known and self._is_same_migration(job))
        self._name = next((job.name for job in new), "")

    def _outage(self, shard: Shard) -> NodeError | None:
        """Return the error for a shard without a working master. After the grant, the nodes wait without a limit."""
        has_master = self._find_master(shard)
        master, address = shard.master, shard.master.address
        if not has_master:
            return NodeError(address, f"The shard of {address} has no master.")
        if not master.is_master or not (master.slots or len(shard.members) > 1):
            return None  # A source that has given all slots away, or a new master without replicas, needs no majority.
        with contextlib.suppress(NodeError):  # The next search reports a node that is down.
            if lacks_majority(info_fields(call_text(master.link, "CLUSTER", "INFO"))):
                remedy = cli_command("check", address)
                return NodeError(address, f"The durable shard of {address} has no majority. For a remedy: {remedy}")
        return None

    def _find_master(self, shard: Shard) -> bool:
        """Ask the members of a shard for their roles. Return whether the shard has a master."""
        shard.slots = frozenset(shard.master.slots) or shard.slots
        answering = [node for node in shard.members if self._refresh(node)]
        if not any(node.is_master for node in answering):
            for witness in self._witnesses(shard, answering):
                answering += [node for node in shard.members if node not in answering and self._follow(node, witness)]
        masters = self._own_masters(shard, answering)
        if not masters and shard is self.source:  # After giving away its last slot, a shard follows the target.
            masters = [node for node in answering if self.target.has(node.master_id)]
        if masters:
            shard.master = max(masters, key=lambda node: (bool(node.slots), node.config_epoch))
        return bool(masters)

    def _own_masters(self, shard: Shard, answering: list[ClusterNode]) -> list[ClusterNode]:
        """Return the masters of a shard, and update its members: a replica can change shards, and then be elected."""
        masters = [node for node in answering if node.is_master]
        own_slots = shard.slots or (self.slots if self._starts or self._name else set())
        for node in list(masters):
            if node is not shard.master and node.slots and node.slots.isdisjoint(own_slots):
                masters.remove(node)
                shard.members.remove(node)
        followed = {node.master_id for node in answering}
        for node in () if masters else self.view.nodes:
            is_new = node.node_id in followed and node not in (*self.source.members, *self.target.members)
            if is_new and self._refresh(node) and not node.slots.isdisjoint(own_slots):
                masters.append(node)
                shard.members.append(node)
        return masters

    def _witnesses(self, shard: Shard, answering: list[ClusterNode]) -> list[ClusterNode]:
        """Return a few nodes to ask for the addresses of unresponsive members.

        Each unresponsive node costs a timeout.
        """
        other = self.source if shard is self.target else self.target
        outsiders = [node for node in self.view.nodes if node not in (*shard.members, *other.members)]
        return answering[:1] or [other.master, *outsiders[:1]]

    def _follow(self, node: ClusterNode, witness: ClusterNode) -> bool:
        """Connect to an unresponsive node at the new address that ``witness`` knows.

        Return whether it answers there.
        """
        with contextlib.suppress(NodeError):
            for row in read_nodes(witness.link, only={node.node_id}):
                if row.node_id == node.node_id and row.host and (address := row.address) != node.address:
                    node.link = self.context.connect(address, node.node_id)
                    return self._refresh(node)
        return False

    def _refresh(self, node: ClusterNode) -> bool:
        """Read the role of a node again, on a new connection if necessary. Return whether the node answers."""
        try:
            try:
                found = read_myself(node.link)
            except ConnectionLost as error:
                if error.reason.startswith("no answer"):
                    raise
                node.link = self.context.connect(node.address, node.node_id)
                found = read_myself(node.link)
        except NodeError:
            return False
        if found.node_id != node.node_id:
            return False
        node.flags, node.master_id, node.config_epoch = found.flags, found.master_id, found.config_epoch
        node.slots = found.slots
        return True
