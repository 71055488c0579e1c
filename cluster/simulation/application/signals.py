"""The process as an application sees it: its number, its signals and its exit. The real handlers stay as they are."""

from __future__ import annotations

import errno
import math
import signal
import sys
from collections.abc import Callable
from typing import Final, NoReturn

from cluster.base.machine.process import Handler
from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.scheduling import ApplicationThread
from cluster.simulation.application.sockets import descriptor_of
from cluster.simulation.system.descriptors import os_error

CPUS: Final = 4
"""The number of processors decides the size of a pool of threads, so it is the same everywhere."""


def _handler_of(thread: ApplicationThread, number: int) -> Handler:
    return thread.process.handlers.get(number, signal.SIG_DFL)


def _set_handler(thread: ApplicationThread, number: int, handler: Handler) -> Handler:
    if thread is not thread.process.main:
        raise ValueError("signal only works in main thread of the main interpreter")
    if number in (signal.SIGKILL, signal.SIGSTOP):
        raise os_error(errno.EINVAL)
    before, thread.process.handlers[number] = _handler_of(thread, number), handler
    return before


def _set_wakeup_fd(thread: ApplicationThread, fd: int, *, warn_on_full_buffer: bool = True) -> int:
    process = thread.process
    before, process.wakeup = process.wakeup[0], (fd, None if fd < 0 else descriptor_of(thread, fd))
    return before


def _raise(thread: ApplicationThread, number: int) -> None:
    if number:
        thread.process.send_signal(number)
    thread.handle_signals()


def _kill(thread: ApplicationThread, pid: int, number: int) -> None:
    if pid != thread.process.pid():
        thread.refuse(f"sends a signal to the process {pid}")
    _raise(thread, number)


def _pause(thread: ApplicationThread) -> None:
    thread.handle_signals()
    while not thread.process.signals and thread.process.is_alive:
        thread.pause()
    thread.handle_signals()


def _set_timer(thread: ApplicationThread, which: int, seconds: float, interval: float = 0) -> tuple[float, float]:
    if which != signal.ITIMER_REAL:
        thread.refuse("sets a CPU-time timer")
    process, scheduler = thread.process, thread.run.scheduler
    rest_s = max(process.alarm_ms - scheduler.now_ms, 0) / 1000

    def plan(delay_s: float) -> None:
        process.alarm_ms = scheduler.now_ms + math.ceil(delay_s * 1000) if delay_s else 0
        if delay_s:
            scheduler.after(process.alarm_ms - scheduler.now_ms, fire)

    def fire() -> None:
        if process.alarm_ms == scheduler.now_ms and process.is_alive:
            plan(interval)
            process.send_signal(signal.SIGALRM)

    plan(seconds)
    return rest_s, 0.0


def _exit(thread: ApplicationThread, code: int) -> NoReturn:
    if thread.process is thread.run.processes[0]:
        thread.refuse("ends its process")
    thread.process.end(code)
    thread.die()


def _at_exit(
    thread: ApplicationThread,
    real: Callable[..., object],
    call: Callable[..., object],
    /,
    *args: object,
    **options: object,
) -> object:
    """Register an exit handler of the instance.

    Handlers registered during an import or by the standard library belong to the real process.
    """
    frame = sys._getframe(3)
    if frame.f_code.co_name == "<module>" or frame.f_globals["__name__"].partition(".")[0] in sys.stdlib_module_names:
        return real(call, *args, **options)
    thread.process.exit_functions.append((call, args, options))
    return call


def _not_at_exit(thread: ApplicationThread, real: Callable[[object], None], call: object) -> None:
    thread.process.exit_functions = [entry for entry in thread.process.exit_functions if entry[0] != call]
    real(call)


PATCHES: Final[Patches] = {
    "os:getpid": instead(lambda thread: thread.process.pid()),
    **dict.fromkeys(("os:cpu_count", "os:process_cpu_count"), instead(lambda _thread: CPUS)),
    "os:getloadavg": instead(lambda _thread: (0.0, 0.0, 0.0)),  # Celery sends it in each heartbeat.
    "os:kill": instead(_kill),
    "os:_exit": instead(_exit),
    "atexit:register": around(_at_exit),
    "atexit:unregister": around(_not_at_exit),
    "signal:signal": instead(_set_handler),
    "signal:getsignal": instead(_handler_of),
    "signal:set_wakeup_fd": instead(_set_wakeup_fd),
    "signal:siginterrupt": instead(lambda _thread, _number, _flag: None),
    "signal:raise_signal": instead(_raise),
    "signal:pause": instead(_pause),
    "signal:setitimer": instead(_set_timer),
    "signal:alarm": instead(lambda thread, seconds: math.ceil(_set_timer(thread, signal.ITIMER_REAL, seconds)[0])),
}
