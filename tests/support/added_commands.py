"""The commands that comparisons with a real server skip, derived from how each command is declared."""

from __future__ import annotations

from cluster.base.compat.table import COMPAT_MODES
from cluster.store.sessions.records import (
    BACKPORTED_FROM_REDIS_8,
    BACKPORTED_FROM_REDIS_8_8,
    flatten,
    offered_from_redis_8_8,
    own_records,
)
from cluster.store.sessions.registry import Command, load_command_table


def added_commands(compat_mode: str) -> set[bytes]:
    """Return the commands and subcommands that Hashslot deliberately adds to those of the mode's real server.

    Such a command is backported to this mode, or declares its own metadata. Any other command that the real server
    lacks is a bug, and is left for the comparisons to report.
    """
    mode = COMPAT_MODES[compat_mode]

    def is_deliberate(row: Command) -> bool:
        if row.name.decode() in BACKPORTED_FROM_REDIS_8:
            return mode.borrows_commands
        if row.name.decode() in BACKPORTED_FROM_REDIS_8_8:
            return row.name.decode() in offered_from_redis_8_8(mode.borrows_from_redis_8_8)
        return row.declaration.metadata is not None or any(map(is_deliberate, (row.subcommands or {}).values()))

    real = {record[0].lower().encode() for record in flatten(own_records(compat_mode))}
    return {row.name for row in load_command_table(compat_mode).all_rows() if is_deliberate(row)} - real
