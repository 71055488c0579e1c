"""Applies the events on one connection to the master to this server's replication state.

This module joins the protocol (:class:`MasterHandshake`) with the server's replication state (:class:`Replication`):
what to send, whether the next attempt begins at once, and when the data set counts as complete. The node's link
(node/replication/master_link.py) performs the protocol's actions, and the effects of their outcomes.

The adapter opens the connection, stores the snapshot, and replaces the data set by it. It reports the steps of the load
to :class:`Replication`, in this order: ``begin_load``, ``attach_to_new_history`` as soon as the old data is given up,
and :meth:`MasterConnection.snapshot_loaded`.

After :meth:`close` no method changes the replication state.

See Redis 7.0 replication.c (syncWithMaster, readSyncBulkPayload).
"""

from __future__ import annotations

from cluster.base.settings import Settings
from cluster.store.replication.effects import Effect, Log
from cluster.store.replication.link import (
    Action,
    ContinueStream,
    ExpectSnapshot,
    GiveUp,
    HandshakeOptions,
    MasterHandshake,
)
from cluster.store.replication.manager import Replication
from cluster.store.replication.replica import NODE_ID_PREFIX, RUN_ID_PREFIX, SKIPS_PUBLISH
from cluster.store.replication.state import NO_OFFSET, FailoverState, LinkState
from cluster.store.replication.whole_stream import SOURCE_PORT_PREFIX


def announced_port(settings: Settings) -> int:
    """Return the port under which a replica introduces itself to its master."""
    return settings.replica_announce_port or (settings.tls_replication and settings.tls_port) or settings.port


