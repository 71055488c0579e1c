"""The tables of results: RESULTS.md, and one for each section in the terminal."""

from __future__ import annotations

import os
import platform
import statistics
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Final

from benchmarks import latency
from benchmarks.support import pythons
from benchmarks.support.chart import chart
from benchmarks.support.figures import (
    DIRECTORY,
    RESULTS,
    Row,
    Samples,
    Section,
    is_saved,
    ratio,
    saved,
    saved_machine,
    saved_row,
    saved_version,
)
from tests.support.servers import OurNode

CPU: Final = "; CPU time {CPU s} s"
SHOWN: Final = {
    "Requests": (
        ("CPU time of a request, mean of 48 everyday cases", "everyday", "all cases, -P 1"),
        ("of these, the worst case ({case})", "everyday", "worst case, -P 1"),
        ("the 48 cases with pipelines of 16 requests", "everyday", "all cases, -P 16"),
        ("of these, the worst case ({case})", "everyday", "worst case, -P 16"),
        ("the 48 cases in pipelines with Python {python}", "everyday", "all cases, -P 16, Python not optimised"),
        ("a case for each command that can be repeated, pipelines of 16", "every-command", "all cases, -P 16"),
        ("of these, the worst case (`{case}`)", "every-command", "worst case, -P 16"),
    ),
    "Production workloads": (
        ("CPU time of a web application's request on a master with a replica", "production", "replica only, master"),
        ("of its replica", "production", "replica only, replica"),
        ("the same master with AOF, ACL, `maxmemory`, notifications and TLS", "production", "production, master"),
        ("of its replica", "production", "production, replica"),
        ("that master with the build that pip compiles", "production", "production, pip's build, master"),
        ("that master with the mixed build", "production", "production, mixed build, master"),
        ("that master with the Python build", "production", "production, Python build, master"),
        ("CPU time of a `GET` or `SET` every 2 ms on a master with a replica", "production", "light load, master"),
        ("the same every 20 ms, with the build that pip compiles", "sparse-load", "sparse load, master"),
    ),
    "Latency": tuple(
        (f"{name}, {title}", "latency", f"{name}, {title}") for name in latency.CASES for title in latency.PERCENTILES
    ),
    "Durable shards": (
        ("`SET` in a durable shard", "durable", "SET, beside Valkey"),
        ("the same with one client", "durable", "SET, one client, beside Valkey"),
        ("`SET` in a durable shard", "durable", "SET, beside etcd"),
        ("the same with one client", "durable", "SET, one client, beside etcd"),
        ("the cost of durable writes: `SET`", "durable", "SET, beside an ordinary shard"),
        ("the same with one client", "durable", "SET, one client, beside an ordinary shard"),
        ("the same for `GET`", "durable", "GET, beside an ordinary shard"),
    ),
    "Memory and start": (
        ("memory of a string of 64 bytes", "key-memory", "string of 64 bytes"),
        ("the same in cluster mode", "key-memory", "string of 64 bytes in cluster mode"),
        ("the same with an expiry time instead", "key-memory", "string of 64 bytes with an expiry time"),
        ("the same with both", "key-memory", "string of 64 bytes with an expiry time in cluster mode"),
        ("memory of a string of 3 bytes in cluster mode", "key-memory", "string of 3 bytes in cluster mode"),
        ("memory of a hash of 10 fields", "key-memory", "hash of 10 fields"),
        ("memory of an idle node", "memory", "resident memory"),
        ("startup time", "start", "exec to first PONG"),
    ),
    "Failovers": (
        ("time without writes after a master is killed", "outage", "SIGKILL"),
        ("time without writes after a master shuts down (SIGTERM)", "outage", "SIGTERM"),
        ("time without writes after a master hangs (SIGSTOP)", "outage", "SIGSTOP"),
    ),
    "Replication and failover at full load": (
        ("writes of 1 kB that the master accepts", "full-load", "writes"),
        ("highest replication lag", "full-load", "lag"),
        ("full syncs caused by the load; worst run {highest}", "full-load", "full syncs"),
        ("write pause in `CLUSTER FAILOVER`", "full-load", "pause, CLUSTER FAILOVER"),
        ("acknowledged `INCR`s lost in it; worst run {highest}", "full-load", "lost, CLUSTER FAILOVER"),
        ("write pause after the master is killed", "full-load", "pause, SIGKILL"),
        ("acknowledged `INCR`s lost then; worst run {highest}", "full-load", "lost, SIGKILL"),
    ),
    "The life of a cluster with a million keys": (
        (f"create it with six nodes{CPU}", "cluster-life", "create"),
        (f"add a master{CPU}", "cluster-life", "add a node"),
        (f"rebalance{CPU}", "cluster-life", "rebalance"),
        (f"back up; the CLI needs {{peak MB}} MB{CPU}", "cluster-life", "back up"),
        (f"restore; Valkey restarts its masters from the files{CPU}", "cluster-life", "restore"),
        (f"replace a replica{CPU}", "cluster-life", "replace a replica"),
    ),
    "Atomic slot migration": (
        ("CPU time per million keys, moving 200,000; max latency {wait ms} ms", "whole-moves", "200,000 keys"),
        ("the same with ten times the keys; max latency {wait ms} ms", "whole-moves", "2,000,000 keys"),
    ),
}
"""The rows under each heading: their text, their file, and their name in this file. Braces name a note of the row."""
PARTS: Final = tuple(dict.fromkeys(name for rows in SHOWN.values() for _, name, _ in rows))
"""The parts of the benchmarks that RESULTS.md shows."""

