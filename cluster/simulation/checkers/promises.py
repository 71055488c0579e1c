"""The four promises of docs/how-it-works/consistency.md, and the only waivers from them.

1. Best copy. No node begins to serve without an acknowledged write that a node within its reach holds.
2. No silent loss. A process that drops an acknowledged write keeps it in a file.
3. Durable. A durable shard never serves without an acknowledged write.
4. Recovery. While a majority and one copy are healthy, service returns within a stated time, without an operator,
   even if the other faults stay.

The first two follow *entries*: the unique words that clients append to strings. A node holds such a write if its value
contains the word. For example, master A acknowledges ``<7>`` and restarts from an older snapshot. If it begins to serve
without ``<7>`` although its healthy replica B has it, it breaks the first promise. If B was partitioned, the write is
lost, and B breaks the second promise unless it saves ``<7>`` to a file when it resyncs.

The promises are judged by what the clients and the operator have done (operator_acts.py), by the injected faults
(health.py), and by what each process and disk holds. No log is read, and no decision of a server is repeated. A breach
that no row of WAIVERS covers is a bug of the server.
"""

from __future__ import annotations

import enum
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.simulation.checkers.health import is_closed
from cluster.simulation.checkers.kept_files import has_in_file
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.items import Item, Value, with_absence
from cluster.simulation.machines.node import Node

if TYPE_CHECKING:
    from cluster.simulation.checkers.invariant_checker import InvariantChecker

REACH_MS: Final = 1000
"""A node is within reach if no fault has hindered it for so long, or since the start of a restarted master."""
FILE_MS: Final = 3000
"""The time in which a child process writes the file of dropped writes."""
RECOVERY_TIMEOUTS: Final = 6
RECOVERY_MS: Final = 5000
RESTART_MS: Final = 45_000
"""The stated time of a recovery is the sum of the first two, and of the third if a node of the shard has restarted."""


class Promise(enum.Flag):
    BEST_COPY = enum.auto()
    NO_SILENT_LOSS = enum.auto()
    DURABLE = enum.auto()
    RECOVERY = enum.auto()


class Breach(NamedTuple):
    """An event that contradicts a promise."""

    checker: InvariantChecker
    promise: Promise
    slot: int
    node: Node
    """The node that begins to serve, that drops a write, or that is a healthy copy and does not take over."""
    holder: Node
    """The node that has the write which ``node`` lacks. It is ``node`` if no second one is involved."""
    at_ms: int

    @property
    def shard(self) -> list[Node]:
        return self.checker.world.shard_of(self.node)

    @property
    def waiver(self) -> str | None:
        """The name of the first row of WAIVERS that covers this breach."""
        return next((name for name, row in WAIVERS.items() if self.promise in row.promises and row.applies(self)), None)


class Waiver(NamedTuple):
    """A case in which the manual withdraws some promises, with the sentence that says so."""

    promises: Promise
    quote: str
    applies: Callable[[Breach], object]


def _is_forced(case: Breach) -> bool:
    forced_ms, nodes = case.checker.operator_acts.forced_ms(case.node), (case.node, case.holder)
    must_ask = all(node.is_durable and node.shard.shard_config.mode == "yes" for node in nodes)
    return forced_ms > 0 and not (must_ask and case.checker.health.has_reached(case.holder, case.node, forced_ms))


def _is_unknown_replica(case: Breach) -> bool:
    node, checker = case.node, case.checker
    is_unknown = case.holder.master is not node or node in checker.operator_acts.erased
    return is_unknown and node in checker.promises.restarted and not node.in_cluster


def _is_split_brain(case: Breach) -> bool:
    """Either the node that serves has been replaced, or it replaces a master that has lately been unavailable."""
    owners, (former, since_ms) = case.checker.owners, case.checker.owners.former[case.slot]
    lately_ms = max(since_ms, case.at_ms - case.checker.world.patience_ms)
    replaces_holder = former is case.holder and case.checker.health.fault_ms(former) > lately_ms
    return replaces_holder or not owners.is_master_of(case.slot, case.node)


def _is_interrupted_migration(case: Breach) -> bool:
    checker = case.checker
    is_target = checker.migrations.targets.get(case.slot) in case.shard
    is_unfinished = is_target and not checker.owners.is_in_shard(case.slot, case.node)
    return case.slot in checker.migrations.interrupted and (is_unfinished or case.slot in checker.owners.importers)


