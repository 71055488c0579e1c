"""Clients that keep a cluster busy with pipelines of increments, and count the lost ones.

After a request without an answer, a client takes a new counter, so an increment that was never acknowledged cannot hide
a lost one. Units: seconds.
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Sequence
from typing import Final

from tests.support.clusters import NOT_YET, key_slot
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError, encode
from tests.support.writers import RETRY_PAUSE, RedirectingClient

PIPELINE: Final = 100
REPLY_SECONDS: Final = 2.0
WAIT_MS: Final = 1000
SERVICE_SECONDS: Final = 300.0


def _port_in(redirection: Exception) -> int:
    return int(str(redirection).rpartition(":")[2])


class SlotClients:
    """A client that increments counters of one slot, and another one that reads them."""

    def __init__(self, ports: Sequence[int], slot: int, *, waits: bool) -> None:
        self.acknowledged = self.lost = self.reads = self.reads_back = 0
        self.longest_pause = 0.0
        """The longest time between two acknowledged increments. The caller may set it to 0."""
        self._acknowledged_at = time.monotonic()
        self._ports, self._slot, self._waits = ports, slot, waits
        tag = next(number for number in itertools.count() if key_slot(b"%d" % number) == slot)
        self._names = (f"{{{tag}}}{number}" for number in itertools.count())
        self._key = next(self._names)
        self._is_in_doubt = False
        """True while increments of the present counter have no answer."""
        self._written: Counter[str] = Counter()
        self._read: Counter[str] = Counter()
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=work, daemon=True) for work in (self._write, self._keep_reading)]
        for thread in self._threads:
            thread.start()

    def _write(self) -> None:
        port = self._ports[0]
        while not self._stop.is_set():
            try:
                with RawConnection(port, timeout=REPLY_SECONDS) as connection:
                    while not self._stop.is_set():
                        self._increment_anywhere(connection)
            except (OSError, ReplyError) as error:
                port = _port_in(error) if str(error).startswith("MOVED") else random.choice(self._ports)
                if isinstance(error, OSError) and self._is_in_doubt:
                    self._key, self._is_in_doubt = next(self._names), False
                time.sleep(RETRY_PAUSE)

    def _increment_anywhere(self, connection: RawConnection) -> None:
        try:
            self._increment(connection, b"")
        except ReplyError as error:
            if not str(error).startswith("ASK"):
                raise
            with RawConnection(_port_in(error), timeout=REPLY_SECONDS) as target:
                self._increment(target, encode("ASKING"))

    def _increment(self, connection: RawConnection, prefix: bytes) -> None:
        """Send a pipeline of increments. Raises ReplyError if one is refused, and OSError if one has no answer."""
        self._is_in_doubt = True
        connection.sendall((prefix + encode("INCR", self._key)) * PIPELINE)
        replies = [connection.reply() for _ in range(PIPELINE * (2 if prefix else 1))]
        values = [reply for reply in replies if isinstance(reply, int)]
        if values and self._waits and connection.ask("WAIT", 1, WAIT_MS) not in (1, 2):
            raise TimeoutError("no replica has the increments")
        self._is_in_doubt = False
        for value in values:
            self.lost += max(0, self._written[self._key] + 1 - value)
            self._written[self._key] = value
        if values:
            before, self._acknowledged_at = self._acknowledged_at, time.monotonic()
            self.longest_pause = max(self.longest_pause, self._acknowledged_at - before)
        self.acknowledged += len(values)
        if len(values) < PIPELINE:
            raise next(reply for reply in replies if isinstance(reply, ReplyError))

    def _keep_reading(self) -> None:
        client = RedirectingClient(self._ports, timeout=REPLY_SECONDS)
        while not self._stop.wait(RETRY_PAUSE):
            try:
                self._get(client, self._key)
            except (OSError, ReplyError):
                client.try_another_seed()
        client.close()

    def _get(self, client: RedirectingClient, key: str) -> int:
        known = max(self._read[key], self._written[key])
        value = self._read[key] = int(client.call(key, "GET", key, slot=self._slot) or 0)
        self.reads += 1
        self.reads_back += value < known
        return value

    def wait_for_service(self) -> None:
        before = self.acknowledged
        eventually(lambda: self.acknowledged > before, SERVICE_SECONDS, message=f"an increment in slot {self._slot}")

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def compare(self) -> None:
        """Compare each counter with what clients were told."""
        client = RedirectingClient(self._ports)
        keys = list(self._written | self._read)

        def compare_the_rest() -> bool:
            while keys:
                self.lost += max(0, self._written[keys[-1]] - self._get(client, keys[-1]))
                keys.pop()
            return True

        eventually(compare_the_rest, SERVICE_SECONDS, ignore=NOT_YET)
        client.close()


class Counters:
    """The clients of some slots. If ``are_durable``, a lost increment or a stale read is a violation."""

    def __init__(self, ports: Sequence[int], slots: Sequence[int], *, waits: bool, are_durable: bool) -> None:
        self._clients = [SlotClients(ports, slot, waits=waits) for slot in slots]
        self._are_durable = are_durable

    @property
    def writes(self) -> int:
        return sum(client.acknowledged for client in self._clients)

    def wait_for_service(self) -> float:
        """Wait for an increment in each slot. Return the longest pause since the last call."""
        longest = 0.0
        for client in self._clients:
            client.wait_for_service()
            longest, client.longest_pause = max(longest, client.longest_pause), 0.0
        return longest

    def stop(self) -> None:
        for client in self._clients:
            client.stop()

    def check(self) -> tuple[str, list[str]]:
        """Return the totals and the violations. The clients must have stopped."""
        for client in self._clients:
            client.compare()
        lost, stale = sum(each.lost for each in self._clients), sum(each.reads_back for each in self._clients)
        totals = f"{lost:,} lost, {sum(each.reads for each in self._clients):,} reads, {stale:,} stale"
        is_violated = self._are_durable and lost + stale > 0
        return totals, ["durable shards have lost an increment or answered a stale value"] * is_violated