REDIS: Final = "Redis 7.0"
VALKEY: Final = "Valkey 9.1"
BEST: Final = "the best of three servers"
PEER_OF_SECTION: Final = {
    "everyday": BEST,
    "every-command": BEST,
    "key-memory": BEST + ": {peer}",
    "durable": "Hashslot, an ordinary shard without an AOF",
    "latency": VALKEY,
    "production": VALKEY,
    "sparse-load": VALKEY,
    "full-load": VALKEY,
    "cluster-life": f"{VALKEY} with `valkey-cli`",
    "whole-moves": VALKEY,
}
"""The peer that gave the second figure of a section, unless that is `REDIS`. Braces name a note of the row."""
PEER_OF_ROW: Final = {
    ("durable", f"{load}, beside {peer}"): text
    for load in ("SET", "SET, one client")
    for peer, text in (("Valkey", f"{VALKEY} with `appendfsync always` and `WAIT 1`"), ("etcd", "etcd {etcd}"))
}
"""The rows whose peer is not that of their section."""

HEAD: Final = """\
# Benchmark results

This page compares Hashslot's speed and memory use with those of a peer, usually Redis or Valkey. Each ratio is
Hashslot's figure divided by the peer's from the same run, so higher is better for rates (/s) and lower is better for
everything else. Where two figures are separated by a slash, Hashslot's comes first. Each table names the *part* of the
benchmarks that it comes from, whose [method](#method) is given below.

{versions}

![Hashslot's time and memory as multiples of the peer's; the tables below have the figures](results/results.svg)
"""
CAPTIONS: Final = {"compared with": "The peer is {}.", "part": "The part is {}."}
"""The sentence that replaces a column if all rows of a table have the same value in it."""
METHOD: Final = """
## Method

`make bench` measures Hashslot and the peer in turn, on one machine with the same settings, and generates this page.
Clients and servers share two cores. Each figure is the median of its repetitions, means are geometric, and "Redis
7.0" is redis-server 7.0.15. `make bench ONLY=NAME` reruns one part and writes `results/NAME.json`, which also holds
further measurements and the date. `ONLY=readme` reruns the parts that the README shows. Further parts, such as `tls`,
`search` and `many-nodes`, run only by name and just print their figures; `python -m benchmarks --help` lists them.

`make bench` downloads Redis and Valkey itself, but `etcd` must be on `PATH`. Install Debian's `etcd-server`, which
also starts a service, or conda-forge's package:

    micromamba create -y -p ~/etcd -c conda-forge etcd
    PATH=$PATH:~/etcd/bin make bench

The speed of a virtual machine can change twofold within seconds. Where a method names *alternating turns*, all
servers therefore run at the same time, and get the same work one after the other, usually for some milliseconds each.
The ratio is the median over many such rounds, the peer's figure is its own median, and Hashslot's is the product of
the two. The ratio repeats much better than the times do. A median leaves out rare work such as an fsync, so the JSON
files also give the ratio of the sums. The other parts alternate between longer samples, and their ratios vary more.

Hashslot runs its compiled build, unless a table names [another](../docs/reference/builds.md). `make bench` compiles it
as for the wheels, with `-O2` and profile-guided optimisation.

In the everyday and per-command cases, all servers receive the same requests and only the server's CPU time counts.
Each case is compared with the best of Redis 7.0, Redis 8.8 and Valkey 9.1. The per-command samples are short, so
their ratios vary between runs.

During a save or a full sync, the slowest requests are those that wait for the fork. In a profile by `perf`, a fork
costs about as much per page as in Valkey, but the node has 30 to 40 MB more, and the copy-on-write faults that follow
take seven to eight times as long, because Python writes to every object that it uses.

Besides its name and value, a key takes 27 bytes of header and 16 in the index, so that the table grows one
bucket at a time and picks random keys in constant time. Cluster mode adds 16 bytes that link the keys of a slot,
where Valkey has a table for each slot, and an expiry time adds 16.

In `outage` and `full-load`, Hashslot runs with `failover-behavior hashslot`. By default it waits for
`cluster-node-timeout`, which is 15 s, as its peers do. After SIGSTOP the master's kernel still responds, so every
server has to wait for that timeout. So does Hashslot after a crash that leaves the replica without
[proof that it has every write](../docs/reference/node.md#crash-detection), which can happen at full load.

"""


def results() -> str:
    """Return the text of RESULTS.md, from the saved sections. It leaves out what was never measured."""
    tables = []
    for heading, rows in SHOWN.items():
        if measured := [_columns(text, name, row_name) for text, name, row_name in rows if is_saved(name, row_name)]:
            tables.append(f"\n## {heading}\n\n{_captioned_table(measured)}")
    names = [name for name in PARTS if (RESULTS / f"{name}.json").exists()]
    return "".join([HEAD.format(versions=versions(names)), *tables, METHOD, *_methods(names), *_machines(names)])


