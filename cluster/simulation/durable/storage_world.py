"""The simulation of a durable shard whose files are judged (storage/).

Always      A member that starts and trusts its file fully has all committed writes that it has acknowledged. A start
            never makes a member trust its data more than the process before it did.
Healed      The master has all acknowledged writes.
"""

from __future__ import annotations

from cluster.durability.records import Memory
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.machines.server import SimulatedServer
from cluster.simulation.storage.diary import State, leads_to, state_of
from cluster.simulation.storage.world import StorageHistory, StorageWorld
from cluster.simulation.world import World


class MemberHistory(StorageHistory):
    """The clients of a durable shard with diaries."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._acknowledged: dict[SimulatedServer, tuple[int, State]] = {}
        """For each member: the end of the promise that its last acknowledgement has made, and its state then."""
        self._memories: dict[SimulatedServer, Memory] = {}

    def look(self, server: SimulatedServer) -> None:
        assert isinstance(server, DurableNode)
        super().look(server)
        if not server.is_loading and server.shard.has_data:
            self._memories[server], until_ms = server.shard.memory, server.shard.promised_until_ms
            if until_ms > self._acknowledged.get(server, (server.now_ms,))[0]:
                self._acknowledged[server] = until_ms, self._committed_part(state_of(server))

    def _committed_part(self, state: State) -> State:
        pairs = (sorted(pair, key=len) for pair in zip(self.acknowledged_logs.values(), state, strict=False))
        return tuple(short if long.startswith(short) else b"" for short, long in pairs)

    def on_log(self, server: SimulatedServer, text: str) -> None:
        assert isinstance(server, DurableNode)
        server.expected_errors += "AOF-loading-client" in text and server.settings.databases == 1
        if text == "Ready to accept connections" and server.shard.has_data:
            memory, owed = server.shard.memory, self._acknowledged.get(server, (0, ()))[1]
            if memory is Memory.INTACT and not leads_to(self._committed_part(owed), state_of(server)):
                self.world.checker.fail(f"{server} trusts a file that lacks writes which it has acknowledged")
            if memory > self._memories.get(server, memory):
                self.world.checker.fail(f"{server} trusts its data more than before its restart")
        super().on_log(server, text)

    def check_end(self) -> None:
        super().check_end()
        if not leads_to(tuple(self.acknowledged_logs.values()), state_of(self.world.nodes[0])):
            self.world.checker.fail("the shard has lost an acknowledged write")


class MemberWorld(StorageWorld, DurableWorld):
    """The simulation of one durable shard."""

    history_class = MemberHistory
