"""The fastest RESP encoder of commands in each build: the kernel's if it is compiled, otherwise that of hiredis."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

import hiredis

from cluster.base.native import kernel


def _with_hiredis(argv: Iterable[bytes]) -> bytes:
    return hiredis.pack_command(tuple(argv))  # type: ignore[arg-type, no-any-return]


pack_command: Final[Callable[[Iterable[bytes]], bytes]] = kernel.bulk_array if kernel.IS_COMPILED else _with_hiredis
