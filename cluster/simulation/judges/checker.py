"""The conditions that a simulated cluster must meet, at any time and after the faults have ended.

Always      A node is marked as failing, and replaced, only if a majority of masters has found it silent or crashed. A
            node counts as crashed only if its process has been gone for the crash timeout, or a proxy. An election
            begins a new epoch, and is won with the votes of a majority and a complete data set, or with an empty one if
            a cache has lost all its data. The votes were given to replace this master, which does not serve. A master
            votes at most once in an epoch, in the epoch of the request, for a replica whose master it takes for failed
            and whose slots have no newer owner. No epoch is won by two elections, except after a takeover. Every epoch
            and vote is synced to disk before it is sent; while a disk fails, this holds for votes and requests for
            votes. A slot passes to another master only under a greater epoch, or after its owner has given it up. No
            slot is left without an owner. The records of each node are consistent. history.py checks clients' writes,
            and streams.py the replication.
In the end  Every slot has one owner, and all nodes name the same one. All masters have different epochs. No master has
            keys in slots of another. The copies of each shard are equal.
Failure     AssertionError with the seed and the virtual time.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final, NoReturn

from cluster.gossip.messages import Header, Message, MessageFlags, MessageType
from cluster.gossip.nodes import Node
from cluster.gossip.state import ClusterState
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS
from cluster.simulation.judges.streams import Streams
from cluster.simulation.machines.node import SimulatedNode
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import BITMAP_BYTES, bitmap_to_slots

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.machines.server import SimulatedServer

_WON: Final = " after successful failover"
_SILENT: Final = ("*** NODE ", "FAIL message received from ")
"""The beginnings of the lines that a node logs when it takes another one for down. They end with the id of that one."""
_CRASHED: Final = ": it refuses connections"
_ELECTION: Final = "Starting a failover election for epoch "
_VOTE: Final = re.compile(r"Failover auth granted to (\w+) .*for epoch (\d+)")
_REPLICA_PANIC: Final = "Replica was unable to write command to disk"
_VARS: Final = re.compile(r"vars currentEpoch (\d+) lastVoteEpoch (\d+)")
_HEADER: Final = struct.Struct(f">16xQQ8x40s{BITMAP_BYTES}s40s")
"""The current epoch, the config epoch, the sender, its slots and its master in a packet."""
_NODE_ID: Final = re.compile(r"\b[0-9a-f]{40}\b")


class Checker:
    """The checker of one simulation."""

    watched_types: frozenset[int] = frozenset({MessageType.FAILOVER_AUTH_REQUEST, MessageType.FAILOVER_AUTH_ACK})
    """The types of the bus messages that :meth:`on_send` gets. Decoding all would take a tenth of the time."""

    def __init__(self, world: AnySimulation) -> None:
        self.world = world
        self.votes: dict[tuple[str, int], int] = {}
        """The number of votes for each (voter, epoch)."""
        self.winners: dict[int, str] = {}
        """The id of the node that won the election, for each epoch."""
        self._silent: dict[str, dict[str, bool]] = {}
        """For the id of each node: the nodes that have found it silent, and whether they were masters then."""
        self._silent_ms: dict[str, int] = {}
        """The last time at which a node has found another one silent, by the id of that one."""
        self.crashed_ms: dict[SimulatedServer, int] = {}
        """The last time at which a node has taken each server for crashed."""
        self._requests: dict[tuple[str, int], Header] = {}
        """The header of the request for votes, for each (candidate, epoch)."""
        self._voters: dict[tuple[str, int], set[str]] = {}
        """The masters that have voted for each (candidate, epoch)."""
        self.had_takeover = False
        """True after CLUSTER FAILOVER TAKEOVER. Both sides of a partition can have a majority then."""
        self.inputs = 0
        self._claims: dict[tuple[str, int], bytes] = {}
        """The slots that a master has claimed in all its messages under an epoch, for each (master, epoch)."""
        self._owners: dict[int, tuple[tuple[int, int], list[Node | None]]] = {}
        """The owners of SLOTS_WITH_KEYS that each node knew last, with its incarnation and its routing version."""
        self._content_since_ms: dict[int, int] = {}
        """The time since which each replica has been connected to a master that works, by the index of the replica."""
        self._sent_epochs: dict[SimulatedServer, int] = {}
        """The last current epoch that each node has sent, and has had on its disk."""
        self._streams: dict[SimulatedServer, Streams] = {}

    def fail(self, what: str) -> NoReturn:
        """Raise AssertionError with the seed and the time."""
        text = f"seed {self.world.seed}, at {self.world.now_ms} ms: {self.world.with_names(what)}"
        self.world.trace("world", f"FAILURE {text}")
        raise AssertionError(text)

    def on_exit(self, server: SimulatedServer, output: str) -> None:
        """Check a process that has ended by itself, and not in order. ``output`` has its warnings."""
        has_ever_had_bad_disk = server.has_had_bad_disk or server.bad_disk_ms
        if has_ever_had_bad_disk and _REPLICA_PANIC in output:  # See replica-ignore-disk-write-errors.
            self.world.scheduler.after(100, server.start_when_down)  # The last error can outlast the disk's repair.
            return
        if server.has_had_bad_disk and (not server.has_started or server.settings.appendfsync == "always"):
            return  # As Redis, it cannot start, or cannot keep the promise of ``always``.
        if not server.has_started and server.ip in self.world.bus.got_damaged_snapshot and "RDB CRC error" in output:
            # As in Redis, a received snapshot has its name before it is loaded. The operator deletes the damaged file.
            server.disk.write(f"{server.settings.dir}/{server.settings.dbfilename}", None)
            self.world.scheduler.after(100, server.start_when_down)
            return
        self.fail(f"{server} has exited with {server.process.exit_code}: {output[-300:]}")

    def note_working_masters(self, nodes: Sequence[SimulatedNode]) -> None:
        """Note which replicas are connected to a master that works. Called all the time.

        No master works while the answer to a ping can take a whole node timeout. Redis replaces such a master too.
        """
        for node in nodes:
            if not node.is_running or node.is_starting:
                self._content_since_ms.pop(node.index, None)
                continue
            master = self.world.server_at(node.replication.state.master_host)
            is_in_time = 2 * self.world.usual_delay_ms < node.settings.cluster_node_timeout
            if master is not None and is_in_time and self._is_connected_to_master(node) and master.accepts_queries():
                self._content_since_ms.setdefault(node.index, self.world.now_ms)
            else:
                self._content_since_ms.pop(node.index, None)

    def _is_connected_to_master(self, node: SimulatedNode) -> bool:
        """Return whether the master of ``node`` runs, is among the majority, and sends its stream to ``node``."""
        master = self.world.server_at(node.replication.state.master_host)
        return (
            master is not None
            and master.is_awake
            and node.is_awake
            and not master.is_starting
            and node.replication.state.link_up
            and self.world.isolated_ms(master) is None
            and self.world.network.is_reachable(master, node)
        )

    def on_log(self, node: SimulatedServer, text: str) -> None:
        """Check a won election and a detected failure, which show in the node's log."""
        if not isinstance(node, SimulatedNode):
            return
        if text.startswith(_SILENT):
            reporters = self._silent.setdefault(_NODE_ID.findall(text)[-1], {})
            reporters[node.state.myself.node_id] = node.state.myself.is_master
            if text.endswith(_CRASHED):
                self._check_crash(node, _NODE_ID.findall(text)[-1])
            self._silent_ms[_NODE_ID.findall(text)[-1]] = self.world.now_ms
        elif text.startswith("Marking node "):
            self._check_failure(node, _NODE_ID.findall(text)[0])
        elif vote := _VOTE.match(text):
            self._check_vote(node, node.state.nodes[vote[1]], int(vote[2]))
        elif text.startswith(_ELECTION):
            self._check_election(node, int(text.removeprefix(_ELECTION).rstrip(".")))
        self.had_takeover |= text == "Taking over the master (user request)."
        if text.startswith("configEpoch set to ") and text.endswith(_WON):
            epoch = int(text.removeprefix("configEpoch set to ").removesuffix(_WON))
            winner = node.state.myself.node_id
            is_ordered = MessageFlags.FORCEACK in self._requests[winner, epoch].mflags
            votes = len(self._voters.get((winner, epoch), ()))
            if votes < node.state.quorum:
                self.fail(f"{node} was elected in epoch {epoch} with {votes} votes")
            # As in Redis, the first winner may vote for another shard in that epoch. The collision is resolved later.
            first = self.winners.setdefault(epoch, winner)
            if first != winner and first not in self._voters[winner, epoch] and not self.had_takeover:
                self.fail(f"epoch {epoch} was won by {first} and by {winner}")
            if not is_ordered:
                self._check_master_is_gone(node)
            if not _common(node.state.myself.slots, self._requests[winner, epoch].slots):
                self.fail(f"{node} has replaced a master with votes to replace another one")

    def check_all_data_is_lost(self, server: SimulatedServer, slots: Iterable[int]) -> None:
        """Check that a server may become master without complete data: it is a cache, and no other server has data."""
        if not server.saves_nothing or server.writes():
            self.fail(f"{server} became master without a complete data set")
        owned = set(slots)
        for other in self.world.nodes:
            is_there = other.is_awake and not other.is_starting and self.world.isolated_ms(other) is None
            if other is not server and is_there and other.has_complete_data and owned & other.writes().keys():
                self.fail(f"{server} became master without data, and {other} has them")

    def _check_crash(self, reporter: SimulatedNode, crashed: str) -> None:
        """Check that a process that ``reporter`` takes for crashed is gone, or has been until a moment ago."""
        node = self.world.server_at(reporter.state.nodes[crashed].ip)
        if node is None:
            return
        now_ms = self.crashed_ms[node] = self.world.now_ms
        if node.has_lost_proxy or reporter.has_lost_proxy:
            return
        if node.is_running and now_ms - node.started_ms > self.world.news_ms:
            self.fail(f"{reporter} takes {node} for crashed, which is running")
        gone_ms = (node.started_ms if node.is_running else now_ms) - node.ended_ms
        if gone_ms < node.settings.cluster_crash_timeout:
            self.fail(f"{reporter} takes {node} for crashed, which has been gone for {gone_ms} ms")

    def _check_failure(self, node: SimulatedNode, failing: str) -> None:
        """Check that enough masters have found a node silent, now or earlier, for ``node`` to mark it as failing."""
        reporters = self._silent.get(failing, {})
        masters = {other.node_id for other in self.world.nodes if other.server.engine and other.state.myself.is_master}
        masters |= set(self.winners.values())  # They may have become replicas again.
        count = sum(was_master or reporter in masters for reporter, was_master in reporters.items())
        if count < node.state.quorum and not self.had_takeover:
            self.fail(f"{node} takes {failing} for failed, which only {count} masters have found silent")

    def _check_election(self, node: SimulatedNode, epoch: int) -> None:
        """Check the epoch of an election that ``node`` begins, and the reason for it."""
        saved = self._saved_epochs(node)["currentEpoch"]
        if epoch <= saved:
            self.fail(f"{node} asks for votes in epoch {epoch}, and {saved} is on disk")
        master = node.state.myself.master
        if master is not None and not node.state.manual.end_ms:
            self._check_failure(node, master.node_id)
            self._check_master_is_gone(node)
            if self._silent_ms.get(master.node_id, 0) < node.started_ms and self._is_connected_to_master(node):
                self.fail(f"{node} asks for votes, because its master was silent before this start")

    def _check_master_is_gone(self, node: SimulatedNode) -> None:
        """Check that ``node`` has not been connected to a working master for long."""
        content_ms = self.world.now_ms - self._content_since_ms.get(node.index, self.world.now_ms)
        if content_ms > self.world.news_ms:
            self.fail(f"{node} replaces a master that has worked, connected to it, for {content_ms} ms")

    @staticmethod
    def _saved_epochs(node: SimulatedNode) -> dict[str, int]:
        """Return the epochs that surely outlast a power cut."""
        found = _VARS.search(node.synced_nodes_conf())
        return {"currentEpoch": int(found[1]) if found else 0, "lastVoteEpoch": int(found[2]) if found else 0}

    def on_packet(self, node: SimulatedNode, packet: bytes) -> None:
        """Check the header of any packet that leaves ``node``, without decoding the rest."""
        current_epoch, config_epoch, sender, slots, master = _HEADER.unpack_from(packet)
        if not master[0]:
            claim = (sender.decode(), config_epoch)
            known = self._claims.setdefault(claim, slots)
            if known != slots:
                self._claims[claim] = _common(known, slots).to_bytes(BITMAP_BYTES, "little")
        if current_epoch != self._sent_epochs.get(node) and not node.has_had_bad_disk:
            self._check_saved(node, current_epoch)
            self._sent_epochs[node] = current_epoch

    def _check_saved(self, node: SimulatedNode, epoch: int) -> None:
        if epoch > (saved := self._saved_epochs(node))["currentEpoch"]:
            self.fail(f"{node} sends epoch {epoch}, {saved} is on disk")

    def on_send(self, node: SimulatedNode, target: SimulatedNode, message: Message) -> None:
        """Check a message of one of the watched types that leaves ``node``."""
        header, saved = message.header, self._saved_epochs(node)
        if header.type is MessageType.FAILOVER_AUTH_REQUEST:
            self._check_saved(node, header.current_epoch)
            self._requests[header.sender, header.current_epoch] = header
        if header.type is MessageType.FAILOVER_AUTH_ACK:
            if saved["lastVoteEpoch"] < header.current_epoch:  # Later votes can leave first, on other links.
                self.fail(f"{node} votes in epoch {header.current_epoch}, {saved} is on disk")
            vote = (header.sender, header.current_epoch)
            self.votes[vote] = self.votes.get(vote, 0) + 1
            if self.votes[vote] > 1:
                self.fail(f"{node} votes twice in epoch {header.current_epoch}")
            for candidate in node.state.nodes.values():
                if candidate.ip == target.ip and (candidate.link or candidate.inbound_link):
                    self._voters.setdefault((candidate.node_id, header.current_epoch), set()).add(header.sender)

    def _check_vote(self, voter: SimulatedNode, candidate: Node, epoch: int) -> None:
        """Check a vote against the voter's earlier votes, the request for it, and the voter's view of the cluster."""
        if epoch <= (last := self._saved_epochs(voter)["lastVoteEpoch"]):
            self.fail(f"{voter} grants a vote in epoch {epoch}, and has one of epoch {last} on disk")
        request = self._requests.get((candidate.node_id, epoch))
        if request is None:
            self.fail(f"{voter} votes for {candidate.node_id} in epoch {epoch}, without a request for that")
        is_forced = MessageFlags.FORCEACK in request.mflags
        if candidate.master is not None and not candidate.master.is_fail and not is_forced:
            self.fail(f"{voter} votes for {candidate.node_id}, and does not take its master for failed")
        for owner in voter.state.nodes.values():
            contested = _common(owner.slots, request.slots) & ~voter.state.not_claimed
            if contested and owner.config_epoch > request.config_epoch:
                self.fail(
                    f"{voter} votes for {candidate.node_id}, which claims slots of {owner.node_id}, a newer owner"
                )

    def after_input(self, node: SimulatedServer) -> None:
        """Check changes of slots, and the records of ``node`` after every 2000th input."""
        if node.is_starting:
            return
        if node not in self._streams:
            self._streams[node] = Streams(node)
        self._streams[node].check()
        if not isinstance(node, SimulatedNode):
            return
        self._check_owners(node)
        self.inputs += 1
        if self.inputs % 2000 == 0:
            self._check_records(node)

    def _check_owners(self, node: SimulatedNode) -> None:
        """Check that ``node`` gives a slot only to a greater epoch, unless the former owner has given it up."""
        state = node.state
        version = (node.incarnation, state.routing_version)
        known, former_owners = self._owners.get(node.index, ((0, 0), []))
        if version == known:
            return
        owners = [state.owners[slot] for slot in SLOTS_WITH_KEYS]
        self._owners[node.index] = version, owners
        if known[0] != node.incarnation or len(state.nodes) == 1:  # CLUSTER RESET leaves a node alone.
            return
        for slot, former, owner in zip(SLOTS_WITH_KEYS, former_owners, owners, strict=True):
            if owner is None and former is not None and not self._has_left_replica(former, slot):
                self.fail(f"{node} takes slot {slot} from {former}, and knows no other owner")
            if former is owner or former is None or owner is None or owner is state.myself.shard_master:
                continue
            if slot in self.world.clients.split_slots and (owner is state.myself.master or self._outbids(owner, slot)):
                continue  # SETSLOT NODE comes from the stream or the operator before the bus brings the new epoch.
            if owner.config_epoch <= former.config_epoch and self._still_claims(former, slot):
                self.fail(f"{node} gives slot {slot} of {former} to {owner}, whose epoch is not greater")

    def _outbids(self, owner: Node, slot: int) -> bool:
        """Return whether a master has taken ``slot`` under a greater epoch than ``owner``, a peer's record, shows."""
        return any(
            node.state.owners[slot] is node.state.myself and node.state.myself.config_epoch > owner.config_epoch
            for node in self.world.nodes
            if node.server.engine and node.node_id == owner.node_id
        )

    def _has_left_replica(self, former: Node, slot: int) -> bool:
        """Return whether a former owner is a replica, and another shard has the slot.

        A node that has missed both the failover and the move knows no owner until it hears that shard, as in Redis.
        """
        masters = [node.state.myself for node in self.world.nodes if node.server.engine]
        return former.is_replica and any(one.owns(slot) and one.shard_id != former.shard_id for one in masters)

    def _still_claims(self, owner: Node, slot: int) -> bool:
        """Return whether a master has claimed ``slot`` ever since it got its epoch, and has not given the slot up.

        A master that starts from a backup with an older epoch has only forgotten the slot.
        """
        claimed = self._claims.get((owner.node_id, owner.config_epoch), b"")
        if not int.from_bytes(claimed, "little") >> slot & 1:
            return False
        return any(
            node.state.owners[slot] is node.state.myself
            or (self.world.history.seen(node).files.is_restored and node.state.myself.config_epoch < owner.config_epoch)
            for node in self.world.nodes
            if node.server.engine and node.node_id == owner.node_id
        )

    def check_agreement(self) -> None:
        """Check the state on which all nodes agree after the faults."""
        for node in self.world.nodes:
            self._check_records(node)
        state = self.world.nodes[0].state
        masters = [peer for peer in state.nodes.values() if peer.is_master]
        if sum(peer.slot_count for peer in masters) != SLOT_COUNT:
            self.fail("some slots have no owner that is a master")
        epochs = [peer.config_epoch for peer in masters]
        if len(set(epochs)) != len(epochs):
            self.fail(f"masters share a config epoch: {epochs}")
        for node in self.world.nodes:
            # A takeover from a master that has lost its slots makes a master without slots. This is not an error here.
            if node.state.myself.is_master and node.state.myself.slot_count:
                owned = {slot for slot, owner in enumerate(node.state.owners) if owner is node.state.myself}
                stray = node.writes().keys() - owned
                if stray and not self._has_replaced_backup(node):
                    self.fail(f"{node} holds keys of slots that are another's: {sorted(stray)}")

    def _has_replaced_backup(self, master: SimulatedNode) -> bool:
        """Return whether its predecessor has started from a backup. That one can give up a slot without its keys."""
        return any(
            self.world.history.seen(node).files.is_restored and node.state.myself.master.node_id == master.node_id
            for node in self.world.nodes
            if node.state.myself.master is not None
        )

    def _check_records(self, node: SimulatedNode) -> None:
        problem = inconsistency(node.state)
        if problem:
            self.fail(f"{node}: {problem}")


