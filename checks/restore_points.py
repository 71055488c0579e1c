"""The part of ``checks.backups`` that restores random moments of a continuous backup.

Writers append numbers to lists, and record when each was sent and acknowledged. The verdict on a restore uses only this
record, the lists that the cluster has in the end, and the times of the crashes. Times are Unix milliseconds.
"""

from __future__ import annotations

import collections
import itertools
import math
import random
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from cluster.admin.continuous.points import GAP_MS
from tests.support.clusters import key_slot
from tests.support.followers import Follower
from tests.support.servers import Server
from tests.support.wire import ReplyError
from tests.support.writers import RETRY_PAUSE, RedirectingClient

RESTORED_SHARE_MIN: Final = 0.9
_WRITE_PAUSE_S: Final = 0.002


class Write(NamedTuple):
    key: bytes
    sent_ms: float
    acknowledged_ms: float  # Infinite without a reply. Such a write is not repeated.


class Record(NamedTuple):
    writes: Mapping[int, Write]
    final: Mapping[bytes, Sequence[int]]
    crashes: Sequence[tuple[float, float]]  # From before the kill until the new master serves.


class Writers:
    def __init__(self, ports: Sequence[int], keys: Sequence[bytes]) -> None:
        self.keys = keys
        self.writes: dict[int, Write] = {}
        self.clients = [RedirectingClient(ports), RedirectingClient(ports[::-1])]
        self._numbers = itertools.count()

    def write(self, client: RedirectingClient) -> None:
        number = next(self._numbers)
        key, sent_ms = self.keys[number % len(self.keys)], time.time() * 1000
        try:
            client.call(key.decode(), "RPUSH", key, number, slot=key_slot(key))
            self.writes[number] = Write(key, sent_ms, time.time() * 1000)
            time.sleep(_WRITE_PAUSE_S)
        except (ReplyError, OSError):
            self.writes[number] = Write(key, sent_ms, math.inf)
            client.try_another_seed()
            time.sleep(RETRY_PAUSE)

    def read_lists(self) -> dict[bytes, list[int]]:
        call = self.clients[0].call
        return {key: list(map(int, call(key.decode(), "LRANGE", key, 0, -1, slot=key_slot(key)))) for key in self.keys}

    def close(self) -> None:
        for client in self.clients:
            client.close()


def fault_of(lists: Mapping[bytes, Sequence[int]], record: Record, began_ms: int, ended_ms: int) -> str:
    """Return the reason for which these lists are not those of a restore point, or nothing."""
    restored = collections.Counter(number for numbers in lists.values() for number in numbers)
    kept = {number for numbers in record.final.values() for number in numbers}
    if twice := [number for number, count in restored.items() if count > 1]:
        return f"write {twice[0]} is there twice"
    if late := [number for number in restored if record.writes[number].sent_ms > ended_ms]:
        return f"{len(late)} writes were sent after the point, such as {late[0]}"
    for number, write in record.writes.items():
        if write.acknowledged_ms < began_ms and number not in restored:
            is_lost_by_then = any(write.sent_ms < end and start < ended_ms for start, end in record.crashes)
            if number in kept or not is_lost_by_then:
                return f"write {number} is missing, acknowledged {began_ms - write.acknowledged_ms:.0f} ms before"
    for key, numbers in lists.items():
        if (survivors := [number for number in numbers if number in kept]) != record.final[key][: len(survivors)]:
            return f"{key!r} has never begun with these numbers"
    return ""


def restore_moments(
    follower: Follower, target: Server, record: Record, constant_keys: Collection[bytes], moments: Sequence[int]
) -> collections.Counter[str]:
    """Restore each moment with the CLI, and count the outcomes: right, refused and wrong."""
    outcomes, windows = collections.Counter[str](), list[int]()
    for at_ms in moments:
        target.call("FLUSHALL")
        result = follower.restore(target.address, at_ms)
        if result["ok"]:
            began_ms, ended_ms = result["point"]["began_unix_ms"], result["point"]["ended_unix_ms"]
            windows.append(ended_ms - began_ms)
            lists = {key: list(map(int, target.call("LRANGE", key, 0, -1))) for key in record.final}
            fault = fault_of(lists, record, began_ms, ended_ms)
            if not 0 <= at_ms - ended_ms <= GAP_MS:
                fault = f"its point is {at_ms - ended_ms} ms earlier"
            if lacking := len(constant_keys) - target.call("EXISTS", *constant_keys):
                fault = f"{lacking} keys that never change are missing"
        else:
            is_explained = "there is a gap between" in result["error"] and not target.call("DBSIZE")
            fault = "" if is_explained else result["error"]
        outcome = "wrong" if fault else "right" if result["ok"] else "refused"
        outcomes[outcome] += 1
        if outcome != "right":
            print(f"  {at_ms}: {f'WRONG: {fault}' if fault else result['error']}", flush=True)
    if windows:
        print(f"Window of a point: {sorted(windows)[len(windows) // 2]} ms in the median, {max(windows)} ms at most")
    return outcomes


def kill_follower(follower: Follower, rng: random.Random, kills: collections.Counter[str]) -> None:
    """Let the follower run for a while, and kill it. The second time, it stays away long enough for a gap."""
    time.sleep(rng.uniform(5, 20))
    follower.kill9()
    kills["kills of the follower"] += 1
    time.sleep(GAP_MS / 1000 + 1 if kills["kills of the follower"] == 2 else rng.uniform(0, 1))
    follower.start()
