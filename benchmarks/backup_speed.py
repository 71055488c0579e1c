"""Time and memory of ``backup``, ``restore`` and ``import``, compared with redis-cli and with loading at startup."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from benchmarks import persistence
from benchmarks.support import mixed_keys
from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.memory_watch import status_bytes
from tests.support.clusters import ClusterFixture
from tests.support.servers import REPOSITORY, OurNode, RealRedis, Server, package_path

KEYS = 100_000
SYNC_DELAY_S = 5
OUR_CLI = (sys.executable, "-P", "-m", "tools.redis_cluster_cli")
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
    """Save and load the same keys with both tools. Then save ten times as many."""
    rows = []
    for keys, loads in ((int(KEYS * scale), True), (int(10 * KEYS * scale), False)):
        runs: dict[str, list[Run]] = defaultdict(list)
        with RealRedis() as source:
            with source.raw(timeout=600) as connection:
                connection.call("EVAL", _FILL, 0, keys)
                connection.call("SAVE")
            for name, run in _round(source, keys, repetitions, loads=loads):
                runs[name].append(run)
                progress(f"{keys:,} keys, {name}: {run.seconds:.2f} s, {run.peak_mb:.0f} MB")
        for name in ("backup", "restore", "import") if loads else ("backup",):
            theirs = runs["redis-cli backup" if name == "backup" else "redis-cli import"]
            rows.append(_row(f"{name}, {keys:,} keys", runs[name], [run.seconds for run in theirs]))
    return Section(
        command="three masters; redis-server with `redis-cli --cluster backup` or `import`",
        unit="s",
        rows=rows,
        remark=(
            "Strings of 64 bytes, and every fifth key a hash of 10 fields. Imports copy from a single redis-server. "
            "redis-cli has no restore, so ours is compared with its import, which runs once. "
            f"`repl-diskless-sync-delay` is {SYNC_DELAY_S}, the default. Neither tool waits for that delay, because "
            "both let redis-server save to its disk. Each time includes the start of the tool."
        ),
    )


def _round(source: Server, keys: int, repetitions: int, *, loads: bool) -> Iterator[tuple[str, Run]]:
    """Fill a cluster of each kind, and run the commands of its tool."""
    for kind in ("real", "ours"):
        with ClusterFixture(kind=kind, repl_diskless_sync_delay=SYNC_DELAY_S) as cluster:
            contact = cluster.prevent_failovers().nodes[0].address
            if loads and kind == "real":
                yield "redis-cli import", _load(cluster, keys, *_REDIS_CLI, "import", contact, *_copying(source))
            else:
                _load(cluster, keys, *OUR_CLI, "restore", contact, str(_snapshot_of(source)))
            for _ in range(repetitions):
                with tempfile.TemporaryDirectory() as directory:
                    if kind == "real":
                        yield "redis-cli backup", run_cli(*_REDIS_CLI, "backup", contact, directory)
                        continue
                    backup = str(Path(directory) / "backup")
                    yield "backup", run_cli(*OUR_CLI, "backup", contact, backup)
                    if loads:
                        yield "restore", _load(cluster, keys, *OUR_CLI, "restore", contact, backup)
                        yield "import", _load(cluster, keys, *OUR_CLI, "import", contact, *_copying(source))


def measure_restore(repetitions: int, scale: float, progress: Progress) -> Section:
    """Load the same keys into our nodes in three ways: from a file at startup, by ``restore``, and by ``import``."""
    keys = int(mixed_keys.KEYS * scale)
    with RealRedis() as source:
        mixed_keys.fill(source, keys)
        persistence.save(source)
        with OurNode() as node:
            shutil.copy(_snapshot_of(source), _snapshot_of(node))
            node.kill9()
            node.start(wait=False)
            persistence.poll(lambda: persistence.is_ready(node), "the data set to be loaded")
            assert node.call("DBSIZE") == keys
            starts = [persistence.load(node).seconds for _ in range(repetitions)]
        progress(f"load at startup: {min(starts):.2f} s")
        rows = []
        with ClusterFixture(kind="ours") as cluster:
            contact = cluster.prevent_failovers().nodes[0].address
            commands = {"restore": ([str(_snapshot_of(source))], repetitions), "import": (_copying(source), 1)}
            for name, (words, count) in commands.items():
                runs = [_load(cluster, keys, *OUR_CLI, name, contact, *words) for _ in range(count)]
                progress(f"{name}: {min(runs).seconds:.2f} s, {max(run.peak_mb for run in runs):.0f} MB")
                rows.append(_row(f"{name}, {keys:,} keys", runs, starts))
    return Section(
        command="three masters; in place of redis-server, one of our nodes loads the same keys at its start",
        unit="s",
        rows=rows,
        remark=(
            "The mixed keys of `persistence`, in a single redis-server. The node loads that server's file, `restore` "
            "reads the same file, and `import` copies from the server. Each time includes the start of the program."
        ),
    )


def _row(name: str, runs: list[Run], other_seconds: list[float]) -> Row:
    notes = {"peak MB": f"{max(run.peak_mb for run in runs):.0f}"}
    return Row(name, [run.seconds for run in runs], other_seconds, notes)


def _copying(source: Server) -> list[str]:
    return ["--cluster-from", source.address, "--cluster-copy"]


def _snapshot_of(server: Server) -> Path:
    directory, name = (server.call("CONFIG", "GET", directive)[1].decode() for directive in ("dir", "dbfilename"))
    return Path(directory, name)


def _load(cluster: ClusterFixture, keys: int, *command: str) -> Run:
    cluster.each(lambda node: node.call("FLUSHALL"))
    run = run_cli(*command)
    assert sum(cluster.each(lambda node: node.call("DBSIZE"))) == keys
    return run


def run_cli(*command: str) -> Run:
    """Run a CLI. Its peak memory is sampled while it runs, because getrusage would include that of this process."""
    # Our CLI uses the same build as the nodes, and caches its bytecode as an installed program does.
    environment = os.environ | {
        "PYTHONPATH": f"{package_path()}{os.pathsep}{REPOSITORY}",
        "PYTHONDONTWRITEBYTECODE": "",
    }
    peak, began = 0, time.perf_counter()
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=errors, env=environment) as tool,
    ):
        while tool.returncode is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                tool.wait(0.005)
            with contextlib.suppress(OSError, AssertionError):  # The CLI has exited.
                peak = max(peak, status_bytes(tool.pid, "VmHWM"))
        errors.seek(0)
        assert tool.returncode == 0, (command, errors.read())
    return Run(time.perf_counter() - began, peak / 1e6)
