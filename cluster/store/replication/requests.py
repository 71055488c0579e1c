"""A replica's request for synchronisation (PSYNC, SYNC): whether it is allowed, and what the replica gets.

The commands parse the arguments, and call these functions in the order of a request: :func:`take_over` for PSYNC with
FAILOVER, then :func:`examine`, :func:`admit` and :func:`synchronise`.

A server that is not in sync with its own master, or that is failing over, serves no replica.

See Redis 7.0 replication.c (syncCommand).
"""

from __future__ import annotations

from cluster.base.errors import OTHER_PROCESS, CommandError
from cluster.store.replication.effects import AttachReplica, Effect, Log, SendToReplica
from cluster.store.replication.foreign_commands import can_run_stream
from cluster.store.replication.manager import Replication
from cluster.store.replication.psync import FULL_RESYNC_ID, continue_reply, psync_refusal
from cluster.store.replication.replica import Capability, RdbRequirement, Replica, ReplicaState, replica_name
from cluster.store.replication.server_view import ReplicaSession
from cluster.store.replication.state import FailoverState


def take_over(replication: Replication, session: ReplicaSession, replid: str, offset: int, now_ms: int) -> list[Effect]:
    """Become master at the request of this server's master. Raises CommandError if that would lose data.

    Like ``unset_master``, this needs a caller that has executed what the master has sent.
    """
    state = replication.state
    if not state.is_replica:
        # A Sentinel may have promoted this server first, with all of the sender's writes. After Redis's refusal, the
        # sender would be a second master, and lose the writes that it accepts until its demotion.
        spans = [span for span in state.ancestors if span.replid == state.replid2 == replid.lower()]
        # A span ends before a command that has failed, unless this server has restarted as a master since.
        if state.has_synchronised and any(0 < offset <= span.offset + 1 for span in spans):
            return []
        raise CommandError(b"ERR PSYNC FAILOVER can't be sent to a master.")
    if replid.lower() != state.replid.lower():
        raise CommandError(b"ERR PSYNC FAILOVER replid must match my replid.")
    if not state.has_complete_data:
        # Loading a snapshot has failed. Our master would become our replica and replace its data by our incomplete
        # copy.
        raise CommandError(b"ERR PSYNC FAILOVER can't be sent to a replica without a complete data set.")
    if state.failed_command:
        raise CommandError(b"ERR PSYNC FAILOVER can't be sent to a replica that could not run a command of its master.")
    replication.role.unset_master(now_ms)
    client = replication.server_view.describe_session(session)
    replication.effects.append(Log("notice", f"MASTER MODE enabled (failover request from '{client}')"))
    return replication.take()


def examine(replication: Replication, session: ReplicaSession, replid: str, offset: int, now_ms: int) -> list[Effect]:
    """Check whether the replica has data that this master has lost in a restart. Then :func:`admit` refuses it."""
    announced = replication.feed.announcement(session.id)
    replication.guard.examine(announced, replica_name(session, announced), replid.lower(), offset, now_ms)
    return replication.take()


def admit(replication: Replication, session: ReplicaSession) -> str:
    """Return the name of the replica for log lines. Raises CommandError if this server cannot serve it now."""
    state = replication.state
    announced = replication.feed.announcement(session.id)
    if state.failover is FailoverState.IN_PROGRESS:
        raise CommandError(b"NOMASTERLINK Can't SYNC while failing over")
    if state.is_replica and not state.link_up:
        raise CommandError(b"NOMASTERLINK Can't SYNC while not connected with my master")
    if state.awaits_election:
        raise CommandError(b"NOMASTERLINK Can't SYNC before the durable shard has elected its master")
    if state.is_other_process(announced.node_id, announced.run_id):
        raise CommandError(OTHER_PROCESS)
    if state.refuses_replicas:
        raise CommandError(b"NOMASTERLINK Can't SYNC while a replica may have data that this master has lost")
    if announced.refusal:
        raise CommandError(announced.refusal)
    if session.output_bytes():
        raise CommandError(b"ERR SYNC and PSYNC are invalid with pending output")
    if announced.requirement is not RdbRequirement.NONE and Capability.EOF not in announced.capabilities:
        raise CommandError(b"ERR Filtered replica requires EOF capability")
    return replica_name(session, announced)


def synchronise(
    replication: Replication, session: ReplicaSession, replid: str, offset: int, now_ms: int
) -> list[Effect]:
    """Continue the stream at ``offset`` if possible, else start a full synchronisation."""
    feed = replication.feed
    announced = feed.announcement(session.id)
    feed.settle()
    name = replica_name(session, announced)
    backlog = None if _exceeds_backlog_size(replication, replid, offset) else feed.backlog
    refusal = psync_refusal(replication.state, backlog, replid, offset, name)
    if not refusal and not can_run_stream(replication, announced, offset):
        refusal = [Log("notice", f"Replica {name} cannot run a command in the backlog.")]
    if refusal:
        replication.effects.extend(refusal)
        if not replid.startswith(FULL_RESYNC_ID):
            replication.sync_partial_err += 1
        return synchronise_fully(replication, session, now_ms)
    assert backlog is not None
    sending = f"Sending {backlog.next_offset - offset} bytes of backlog starting from offset {offset}."
    replication.effects.append(Log("notice", f"Partial resynchronization request from {name} accepted. {sending}"))
    replication.sync_partial_ok += 1
    replica = _attach(replication, session, ReplicaState.ONLINE, now_ms)
    replica.cursor = offset
    reply = continue_reply(replication.state.replid, psync2=Capability.PSYNC2 in announced.capabilities)
    replication.effects.append(SendToReplica(replica, reply))
    feed.add(replica)
    feed.refresh_good_replicas(now_ms)
    return replication.take()


def _exceeds_backlog_size(replication: Replication, replid: str, offset: int) -> bool:
    """Return True if a replica may not continue, although the backlog has kept its offset to find lost writes.

    As in Redis, repl-backlog-size decides: tests of applications exceed it to get a full synchronisation. There are two
    exceptions. After a failover, the other members of the shard ask with the former replication id, and may
    continue. In a durable shard, a replica that loads a snapshot would be missing from the majority.
    """
    state = replication.state
    is_exception = replid.lower() == state.replid2.lower() or state.rules.is_durable
    return not is_exception and replication.feed.is_only_kept(offset)


def synchronise_fully(
    replication: Replication, session: ReplicaSession, now_ms: int, *, pre_psync: bool = False
) -> list[Effect]:
    """Start a full synchronisation. ``pre_psync``: the replica has sent SYNC, and knows no offsets."""
    replica = _attach(replication, session, ReplicaState.WAIT_BGSAVE_START, now_ms)
    replica.pre_psync = pre_psync
    replication.full_sync.request(replica)
    return replication.take()


def _attach(replication: Replication, session: ReplicaSession, state: ReplicaState, now_ms: int) -> Replica:
    """Create the record of a replica. Its connection gets the record before anything is sent to it."""
    announced = replication.feed.announcement(session.id)
    replica = Replica(session, announced, state, since_ms=now_ms, ack_ms=now_ms, is_reader=announced.is_reader)
    replication.effects.append(AttachReplica(replica))
    return replica
