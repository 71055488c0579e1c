"""Duration of a Sentinel failover for a client: the time without successful writes after the master is killed."""

from __future__ import annotations

import random
import time
from concurrent.futures import ThreadPoolExecutor

from benchmarks.figures import Progress, Row, Section
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import Kind
from tests.support.wire import RawConnection, ReplyError

DOWN_AFTER_MS = (5000, 30_000)
"""A usual setting, and the default."""
CRASH_TIMEOUT_MS = 500
"""Off by default. Without it, our Sentinels wait for down-after-milliseconds too."""
KINDS: tuple[Kind, Kind] = ("ours", "real")
RETRY_PAUSE = 0.01
FAILOVER_SECONDS = 60.0
PING_SECONDS = 1.0
"""Sentinels send a PING this often. The master is killed at a random moment in between."""


def measure(repetitions: int, progress: Progress) -> Section:
    """Kill the master of a new group, `repetitions` times for each kind and setting."""
    return Section(
        command=f"a client that writes all the time; `crash-timeout {CRASH_TIMEOUT_MS}`, which is off by default",
        unit="s",
        rows=[_row(down_after_ms, repetitions, progress) for down_after_ms in DOWN_AFTER_MS],
        remark=(
            "One master, two replicas, three Sentinels with quorum 2; a writer that asks the Sentinels for the master "
            f"whenever a write fails. From the last acknowledged write to the next one. {repetitions} groups of each "
            "kind for each setting: our Sentinels with our nodes, redis-sentinel with redis-server. The groups of "
            "redis-sentinel wait for their timeout, and run at the same time."
        ),
    )


def _row(down_after_ms: int, repetitions: int, progress: Progress) -> Row:
    name, outages = f"down-after-milliseconds {down_after_ms}", {}
    for kind in KINDS:
        with ThreadPoolExecutor(repetitions if kind == "real" else 1) as pool:
            outages[kind] = list(pool.map(outage, [kind] * repetitions, [down_after_ms] * repetitions))
        progress(f"{name}, {kind}: " + ", ".join(f"{seconds:.2f} s" for seconds in outages[kind]))
    return Row(name, outages["ours"], outages["real"])


def outage(kind: Kind, down_after_ms: int) -> float:
    """Return the seconds between the last write acknowledged by the old master and the first by the new one."""
    lines = [f"down-after-milliseconds {NAME} {down_after_ms}"]
    if kind == "ours":
        lines.append(f"crash-timeout {NAME} {CRASH_TIMEOUT_MS}")
    with SentinelGroup(sentinels=[kind] * 3, nodes=[kind] * 3, sentinel_lines=lines) as group:
        client = _SentinelClient([sentinel.port for sentinel in group.sentinels])
        end = time.monotonic() + 1 + random.uniform(0, PING_SECONDS)
        while time.monotonic() < end:
            client.write()
            time.sleep(0.001)
        began = time.monotonic()
        group.master.kill9()
        while not client.try_to_write():
            if time.monotonic() - began > FAILOVER_SECONDS:
                raise TimeoutError(f"no new master within {FAILOVER_SECONDS:.0f} seconds")
            time.sleep(RETRY_PAUSE)
        ended = time.monotonic()
        client.close()
        return ended - began


class _SentinelClient:
    """A client that writes to the master that a Sentinel names."""

    def __init__(self, sentinel_ports: list[int]) -> None:
        self._sentinel_ports = sentinel_ports
        self._master: RawConnection | None = None

    def write(self) -> None:
        """Write one key. Raises OSError or ReplyError."""
        if self._master is None:
            with RawConnection(self._sentinel_ports[0], timeout=1.0) as sentinel:
                _host, port = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)
            self._master = RawConnection(int(port), timeout=1.0)
        self._master.call("SET", "key", "value")

    def try_to_write(self) -> bool:
        """Write one key. Return False if it fails; the next attempt then asks another Sentinel."""
        try:
            self.write()
        except (OSError, ReplyError):
            self.close()
            self._sentinel_ports.append(self._sentinel_ports.pop(0))
            return False
        return True

    def close(self) -> None:
        """Disconnect from the master."""
        if self._master is not None:
            self._master.close()
            self._master = None
