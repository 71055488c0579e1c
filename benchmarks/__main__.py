"""Measure Hashslot and redis-server, and write benchmarks/results/, benchmarks/RESULTS.md and the figures of README.md.

Without a name, this runs the parts whose figures are published. The name `readme` stands for those that README.md
shows. The other parts only print their figures, as all do with --quick, which makes a tenth of the requests.
HASHSLOT_PACKAGE names the directory of the build to measure, and `production` adds those in HASHSLOT_PIP_PACKAGE and
HASHSLOT_MIXED_PACKAGE; `make bench` sets all three. `changing-cluster`, `durable`, `latency`, `sparse-load` and
`value-sizes` measure only that of HASHSLOT_PIP_PACKAGE, if it is set. `durable` needs `etcd` on PATH, and
`lost-machine` also root and `ip`. BullMQ in `deployment` needs a package index.
"""

from __future__ import annotations

import argparse
import datetime
import sys
import time
import traceback
from collections.abc import Callable
from typing import Final

from benchmarks import (
    availability,
    cache,
    changing_cluster,
    cluster_life,
    deployment,
    documents,
    durable,
    encrypted,
    everyday,
    footprint,
    full_load,
    full_text,
    key_memory,
    large_cluster,
    large_values,
    latency,
    lost_machine,
    many_nodes,
    monitoring,
    passed_on,
    persistence,
    production,
    publishing,
    replicated,
    resharding,
    restore_speed,
    scripts,
    search,
    sentinel_outage,
    servers_for_tests,
    setslot,
    throughput,
)
from benchmarks.support import headlines, report
from benchmarks.support.etcd_cluster import etcd_missing
from benchmarks.support.figures import Progress, Section, save
from tests.support.real_servers import real_redis_missing

PUBLISHED: Final = report.PARTS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    names = list(measurements(quick=False))
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"some of: {', '.join(names)}")
    parser.add_argument("--quick", action="store_true", help="try the measurements, without writing the results")
    parser.add_argument("--pages", action="store_true", help="measure nothing, and write the pages from the JSON files")
    options = parser.parse_args()
    if options.pages:
        write_pages()
        return 0
    words = options.names or PUBLISHED
    chosen = {name for word in words for name in (headlines.SECTIONS if word == "readme" else [word])}
    if unknown := chosen.difference(names):
        parser.error(f"no such measurement: {', '.join(sorted(unknown))}")
    if reason := real_redis_missing():
        print(f"benchmarks compare with redis-server: {reason}", file=sys.stderr)
        return 1
    if "durable" in chosen and (reason := etcd_missing()):
        print(f"`durable` compares with etcd: {reason}", file=sys.stderr)
        return 1
    node, status = report.our_node(), 0
    failed: list[str] = []
    for name, measure in measurements(options.quick).items():
        if name not in chosen:
            continue
        if name == "lost-machine" and (reason := lost_machine.missing()):
            print(f"{name} is not measured: {reason}", file=sys.stderr)
            status = 1
            continue
        began = time.monotonic()
        try:
            section = measure(progress_for(name))
        except Exception:
            traceback.print_exc()
            failed.append(name)
            continue
        progress_for(name)(f"took {time.monotonic() - began:.0f} s")
        print("", name, section.command, section.remark, "", *report.table(section, "peer"), sep="\n", flush=True)
        if name in PUBLISHED and not options.quick:
            save(name, section, report.conditions(node, datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d")))
            write_pages()
    if failed:
        print(f"These parts failed and keep their old figures: {' '.join(failed)}", file=sys.stderr)
        return 1
    return status


def write_pages() -> None:
    """Write the saved figures into RESULTS.md and README.md."""
    report.write_results()
    headlines.write_readme()


def measurements(quick: bool) -> dict[str, Callable[[Progress], Section]]:
    """Return the function for each section, by the name of its file."""
    scale, few, many = (0.1, 1, 3) if quick else (1.0, 3, 11)
    return {
        "everyday": lambda progress: everyday.measure(scale, progress),
        "every-command": lambda progress: everyday.measure_commands(scale, progress),
        "production": lambda progress: production.measure(scale, progress),
        "sparse-load": lambda progress: production.measure_sparse(scale, progress),
        "changing-cluster": lambda progress: changing_cluster.measure(scale, progress),
        "deployment": lambda progress: deployment.measure(few, scale, progress),
        "monitoring": lambda progress: monitoring.measure(scale, progress),
        "cluster-mode": lambda progress: throughput.measure(few, scale, progress),
        "publishing": lambda progress: publishing.measure(scale, progress),
        "tls": lambda progress: encrypted.measure(few, scale, progress),
        "cache": lambda progress: cache.measure(few, scale, progress),
        "cache-rates": lambda progress: cache.measure_rates(few, scale, progress),
        "cache-waits": lambda progress: cache.measure_waits(scale, progress),
        "replicated": lambda progress: replicated.measure(few, scale, progress),
        "durable": lambda progress: durable.measure(few, scale, progress),
        "passed-on": lambda progress: passed_on.measure(few, scale, progress),
        "latency": lambda progress: latency.measure(scale, progress),
        "scripts": lambda progress: scripts.measure(few, scale, progress),
        "json": lambda progress: documents.measure(few, scale, progress),
        "search": lambda progress: search.measure(few, scale, progress),
        "full-text": lambda progress: full_text.measure(scale, progress),
        "key-memory": lambda progress: key_memory.measure(scale, progress),
        "value-sizes": lambda progress: key_memory.measure_sizes(scale, progress),
        "memory": lambda progress: footprint.measure_memory(few, progress),
        "start": lambda progress: footprint.measure_start(many, progress),
        "persistence": lambda progress: persistence.measure(0.05 if quick else 1.0, progress),
        "loading": lambda progress: persistence.measure_loading(1 if quick else 7, scale, progress),
        "large-values": lambda progress: large_values.measure(min(few, 3), scale, progress),
        "outage": lambda progress: availability.measure(scale, progress),
        "full-load": lambda progress: full_load.measure(few, progress),
        "sentinel": lambda progress: sentinel_outage.measure(1 if quick else 5, progress),
        "lost-machine": lambda progress: lost_machine.measure(1 if quick else 7, progress),
        "many-nodes": lambda progress: many_nodes.measure(many_nodes.SIZES[: 1 if quick else None], progress),
        "large-cluster": lambda progress: large_cluster.measure(int(large_cluster.SIZE * scale), progress),
        "large-cluster-cli": lambda progress: large_cluster.measure_tools(int(large_cluster.SIZE * scale), progress),
        "resharding": lambda progress: resharding.measure(1, scale, progress),
        "whole-moves": lambda progress: resharding.measure_atomic_migrations(1 if quick else 3, scale, progress),
        "setslot": lambda progress: setslot.measure(few, scale, progress),
        "large-hash": lambda progress: resharding.measure_large_hash(1 if quick else 2, scale, progress),
        "cluster-life": lambda progress: cluster_life.measure(few, scale, progress),
        "restore-speed": lambda progress: restore_speed.measure(few, scale, progress),
        "test-servers": lambda progress: servers_for_tests.measure(few, progress),
    }


def progress_for(name: str) -> Progress:
    return lambda text: print(f"[{name}] {text}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main())
