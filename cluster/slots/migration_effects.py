"""The effects that the migration engine returns, and the link objects that it shares with its adapter.

The adapter performs effects in order. Like a reply, a :class:`Send` leaves only at the end of the event-loop iteration,
after the state that it depends on is saved. Messages and data on a link keep their order.

Times are monotonic milliseconds, and sets of slots are integer bitmasks.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple, TypeAlias

import attrs

from cluster.lazy_attrs import define
from cluster.slots.ledger import Entry

# The words after CLUSTER SYNCSLOTS. The last four pass only between two nodes of Hashslot.
ESTABLISH: Final = b"ESTABLISH"
ACK: Final = b"ACK"
SNAPSHOT_EOF: Final = b"SNAPSHOT-EOF"
REQUEST_PAUSE: Final = b"REQUEST-PAUSE"
PAUSED: Final = b"PAUSED"
REQUEST_FAILOVER: Final = b"REQUEST-FAILOVER"
FAILOVER_GRANTED: Final = b"FAILOVER-GRANTED"
RESUME: Final = b"RESUME"
"""In place of ESTABLISH: the source has granted this attempt, and asks for the outcome."""
DONE: Final = b"DONE"
"""The target's shard has the slots, and its working replicas have the keys."""
UNKNOWN: Final = b"UNKNOWN"
"""The target's shard lacks the keys of this attempt, and will never take the slots in it."""
ABORT: Final = b"ABORT"
"""The sender gives up. The next word is the cause."""
_MESSAGES: Final = (SNAPSHOT_EOF, REQUEST_PAUSE, PAUSED, REQUEST_FAILOVER, FAILOVER_GRANTED, DONE, UNKNOWN)


@define(eq=False)
class Link:
    """A connection from the source to the client port of the target.

    The engine creates it. The adapter notes all events in the fields from ``heard_ms`` on, and then lets an event-loop
    iteration end.
    """

    name: str
    slots: int
    peer_id: str
    is_extended: bool
    """True if both ends are Hashslot."""
    takes_data: bool = False
    """At the source: writes to the slots go into the link. At the target: commands of the link may run.
    Otherwise a client's write, or a command, must set ``lost``. A key that expires or is evicted need not."""
    sent_ms: int = 0
    heard_ms: int = 0
    """The time of the last received byte."""
    is_connected: bool = False
    """At the source: True after the connection is made and AUTH is accepted."""
    reply: bytes = b""
    """At the source: the line that answers the first message, such as ``+OK``."""
    is_snapshot_sent: bool = False
    unsent_bytes: int = 0
    """At the source: the bytes that wait for the socket."""
    awaits_replicas: bool = False
    """At the source: True from REQUEST-PAUSE of a target of Valkey until its working replicas have the snapshot."""
    keys: int = 0
    data_bytes: int = 0
    """The keys and the bytes that the link has carried."""
    lost: str = ""
    """The reason why the link has ended. The source makes another attempt."""
    failure: str = ""
    """A cause that ends the atomic slot migration, such as a lack of memory."""
    messages: set[bytes] = attrs.field(factory=set)

    def hear(self, words: list[bytes]) -> None:
        """Note a message: the words after CLUSTER SYNCSLOTS. Unknown ones are ignored, as in Valkey."""
        word = words[0].upper() if words else b""
        if word == ABORT:
            self.failure = self.failure or b" ".join(words[1:])[:300].decode("utf-8", "replace") or "No cause given"
        elif word in _MESSAGES:
            self.messages.add(word)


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
    """Apply these sets of slots, in place of the previous ones."""

    hidden: int = 0
    """Their keys are invisible to commands that name no key, do not expire, and are not evicted."""
    paused: int = 0
    """Writes to them wait."""
    closed: int = 0
    """All requests for them wait, and get no redirection meanwhile."""
    obsolete: int = 0
    """Their keys are deleted incrementally, on the replicas too. Then the adapter calls ``keys_deleted``."""
    unconfirmed: int = 0
    """The ``obsolete`` slots whose keys may be the only copy: their export has failed, or this shard owns them."""
    refused: int = 0
    """The closed slots whose requests get an error, and do not wait."""


class Log(NamedTuple):
    """Write a line to the log."""

    level: Literal["notice", "warning"]
    text: str


Effect: TypeAlias = AppendToLedger | Connect | Send | SendSnapshot | Close | Restrict | Log
