"""The calls and files that only Linux has, each with a simple fallback for other systems, such as macOS.

No other module of the server names them; tests/test_architecture.py checks that. A function that only measures or tunes
does nothing where the system lacks the means, or refuses them.

tests/laptop runs the fallbacks on Linux. They were not tried on macOS itself.

See Redis 7.0.15: config.h (redis_fsync), anet.c (anetKeepAlive), setproctitle.c.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import functools
import os
import resource
import select
import socket
import sys
from collections.abc import Collection, Iterator
from typing import Any, Final, Protocol

_PAGE_BYTES: Final = resource.getpagesize()
IS_LINUX: Final = sys.platform == "linux"
POLLING_CALL: Final = "epoll" if IS_LINUX else "kqueue"
UNIX_PATH_BYTES: Final = 108 if IS_LINUX else 104
"""The space for a Unix socket's path, including the final NUL byte; see unix(7)."""
KEEPALIVE_IDLE: Final = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
"""The name of the socket option for the silence after which TCP probes a peer."""
_CLOSE_WAIT: Final = b"\x08"
USER_TIMEOUT: Final = "TCP_USER_TIMEOUT"
"""The name of the socket option that limits how long data may stay unacknowledged. Only Linux has it."""
_SIOCOUTQ: Final = 0x5411
_SIOCOUTQNSD: Final = 0x894B
"""From linux/sockios.h."""
INHERITS_KEEPALIVE: Final = IS_LINUX
"""True if an accepted connection gets that option from the listening socket."""

# The files of the kernel's settings, for read_setting.
CLOCK_SOURCE: Final = "/sys/devices/system/clocksource/clocksource0/current_clocksource"
CLOCK_SOURCES: Final = "/sys/devices/system/clocksource/clocksource0/available_clocksource"
HUGE_PAGES: Final = "/sys/kernel/mm/transparent_hugepage/enabled"
LONGEST_BACKLOG: Final = "/proc/sys/net/core/somaxconn"
OVERCOMMIT: Final = "/proc/sys/vm/overcommit_memory"

_STALLED_RETRANSMISSIONS: Final = 2
_NO_FULL_SYNC: Final = frozenset({errno.EINVAL, errno.ENOTSUP, errno.ENOTTY})
_PR_SET_SECCOMP, _PR_SET_NO_NEW_PRIVS, _PR_SET_THP_DISABLE = 22, 38, 41
_SECCOMP_MODE_FILTER: Final = 2
_MADV_DONTNEED: Final = 4
_M_ARENA_MAX: Final = -8
_MMAP_THRESHOLD_BYTES: Final = 128 << 10
_TRIM_BLOCK_BYTES: Final = 1 << 20
_TRIM_SORT_BLOCKS: Final = 128
"""Call malloc after this many frees. It sorts freed blocks into glibc's bins, which takes milliseconds for 10,000."""
_STAT_HEAP_START: Final = 44
_STAT_ARG_START: Final = 45
"""The place of arg_start behind the program's name in proc_pid_stat(5). arg_end, env_start and env_end follow."""
_TITLE_BYTES: Final = 4096
"""The most that Linux reads of a title that is longer than the original arguments."""


def is_linux_without_glibc() -> bool:
    """Return whether this is Linux with another C library, such as Alpine's musl."""
    with contextlib.suppress(OSError, ValueError):
        if os.confstr("CS_GNU_LIBC_VERSION"):
            return False
    return IS_LINUX


def is_retransmitting(sock: socket.socket) -> bool:
    """Return whether TCP has repeated the same bytes several times in vain. False where the system does not tell.

    The kernel of a busy peer confirms bytes, or closes its window. Neither causes a retransmission.
    """
    retransmissions = 0
    if sys.platform == "linux" and IS_LINUX:
        with contextlib.suppress(OSError, ValueError):
            _state, _congestion, retransmissions = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 3)
    return retransmissions >= _STALLED_RETRANSMISSIONS


