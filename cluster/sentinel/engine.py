"""The engine of one Sentinel: the adapter's inputs from connections, time and scripts. Commands use operations.py.

* Every input returns effects. Perform them soon and in order, after one save if one is among them. If the input was a
  client's command, send its reply after the effects.
* Call ``tick`` about every 100 ms, at slightly random intervals. Otherwise several Sentinels ask for votes at the same
  time.

``now_ms`` is monotonic, in whole milliseconds.

See the section "SENTINEL timer handler" of sentinel.c.
"""

from __future__ import annotations

import random
from typing import Final

from cluster.base.settings import decode_text, encode_text
from cluster.sentinel import election, failover, health, hello, hello_message, identities, info, instances, links
from cluster.sentinel.context import Context
from cluster.sentinel.effects import Effect, Event, KillScript, Level, Request, RequestKind, StartScript
from cluster.sentinel.state import (
    Connection,
    DataInstance,
    FailoverState,
    Flag,
    Instance,
    Master,
    OtherSentinel,
    SentinelState,
    master_of,
)

_ACCEPTABLE: tuple[bytes, ...] = (b"PONG", b"LOADING", b"MASTERDOWN")
"""Beginnings of the answers to PING that show an instance as available."""
_CAUSES_DECISION: Final = (RequestKind.IS_MASTER_DOWN, RequestKind.INFO)
"""Answers that a failover waits for: each one is used at once. Redis waits for the next tick, half a second in all."""

SAVE_AGAIN_MS: Final = 10_000
"""The time after which a state that could not be saved is saved again."""


