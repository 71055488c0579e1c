"""A Linux seccomp filter that stops C code, which Python's audit events miss, from using the real network.

The filter needs no privileges but cannot be removed, so it is installed only on threads that end with the run, never on
the test's thread. Threads that a library starts from a filtered thread inherit it permanently. On unsupported
platforms, or if the kernel refuses it, the run continues without a filter.

A blocked call fails with an unusual errno, which the run recognises by its message. The kernel's ways of reporting the
call are worse: its signal can end the process, and its notification blocks a caller that may hold the GIL.
"""

from __future__ import annotations

import ctypes
import functools
import os
import struct
import sys
import traceback
from typing import Any, Final

from cluster.base import system

_ENONET: Final = 64
_CALLS: Final = {"x86_64": (0xC000003E, (42, 44, 46, 307)), "aarch64": (0xC00000B7, (203, 206, 211, 269))}
"""For each processor, its AUDIT_ARCH and the numbers of connect, sendto, sendmsg and sendmmsg."""
_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_NUMBER_OFFSET, _CPU_OFFSET, _ADDRESS_LENGTH_OFFSET = 0, 4, 56
_ALLOW, _FAIL = 0x7FFF0000, 0x00050000
_IS_POSSIBLE: Final = sys.platform == "linux" and sys.maxsize > 1 << 32 and os.uname().machine in _CALLS


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def install_filter(*, allows_send: bool = False) -> bool:
    """Give the filter to the calling thread, unless it has inherited the filter. Return whether the thread has it.

    ``allows_send`` permits ``send`` on a connected socket, which is ``sendto`` without an address.
    """
    if not _IS_POSSIBLE:
        return False
    if _libc().connect(-1, None, 0) < 0 and ctypes.get_errno() == _ENONET:
        return True
    return system.filter_system_calls(ctypes.byref(_program(allows_send)))


def has_caused(failure: BaseException) -> bool:
    """Return whether an exception, or one of its causes, has the text of the filter's error."""
    return _IS_POSSIBLE and os.strerror(_ENONET) in "".join(traceback.format_exception(failure, limit=0))


@functools.cache
def _libc() -> Any:
    return ctypes.CDLL(None, use_errno=True)


@functools.cache
def _program(allows_send: bool) -> _Program:
    """Return the filter. An instruction has a code, the numbers of instructions to skip if true or false, a value."""
    cpu, calls = _CALLS[os.uname().machine]
    send_rule = [
        (_JUMP_IF_EQUAL, 0, 2, calls[1]),
        (_LOAD, 0, 0, _ADDRESS_LENGTH_OFFSET),
        (_JUMP_IF_EQUAL, len(calls), len(calls) + 1, 0),
    ] * allows_send
    instructions = [
        (_LOAD, 0, 0, _CPU_OFFSET),
        (_JUMP_IF_EQUAL, 0, len(send_rule) + len(calls) + 1, cpu),
        (_LOAD, 0, 0, _NUMBER_OFFSET),
        *send_rule,
        *((_JUMP_IF_EQUAL, len(calls) - index, 0, call) for index, call in enumerate(calls)),
        (_RETURN, 0, 0, _ALLOW),
        (_RETURN, 0, 0, _FAIL | _ENONET),
    ]
    return _Program(len(instructions), b"".join(struct.pack("HBBI", *each) for each in instructions))
