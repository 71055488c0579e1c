"""Removes duplicate records of an instance that this Sentinel knows under two addresses.

A server is identified by the run id in INFO, which is valid only for the connection that carried it, because another
process may have taken the address since. REPLICAOF is sent only when both servers are identified; otherwise a master
could be told to replicate itself.

Another Sentinel is identified by SENTINEL MYID, so that its vote is not counted twice.
"""

from __future__ import annotations

from cluster.sentinel import instances
from cluster.sentinel.context import Context
from cluster.sentinel.effects import Level
from cluster.sentinel.state import DataInstance, Flag, Master, Replica


def drop_double_servers(ctx: Context, master: Master) -> None:
    """Keep one record of each process: the master's, else the promoted one, else the one that the master lists."""
    replicas = sorted(master.replicas.values(), key=_preference)
    seen: set[str | None] = {master.run_id} if _is_certain(master) else set()
    for replica in filter(_is_certain, replicas):
        if replica.run_id in seen and not replica.flags & Flag.PROMOTED:
            ctx.event_about(Level.NOTICE, "-dup-slave", replica)
            instances.remove_replica(ctx, replica)
            ctx.needs_save = True
        seen.add(replica.run_id)


def _is_certain(server: DataInstance) -> bool:
    return server.is_identified and server.run_id is not None


def _preference(replica: Replica) -> tuple[bool, bool]:
    return not replica.flags & Flag.PROMOTED, not replica.is_listed


def drop_double_sentinels(ctx: Context, master: Master) -> None:
    """Remove each record at whose address this Sentinel answers, or one that has a record of its own."""
    for sentinel in tuple(master.sentinels.values()):
        connection = sentinel.link.commands
        run_id = None if connection is None else connection.run_id
        if run_id != sentinel.name and (run_id == ctx.state.my_id or run_id in master.sentinels):
            ctx.event_about(Level.NOTICE, "-dup-sentinel", sentinel)
            instances.remove_sentinel(ctx, master, sentinel.name)
            ctx.needs_save = True