class SentinelEngine:
    """The adapter and the commands may read ``state``, but only this package changes it."""

    def __init__(self, state: SentinelState, rng: random.Random, now_ms: int) -> None:
        self.state = state
        self.ctx = Context(state, rng, now_ms)
        self._last_tick_ms = self._started_ms = now_ms
        self._last_save_ms: int | None = None

    def started(self, now_ms: int) -> list[Effect]:
        """Log the id and the masters of the configuration file. Choose an id if the file has none."""
        self.ctx.now_ms = now_ms
        health.forgive(self.ctx, now_ms - self._last_tick_ms)  # The engine was created before the rest of the process.
        self._last_tick_ms = now_ms
        if not self.state.my_id:
            self.state.my_id = f"{self.ctx.rng.getrandbits(160):040x}"
        self.ctx.needs_save = True
        self.ctx.log(Level.WARNING, f"Sentinel ID is {self.state.my_id}")
        for master in self.state.masters.values():
            self.ctx.event_about(Level.WARNING, "+monitor", master, f" quorum {master.quorum}")
        return self.ctx.take()

    # Connections --------------------------------------------------------------------------------------------

    def connected(self, connection: Connection, local_ip: str, now_ms: int) -> list[Effect]:
        """Note that a requested connection is up. ``local_ip`` is the address of this process on it."""
        self.ctx.now_ms = now_ms
        connection.local_ip = local_ip
        links.note_acceptance(connection)
        links.ask_id(self.ctx, connection)
        links.send_waiting_hellos(self.ctx, connection)
        return self.ctx.take()

    def disconnected(
        self, connection: Connection, now_ms: int, *, in_order: bool = False, is_refused: bool = False
    ) -> list[Effect]:
        """Note that a connection failed or was lost. For a connection that the engine closed, this does nothing.

        ``in_order``: the instance has closed it. ``is_refused``: no process listens on the port of the instance.
        """
        self.ctx.now_ms = now_ms
        links.note_loss(connection, now_ms, in_order=in_order, is_refused=is_refused)
        master = connection.link.owners[0]
        if is_refused and isinstance(master, Master) and not master.flags & Flag.S_DOWN and not self.ctx.is_tilted:
            if health.has_crashed(master):
                self._check_health(master)
            elif master.link.has_hung_up:
                links.ask_replicas(self.ctx, master)  # They know whether the master is gone.
        return self.ctx.take()

    def answered(self, connection: Connection, request: Request, reply: object, now_ms: int) -> list[Effect]:
        """Handle the answer to a command: bytes, an integer, a list, None, or an exception for an error."""
        self.ctx.now_ms = now_ms
        link, instance = connection.link, request.instance
        links.count_command(connection, request.kind, -1)
        if connection is link.commands:
            if instance in link.owners:
                self._handle_answer(connection, request, reply)
                if request.kind in _CAUSES_DECISION and not self.ctx.fails_over_like_redis:
                    self._decide(master_of(instance))
        elif connection is link.pubsub:
            if request.kind is RequestKind.SUBSCRIBE and isinstance(reply, Exception):
                # Operators see the flag ``disconnected``, for example without a login.
                links.close(self.ctx, connection)
        return self.ctx.take()

    def _handle_answer(self, connection: Connection, request: Request, reply: object) -> None:
        ctx, instance, kind = self.ctx, request.instance, request.kind
        if kind is RequestKind.PING:
            self._handle_pong(instance, reply)
        elif kind is RequestKind.INFO and isinstance(instance, DataInstance):
            instance.info_is_pending = False
            if isinstance(reply, bytes):
                connection.has_info = True
                info.receive(ctx, instance, reply)
        elif kind is RequestKind.MY_ID and isinstance(reply, bytes):
            connection.run_id = decode_text(reply)
            for master in ctx.state.masters.values():
                identities.drop_double_sentinels(ctx, master)
        elif kind is RequestKind.PUBLISH:
            instance.last_publish_ms = ctx.now_ms
            instance.hello_is_pending = False
        elif kind is RequestKind.IS_MASTER_DOWN and isinstance(instance, OtherSentinel):
            if request.about is instance.master.address:  # Otherwise the master was replaced after the question.
                health.answer_received(ctx, instance, reply)
        elif kind is RequestKind.FAILOVER and isinstance(instance, Master):
            failover.handover_answered(ctx, instance, reply)

    def _handle_pong(self, instance: Instance, reply: object) -> None:
        link = instance.link
        text = encode_text(str(reply)) if isinstance(reply, Exception) else reply
        if isinstance(text, bytes):
            if text.startswith(_ACCEPTABLE):
                link.last_available_ms = self.ctx.now_ms
                link.active_ping_ms = link.lost_ms = None
                if text.startswith(b"PONG"):
                    instance.flags &= ~Flag.MASTER_REBOOT
            elif text.startswith(b"BUSY") and instance.flags & Flag.S_DOWN:
                if not instance.flags & Flag.SCRIPT_KILL_SENT:
                    links.send(self.ctx, instance, RequestKind.IGNORED, "SCRIPT", "KILL")
                    instance.flags |= Flag.SCRIPT_KILL_SENT
        link.last_pong_ms = self.ctx.now_ms

    def published(self, connection: Connection, message: object, now_ms: int) -> list[Effect]:
        """Handle data from a Pub/Sub connection: a hello message, or the confirmation of the subscription."""
        self.ctx.now_ms = now_ms
        if connection is connection.link.pubsub:
            connection.link.pubsub_activity_ms = now_ms
            match message:
                case [b"message", bytes(), hello_message.ROLLBACK_NOTICE]:
                    links.close(self.ctx, connection)  # Its end must not count as the sign of a crash.
                case [b"message", bytes(), bytes(payload)]:
                    hello.receive(self.ctx, decode_text(payload), hello.Origin.CHANNEL)
        return self.ctx.take()

    def hello_received(self, payload: str, now_ms: int, *, is_trusted: bool = True) -> list[Effect]:
        """Handle a hello message that another Sentinel sent with PUBLISH to this one."""
        self.ctx.now_ms = now_ms
        hello.receive(self.ctx, payload, hello.Origin.ADMINISTRATOR if is_trusted else hello.Origin.CLIENT)
        return self.ctx.take()

    def resolved(self, hostname: str, ip: str, now_ms: int) -> list[Effect]:
        """Handle the result of a look-up. ``ip`` is empty if the look-up failed."""
        self.ctx.now_ms = now_ms
        if self.ctx.looked_up(hostname, ip):
            instances.note_new_ip(self.ctx, hostname)
        return self.ctx.take()

    def config_saved(self, now_ms: int, *, took_ms: int, is_saved: bool) -> None:
        """Note that SaveConfig was performed, and whether it succeeded. The disk needed ``took_ms``."""
        ctx = self.ctx
        ctx.now_ms = now_ms
        if not is_saved and self._last_save_ms is None:
            self.state.forgotten_epoch = None  # An earlier process may have been unable to save, too.
        self.state.is_saved = is_saved
        self._last_save_ms = now_ms
        if 0 < took_ms <= self.state.timings.election_timeout:  # Otherwise the next tick finds a stall.
            self._last_tick_ms += took_ms
            health.forgive(ctx, took_ms)

    # Time ---------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> list[Effect]:
        """Do the periodic work: connections, PING and INFO, failure detection, failovers, scripts."""
        ctx = self.ctx
        ctx.now_ms = now_ms
        elapsed_ms, self._last_tick_ms = now_ms - self._last_tick_ms, now_ms
        health.notice_stall(ctx, elapsed_ms)
        election.end_listening(ctx, self._started_ms)
        if not self.state.is_saved and ctx.age_ms(self._last_save_ms) >= SAVE_AGAIN_MS:
            ctx.needs_save = True
        for master in tuple(self.state.masters.values()):
            self._look_after(master)
            for instance in (*master.replicas.values(), *master.sentinels.values()):
                self._look_after(instance)
            if master.failover_state is FailoverState.UPDATE_CONFIG:
                failover.finish(ctx, master)
        self._run_scripts()
        return ctx.take()

    def _look_after(self, instance: Instance) -> None:
        ctx = self.ctx
        if instance.link.is_disconnected:
            links.reconnect(ctx, instance)
        links.send_periodic_commands(ctx, instance)
        if ctx.is_tilted:
            if not health.end_tilt(ctx):
                return
            for master in self.state.masters.values():
                failover.abort_if_outdated(ctx, master)
        self._check_health(instance)

    def _check_health(self, instance: Instance) -> None:
        """Decide whether an instance is down, and what follows for a master."""
        health.check_subjectively_down(self.ctx, instance)
        if isinstance(instance, Master):
            self._decide(instance)
            health.ask_others(self.ctx, instance)

    def _decide(self, master: Master) -> None:
        """Decide whether a master is objectively down, and advance its failover as far as possible."""
        ctx = self.ctx
        if ctx.is_tilted or health.causes_tilt(ctx, ctx.now_ms - self._last_tick_ms):
            return  # After a stall, old answers can arrive before the tick that begins TILT.
        health.check_objectively_down(ctx, master)
        if failover.start_if_needed(ctx, master):
            health.ask_others(ctx, master, at_once=True)
        failover.advance(ctx, master)

    # Scripts ------------------------------------------------------------------------------------------------

    def _run_scripts(self) -> None:
        ctx = self.ctx
        for job in ctx.scripts.take_due(ctx.now_ms):
            ctx.emit(StartScript(job.job_id, job.argv))
        for job in ctx.scripts.overdue(ctx.now_ms, self.state.timings.script_max_runtime):
            ctx.event(Level.WARNING, "-script-timeout", f"{job.argv[0]} {job.pid}")
            ctx.emit(KillScript(job.pid))

    def script_started(self, job_id: int, pid: int) -> list[Effect]:
        """Note the process id of a script that was started."""
        job = self.ctx.scripts.find(job_id)
        if job is not None:
            job.pid = pid
        return [Event(Level.DEBUG, "+script-child", str(pid))]

    def script_ended(self, job_id: int, *, status: int, signal: int, now_ms: int) -> list[Effect]:
        """Handle the end of a script. Status 2 also means that the script could not be started."""
        ctx = self.ctx
        ctx.now_ms = now_ms
        job = ctx.scripts.find(job_id)
        if job is not None:
            if job.pid:
                ctx.event(Level.DEBUG, "-script-child", f"{job.pid} {status} {signal}")
            delay_ms = self.state.timings.script_retry_delay
            if not ctx.scripts.end(job, status=status, signal=signal, now_ms=now_ms, retry_delay_ms=delay_ms):
                ctx.event(Level.WARNING, "-script-error", f"{job.argv[0]} {signal} {status}")
        return ctx.take()