def is_in_close_wait(sock: socket.socket) -> bool:
    """Return whether the peer's FIN has arrived, and no reset. False where the system does not tell."""
    if sys.platform == "linux" and IS_LINUX:
        with contextlib.suppress(OSError):
            return sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) == _CLOSE_WAIT
    return False


def has_hung_up(sock: socket.socket) -> bool:
    """Return whether the peer has closed its side, even behind unread bytes. False where the system does not tell."""
    if sys.platform == "linux" and IS_LINUX:
        poller = select.poll()
        poller.register(sock, select.POLLRDHUP)
        return bool(poller.poll(0))
    return False


def has_unsent_bytes(sock: socket.socket) -> bool:
    """Return whether the kernel has yet to send bytes of a TCP connection. False where the system does not tell."""
    if IS_LINUX:
        with contextlib.suppress(OSError):
            return any(fcntl.ioctl(sock, _SIOCOUTQNSD, bytes(4)))
    return False


def has_unconfirmed_bytes(sock: socket.socket) -> bool:
    """Return whether the peer's kernel has yet to confirm bytes. False where the system does not tell."""
    if IS_LINUX:
        with contextlib.suppress(OSError):
            return any(fcntl.ioctl(sock, _SIOCOUTQ, bytes(4)))
    return False


def read_setting(path: str) -> str | None:
    """Return the text of a file under /proc or /sys; None if it cannot be read."""
    try:
        with open(path, "rb") as file:
            return file.read().decode("latin-1").strip()
    except OSError:
        return None


def local_port_count() -> int:
    """Return the number of ports from which the kernel chooses for a connection."""
    match (read_setting("/proc/sys/net/ipv4/ip_local_port_range") or "").split():
        case [first, last] if first.isdecimal() and last.isdecimal():
            return int(last) - int(first) + 1
    return 16384  # The dynamic ports of RFC 6335, as on macOS.


def has_local_locks(device: int) -> bool:
    """Return whether a network file system is mounted so that other machines do not see its locks."""
    for line in (read_setting("/proc/self/mountinfo") or "").split("\n"):
        if line.split()[2:3] == [f"{os.major(device)}:{os.minor(device)}"]:
            return not {"local_lock=all", "local_lock=flock", "nobrl"}.isdisjoint(line.split()[-1].split(","))
    return False


@functools.cache
def _c_function(name: str) -> Any:
    """Return a function of the C library, or None if the library lacks it."""
    import ctypes  # noqa: PLC0415 - The CLI imports this module to hide a password, and must be quick with that.

    return getattr(ctypes.CDLL(None), name, None)


def _prctl(option: int, value: int, pointer: object = 0) -> bool:
    prctl = _c_function("prctl")
    return prctl is not None and prctl(option, value, pointer, 0, 0) == 0


# Files ----------------------------------------------------------------------------------------------------------------


def sync_data(descriptor: int) -> None:
    """Write a file's data to the disk. Raises OSError."""
    if sys.platform == "linux":
        os.fdatasync(descriptor)
    elif sys.platform == "darwin":
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # There, fsync leaves the data in the cache of the drive.
        except OSError as failure:
            if failure.errno not in _NO_FULL_SYNC:
                raise
            os.fsync(descriptor)
    else:
        os.fsync(descriptor)


def descriptors_end() -> int:
    """Return the number after the highest open descriptor.

    ``nofile`` may be a billion, and without close_range(2) ``os.closerange`` makes one call for each number.
    """
    for directory in ("/proc/self/fd", "/dev/fd"):
        with contextlib.suppress(OSError, ValueError):
            return max(map(int, os.listdir(directory))) + 1
    return os.sysconf("SC_OPEN_MAX")


# Sockets --------------------------------------------------------------------------------------------------------------


class Epoll(Protocol):
    """The type of ``select.epoll``, on every system."""

    def fileno(self) -> int: ...

    def register(self, fd: int, eventmask: int, /) -> None: ...

    def modify(self, fd: int, eventmask: int, /) -> None: ...

    def unregister(self, fd: int, /) -> None: ...

    def poll(self, timeout_s: float, limit: int, /) -> list[tuple[int, int]]: ...

    def close(self) -> None: ...


