"""Stops an application from reaching the real system, which would make the run nondeterministic.

There are three layers. Known functions are patched to raise an error. Python's audit events catch other calls that open
a socket or start a process or thread. C code raises no audit event, so where seccomp.py cannot block it,
:class:`RealSockets` detects its sockets afterwards.
"""

from __future__ import annotations

import contextlib
import functools
import os
import socket
import stat
import sys
import weakref
from collections.abc import Callable
from typing import Any, Final

from cluster.simulation.application.names import Patch, Patches, around, instead
from cluster.simulation.application.refusals import CannotSimulate
from cluster.simulation.application.run import Run
from cluster.simulation.application.scheduling import ApplicationThread, call_unpatched, caller
from cluster.simulation.application.services import borrowed_socket

POLL_MS: Final = 1000
"""The virtual time between two checks for real sockets."""
_NO_PEER: Final = "an unknown address"
_EVENTS: Final[dict[str, Callable[..., str]]] = {
    "subprocess.Popen": lambda _program, args, *_: f"starts the subprocess {args!r}",
    "os.system": lambda command: f"starts the subprocess {os.fsdecode(command)!r}",
    **dict.fromkeys(("os.exec", "os.posix_spawn"), lambda program, *_: f"starts the program {program!r}"),
    **dict.fromkeys(("os.fork", "os.forkpty"), lambda: "forks"),
    **dict.fromkeys(("os.kill", "os.killpg"), lambda pid, _number: f"sends a signal to the process {pid}"),
    "socket.__new__": lambda sock, *_: f"opens a real socket with {type(sock).__module__}.{type(sock).__name__}",
    **dict.fromkeys(
        ("socket.connect", "socket.bind", "socket.sendto", "socket.sendmsg"),
        lambda _sock, address: f"uses a real socket for {address!r}",
    ),
    **dict.fromkeys(
        ("socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr", "socket.getnameinfo"),
        lambda host, *_: f"asks the real resolver for {host!r}",
    ),
    **dict.fromkeys(
        ("_thread.start_new_thread", "_thread.start_joinable_thread"),
        lambda *_: "starts a thread without threading.Thread",
    ),
}
_OWN_SOCKETS: Final = {
    "valkey-glide": [
        f"{module}:Glide{kind}Client.{name}"
        for module in ("glide", "glide_sync")
        for kind in ("", "Cluster")
        for name in ("create", "_execute_command", "_execute_batch", "_execute_script")
    ],
    "mysqlclient": ["MySQLdb.connections:Connection.__init__"],
    "grpc": [f"{module}:{kind}_channel" for module in ("grpc", "grpc.aio") for kind in ("secure", "insecure")],
    "pyzmq": ["zmq:Context.socket"],
    "gevent": ["gevent.hub:Hub.__init__"],
    "trio": ["trio:run"],
}
"""The libraries that reach the system past Python's sockets or asyncio, with the functions that begin that.
The functions that send matter for a client from before the run."""
_SYSTEM_QUERIES: Final = (
    "platform:platform",
    "platform:processor",
    "platform:architecture",
    "ctypes.util:find_library",
)
"""Functions that may start a subprocess, but only to read a fixed fact about the machine."""
_PYTHON_SOCKETS: Final[weakref.WeakKeyDictionary[socket.socket, None]] = weakref.WeakKeyDictionary()
"""The real sockets that Python code outside the simulation has opened. Any other new one is from a C library."""


@functools.cache
def listen_to_audit_events() -> None:
    """Add the audit hook, once. Python cannot remove it."""
    sys.addaudithook(_audit)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in _EVENTS:
        if (thread := caller()) is not None:
            thread.refuse(_EVENTS[event](*arguments))
        if event == "socket.__new__" and isinstance(arguments[0], socket.socket):
            _PYTHON_SOCKETS[arguments[0]] = None


class RealSockets:
    """Detects internet sockets that C code opens during a run. It misses one opened and closed between two polls."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._known = _open_sockets()
        run.every(POLL_MS, self.check)

    def check(self) -> None:
        """Fail the run if the real process has a new internet socket that Python has not opened."""
        before, self._known = self._known, _open_sockets()
        for fd, inode in sorted(self._known - before):
            peer, services = _internet_peer(fd), self._run.services
            if services.addresses and (services.has_socket(fd) or _internet_peer(fd) == _NO_PEER):
                continue  # A connection to a service loses its peer address when it ends.
            if peer and not _is_of_real_thread(fd) and (fd, inode) in _open_sockets():  # Its thread may have closed it.
                text = f"a library in C or Rust has opened a real socket to {peer}, which cannot be simulated"
                self._run.fail(CannotSimulate(text))


def _is_of_real_thread(fd: int) -> bool:
    return any((sock := reference()) is not None and sock.fileno() == fd for reference in _PYTHON_SOCKETS.keyrefs())


def _open_sockets() -> set[tuple[int, int]]:
    """Return the number and the inode of each socket of the real process."""
    found = set()
    for fd in map(int, os.listdir("/dev/fd") if os.path.isdir("/dev/fd") else ()):
        with contextlib.suppress(OSError):
            if stat.S_ISSOCK((status := os.fstat(fd)).st_mode):
                found.add((fd, status.st_ino))
    return found


def _internet_peer(fd: int) -> str:
    """Return the other end of an internet socket, or nothing for other sockets."""
    with contextlib.suppress(OSError), borrowed_socket(fd) as sock:
        if sock.family in (socket.AF_INET, socket.AF_INET6):
            with contextlib.suppress(OSError):
                return "{}:{}".format(*sock.getpeername())
            return _NO_PEER
    return ""


def _refused(action: str) -> Patch:
    return instead(lambda thread, /, *_args, **_options: thread.refuse(action))


def _use_real_socket(
    thread: ApplicationThread, real: Callable[..., object], sock: socket.socket, *args: object, **options: object
) -> object:
    thread.handle_signals()
    if not thread.run.services.has_socket(sock.fileno()):
        thread.refuse(f"uses a real socket from outside the run, {call_unpatched(repr, sock)}")
    return real(sock, *args, **options)


PATCHES: Final[Patches] = {
    **dict.fromkeys(_SYSTEM_QUERIES, lambda real: functools.partial(call_unpatched, real)),
    "multiprocessing.process:BaseProcess.start": _refused("starts a process with multiprocessing"),
    **dict.fromkeys(
        [f"socket:socket.{name}" for name in ("send", "sendall", "sendfile", "recv", "recv_into", "accept")]
        + [f"ssl:SSLSocket.{name}" for name in ("send", "write", "read")],
        around(_use_real_socket),
    ),
    **{
        path: _refused(f"uses {library}, a library with its own sockets or event loop")
        for library, paths in _OWN_SOCKETS.items()
        for path in paths
    },
}
