"""A cluster client that follows redirections, and a writer that records the result of each write.

`RedirectingClient` does what the specification demands. It follows MOVED and remembers the new owner. It follows ASK
once, with ASKING. After TRYAGAIN it asks again. It raises all other errors. `ContinuousWriter` uses this client in a
thread. It records acknowledged writes, errors, and the longest time without an acknowledgement. Units: seconds,
monotonic.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import Any, Self

import attrs

from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import Argument, RawConnection, ReplyError

REDIRECTIONS_MAX = 16
TRYAGAIN_PAUSE = 0.005
RETRY_PAUSE = 0.01


class RedirectingClient:
    """A cluster client for one thread, as the specification describes it."""

    def __init__(self, ports: Iterable[int], *, timeout: float = PATIENCE, password: str = "") -> None:
        self.seeds = list(ports)
        self.password = password
        self.timeout = timeout
        self.redirections = 0
        self._connections: dict[int, RawConnection] = {}
        self._owners: dict[int, int] = {}  # slot → port, learned from MOVED

    def call(self, key: str, *command: Argument, slot: int) -> Any:
        """Run a command for `key`, which is in `slot`. Return the reply. Raises ReplyError or OSError."""
        port, asking = self._owners.get(slot, self.seeds[0]), False
        for _ in range(REDIRECTIONS_MAX):
            connection = self._connection(port)
            try:
                if asking:
                    connection.call("ASKING")
                return connection.call(*command)
            except ReplyError as error:
                words = str(error).split(" ")
                if words[0] == "TRYAGAIN":
                    time.sleep(TRYAGAIN_PAUSE)
                elif words[0] in ("MOVED", "ASK"):
                    self.redirections += 1
                    port, asking = self.node_at(words[2]), words[0] == "ASK"
                    if not asking:
                        self._owners[int(words[1])] = port
                else:
                    raise
            except OSError:
                self._forget(port)
                raise
        raise ReplyError(f"more than {REDIRECTIONS_MAX} redirections for {key}")

    def node_at(self, address: str) -> int:
        """Return the number that stands for the node of a redirection. On one machine, that is its port."""
        return int(address.rpartition(":")[2])

    def connect(self, node: int) -> RawConnection:
        return RawConnection(node, timeout=self.timeout, password=self.password)

    def try_another_seed(self) -> None:
        """Use the next node after a failure, and forget the known owners of slots."""
        self.seeds.append(self.seeds.pop(0))
        self._owners.clear()

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()

    def _connection(self, port: int) -> RawConnection:
        if port in self._connections and self._connections[port].is_closed_by_peer():
            self._forget(port)  # The server has restarted since the last use. Clients look at pooled connections too.
        if port not in self._connections:
            self._connections[port] = self.connect(port)
        return self._connections[port]

    def _forget(self, port: int) -> None:
        if connection := self._connections.pop(port, None):
            connection.close()


@attrs.frozen
class Failure:
    """A write with an error reply or without a reply."""

    at: float
    key: str
    text: str


@attrs.define
class Account:
    """The writer's record of its writes."""

    acknowledged: dict[str, str] = attrs.field(factory=dict)  # Key → the last value answered by OK.
    uncertain: dict[str, str] = attrs.field(factory=dict)  # Sent without an answer: may or may not be stored.
    failures: list[Failure] = attrs.field(factory=list)
    writes: int = 0
    longest_gap: float = 0.0  # The longest time between two acknowledgements.


class ContinuousWriter:
    """A thread that sets the keys in `keys` again and again until the end of the block.

    After an error, it records the error and writes the same key again through another node, like an application that
    waits for a failover. A test that allows no errors checks `account.failures` afterwards.
    """

    retry_pause = RETRY_PAUSE

    def __init__(
        self,
        ports: Iterable[int],
        keys: Iterable[str],
        slot_of: Callable[[bytes], int],
        *,
        timeout: float = PATIENCE,
        pause: float = 0.0,
        client: RedirectingClient | None = None,
    ) -> None:
        self.account = Account()
        self._client = client or RedirectingClient(ports, timeout=timeout)
        self._keys = [(key, slot_of(key.encode())) for key in keys]
        self._pause = pause
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        eventually(lambda: self.account.writes > 0, message="the writer's first write")
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def stop(self) -> Account:
        self._stop.set()
        self._thread.join(2 * PATIENCE)  # The thread may be waiting for an answer.
        assert not self._thread.is_alive(), "the writer hangs"
        self._client.close()
        return self.account

    def wait_for_writes(self, count: int, timeout: float = PATIENCE) -> None:
        """Wait until `count` more writes are acknowledged."""
        goal = self.account.writes + count
        eventually(lambda: self.account.writes >= goal, timeout, message=f"{count} more writes")

    def _write(self, key: str, value: str, slot: int) -> None:
        answer = self._client.call(key, "SET", key, value, slot=slot)
        assert answer == b"OK", answer

    def _run(self) -> None:
        account = self.account
        last = time.monotonic()
        for number, (key, slot) in enumerate(itertools.cycle(self._keys)):
            value = f"{key}:{number}"
            written = False
            while not written and not self._stop.is_set():
                try:
                    self._write(key, value, slot)
                    written = True
                except (OSError, ReplyError, AssertionError) as error:
                    if not isinstance(error, ReplyError):
                        account.uncertain[key] = value
                    account.failures.append(Failure(time.monotonic(), key, repr(error)))
                    self._client.try_another_seed()
                    time.sleep(self.retry_pause)
            if not written:
                return
            now = time.monotonic()
            account.acknowledged[key] = value
            account.uncertain.pop(key, None)
            account.writes += 1
            account.longest_gap = max(account.longest_gap, now - last)
            last = now
            if self._pause:
                self._stop.wait(self._pause)
