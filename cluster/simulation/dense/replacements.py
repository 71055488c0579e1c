"""Nodes with ``cluster-members`` lose their disks, and their replacements start beside a second fault."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.dense.dice import CRASH, WRITES, Dice

_SECOND_FAULTS: Final = (
    "cut first|second any-node",
    "cut first second",
    "cut first any-node; cut second any-node any-node",
    "skew-links 50|200",
    "slow-down 20|150",
    "kill|freeze|partition any-node",
    "hide-name first|second 0..1000",
)


def replacements(dice: Dice) -> Iterator[str]:
    is_durable = dice.random() < 0.35
    dice.prefer_cache(0 if is_durable else 0.7)  # Any other shard waits for its operator after the loss of all disks.
    rounds = [_one_disk, _switch] if is_durable else [_one_disk] + [_whole_shard] * 3 * (dice.files == "no-files")
    yield dice.settings()
    yield dice.maybe(0.6 if is_durable else 0.2, "hide-callers")
    yield dice.maybe(0.15, "share")
    yield "form 3 2" if is_durable else "form 6 1"
    yield "clients log; call-operator"
    for _ in range(2):
        yield f"name master-of-any-replica =m; name replica-of-m =r; {WRITES}"
        yield dice.one("name m =first; name r =second", "name r =first; name m =second")
        yield from dice.choice(rounds)(dice)
        yield "heal"
    yield "" if is_durable else dice.maybe(0.03, "kill m r; erase m r; take-advice")


def _one_disk(dice: Dice) -> Iterator[str]:
    yield dice.maybe(0.5, f"cut m r; {WRITES}", f"{CRASH}|freeze second; {WRITES}")
    yield f"{dice.one(f'{CRASH} first', 'new-address first 0|500')}; erase first; wait 0|300; start first"
    yield dice.maybe(0.6, *_SECOND_FAULTS, f"wait 0..400; {CRASH} first|second")
    yield f"wait 0..400; {dice.maybe(0.5, 'await-recovery')}; {WRITES}"


def _whole_shard(dice: Dice) -> Iterator[str]:
    for _ in range(dice.choice((1, 1, 1, 2))):
        yield "kill m r; erase m r; wait 0|300; start first"
        yield dice.maybe(0.8, *_SECOND_FAULTS)
        yield "wait 0..400|0..1500; start second; burst 1000 400; wait 0..400|0..1000"


def _switch(_dice: Dice) -> Iterator[str]:
    """Switch durable writes on while a replacement node joins."""
    yield "switch-until-accepted m no; wait 0..200; kill r; erase r; start r; until r in-sync 3000; wait 0..150"
    yield "partition|partition|freeze|kill r; wait 0..100; switch m yes"
    yield f"wait 300; {WRITES}; end-faults; switch-until-accepted m yes"
