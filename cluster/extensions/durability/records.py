"""The records that the members of a durable shard exchange and save, and their serialisation.

A serialised shard configuration contains no space or quote, so it is one word of nodes.conf. Two fields have the
form of migrations without slots: removed ids stand among the migrations, and each parent among the imports, as two ids
that hold its shard id and its position.

Parsers raise only ValueError.
"""

from __future__ import annotations

import enum
from typing import Final, NamedTuple, TypeAlias

from cluster.slots.ranges import SlotRange, is_node_id, parse_range

MODES: Final = ("no", "on-request", "yes")
"""The values of ``durable-writes``, from the weakest to the strictest."""
HISTORY_MAX: Final = 16
"""The most parents, and the most removed ids, of a shard configuration."""
_DIGITS_MAX: Final = 18

Position: TypeAlias = tuple[int, int]
"""A term, and the index of a log marker in the stream of that term's master."""
NO_POSITION: Final[Position] = (0, 0)
Ranges: TypeAlias = tuple[SlotRange, ...]
Migrations: TypeAlias = tuple[tuple[str, Ranges], ...]
"""Slots that are being moved, by the id of the master at the other end."""


class LogIntegrity(enum.IntEnum):
    """The degree to which a node's position covers all that the node has ever acknowledged."""

    LOST = 0
    """The node has restarted without a file that names its position."""
    WRITTEN = 1
    """The position is from a snapshot of a shutdown, or from a file that may have lost its end."""
    INTACT = 2


class Slots(NamedTuple):
    owned: Ranges = ()
    migrating: Migrations = ()
    importing: Migrations = ()


class ShardConfig(NamedTuple):
    """The members, the mode and the slots of a shard.

    Only a master issues a shard configuration, and the later position wins.
    """

    shard_id: str = ""
    position: Position = NO_POSITION
    mode: str = "no"
    members: tuple[str, ...] = ()
    """The ids of the nodes that count for majorities.

    The first is the master that has issued this shard configuration.
    """
    slots: Slots = Slots()
    parents: tuple[tuple[str, Position], ...] = ()
    """The shards that takeovers have left for this one, the latest first, and the position that came from each."""
    removed: tuple[str, ...] = ()
    """The ids of the latest former members."""

    @property
    def quorum(self) -> int:
        return len(self.members) // 2 + 1


class MessageKind(enum.IntEnum):
    LEADER = 0
    """The sender is the master of its term, which Raft calls the leader."""
    PRE_VOTE = 1
    """The sender asks whether it would get a vote. A PreVote changes no term, so it does not disturb a master."""
    PRE_VOTE_RESPONSE = 2
    REQUEST_VOTE = 3
    VOTE = 4
    OUTDATED = 5
    """The receiver's term or shard configuration is older than the sender's."""
    NOT_MEMBER = 6
    """The sender is not in this shard."""
    STATUS = 7
    """A member's response to a manual PRE_VOTE."""
    MEMBERS = 8
    """The members of the shard configuration have not changed since ``position``."""
    REMOVED = 9
    """As LEADER, for a former member that the sender has forgotten."""
    STILL_LEADER = 10
    """The sender is a master, and a majority has followed it since it heard of the receiver's takeover."""


class FenceReason(enum.IntEnum):
    """Why a node is fenced (lineage.py). The numbers are stored in nodes.conf."""

    SUPERSEDED = 3
    REMOVED = 4


