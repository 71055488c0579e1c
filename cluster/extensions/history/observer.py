"""Derives events by comparing this node's view of the cluster with its previous view.

This module reads the state and changes nothing. It uses no clock, socket or file, so it also runs beside the simulator.

The new master has the full record of a failover (promotions.py). Every other node notes what it has seen. That
is the fallback if the new master is gone, or is not a Hashslot node.

The slots that go from one master to another are one event, until none has moved for SAME_MOVE_MS.

``now_ms`` is monotonic. Events have Unix time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from cluster.base.native.kernel import ranges_text
from cluster.extensions.history.events import VOTERS_MAX, Event, EventKind, Party, shorten
from cluster.extensions.history.journal import Journal
from cluster.gossip.extensions.causes import NO_TRIGGER, Cause, Promotion, Trigger
from cluster.gossip.extensions.promotions import cause_of_absence
from cluster.gossip.nodes import Node
from cluster.gossip.state import ClusterState
from cluster.slots.ranges import BITMAP_BYTES

if TYPE_CHECKING:
    from cluster.extensions.durability.shard import Shard

SAME_MOVE_MS: Final = 60_000
NEWCOMER_MS: Final = 30_000
"""For this long after joining, a node treats the nodes that it discovers as existing members, and logs no join."""


class _Member(NamedTuple):
    party: Party
    is_failed: bool
    is_replica: bool
    shard_id: str
    source: object
    """The values from which the other fields were derived."""


class _Owner(NamedTuple):
    """A master as it was when it last had slots. A slot without an owner still counts for its last one."""

    node: Node
    bits: int
    epoch: int
    shard_id: str


class Observer:
    """The comparison of one node's views. It adds its findings to ``journal``."""

    def __init__(self, state: ClusterState, journal: Journal, shard: Shard | None = None) -> None:
        self._state = state
        self._journal = journal
        self._shard = shard
        self.stop_trigger = NO_TRIGGER
        """The command or the signal of the latest shutdown."""
        self._members: dict[str, _Member] = {}
        self._members = self._read_members()
        self._owners = {node.node_id: _owner(node, node.slot_bits) for node in state.nodes.values() if node.slot_count}
        self._owned = sum(owner.bits for owner in self._owners.values())
        """The slots that have had an owner, as a bitmask."""
        self._slots_version = state.routing_version
        self._promotions = state.promotions
        self._migrations: dict[tuple[Party | None, Party], tuple[Event, int]] = {}
        """The events of the slot migrations that can still grow, with their slots."""
        self._joined_ms: int | None = None
        self._has_led = False
        self._replacement: Event | None = None
        """The failover that has replaced this node, until its lost writes are counted."""

    def look(self, now_ms: int) -> list[Event]:
        """Note what has changed since the last call. Return the new failovers."""
        state, members = self._state, self._read_members()
        self._compare_members(members, now_ms)
        failovers = [self._account(each) for each in state.promotions if each not in self._promotions]
        for event in failovers:
            self._journal.put(event)
        if state.routing_version != self._slots_version:
            failovers += self._compare_slots(now_ms)
        self._members, self._promotions = members, state.promotions
        self._has_led |= self._shard is not None and self._shard.leads
        return failovers

    def note_start(self, now_ms: int) -> None:
        """Note the start of this process, and whether the one before it has ended without a shutdown."""
        kinds = [event.kind for event in self._journal.events() if event.kind in (EventKind.STARTED, EventKind.STOPPED)]
        cause = Cause.CRASH if kinds[-1:] == [EventKind.STARTED] else Cause.UNKNOWN
        self._note(EventKind.STARTED, now_ms, party_of(self._state.myself), Trigger(cause))

    def note_stop(self, now_ms: int) -> None:
        """Note the end of a shutdown."""
        self._note(EventKind.STOPPED, now_ms, party_of(self._state.myself), self.stop_trigger)

    def note_lost_writes(self, count: int, *, has_more: bool) -> None:
        """Add the writes that this node has lost to the failover that has replaced it."""
        if self._replacement is not None:
            self._journal.put(attrs.evolve(self._replacement, lost_writes=count, has_more_lost=has_more))
            self._replacement = None

    def note_safety_snapshot(self, name: str, missing_keys: int, now_ms: int) -> None:
        """Note that a safety snapshot of this node has raised an alarm."""
        at_ms, myself = self._state.to_unix_ms(now_ms), party_of(self._state.myself)
        self._journal.put(Event(EventKind.KEPT, at_ms, myself, file=name, missing_keys=missing_keys))

    def note_refill(self, source: Party, file: str, now_ms: int) -> None:
        """Note that this master has started with a replica's data, and keeps its own in ``file``, if any."""
        at_ms, myself = self._state.to_unix_ms(now_ms), party_of(self._state.myself)
        self._journal.put(Event(EventKind.REFILLED, at_ms, myself, source, file=file))

    def _note(self, kind: EventKind, now_ms: int, party: Party, trigger: Trigger = NO_TRIGGER) -> None:
        self._journal.put(_with_trigger(Event(kind, self._state.to_unix_ms(now_ms), party), trigger))

    # -- nodes ----------------------------------------------------------------------------------------

    def _read_members(self) -> dict[str, _Member]:
        members, known = {}, self._members
        for node_id, node in self._state.nodes.items():
            head = node.master or node
            source = node.flags, node.ip, node.port, head.node_id, head.own_shard_id
            if node_id in known and known[node_id].source == source:
                members[node_id] = known[node_id]
            elif not node.in_handshake:
                members[node_id] = _Member(party_of(node), node.is_fail, node.is_replica, node.shard_id, source)
        return members

    def _compare_members(self, members: dict[str, _Member], now_ms: int) -> None:
        if len(self._members) == 1 < len(members):
            self._joined_ms = now_ms
            self._note(EventKind.JOINED, now_ms, party_of(self._state.myself))
        is_newcomer = self._joined_ms is not None and now_ms - self._joined_ms < NEWCOMER_MS
        for node_id, member in members.items():
            before = self._members.get(node_id)
            if before is member:
                continue
            if before is None:
                if not is_newcomer:
                    self._note(EventKind.JOINED, now_ms, member.party)
                continue
            if not member.party.address:
                members[node_id] = member = member._replace(party=before.party)
            if member.is_failed and not before.is_failed:
                self._note(
                    EventKind.FAILED, now_ms, member.party, Trigger(cause_of_absence(self._state.nodes[node_id]))
                )
            elif before.is_failed and not member.is_failed:
                self._note(EventKind.BACK, now_ms, member.party)
        for node_id, before in self._members.items():
            if node_id not in members:
                self._note(EventKind.LEFT, now_ms, before.party)

    def _party(self, node_id: str) -> Party:
        """Return a node with its present address, or with its last one."""
        node, before = self._state.find(node_id), self._members.get(node_id)
        party = Party(node_id) if node is None else party_of(node)
        return party if party.address or before is None else before.party

    # -- slots ----------------------------------------------------------------------------------------

    def _compare_slots(self, now_ms: int) -> list[Event]:
        """Note the slots with a new owner as migrations or as failovers. Return the failovers."""
        state, owners = self._state, self._owners
        self._slots_version = state.routing_version
        failovers: list[Event] = []
        for node in [node for node in state.nodes.values() if node.slot_count]:
            last = owners.get(node.node_id)
            if last == (node, node.slot_bits, node.config_epoch, node.shard_id):
                continue
            held = 0 if last is None else last.bits
            gained = node.slot_bits & ~held
            sources = [owner for owner in owners.values() if owner.bits & gained] if gained & self._owned else []
            replaced = next((owner for owner in sources if not held and self._has_replaced(node, owner)), None)
            if replaced is not None and not node.is_myself:
                if node.config_epoch <= replaced.epoch:
                    self._slots_version = -1  # In a durable shard, the slots can arrive before the epoch.
                    continue
                failovers.append(self._witness(node, replaced, now_ms))
            for source in sources:
                if replaced is None:
                    self._note_move(self._party(source.node.node_id), node, source.bits & gained, now_ms)
                owners[source.node.node_id] = source._replace(bits=source.bits & ~gained)
            if gained and not sources and node.is_myself:
                self._note_move(None, node, gained, now_ms)
            owners[node.node_id] = _owner(node, held | gained)
            self._owned |= gained
        self._owners = {node_id: owner for node_id, owner in owners.items() if owner.bits}
        return failovers

    def _has_replaced(self, node: Node, owner: _Owner) -> bool:
        """Return whether ``node`` has got its first slots from ``owner`` in a failover, and not in a migration."""
        if node.is_myself:
            return self._state.promotions != self._promotions
        before = self._members.get(node.node_id)
        if before is not None and before.is_replica and before.shard_id == owner.shard_id:
            return True
        return node.shard_id == owner.shard_id and not owner.node.slot_count

    def _note_move(self, source: Party | None, target: Node, bits: int, now_ms: int) -> None:
        unix_ms, party = self._state.to_unix_ms(now_ms), party_of(target)
        self._migrations = {
            ends: move for ends, move in self._migrations.items() if unix_ms - move[0].until_ms < SAME_MOVE_MS
        }
        event, earlier = self._migrations.get((source, party)) or (Event(EventKind.SLOTS, unix_ms, party, source), 0)
        event = _with_slots(attrs.evolve(event, until_ms=unix_ms), earlier | bits)
        self._migrations[source, party] = event, earlier | bits
        self._journal.put(event)

    # -- failovers ------------------------------------------------------------------------------------

    def _account(self, promotion: Promotion) -> Event:
        state = self._state
        event = Event(
            EventKind.FAILOVER,
            state.to_unix_ms(promotion.at_ms),
            party_of(state.myself),
            self._party(promotion.former_id) if promotion.former_id else None,
            epoch=promotion.epoch,
            term=promotion.term,
            is_account=True,
            voters=tuple(map(self._party, promotion.voter_ids[:VOTERS_MAX])),
            votes=len(promotion.voter_ids),
            outage_ms=promotion.outage_ms,
            loss=promotion.loss,
        )
        return _with_slots(_with_trigger(event, promotion.trigger), state.myself.slot_bits)

    def _witness(self, winner: Node, replaced: _Owner, now_ms: int) -> Event:
        """Note the failover of another node."""
        state, former = self._state, replaced.node
        has_voted = former.voted_for == winner.node_id and state.last_vote_epoch == winner.config_epoch
        has_crashed = former.refused_since_ms and former.data_received_ms and former.crashed_ms
        is_unresponsive = former.is_fail and former.data_received_ms and former.data_received_ms < former.fail_since_ms
        began_ms = former.crashed_ms if has_crashed else former.data_received_ms if is_unresponsive else 0
        event = Event(
            EventKind.FAILOVER,
            state.to_unix_ms(now_ms),
            party_of(winner),
            self._party(former.node_id),
            epoch=winner.config_epoch,
            voters=(party_of(state.myself),) if has_voted else (),
            outage_ms=now_ms - began_ms if began_ms else None,
        )
        trigger = self._own_trigger() if former.is_myself else Trigger(_cause_in_view(former))
        event = _with_slots(_with_trigger(event, trigger), winner.slot_bits)
        self._journal.put(event)
        if former.is_myself:
            self._replacement = event
        return event

    def _own_trigger(self) -> Trigger:
        """Return what this node knows of the cause of its replacement."""
        state, shard = self._state, self._shard
        if state.myself.is_stopping:
            return self.stop_trigger._replace(cause=Cause.GRACEFUL_SHUTDOWN)
        if shard is not None and shard.is_active and (shard.is_stepping_down or not self._has_led):
            return Trigger(Cause.NO_MAJORITY if shard.is_stepping_down else Cause.RESTART)
        return NO_TRIGGER


def party_of(node: Node) -> Party:
    """Return a node with its address. A node that knows no other one does not know its own address."""
    return Party(node.node_id, shorten(f"{node.ip}:{node.port}") if node.ip and node.port else "")


def _cause_in_view(former: Node) -> Cause:
    if former.is_stopping and not former.is_fail:
        return Cause.GRACEFUL_SHUTDOWN
    if former.is_suspected or former.is_absent:
        return cause_of_absence(former)
    return Cause.UNKNOWN


def _owner(node: Node, bits: int) -> _Owner:
    return _Owner(node, bits, node.config_epoch, node.shard_id)


def _with_trigger(event: Event, trigger: Trigger) -> Event:
    command, user, client = map(shorten, (trigger.command, trigger.user, trigger.client))
    return attrs.evolve(event, cause=trigger.cause, command=command, user=user, client=client)


def _with_slots(event: Event, bits: int) -> Event:
    text = shorten(ranges_text(bits.to_bytes(BITMAP_BYTES, "little")))
    return attrs.evolve(event, slots=text.replace(" ", ","), slot_count=bits.bit_count())
