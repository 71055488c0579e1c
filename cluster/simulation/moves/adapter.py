"""The simulator's side of whole moves: it performs in virtual time what cluster.slots.moves decides.

Role        A link is a connection to the target's client port. It carries commands as values, not as bytes. An entry of
            the ledger is the command ``MOVE text`` in the stream and in the append-only file.
Invariants  A snapshot, a sync of the file, and the deletion of keys take time. Without a move, this adapter plans no
            event and draws no random number.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, assert_never

import attrs

from cluster.durability.copies import StreamCopies
from cluster.errors import CommandError
from cluster.failover.slot_owners import SlotOwners
from cluster.simulation.machines.data_set import Command
from cluster.simulation.machines.network import Call, Socket
from cluster.slots.ledger import format_entry, parse_entry
from cluster.slots.move_context import Size
from cluster.slots.move_effects import (
    ESTABLISH,
    RESUME,
    Close,
    Connect,
    Effect,
    Link,
    Log,
    Record,
    Restrict,
    Send,
    SendSnapshot,
)
from cluster.slots.move_requests import parse_greeting
from cluster.slots.moves import TICK_MS, Moves

if TYPE_CHECKING:
    from cluster.durability.engine import Durability
    from cluster.gossip.engine_context import Context
    from cluster.simulation.machines.node import SimulatedNode

SLICE_MS: Final = 30
"""The time for the deletion of one slot's keys."""
SYNC_MS: Final = 10
_CONTROL: Final = b"SYNCSLOTS"
_REPLY: Final = b"REPLY"


@attrs.define(eq=False)
class Channel:
    """One end of a link."""

    socket: Socket
    link: Link | None = None
    is_export: bool = False
    unsent: list[Command] = attrs.field(factory=list)
    """The commands that leave at the end of the pass."""
    behind_snapshot: list[Command] | None = None
    """The commands that wait while the snapshot is written."""
    unread: list[Command] = attrs.field(factory=list)
    is_closing: bool = False

    def send(self, command: Command) -> None:
        (self.unsent if self.behind_snapshot is None else self.behind_snapshot).append(command)