def new_epoll() -> Epoll | None:
    """Create an epoll set; return None if the system has none."""
    return select.epoll() if hasattr(select, "epoll") else None


def cork(sock: socket.socket) -> None:
    """Hold back the last bytes of a TCP connection, so that they leave together with its end."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):  # A Unix socket, or the connection is broken.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)


def resize_pipe(descriptor: int, size_bytes: int) -> None:
    """Set the capacity of a pipe. It stays as it is outside Linux, and above the limits in pipe(7)."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, size_bytes)


def mark_socket(sock: socket.socket, mark: int) -> None:
    """Mark a socket for policy routing, which needs CAP_NET_ADMIN. As in Redis, a failure is not reported."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)


def stop_listening(sock: socket.socket) -> None:
    """Let the kernel refuse connections, and let another socket listen on the address.

    On Linux the socket stays bound, and ``sock.listen`` resumes. Other systems cannot do that, so it is closed there.
    """
    if IS_LINUX:
        with contextlib.suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)
    else:
        sock.close()


# Memory ---------------------------------------------------------------------------------------------------------------


def resident_bytes() -> tuple[int, int]:
    """Return the resident set size, and the part of it that belongs to no file. Without /proc, both are its peak."""
    try:
        _, resident, of_files, _ = os.pread(_statm_of(os.getpid()), 256, 0).split(b" ", 3)
        return int(resident) * _PAGE_BYTES, (int(resident) - int(of_files)) * _PAGE_BYTES
    except (OSError, ValueError):
        peak = _peak_resident_bytes()
        return peak, peak


@functools.cache
def _statm_of(pid: int) -> int:
    """Return a descriptor that stays open, because opening takes longer than reading. A child needs its own."""
    return os.open("/proc/self/statm", os.O_RDONLY)


def _peak_resident_bytes() -> int:
    """Return the greatest resident set size so far, or 0 if a filter of system calls refuses the question."""
    try:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    except OSError:
        return 0


def memory_limit_bytes(root: str = "") -> int:
    """Return the lowest memory limit of this process's control group and its ancestors, or 0; see cgroups(7).

    A container may see the host's name of its group, although that group is mounted as the top directory. It
    then sees no ancestor, but with version 1 of cgroups, ``memory.stat`` has their limit.
    """
    limits = []
    for line in (read_setting(f"{root}/proc/self/cgroup") or "").splitlines():
        controllers, _, group = line.partition(":")[2].partition(":")
        if not controllers or "memory" in controllers.split(","):
            top, name = ("/memory", "memory.limit_in_bytes") if controllers else ("", "memory.max")
            parts = group.rstrip("/").split("/")
            for count in range(1, len(parts) + 1):
                directory = f"{root}/sys/fs/cgroup{top}{'/'.join(parts[:count])}"
                limits.append(read_setting(f"{directory}/{name}") or "")
                if controllers:
                    statistics = read_setting(f"{directory}/memory.stat") or ""
                    limits += statistics.partition("hierarchical_memory_limit ")[2].split()[:1]
    return min((int(text) for text in limits if text.isdecimal()), default=0)


def private_dirty_bytes() -> int:
    """Return the memory that this process does not share with its parent or child, or 0 if it is unknown."""
    with contextlib.suppress(OSError, ValueError, IndexError), open("/proc/self/smaps_rollup", "rb") as file:
        for line in file:
            if line.startswith(b"Private_Dirty:"):
                return int(line.split()[1]) * 1024
    return 0


def release_free_memory() -> None:
    """Return free memory of C's allocator to the system. Only glibc can."""
    if (trim := _c_function("malloc_trim")) is not None:
        trim(0)


