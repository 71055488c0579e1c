"""Compares one outcome of a routine on Hashslot with its outcomes on Redis.

Hashslot never gets a second attempt. Each of its losses needs a rule of accepted_losses.py, or a run in which Redis
has a loss of that size in the same shard and steps. The sets run at their own pace, so sizes are compared with a
tolerance.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import groupby, product
from typing import Final

import attrs

from checks.routines.accepted_losses import Loss, accepted_loss_of
from checks.routines.outcome import Outcome, Write
from checks.routines.steps import CRASH_KINDS, Routine

REDIS_RUNS: Final = 4
"""Chance decides some losses, so Redis gets this many runs to show one."""
PACE_FACTOR: Final = 2
PACE_WRITES: Final = 3
"""A loss has the size of Redis's if it is at most PACE_FACTOR times as large, plus a write of each client."""
MORE_CRASHES: Final = 5
"""A series fails if this many more of its crashes lose writes than on Redis, which chance rarely explains."""
BOTH: Final = "by both"
ONLY_HERE: Final = "only here"


@attrs.frozen
class Verdict:
    """The result of a routine."""

    writes: int
    losses: Mapping[str, int] = attrs.field(factory=dict)
    """The number of writes that Hashslot has lost, by explanation."""
    failure: str = ""
    """The way in which Hashslot is worse than Redis."""
    undecided: str = ""
    """Redis's problem, if it has got no further in the routine than Hashslot."""

    def __str__(self) -> str:
        losses = ", ".join(f"{count} {name}" for name, count in self.losses.items()) or "none"
        remark = f"; not compared: {self.undecided}" if self.undecided else f"; {self.failure}" * bool(self.failure)
        return f"{self.writes} writes, lost: {losses}{remark}"


def compare(routine: Routine, ours: Outcome, run_redis: Callable[[], Outcome]) -> Verdict:
    """Run Redis until it explains Hashslot's outcome, at most REDIS_RUNS times."""
    if not ours.lost and not ours.problem:
        return Verdict(len(ours.writes))
    runs = [run_redis()]
    while (verdict := judge(routine, ours, *runs)).failure and len(runs) < REDIS_RUNS:
        runs.append(run_redis())
    return verdict


def judge(routine: Routine, ours: Outcome, *runs: Outcome) -> Verdict:
    """Explain each write that Hashslot has lost, and decide whether it is worse than all these runs of Redis."""
    if ours.problem:
        no_better = (run for run in runs if run.problem and len(run.durations) <= len(ours.durations))
        undecided = next((f"on Redis, {run.problem}" for run in no_better), "")
        return Verdict(len(ours.writes), failure="" if undecided else ours.problem, undecided=undecided)
    names = {write: accepted_loss_of(Loss(write, routine, ours, runs[0])) or ONLY_HERE for write in ours.lost}
    undocumented = [write for write in ours.lost if names[write] == ONLY_HERE]
    for lost in (ours.lost, undocumented):
        names |= dict.fromkeys(lost_by_both(routine, lost, runs), BOTH)
    unexplained = [write for write in ours.lost if names[write] == ONLY_HERE]
    return Verdict(len(ours.writes), Counter(names.values()), _describe(unexplained, runs) if unexplained else "")


def lost_by_both(routine: Routine, lost: Sequence[Write], runs: Sequence[Outcome]) -> Iterator[Write]:
    """Yield those of Hashslot's lost writes for which a run of Redis has a like loss.

    A key that Redis lacks is no excuse for a deleted key that is back, nor the reverse.
    """
    for run, is_deleted in product(runs, (False, True)):
        ours, written, theirs = (
            [write for write in writes if write.is_deleted == is_deleted] for writes in (lost, run.writes, run.lost)
        )
        alike = attrs.evolve(run, writes=written, lost=theirs)
        yield from _in_rollbacks(routine, ours, alike)
        yield from _before_crashes(routine, ours, alike)


def _describe(unexplained: Sequence[Write], runs: Sequence[Outcome]) -> str:
    places = {(write.shard, write.step) for write in unexplained}
    shards = (
        f"shard {shard}, steps {' '.join(str(step) for _, step in group)}"
        for shard, group in groupby(sorted(places), lambda place: place[0])
    )
    counts = (run.problem or str(sum((write.shard, write.step) in places for write in run.lost)) for run in runs)
    revived = sum(write.is_deleted for write in unexplained)
    prefix = f"{revived} deleted keys are back; " if revived else ""
    return f"{prefix}in {' and '.join(shards)}, the runs of Redis have lost: {', '.join(counts)}"


def _has_size(ours: int, redis: int) -> bool:
    return redis > 0 and ours <= PACE_FACTOR * redis + PACE_WRITES


def _is_crash(routine: Routine, shard: int, step: int) -> bool:
    return shard == routine.shard and routine.steps[step].kind in CRASH_KINDS


def _in_rollbacks(routine: Routine, lost: Sequence[Write], redis: Outcome) -> Iterator[Write]:
    """Yield the writes that match a rollback on Redis."""
    for shard in range(routine.shape.masters):
        for sizes in _rollbacks(routine, shard, redis):
            writes = [write for write in lost if write.shard == shard and write.step in sizes]
            # Before a crash, the server sets the pace, so the numbers of writes are not comparable.
            paced = {step for step in sizes if not _is_crash(routine, shard, step)}
            if _has_size(sum(write.step in paced for write in writes), sum(sizes[step] for step in paced)):
                yield from writes


def _rollbacks(routine: Routine, shard: int, redis: Outcome) -> Iterator[dict[int, int]]:
    """Yield each series of steps whose writes Redis has lost in a shard, with their number in each step.

    A rollback that has undone whole steps continues while the shard is down, and the refused writes count, because it
    would have included them. A crash continues it only if it loses all its writes. The last writes before a stop are no
    such rollback, or a single one would excuse all that Hashslot acknowledges during Redis's outage.
    """
    written, lost = (Counter(w.step for w in writes if w.shard == shard) for writes in (redis.writes, redis.lost))
    refused = Counter(step for each, step in redis.refusals if each == shard)
    sizes: dict[int, int] = {}
    for step in range(len(routine.steps)):
        in_whole_steps = sum(lost[each] for each in sizes if lost[each] == written[each])
        if lost[step] == written[step] and in_whole_steps > PACE_WRITES:
            sizes[step] = lost[step] + refused[step]
        elif lost[step] and not _is_crash(routine, shard, step):
            sizes[step] = lost[step]
        elif sizes:
            yield sizes
            sizes = {}
    if sizes:
        yield sizes


def _before_crashes(routine: Routine, lost: Sequence[Write], redis: Outcome) -> Iterator[Write]:
    """Yield the last writes before crashes, if Redis loses as many at a crash of the same task, and about as often.

    Such a write may not have reached the replicas. With ``appendfsync everysec`` it may not be in the AOF either,
    because a server postpones write() while the periodic fsync runs. Chance decides which crash of a series loses it.
    """
    for task in routine.tasks():
        ours, theirs = (
            [write for write in writes if write.step in task and _is_crash(routine, write.shard, write.step)]
            for writes in (lost, redis.lost)
        )
        here, there = (Counter(write.step for write in writes) for writes in (ours, theirs))
        if there and len(here) - len(there) < MORE_CRASHES:
            largest = max(there.values())
            yield from (write for write in ours if not write.is_synced and _has_size(here[write.step], largest))