def _is_given_up(case: Breach) -> bool:
    acts, holder = case.checker.operator_acts, case.holder
    is_sound = holder is not case.node and holder not in acts.changed_files and not holder.expected_errors
    must_be_kept = is_sound and not acts.has_got("REPLICATE", [holder])
    return acts.has_got("DURABLE-WRITES NO", case.shard) or (acts.has_got("TAKEOVER", case.shard) and not must_be_kept)


WAIVERS: Final = {
    "forced promotion": Waiver(
        Promise.BEST_COPY,
        "If an operator forces a promotion, the new master does not wait for a node with more data. In a shard with "
        "`durable-writes yes` it does wait, as long as that node stays within reach.",
        _is_forced,
    ),
    "restore": Waiver(
        Promise.BEST_COPY,
        "If an operator has restored a master's files, or stopped it with `SHUTDOWN NOSAVE`, the master may serve "
        "its files even if a replica has newer data. If a replica has taken over in the meantime, the files win only "
        "if the operator declares a restore.",
        lambda case: case.node in case.checker.operator_acts.restored,
    ),
    "like Redis": Waiver(
        Promise.BEST_COPY,
        "With `failover-behavior redis`, a restarted master serves its own files, whatever its replicas hold.",
        lambda case: case.node.fails_over_like_redis and case.node in case.checker.promises.restarted,
    ),
    "unknown replica": Waiver(
        Promise.BEST_COPY,
        "Outside a cluster, a restarted master asks only its direct replicas for newer data. If its files were "
        "deleted, it may not find these replicas.",
        _is_unknown_replica,
    ),
    "split brain": Waiver(
        Promise.BEST_COPY,
        "If a master is replaced because of a fault, such as a partition, it can go on serving until it hears of its "
        "successor. The successor lacks the writes that the old master accepts in that time.",
        _is_split_brain,
    ),
    "interrupted migration": Waiver(
        Promise.BEST_COPY | Promise.NO_SILENT_LOSS,
        "If a failure interrupts a slot migration, the target discards the keys of its unfinished import. As in Redis, "
        "an interrupted key-by-key migration can leave a key at both masters or at neither.",
        _is_interrupted_migration,
    ),
    "no files": Waiver(
        Promise.NO_SILENT_LOSS,
        "A node without persistence, or with `save-lost-writes no`, need not save dropped writes to a file.",
        lambda case: case.node.saves_nothing or not case.node.settings.save_lost_writes,
    ),
    "unfinished file": Waiver(
        Promise.NO_SILENT_LOSS,
        "The file of dropped writes is missing if the disk fails or the node stops before the file is complete.",
        lambda case: case.node.has_bad_disk or case.node.ended_ms >= case.at_ms,
    ),
    "guarantee given up": Waiver(
        Promise.DURABLE,
        "An operator ends the guarantee with `CLUSTER FAILOVER TAKEOVER` or `durable-writes no`. After a takeover, "
        "some protection remains. Suppose that member B has a write in undamaged files. While B is within reach, only "
        "a member that has this write can be promoted. B also keeps the write until you send B `CLUSTER REPLICATE`.",
        _is_given_up,
    ),
    "lost majority": Waiver(
        Promise.DURABLE,
        "The guarantee also ends if most members of the shard lose their files, or restart from older files.",
        lambda case: 2 * len(case.checker.operator_acts.changed_files.intersection(case.shard)) > len(case.shard),
    ),
    "stale replica": Waiver(
        Promise.RECOVERY,
        "A replica need not take over if it was not in sync when its master failed, or has restarted since.",
        lambda case: not case.checker.health.is_current_copy(case.node, case.slot),
    ),
    "reconfiguration": Waiver(
        Promise.RECOVERY,
        "A shard may need manual repair after an operator has removed one of its nodes, forced a takeover in it, or "
        "switched its `durable-writes`. If an operator has removed a master or its slots, every shard may need "
        "repair, because the voters have changed.",
        lambda case: case.checker.operator_acts.has_reconfigured(case.shard),
    ),
}


