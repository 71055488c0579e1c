"""The limit of INFO errorstats: scripts can invent any number of error codes, and each code needs memory.

Above the limit, Redis 7.0 counts no new code. Redis 8.0 stops counting codes until CONFIG RESETSTAT. Valkey counts the
new codes of scripts together, and those of the server as before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.store.keyspace.reclaim import RECLAIMER

if TYPE_CHECKING:
    from cluster.node.server import Server


def code_above_limit(server: Server, code: bytes, is_of_script: bool) -> bytes | None:
    """Return the code under which an error with a new code counts while the table is full; None for no code."""
    rule = server.settings.compat_mode.errors_above_limit
    if rule == "leave out":
        return None
    if rule == "count together":
        return b"ERRORSTATS_OVERFLOW" if is_of_script else code
    counts = server.statistics.stop_counting_error_codes()
    server.log.warning(
        "Errorstats stopped adding new errors because the number of errors reached the limit, may be misuse of lua "
        "error_reply, please check INFO ERRORSTATS, this can be re-enabled via CONFIG RESETSTAT."
    )
    server.log.warning(f"Current errors code list: {b', '.join(sorted(counts)).decode('ascii', 'backslashreplace')}")
    RECLAIMER.free_later(counts, objects=len(counts))
    return b"ERRORSTATS_DISABLED"
