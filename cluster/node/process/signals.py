"""Installs the signal handlers of a node or a Sentinel.

A node opens its ports before it imports the code of these handlers, and a script may send a signal as soon as a port
accepts connections. The signals are therefore blocked until the handlers exist, and the kernel delivers them then.
"""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING, Final

from cluster.base.machine import MACHINE

if TYPE_CHECKING:
    from cluster.node.server import Server

_HANDLED: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGALRM, signal.SIGABRT)


def postpone_signals() -> None:
    """Block the signals until :func:`handle_signals`."""
    if MACHINE.process.owns_interpreter:
        MACHINE.process.block_signals(_HANDLED)


def handle_signals(server: Server) -> None:
    """Install the handlers, and let them receive the signals that have arrived meanwhile."""
    server.stopping.handle_signals()
    if MACHINE.process.owns_interpreter:
        server.crash_report.install()
        server.watchdog.settings_changed()
        MACHINE.process.unblock_signals(_HANDLED)
