"""Checks of a script's declared flags before it runs (scriptPrepareForRun, scriptFlagsToCmdFlags in script.c).

:func:`flags_of_script` gives the command flags to check before a script runs. :func:`check_declared` refuses what the
script's shebang line forbids. A script without such a line is checked when it writes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.node.execution.checks import disk_error
from cluster.store.scripting.flags import ScriptFlag
from cluster.store.sessions.registry import Flag
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.server import Server


def flags_of_script(flags: int, declared: int) -> int:
    """Return the command flags to check before a script runs: ``flags`` of EVAL or FCALL, adjusted by ``declared``."""
    if not declared & ScriptFlag.COMPATIBLE:
        flags &= ~(Flag.STALE | Flag.DENYOOM | Flag.WRITE | Flag.MAY_REPLICATE)
        if not declared & (ScriptFlag.ALLOW_OOM | ScriptFlag.NO_WRITES):
            flags |= Flag.DENYOOM
        if not declared & ScriptFlag.NO_WRITES:
            flags |= Flag.WRITE
        if declared & ScriptFlag.ALLOW_STALE:
            flags |= Flag.STALE
    return flags


def is_stale(server: Server) -> bool:
    """Return whether this is a replica without a link to its master, and replica-serve-stale-data is ``no``."""
    if server.conditions.is_ordinary:
        return False
    return not server.settings.replica_serve_stale_data and not server.replication.state.serves_fresh_data


def may_refuse_writes(server: Server) -> bool:
    """Return False if neither the node's role, nor its disk, nor its number of replicas can refuse a write."""
    conditions = server.conditions
    return not conditions.is_ordinary or conditions.is_replica or conditions.min_replicas > 0


def check_declared(server: Server, client: Session, flags: int, *, is_read_only: bool) -> None:
    """Refuse a script whose shebang flags do not fit the node's state. Raises CommandError."""
    obeys = client.is_master_link
    if flags & ScriptFlag.NO_CLUSTER and client.sees_cluster():
        raise CommandError(b"ERR Can not run script on cluster, 'no-cluster' flag is set.")
    if is_stale(server) and not flags & ScriptFlag.ALLOW_STALE:
        raise CommandError(
            b"MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag "
            b"is not set on the script."
        )
    if not flags & ScriptFlag.NO_WRITES and (is_read_only or may_refuse_writes(server)):
        if server.replication.state.is_replica and server.settings.replica_read_only and not obeys:
            raise CommandError(b"READONLY Can not run script with write flag on readonly replica")
        problem = disk_error(server)
        if problem is not None and not obeys:
            raise CommandError(_disk_refusal(problem))
        if is_read_only:
            raise CommandError(b"ERR Can not execute a script with write flag using *_ro command.")
        if not server.replication.state.is_replica and not server.replication.feed.enough_good_replicas():
            raise CommandError(errors.NOREPLICAS)
    if (
        server.conditions.limits_memory
        and server.memory_limit.is_out_of_memory
        and not flags & (ScriptFlag.ALLOW_OOM | ScriptFlag.NO_WRITES)
    ):
        raise CommandError(
            b"OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
        )


def _disk_refusal(problem: bytes) -> bytes:
    if problem == errors.SUPERSEDED:
        return problem
    if problem == errors.MISCONF:
        return (
            b"MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. "
            b"Writable scripts are blocked. Use 'no-writes' flag for read only scripts."
        )
    return (
        b"MISCONF Redis is configured to persist data to AOF, but it's currently unable to persist to disk. "
        b"Writable scripts are blocked. Use 'no-writes' flag for read only scripts. AOF error: "
        + problem.rpartition(b": ")[2]
    )
