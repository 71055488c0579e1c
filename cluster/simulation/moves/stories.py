"""The short stories of the scenario ``moves-stories``. Each needs one rule of whole moves that chance seldom tries.

A cluster has three ordinary shards of two nodes, or two durable shards of three. Slots begin to move from the first
shard to the second between the steps ``before`` and the others.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.machines.server import Configuration
from cluster.simulation.moves.faults import STATES
from cluster.slots.exports import State as Export
from cluster.slots.imports import State as Import

Step: TypeAlias = tuple[str, tuple[int, ...], int]
"""The kind, the nodes and the value of a fault."""


class Shape(NamedTuple):
    """The shards of a cluster."""

    modes: tuple[str, ...]
    """The value of ``durable-writes`` in each shard."""
    replicas_each: int


ORDINARY: Final = Shape(("no", "no", "no"), 1)
MAJORITIES: Final = Shape(("yes", "yes"), 2)
SYNCED: Final[Configuration] = {"appendonly": True, "appendfsync": "always"}
EVERYSEC: Final[Configuration] = {"appendonly": True}
SAVE_POINTS: Final[Configuration] = {"appendonly": False}


class Story(NamedTuple):
    """Some faults, and the shards that they hit."""

    shape: Shape
    steps: list[Step]
    settings: Configuration = SYNCED
    before: tuple[Step, ...] = ()


def _source(state: Export | Import) -> Step:
    return "await-source", (), STATES.index(state)


def _target(state: Export | Import) -> Step:
    return "await-target", (), STATES.index(state)


def _wait(duration_ms: int) -> Step:
    return "wait", (), duration_ms


_KILL: Final[Step] = ("kill-all", (0,), 0)
_FLUSH: Final[Step] = ("flush-master", (0,), 0)
_RESET_LINK: Final[Step] = ("reset-move-links", (0,), 0)
_CUT_REPLICAS: Final[list[Step]] = [("cut-link", (0, 1), 0), ("cut-link", (0, 2), 0)]
_STALL_LINK: Final[Step] = ("stall-move-links", (0,), 1000)
_SHARD: Final = (0, 1, 2)
_PAIR: Final = (0, 1)
_MOVED: Final[Step] = ("expect-moved", (), 3000)
_SOURCES: Final = (0, 3)
"""The nodes of an ordinary source's shard, until a step has waited for a state."""

