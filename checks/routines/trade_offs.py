"""Recognises the losses that docs/reference/failover-trade-offs.md lists.

Each rule covers one shard and a bounded window, so that it cannot hide another loss in the same routine.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import pairwise
from typing import Final, NamedTuple

from checks.routines.outcome import MasterStop, Outcome, Write
from checks.routines.steps import GRACEFUL_STOPS, Routine

YIELD_SECONDS: Final = 2.5
"""The documented time after its start in which a master under Sentinel yields although clients have written."""
FAILBACK_SECONDS: Final = 5.0
"""The time after its start in which a restored master must have its role back."""


class Loss(NamedTuple):
    """A write that Hashslot has lost, and its circumstances."""

    write: Write
    routine: Routine
    ours: Outcome
    redis: Outcome

    def precedes(self, kind: str) -> bool:
        """Return whether the write is in the routine's shard, and was sent before a step of this kind had ended."""
        later = self.routine.steps[self.write.step :]
        return self.write.shard == self.routine.shard and any(each.kind == kind for each in later)


def _is_directory_restore(loss: Loss) -> bool:
    return loss.routine.has("put-directory-back") and loss.precedes("back-up")


def _is_restore_after_a_restart(loss: Loss) -> bool:
    return loss.routine.has("swap-snapshot") and loss.precedes("back-up")


def _master_lacks_persistence(routine: Routine) -> bool:
    is_turned_off = any(each.kind == "persistence-off" and routine.shard in each.nodes for each in routine.steps)
    return is_turned_off or routine.persistence[routine.shard] == "none"


def _is_restore_of_the_last_save(loss: Loss) -> bool:
    return _master_lacks_persistence(loss.routine) and loss.precedes("back-up")


def _is_undone_flush(loss: Loss) -> bool:
    return _master_lacks_persistence(loss.routine) and not loss.routine.has("back-up") and loss.precedes("flush")


def _is_failback(loss: Loss) -> bool:
    """Cover what another server has acknowledged between a successful restore and the master's return."""
    write, routine, ours, _ = loss
    kinds = [each.kind for each in routine.steps[: write.step + 1]]
    if write.shard != routine.shard or "put-snapshot-back" not in kinds:
        return False
    start = next(each for each in ours.starts if each.step > kinds.index("put-snapshot-back"))
    return (
        write.server != start.server
        and start.launched - routine.scenario.timeout_ms / 1000 <= write.sent <= start.ready + FAILBACK_SECONDS
        and not any(loss._replace(write=each).precedes("back-up") for each in ours.lost)
    )


def _is_write_before_yield(loss: Loss) -> bool:
    return loss.routine.scenario.sentinels > 0 and any(
        start.server == loss.write.server and start.launched <= loss.write.sent <= start.ready + YIELD_SECONDS
        for start in loss.ours.starts
    )


def _is_from_swapped_roles(loss: Loss) -> bool:
    """Cover a stop that hits a replica on Redis, but here the master, because an earlier stop has handed over."""
    write, routine, ours, redis = loss
    stops = [each for each in ours.master_stops if each.shard == write.shard]
    intended = {each.step for each in redis.master_stops if each.shard == write.shard}
    return any(
        routine.steps[handover.step].kind in GRACEFUL_STOPS
        and stop.step not in intended
        and _endangers(loss, handover, stop)
        for handover, stop in pairwise(stops)
    )


def _endangers(loss: Loss, handover: MasterStop, stop: MasterStop) -> bool:
    """Return whether the successor's stop can lose the write.

    NOSAVE rolls the shard back to the last snapshot. Other stops endanger only what the former master has missed.
    """
    write, steps = loss.write, loss.routine.steps
    if write.step > stop.step:
        return False
    if "nosave" in steps[stop.step].kind:
        return not any(each.kind == "save" and stop.server in each.nodes for each in steps[write.step + 1 : stop.step])
    has_resynced = any(each.kind in ("await-health", "settle") for each in steps[handover.step : stop.step])
    return write.step >= handover.step and write.server == stop.server and not has_resynced


def _hands_over(routine: Routine) -> bool:
    return routine.failover_behavior == "hashslot" and routine.scenario.is_cluster


def _yields(routine: Routine) -> bool:
    return routine.failover_behavior != "redis" and (routine.scenario.is_cluster or routine.scenario.sentinels > 0)


TRADE_OFFS: Final[Mapping[str, tuple[Callable[[Routine], bool], Callable[[Loss], bool]]]] = {
    "directory-restore": (_yields, _is_directory_restore),
    "restore-after-a-restart": (_hands_over, _is_restore_after_a_restart),
    "restore-of-the-last-save": (_yields, _is_restore_of_the_last_save),
    "undone-flush": (_yields, _is_undone_flush),
    "failback": (_hands_over, _is_failback),
    "writes-before-a-yield": (_yields, _is_write_before_yield),
    "swapped-roles": (_hands_over, _is_from_swapped_roles),
}
"""For each trade-off, the behaviour that causes it, and its rule."""


def trade_off_of(loss: Loss) -> str:
    """Return the name of the trade-off that explains a loss, or nothing."""
    return next((name for name, (cause, applies) in TRADE_OFFS.items() if cause(loss.routine) and applies(loss)), "")
