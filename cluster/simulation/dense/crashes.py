"""A master ``m`` of an ordinary shard crashes, falls silent, or only seems to. ``r`` is its replica."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.dense.dice import CRASH, WRITES, Dice

_TIMEOUTS: Final = (
    "set cluster-node-timeout 1000",
    "set cluster-node-timeout 2000",
    "set cluster-node-timeout 2000; set cluster-silence-timeout 500",
)
_LAGS: Final = (
    "cut m r both|outbound|inbound",
    "hold-back m stream 50..900",
    "freeze r 100..900",
    "busy-script r 100..900",
    f"{CRASH}|stop r; start r; until r ready|received|in-sync",
    "new-history m; until r received|loading 1200",
    "add-proxy m; reset-links m every",
    "reset-links m bus|data",
    "slow-down 20|40",
    "delay FAILOVER_AUTH_REQUEST|FAILOVER_AUTH_ACK 200..2500",
    "send replicas-of-m CONFIG SET replica-priority 0|1|100; send r CONFIG SET replica-priority 50",
)
_ENDS: Final = (
    "kill m",
    "kill m",
    "kill m; wait 5..450; remove-address m",
    "crash-later m 0..12 process",
    "terminate m",
    "cut-power m",
    f"{CRASH} r; erase r data; {CRASH} m; start r",
    "terminate nodes; until nodes exit 3000; start-others m",
)
_ISOLATIONS: Final = (
    "partition|mute|freeze m",
    "partition|mute|freeze m",
    "end-proxy m",
    "end-proxy m; wait 0..300; remove-address m",
    "reject m both|inbound|drop; reset-links m every 50|100",
    "cut m any-master any-node both|outbound|inbound",
)
_FAILOVER: Final = "await-recovery; until r master 1000"
_RETURNS: Final = (
    "repair-network; cut m r; thaw m; start m",
    "repair-network; cut m any-master; thaw m; start m",
    "repair-network; thaw m; start m",
    f"{CRASH} r; start r; start m",
)


def crashes(dice: Dice) -> Iterator[str]:
    dice.prefer_cache(0.25)  # An empty replica may replace only a cache.
    yield dice.settings(dice.one(*("hashslot",) * 7, "redis"))
    yield f"{dice.one(*_TIMEOUTS)}; set cluster-blacklist-ttl 12"
    yield dice.maybe(0.3, "buffers 512", "load-time 100", "set cluster-crash-timeout 200")
    yield dice.one("cluster 2 1 1", "cluster 3 1 1")
    yield dice.replica_quorum("shard0")
    yield f"{dice.clients()}; call-operator"
    for _ in range(2):
        yield f"name master0 =m; name replica0 =r; {WRITES}"
        yield from _forgotten_replica(dice) if dice.random() < 0.2 else _outage(dice)
        yield "heal"


def _outage(dice: Dice) -> Iterator[str]:
    yield dice.maybe(0.5, *(f"{lag}; {WRITES}" for lag in _LAGS))
    yield dice.one(*_ENDS, *_ISOLATIONS)
    yield dice.one("wait 0..700", _FAILOVER, f"{_FAILOVER}; burst 300 150; wait 300")
    yield dice.maybe(0.6, *(f"{each}; burst 2000 500; wait 300|2000" for each in _RETURNS))


def _forgotten_replica(dice: Dice) -> Iterator[str]:
    """Let the others elect a replica that its master alone has forgotten. The ban outlasts the master's return."""
    yield f"send m CLUSTER FORGET id:r; wait 0|300; {dice.one(*_ISOLATIONS)}"
    yield "until r master 3500; burst 600 300; wait 600"  # In the newer compatibility modes, all nodes may forget it.
    yield f"repair-network; cut m m|node1|node2; thaw m; wait 3500; {WRITES}; end-faults; introduce nodes"
