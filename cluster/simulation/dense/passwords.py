"""The password that protects the cluster bus changes, by commands or by restarts, while a node ``x`` fails."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.dense.dice import CRASH, WRITES, Dice

_SHAPES: Final = (*("cluster 2 1 1",) * 4, "cluster 2 1", "cluster 3:yes", "form 3 2")
_FAULTS: Final = (
    f"{CRASH}|stop x; wait 0|300|1500; start x",
    "crash-later x 0..20 power|process; wait 300; start x",
    "partition|mute|freeze x; wait 100..1500",
    "cut x any-node both|outbound|inbound; wait 100..1500",
    "reset-links x bus|every",
    f"break-disk x; wait 0..1000; {CRASH} x; repair-disk x; start x",
    *("slow-down 40; until x handshake; wait 0..40; end-proxy x; remove-address x; burst 2000 400; wait 2000",) * 3,
)


def passwords(dice: Dice) -> Iterator[str]:
    dice.prefer_cache(0.5)
    yield f"{dice.settings()}; edit-password; set cluster-node-timeout 1000|3000|3000"
    yield f"{dice.one(*_SHAPES)}; clients log; call-operator"
    for _ in range(2):
        yield f"name master0|master0|any-node =x; {WRITES}"
        yield dice.one(*("meanwhile rotate-password nodes",) * 5, "edit-password; meanwhile update nodes")
        yield f"wait 0..100|0..1200; {dice.one(*_FAULTS)}"
        yield "repair-network; repair-disk nodes; thaw nodes; start nodes; heal"