def release_free_memory_in_steps() -> Iterator[None]:
    """Do the same in short steps, since malloc_trim cannot be interrupted and takes longer the larger the heap is.

    This allocates the heap's free blocks, largest first, discards their pages, and finally frees them all again. It
    only discards memory that it owns, so the program may allocate between steps. glibc reuses free blocks before it
    extends the heap, so a block from the end of the heap or from outside it means that none of that size is left.

    If glibc takes even small blocks from elsewhere, as with ``glibc.malloc.hugetlb=2``, malloc_trim is the last step.
    """
    import ctypes  # noqa: PLC0415 - See _c_function.

    status = (read_setting("/proc/self/stat") or "").rpartition(")")[2].split()
    heap_start = int(status[_STAT_HEAP_START]) if len(status) > _STAT_HEAP_START else 0
    if not heap_start or _c_function("malloc_trim") is None:
        release_free_memory()
        return
    malloc, free, sbrk, madvise = map(_c_function, ("malloc", "free", "sbrk", "madvise"))
    malloc.restype = sbrk.restype = word = ctypes.c_size_t
    malloc.argtypes = free.argtypes = sbrk.argtypes = [word]
    madvise.argtypes = [word, word, ctypes.c_int]
    blocks: list[int] = []
    size, left_bytes, last_miss = _TRIM_BLOCK_BYTES, sbrk(0) - heap_start, 0
    has_other_heap = left_bytes <= 0
    try:
        while size > _PAGE_BYTES and left_bytes > 0:
            heap_end = sbrk(0)
            block = malloc(size)
            if heap_start <= block <= heap_end - size and block != last_miss:
                blocks.append(block)
                left_bytes -= size
                padding = -block % _PAGE_BYTES
                madvise(block + padding, (size - padding) // _PAGE_BYTES * _PAGE_BYTES, _MADV_DONTNEED)
            else:
                has_other_heap |= size < _MMAP_THRESHOLD_BYTES and not heap_start <= block < sbrk(0)
                free(block)
                size, last_miss = size * 7 // 8, block
            yield
        while blocks:
            free(blocks.pop())
            if len(blocks) % _TRIM_SORT_BLOCKS == 0:
                free(malloc(_PAGE_BYTES))
            yield
    finally:
        for block in blocks:
            free(block)
    if has_other_heap:
        release_free_memory()


def use_single_arena() -> None:
    """Make new threads allocate from glibc's main heap, the only one that trimming in steps reaches."""
    if _c_function("malloc_trim") is not None and (mallopt := _c_function("mallopt")) is not None:
        mallopt(_M_ARENA_MAX, 1)


def disable_huge_pages() -> bool:
    """Turn transparent huge pages off for this process and its children; return whether that worked. See prctl(2)."""
    return _prctl(_PR_SET_THP_DISABLE, 1)


def read_oom_score() -> int:
    """Return this process's oom_score_adj. Raises OSError or ValueError."""
    with open("/proc/self/oom_score_adj") as file:
        return int(file.read())


def write_oom_score(pid: int, score: int) -> None:
    """Set the oom_score_adj of a process. Raises OSError."""
    descriptor = os.open(f"/proc/{pid}/oom_score_adj", os.O_WRONLY)  # After a fork, ``open`` would copy many pages.
    try:
        os.write(descriptor, b"%d\n" % score)
    finally:
        os.close(descriptor)


# Processes ------------------------------------------------------------------------------------------------------------


def filter_system_calls(program: object) -> bool:
    """Give the calling thread a filter for good; return whether that worked. See seccomp(2).

    ``program`` is a pointer of ctypes to a ``sock_fprog``.
    """
    return _prctl(_PR_SET_NO_NEW_PRIVS, 1) and _prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, program)


