"""Time and memory of ``restore`` and ``import``, compared with loading at startup."""

from __future__ import annotations

import shutil
from pathlib import Path

from benchmarks import persistence
from benchmarks.support import mixed_keys
from benchmarks.support.cli_runs import OUR_CLI, Run, run_cli
from benchmarks.support.figures import Progress, Row, Section
from tests.support.clusters import ClusterFixture
from tests.support.servers import OurNode, RealRedis, Server


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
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
