"""Fixed routines of an operator, one for each rule about restarts in a cluster. Without its rule, each loses writes.

The rules cover one another, so random routines (routines.py) need many seeds to show that one is missing.
"""

from __future__ import annotations

from typing import Final

import attrs

from cluster.simulation.faults import Fault
from cluster.simulation.operators.routines import ROUTINES, step, wait
from cluster.simulation.scenarios import Cluster, Scenario

MASTER, REPLICA, SECOND_REPLICA = 0, 3, 6
_RETURN: Final = (wait(1500), step("start", MASTER))
"""The master starts after the crash timeout, and before the node timeout."""
_LINK_DOWN: Final = (step("link-down", REPLICA), wait(1000))
_OLD_SNAPSHOT: Final = (step("save", REPLICA), wait(500))
_ACCIDENT: Final = (step("copy-data", MASTER), wait(500), step("flush", MASTER), wait(500))
_BOTH_RETURN: Final = (wait(1500), step("kill-all", REPLICA), step("start", MASTER, REPLICA))


def _freeze(node: int, duration_ms: int) -> Fault:
    return Fault(0, "stop", (node,), duration_ms)


def _story(text: str, of_masters: str, of_replicas: str, *steps: Fault, replicas: int = 1) -> Scenario:
    routine = [wait(600), *steps, wait(2000), step("link-up", REPLICA)]
    return attrs.evolve(
        ROUTINES["operator"],
        text=text,
        plan=lambda _rng, _cluster, _duration_ms: routine,
        load_ms=(0,),
        cluster=Cluster(3, replicas),
        persistence=(of_masters,) * 3 + (of_replicas,) * 3 * replicas,
    )


RESTARTS: Final[dict[str, Scenario]] = {
    "restart-stale-replica": _story(
        "a master is killed while the link of its replica is down",
        *("aof", "aof", *_LINK_DOWN, step("kill-all", MASTER), *_RETURN),
    ),
    "restart-stale-sibling": _story(
        "the same with a second replica, which reports that it was in step and then hangs",
        *("aof", "aof", *_LINK_DOWN, step("kill-all", MASTER), wait(300), _freeze(SECOND_REPLICA, 6000)),
        *(wait(2000), *_RETURN),
        replicas=2,
    ),
    "restart-killed-pair": _story(
        "a master is killed, and then its replica, which saves less",
        *("aof", "rdb", *_OLD_SNAPSHOT, step("kill-all", MASTER), *_BOTH_RETURN),
    ),
    "restart-stopped-pair": _story(
        "a master is shut down, and then its replica is killed, which saves less",
        *("aof", "rdb", *_OLD_SNAPSHOT, step("shutdown", MASTER), *_BOTH_RETURN),
    ),
    "restart-old-snapshot": _story(
        "a master passes its role on, and its successor is killed before it has saved",
        *("rdb", "rdb", *_OLD_SNAPSHOT, step("shutdown", MASTER), *_BOTH_RETURN),
    ),
    "restart-planned": _story(
        "a master passes its role on and returns", "aof", "aof", step("sigterm", MASTER), *_RETURN
    ),
    "restart-backup": _story(
        "a master passes its role on and returns with a backup",
        *("rdb", "rdb", *_ACCIDENT, step("sigterm", MASTER), step("put-data-back", MASTER), *_RETURN),
    ),
    "restart-backup-now": _story(
        "a master stops without a successor and returns with a backup",
        *("aof", "aof", *_ACCIDENT, step("shutdown-now", MASTER), step("put-data-back", MASTER), *_RETURN),
    ),
    "restart-empty": _story(
        "a master returns empty, and its replica hangs for a moment",
        *("none", "none", step("shutdown-now", MASTER), *_RETURN, _freeze(REPLICA, 2500)),
    ),
    "restart-empty-no-votes": _story(
        "a master returns empty, and its replica reaches no other master for a moment",
        *("none", "none", step("cut-link", REPLICA, 1), step("cut-link", REPLICA, 2), step("shutdown-now", MASTER)),
        *(step("start", MASTER), wait(1500), step("mend")),
    ),
}
