"""The limit of INFO errorstats: scripts can invent any number of error codes, and each code needs memory.

Above the limit, Redis 7.0 counts no new code. Redis 8.0 stops counting codes until CONFIG RESETSTAT. Valkey counts the
new codes of scripts together, and those of the server as before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.store.keyspace.reclaim import RECLAIMER

if TYPE_CHECKING:
    from cluster.node.server import Server


def _leave_out(server: Server, code: bytes, is_of_script: bool) -> bytes | None:
    return None


def _stop_counting(server: Server, code: bytes, is_of_script: bool) -> bytes | None:
    statistics = server.statistics
    counts, statistics.errors_by_code = statistics.errors_by_code, {}
    statistics.counts_error_codes = False
    server.log.warning(
        "Errorstats stopped adding new errors because the number of errors reached the limit, may be misuse of lua "
        "error_reply, please check INFO ERRORSTATS, this can be re-enabled via CONFIG RESETSTAT."
    )
    server.log.warning(f"Current errors code list: {b', '.join(sorted(counts)).decode('ascii', 'backslashreplace')}")
    RECLAIMER.free_later(counts, objects=len(counts))
    return b"ERRORSTATS_DISABLED"


def _count_together(server: Server, code: bytes, is_of_script: bool) -> bytes | None:
    return b"ERRORSTATS_OVERFLOW" if is_of_script else code


_ABOVE_LIMIT: Final = {"leave out": _leave_out, "stop counting": _stop_counting, "count together": _count_together}


def code_above_limit(server: Server, code: bytes, is_of_script: bool) -> bytes | None:
    """Return the code under which an error with a new code counts while the table is full; None for no code."""
    return _ABOVE_LIMIT[server.settings.compat_mode.errors_above_limit](server, code, is_of_script)
