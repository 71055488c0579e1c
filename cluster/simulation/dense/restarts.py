"""A master ``m`` saves, meets a fault of its disk, and restarts beside a replica ``r`` with its own faults."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.dense.dice import CRASH, DISKS, WRITES, Dice

_CLUSTER: Final = "set cluster-node-timeout 3000; cluster 2 1 1"
_SHAPES: Final = (
    *("servers 2",) * 4,
    "servers 3",
    "servers 3 chain",
    "servers 2; watch 1 down-after-milliseconds=3000",
    _CLUSTER,
    "cluster 2",
)
_OPTIONS: Final = (
    "set repl-diskless-sync no",
    "set repl-diskless-load swapdb|on-empty-db",
    "set aof-use-rdb-preamble no",
    "load-time 50",
    "child-time 100",
)
_FAILED_CALL: Final = "fail-call m write|sync|rename error 0|0..2|0..6"
_DISK_FAULTS: Final = (
    _FAILED_CALL,
    _FAILED_CALL,
    "crash-later m 0..25 power|process",
    "fill-disk m 0|30|300",
    "slow-disk m 10|100",
)
_ENABLE_AOF: Final = (
    "send m CONFIG SET appendonly yes; until m no-child 200; repair-disk m; send m CONFIG SET appendonly yes;"
    "until m no-child 200; set m appendonly yes"
)
"""The second attempt follows one that the disk may have failed."""
_REPLICA_FAULTS: Final = (
    "cut m r",
    "lock-out r",
    "freeze r",
    "busy-script r 200|700|2500; wait 0|60",
    "busy-script r 200|700|2500; wait 0|60",
    f"{CRASH}|stop r",
    f"{CRASH}|stop r; start r; until r ready|in-sync",
    "new-history m; until r received|loading|in-sync 1200",
    f"load-time r 100|600; send r SAVE; {CRASH} r; start r",
)
_EXIT: Final = "until m exit 1500; kill m"
"""A service manager kills a server that refuses to stop, as one with a full disk does."""
_ENDS: Final = (*(f"{CRASH} m",) * 6, f"{CRASH} m r", f"terminate m; {_EXIT}", f"send m SHUTDOWN NOSAVE|SAVE; {_EXIT}")
_LOST_FILES: Final = ("erase m data", "tear-file m 1..200", *("put-back m folder|data",) * 2)
_SECOND_FAULTS: Final = (
    f"wait 0..30|0..150; {CRASH} m; start m",
    f"wait 0..30; {CRASH} r; wait 0|300; start r",
    "crash-later m 0..40 power|process; until m exit 300; start m",
    "wait 0..30; reset-links m data",
    "slow-down 20; wait 0..150; partition|freeze|kill r; until m serving 12000",
    "wait 0..30; terminate m; until m exit; start m",
    # The replica returns only after the master has served without it.
    *(f"partition r; until m serving 12000; {WRITES}",) * 2,
)
_BEFORE_A_START: Final = (
    "set m appendonly yes",
    "set m appendonly yes|no",
    "send m CONFIG SET appendonly yes|no; until m no-child 0|200; set m appendonly yes|no",
    "send m SAVE",
)
"""The operator's changes that leave a server with two kinds of files, or with none of the kind that it is to load."""


def restarts(dice: Dice) -> Iterator[str]:
    return dice.choices((_disturbed_saves, _disturbed_starts, _restores, _troubled_restarts), (4, 2, 1, 4))[0](dice)


def _failing_calls(dice: Dice) -> str:
    """Return the steps that let one of the master's next calls fail once or twice, or end its process there."""
    failure = f"fail-call m {dice.one('write', 'write', 'sync', 'rename')} error {dice.choice((0, 1, 1, 2, 3))}"
    return dice.one(failure, *(f"{failure}; {failure}",) * 2, "crash-later m 0..25 power|process", "")


