"""A slot moves between two shards, atomically or key by key, while a fault hits its source or its target."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.dense.dice import CRASH, WRITES, Dice
from cluster.simulation.tables.operations import USUAL_STATES

_NAMES: Final = "name source|target =m; name replica-of-m =r"
_IN_THE_SWITCH: Final = "import:requested|export:recording-grant|export:granted"
_FAULTS: Final = (
    f"{CRASH} m; wait 0|0|200; start m",
    f"{CRASH} m r; start m|r",
    f"{CRASH} source target; start source|target",
    f"{CRASH} r; start r",
    "crash-later m 0..12 power|process",
    "terminate m; until m exit; start m",
    "send r CLUSTER FAILOVER",
    f"hold-back m stream 900; wait 0..50; {CRASH} m; await-recovery",
    "partition|freeze m; wait 100..1500",
    "cut source target; wait 100..1500",
    "reset-moves m",
    "hold-back m moves|stream 100..900",
    "busy-script m 100..900",
    "new-history m",
    f"{CRASH} m; wait 0|200; start m; until m ready; wait 0..100; {CRASH} source|target",
)
_ATOMIC_FAULTS: Final = (
    *_FAULTS,
    "send r CLUSTER FAILOVER FORCE|TAKEOVER",
    "send source CLUSTER CANCELSLOTMIGRATIONS",
    "cut source target; wait 4000",  # Both sides stop waiting, and infer the outcome.
    f"{CRASH} m; erase m data; start m",
    "flush m",
)


def atomic_migrations(dice: Dice) -> Iterator[str]:
    yield f"{dice.settings()}; set cluster-allow-replica-migration no"
    yield dice.maybe(0.3, "child-time 100", "set aof-use-rdb-preamble no", "load-time 50")
    yield (shape := dice.one(*("cluster 2 2",) * 3, "cluster 2 1", "cluster 2 2 1", "cluster 3:yes 3:yes"))
    yield dice.replica_quorum("shard0")
    yield f"{dice.clients()}; call-operator"
    for number in range(2):
        yield WRITES
        if number == 0 and "yes" not in shape and dice.random() < 0.3:
            yield from _stale_import(dice)
        else:
            yield dice.maybe(0.3, f"{dice.save('nodes')}; until nodes no-child 200")
            yield f"migrate; until-move {USUAL_STATES} 500; {_NAMES}"
            yield dice.maybe(0.25, f"{dice.save('m|r')}; until-move {USUAL_STATES} 100")
            yield dice.one(*_ATOMIC_FAULTS)
            yield dice.maybe(0.3, *(f"until-move {USUAL_STATES} 300; {_NAMES}; {each}" for each in _FAULTS))
            yield dice.maybe(0.3, f"until-move end 1000; {WRITES}; {CRASH} target; start target")
        yield "heal"


def _stale_import(dice: Dice) -> Iterator[str]:
    """Let a replica take over with files from the middle of an import, some of whose slots have moved on since."""
    yield f"migrate node0 every-slot; until-move {dice.one(USUAL_STATES, *(_IN_THE_SWITCH,) * 3)} 500"
    yield "name source =s; name target =m"
    yield f"name replica-of-m =r; wait 0|0..5; send r SAVE; {CRASH} r; until-move end 3000; {WRITES}"
    yield "migrate s slot2|slot3; until-move end 3000"
    yield dice.maybe(0.8, "send m CLIENT PAUSE 1000")
    yield "start r; until r ready; wait 0|300|300; kill m; send r CLUSTER FAILOVER TAKEOVER; burst 1500 200; wait 1500"


def key_migrations(dice: Dice) -> Iterator[str]:
    yield dice.settings()
    yield dice.one("cluster 2 2", "cluster 2 1", "cluster 2 2 1")
    yield f"{dice.clients()}; call-operator"
    for _ in range(2):
        yield f"{WRITES}; slow-down 3|10|30; burst 300 40; meanwhile move-keys"
        yield f"wait 0..10|0..60|0..150; {_NAMES}; {dice.one(*_FAULTS)}; wait 0..200"
        yield "repair-network; thaw nodes; start nodes; heal"
