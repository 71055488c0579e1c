"""The members of a durable shard lose power, files and links while clients write.

``m`` is the master, and ``r`` and ``s`` are replicas.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.dense.dice import CRASH, DISKS, WRITES, Dice

_POWER_CUT: Final = "cut-power|lose-unsynced"
_LAGS: Final = (
    "cut m s",
    "freeze s",
    "hold-back m stream 20..200",
    f"{CRASH} s",
    "slow-disk r|s 10|60",
    "misspell r|s APPEND",
    "send r|s CONFIG SET replica-priority 0|1",
)
_OUTAGES: Final = (
    # The replicas can have a write that the master has sent, and not yet synced.
    f"slow-disk m 10|40; burst 200 20; until m unsynced 200; wait 0..10; {_POWER_CUT} m m|m|r|nodes",
    f"slow-disk m 10|40; burst 200 20; until m unsynced 200; wait 0..10; {_POWER_CUT} m m|m|r|nodes",
    f"burst 200 20; crash-later m|r 0..12 power; wait 20..80; {_POWER_CUT} m r|nodes",
    f"burst 200 20; fail-call m|r write|sync error 0..3; wait 20..150; {_POWER_CUT} m m|r|nodes",
    f"{_POWER_CUT} nodes",
    f"{CRASH}|stop m",
    f"burst 300 30; partition|mute|freeze m; send r|s CLUSTER FAILOVER FORCE; wait 100..700; look m; {CRASH} r|s",
    f"burst 300 30; send r|s CLUSTER FAILOVER; wait 0..30; {CRASH} m|r|s",
    "break-disk|fill-disk m|r; burst 300 30; wait 100..1500",
    "terminate nodes; until nodes exit 3000; start-others m|r; wait 0..1500",
    f"partition r; {WRITES}; send r CLUSTER FAILOVER TAKEOVER; until r leading 2300",
    "busy-script m|r 200|1500; burst 300 30; wait 100..1500",
    # Only r has the last writes, and it restarts while the master is out of reach.
    f"cut m s; {WRITES}; partition m; {CRASH}|stop r; start r; wait 1300",
    f"cut m s; {WRITES}; partition m; {CRASH} r; erase r data; start r; wait 1300",
)
_TAKEOVER: Final = f"{WRITES}; send r CLUSTER FAILOVER TAKEOVER; until r leading 2300"
_LACKING_MEMBERS: Final = (
    f"cut m r; {_TAKEOVER}",
    f"partition r; {_TAKEOVER}; {CRASH} m s; repair-network; start m|s; wait 1300",
    "kill m|r; tear-file m r 100..900; start m r; wait 0..300",
)
"""A member lacks committed writes, and must neither win against the others nor trust its file."""
_FULL_SYNC: Final = "new-history m; until r received|loading|in-sync 600"


def durable(dice: Dice) -> Iterator[str]:
    yield dice.settings()
    yield dice.maybe(0.3, "load-time 50", "child-time 100", "set repl-diskless-load swapdb")
    yield (shape := dice.one(*("cluster 3:yes",) * 7, "cluster 3:on-request", "cluster 5:yes"))
    yield dice.maybe(0.6, *DISKS)
    yield dice.replica_quorum("nodes")
    yield dice.clients() + " client-durable" * ("on-request" in shape)
    yield "call-operator"
    for _ in range(3):
        yield f"name master0 =m; name replica0 =r; name replica0b =s; {WRITES}"
        yield dice.maybe(0.3, "send m|r|nodes BGREWRITEAOF; wait 0..30", _FULL_SYNC)
        if (kind := dice.random()) < 0.15:  # The manual allows older files only after a regular shutdown.
            yield f"copy-folder r; cut m s; {WRITES}"
            yield dice.maybe(0.5, f"slow-save r 300; fail-call r write|sync error; {WRITES}")
            yield "partition m; stop r FORCE|NOW; repair-disk r"
            yield dice.maybe(0.5, "lose-unsynced r")  # Only nodes.conf then tells that the files are older.
            yield "put-back-after-shutdown r; start r; wait 1300"
        elif kind < 0.27:
            yield dice.one(*_LACKING_MEMBERS)
        else:
            yield dice.maybe(0.4, *(f"{lag}; {WRITES}" for lag in _LAGS))
            yield dice.one(*_OUTAGES)
        # One member may return late, so that the other two must decide alone.
        yield dice.maybe(0.6, "repair-disk nodes; start-others m|m|r|s; await-recovery; burst 200 50; wait 200")
        yield "heal"