class Promises(Rule):
    def _init_state(self) -> None:
        self.waived: Counter[str] = Counter()
        """The number of breaches that each waiver has covered."""
        self.outages: dict[int, int] = {}
        """The slots that nobody serves although a majority and a copy are healthy, each with the time since when."""
        self.restarted: set[Node] = set()
        """The nodes whose process has neither served nor been a replica yet."""
        self._entries: dict[Item, list[bytes]] = defaultdict(list)
        """The acknowledged entries."""
        self._kept: dict[Item, list[bytes]] = defaultdict(list)
        """Those of them that the rightful master has had whenever it served."""
        self.served: dict[Node, list[int]] = defaultdict(list)
        """The slots that each process has served when it was last inspected."""
        self._values: dict[Node, dict[Item, Value]] = {}
        self._shards: dict[Node, object] = {}
        """The shard whose data each node has. A replica that follows another one has joined it only after its sync."""
        self._drops: list[tuple[Breach, Item, list[bytes]]] = []
        """The acknowledged entries that a process has dropped, and that no file is known to have."""

    def case(self, promise: Promise, slot: int, node: Node, holder: Node | None = None) -> Breach:
        return Breach(self.world.checker, promise, slot, node, holder or node, self.world.now_ms)

    def _breach(self, case: Breach, text: str) -> None:
        title = str(case.promise.name).replace("_", " ").capitalize()
        if (waiver := case.waiver) is None:
            self.world.fail(f"{title}: {case.node} {text}")
        self.waived[waiver] += 1
        self.world.trace("checker", f"{title} is waived ({waiver}): {case.node} {text}")

    # -- what clients have written ----------------------------------------------------------------------

    def appended(self, item: Item, node: Node, entry: bytes) -> None:
        """Note that a master has acknowledged an entry."""
        self._entries[item].append(entry)
        if self.world.checker.owners.is_master_of(item.slot, node):
            self._kept[item].append(entry)

    def overwritten(self, item: Item) -> None:
        """Note that a client or an operator has sent a write that may remove the entries."""
        self._entries[item].clear()
        self._kept[item].clear()

    def before_start(self, node: Node) -> None:
        self.restarted.add(node)
        self.served.pop(node, None)
        self._values.pop(node, None)

    def after_iteration(self, node: Node) -> None:
        if shard := self.world.checker.roles[node].data_shard:
            self._shards[node] = shard
        self.note_service(node)
        if self.world.checker.files.shows_data(node):
            values = self.world.checker.files[node].values
            before, self._values[node] = self._values.get(node, values), values
            if before is not values:
                self._note_drops(node, before, values)

    # -- 1. Best copy, and 3. Durable -------------------------------------------------------------------

    def note_service(self, node: Node, answered: int | None = None) -> None:
        """Check the slots that a node has begun to serve. One that it has closed counts once it is ``answered``."""
        accepted = filter(node.accepts, self.world.slots if node.is_master else ())
        served = [slot for slot in accepted if slot == answered or not is_closed(node, slot)]
        before, self.served[node] = self.served[node], served
        for item in self.world.clients.items if served != before else ():
            if item.slot in served and item.slot not in before:
                others = [other for other in self.world.nodes if other.is_ready and self._kept[item]]
                self._check_best_copy(node, item, {other: item.value_on(other) for other in others})
                if self.world.checker.owners.is_master_of(item.slot, node):  # A replaced durable one sends no reply.
                    self._kept[item] = _held(self._kept[item], item.value_on(node))
                    self._check_durable(node, item)
        if served or node.replication.state.is_replica:
            self.restarted.discard(node)

    def _check_durable(self, node: Node, item: Item) -> None:
        version = self.world.checker.replies.committed_version(item)
        if not any(item.has_had(value, version) for value in with_absence([item.value_on(node)])):
            self._breach(self.case(Promise.DURABLE, item.slot, node), f"serves without a committed write of {item}")

    def require_commits(self, node: Node, holder: Node, values: dict[Item, Value], event: str) -> None:
        """Fail if a node lacks a committed write, and is behind these values of ``holder``. durable.py says when."""
        replies = self.world.checker.replies
        for item in replies.items_of_shard(holder):
            known = item.history[replies.committed_version(item)], values.get(item)
            if all(item.value_on(node) not in item.since(value) for value in known):
                text = f"{event}, but lacks a committed write of {item}"
                self._breach(self.case(Promise.DURABLE, item.slot, node, holder), text)

    def _check_best_copy(self, node: Node, item: Item, values: dict[Node, Value]) -> None:
        """Compare a master's value of an item with those of other nodes."""
        lacking = _lacking(self._kept[item], item.value_on(node))
        for holder in self._within_reach(node, item.slot) if lacking else ():
            if held := _held(lacking, values.get(holder)):
                text = f"serves without the write {held[0].decode()} of {item}, which {holder} holds"
                self._breach(self.case(Promise.BEST_COPY, item.slot, node, holder), text)

    def _within_reach(self, node: Node, slot: int) -> list[Node]:
        """Return the nodes that no fault separates from a node, of its shard and of the slot's former master."""
        world, health = self.world, self.world.checker.health
        since_ms = node.started_ms if node in self.restarted else world.now_ms - REACH_MS
        shards = world.checker.roles[node].shard, world.checker.roles[world.checker.owners.former[slot].node].shard
        others = [other for other in world.nodes if other is not node and self._shards.get(other) in shards]
        members = [other for other in others if self._shards[other] is world.checker.roles[other].shard]
        return [other for other in members if health.has_reached(other, node, since_ms)]

    def demands_all_writes(self, slot: int, former: Node, successor: Node) -> bool:
        """Return whether a new master must have all that the former one holds. That includes deletions."""
        if slot in self.served[successor]:
            return False  # Both have served, so each has its own branch of the history.
        is_near = former in self._within_reach(successor, slot)
        return is_near and not self.case(Promise.BEST_COPY, slot, successor, former).waiver

    # -- 2. No silent loss ------------------------------------------------------------------------------

    def _note_drops(self, node: Node, before: dict[Item, Value], after: dict[Item, Value]) -> None:
        checker = self.world.checker
        for item, value in before.items():
            now = after.get(item)
            if not self._entries[item] or (type(now) is type(value) is bytes and now.startswith(value)):
                continue
            master = checker.owners.of[item.slot].node
            if node.master is master and master in self.restarted and master.is_ready:
                self._check_best_copy(master, item, {node: value})  # It serves its replicas before its clients.
            dropped = _lacking(_held(self._entries[item], value), now)
            if entries := _lacking(dropped, checker.files[master].values.get(item)):
                self._drops.append((self.case(Promise.NO_SILENT_LOSS, item.slot, node), item, entries))
        self._check_drops()

    def _check_drops(self) -> None:
        drops, self._drops = self._drops, []
        for case, item, entries in drops:
            for other in self.world.nodes:
                if other.is_ready and not other.is_loading:
                    entries = _lacking(entries, item.value_on(other))
            if not (entries := [each for each in entries if not has_in_file(self.world.nodes, item, each)]):
                continue
            if self.world.now_ms - case.at_ms < FILE_MS and not case.waiver:
                self._drops.append((case, item, entries))
            else:
                self._breach(case, f"has dropped the write {entries[0].decode()} of {item}, and no file keeps it")

    def why_not_converged(self) -> str:
        return next((f"{case.node} has not saved the writes that it has dropped" for case, *_ in self._drops), "")

    # -- 4. Recovery ------------------------------------------------------------------------------------

    def poll(self) -> None:
        """Note the outages that must end by themselves, and fail if one has lasted for the stated time."""
        self._check_drops()
        world, health = self.world, self.world.checker.health
        cases: dict[int, Breach | None] = {}
        for slot, copies in health.unserved_slots().items():
            of_copies = (self.case(Promise.RECOVERY, slot, copy) for copy in copies)
            cases[slot] = next((case for case in of_copies if not case.waiver), None)
        if health.needs_full_coverage and None in cases.values():
            cases.clear()  # Such a cluster serves nothing while one of its shards cannot recover.
        self.outages = {slot: self.outages.get(slot, world.now_ms) for slot, case in cases.items() if case}
        for case in filter(None, cases.values()):
            has_restart = any(node.started_ms >= health.served_ms.get(case.slot, 0) for node in case.shard)
            limit_ms = RECOVERY_MS + RECOVERY_TIMEOUTS * health.timeout_ms + RESTART_MS * has_restart
            if world.now_ms - max(self.outages[case.slot], health.changed_ms) > limit_ms:
                text = f"and a majority are healthy, but nobody has served slot {case.slot} for {limit_ms} ms"
                self._breach(case, text)


def _held(entries: Iterable[bytes], value: Value) -> list[bytes]:
    return [entry for entry in entries if type(value) is bytes and entry in value]


def _lacking(entries: Iterable[bytes], value: Value) -> list[bytes]:
    return [entry for entry in entries if type(value) is not bytes or entry not in value]
