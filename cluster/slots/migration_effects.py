"""The interface between the migration engine and its adapter (node/migration/adapter.py): messages, links and effects.

The engine acts by returning effects, which the adapter performs in order. Input takes another way: the adapter writes
whatever happens on a connection into the fields of its :class:`Link`, and the engine reads them at the end of that
event-loop iteration.

Like a reply, a :class:`Send` leaves only at the end of the iteration, after the state that it depends on is saved.
Messages and data on a link keep their order.

Times are monotonic milliseconds, and sets of slots are integer bitmasks.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple, TypeAlias

import attrs

from cluster.slots.ledger import Entry

# The messages, which are subcommands of CLUSTER SYNCSLOTS. These are Valkey's, in the order of a migration:
ESTABLISH: Final = b"ESTABLISH"
"""The source names the attempt and its slots."""
ACK: Final = b"ACK"
"""Either end keeps the link alive."""
SNAPSHOT_EOF: Final = b"SNAPSHOT-EOF"
"""The source has sent the snapshot, and goes on with later writes."""
REQUEST_PAUSE: Final = b"REQUEST-PAUSE"
"""The target has caught up, and asks the source to pause writes to the slots."""
PAUSED: Final = b"PAUSED"
"""The source has sent the last write."""
REQUEST_FAILOVER: Final = b"REQUEST-FAILOVER"
"""The target has all keys, and asks for the slots. Despite the name, no node changes its role."""
FAILOVER_GRANTED: Final = b"FAILOVER-GRANTED"
"""The source permits the target to claim the slots."""

# These pass only between two nodes of Hashslot:
RESUME: Final = b"RESUME"
"""In place of ESTABLISH: the source has granted this attempt, and asks for the outcome."""
DONE: Final = b"DONE"
"""The target's shard has the slots, and its working replicas have the keys."""
KEYS_LOST: Final = b"KEYS-LOST"
"""The word after DONE if the shard has lost the keys, and keeps the slots for the writes that it has accepted since."""
UNKNOWN: Final = b"UNKNOWN"
"""The target's shard lacks the keys of this attempt, and will never take the slots in it."""
CHUNKS: Final = b"CHUNKS"
"""With its reply to ESTABLISH, the target offers to take the snapshot in chunks (store/persistence/chunks.py)."""
ABORT: Final = b"ABORT"
"""The sender gives up. The next word is the cause."""
_MESSAGES: Final = (SNAPSHOT_EOF, REQUEST_PAUSE, PAUSED, REQUEST_FAILOVER, FAILOVER_GRANTED, DONE, UNKNOWN, CHUNKS)


@attrs.define(eq=False)
class Link:
    """A connection from the source to the client port of the target. Each end has its own object for it."""

    # The engine writes these fields.
    name: str
    """The name of the attempt."""
    slots: int
    peer_id: str
    is_hashslot: bool
    """True if the peer is Hashslot, and False if it is Valkey."""
    is_resumed: bool = False
    """True if the source only asks for the outcome of its grant."""
    takes_data: bool = False
    """True from ESTABLISH until PAUSED, while the source sends writes and the target executes them.

    At any other time, a client's write at the source or a command at the target must set ``lost``, because the two
    copies would differ. A key that expires or is evicted need not.
    """
    sent_ms: int = 0
    """The time of the last message to the peer."""

    # The adapter writes these at both ends, and then lets an event-loop iteration end.
    heard_ms: int = 0
    """The time of the last received byte."""
    messages: set[bytes] = attrs.field(factory=set)
    """The messages received so far. Each occurs once on a link, so the engine need not consume them."""
    keys: int = 0
    data_bytes: int = 0
    """The keys and the bytes that the link has carried."""
    lost: str = ""
    """The reason why this attempt cannot go on, such as a broken connection. The source makes another attempt."""
    failure: str = ""
    """The reason why the whole migration must end, such as a lack of memory."""

    # The adapter writes these only at the source.
    is_connected: bool = False
    """True after the connection is made and AUTH is accepted."""
    reply: bytes = b""
    """The line that answers ESTABLISH or RESUME, such as ``+OK``."""
    is_snapshot_sent: bool = False
    unsent_bytes: int = 0
    """The bytes that wait for the socket."""
    awaits_replicas: bool = False
    """True from REQUEST-PAUSE of a Valkey target until its working replicas have the snapshot."""

    def hear(self, words: list[bytes]) -> None:
        """Note a message: the words after CLUSTER SYNCSLOTS. Unknown ones are ignored, as in Valkey."""
        word = words[0].upper() if words else b""
        if word == ABORT:
            self.failure = self.failure or b" ".join(words[1:])[:300].decode("utf-8", "replace") or "No cause given"
        elif word in _MESSAGES:
            self.messages.update((word, KEYS_LOST) if words[1:] == [KEYS_LOST] else (word,))


class AppendToLedger(NamedTuple):
    """Append an entry of the ledger to the stream and to the append-only file."""

    entry: Entry


class Connect(NamedTuple):
    """Connect to the client port of ``link.peer_id``, and send the credentials of replication."""

    link: Link


class Send(NamedTuple):
    """Send CLUSTER SYNCSLOTS with these words."""

    link: Link
    words: tuple[bytes, ...]


class SendSnapshot(NamedTuple):
    """Send the missing functions and the keys of the link's slots as commands, then all later writes to these slots."""

    link: Link


class Close(NamedTuple):
    """Close a link. Its last messages should still leave, if that needs no wait. Unsent data is dropped."""

    link: Link


class Restrict(NamedTuple):
    """Restrict the use of these slots, and lift all earlier restrictions. A slot can be in several sets.

    In a migration without failures, the slots are hidden at the target until its claim. At the source they are paused
    before the grant, hidden from the grant on, closed until the target's claim arrives, and obsolete after DONE.
    """

    hidden: int = 0
    """Their keys are invisible to commands that name no key, do not expire, and are not evicted."""
    paused: int = 0
    """Writes to them wait."""
    closed: int = 0
    """All requests for them wait, and get no redirection meanwhile."""
    obsolete: int = 0
    """Their keys are deleted incrementally, on the replicas too. Then the adapter calls ``keys_deleted``."""
    unconfirmed: int = 0
    """The obsolete slots whose keys need a safety snapshot first: their export has failed, or this shard owns them."""
    refused: int = 0
    """The closed slots whose requests get an error instead, because they have waited too long (stale_files.py)."""


class Log(NamedTuple):
    """Write a line to the log."""

    level: Literal["notice", "warning"]
    text: str


Effect: TypeAlias = AppendToLedger | Connect | Send | SendSnapshot | Close | Restrict | Log
