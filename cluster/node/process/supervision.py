"""Tells whoever started the process that it is ready: a service manager, or the parent of ``daemonize yes``.

systemd gets datagrams over the Unix socket that NOTIFY_SOCKET names, see sd_notify(3). upstart waits until the process
stops itself, and then continues it.
"""

from __future__ import annotations

import os
import signal
import socket
from typing import TYPE_CHECKING, Final, Literal

from cluster.node.process.background import daemonize, release_parent

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.monitoring.log import Log

_UPSTART_JOB: Final = "UPSTART_JOB"
_NOTIFY_SOCKET: Final = "NOTIFY_SOCKET"


class Supervisor:
    """The service manager of the process; there is none until :meth:`begin` has found it."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self.kind: Literal["no", "upstart", "systemd"] = "no"
        """The value of process_supervised in INFO."""
        self.in_background = False

    def begin(self, settings: Settings) -> None:
        """Find the service manager or else obey ``daemonize``."""
        self.in_background = not self._find(settings.supervised) and settings.daemonize
        if self.in_background:
            daemonize(self._log)

    def _find(self, wanted: str) -> bool:
        """Look for the service manager that the directive names; return False, and log why, if there is none."""
        if wanted == "auto":
            if os.environ.get(_UPSTART_JOB):
                self._log.verbose("Upstart supervision detected.")
                wanted = "upstart"
            elif os.environ.get(_NOTIFY_SOCKET):
                self._log.verbose("Systemd supervision detected.")
                wanted = "systemd"
        if wanted == "upstart" and self._begin_upstart():
            self.kind = "upstart"
        elif wanted == "systemd" and self._send("STATUS=Redis is loading...\n"):
            self._log.notice(
                "Supervised by systemd. Please make sure you set appropriate values for TimeoutStartSec and "
                "TimeoutStopSec in your service unit."
            )
            self.kind = "systemd"
        return self.kind != "no"

    def ready(self, *, as_replica: bool) -> None:
        """Report that the data is loaded and clients are served."""
        if as_replica:
            self.tell(
                "STATUS=Ready to accept connections in read-only mode. Waiting for MASTER <-> REPLICA sync\n",
            )
        else:
            self.tell("STATUS=Ready to accept connections\n")
        self.tell("READY=1\n")
        if self.kind == "upstart":
            os.kill(os.getpid(), signal.SIGSTOP)
        if self.in_background:
            release_parent(self._log)

    def tell(self, message: str) -> None:
        """Send a message of sd_notify(3). Does nothing without systemd."""
        if self.kind == "systemd":
            self._send(message)

    def _begin_upstart(self) -> bool:
        if not os.environ.get(_UPSTART_JOB):
            self._log.warning(f"upstart supervision requested, but {_UPSTART_JOB} not found!")
            return False
        self._log.notice("supervised by upstart, will stop to signal readiness.")
        del os.environ[_UPSTART_JOB]
        return True

    def _send(self, message: str) -> bool:
        address = os.environ.get(_NOTIFY_SOCKET)
        if not address:
            self._log.warning(f"systemd supervision error: {_NOTIFY_SOCKET} not found!")
            return False
        if address.startswith("@"):  # An abstract address, see unix(7).
            address = "\0" + address[1:]
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
                sock.sendto(message.encode(), address)
        except OSError as failure:
            self._log.warning(f"systemd supervision error: sd_notify: {-(failure.errno or 0)}")
            return False
        return True
