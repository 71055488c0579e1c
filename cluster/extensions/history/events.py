"""The event type and its one-line encoding, which the history file and CLUSTER EVENTS share.

The format is the CRC-32 of the rest in hexadecimal, a blank, and a JSON object in ASCII. Fields with their default are
left out. A reader ignores fields and kinds that it does not know, so later releases can add some.

``at_ms`` and ``until_ms`` are Unix time on the clock of the node that noted the event.
"""

from __future__ import annotations

import enum
import functools
import json
import zlib
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

import attrs

from cluster.gossip.extensions.causes import Cause, Loss

TEXT_MAX: Final = 100
"""The maximum length of a name, an address, or a list of slots."""
VOTERS_MAX: Final = 16
"""The maximum number of voters that an event lists. ``votes`` counts all of them."""
_NUMBER_END: Final = 1 << 64
_TIME_END_MS: Final = 1 << 45


class EventKind(enum.Enum):
    FAILOVER = "failover"
    SLOTS = "slots"
    JOINED = "joined"
    LEFT = "left"
    FAILED = "failed"
    BACK = "back"
    STARTED = "started"
    STOPPED = "stopped"
    KEPT = "kept"
    REFILLED = "refilled"


class Party(NamedTuple):
    """A node, with the address that it had at the time."""

    node_id: str
    address: str = ""

    def __str__(self) -> str:
        return self.address or self.node_id


@attrs.frozen
class Event:
    """An event as one node observed it."""

    kind: EventKind
    at_ms: int
    node: Party
    """The node concerned: the new master, or the new owner of slots."""
    former: Party | None = None
    """The former master, the former owner of slots, or the source of a refill."""
    until_ms: int = 0
    """The time of the last migration, if slots moved in several steps."""
    cause: Cause = Cause.UNKNOWN
    command: str = ""
    user: str = ""
    client: str = ""
    slots: str = ""
    slot_count: int = 0
    epoch: int = 0
    term: int = 0
    is_account: bool = False
    """True if the new master itself has noted this failover."""
    voters: tuple[Party, ...] = ()
    votes: int = 0
    outage_ms: int | None = None
    loss: Loss = Loss.POSSIBLE
    lost_writes: int | None = None
    """The number of lost writes that the former master has found after its return."""
    has_more_lost: bool = False
    file: str = ""
    """The name of a safety snapshot that has raised an alarm, or that a refill has left."""
    missing_keys: int = 0
    """Their number; 0 if the node cannot count them."""
    is_replaced: bool = False
    """True if another node had taken the address of ``node`` by then. Only the merged history knows that."""

    @property
    def known_lost_writes(self) -> int | None:
        """The number of writes that a failover has lost; None if no node knows it."""
        if self.loss is Loss.SINCE_BACKUP or (self.loss is Loss.INCOMPLETE_COPY and not self.lost_writes):
            return None
        return 0 if self.lost_writes is None and self.loss is Loss.NONE else self.lost_writes

    @property
    def identity(self) -> tuple[object, ...]:
        """The fields that stay the same when the event is completed later."""
        return self.kind, self.at_ms, self.node, self.former, self.epoch, self.file


def shorten(text: str) -> str:
    """Return at most TEXT_MAX characters of a text."""
    return text if len(text) <= TEXT_MAX else text[: TEXT_MAX - 3] + "..."


def encode(event: Event) -> bytes:
    """Return the line of an event, without its end."""
    fields = {
        field.name: value.value if isinstance(value, enum.Enum) else value
        for field in attrs.fields(Event)
        if (value := getattr(event, field.name)) != field.default
    }
    text = json.dumps(fields, separators=(",", ":")).encode()
    return b"%08x %b" % (zlib.crc32(text), text)


def decode_all(lines: Iterable[object]) -> list[Event]:
    """Return the events of these lines. Damaged lines are left out."""
    return [event for line in lines if isinstance(line, bytes) and (event := _decode(line)) is not None]


def _decode(line: bytes) -> Event | None:
    checksum, _, text = line.partition(b" ")
    if checksum != b"%08x" % zlib.crc32(text):
        return None
    try:
        fields = json.loads(text.decode())
        return Event(**{name: _READERS[name](fields[name]) for name in fields if name in _READERS})
    except (ValueError, TypeError, RecursionError):
        return None


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(value)
    return shorten(value)


def _number(value: object, end: int = _NUMBER_END) -> int:
    if not isinstance(value, int) or not 0 <= value < end:
        raise ValueError(value)
    return value


def _party(value: Any) -> Party:
    return _shared_party(*value)


@functools.lru_cache(maxsize=4096)  # After a mass failure, the events of all nodes name the same ones.
def _shared_party(node_id: object, address: object) -> Party:
    return Party(_text(node_id), _text(address))


_CAUSES: Final = {cause.value: cause for cause in Cause}
_READERS: Final[dict[str, Callable[[Any], Any]]] = {
    "kind": EventKind,
    "cause": lambda value: _CAUSES.get(str(value), Cause.UNKNOWN),
    "loss": lambda value: next((loss for loss in Loss if loss.value == value), Loss.POSSIBLE),
    "voters": lambda value: tuple(map(_party, value))[:VOTERS_MAX],
    **dict.fromkeys(("at_ms", "until_ms"), lambda value: _number(value, _TIME_END_MS)),
    **dict.fromkeys(("node", "former"), _party),
    **dict.fromkeys(("command", "user", "client", "slots", "file"), _text),
    **dict.fromkeys(("slot_count", "epoch", "term", "votes", "outage_ms", "lost_writes", "missing_keys"), _number),
    **dict.fromkeys(("is_account", "has_more_lost"), bool),
}
