"""Time and memory of ``backup``, ``restore`` and ``import``, beside ``redis-cli --cluster backup`` and ``import``."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from benchmarks.figures import Progress, Row, Section
from benchmarks.memory_watch import status_bytes
from tests.support.clusters import ClusterFixture
from tests.support.servers import REPOSITORY, RealRedis, Server

KEYS = 100_000
SYNC_DELAY_S = 5
_OUR_CLI = (sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py"))
_REDIS_CLI = ("redis-cli", "--cluster")
_FILL = """
for number = 1, tonumber(ARGV[1]) do
  local text = redis.sha1hex(number)
  if number % 5 == 0 then
    for field = 1, 10 do redis.call('HSET', 'key:' .. number, 'field' .. field, text:sub(field, field + 9)) end
  else
    redis.call('SET', 'key:' .. number, text .. redis.sha1hex(text):sub(1, 24))
  end
end"""


class Run(NamedTuple):
    seconds: float
    peak_mb: float


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Load, save and restore the same keys with both tools, then ten times as many."""
    rows = []
    for keys, count in ((int(KEYS * scale), repetitions), (int(10 * KEYS * scale), 1)):
        runs: dict[str, list[Run]] = defaultdict(list)
        with RealRedis() as source:
            with source.raw(timeout=600) as connection:
                connection.call("EVAL", _FILL, 0, keys)
            for _ in range(count):
                for name, run in _round(source, keys):
                    runs[name].append(run)
                    progress(f"{keys:,} keys, {name}: {run.seconds:.2f} s, {run.peak_mb:.0f} MB")
        for name, theirs in (("backup", "backup"), ("restore", "import"), ("import", "import")):
            notes = {
                "peak MB": f"{max(run.peak_mb for run in runs[name]):.0f}",
                "redis-cli with Hashslot, s": f"{min(run.seconds for run in runs[f'redis-cli {theirs}, ours']):.2f}",
            }
            if name == "backup":
                notes["our tool with redis-server, s"] = f"{min(run.seconds for run in runs['backup, real']):.2f}"
            ours, real = ([run.seconds for run in runs[each]] for each in (name, f"redis-cli {theirs}, real"))
            rows.append(Row(f"{name}, {keys:,} keys", ours, real, notes))
    return Section(
        command="three masters; redis-server with `redis-cli --cluster backup` or `import`",
        unit="s",
        rows=rows,
        remark=(
            "Strings of 64 bytes, and every fifth key a hash of 10 fields. Imports copy from a single redis-server. "
            "redis-cli has no restore, so its import stands beside ours. "
            f"`repl-diskless-sync-delay` is {SYNC_DELAY_S}, the default. Neither tool waits for that delay, because "
            "both let redis-server save to its disk. Each time includes the start of the tool."
        ),
    )


def _round(source: Server, keys: int) -> Iterator[tuple[str, Run]]:
    """Run each command once, and check that all keys have arrived."""
    copying = ("--cluster-from", source.address, "--cluster-copy")
    for kind in ("real", "ours"):
        with (
            ClusterFixture(kind=kind, repl_diskless_sync_delay=SYNC_DELAY_S) as cluster,
            tempfile.TemporaryDirectory() as folder,
        ):
            contact = cluster.calm().nodes[0].address
            yield f"redis-cli import, {kind}", _load(cluster, keys, *_REDIS_CLI, "import", contact, *copying)
            yield f"redis-cli backup, {kind}", _run(*_REDIS_CLI, "backup", contact, folder)
            backup = str(Path(folder) / "backup")
            yield "backup" if kind == "ours" else "backup, real", _run(*_OUR_CLI, "backup", contact, backup)
            if kind == "ours":
                yield "restore", _load(cluster, keys, *_OUR_CLI, "restore", contact, backup)
                yield "import", _load(cluster, keys, *_OUR_CLI, "import", contact, *copying)


def _load(cluster: ClusterFixture, keys: int, *command: str) -> Run:
    cluster.each(lambda node: node.call("FLUSHALL"))
    run = _run(*command)
    assert sum(cluster.each(lambda node: node.call("DBSIZE"))) == keys
    return run


def _run(*command: str) -> Run:
    """Run a tool. The peak of its memory is read while it runs, because getrusage counts this process's too."""
    peak, began = 0, time.perf_counter()
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=errors) as tool,
    ):
        while tool.returncode is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                tool.wait(0.005)
            with contextlib.suppress(OSError, AssertionError):  # The tool has ended.
                peak = max(peak, status_bytes(tool.pid, "VmHWM"))
        errors.seek(0)
        assert tool.returncode == 0, (command, errors.read())
    return Run(time.perf_counter() - began, peak / 1e6)
