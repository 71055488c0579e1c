"""The clocks of this package, which a test cannot freeze. No other module here measures time with ``time``.

freezegun and ``mock.patch`` replace functions of the module ``time``, and freezegun also their aliases in other
modules. This module has its own instance of ``time``, with other function objects. time-machine changes the C code of
all instances, but leaves CLOCK_MONOTONIC alone and offers the real Unix time.
"""

from __future__ import annotations

import select
import sys
from importlib.machinery import BuiltinImporter, ModuleSpec
from importlib.util import module_from_spec
from typing import Any, Final

_time: Final[Any] = module_from_spec(ModuleSpec("time", BuiltinImporter))  # type: ignore[arg-type,unused-ignore]
BuiltinImporter.exec_module(_time)


def monotonic() -> float:
    """Return the seconds of a clock that never jumps or stops."""
    return float(_time.clock_gettime(_time.CLOCK_MONOTONIC))


def unix_us() -> int:
    """Return the system's microseconds since 1970."""
    hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    source = hatch.time if hatch is not None and hatch.is_travelling() else _time
    return int(source.time_ns()) // 1000


def sleep(seconds: float) -> None:
    """Wait, also if a test has replaced ``time.sleep``. Under gevent, other greenlets run meanwhile."""
    select.select([], [], [], seconds)
