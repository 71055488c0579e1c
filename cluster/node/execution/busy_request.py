"""A request with a busy script, which the cluster bus can interrupt with a role change.

A request's writes enter the replication stream when it ends, so until then the data is ahead of the offset. Suppose
that master A is at offset 100, its script has set a key, and replica B takes over at 100. If A became a replica now,
B would accept a partial resync, and only A would have the key. Three rules prevent that:

* A manual failover waits for a request that has unreplicated writes.
* A script that has not written when a failover begins may not start to write.
* Replication changes its role only between requests. After a forced failover, A's offset then includes the script,
  so A needs a full sync and reports the lost write. The script's client is disconnected without a reply.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.base.unexpected_exceptions import attempt
from cluster.store.sessions.session import ReplyMode

if TYPE_CHECKING:
    from cluster.node.execution.script_calls import ScriptRun
    from cluster.node.server import Server


class BusyRequest:
    """One request, from the moment at which a script becomes busy until the request's writes are replicated."""

    def __init__(self, server: Server, run: ScriptRun) -> None:
        self._server = server
        self._run = run
        transaction = run.caller.executing
        # Earlier scripts of a transaction have left effects if they wrote. Later ones set this themselves.
        self.has_unreplicated_writes = run.has_written or (
            transaction is not None
            and (
                bool(server.keyspace.effects)
                or any(cmd.is_may_replicate and not cmd.runs_script for cmd, _argv in transaction.queue)
            )
        )
        """True if a script of the request has written, or its transaction has a write command."""
        self._deferred: list[Callable[[], None]] = []
        self._is_fenced = False

    def refuses_first_write(self) -> bool:
        """Return whether a replica may already rely on the present offset being this master's last."""
        return not self.has_unreplicated_writes and (self._is_fenced or self._server.pauses.holds_stream())

    def note_refusal(self) -> None:
        """Refuse later writes too, even if the failover times out: a script that catches the error must not half run.

        A plain client's library does not know TRYAGAIN, but retries on a closed connection.
        """
        self._is_fenced = True
        caller, plain = self._run.caller, self._server.plain
        if caller.is_plain and plain is not None:
            caller.reply_mode = ReplyMode.OFF
            plain.disconnect(caller)

    def note_demotion(self) -> None:
        """Disconnect the caller if the new master lacks its writes."""
        self._is_fenced = True
        if self.has_unreplicated_writes:
            self._server.log.warning("This master was replaced during a busy script, whose writes will be lost.")
            self._server.sessions.close(self._run.caller)

    def defer(self, change: Callable[[], None]) -> None:
        """Call ``change`` when the request has ended."""
        self._deferred.append(change)

    def end(self) -> None:
        for change in self._deferred:
            attempt(self._server.report_exception, change)
