"""The process: its id, randomness, signals, threads, children, memory, limits, platform and exit."""

from __future__ import annotations

import contextlib
import faulthandler
import gc
import mmap
import os
import random
import resource
import signal
import sys
import threading
import time
from collections.abc import Callable, Collection
from functools import cached_property
from types import FrameType
from typing import Final, NamedTuple, NoReturn, TypeAlias

from cluster.base import system

Handler: TypeAlias = Callable[[int, FrameType | None], object] | signal.Handlers

RESERVE_BYTES: Final = 4 << 20
FAULT_SIGNALS: Final = (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE)
_HIGHEST_OOM_SCORE: Final = 1000
_BLOCKED_DURING_FORK: Final = frozenset({signal.SIGINT, signal.SIGTERM, signal.SIGUSR1, signal.SIGCHLD})
# Ctrl-C in a terminal and SIGTERM from a service manager reach parent and child. The parent decides what to do.
_IGNORED_IN_CHILD: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_DEFAULT_IN_CHILD: Final = (signal.SIGUSR1, signal.SIGUSR2, signal.SIGCHLD, signal.SIGALRM, *FAULT_SIGNALS)


class Platform(NamedTuple):
    """The details about machine and interpreter that INFO shows."""

    operating_system: str
    arch_bits: int
    polling_call: str
    python_version: str
    memory_bytes: int
    """The physical memory; 0 if it is unknown."""


class Process:
    """This process."""

    owns_interpreter = True
    """False if other nodes share it. A node then leaves alone the garbage collector, the title and the limits."""
    _reserve: mmap.mmap | None = None

    @cached_property
    def platform(self) -> Platform:
        try:
            memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE")
        except (ValueError, OSError):
            memory_bytes = 0
        uname = os.uname()
        name = f"{uname.sysname} {uname.release} {uname.machine}"
        arch_bits = 64 if sys.maxsize > 2**32 else 32
        return Platform(name, arch_bits, system.POLLING_CALL, sys.version.split()[0], memory_bytes)

    def program(self) -> str:
        """Return the first word of the command line."""
        return sys.argv[0]

    def local_time(self, unix_s: int) -> time.struct_time:
        return time.localtime(unix_s)

    def descriptor_limit(self) -> int:
        """Return the limit of open files, which may be ``RLIM_INFINITY``."""
        return resource.getrlimit(resource.RLIMIT_NOFILE)[0]

    def address_of(self, thing: object) -> int:
        return id(thing)

    def pid(self) -> int:
        return os.getpid()

    def random_bytes(self, count: int) -> bytes:
        return os.urandom(count)

    def new_random(self) -> random.Random:
        """Return a random source that starts from :meth:`random_bytes`."""
        return random.Random(self.random_bytes(16))

    def on_signal(self, number: int, handler: Handler) -> None:
        signal.signal(number, handler)

    def block_signals(self, numbers: Collection[int]) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)

    def unblock_signals(self, numbers: Collection[int]) -> None:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)

    def start_thread(self, work: Callable[[], object]) -> None:
        """Run ``work`` in a new thread, in a program without an event loop."""
        threading.Thread(target=work).start()

    def hold_reserve(self) -> None:
        """Set address space aside, for logging the cause when memory runs out. It is never touched, so takes no RAM."""
        self._reserve = mmap.mmap(-1, RESERVE_BYTES, mmap.MAP_PRIVATE)

    def release_reserve(self) -> None:
        if self._reserve is not None:
            self._reserve.close()

    def can_allocate(self) -> bool:
        """Return whether the system grants RESERVE_BYTES besides the reserve. If not, the reserve is released."""
        self.release_reserve()  # Without it, even the following calls could fail.
        try:
            mmap.mmap(-1, 2 * RESERVE_BYTES, mmap.MAP_PRIVATE).close()
            self.hold_reserve()
        except (OSError, MemoryError):
            return False
        return True

    def kill_after(self, seconds: int) -> None:
        """Let the kernel end the process by SIGALRM, which works even if the interpreter hangs."""
        self.end_at_signal(signal.SIGALRM)
        signal.alarm(seconds)

    def end_at_signal(self, number: int) -> None:
        """Let a signal end the process without running Python code.

        The kernel drops a signal without a handler if the process is the first of its container. That process
        therefore gets a handler, and exits with the signal's number.
        """
        signal.signal(number, signal.SIG_DFL)
        if os.getpid() == 1:
            system.exit_at_signal(number)

    def die_by_signal(self, number: int) -> NoReturn:
        """End the process by a signal. The first process of a container exits with the status that a shell shows."""
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        os._exit(128 + number)

    def exit(self, code: int) -> NoReturn:
        """End the process at once, without any cleaning up."""
        os._exit(code)

    def abort(self) -> NoReturn:
        os.abort()

    def fork(self, run: Callable[[], int], keep: Collection[int], title: str) -> int:
        """Start a child that exits with the result of ``run``, and return its id. Raises OSError.

        The child never returns to the caller. It runs no signal handler, no atexit function and no destructor of the
        parent's objects, and collects no garbage. It closes all descriptors but the standard streams and ``keep``.
        """
        # In the child, no signal may run the parent's handlers or wake the parent's loop through a shared descriptor.
        previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, _BLOCKED_DURING_FORK)
        try:
            pid = os.fork()
            if pid == 0:
                _live_as_child(run, keep, title)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
        with contextlib.suppress(OSError):  # At a memory limit, Linux would otherwise kill the node, which is larger.
            system.write_oom_score(pid, _HIGHEST_OOM_SCORE)
        return pid

    def wait(self, pid: int, *, blocks: bool) -> int | None:
        """Reap a child. Return its exit code, the negated signal, or None while it runs. Raises OSError."""
        ended, status = os.waitpid(pid, 0 if blocks else os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if ended else None

    def kill(self, pid: int, number: int) -> None:
        os.kill(pid, number)

    def usage(self, who: int) -> resource.struct_rusage:
        return resource.getrusage(who)

    def resident_bytes(self) -> tuple[int, int]:
        return system.resident_bytes()

    def memory_limit_bytes(self) -> int:
        """Return the memory limit of the container or service; 0 if there is none below the physical memory."""
        limit_bytes = system.memory_limit_bytes()
        return limit_bytes if limit_bytes < self.platform.memory_bytes else 0

    def private_dirty_bytes(self) -> int:
        return system.private_dirty_bytes()


def _live_as_child(run: Callable[[], int], keep: Collection[int], title: str) -> NoReturn:
    code = 1
    try:
        gc.disable()
        faulthandler.disable()  # Its descriptor is about to be closed. The parent logs the signal.
        signal.set_wakeup_fd(-1)
        for number in _IGNORED_IN_CHILD:
            signal.signal(number, signal.SIG_IGN)
        for number in _DEFAULT_IN_CHILD:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        _close_others(keep)
        system.set_process_name(title)
        code = run()
    finally:
        os._exit(code)


def _close_others(keep: Collection[int]) -> None:
    """Close every descriptor from 3 on except those in ``keep``."""
    first = 3
    for descriptor in sorted(keep):
        if descriptor >= first:
            os.closerange(first, descriptor)
            first = descriptor + 1
    os.closerange(first, system.descriptors_end())
