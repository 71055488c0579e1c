"""Recognises the runbooks that docs/how-it-works/master-restart.md rules out, and the losses that follow from them.

Each rule covers one shard and a bounded window, so that it cannot hide another loss in the same routine.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import pairwise
from typing import Final, NamedTuple

from checks.routines.outcome import MasterStop, Outcome, Write
from checks.routines.steps import GRACEFUL_STOPS, Routine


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


def _is_restore_of_the_last_save(loss: Loss) -> bool:
    """Cover a backup that equals the last snapshot of a master without persistence, so that it looks like a crash."""
    routine = loss.routine
    is_turned_off = any(each.kind == "persistence-off" and routine.shard in each.nodes for each in routine.steps)
    lacks_persistence = is_turned_off or routine.persistence[routine.shard] == "none"
    return lacks_persistence and routine.has("put-snapshot-back") and loss.precedes("back-up")


def _is_undeclared_restore(loss: Loss) -> bool:
    """Cover a backup for a node that has handed its role over in the meantime."""
    stops = [each.step for each in loss.ours.master_stops if each.shard == loss.routine.shard]
    has_handed_over = any(_is_first_stop_after_the_backup(loss.routine, number) for number in stops)
    return has_handed_over and loss.precedes("back-up")


def _is_first_stop_after_the_backup(routine: Routine, number: int) -> bool:
    """Return whether this step stops a master gracefully, while its replicas still run."""
    kinds = [each.kind for each in routine.steps[: number + 1]]
    since_backup = kinds[kinds.index("back-up") :] if "back-up" in kinds else []
    return kinds[-1] in GRACEFUL_STOPS and sum(kind in GRACEFUL_STOPS for kind in since_backup) == 1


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


def _refills(routine: Routine) -> bool:
    return routine.failover_behavior != "redis"


ACCEPTED_LOSSES: Final[Mapping[str, tuple[Callable[[Routine], bool], Callable[[Loss], bool]]]] = {
    "restore-of-the-last-save": (_refills, _is_restore_of_the_last_save),
    "undeclared-restore": (_hands_over, _is_undeclared_restore),
    "swapped-roles": (_hands_over, _is_from_swapped_roles),
}
"""For each loss, the behaviour that causes it, and its rule."""


def accepted_loss_of(loss: Loss) -> str:
    """Return the name of the rule that explains a loss, or nothing. None explains a deleted key that is back."""
    rules = () if loss.write.is_deleted else ACCEPTED_LOSSES.items()
    return next((name for name, (cause, applies) in rules if cause(loss.routine) and applies(loss)), "")