class MoveAdapter:
    """The adapter of one simulated node's engine for whole moves."""

    def __init__(self, node: SimulatedNode, ctx: Context, durability: Durability | None) -> None:
        self._node = node
        copies = StreamCopies(ctx, node.replication, durability)
        self.engine = Moves(node.settings, SlotOwners(ctx), copies, self, node.rng)
        self.channels: dict[Socket, Channel] = {}
        self._is_ticking = self._is_deleting = False

    def holds(self, slot: int, *, is_write: bool) -> bool:
        """Return whether a request for ``slot`` must wait."""
        restriction = self.engine.restriction
        return bool((restriction.closed | (restriction.paused if is_write else 0)) >> slot & 1)

    # -- the data set ---------------------------------------------------------------------------------

    def data_replaced(self, log: list[Command]) -> None:
        """Take the ledger of a new data set, and that of the append-only file from which it comes."""
        self.engine.data_replaced(self._node.data.ledger.to_save())
        self._node.data.ledger = self.engine.ledger
        for command in log:
            self.on_command(command)

    def on_command(self, command: Command) -> None:
        """React to a command that has run: of a client, of a link, or of the master."""
        match command:
            case (b"MOVE", text):
                self.engine.follow(parse_entry(text.decode()))
            case (b"FLUSHALL",):
                self.engine.data_flushed()
            case (b"ADD", slot, _):
                for channel in self.channels.values():
                    link = channel.link
                    if link is not None and channel.is_export and link.slots >> int(slot) & 1:
                        if link.takes_data:
                            channel.send(command)
                        elif link.is_snapshot_sent:
                            self._node.world.checker.fail(f"{self._node} accepts a write after the pause of a move")

    def _slots_with_data(self, slots: int) -> list[int]:
        return [slot for slot in self._node.data.writes if slots >> slot & 1]

    def _delete_slice(self) -> None:
        self._is_deleting = False
        doomed, node = self.engine.restriction.doomed, self._node
        if doomed and self.may_write():
            slots = self._slots_with_data(doomed)
            node.world.history.trimmed(node, slots[:1])
            node.delete_slots(tuple(slots[:1]))
            if len(slots) <= 1:
                self.engine.keys_deleted(doomed)
        node.sleep()

    # -- the end of a pass ----------------------------------------------------------------------------

    def advance(self) -> bool:
        """Let the engine take its steps. Return whether it is at work."""
        node, engine = self._node, self.engine
        if not engine.is_busy and not self.channels:
            return False
        for channel in list(self.channels.values()):
            self._read(channel)
        while effects := engine.advance(node.now_ms):
            for effect in effects:
                self._perform(effect)
        if engine.restriction.doomed and not self._is_deleting:
            self._is_deleting = True
            node.after(SLICE_MS, self._delete_slice)
        if not self._is_ticking:
            self._is_ticking = True
            node.after(TICK_MS, self._tick)
        return True

    def _tick(self) -> None:
        self._is_ticking = False
        self._node.sleep()

    def flush(self) -> None:
        """Let the commands of this pass leave."""
        for channel in list(self.channels.values()):
            unsent, channel.unsent = channel.unsent, []
            for command in unsent:
                if not self._node.goes_on():
                    return
                self._node.world.network.send(channel.socket, Call(command))
            if channel.is_closing:
                del self.channels[channel.socket]
                self._node.close_socket(channel.socket)

    def _perform(self, effect: Effect) -> None:
        node = self._node
        match effect:
            case Record(entry):
                node.world.trace(node.name, f"ledger: {entry.attempt[-6:] or entry.name[-6:]} {entry.phase.value}")
                node.propagate((b"MOVE", format_entry(entry).encode()))
            case Connect(link):
                peer, socket = node.state.nodes[link.peer_id], Socket(node.settings.port)
                self.channels[socket] = Channel(socket, link, is_export=True)
                node.world.network.connect(node, socket, peer.ip, peer.port)
            case Send(link, words):
                for channel in self._channels_of(link):
                    channel.send((_CONTROL, *words))
            case SendSnapshot(link):
                for channel in self._channels_of(link):
                    snapshot = [one for one in node.data.as_commands() if _is_in(one, link.slots)]
                    half = len(snapshot) // 2
                    channel.unsent += snapshot[:half]
                    channel.behind_snapshot = snapshot[half:]
                    node.after(node.world.snapshot_ms, partial(self._end_snapshot, channel, link))
            case Close(link):
                for channel in self._channels_of(link):
                    channel.is_closing = True
            case Log(_, text):
                node.note(text)
            case Restrict():
                pass  # Clients and the deletion read the engine's restriction.
            case _:
                assert_never(effect)

    def _channels_of(self, link: Link) -> list[Channel]:
        return [channel for channel in self.channels.values() if channel.link is link]

    def _end_snapshot(self, channel: Channel, link: Link) -> None:
        channel.unsent += channel.behind_snapshot or ()
        channel.behind_snapshot, link.is_snapshot_sent = None, True
        self._node.sleep()

    # -- links ----------------------------------------------------------------------------------------

    def on_connected(self, socket: Socket) -> None:
        if (link := self.channels[socket].link) is not None:
            link.is_connected = True

    def on_closed(self, socket: Socket) -> None:
        channel = self.channels.pop(socket)
        self._read(channel)
        if channel.link is not None:
            channel.link.lost = "The connection was lost"

    def on_message(self, socket: Socket, command: Command) -> None:
        channel = self.channels.setdefault(socket, Channel(socket))
        channel.unread.append(command)
        if channel.link is not None:
            channel.link.heard_ms = self._node.now_ms

    def _read(self, channel: Channel) -> None:
        """Run the received commands. Writes wait during a manual failover, and so does all that follows them."""
        while channel.unread and not channel.is_closing:
            link = channel.link
            if channel.unread[0][0] not in (_CONTROL, _REPLY) and not self.may_write():
                return
            name, *words = command = channel.unread.pop(0)
            if link is None:
                self._greet(channel, words)
            elif name == _REPLY:
                link.reply = words[0]
            elif name == _CONTROL:
                link.hear(words)
            elif link.takes_data and not link.lost:
                self._node.write(command)
            else:
                link.lost = "A command has come after the pause"

    def _greet(self, channel: Channel, words: list[bytes]) -> None:
        reply = b"-LOADING"
        if not self._node.is_loading and words[0] in (ESTABLISH, RESUME):
            begin = self.engine.establish if words[0] == ESTABLISH else self.engine.resume
            try:
                channel.link, reply = begin(parse_greeting(words[1:]), self._node.now_ms), b"+OK"
            except CommandError as refusal:
                reply = b"-" + refusal.message
        self._node.world.trace(self._node.name, f"{words[0].decode()}: {reply.decode()}")
        channel.send((_REPLY, reply))
        channel.is_closing = channel.link is None

    # -- facts (cluster.slots.move_context.DataFacts) ---------------------------------------------------

    def is_loading(self) -> bool:
        return self._node.is_loading

    def may_write(self) -> bool:
        return not self._node.replication_adapter.writes_paused()

    def size_of(self, slots: int) -> Size:
        return Size(len(self._slots_with_data(slots)), 0, 1)

    def databases(self) -> int:
        return 1

    def free_bytes(self) -> int | None:
        return None

    def ask_for_sync(self) -> Callable[[], bool]:
        node, done = self._node, list[bool]()

        def sync() -> None:
            node.sleep()
            if node.disk.is_failing:
                node.after(TICK_MS, sync)
            elif node.is_running:
                node.disk.sync_log()
                done.append(True)
                node.sleep()

        if not node.settings.appendonly:
            return lambda: True
        node.after(SYNC_MS, sync)
        return lambda: bool(done)

    def ask_for_save(self) -> Callable[[], bool]:
        return lambda: True

    def unix_s(self) -> int:
        return (self._node.now_ms + self._node.unix_offset_ms) // 1000


def _is_in(command: Command, slots: int) -> bool:
    return command[0] == b"PUT" and bool(slots >> int(command[1]) & 1)