def _disturbed_saves(dice: Dice) -> Iterator[str]:
    """End the master in or soon after each of several saves, in which a call may fail once or twice."""
    is_shared = not dice.has_aof and dice.random() < 0.5  # Two servers cannot append to one file.
    yield f"{dice.settings()}; servers 2 {'one-directory' * is_shared}; clients log; name node0 =m"
    yield dice.maybe(0.5, *DISKS)
    for _ in range(5):
        yield dice.maybe(0.7 * is_shared, f"{WRITES}; {dice.save('node1')}; until node1 no-child 200")
        yield f"{_failing_calls(dice)}; burst 30 15"
        if dice.random() < (0.6 if is_shared else 0.1):  # A usual child has renamed its file within 3 ms.
            yield "slow-save m 2000"
        else:
            yield f"{dice.save('m')}; until m child-end|no-child 200"
        yield "burst 20 15"
        yield dice.one("wait 0..20", "wait 10..20", *("wait 15; until m failed-call 200",) * 2, "wait 10..250")
        yield f"{CRASH} m; repair-disk m; start m; heal"


def _disturbed_starts(dice: Dice) -> Iterator[str]:
    """Switch the master's append-only file on or off, or give it a new disk, and let a call fail in its next start."""
    yield f"{dice.settings()}; servers 1|1|2; clients log; name node0 =m; {dice.one(*DISKS, DISKS[1], DISKS[1])}"
    for _ in range(5):
        yield f"{WRITES}; {dice.one(*_BEFORE_A_START)}; {WRITES}; {CRASH}|stop m"
        yield dice.maybe(0.3, "erase m volume")
        yield dice.maybe(0.8, *(f"fail-call m {call} error 0|0|0..8" for call in ("write", "sync", "sync", "rename")))
        yield dice.maybe(0.2, "slow-disk m 5; start m; wait 0..10|0..40; kill m; repair-disk m")
        yield f"start m; wait 0..20; repair-disk m; start m; until m serving; {WRITES}; {CRASH} m; heal"


def _restores(dice: Dice) -> Iterator[str]:
    """Let an operator go back to older files, or to none, beside a replica that has the later writes."""
    yield f"{dice.settings()}; {dice.one('servers 2', 'servers 2', _CLUSTER)}; clients log"
    for _ in range(3):
        yield f"name master0 =m; name replica-of-m =r; {WRITES}"
        yield dice.one(
            "restore-snapshot|declare-restore m 0|200",
            f"send m SAVE; {WRITES}; stop m NOSAVE; start m",
            f"{dice.save('m')}; wait 0|30; copy-folder m; {WRITES}; {CRASH}|stop m; put-back m folder|data; start m",
            f"lock-out|stop r; flush m; {dice.save('m')}; wait 0|30; {CRASH}|stop m; start m r; let-in r",
        )
        yield dice.maybe(0.4, f"wait 0..100; {CRASH} m; start m")
        yield "heal"


def _troubled_restarts(dice: Dice) -> Iterator[str]:
    yield dice.settings(dice.one("hashslot", "hashslot", "hashslot", "redis"))
    yield dice.maybe(0.4, *_OPTIONS)
    yield dice.one(*_SHAPES)
    yield dice.maybe(0.6, *DISKS)
    yield dice.replica_quorum("shard0")
    yield dice.clients()
    for _ in range(3):
        yield f"name master0 =m; name replica-of-m =r; {WRITES}"
        yield from _troubled_restart(dice)
        yield "heal"


def _troubled_restart(dice: Dice) -> Iterator[str]:
    yield "copy-folder m" * ("put-back" in (lost_files := dice.maybe(0.15, *_LOST_FILES)))
    yield dice.maybe(0.4, *_DISK_FAULTS)
    yield dice.maybe(0.6, *(f"{dice.save('m')}; until m child-end|no-child|no-child 200",) * 6, _ENABLE_AOF)
    yield (replica_fault := dice.maybe(0.5, *_REPLICA_FAULTS))
    yield dice.one("wait 0..5", WRITES, WRITES, f"wait 100..250; {WRITES}", f"wait 1000; {WRITES}")
    yield dice.one(*_ENDS)
    yield "repair-disk m"
    yield lost_files
    yield "wait 0..20|0..20|0..700; start m"
    yield dice.maybe(0.4, *_SECOND_FAULTS)
    yield dice.maybe(0.3, f"await-recovery; {WRITES}")
    yield "let-in r" * replica_fault.startswith("lock-out")
