"""What a caller of the erase guard knows about whether discarding keys loses data."""

from __future__ import annotations

import enum


class Weight(enum.Enum):
    """What the erase guard does for a given kind of evidence."""

    PROOF = enum.auto()
    """No safety snapshot is written."""
    LIKELY = enum.auto()
    """A safety snapshot is written without an alarm: a key that the cluster lacks was probably deleted by a client."""
    NONE = enum.auto()
    """A safety snapshot is written with a warning."""
    LOSS = enum.auto()
    """A safety snapshot is written with an alarm, because writes are provably dropped."""


class Evidence(enum.Enum):
    """The kinds of evidence, each with its weight and its words for the log."""

    NONE = Weight.NONE, "no other node is known to have them"

    DROPPED_WRITES = Weight.LOSS, "the master's history lacks some of their writes"
    EMPTY_MASTER = Weight.LOSS, "the master has started without data or history"
    SEIZED_SLOTS = Weight.LOSS, "another shard has taken their slots while this master was serving them"

    FINISHED_MIGRATION = Weight.PROOF, "a slot migration has finished, and the other shard has them"
    PREFIX = Weight.PROOF, "the master has their whole history"
    LOST_WRITES_FILE = Weight.PROOF, "the master has their history, and the file of lost writes has the rest"
    LIVING_MASTER = Weight.PROOF, "the former master is up and has them"

    ELECTION = Weight.LIKELY, "the master was elected in their durable shard, so it has all acknowledged writes"
    FAILOVER = Weight.LIKELY, "their former master is up, and reports the writes that a failover has lost"
    LINKED_MASTER = Weight.LIKELY, "the former master had them, and its link was up"
    NO_RECORD = (
        Weight.LIKELY,
        "they are a replica's, from an append-only file without a record of its replication history",
    )

    def __init__(self, weight: Weight, words: str) -> None:
        self.weight = weight
        self.words = words
