"""Measures what a continuous backup costs for a million small writes, and fails above the limits.

    python -m checks.follower_cost                           Redis as master and replica
    python -m checks.follower_cost --kind ours --writes 10000000
    python -m checks.follower_cost --pipeline 1 --writes 100000

A master has two replicas, of which the follower reads one. Both apply the same writes at the same time and on the same
core, so a change in the machine's speed affects them alike. The master, the client and the follower use the other
cores. Each write is a SET of one of 100,000 keys to 64 random hexadecimal digits. Times are user plus system CPU time.
The limits are for the default pipelines, and the replay's is for the compiled build, which HASHSLOT_PACKAGE selects.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import resource
import socket
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from cluster.admin.continuous.archive import Archive
from cluster.admin.continuous.rebuild import find_point, replay_input
from cluster.admin.continuous.replay import Replayer
from cluster.base.native.kernel import bulk_array
from tests.support.followers import Follower
from tests.support.replication import follow, in_sync
from tests.support.servers import Server, make_server, package_path

FOLLOWER_S_MAX: Final = 1.5
FOLLOWER_MB_MAX: Final = 60
REPLAY_S_MAX: Final = 3.5
REPLICA_SHARE_MAX: Final = 0.15
_KEYS: Final = 100_000


def _cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _peak_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


@contextlib.contextmanager
def _sharing_one_core(replicas: Sequence[Server], master: Server) -> Iterator[None]:
    """Give the replicas a core for themselves. Processes that start meanwhile inherit the others."""
    cores = os.sched_getaffinity(0)
    own = {max(cores)}
    for replica in replicas:
        os.sched_setaffinity(replica.pid, own)
    for pid in (0, master.pid):
        os.sched_setaffinity(pid, cores - own or own)
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def _replicas_s(master: Server, replicas: Sequence[Server], writes: list[bytes], count: int, size: int) -> list[float]:
    """Send the writes in pipelines of a size, and return the time that each replica has needed for them."""
    pipelines = [b"".join(writes[start : start + size]) for start in range(0, _KEYS - size + 1, size)]
    before_s = [_cpu_s(replica.pid) for replica in replicas]
    with socket.create_connection(("127.0.0.1", master.port)) as sock, sock.makefile("rb") as replies:
        for number in range(count // size):
            sock.sendall(pipelines[number % len(pipelines)])
            assert replies.read(5 * size) == b"+OK\r\n" * size
    for replica in replicas:
        in_sync(master, replica)
    return [_cpu_s(replica.pid) - before for replica, before in zip(replicas, before_s, strict=True)]


def _replay_s(directory: Path) -> float:
    """Replay the last point, and return the time of this process and of the temporary server."""

    def used_s() -> float:
        return sum(sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))

    before_s, archive = used_s(), Archive(str(directory))
    point = find_point(archive, catalog := archive.read_catalog(), None)
    route = catalog.route(point.positions[0])
    assert route is not None
    sys.path[:0] = package_path().split(os.pathsep)  # The temporary server takes this path.
    with contextlib.closing(Replayer(str(directory.parent))) as replayer:
        data = replay_input(archive, route, lambda _size: None)
        replayer.replay(data, point.shards[0].compat_mode, str(directory.with_name("replayed.rdb")))
    return used_s() - before_s


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--writes", type=int, default=1_000_000)
    parser.add_argument("--pipeline", type=int, default=1000, help="the writes in each pipeline")
    parser.add_argument("--kind", default="real", choices=("ours", "real", "valkey-9.1"))
    options, rng = parser.parse_args(argv), random.Random(0)
    writes = [bulk_array([b"SET", b"key:%012d" % key, rng.randbytes(32).hex().encode()]) for key in range(_KEYS)]
    rng.shuffle(writes)
    directives: dict[str, Any] = {"repl_diskless_sync_delay": 0, "client_output_buffer_limit": "replica 0 0 0"}
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "continuous"
        master, *replicas = (stack.enter_context(make_server(options.kind, **directives)) for _ in range(3))
        for replica in replicas:
            follow(replica, master)
            in_sync(master, replica)
        with _sharing_one_core(replicas, master), Follower(master.address, directory) as follower:
            follower.await_point()
            # After a diskless sync, a stream begins only at an acknowledgement, up to a second later. A replica that
            # started late would catch up in large reads, which cost less, so the measurement waits for all streams.
            _replicas_s(master, replicas, writes, 1, 1)
            follower.await_point()
            (followed,) = [replica for replica in replicas if "slave0" in replica.info("replication")]
            replicas.sort(key=lambda replica: replica is followed)
            start_s, began = _cpu_s(follower.process.pid), time.monotonic()
            alone_s, followed_s = _replicas_s(master, replicas, writes, options.writes, options.pipeline)
            follower.await_point()
            follower_s, follower_mb = _cpu_s(follower.process.pid) - start_s, _peak_mb(follower.process.pid)
            elapsed_s = time.monotonic() - began
            assert follower.stop() == 0
        stored_mb = sum(path.stat().st_size for path in directory.glob("streams/*")) / 1e6
        print(f"Follower: {follower_s:.2f} s in {elapsed_s:.0f} s, {start_s:.2f} s for its start, {follower_mb:.0f} MB")
        print(f"Replica: {followed_s:.2f} s, and {alone_s:.2f} s without a follower")
        print(f"Stored: {stored_mb:.0f} MB of {len(writes[0]) * options.writes / 1e6:.0f} MB", flush=True)
        replay_s = _replay_s(directory)
    print(f"Replay: {replay_s:.2f} s")
    millions = max(options.writes / 1_000_000, 1)
    return int(
        follower_s > FOLLOWER_S_MAX * millions
        or follower_mb > FOLLOWER_MB_MAX
        or replay_s > REPLAY_S_MAX * millions
        or followed_s > alone_s * (1 + REPLICA_SHARE_MAX)
    )


if __name__ == "__main__":
    sys.exit(main())