class ShardMessage(NamedTuple):
    """A message on the bus between two nodes of a shard."""

    kind: MessageKind
    term: int
    shard_config: ShardConfig
    position: Position = NO_POSITION
    integrity: LogIntegrity = LogIntegrity.LOST
    flag: bool = False
    """One bit, whose meaning depends on the kind. Read it through the properties below."""
    replid: str = ""

    @property
    def is_manual(self) -> bool:
        """True in a PRE_VOTE if an operator has requested the failover."""
        return self.flag and self.kind is MessageKind.PRE_VOTE

    @property
    def has_consent(self) -> bool:
        """True in a REQUEST_VOTE if the former master has voted for the sender."""
        return self.flag and self.kind is MessageKind.REQUEST_VOTE

    @property
    def is_restarted(self) -> bool:
        """True in a LEADER if the sender's stream begins behind its last write, as after a restart."""
        return self.flag and self.kind is MessageKind.LEADER

    @property
    def has_data(self) -> bool:
        """True in a STATUS if the sender has complete data, or loads a snapshot."""
        return self.flag and self.kind is MessageKind.STATUS


def format_shard_config(shard_config: ShardConfig) -> str:
    """Return the shard configuration as one word."""
    (term, index), slots = shard_config.position, shard_config.slots
    parents = [word for name, (high, low) in shard_config.parents for word in (name, f"{high:020}{low:020}")]
    migrations = [
        "+".join([f"{node_id}={_format_ranges(ranges)}" for node_id, ranges in table] + [f"{word}=" for word in words])
        for table, words in ((slots.migrating, shard_config.removed), (slots.importing, tuple(parents)))
    ]
    head = f"{shard_config.shard_id}/{term}/{index}/{shard_config.mode}"
    return "/".join([head, ",".join(shard_config.members), _format_ranges(slots.owned), *migrations])


def parse_shard_config(text: str) -> ShardConfig:
    """Read the result of :func:`format_shard_config`."""
    shard_id, term, index, mode, names, owned, migrating, importing = text.split("/")
    members = tuple(map(_parse_id, names.split(",")))
    if mode not in MODES or len(set(members)) != len(members):
        raise ValueError("invalid mode or members")
    (exports, removed), (imports, words) = _parse_migrations(migrating), _parse_migrations(importing)
    slots, position = Slots(_parse_ranges(owned), exports, imports), (parse_number(term), parse_number(index))
    pairs = zip(words[::2], words[1::2], strict=True)
    parents = tuple((name, (int(word[:20]), int(word[20:]))) for name, word in pairs)
    return ShardConfig(_parse_id(shard_id), position, mode, members, slots, parents, removed)


def encode_shard_message(message: ShardMessage) -> bytes:
    """Return the payload of a bus message."""
    numbers = (message.kind, message.term, *message.position, message.integrity, message.flag)
    return b"%d %d %d %d %d %d " % numbers + f"{message.replid} {format_shard_config(message.shard_config)}".encode()


def decode_shard_message(payload: bytes) -> ShardMessage:
    """Read the result of :func:`encode_shard_message`."""
    *numbers, replid, shard_config = payload.decode("ascii").split(" ", 7)
    kind, term, data_term, index, integrity, flag = map(parse_number, numbers)
    return ShardMessage(
        MessageKind(kind),
        term,
        parse_shard_config(shard_config),
        (data_term, index),
        LogIntegrity(integrity),
        bool(flag),
        replid,
    )


def parse_number(text: str) -> int:
    """Read a number without a sign that fits into 63 bits."""
    if not text.isdecimal() or len(text) > _DIGITS_MAX:
        raise ValueError("invalid number")
    return int(text)


def _parse_id(text: str) -> str:
    if not is_node_id(text):
        raise ValueError("invalid id")
    return text


def _format_ranges(ranges: Ranges) -> str:
    return ",".join(f"{first}-{last}" for first, last in ranges)


def _parse_ranges(text: str) -> Ranges:
    return tuple(map(parse_range, text.split(","))) if text else ()


def _parse_migrations(text: str) -> tuple[Migrations, tuple[str, ...]]:
    """Return the migrations, and the ids without slots."""
    pairs = [move.split("=") for move in text.split("+") if move]
    migrations = [(_parse_id(node_id), _parse_ranges(ranges)) for node_id, ranges in pairs]
    return tuple(move for move in migrations if move[1]), tuple(node_id for node_id, ranges in migrations if not ranges)