def versions(names: list[str]) -> str:
    """Return the sentence that names the measured version of Hashslot, for each part if they differ."""
    groups = _grouped(names, saved_version)
    named = (version if len(groups) == 1 else f"{version} ({groups[version]})" for version in sorted(groups))
    return f"Measured on Hashslot {', '.join(named)}."


def _columns(text: str, name: str, row_name: str) -> dict[str, str]:
    """Return the cells of a row of `SHOWN`, by the titles of their columns."""
    section, row = saved_row(name, row_name)
    cells = [text.format_map(row.notes), *_cells(row, section.unit), peer_of(name, row), f"`{name}`"]
    return dict(zip(("", "Hashslot", "peer", "ratio", *CAPTIONS), cells, strict=True))


def _captioned_table(rows: list[dict[str, str]]) -> str:
    first = rows[0]
    shared = [title for title in CAPTIONS if all(row[title] == first[title] for row in rows)]
    caption = " ".join(CAPTIONS[title].format(first[title]) for title in shared if first[title] != "–")
    titles = [title for title in first if title not in shared]
    head, *body = (f"| {' | '.join(line)} |\n" for line in [titles, *([row[t] for t in titles] for row in rows)])
    return "".join([caption and f"{caption}\n\n", head, "|---" * len(titles), "|\n", *body])


def peer_of(name: str, row: Row) -> str:
    """Name the peer that gave the second figure of a row of the section ``name``."""
    if not row.real:
        return "–"
    return PEER_OF_ROW.get((name, row.name), PEER_OF_SECTION.get(name, REDIS)).format_map(row.notes)


def _grouped(names: list[str], describe: Callable[[str], str]) -> dict[str, str]:
    """Map each description to the names of the sections that have it."""
    groups: dict[str, list[str]] = {}
    for name in dict.fromkeys(names):
        groups.setdefault(describe(name), []).append(f"`{name}`")
    return {description: ", ".join(group) for description, group in groups.items()}


def _methods(names: list[str]) -> list[str]:
    """Return the lines of a list that gives the method of each section."""
    return [f"- {group}: {method}\n" for method, group in _grouped(names, lambda name: saved(name).command).items()]


def _machines(names: list[str]) -> list[str]:
    """Return the lines of a list that names the machine of each section."""
    groups = _grouped(names, saved_machine)
    lines = (f"- {group if len(groups) > 1 else 'All parts'}: {machine}\n" for machine, group in groups.items())
    return ["\n## Machines\n\n", *lines]


def table(section: Section, peer: str = "redis-server") -> list[str]:
    """Return the lines of a table with all rows of a section. ``peer`` is the title of the second figures."""
    notes = list(dict.fromkeys(title for row in section.rows for title in row.notes))
    lines = [["", "Hashslot", peer, "ratio", *notes], ["---"] * (4 + len(notes))]
    for row in section.rows:
        lines.append([row.name, *_cells(row, section.unit), *(row.notes.get(title, "") for title in notes)])
    return [f"| {' | '.join(line)} |" for line in lines]


def _cells(row: Row, unit: str) -> list[str]:
    share, unit = ratio(row), row.unit or unit
    return [_figure(row.ours, unit), _figure(row.real, unit), "–" if share is None else _ratio(share)]


def _ratio(share: float) -> str:
    """Return two decimals, or two significant digits if that is more."""
    return f"{share:#.2g}" if 0 < share < 0.1 else f"{share:.2f}"


def _figure(samples: Samples | None, unit: str) -> str:
    """Return the median with three digits."""
    if not samples:
        return "–"
    value = statistics.median(samples)
    digits = 0 if value >= 100 or unit in ("syncs", "writes") else 1 if value >= 10 else 2
    return f"{value:,.{digits}f} {unit}"


def our_node() -> dict[str, str]:
    """Return the version and the build that our nodes run."""
    with OurNode() as node:
        info = node.info("server")
    return {"version": info["hashslot_version"], "build": info["hashslot_build"]}


def conditions(node: dict[str, str], when: str) -> dict[str, object]:
    """Return the machine, the versions, the build of our nodes and the date, for the files."""
    redis = subprocess.run(["redis-server", "--version"], capture_output=True, text=True, check=False).stdout.split()
    cpus = [line for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")]
    return {
        "measured": when,
        "machine": f"{os.cpu_count()} cores of {cpus[0].partition(':')[2].strip() if cpus else '?'}",
        "system": f"{platform.system()} {platform.release()}, {platform.machine()}",
        "python": str(pythons.ask()),
        "redis_server": next((word.partition("=")[2] for word in redis if word.startswith("v=")), "?"),
        **node,
    }


def write_results() -> None:
    """Write RESULTS.md and its chart."""
    (RESULTS / "results.svg").write_text(chart())
    (DIRECTORY / "RESULTS.md").write_text(results())
