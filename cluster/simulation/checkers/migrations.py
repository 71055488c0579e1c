"""Checks each step by which an atomic slot migration transfers ownership.

1. When the source grants the slots, the target has exactly the source's items and expiry times. It has all of the
source's libraries, and none of its own was overwritten.
2. The master that claims the slots still has these items.
3. The source deletes its keys only after that claim. In an ordinary shard, the new master has then persisted the items
(files.py), and each replica that was healthy throughout the import has them.

A restarted node may mistake these keys for those of a key-by-key migration only if it starts from copied files, or
with a replica's data.
"""

from __future__ import annotations

import attrs

from cluster.simulation.checkers.libraries import codes_on
from cluster.simulation.checkers.promises import REACH_MS
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.state_history import Versions
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.items import Expiring, Value
from cluster.simulation.machines.node import NODES_CONF, Node
from cluster.slots import exports, imports
from cluster.slots.ledger import Entry, Phase
from cluster.slots.migration_context import FLUSHED


@attrs.define
class ImportAttempt:
    """One migration attempt, as its target sees it."""

    target: Node
    libraries: dict[bytes, bytes]
    """The target's libraries at the beginning."""
    replicas: list[Node]
    """The target's replicas that have worked since then."""


class Migrations(Rule):
    def _init_state(self) -> None:
        self.grants: dict[int, tuple[str, Versions]] = {}
        """The attempt and the versions of each granted slot, until its release. Both shards have the keys meanwhile."""
        self.grant_count = 0
        self.sources: dict[int, Node] = {}
        """The last node that has had an export of each slot."""
        self.targets: dict[int, Node] = {}
        """The last node that has begun to import each slot, since the world was last at rest."""
        self.interrupted: set[int] = set()
        """The slots whose source or target shard has met a fault within a second of an import of either kind."""
        self._imported: dict[int, tuple[int, list[Node]]] = {}
        """The last time at which each slot was being imported, and the nodes of both shards."""
        self._arrivals: dict[str, ImportAttempt] = {}
        """The attempts whose targets still run, by name."""
        self._configs: dict[Node, bytes] = {}
        self._seen: set[tuple[str, object]] = set()

    def after_iteration(self, node: Node) -> None:
        for job in node.server.migrations.engine.jobs.values() if node.server.migrations is not None else ():
            if isinstance(job, exports.Export):
                self._check_export(node, job.entry)
            else:
                self._check_import(node, job)
        for slot in self.world.slots if node.in_cluster and node.state.importing else ():
            if slot in node.state.importing:
                self._note_import(slot, node)

    def _note_import(self, slot: int, target: Node) -> None:
        world, owners = self.world, self.world.checker.owners
        masters = target, *(each[slot].node for each in (owners.of, owners.former) if slot in each)
        self._imported[slot] = world.now_ms, [node for master in masters for node in world.shard_of(master)]
        self.poll()

    def poll(self) -> None:
        since_ms = self.world.now_ms - REACH_MS
        for slot, (at_ms, nodes) in self._imported.items():
            if at_ms > since_ms and max(map(self.world.checker.health.fault_ms, nodes), default=0) > since_ms:
                self.interrupted.add(slot)

    def _is_new(self, attempt: str, step: object) -> bool:
        is_new = (attempt, step) not in self._seen
        self._seen.add((attempt, step))
        return is_new

    def _check_export(self, source: Node, entry: Entry) -> None:
        self.sources |= {slot: source for slot in self.world.slots if entry.slots >> slot & 1}
        if entry.phase is Phase.GRANTED and self._is_new(entry.attempt, entry.phase):
            self._note_grant(source, entry)
        elif entry.phase is Phase.RELEASED:
            for slot, versions in self._grants_of(entry.attempt).items():
                del self.grants[slot]
                if not entry.message:  # Otherwise the move has failed, and a third master has the slot.
                    self._check_release(source, slot, entry.attempt, versions)

    def _check_import(self, target: Node, job: imports.Import) -> None:
        name = job.entry.name
        if job.entry.phase in (Phase.IMPORTING, Phase.COMPLETE) and self._is_new(name, Phase.IMPORTING):
            self._arrivals[name] = ImportAttempt(target, codes_on(target), self.world.shard_of(target))
            self.targets |= {slot: target for slot in self.world.slots if job.entry.slots >> slot & 1}
        if (arrival := self._arrivals.get(name)) and arrival.target is target:
            for slot in self.world.slots:
                if job.entry.slots >> slot & 1:
                    self._note_import(slot, target)
            arrival.replicas = [node for node in arrival.replicas if _works_for(node, target)]
        if job.state is imports.State.CLAIMED and self._is_new(name, target):
            for versions in self._grants_of(name).values():
                self._require_items(target, versions, f"{target} claims a slot")

    def _grants_of(self, attempt: str) -> dict[int, Versions]:
        return {slot: versions for slot, (name, versions) in self.grants.items() if name == attempt}

    def ended(self, node: Node) -> None:
        self.poll()
        self._arrivals = {name: arrival for name, arrival in self._arrivals.items() if arrival.target is not node}
        for arrival in self._arrivals.values():
            arrival.replicas = [other for other in arrival.replicas if other is not node]

    def at_rest(self) -> None:
        self.grants.clear()
        self.targets.clear()
        self.interrupted.clear()
        self._arrivals.clear()

    # -- the grant --------------------------------------------------------------------------------------

    def _note_grant(self, source: Node, entry: Entry) -> None:
        checker, arrival = self.world.checker, self._arrivals.get(entry.attempt)
        job = arrival.target.migrations.engine.jobs.get(entry.attempt) if arrival else None
        state_history = checker.files[source]
        state_history.read_memory()
        # A FLUSHALL that has waited for the grant runs in the same event-loop iteration.
        is_flushed = source.migrations.engine.jobs[entry.name].failure == FLUSHED
        granted = state_history.states[-2].versions if is_flushed else state_history.versions
        for slot in self.world.slots:
            if entry.slots >> slot & 1:
                versions = {item: granted.get(item, 0) for item in checker.replies.items_in(slot)}
                self.grants[slot] = entry.attempt, versions
                self.grant_count += 1
        awaits_grant = job is not None and job.state is imports.State.REQUESTED and not job.failure
        if arrival and awaits_grant and source.migrations.engine.jobs[entry.name].link is not None:
            self._compare_items(source, arrival.target, entry)
            self._compare_libraries(source, arrival)

    def _compare_items(self, source: Node, target: Node, entry: Entry) -> None:
        """Compare source and target. Expiries and evictions during the switch do not reach the target."""
        unix_ms = max(source.unix_ns(), target.unix_ns()) // 1_000_000

        def alive(value: Value) -> Value:
            return None if type(value) is Expiring and value.unix_ms <= unix_ms else value

        for item in self.world.clients.items:
            if entry.slots >> item.slot & 1:
                own, copy = item.value_on(source), item.value_on(target)
                is_evicted = own is None and type(copy) is Expiring and source.settings.maxmemory
                if alive(own) != alive(copy) and not is_evicted:
                    self.world.fail(f"{source} grants {item} as {short(own)}, and {target} has {short(copy)}")

    def _compare_libraries(self, source: Node, arrival: ImportAttempt) -> None:
        target = arrival.target
        if target.settings.shares_functions:
            return  # The bus changes the libraries too.
        libraries = codes_on(target)
        if not libraries.items() >= arrival.libraries.items():
            self.world.fail(f"a migration has replaced a library of {target}")
        if missing := sorted(codes_on(source).keys() - libraries.keys()):
            self.world.fail(f"{source} grants slots, and {target} lacks the libraries {missing}")

    # -- the claim and the release ----------------------------------------------------------------------

    def _require_items(self, node: Node, versions: Versions, event: str) -> None:
        for item, version in versions.items():
            if not item.has_had(value := item.value_on(node), version):
                self.world.fail(f"{event}, and {node} has {item} as {short(value)}, which is older than the grant")

    def _check_release(self, source: Node, slot: int, attempt: str, versions: Versions) -> None:
        owner, event = self.world.checker.owners.of[slot].node, f"{source} deletes slot {slot}"
        if owner is source:
            self.world.fail(f"{event}, which no other master has claimed")
        has_answered = owner.claims(slot) and attempt in owner.migrations.engine.finished
        if not has_answered or owner.is_loading:
            return  # The answer is of a former master, or the source has missed the grant and heard of the claim.
        self._require_items(owner, versions, event)
        arrival = self._arrivals.get(attempt)
        is_importer = arrival is not None and arrival.target is owner
        if arrival and is_importer and not owner.is_durable:
            for replica in arrival.replicas:
                if _works_for(replica, owner):
                    self._require_items(replica, versions, event)
        self.world.checker.files.released(owner, versions, is_undisturbed=is_importer)

    # -- starts -----------------------------------------------------------------------------------------

    def before_start(self, node: Node) -> None:
        self._configs[node] = node.disk.read(NODES_CONF) or b""

    def started(self, node: Node) -> None:
        checker, acts = self.world.checker, self.world.checker.operator_acts
        if node.in_cluster and not (node in acts.changed_files | acts.restored or checker.files[node].is_refilled):
            ledger = node.migrations.engine.ledger
            of_atomic_migrations = ledger.slots_in() | node.state.migrations.departed & ~ledger.departed
            for slot in node.state.importing:
                if of_atomic_migrations >> slot & 1 and b"[%d-<-" % slot not in self._configs[node]:
                    self.world.fail(f"{node} treats the atomic migration of slot {slot} as a key-by-key one")


def _works_for(replica: Node, master: Node) -> bool:
    """Return whether a replica is in sync, and its master is connected to it and does not suspect it."""
    if not replica.is_ready or replica.master is not master or not replica.replication.state.link_up:
        return False
    peer = master.state.nodes.get(replica.node_id)
    has_link = any(link.announced.node_id == replica.node_id for link in master.replication.feed.replicas)
    return has_link and peer in master.state.myself.replicas and not (peer.is_suspected or peer.refused_since_ms)
