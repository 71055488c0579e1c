"""Checks that ``compare`` raises no false alarm while clients write, and measures it on a large data set.

    python -m checks.compare                       20 runs on each server, and a million keys
    python -m checks.compare --runs 0 --keys 100000 --kind valkey-9.1

The writers change a few hot keys and many others, of every type, as fast as they can. The large data set is in a
cluster of three masters and in a standalone server of Hashslot, and the check changes one byte of it.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import itertools
import json
import random
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from checks.backups import repeating
from tests.support.clusters import ClusterFixture, key_slot, slot_ranges
from tests.support.servers import REPOSITORY, Kind, OurNode, Server, hashslot_cli
from tests.support.wire import Argument, ReplyError, encode

CPU_S_MAX: Final = 20
MEMORY_MB_MAX: Final = 80
_KINDS: Final = ("ours", "real", "valkey-9.1")
_KEYS_UNDER_WRITES: Final = 20_000
_MEASURED: Final = """
import sys, time
from tools.redis_cluster_cli import main
main()
print(time.process_time(), open("/proc/self/status").read().split("VmHWM:")[1].split()[0], file=sys.stderr)
"""
"""The CLI, which prints its CPU time and peak memory. ``ru_maxrss`` would include the memory of this process."""
_Command = Sequence[Argument]


class Run(NamedTuple):
    document: dict[str, Any]
    cpu_s: float
    memory_mb: float

    def __str__(self) -> str:
        return f"{self.cpu_s:.1f} CPU s, {self.memory_mb:.0f} MB"


def compare(*words: str) -> Run:
    done = subprocess.run(
        [sys.executable, "-c", _MEASURED, "compare", "--json", *words],
        capture_output=True,
        text=True,
        check=False,
        cwd=REPOSITORY,
    )
    cpu_s, memory_kb = done.stderr.split()[-2:]
    return Run(json.loads(done.stdout), float(cpu_s), int(memory_kb) / 1024)


def _send(masters: Sequence[Server], commands: Sequence[_Command], key_index: int = 1) -> None:
    """Send each command to the master of its key, in one pipeline for each master."""
    for master, (first, last) in zip(masters, slot_ranges(len(masters)), strict=True):
        own = [words for words in commands if first <= key_slot(str(words[key_index]).encode()) <= last]
        with master.raw() as connection:
            connection.sendall(b"".join(encode(*words) for words in own))
            for words in own:
                assert not isinstance(reply := connection.reply(), ReplyError), (words, reply)


def _constant_keys(count: int) -> Iterator[_Command]:
    """Yield small hashes, strings that servers compress, and other strings of 32 bytes, in the ratio 1:1:8."""
    for number in range(count):
        if number % 10 == 9:
            yield "HSET", f"key:{number}", "name", f"user {number}", "visits", number % 100
        else:
            text = f"{number}".ljust(32, "v") if number % 10 == 8 else hashlib.sha256(b"%d" % number).hexdigest()[:32]
            yield "SET", f"key:{number}", text, *("PXAT", 4 * 10**12) * (number % 3 == 0)


def _fill(masters: Sequence[Server], count: int) -> None:
    commands = _constant_keys(count)
    while batch := list(itertools.islice(commands, 5000)):
        _send(masters, batch)


def _random_write(rng: random.Random) -> _Command:
    name, word = rng.randrange(rng.choice((2, 2000))), rng.randrange(30)
    choices: list[_Command] = [
        ("INCR", f"counter:{name}"),
        ("SET", f"session:{name}", word, "PX", rng.choice((5, 300, 3000, 60_000))),
        ("SET", f"lock:{name}", 1),
        ("DEL", f"lock:{name}"),
        ("HINCRBY", f"hash:{name}", word, 1),
        ("RPUSH", f"queue:{name}", word),
        ("LPOP", f"queue:{name}", 2),
        ("SADD", f"set:{name}", f"m{word}"),
        ("SPOP", f"set:{name}"),
        ("ZINCRBY", f"zset:{name}", "0.1", word),
        ("PFADD", f"visitors:{name}", rng.randrange(10**6)),
        ("PFCOUNT", f"visitors:{name}"),
        ("XADD", f"stream:{word}", "MAXLEN", 50, "*", "f", word),
        ("XAUTOCLAIM", f"stream:{word}", "group", f"thief {name % 9}", 50, 0, "COUNT", 2),
    ]
    return rng.choice(choices)


def false_alarms(kind: Kind, runs: int) -> int:
    """Return the number of runs in which ``compare --replicas`` does not find a busy cluster equal."""
    rng, alarms, writes = random.Random(1), 0, 0
    streams = [f"stream:{number}" for number in range(30)]
    with ClusterFixture(3, 1, kind) as cluster:
        masters = cluster.prevent_failovers().nodes[:3]
        _fill(masters, _KEYS_UNDER_WRITES)
        _send(masters, [("XGROUP", "CREATE", name, "group", 0, "MKSTREAM") for name in streams], 2)
        cluster.wait_in_sync(60)

        def write() -> None:
            nonlocal writes
            _send(masters, [_random_write(rng) for _ in range(100)])
            reader = f"reader {rng.randrange(9)}"
            _send(
                masters, [("XREADGROUP", "GROUP", "group", reader, "COUNT", 2, "STREAMS", rng.choice(streams), ">")], 7
            )
            writes += 101

        with repeating(write):
            for _ in range(runs):
                if not (document := compare(masters[0].address, "--replicas").document)["ok"]:
                    alarms += 1
                    print(f"  FALSE ALARM: {str(document)[:600]}")
    print(f"{kind}: {alarms} false alarms in {runs} runs, during {writes:,} writes", flush=True)
    return alarms


def finds_one_byte(kind: Kind, count: int) -> bool:
    """Return whether ``compare`` names one changed key and no other, within its limits."""
    with contextlib.ExitStack() as stack:
        cluster, copy = stack.enter_context(ClusterFixture(3, 0, kind)), stack.enter_context(OurNode())
        backup = f"{stack.enter_context(tempfile.TemporaryDirectory())}/backup"
        _fill(cluster.prevent_failovers().nodes, count)
        _fill([copy], count)
        assert hashslot_cli("backup", cluster.nodes[0].address, backup).returncode == 0
        copy.call("SETRANGE", key := f"key:{count // 20 * 10}", 20, "w")
        runs = {"cluster": compare(cluster.nodes[0].address, copy.address), "backup": compare(backup, copy.address)}
    is_right = True
    for name, run in runs.items():
        found = [row["name"] for row in run.document["differences"] + run.document["undecided"]]
        print(f"A {name} of {kind} with {count:,} keys: {run}; found {found}", flush=True)
        is_right &= found == [key] and run.memory_mb <= MEMORY_MB_MAX and run.cpu_s <= CPU_S_MAX * max(count / 10**6, 1)
    return is_right


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--keys", type=int, default=1_000_000, help="of the large data set, in the first kind")
    parser.add_argument("--kind", action="append", choices=_KINDS, help="repeatable; real is Redis 7.0")
    options = parser.parse_args(argv)
    kinds: Sequence[Kind] = options.kind or _KINDS
    alarms = sum(false_alarms(kind, options.runs) for kind in kinds if options.runs)
    return int(not (finds_one_byte(kinds[0], options.keys) if options.keys else True) or alarms > 0)


if __name__ == "__main__":
    sys.exit(main())
