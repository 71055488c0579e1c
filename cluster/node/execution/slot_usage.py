"""The time and the traffic that each slot causes, for CLUSTER SLOT-STATS with cluster-slot-stats-enabled."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from cluster.base.resp.encode import request_bytes
from cluster.slots.hashing import key_slot
from cluster.store.replication.unit_encoding import encode_select
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Command

if TYPE_CHECKING:
    from cluster.store.sessions.session import Session


class SlotUsage:
    """The counters of one server, by slot."""

    def __init__(self) -> None:
        self.microseconds: Counter[int] = Counter()
        self.bytes_in: Counter[int] = Counter()
        self.bytes_out: Counter[int] = Counter()
        self.slot_of_script: int | None = None
        """The only slot that the last script was allowed to use; None: it used none, or could use all."""

    def run(self, client: Session, cmd: Command, argv: list[bytes]) -> bytes | None:
        """Run a request or a transaction, and count it for its slot. A blocked request counts when its wait ends."""
        server, replication = client.server, client.server.replication
        requests = [(cmd, argv)]
        if cmd.is_exec and client.transaction is not None:
            requests += [(cmd, [b"MULTI"]), *client.transaction.queue]
        offset: int = replication.state.master_repl_offset
        database, cmd_ns = replication.feed.selected_database, cmd.nanoseconds
        self.slot_of_script = None
        reply = server.dispatcher.run(client, cmd, argv)
        slot = self._slot_of(requests)
        if slot is None:
            return reply
        stream_bytes = replication.state.master_repl_offset - offset
        if stream_bytes and replication.feed.selected_database != database:  # SELECT belongs to no slot.
            stream_bytes -= len(encode_select(replication.feed.selected_database))
        self.bytes_out[slot] += stream_bytes * len(replication.feed.replicas)
        input_bytes = 0
        for _cmd, words in requests:
            input_bytes += request_bytes(words)
        blocked = client.blocked
        if blocked is not None and blocked.uncounted is not None:
            blocked.on_reply = partial(self._count, slot, blocked.uncounted[1], input_bytes)
        else:
            self._count(slot, cmd.nanoseconds - cmd_ns, input_bytes, None if client.is_master_link else reply)
        return reply

    def _slot_of(self, requests: list[tuple[Command, list[bytes]]]) -> int | None:
        """Return the slot of the first key, or else that of the script that has just run."""
        for cmd, argv in requests:
            if cmd.has_keys and (keys := keys_of(cmd, argv)):
                return key_slot(keys[0])
        return self.slot_of_script

    def _count(self, slot: int, elapsed_ns: int, input_bytes: int, reply: bytes | None) -> None:
        self.microseconds[slot] += elapsed_ns // 1000
        self.bytes_in[slot] += input_bytes
        self.bytes_out[slot] += len(reply or b"")

    def note_message(self, channel: bytes, payload: bytes, receivers: int) -> None:
        """Count a message of a shard channel for each of its subscribers."""
        self.bytes_out[key_slot(channel)] += receivers * request_bytes([b"smessage", channel, payload])

    def reset(self, slots: Iterable[int] | None = None) -> None:
        """Set the counters of these slots to zero; None: of all."""
        for slot in list(self.bytes_out) if slots is None or not self.bytes_out else slots:
            del self.microseconds[slot], self.bytes_in[slot], self.bytes_out[slot]