STORIES: Final = {
    "the target's replicas lag": Story(ORDINARY, [_target(Import.RECEIVING), ("lag-replicas", (0,), 800)]),
    "the source dies while it copies": Story(
        ORDINARY, [_source(Export.REPLICATING), _KILL, _wait(1200), ("start", (0,), 0), _MOVED]
    ),
    "the source dies with a grant that no replica has": Story(
        MAJORITIES, [_source(Export.PAUSED), *_CUT_REPLICAS, _wait(700), _KILL, _wait(2000)]
    ),
    "the target dies with a claim that no replica has": Story(
        MAJORITIES, [_target(Import.REQUESTED), *_CUT_REPLICAS, _wait(200), _KILL, _wait(2000)]
    ),
    "the source dies before it hears the outcome": Story(
        MAJORITIES,
        [_target(Export.RECORDING_GRANT), _STALL_LINK, _wait(700), _source(Export.GRANTED), _KILL, _wait(2000)],
    ),
    "an ordinary source is replaced before it hears the outcome": Story(
        ORDINARY,
        [
            ("skew-links", (), 300),
            _source(Export.GRANTED),
            *[("bump-epoch", (0,), 0), ("failover-takeover", (1,), 0), _KILL, _wait(2000)],
        ],
    ),
    "the grant is lost": Story(
        MAJORITIES, [_source(Export.RECORDING_GRANT), _STALL_LINK, _source(Export.GRANTED), _RESET_LINK]
    ),
    "the answer is lost": Story(
        MAJORITIES,
        [_target(Export.RECORDING_GRANT), _STALL_LINK, _wait(500), _source(Export.GRANTED), _RESET_LINK, _wait(1500)],
    ),
    "the pause is long": Story(MAJORITIES, [_target(Export.PAUSED), _STALL_LINK, _MOVED]),
    "the target is flushed before the grant arrives": Story(
        MAJORITIES, [_source(Export.RECORDING_GRANT), _STALL_LINK, _wait(50), _target(Import.REQUESTED), _FLUSH]
    ),
    "the source is flushed while it copies": Story(MAJORITIES, [_source(Export.SNAPSHOTTING), _FLUSH]),
    "the target restarts with a part of the keys": Story(
        ORDINARY, [_target(Import.WAITING_FOR_PAUSED), ("crash", (0,), 1), _wait(1500), ("expect-moved", (), 5000)]
    ),
    "the target's shard loses power after the move": Story(
        ORDINARY,
        [_target(Export.DELETING), ("cut-power", _PAIR, 0), ("start", _PAIR, 0), _wait(1500)],
        EVERYSEC,
    ),
    "the target is replaced just before its claim": Story(
        ORDINARY, [_target(Export.RECORDING_GRANT), ("failover-force", (1,), 0)]
    ),
    "the source loses power after its grant": Story(
        ORDINARY, [_source(Import.CONFIRMING), ("cut-power", (0,), 0), ("start", (0,), 0), _wait(1500)], EVERYSEC
    ),
    "the target is replaced during its claim": Story(
        ORDINARY, [_target(Import.CLAIMED), ("take-over", (1,), 0), ("expect-whole", (), 3000)]
    ),
    "the target is replaced while the grant is under way": Story(
        ORDINARY, [_target(Export.GRANTED), ("take-over", (1,), 0), ("expect-whole", (), 3000)]
    ),
    "a charter outlives a grant that no replica has": Story(
        MAJORITIES,
        [
            *[_source(Export.PAUSED), ("lag-replicas", (0,), 1000), _source(Export.RECORDING_GRANT)],
            *[("cut-power", _SHARD, 0), ("start", _SHARD, 0), _source(Export.RESUMING), _wait(15)],
            *[_KILL, _wait(2000)],
        ],
    ),
    "a replica of the source never catches up after the grant": Story(
        ORDINARY,
        [
            *[_source(Export.RECORDING_GRANT), _STALL_LINK, _wait(50), _target(Import.REQUESTED), _FLUSH],
            *[_source(Export.GRANTED), ("lag-replicas", (0,), 5000), _wait(3500)],
            ("expect-service", (), BUSY_SLOTS[0]),
        ],
    ),
    "the source's shard returns from files that are older than the move": Story(
        ORDINARY,
        [
            *[_MOVED, _wait(50)],
            *[("kill-all", _SOURCES, 0), ("restore-data", _SOURCES, 0), ("start", _SOURCES, 0), _wait(1000)],
        ],
        before=(("back-up", _SOURCES, 0),),
    ),
    "the source returns from its old snapshot after the moved keys were deleted": Story(
        ORDINARY,
        [_MOVED, ("empty-slot", (), BUSY_SLOTS[0]), ("crash", (0,), 1), _wait(1000), ("fix-slots", (1,), 0)],
        SAVE_POINTS,
    ),
    "the source returns from its old snapshot before the target has answered": Story(
        ORDINARY,
        [
            *[_source(Import.CONFIRMING), ("crash", (0,), 1), ("empty-slot", (), BUSY_SLOTS[0])],
            *[_wait(1000), ("fix-slots", (1,), 0)],
        ],
        SAVE_POINTS,
    ),
    "source and target return from old snapshots before the target has saved": Story(
        ORDINARY,
        [_target(Import.CONFIRMING), ("crash", (0,), 1), _source(Export.RESUMING), ("crash", (0,), 1), _wait(1000)],
        SAVE_POINTS,
    ),
    "a target with save points and a replica crashes after the move": Story(
        ORDINARY, [_MOVED, ("crash", (1,), 1)], SAVE_POINTS
    ),
    "a target with save points crashes before it has saved": Story(
        ORDINARY, [_target(Import.CONFIRMING), ("crash", (0,), 1), ("expect-moved", (), 5000)], SAVE_POINTS
    ),
    "a follower outside the cluster is ahead of the target's replica": Story(
        ORDINARY, [_target(Import.RECEIVING), ("lag-replicas", (0,), 800), _MOVED], before=(("add-follower", (1,), 0),)
    ),
    "the target is a full cache": Story(
        ORDINARY,
        [_MOVED],
        SAVE_POINTS | {"save": "", "maxmemory": "2500kb", "maxmemory_policy": "volatile-ttl"},
        (("fill-memory", (1,), 0),),
    ),
    "the shards have different libraries": Story(ORDINARY, [_MOVED], SAVE_POINTS, (("load-libraries", (), 0),)),
    "the source returns from a snapshot that has the grant": Story(
        ORDINARY,
        [_source(Export.GRANTED), ("save-in-background", (0,), 0), _MOVED, ("crash", (0,), 1), _wait(1000)],
        SAVE_POINTS,
    ),
    "the target rewrites its file while it imports, and restarts": Story(
        ORDINARY,
        [
            *[_source(Export.REPLICATING), ("stall-move-links", (0,), 500), _target(Import.WAITING_FOR_PAUSED)],
            *[("rewrite", (0,), 0), _wait(250), ("crash", (0,), 1), ("expect-moved", (), 5000)],
        ],
        SYNCED | {"aof_use_rdb_preamble": False},
    ),
    "a replica loads the target's snapshot during the import, and takes over": Story(
        ORDINARY,
        [
            *[_source(Export.REPLICATING), ("stall-move-links", (0,), 2000), _target(Import.WAITING_FOR_PAUSED)],
            *[("new-history", (0,), 0), _wait(1300), ("failover-force", (1,), 0), ("expect-moved", (), 5000)],
        ],
    ),
}