class MasterConnection:
    """An attempt to follow the master, and the link that results from it."""

    def __init__(self, replication: Replication) -> None:
        self._replication = replication
        self.handshake = MasterHandshake(HandshakeOptions(listening_port=0))
        self.is_closed = False
        self.has_stream = False
        """True after a synchronisation: all further bytes are the command stream."""
        self._expected = ("", NO_OFFSET)

    def close(self) -> None:
        """Note that the adapter has closed the connection."""
        self.is_closed = True

    # --- the handshake -----------------------------------------------------------------------------------------------

    def opened(
        self, login: tuple[bytes, bytes], *, loads_directly: bool, source_port: int = 0, offers_data: bool = False
    ) -> list[Action]:
        """Begin the handshake with a user and a password. ``loads_directly``: a snapshot is parsed without a file.

        A ``source_port`` asks the master for the promise of whole_stream.py.
        """
        settings, state = self._replication.settings, self._replication.state
        cached = state.cached_master
        node_id = self._replication.state.node_id
        names = [NODE_ID_PREFIX + node_id.encode(), SKIPS_PUBLISH] if node_id else []
        names += [RUN_ID_PREFIX + b"%d" % state.run_id] if state.run_id else []
        names += [SOURCE_PORT_PREFIX + b"%d" % source_port] if source_port else []
        self.handshake = MasterHandshake(
            HandshakeOptions(
                listening_port=announced_port(settings),
                announced_ip=settings.replica_announce_ip,
                user=login[0],
                password=login[1],
                replid=cached.replid if cached is not None else None,
                next_offset=cached.applied_offset + 1 if cached is not None else NO_OFFSET,
                failover=state.failover is FailoverState.IN_PROGRESS,
                load_target="to parser" if loads_directly else "to disk",
                capabilities=(*self._replication.guard.capabilities(), *names),
                offers_data=offers_data,
                follows_failing_disk=state.rules.is_durable,  # The shard may need this replica for an election.
            )
        )
        return self.handshake.connected()

    def receive(self, data: bytes, now_ms: int) -> list[Action]:
        """Process bytes that precede the command stream."""
        self.note_activity(now_ms)
        actions = self.handshake.receive(data)
        required = self._replication.state.required_replid
        for action in () if required is None else actions:
            if isinstance(action, ContinueStream | ExpectSnapshot) and (not required or action.replid != required):
                return [
                    Log(
                        "notice",
                        "Not syncing, because that node is not known as the elected master of the durable shard.",
                    ),
                    GiveUp(),
                ]
        if (
            any(isinstance(each, ExpectSnapshot) for each in actions)
            and self._replication.server_view.is_master_unconfirmed()
        ):
            return [
                Log("notice", "Not syncing until my master answers on the cluster bus, so that my data stays."),
                GiveUp(),
            ]
        return actions

    def show_progress(self) -> None:
        """Copy the handshake's state to the server's. Call this after the actions of a step were performed.

        The transfer and the stream set their states themselves.
        """
        if not self.is_closed and self.handshake.state.is_handshake:
            self._replication.state.link = self.handshake.state

    def note_activity(self, now_ms: int) -> None:
        """Note that the master has sent something, or that the load of its snapshot makes progress."""
        state = self._replication.state
        state.link_last_io_ms = now_ms
        if state.transfer is not None:
            state.transfer.last_io_ms = now_ms

    # --- outcomes ----------------------------------------------------------------------------------------------------

    def continue_stream(self, replid: str | None, now_ms: int) -> list[Effect]:
        """Continue from the position that this server has: the master accepted a partial synchronisation."""
        self._end_failover()
        self._replication.role.partial_sync_accepted(replid, now_ms)
        self.has_stream = True
        return self._replication.take()

    def expect_snapshot(self, replid: str, offset: int, now_ms: int) -> list[Effect]:
        """Prepare for a full synchronisation, which the master has announced."""
        self._end_failover()
        self._expected = (replid, offset)
        self._replication.role.begin_transfer(now_ms)
        return self._replication.take()

    def snapshot_loaded(self, database: int, now_ms: int) -> list[Effect]:
        """Adopt the history of the loaded snapshot. ``database`` is the one that is selected in the stream then.

        If the master was changed during the load, the effects close the connection.
        """
        replid, offset = self._expected
        self.has_stream = True
        self._replication.role.full_sync_loaded(replid, offset, database, now_ms)
        return self._replication.take()

    def give_up(self, retry_at_once: bool, now_ms: int) -> list[Effect]:
        """End an attempt that the handshake has given up."""
        replication = self._replication
        if self.handshake.state is LinkState.RECEIVE_PSYNC_REPLY:
            replication.failover.abort("Failover target rejected psync request", now_ms)
        # After a failover was aborted, this server is a master again, and its link is closed.
        if replication.state.is_replica and not self.is_closed:
            if replication.guard.refused(self.handshake.refusal, now_ms) or retry_at_once:
                replication.role.retry_link(now_ms)
            else:
                replication.role.cancel_link()
        return replication.take()

    def failed(self, reason: str) -> list[Effect]:
        """End a failed attempt. The cron starts the next one."""
        if self.is_closed:
            return []
        self._log(reason)
        self._replication.role.cancel_link()
        return self._replication.take()

    def lost(self, reason: str, now_ms: int, *, in_order: bool = False) -> list[Effect]:
        """Handle the end of the connection. ``in_order``: a FIN has ended it, and all bytes before that were read."""
        if self.is_closed:
            return []
        replication = self._replication
        if self.has_stream:
            self._judge_end(in_order)
            replication.role.link_lost(now_ms)
        elif replication.state.link is LinkState.TRANSFER:
            doing = "trying to sync with" if self.handshake.in_transfer else "reading bulk count from"
            self._log(f"I/O error {doing} MASTER: {reason}")
            replication.role.retry_link(now_ms)
        else:
            self._log(f"Failed to read response from the server: {reason}")
            if self.handshake.state is LinkState.RECEIVE_PSYNC_REPLY:
                self._log("Master did not reply to PSYNC, will try later")
                replication.failover.abort("Failover target rejected psync request", now_ms)
            else:
                self._log("Master did not respond to command during SYNC handshake")
            if replication.state.is_replica:
                replication.role.cancel_link()
        return replication.take()

    def _judge_end(self, in_order: bool) -> None:
        """Note whether the end of the stream proves that this replica has every write (whole_stream.py)."""
        state, run_id = self._replication.state, self.handshake.promising_run_id
        if run_id is None or state.master is None:
            return
        is_applied = state.master.applied_offset == state.master.read_offset and not state.failed_command
        state.whole_stream_run_id = run_id if in_order and is_applied else None
        verdict = "has all of its writes" if state.has_whole_stream else "may lack its last writes"
        text = f"The master has closed the replication link. This replica {verdict}."
        self._replication.effects.append(Log("notice", text))

    def _log(self, text: str) -> None:
        self._replication.effects.append(Log("warning", text))

    def _end_failover(self) -> None:
        if self._replication.state.failover is FailoverState.IN_PROGRESS:
            self._replication.failover.finish()
