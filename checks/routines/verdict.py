"""Compares the outcomes of a routine on Hashslot and on Redis.

The two sets run at their own pace and acknowledge different writes, so writes are matched by their shard and step. A
write is *lost* if it is missing at the end, or if it is back although the operator has deleted it. Units: seconds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import attrs

from checks.routines.clients import Write
from checks.routines.steps import Routine

NEAR_TIMEOUT: Final = (-1.1, 7.0)
"""If a master is away for the timeout plus a time in this range, chance decides whether it is replaced."""
YIELD_SECONDS: Final = 2.5
"""The documented time after its start in which a master under Sentinel yields although clients have written."""
MORE_CRASHES: Final = 5
"""A series fails if this many more of its crashes lose writes than on Redis, which chance rarely explains."""
BOTH: Final = "by both"
LAST_WRITES: Final = "last-writes-before-a-crash"
ONLY_HERE: Final = "only here"


@attrs.frozen
class Outcome:
    """What has happened to one set."""

    writes: Sequence[Write]
    lost: Sequence[Write]
    problem: str = ""
    """A step that has failed, or the state of a set that has not become healthy at the end."""
    starts: Sequence[tuple[int, float, float]] = ()
    """For each restart, the server's index and the times of its launch and of its first reply."""
    absences: Sequence[float] = ()
    """How long the first masters were away, except when the operator has waited for a promotion."""
    durations: Sequence[float] = ()
    """The duration of each step."""
    logs: str = ""


@attrs.frozen
class Verdict:
    """The result of a routine."""

    writes: int
    losses: Mapping[str, int] = attrs.field(factory=dict)
    """The number of writes that Hashslot has lost, by explanation."""
    failure: str = ""
    """The way in which Hashslot is worse than Redis."""
    undecided: str = ""
    """The reason for which the sets cannot be compared."""

    def __str__(self) -> str:
        losses = ", ".join(f"{count} {name}" for name, count in self.losses.items()) or "none"
        remark = f"; not compared: {self.undecided}" if self.undecided else f"; {self.failure}" * bool(self.failure)
        return f"{self.writes} writes, lost: {losses}{remark}"


def _precedes_flush(routine: Routine, write: Write) -> bool:
    return any(each.kind == "flush" for each in routine.steps[write.step + 1 :])


def _is_directory_restore(routine: Routine, _ours: Outcome, write: Write) -> bool:
    return routine.has("put-directory-back") and _precedes_flush(routine, write)


def _is_restore_after_a_restart(routine: Routine, _ours: Outcome, write: Write) -> bool:
    return routine.has("swap-snapshot") and _precedes_flush(routine, write)


def _may_lack_persistence(routine: Routine) -> bool:
    return routine.persistence[routine.shard] == "none" or routine.has("persistence-off")


def _is_restore_of_the_last_save(routine: Routine, _ours: Outcome, write: Write) -> bool:
    return _may_lack_persistence(routine) and routine.has("put-snapshot-back") and _precedes_flush(routine, write)


def _is_undone_flush(routine: Routine, _ours: Outcome, write: Write) -> bool:
    return _may_lack_persistence(routine) and not routine.has("back-up") and _precedes_flush(routine, write)


def _is_failback(routine: Routine, ours: Outcome, write: Write) -> bool:
    is_restored = routine.has("put-snapshot-back") and not any(_precedes_flush(routine, each) for each in ours.lost)
    return is_restored and write.server != routine.shard


def _is_write_before_yield(routine: Routine, ours: Outcome, write: Write) -> bool:
    return routine.scenario.sentinels > 0 and any(
        server == write.server and launched <= write.sent <= ready + YIELD_SECONDS
        for server, launched, ready in ours.starts
    )


TRADE_OFFS: Final[Mapping[str, Callable[[Routine, Outcome, Write], bool]]] = {
    "directory-restore": _is_directory_restore,
    "restore-after-a-restart": _is_restore_after_a_restart,
    "restore-of-the-last-save": _is_restore_of_the_last_save,
    "undone-flush": _is_undone_flush,
    "failback": _is_failback,
    "writes-before-a-yield": _is_write_before_yield,
}
"""The losses that docs/reference/failover-trade-offs.md lists. None is allowed with ``failover-behavior redis``."""


def judge(routine: Routine, ours: Outcome, redis: Outcome) -> Verdict:
    """Explain each write that Hashslot has lost, and decide whether it is worse than Redis."""
    steps_lost_by_redis = _steps_with_losses(routine, redis)
    trade_offs = TRADE_OFFS if routine.failover_behavior == "hashslot" else {}

    def explain(write: Write) -> str:
        # At a crash, Redis is expected to lose a write only if it also loses those from before that step.
        if (write.shard, write.step - _is_in_crash(routine, write)) in steps_lost_by_redis:
            return BOTH
        if _is_at_risk(routine, write):
            return LAST_WRITES
        return next((name for name, applies in trade_offs.items() if applies(routine, ours, write)), ONLY_HERE)

    explanations = {write: explain(write) for write in ours.lost}
    steps = sorted({write.step for write, name in explanations.items() if name == ONLY_HERE})
    here, there = (len({write.step for write in each.lost if _is_at_risk(routine, write)}) for each in (ours, redis))
    failure = ours.problem
    if steps:
        failure = f"Redis has kept the writes of steps {', '.join(map(str, steps))}"
    elif here - there >= MORE_CRASHES:
        failure = f"{here} crashes have lost the last writes, and {there} on Redis"
    undecided = f"on Redis, {redis.problem}" if redis.problem else _near_timeout(routine, ours, redis)
    losses = Counter(explanations.values())
    return Verdict(len(ours.writes), losses, "" if undecided else failure, undecided if failure else "")


def _is_in_crash(routine: Routine, write: Write) -> bool:
    return routine.steps[write.step].kind == "crash" and write.shard == routine.shard


def _is_at_risk(routine: Routine, write: Write) -> bool:
    """Return whether chance decides if the write survives, on Redis too.

    At a crash, a write may not have reached the replicas. With ``appendfsync everysec`` it may not be in the AOF
    either, because a server postpones write() while the periodic fsync runs. So only the frequency of losses counts.
    """
    return _is_in_crash(routine, write) and not write.is_synced


def _steps_with_losses(routine: Routine, outcome: Outcome) -> set[tuple[int, int]]:
    """Return the pairs of shard and step in which a set has lost a write.

    A step in which the shard was down counts like the step before, because a rollback would have included its writes.
    """
    written = {(write.shard, write.step) for write in outcome.writes}
    lost = {(write.shard, write.step) for write in outcome.lost}
    for shard in range(routine.shape.masters):
        for step in range(1, len(routine.steps)):
            if (shard, step) not in written and (shard, step - 1) in lost:
                lost.add((shard, step))
    return lost


def _near_timeout(routine: Routine, ours: Outcome, redis: Outcome) -> str:
    has_failed_over = any(write.server >= routine.shape.masters for write in redis.writes)
    if routine.failover_behavior == "hashslot" and not has_failed_over:
        return ""  # Hashslot may fail over sooner at any time, and must be no worse for it.
    earliest, latest = (routine.scenario.timeout_ms / 1000 + margin for margin in NEAR_TIMEOUT)
    near = [seconds for each in (ours, redis) for seconds in each.absences if 0 < earliest < seconds < latest]
    return f"a master was away for {near[0]:.1f} s, which is near the timeout" if near else ""
