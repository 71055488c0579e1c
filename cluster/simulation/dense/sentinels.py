"""Sentinels or an operator replace a master ``m`` by a replica ``r``, while servers and Sentinels fail."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.dense.dice import CRASH, WRITES, Dice

_LAGS: Final = (
    "cut m r",
    "hold-back m stream 50..900",
    "freeze r 100..1500",
    "busy-script r 100..1500",
    f"{CRASH}|stop r",
    f"{CRASH} r; erase r data; start r",
    "new-history m; until r received|loading 1200",
    "cut any-sentinel m|r",
    "send r CONFIG SET replica-priority 0|1|200",
    f"{CRASH} replicas; erase r data; start nodes",
)
_OUTAGES: Final = (
    f"{CRASH}|terminate m",
    f"{CRASH}|terminate m",
    f"{CRASH} m; erase m data",
    f"{CRASH} m; wait 900..1300; {CRASH}|freeze|partition r; wait 300|1500|5500",
    "partition|mute|freeze m",
    "cut m sentinels",
    "busy-script m 500..2500",
    "send any-sentinel SENTINEL FAILOVER mymaster",
    "send any-sentinel SENTINEL FAILOVER mymaster COORDINATED",
    # A Sentinel and the master both try to promote the replica.
    "hold-back m stream 0..300; send any-sentinel SENTINEL FAILOVER mymaster; wait 0..300;send m FAILOVER TIMEOUT 1000",
    "hold-back m stream 0..300; send m FAILOVER TIMEOUT 1000; send any-sentinel SENTINEL FAILOVER mymaster",
)
_SECOND_FAULTS: Final = (
    "start m",
    "start m",
    f"{CRASH} r; wait 0|300; start r; start m|r",
    f"name any-sentinel =x; {CRASH} x; start x",
    "partition any-sentinel m",
    "freeze|partition any-replica|any-master; wait 300|1500|5500",
    "repair-network; cut m r; thaw m; start m",
)
_GAPS: Final = (*("lack-command r APPEND 80",) * 2, "cut m r", "hold-back m stream 300")
"""The ways in which a replica comes to lack a write."""
_PROMOTIONS: Final = (
    "send r REPLICAOF NO ONE",
    "stop r SAVE; set r replicaof no one; start r",
    f"{CRASH} r; set r replicaof no one; start r",
)


def sentinels(dice: Dice) -> Iterator[str]:
    yield dice.settings(dice.one(*("hashslot",) * 7, "redis"))
    yield f"servers 2|2|3; watch 1|1|3 {dice.maybe(0.2, 'crash-timeout=300 down-after-milliseconds=2000')}"
    yield dice.replica_quorum("nodes")
    yield dice.clients()
    if dice.random() < 0.4:
        yield from _promoted_target(dice)
        return
    for _ in range(2):
        yield f"name master0 =m; name any-replica =r; {WRITES}"
        yield dice.maybe(0.3, f"{dice.save('m|nodes')}; {WRITES}")
        yield dice.maybe(0.5, *(f"{lag}; {WRITES}" for lag in _LAGS))
        yield f"burst 400 60; {dice.one(*_OUTAGES)}"
        yield dice.one("wait 0..1200", "await-recovery; until r master 1000; wait 0..100")
        yield dice.maybe(0.6, *_SECOND_FAULTS)
        yield "burst 1000 200; wait 100..1000; heal"


def _promoted_target(dice: Dice) -> Iterator[str]:
    """Promote the target of FAILOVER before it gets the request. Its master follows it only if it has all writes."""
    yield "name master0 =m; name any-replica =r"
    if dice.random() < 0.3:
        yield f"{WRITES}; send m FAILOVER TO ip:r 6379 TIMEOUT 1000; until m replica; wait 0..10"
        yield "send r REPLICAOF NO ONE; wait 200; expect m not-master"
    else:
        yield f"{dice.one(*_GAPS)}; {WRITES}; writes off; wait 10; send m FAILOVER TO ip:r 6379 FORCE TIMEOUT 200"
        yield f"{dice.one(*_PROMOTIONS)}; repair-network; expect-lossless-failover m; writes on"
