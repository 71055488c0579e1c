"""Clients of one shard whose every reply is checked.

They append unique values to lists, and read their ends. No request is repeated, so the final list gives the order of
all writes, and each reply must agree with it. Units: seconds.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from tests.support.clusters import NOT_YET, key_slot
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError
from tests.support.writers import RedirectingClient

KEYS: Final = ("{a}1", "{a}2", "{a}3")
REPLY_SECONDS: Final = 8.0
SERVICE_SECONDS: Final = 60.0
REQUEST_PAUSE: Final = 0.005
REQUESTS_PER_CONNECTION: Final = 100
_PUSH: Final = "return redis.call('rpush', KEYS[1], ARGV[1])"
_END: Final = "return {redis.call('llen', KEYS[1]), redis.call('lindex', KEYS[1], -1)}"
_REFUSALS: Final = ("CLUSTERDOWN", "MOVED", "LOADING", "READONLY")
"""The errors that promise that a request has changed nothing."""


class Seen(NamedTuple):
    """The end of a list, as a reply has shown it."""

    key: str
    length: int
    last: bytes | None
    least: int
    """The length that the replies before this request demand."""


def violations(seen: Sequence[Seen], refused: set[bytes], final: Mapping[str, Sequence[bytes]]) -> Iterator[str]:
    """Describe each reply that does not agree with the final lists, or with an earlier reply."""
    for key, length, last, least in seen:
        if length < least:
            yield f"stale: {key} has {length} values, and earlier replies demand {least}"
        if length and list(final[key][length - 1 : length]) != [last]:
            yield f"lost: {last!r}, which was value {length} of {key}"
    for value, count in Counter(itertools.chain(*final.values())).items():
        if count > 1:
            yield f"applied {count} times: {value!r}"
        if value in refused:
            yield f"refused, but applied: {value!r}"


def _push_in_transaction(connection: RawConnection, key: str, value: bytes) -> Any:
    connection.call("MULTI")
    connection.call("RPUSH", key, value)
    return connection.call("EXEC")[0]


_WRITES: Final[Sequence[Callable[[RawConnection, str, bytes], Any]]] = (
    lambda connection, key, value: connection.call("RPUSH", key, value),
    lambda connection, key, value: connection.call("EVAL", _PUSH, 1, key, value),
    _push_in_transaction,
)


class Histories:
    """Three writers, a reader of masters and a reader of any node. ``nodes`` may change meanwhile."""

    def __init__(self, nodes: Sequence[Server]) -> None:
        self.seen: list[Seen] = []
        self.refused: set[bytes] = set()
        self.writes = 0
        self._nodes = nodes
        self._written_at, self._longest_pause = time.monotonic(), 0.0
        self._lengths = dict.fromkeys(KEYS, 0)
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        self._stop = threading.Event()
        requests = (self._write, self._write, self._write, self._read, self._read_anywhere)
        self._threads = [threading.Thread(target=self._repeat, args=(one,), daemon=True) for one in requests]
        for thread in self._threads:
            thread.start()

    def _repeat(self, request: Callable[[RawConnection, str], None]) -> None:
        while not self._stop.wait(4 * REQUEST_PAUSE):
            port = random.choice(list(self._nodes)).port
            with contextlib.suppress(OSError, ReplyError), RawConnection(port, timeout=REPLY_SECONDS) as connection:
                connection.ask("CLIENT", "DURABLE", "ON")
                for _ in range(REQUESTS_PER_CONNECTION):
                    request(connection, random.choice(KEYS))
                    if self._stop.wait(REQUEST_PAUSE):
                        return

    def _write(self, connection: RawConnection, key: str) -> None:
        value, least = b"%d" % next(self._numbers), self._lengths[key] + 1
        try:
            length = random.choice(_WRITES)(connection, key, value)
        except ReplyError as error:
            if str(error).startswith(_REFUSALS):
                self.refused.add(value)
            raise
        self._note(Seen(key, length, value, least), writes=1)

    def _read(self, connection: RawConnection, key: str) -> None:
        least = self._lengths[key]
        length, last = connection.call("EVAL_RO", _END, 1, key)
        self._note(Seen(key, length, last, least))

    def _read_anywhere(self, connection: RawConnection, key: str) -> None:
        connection.call("READONLY")
        length, last = connection.call("EVAL_RO", _END, 1, key)
        self._note(Seen(key, length, last, 0))  # A replica may be behind.

    def _note(self, seen: Seen, writes: int = 0) -> None:
        with self._lock:
            self.seen.append(seen)
            self.writes += writes
            if writes:
                before, self._written_at = self._written_at, time.monotonic()
                self._longest_pause = max(self._longest_pause, self._written_at - before)
            self._lengths[seen.key] = max(self._lengths[seen.key], seen.length)

    def wait_for_service(self) -> float:
        """Wait for some writes. Return the longest pause since the last call."""
        goal = self.writes + 50
        eventually(lambda: self.writes >= goal, SERVICE_SECONDS, message="acknowledged writes")
        longest, self._longest_pause = self._longest_pause, 0.0
        return longest

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def check(self) -> tuple[str, list[str]]:
        """Return the totals and the violations. The clients must have stopped."""
        client = RedirectingClient(node.port for node in self._nodes)
        final = eventually(
            lambda: {key: client.call(key, "LRANGE", key, 0, -1, slot=key_slot(key.encode())) for key in KEYS},
            ignore=NOT_YET,
        )
        client.close()
        found = list(dict.fromkeys(violations(self.seen, self.refused, final)))
        return f"{len(self.seen) - self.writes:,} reads, {len(found):,} wrong replies", found
