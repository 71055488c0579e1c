"""``redis-cluster-cli`` in this process, with sockets that count its steps and a clock that can skip its waits."""

from __future__ import annotations

import contextlib
import functools
import io
import re
import socket
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final
from unittest import mock

import attrs

from checks.tool_faults.faults import Fault, Heal, Trouble
from cluster.admin.cli_context import Context
from cluster.admin.loading import key_loader, source_snapshot
from tools.redis_cluster_cli import main

_STEP: Final = re.compile(
    rb"\r\n(ADDSLOTS|BACKUP|BGSAVE|DEL|EVAL|EVALSHA|EXEC|FAILOVER|FLUSH|FLUSHALL|FORGET|LOAD|MEET|MIGRATE"
    rb"|MIGRATESLOTS|PAUSE|PSYNC|REPLICATE|RESET|RESTORE|REWRITE|SAVE|SET|SETSLOT|SETUSER|SHUTDOWN|SYNC|UNLINK|UNPAUSE"
    rb"|WAIT)\r\n"
    rb"|\r\nSLOWLOG\r\n|\*2\r\n\$4\r\nTYPE\r\n"
)
"""The words of the requests that change a node, that copy its data, or that fill a listing."""
_SKIP_GROWTH: Final = 1.5
_SKIPPED_S_MAX: Final = 200_000
"""A tool that still waits then follows a node's own timeout, which does not skip. So the fault ends."""
_ENDLESS_S: Final = 150
_create_connection: Final = socket.create_connection


@attrs.frozen
class Moment:
    """The time of a fault."""

    step: int
    """The fault strikes at this step of the tool, or with 0 before the tool starts."""
    delay_ms: int | None = None
    """The time between the step's request and the fault. None: the fault comes before the request."""
    heals_after: int | None = None
    """The fault ends after the tool has slept so often. None: it lasts until the tool's end."""

    def __str__(self) -> str:
        delay = "before" if self.delay_ms is None else f"{self.delay_ms} ms after"
        return (f"{delay} step {self.step}" if self.step else "from the start") + ", briefly" * bool(self.heals_after)


@attrs.frozen
class Ending:
    """The exit status and the output of the tool. The status is None after an exception."""

    status: int | None
    out: str
    err: str


class Director:
    """The link between the tool and a fault: it strikes at the moment, and heals.

    After ``real_sleeps`` sleeps under the fault, each further sleep counts for more time.
    """

    def __init__(self, fault: Fault, trouble: Trouble, moment: Moment, real_sleeps: int) -> None:
        self._fault, self._trouble, self._moment, self._real_sleeps = fault, trouble, moment, real_sleeps
        self._heal: Heal | None = None
        self._lock = threading.RLock()  # backup has threads.
        self._acting: int | None = None
        """The thread that strikes or heals. Its connections are not those of the tool."""
        self._sleeps = 0
        self._skipped_s = 0.0
        self._deadline = time.monotonic() + _ENDLESS_S
        self.steps = 0
        self.has_struck = False

    def run(self, words: Sequence[str]) -> Ending:
        """Run the tool under the fault, which lasts until :meth:`heal`."""
        if self._moment.step == 0:
            self._strike()
        init = functools.partialmethod(Context.__init__, now_ms=self._now_ms, sleep_s=self._sleep_s)
        with mock.patch.object(Context, "__init__", init), mock.patch("socket.create_connection", self._connect):
            return run_cli(words)

    @property
    def has_skipped(self) -> bool:
        return self._skipped_s > 0

    def heal(self) -> None:
        with self._own_connections():
            heal, self._heal = self._heal, None
            if heal is not None:
                heal()

    def _strike(self) -> None:
        with self._own_connections():
            if self._trouble.victim.running:
                with contextlib.suppress(ConnectionError):  # The tool has just stopped the victim.
                    self._heal, self.has_struck = self._fault.strike(self._trouble), True

    @contextlib.contextmanager
    def _own_connections(self) -> Iterator[None]:
        with self._lock:
            self._acting = threading.get_ident()
            try:
                yield
            finally:
                self._acting = None

    def _now_ms(self) -> int:
        return int((time.monotonic() + self._skipped_s) * 1000)

    def _sleep_s(self, seconds: float) -> None:
        time.sleep(seconds)
        if time.monotonic() > self._deadline:
            raise RuntimeError("the CLI hangs")
        if self._heal is None or not self._fault.skips_waits:
            return
        self._sleeps += 1
        if self._sleeps == self._moment.heals_after or self._skipped_s > _SKIPPED_S_MAX:
            self.heal()
        elif self._sleeps > self._real_sleeps:
            self._skipped_s = max(self._skipped_s * _SKIP_GROWTH, 0.1)

    def _connect(self, address: tuple[str, int], *arguments: Any, **options: Any) -> socket.socket:
        if self._acting == threading.get_ident():
            return _create_connection(address, *arguments, **options)
        if address[1] in self._trouble.cut_ports:
            raise ConnectionRefusedError(111, "Connection refused")
        with _create_connection(address, *arguments, **options) as real:
            timeout_s, watched = real.gettimeout(), _WatchedSocket(fileno=real.detach())
        watched.settimeout(timeout_s)
        watched.port, watched.trouble, watched.around_step = address[1], self._trouble, self._around_step
        return watched

    def _around_step(self, send: Callable[[], None]) -> None:
        with self._lock:
            self.steps += 1
            is_due, delay_ms = self.steps == self._moment.step, self._moment.delay_ms
        if is_due and delay_ms is None:
            self._strike()
        send()
        if is_due and delay_ms is not None:
            time.sleep(delay_ms / 1000)
            self._strike()


class _WatchedSocket(socket.socket):
    """A connection of the tool."""

    port: int
    trouble: Trouble
    around_step: Callable[[Callable[[], None]], None]

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        def send() -> None:
            self._require_uncut()
            if self.port not in self.trouble.unresponsive_ports:
                socket.socket.sendall(self, data, flags)

        if _STEP.search(data):
            self.around_step(send)
        else:
            send()

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        self._require_uncut()
        if self.port in self.trouble.unresponsive_ports:
            raise TimeoutError
        return super().recv(size, flags)

    def _require_uncut(self) -> None:
        if self.port in self.trouble.cut_ports:
            raise ConnectionResetError(104, "Connection reset by peer")


@mock.patch.object(source_snapshot, "KEYS_PER_S", 1)
def run_cli(words: Sequence[str]) -> Ending:
    """Run the tool without a terminal. ``import`` takes any source for a large one, and needs several batches."""
    batches = mock.patch.object(key_loader, "BATCH_KEYS", 10) if words[0] == "import" else contextlib.nullcontext()
    out, err = io.StringIO(), io.StringIO()
    status: int | None = None
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err), mock.patch("sys.stdin", io.StringIO()):
        try:
            with batches:
                status = main(words)
        except Exception:
            traceback.print_exc()
    return Ending(status, out.getvalue(), err.getvalue())
