"""The table of chores: what an operator does. A chore begins in a calm world, and the faults come meanwhile."""

from __future__ import annotations

from typing import Final

from cluster.simulation.swarm.tables.row import Chore

CHORES: Final = {
    "no-chore": Chore("wait 300..800", weight=3),
    "reshard": Chore("reshard", needs="shards", weight=6),
    "failover": Chore(
        "hurry 300; wait 20..100; send any-replica CLUSTER FAILOVER; wait 400", needs="cluster", weight=2
    ),
    "save": Chore("send masters|nodes BGSAVE; hurry 200; wait 300", moments="until {x} child|child-end 300"),
    "rewrite": Chore(
        "wait 20; send masters|nodes BGREWRITEAOF; hurry 200; wait 300",
        needs="aof",
        moments="wait 0..25",
        weight=2,
    ),
    "full-copy": Chore(
        "new-history masters; hurry 300; wait 500",
        moments="name any-replica =y; until y received|loading|in-step 600; name y|master-of-y ={x}",
        weight=2,
    ),
    "flush": Chore("flush any-master", needs="!blow", weight=0.7),
}
