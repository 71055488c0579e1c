"""The simulation of whole moves between ordinary and durable shards, and the judge of what each slot must keep.

Strict      The history of a slot is linearizable (durable/clients.py) until a shard that has had the slot, or was meant
            to get it, is shaken. An ordinary shard is shaken by a failover or a restart, a durable one by the end of
            its promise.
Old keys    After that, each master still shows the writes from before the faults. Only these may lose them: FLUSHALL at
            the owner, the end of a durable shard's promise, and the election of a replica that did not work when the
            source deleted its keys.
Always      When a source deletes its keys, every working replica of an ordinary target has them. No key returns after
            FLUSHALL.
In the end  No move is open, and only the owner's shard has keys of a slot.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.durable.dense_world import DenseHistory, DenseWorld, Team
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.data_set import Command
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import SimulatedServer
from cluster.slots.ledger import Phase

WORKING_MS: Final = 3000
"""A replica that has been in touch with its master for this long must count as working."""


class MoveHistory(DenseHistory):
    """The clients of slots that move."""

    def __init__(self, world: MoveWorld) -> None:
        super().__init__(world)
        self._move_world = world
        self.visited: dict[int, list[Team]] = {slot: [world.team_of_slot(slot)] for slot in BUSY_SLOTS}
        self.shaken: list[Team] = []
        self.old_keys: dict[int, int] = {}
        """The first write of each slot, while it must be kept."""
        self._flushed: set[int] = set()
        self._gone: dict[int, int] = {}
        """The first write of each slot, after an acknowledged FLUSHALL."""
        self._absent: dict[int, list[SimulatedServer]] = {slot: [] for slot in BUSY_SLOTS}
        """The replicas that did not work when the slot came to their shard."""

    def write_old_keys(self) -> None:
        """Give each slot a write that all nodes of its shard have on disk."""
        for slot in BUSY_SLOTS:
            self.issued += 1
            self.old_keys[slot], self.shown[slot] = self.issued, [self.issued]
            self._move_world.team_of_slot(slot).nodes[0].execute((b"ADD", b"%d" % slot, b"%d" % self.issued))
        self.world.run(50)
        for node in self.world.nodes:
            node.disk.sync_log()
        self.shaken.clear()

    def is_promised(self, slot: int) -> bool:
        return slot not in self._flushed and self._is_steady(slot)

    def _is_steady(self, slot: int) -> bool:
        return not any(team in self.shaken for team in self.visited[slot])

    def _answer(self, node: DurableNode, slot: int, on_reply: Callable[[], None], *writes: Command) -> None:
        numbers, gone = node.data.writes.get(slot, [])[:1], self._gone.get(slot)
        is_owner = node.state.owners[slot] is node.state.myself

        def reply() -> None:
            if is_owner and gone in numbers and self._is_steady(slot):
                self.world.checker.fail(f"{node} shows a key of slot {slot} that was flushed")
            if is_owner:
                self._check_old_keys(node, slot, numbers)
            if self.is_promised(slot):
                on_reply()

        if node.durability.is_wanted:
            node.answer(reply, *writes)
        elif not writes or node.execute(*writes):
            reply()

    def _check_old_keys(self, node: SimulatedServer, slot: int, numbers: list[int]) -> None:
        if slot in self.old_keys and self.old_keys[slot] not in numbers:
            self.world.checker.fail(f"{node} serves slot {slot} without the keys from before the move")

    # -- events -----------------------------------------------------------------------------------------

    def move_begun(self, slots: int, target: SimulatedServer) -> None:
        assert isinstance(target, DurableNode)
        super().move_begun(slots, target)
        for slot in BUSY_SLOTS:
            if slots >> slot & 1:
                self.visited[slot].append(self._move_world.team_of(target))

    def flush(self, master: DurableNode) -> None:
        """Send FLUSHALL to a master. The keys of slots that it has granted count as its own until they are released."""
        owned = [slot for slot in BUSY_SLOTS if master.state.myself.owns(slot)]
        leaving = master.moves.engine.ledger.slots_in(Phase.GRANTED)
        gone = {slot: master.data.writes[slot][0] for slot in owned if slot in master.data.writes}
        for slot in BUSY_SLOTS:
            if slot in owned or leaving >> slot & 1:
                self._flushed.add(slot)
                self.old_keys.pop(slot, None)
        if master.durability.is_wanted:
            master.answer(partial(self._gone.update, gone), (b"FLUSHALL",))
        elif master.execute((b"FLUSHALL",)):
            self._gone.update(gone)

    def trimmed(self, server: SimulatedServer, slots: list[int]) -> None:
        assert isinstance(server, DurableNode)
        world = self._move_world
        for slot in self.old_keys.keys() & slots:
            for entry in server.moves.engine.ledger.open.values():
                if entry.phase is Phase.RELEASED and entry.slots >> slot & 1:
                    team = world.team_of(world.by_id(entry.peer.node_id))
                    if team.mode == "no":
                        self._check_replicas(team, slot)

    def _check_replicas(self, team: Team, slot: int) -> None:
        world = self._move_world
        for node in team.nodes:
            has_keys = self.old_keys[slot] in node.data.writes.get(slot, ())
            has_known_move = any(entry.slots >> slot & 1 for entry in node.moves.engine.ledger.ended.values())
            stream = node.replication.state
            is_away = not node.is_awake or node.is_loading or (stream.is_replica and not stream.link_up)
            if is_away or world.now_ms - world.troubled_ms.get(node.index, 0) < WORKING_MS:
                self._absent[slot].append(node)
            elif not has_keys and not has_known_move:
                world.checker.fail(f"the source deletes slot {slot}, and {node} works and lacks the keys")

    def take_slots(self, server: SimulatedServer, slots: Iterable[int]) -> None:
        self._shake(server)
        for slot, absent in self._absent.items():
            if server in absent:
                self.old_keys.pop(slot, None)

    def restarted(self, server: SimulatedServer) -> None:
        if not server.starts_as_replica():
            self._shake(server)

    def _shake(self, server: SimulatedServer) -> None:
        self.shaken += [team for team in self._move_world.teams if server in team.nodes and team.mode == "no"]

    def check_end(self) -> None:
        super().check_end()
        for slot in BUSY_SLOTS:
            owner = self.world.owner_of(slot)
            assert owner is not None
            self._check_old_keys(owner, slot, owner.data.writes.get(slot, []))
        for node in self._move_world.nodes:
            self._check_strays(node)

    def _check_strays(self, node: SimulatedNode) -> None:
        master = node.state.myself.shard_master
        if strays := [slot for slot in node.data.writes if master is None or not master.owns(slot)]:
            self.world.checker.fail(f"{node} holds keys of slots that are another's: {strays}")


class MoveWorld(DenseWorld):
    """The simulation of a cluster whose slots move as a whole."""

    def __init__(self, seed: int, modes: tuple[str, ...], nodes: int, **settings: int | bool | str) -> None:
        self.troubled_ms: dict[int, int] = {}
        """The last time at which each node was away or out of touch, by its index."""
        super().__init__(seed, modes, nodes, **settings)
        self.history: MoveHistory = MoveHistory(self)

    def start_cluster(self, masters: int, replicas_each: int) -> None:
        super().start_cluster(masters, replicas_each)
        self.history.write_old_keys()
        self.troubled_ms.clear()

    def observe(self) -> None:
        has_barriers = self.network.cut or self.network.rejected
        for node in self.nodes:
            stream = node.replication.state
            if has_barriers or not node.is_awake or node.is_loading or (stream.is_replica and not stream.link_up):
                self.troubled_ms[node.index] = self.now_ms
        super().observe()

    def _is_whole(self, team: Team) -> bool:
        """Let a shard without slots follow another one, if the settings say so."""
        has_left = not any(node.state.myself.slot_count for node in team.nodes)
        return (has_left and bool(self.settings["cluster_allow_replica_migration"])) or super()._is_whole(team)

    def end_promise(self, team: Team, reason: str) -> None:
        if team.is_promised:
            self.trace("world", f"PROMISE ends for {team.nodes[0].name} and its shard: {reason}")
            team.is_promised = False
            self.history.shaken.append(team)
        for slot, teams in self.history.visited.items():
            if team in teams:
                self.history.old_keys.pop(slot, None)