def set_cpus(pid: int, cpus: Collection[int]) -> None:
    """Let process ``pid`` run on these processors only. 0 stands for the calling thread."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):  # The machine has none of the processors, or the process has ended.
            os.sched_setaffinity(pid, cpus)


def allowed_cpus() -> set[int]:
    """Return the processors on which the calling thread may run. The set is empty if the system does not tell."""
    allowed: set[int] = set()
    if sys.platform == "linux":
        allowed = os.sched_getaffinity(0)
    return allowed


def set_batch_scheduling(is_on: bool) -> None:
    """Choose whether the calling thread, and those that it starts, wait for their turn instead of preempting another.

    A policy other than these two, such as a real-time one, stays.
    """
    if sys.platform == "linux" and os.sched_getscheduler(0) in (os.SCHED_OTHER, os.SCHED_BATCH):
        with contextlib.suppress(OSError):  # A sandbox may forbid it.
            os.sched_setscheduler(0, os.SCHED_BATCH if is_on else os.SCHED_OTHER, os.sched_param(0))


def present_cpu() -> int | None:
    """Return the processor on which the calling thread runs, or None if the system does not tell."""
    try:
        with open("/proc/thread-self/stat", "rb") as file:
            return int(file.read().rpartition(b")")[2].split()[36])  # The field ``processor`` of proc(5).
    except OSError:
        return None


def exit_at_signal(number: int) -> None:
    """Make the C function ``_exit`` the handler of a signal, so that it works while the interpreter hangs."""
    if (set_handler := _c_function("signal")) is not None:
        set_handler(number, _c_function("_exit"))


def collect_children(spared: Collection[int]) -> None:
    """Collect the children that have ended, until the next one is in ``spared``. Never waits.

    Only on Linux does a server inherit children, as process 1 of a container. Elsewhere this does nothing.
    """
    if sys.platform == "linux":
        with contextlib.suppress(ChildProcessError):
            while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                if ended.si_pid in spared:
                    return
                os.waitpid(ended.si_pid, 0)


# The output of ps -----------------------------------------------------------------------------------------------------


def set_process_name(name: str) -> None:
    """Set the short name that ps and top show."""
    with contextlib.suppress(OSError), open("/proc/self/comm", "w") as file:
        file.write(name[:15])


def read_arguments() -> list[bytes]:
    """Return the arguments of this process as ps shows them; none if they cannot be read."""
    try:
        with open("/proc/self/cmdline", "rb") as file:
            return file.read().split(b"\0")[:-1]
    except OSError:
        return []


def replace_arguments(text: bytes) -> bool:
    """Let ps show ``text`` as the arguments of this process; return False if the system does not allow it.

    ps reads the arguments from the process's memory, between two addresses in /proc/self/stat. The text is written
    there. If it does not fit, it continues into the environment, which follows directly and is copied elsewhere first.
    Linux reads on to the next zero byte if the last byte of the arguments is not zero.
    """
    try:
        with open("/proc/self/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()  # The program's name may hold blanks and parentheses.
        start, end, environment_start, environment_end = map(int, fields[_STAT_ARG_START : _STAT_ARG_START + 4])
        room = end - start
        if room < 2:
            return False
        if len(text) >= room and environment_start == end and _move_environment():
            room = min(environment_end - start, max(room, _TITLE_BYTES))
        memory = os.open("/proc/self/mem", os.O_RDWR | os.O_CLOEXEC)
        try:
            return os.pwrite(memory, text[: room - 1].ljust(room, b"\0"), start) == room
        finally:
            os.close(memory)
    except (OSError, ValueError):
        return False


def _move_environment() -> bool:
    """Let the C library copy every variable into memory of its own; return False if that fails."""
    try:
        for name, value in os.environb.items():
            os.putenv(name, value)
    except (OSError, ValueError):
        return False
    return True


def has_server_in(directory: str) -> bool:
    """Return whether another process with an event loop works in this directory. Without /proc, return False."""
    for pid in filter(str.isdigit, os.listdir("/proc") if IS_LINUX else ()):
        with contextlib.suppress(OSError):
            if int(pid) != os.getpid() and os.path.samefile(f"/proc/{pid}/cwd", directory):
                if any("eventpoll" in os.readlink(entry.path) for entry in list(os.scandir(f"/proc/{pid}/fd"))):
                    return True
    return False
