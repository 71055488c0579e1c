"""Turns the answers of masters that were not paused into the shards and offsets of a restore point.

A slot that moves key by key needs its source to be asked before its target. Suppose that the target B answers first,
then key k moves, and then the source A answers: neither position has k. In the other order both have it, and the
manifest prefers A's. The targets are therefore asked a second time, and that later position counts for the slots that
they import. This also works if A and B exchange slots.

The functions raise :class:`InconsistentState` if the answers prove no point.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from cluster.admin.backups.plan import InconsistentState, MasterState, plan_shards
from cluster.admin.continuous.points import Point, Shard
from cluster.admin.nodes.versions import release, version_text
from cluster.base.compat.table import REDIS_7_0, REDIS_8_0, VALKEY_9_1

WINDOW_MS_MAX: Final = 1000


def point_of(began_ms: int, ended_ms: int, states: Sequence[MasterState], later: Sequence[MasterState]) -> Point:
    """Return the point of some answers, if they have come within a short time.

    A follower that is suspended for a minute between two answers would otherwise give an old position a new time.
    """
    shards, offsets = sample(states, later)
    if not 0 <= ended_ms - began_ms <= WINDOW_MS_MAX:
        raise InconsistentState(f"the masters have not answered within {WINDOW_MS_MAX} ms")
    return Point(began_ms, ended_ms, shards, offsets)


def targets_of(states: Iterable[MasterState]) -> set[str]:
    """Return the ids of the masters that must be asked again."""
    return {target for state in states if state.rows for target in state.myself.migrating.values()}


def sample(states: Sequence[MasterState], later: Sequence[MasterState]) -> tuple[tuple[Shard, ...], tuple[int, ...]]:
    """Return the shards of a point and their offsets. ``later`` has the second answers of :func:`targets_of`."""
    if not states:
        raise InconsistentState("no master answers")
    if loading := [state.address for state in states if not state.rows and state.info.get("loading") == "1"]:
        raise InconsistentState(f"{loading[0]} is loading its data")
    plans = plan_shards(states)
    moving: dict[str, dict[int, str]] = defaultdict(dict)
    for plan in plans:
        for slot in plan.migrating:
            if target := plan.state.myself.migrating.get(slot):
                moving[target][slot] = plan.node_id
    entries = []
    for plan in plans:
        importing = tuple(slot for slot in plan.importing if slot not in moving.get(plan.node_id, ()))
        if plan.slots or importing:
            entries.append(_entry(plan.state, plan.slots, plan.migrating, importing))
    first_ids = {plan.node_id: plan.state.info.get("master_replid") for plan in plans}
    by_id = {state.myself.node_id: state for state in later}
    for target, sources in moving.items():
        state = by_id.get(target)
        if state is None or (state.info.get("role"), state.info.get("master_replid")) != ("master", first_ids[target]):
            raise InconsistentState(f"the target of slot {min(sources)} has failed")
        _require_keys_stay(state, sources)
        entries.append(_entry(state, (), (), tuple(sorted(sources))))
    return tuple(shard for shard, _ in entries), tuple(offset for _, offset in entries)


def _require_keys_stay(target: MasterState, sources: Mapping[int, str]) -> None:
    """Refuse if a target may already have passed the keys of a slot on to a third master, or back."""
    owners = {slot: row.node_id for row in target.rows for slot in row.slots.intersection(sources)}
    for slot, source in sources.items():
        is_owner = owners.get(slot) == target.myself.node_id
        if slot in target.myself.migrating or not (is_owner or owners.get(slot) == source):
            raise InconsistentState(f"slot {slot} has moved twice")


def _entry(
    state: MasterState, slots: tuple[tuple[int, int], ...], migrating: tuple[int, ...], importing: tuple[int, ...]
) -> tuple[Shard, int]:
    info, node_id = state.info, state.myself.node_id if state.rows else ""
    server = node_id, str(state.address), version_text(info), compat_mode_for(info)
    return Shard(info["master_replid"], *server, slots, migrating, importing), int(info["master_repl_offset"])


def compat_mode_for(info: Mapping[str, str]) -> str:
    """Return the mode in which Hashslot replays the stream of a server."""
    if "valkey_version" in info:
        return VALKEY_9_1
    return REDIS_8_0 if release(info) > (7, 0) else REDIS_7_0
