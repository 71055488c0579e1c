"""A shard whose data fills 60 % of its containers' memory, under writes, while it loses and regains its redundancy."""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from checks.containers.commands import NODE
from checks.containers.workspace import Container, Workspace, docker
from tests.support.waiting import eventually

_LIMIT_MIB: Final = 256
_MAXMEMORY_BYTES: Final = (_LIMIT_MIB << 20) * 60 // 100
_DIRECTIVES: Final = (
    *("--maxmemory", str(_MAXMEMORY_BYTES), "--maxmemory-policy", "allkeys-lru", "--save", "3600 1"),
    *("--protected-mode", "no", "--cluster-node-timeout", "5000", "--cluster-allow-replica-migration", "no"),
)
_VALUE: Final = random.Random(0).randbytes(1000)
_STEADY_KEYS: Final = 100
_STEADY_PAUSE_S: Final = 0.1
"""This gives up to 1,000 writes a second. Bursts pause during a full sync, where each eviction copies pages."""
_BATCH_KEYS: Final = 100
_BURST_KEYS: Final = 100_000
_STALL_S: Final = 5
_OOM_KILLS: Final = "cat /sys/fs/cgroup/memory/memory.oom_control /sys/fs/cgroup/memory.events 2>/dev/null; true"


class _Node:
    def __init__(self, space: Workspace, network: str) -> None:
        limits = (f"--memory={_LIMIT_MIB}m", f"--memory-swap={_LIMIT_MIB}m", f"--network={network}")
        self.container: Container = space.start(NODE, *_DIRECTIVES, options=limits)
        self.container.wait_for_server()
        self.ip, self.id = self.container.ip(), self.container.cli("CLUSTER", "MYID")
        once = Retry(NoBackoff(), 0)
        self.client: Any = redis.Redis(self.ip, socket_timeout=_STALL_S, retry=once, decode_responses=True)
        self.is_expected_to_answer = True
        self.longest_wait_s = 0.0

    def probe(self) -> None:
        began = time.monotonic()
        if self.is_expected_to_answer:
            with contextlib.suppress(redis.RedisError):
                self.client.ping()
        if self.is_expected_to_answer:
            self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - began)

    def is_in_sync(self) -> bool:
        return bool(self.client.info("replication").get("master_link_status") == "up")

    @contextlib.contextmanager
    def away(self, fault: str, remedy: str) -> Iterator[None]:
        """Apply two commands of Docker around the block, and wait until the node is a replica in sync."""
        self.check()
        self.is_expected_to_answer = False
        docker(fault, self.container.name)
        yield
        docker(remedy, self.container.name)
        eventually(self.client.info, ignore=(redis.RedisError,))
        self.is_expected_to_answer = True
        eventually(self.is_in_sync, timeout=120)

    def check(self) -> int:
        """Require that the node has not stalled, nor lost a process to the kernel. Return its peak memory in MiB."""
        assert self.longest_wait_s < _STALL_S, f"{self.ip} has stalled"
        assert "oom_kill 0" in self.container.execute("sh", "-c", _OOM_KILLS).splitlines(), self.ip
        return int(self.container.execute("awk", "/^VmHWM/ { print $2 }", "/proc/1/status")) >> 10


@contextlib.contextmanager
def _repeated(*jobs: Callable[[], object]) -> Iterator[None]:
    def repeat(job: Callable[[], object]) -> None:
        while not stop.wait(_STEADY_PAUSE_S):
            job()

    stop = threading.Event()
    with ThreadPoolExecutor(len(jobs)) as threads:
        futures = [threads.submit(repeat, job) for job in jobs]
        try:
            yield
        finally:
            stop.set()
    for future in futures:
        future.result()


def full_shard_through_faults(space: Workspace) -> Iterator[str]:
    """Two further masters have one slot each. They elect the replica, and one of them then gets half of the slots."""
    network, numbers = space.network(), itertools.count()
    first, second, target, voter = nodes = [_Node(space, network) for _ in range(4)]
    for node, slots in ((target, ("0", "0")), (voter, ("1", "1")), (first, ("2", "16383"))):
        node.container.cli("CLUSTER", "ADDSLOTSRANGE", *slots)
        second.container.cli("CLUSTER", "MEET", node.ip, "6379")
    eventually(lambda: second.container.cli("CLUSTER", "REPLICATE", first.id))
    eventually(second.is_in_sync)
    eventually(lambda: first.container.execute("redis-cluster-cli", "check", f"{first.ip}:6379"))

    def write(node: _Node, count: int = _STEADY_KEYS) -> int:
        """Offer new keys to a node, and return how many it has taken. It redirects those of other shards."""
        pipeline = node.client.pipeline(transaction=False)
        for _ in range(count):
            pipeline.set(f"key:{next(numbers):09}", _VALUE)
        with contextlib.suppress(redis.RedisError):
            return int(pipeline.execute(raise_on_error=False).count(True))
        return 0

    def burst(node: _Node, count: int = _BURST_KEYS) -> None:
        while count > 0:
            count -= eventually(partial(write, node, _BATCH_KEYS))

    def peaks(step: str) -> str:
        peak_mib, wait_s = max(node.check() for node in nodes), max(node.longest_wait_s for node in nodes)
        return f"{step}: so far, no process has exceeded {peak_mib} MB, and no PING {wait_s:.1f} s"

    with _repeated(*(node.probe for node in nodes), *(partial(write, node) for node in (first, second, target))):
        burst(first, 2 * _BURST_KEYS)
        assert first.client.info("stats")["evicted_keys"], "the shard is not full"
        yield peaks("filled")
        with second.away("kill", "start"):
            burst(first)
        yield peaks("a replica has died and returned")
        with first.away("pause", "unpause"):
            burst(second)
        yield peaks("a failover, and the former master has rejoined")
        sides = ("--from", second.id, "--to", target.id)
        voter.container.execute("redis-cluster-cli", "reshard", f"{voter.ip}:6379", *sides, "--slots=8191", "--yes")
        assert target.client.dbsize() > _BURST_KEYS // 2
        yield peaks("half of the slots have migrated")
