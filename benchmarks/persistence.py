"""Time and peak memory of saving, loading, full synchronisation and AOF rewrites, for a data set with all types."""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Callable
from functools import partial

import attrs

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.memory_watch import MemoryWatch, status_bytes
from benchmarks.support.mixed_keys import KEYS, fill
from benchmarks.support.turns import alternate, paired_row
from tests.support.servers import KINDS, Kind, Server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

ORDER: tuple[Kind, Kind] = ("ours", "real")
GIVE_UP_SECONDS = 600.0
POLL_SECONDS = 0.02
MEGABYTE = 1 << 20


@attrs.frozen
class Cost:
    """The time and memory that an operation took."""

    seconds: float
    peak_bytes: int


def measure(scale: float, progress: Progress) -> Section:
    """Fill one server of each kind, and run all operations on it."""
    keys = int(KEYS * scale)
    costs: dict[tuple[str, Kind], Cost] = {}
    for kind in ORDER:
        with KINDS[kind]() as server:
            fill(server, keys)
            progress(f"{kind}: {keys:,} keys are stored")
            for name, run in OPERATIONS.items():
                cost = costs[name, kind] = run(server)
                progress(f"{kind}: {name}: {cost.seconds:.2f} s, {cost.peak_bytes / MEGABYTE:.0f} MB")
    return Section(
        command="a node without other clients",
        unit="s",
        rows=[row(name, costs[name, "ours"], costs[name, "real"]) for name in OPERATIONS],
        remark=(
            f"{keys:,} mixed keys: half are strings, the others hashes, lists, sets, sorted sets and streams. Memory "
            "is the server's peak minus its memory at the beginning, plus the peak of the child's own pages. For a "
            "load it is the whole new process, for a full sync the sum of master, child and replica. Both "
            "servers notice the end of a child after a while (redis-server checks every 100 ms)."
        ),
    )


def measure_loading(repetitions: int, scale: float, progress: Progress) -> Section:
    """Restart both servers in turn from the same snapshot."""
    with KINDS["ours"]() as ours, KINDS["real"]() as real:
        fill(real, int(KEYS * scale))
        save(real)
        shutil.copy(real.directory / "dump.rdb", ours.directory)
        ours.restart(wait=False)
        poll(lambda: is_ready(ours), "the data set to be loaded")
        assert ours.call("DBSIZE") == real.call("DBSIZE"), ours.log_text()
        progress("both servers have the snapshot")
        times = alternate({server: partial(_restart_seconds, server) for server in (ours, real)}, repetitions)
    return Section(
        command="alternating turns of a restart from one snapshot: until the first `PONG`, and as each server logs it",
        unit="s",
        rows=[
            paired_row(name, [turn[name] for turn in times[ours]], [turn[name] for turn in times[real]])
            for name in times[ours][0]
        ],
        remark=f"{repetitions} restarts of each with {int(KEYS * scale):,} mixed keys, which redis-server has saved.",
    )


def _restart_seconds(server: Server, _round: int) -> dict[str, float]:
    whole = load(server).seconds
    logged = float(re.findall(r"DB loaded from disk: ([\d.]+)", server.log_text())[-1])
    return {"load at start": whole, "load without the start of the process": logged}


def row(name: str, ours: Cost, real: Cost) -> Row:
    megabytes = f"{ours.peak_bytes / MEGABYTE:.0f} / {real.peak_bytes / MEGABYTE:.0f}"
    return Row(name, [ours.seconds], [real.seconds], {"peak MB": megabytes})


def measured(work: Callable[[], object], *servers: Server) -> Cost:
    with MemoryWatch(*servers) as watch:
        began = time.perf_counter()
        work()
        seconds = time.perf_counter() - began
    return Cost(seconds, watch.growth_bytes)


def poll(condition: Callable[[], bool], message: str) -> None:
    eventually(condition, GIVE_UP_SECONDS, interval=POLL_SECONDS, message=message, ignore=(ConnectionError,))


def save(server: Server) -> Cost:
    with server.raw(timeout=GIVE_UP_SECONDS) as client:
        return measured(lambda: client.call("SAVE"), server)


def background_save(server: Server) -> Cost:
    cost = measured(lambda: until_saved(server), server)
    assert server.info("persistence")["rdb_last_bgsave_status"] == "ok", server.log_text()
    return cost


def until_saved(server: Server) -> None:
    server.call("BGSAVE")
    poll(lambda: not_saving(server), "BGSAVE to end")


def not_saving(server: Server) -> bool:
    return server.info("persistence")["rdb_bgsave_in_progress"] == "0"


def load(server: Server) -> Cost:
    """Measure from exec to the first reply that is not LOADING. The server loads the file of the last BGSAVE."""
    keys = server.call("DBSIZE")
    server.kill9()
    began = time.perf_counter()
    server.start(wait=False)
    poll(lambda: is_ready(server), "the data set to be loaded")
    seconds = time.perf_counter() - began
    assert server.call("DBSIZE") == keys, server.log_text()
    return Cost(seconds, status_bytes(server.pid, "VmHWM"))


def is_ready(server: Server) -> bool:
    with server.raw(timeout=GIVE_UP_SECONDS) as client:
        return not isinstance(client.ask("PING"), ReplyError)


def full_sync(server: Server, *, diskless: bool) -> Cost:
    """Measure from REPLICAOF until the link is up, with an empty replica of the same kind."""
    server.call("CONFIG", "SET", "repl-diskless-sync", "yes" if diskless else "no")
    loading = "on-empty-db" if diskless else "disabled"
    with KINDS[server.kind](repl_diskless_load=loading) as replica:

        def synchronise() -> None:
            replica.call("REPLICAOF", "127.0.0.1", server.port)
            poll(lambda: replica.info("replication")["master_link_status"] == "up", "the replica to be in sync")

        cost = measured(synchronise, server, replica)
        assert replica.call("DBSIZE") == server.call("DBSIZE"), replica.log_text()
        return cost


def rewrite(server: Server, *, preamble: bool) -> Cost:
    server.call("CONFIG", "SET", "aof-use-rdb-preamble", "yes" if preamble else "no")
    cost = measured(lambda: until_rewritten(server), server)
    assert server.info("persistence")["aof_last_bgrewrite_status"] == "ok", server.log_text()
    return cost


def until_rewritten(server: Server) -> None:
    server.call("BGREWRITEAOF")
    poll(lambda: server.info("persistence")["aof_rewrite_in_progress"] == "0", "BGREWRITEAOF to end")


OPERATIONS: dict[str, Callable[[Server], Cost]] = {
    "SAVE": save,
    "BGSAVE": background_save,
    "full synchronisation, diskless": lambda server: full_sync(server, diskless=True),
    "full synchronisation, by files": lambda server: full_sync(server, diskless=False),
    "BGREWRITEAOF, RDB preamble": lambda server: rewrite(server, preamble=True),
    "BGREWRITEAOF, commands only": lambda server: rewrite(server, preamble=False),
    "load at start": load,
    "BGSAVE after a load": background_save,
}
"""The operations in their order. Loading leaves collections serialized, so it comes after the others."""
