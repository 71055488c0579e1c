"""The processes of notification and reconfiguration scripts."""

from __future__ import annotations

import errno
import os
import signal
from typing import Final

from cluster.base import clock
from cluster.sentinel.effects import Effect, StartScript
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.scripts import RETRY_STATUS
from cluster.store.persistence.child import EXPECTED

_EXEC_FAILED: Final = 2
"""The status reported for a script that could not be started. The engine does not try such a script again."""
_TOO_MANY_PROCESSES: Final = frozenset({errno.EAGAIN, errno.ENOMEM})
_IGNORED_SIGNALS: Final = (signal.SIGPIPE, signal.SIGHUP, signal.SIGXFSZ, signal.SIGALRM)


class ScriptProcesses:
    def __init__(self, engine: SentinelEngine) -> None:
        self._engine = engine
        self._jobs: dict[int, int] = {}
        """Job id by process id."""

    def start(self, effect: StartScript) -> list[Effect]:
        """Start a script. It inherits the environment, and only the standard file descriptors."""
        argv = [os.fsencode(word.replace("\0", "")) for word in effect.argv]
        try:
            pid = os.posix_spawn(argv[0], argv, os.environ, setsigdef=_IGNORED_SIGNALS)
        except OSError as failure:
            status = RETRY_STATUS if failure.errno in _TOO_MANY_PROCESSES else _EXEC_FAILED
            return self._engine.script_ended(effect.job_id, status=status, signal=0, now_ms=clock.monotonic_ms())
        self._jobs[pid] = effect.job_id
        EXPECTED.add(pid)
        return self._engine.script_started(effect.job_id, pid)

    def kill(self, pid: int) -> None:
        """Kill a script that takes too long."""
        if pid in self._jobs:
            os.kill(pid, signal.SIGKILL)

    def collect(self) -> list[Effect]:
        """Tell the engine which scripts have ended. Return the effects."""
        effects: list[Effect] = []
        for pid, job_id in tuple(self._jobs.items()):
            try:
                ended, status = os.waitpid(pid, os.WNOHANG)
            except ChildProcessError:
                ended, status = pid, 0
            if ended:
                del self._jobs[pid]
                EXPECTED.discard(pid)
                code = os.waitstatus_to_exitcode(status)
                effects += self._engine.script_ended(
                    job_id, status=max(code, 0), signal=max(-code, 0), now_ms=clock.monotonic_ms()
                )
        return effects