def inconsistency(state: ClusterState) -> str | None:
    """Return the first invariant of ClusterState that is broken, or None."""
    if state.nodes.get(state.myself.node_id) is not state.myself:
        return "myself is not in the table"
    members = set(state.nodes.values())
    if sum(node.slot_count for node in members) != sum(owner is not None for owner in state.owners):
        return "a slot is owned by a node that does not know it"
    for node_id, node in state.nodes.items():
        if node.node_id != node_id:
            return f"{node_id} is filed under a wrong id"
        slots = bitmap_to_slots(node.slots)
        if len(slots) != node.slot_count or any(state.owners[slot] is not node for slot in slots):
            return f"{node}: bitmap, count and owners differ"
        if node.is_master and node.is_replica:
            return f"{node} is both master and replica"
        if node.is_master and node.master is not None:
            return f"{node} is a master with a master"
        if node.master is not None and (node.master not in members or node not in node.master.replicas):
            return f"{node} is not among the replicas of its master"
        if any(replica.master is not node for replica in node.replicas):
            return f"{node} counts replicas of others"
        for link, inbound in ((node.link, False), (node.inbound_link, True)):
            if link is not None and (link.node is not node or not link.is_open or link.inbound is not inbound):
                return f"{node} has a link that is not its own"
        if not node.is_settled and node is not state.myself and node not in state.watched:
            return f"{node} is not settled, and ticks do not look at it"
        if set(node.fail_reports) - members:
            return f"{node} has reports of nodes that are gone"
    if set(state.watched) - members:
        return "ticks look at a node that is gone"
    if set(state.importing.values()) - members or set(state.migrating.values()) - members:
        return "an open slot refers to a node that is gone"
    return None


def _common(slots: bytes | bytearray, others: bytes | bytearray) -> int:
    """Return the bit set of the slots that are in both bitmaps."""
    return int.from_bytes(slots, "little") & int.from_bytes(others, "little")
