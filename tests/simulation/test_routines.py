"""An operator's routines that lose no data with Redis, and the checks of promises.py that judge them."""

from __future__ import annotations

import attrs
import pytest

from cluster.node.persistence.snapshots import Snapshots
from cluster.simulation.faults import Fault
from cluster.simulation.operators.routines import ROUTINES, step, wait
from cluster.simulation.runs import Run, failure_of, plan_run, run
from cluster.simulation.scenarios import Cluster

pytestmark = pytest.mark.slow


def in_cluster(masters: str, replicas: str, *steps: Fault) -> Run:
    """Return a routine for six nodes with default timeouts, and with this persistence for each role."""
    persistence = (masters,) * 3 + (replicas,) * 3
    return Run(1, Cluster(3, 1), (wait(500), *steps, wait(1000)), 0, 0, ROUTINES["operator"].settings, 0, persistence)


def under_sentinels(persistence: str, *steps: Fault) -> Run:
    """Return a routine for three servers with Sentinels and default timeouts."""
    settings = ROUTINES["operator-sentinels"].settings
    return Run(1, Cluster(1, 2), (wait(500), *steps, wait(1000)), 0, 0, settings, 3, (persistence,) * 3)


def restart(stop: str, pause_ms: int) -> tuple[Fault, ...]:
    """Return the steps that restart the first master."""
    return step(stop, 0), wait(pause_ms), step("start", 0)


STOP_ALL = (*(step("shutdown", node) for node in range(6)), step("start", *range(6)))
RESTORE = (step("copy-data", 0), wait(500), step("flush", 0), step("shutdown", 0), step("put-data-back", 0))
SAFE = {
    "only masters save, and all nodes restart": in_cluster("aof", "none", *STOP_ALL),
    "the link is down at a stop": in_cluster("aof", "aof", step("link-down", 3), wait(1500), *restart("sigterm", 1000)),
    "the link is down at a kill": in_cluster(
        "aof", "aof", step("link-down", 3), wait(1500), *restart("kill-all", 1000)
    ),
    "a master returns empty": in_cluster("none", "none", *restart("kill-all", 100)),
    "a master restarts under Sentinels": under_sentinels("aof", *restart("sigterm", 1000)),
    "a master returns empty under Sentinels": under_sentinels("none", *restart("kill-all", 100)),
    "a backup is restored": in_cluster("rdb", "rdb", *RESTORE, wait(1000), step("start", 0)),
}


@pytest.mark.parametrize("name", SAFE)
def test_a_routine_keeps_the_data(name: str) -> None:
    assert set(run(SAFE[name]).lost) <= {"operator", "empty master"}


def test_writes_that_no_disk_has_may_be_lost() -> None:
    routine = in_cluster("rdb", "rdb", step("kill-all", 0, 3), step("start", 0, 3))

    assert set(run(routine).lost) == {"unsaved"}


def test_a_stale_replica_may_win_after_the_node_timeout() -> None:
    routine = in_cluster("aof", "aof", step("link-down", 3), wait(1500), *restart("kill-all", 4000))

    assert set(run(attrs.evolve(routine, settings=routine.settings | {"cluster_node_timeout": 2000})).lost) == {
        "timeout"
    }


def test_a_shutdown_that_does_not_save_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Snapshots, "save", lambda *_: True)

    failure = failure_of(in_cluster("rdb", "rdb", *STOP_ALL))

    assert failure is not None
    assert "was stopped in order, and starts with other data" in failure


@pytest.mark.parametrize("scenario", ROUTINES)
def test_a_random_routine_starts_what_it_stops(scenario: str) -> None:
    """On real processes, no other step starts them, and a second start or stop is an error."""
    for seed in range(50):
        down: set[int] = set()
        for each in plan_run(scenario, seed).faults:
            if each.kind == "start":
                assert down >= set(each.nodes)
                down -= set(each.nodes)
            elif each.kind.startswith(("sigterm", "shutdown", "kill")):
                assert down.isdisjoint(each.nodes)
                down |= set(each.nodes)
        assert not down
