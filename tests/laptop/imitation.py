"""A Python in which this project's code finds what macOS offers, and nothing that only Linux has.

``make_python`` creates a virtual environment whose processes all call ``begin`` at startup, even with ``-E``. On macOS
itself, ``begin`` only notes the process.

The kernel is still Linux, so this is no substitute for a run on macOS. trio and ``selectors`` use an imitated kqueue;
otherwise libraries keep their Linux calls. The behaviour follows typeshed's stubs for darwin and, in XNU, soshutdown
in uipc_socket.c and killpg1 in kern_sig.c.
"""

from __future__ import annotations

import errno
import fcntl
import importlib
import os
import resource
import select
import selectors
import socket
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

LINUX_ONLY = {
    "os": (
        *("O_DIRECT", "O_PATH", "O_TMPFILE", "P_PIDFD", "copy_file_range", "eventfd", "fdatasync", "memfd_create"),
        *("pidfd_open", "pipe2", "posix_fadvise", "posix_fallocate", "sched_getaffinity", "sched_setaffinity"),
        *("splice", "waitid"),
    ),
    "resource": ("RUSAGE_THREAD", "prlimit"),
    "select": ("POLLRDHUP", "epoll"),
    "signal": ("SIGPWR", "SIGRTMIN", "pidfd_send_signal", "sigtimedwait", "sigwaitinfo"),
    "socket": (
        *("MSG_MORE", "SOCK_CLOEXEC", "SOCK_NONBLOCK", "SO_MARK", "SO_PEERCRED"),
        *("TCP_CORK", "TCP_INFO", "TCP_KEEPIDLE", "TCP_QUICKACK", "TCP_USER_TIMEOUT"),
    ),
}
"""The names that Python 3.11 lacks on macOS, by module."""
LINUX_FUNCTIONS = ("malloc_trim", "prctl")
LINUX_DIRECTORIES = ("/proc/", "/sys/")
_OWN_MODULES = ("__main__", "cluster", "hashslot", "redis_cluster_cli", "redis_cluster_node", "tests")
_TRIO_BACKEND_CHOOSER = "trio._core._run"
_UNIX_PATH_BYTES = 104
_F_FULLFSYNC = 51
_PROCESSES = "processes"


def make_python(directory: Path, search_path: list[str]) -> Path:
    """Create the virtual environment, with modules from ``search_path``. Return its interpreter."""
    import venv

    venv.create(directory, symlinks=True)
    (packages,) = directory.glob("lib/*/site-packages")
    for name in ("imitation.py", "kqueue_on_epoll.py"):
        (packages / name).symlink_to(Path(__file__).with_name(name))
    (packages / "imitation.pth").write_text("\n".join([*search_path, "import imitation; imitation.begin()"]))
    return directory / "bin" / "python"


def processes_of(python: Path) -> set[int]:
    """Return the ids of all processes that have run in the environment, forked ones too."""
    return set(map(int, (python.parents[1] / _PROCESSES).read_text().split()))


def begin() -> None:
    """Take Linux away from this process."""
    _note_process()
    os.register_at_fork(after_in_child=_note_process)
    if "epoll" not in vars(select):  # This is macOS, or the second call: Python reads a .pth file twice.
        return
    importlib.import_module("kqueue_on_epoll").install()
    importlib.reload(selectors)  # socket has imported it already.
    socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
    fcntl.F_FULLFSYNC = _F_FULLFSYNC
    fcntl.fcntl = _fcntl
    os.killpg = _killpg
    resource.getrusage = _getrusage
    socket.socket.shutdown = _shutdown
    for module, names in LINUX_ONLY.items():
        _replace(__import__(module), names, {})
    _replace(sys, ("platform",), {"platform": "darwin"})
    sys.addaudithook(_refuse)


def _note_process() -> None:
    with open(Path(sys.prefix, _PROCESSES), "a") as file:
        file.write(f"{os.getpid()}\n")


def _replace(module: ModuleType, names: tuple[str, ...], on_macos: dict[str, Any]) -> None:
    """Hide names from this project's modules, or give them the values ``on_macos``."""
    on_linux = {name: vars(module).pop(name) for name in names if name in vars(module)}

    def look_up(name: str) -> Any:
        caller = sys._getframe(1).f_globals.get("__name__", "")
        values = on_macos if caller.partition(".")[0] in _OWN_MODULES or caller == _TRIO_BACKEND_CHOOSER else on_linux
        if name not in values:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return values[name]

    module.__getattr__ = look_up


def _refuse(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "ctypes.dlsym" and arguments[1] in LINUX_FUNCTIONS:
        raise AttributeError(f"symbol not found: {arguments[1]}")
    if event in ("socket.bind", "socket.connect") and arguments[0].family == socket.AF_UNIX:
        _refuse_path(arguments[1])
        if len(os.fsencode(arguments[1])) >= _UNIX_PATH_BYTES:
            raise OSError("AF_UNIX path too long")
    if event in ("open", "os.listdir", "os.scandir") and isinstance(arguments[0], str | bytes | os.PathLike):
        _refuse_path(arguments[0])


def _refuse_path(path: str | bytes | os.PathLike[str]) -> None:
    if f"{os.fsdecode(path)}/".startswith((*LINUX_DIRECTORIES, "\0")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def _fcntl(descriptor: int, command: int, argument: Any = 0, real: Any = fcntl.fcntl) -> Any:
    return os.fsync(descriptor) if command == _F_FULLFSYNC else real(descriptor, command, argument)


def _getrusage(who: int, real: Any = resource.getrusage) -> resource.struct_rusage:
    """Report the peak of memory in bytes, where Linux uses kilobytes."""
    user_s, system_s, peak, *rest = real(who)
    return resource.struct_rusage((user_s, system_s, peak * 1024, *rest))


def _killpg(group: int, number: int, real: Any = os.killpg) -> None:
    """Send the signal, then fail as macOS does if the group has only zombies."""
    real(group, number)
    raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))


def _shutdown(sock: socket.socket, how: int, real: Any = socket.socket.shutdown) -> None:
    if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        raise OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))
    real(sock, how)
