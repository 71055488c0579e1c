"""Keeps a command that only Redis or only Valkey can run away from replicas of the other family.

A master sends only commands that both families know. A replica must pass its master's bytes on unchanged, because all
servers share the offsets. A replica of the other family therefore gets a snapshot that contains the command's result.
"""

from __future__ import annotations

from cluster.base.compat.families import Family
from cluster.store.replication.effects import CloseReplica, Effect, Log
from cluster.store.replication.manager import Replication
from cluster.store.replication.replica import Announcement, Replica


def note_type(replication: Replication, name: bytes, lacking: list[Replica]) -> list[Effect]:
    """Note that the current command needs a module type, and disconnect the replicas that lack it."""
    backlog, master = replication.feed.backlog, replication.state.master
    if backlog is not None:
        own_offset = replication.state.master_repl_offset + 1
        backlog.unreadable_until[name] = own_offset if master is None else master.read_offset
    effects: list[Effect] = []
    for replica in lacking:
        replica.leaving = True
        text = f"Replica {replica.name} is disconnected: the stream has a command for the type {name.decode()}"
        effects += (Log("warning", text), CloseReplica(replica))
    return effects


def keep_from(replication: Replication, family: Family, runner: str) -> list[Effect]:
    """Keep the master's present command, which only ``runner`` runs, from a family. Call this before passing it on."""
    backlog, master = replication.feed.backlog, replication.state.master
    if backlog is not None and master is not None:
        backlog.unreadable_until[family] = master.read_offset
    effects: list[Effect] = []
    for replica in replication.feed.replicas:
        if replica.announced.family is family and replica.cursor is not None and not replica.leaving:
            replica.leaving = True
            text = f"Replica {replica.name} needs a full resync: my master sent a command that only {runner} runs"
            effects += (Log("warning", text), CloseReplica(replica))
    return effects


def can_run_stream(replication: Replication, announced: Announcement, offset: int) -> bool:
    """Return whether a replica can run all commands from ``offset`` on."""
    backlog = replication.feed.backlog
    return backlog is None or all(
        offset > until
        for cause, until in backlog.unreadable_until.items()
        if cause is announced.family or cause in announced.lacked_types
    )
