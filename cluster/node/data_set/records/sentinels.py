"""Handles the start of a standalone master that the Sentinels have replaced in its absence.

Suppose that master A returns after the Sentinels have promoted B. They demote A only ten seconds later, and whatever
clients write to A until then is lost. So A refuses writes if its start has found that a replica has become a master. It
still answers PING, because Sentinels demote no server that is down.

If A starts with a declared restore, it obeys their REPLICAOF, or the ``replicaof`` of its start script, but does not
sync. It reports the best priority instead, and asks for a failover, which makes it the master again. It learns a
Sentinel's port from its hello message, connects only to the host that has published the message, and sends no password.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

import trio

from cluster.node.replication.peer_commands import PeerConnection, Reply
from cluster.sentinel import hello_message
from cluster.store.replication.replica import peer_ip

if TYPE_CHECKING:
    from cluster.node.server import Server

POLL_S: Final = 0.25
ANSWER_S: Final = 1
DEMOTION_S: Final = 30
"""The time for which a replaced master waits for its demotion, after which it accepts writes."""
FAILBACK_S: Final = 45
"""The time for a failback, after which the server syncs from the new master."""


class SentinelFailover:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._hellos: dict[str, hello_message.Hello] = {}
        """The latest hello messages, by the host that has published them."""

    def note_start(self) -> None:
        """Refuse writes if this master was replaced, and begin a failback if it starts with ``replicaof``."""
        server, state = self._server, self._server.replication.state
        if server.cluster is not None:
            return
        if state.is_replica:
            self._hold_backup()
        elif (successor := server.data.refill.successor) is not None and server.data.refill.replicas.was_monitored:
            text = "Refusing writes until the Sentinels make this server its replica."
            server.log.warning(f"{successor[0]}:{successor[1]} has been promoted. {text}")
            state.is_superseded = True
            server.conditions.refresh()
            server.nursery.start_soon(self._await_demotion, successor)

    async def _await_demotion(self, successor: tuple[str, int]) -> None:
        state = self._server.replication.state
        with trio.move_on_after(DEMOTION_S):
            while state.is_superseded and not await self._has_stepped_back(successor):
                await trio.sleep(POLL_S)
        self.accept_writes()

    async def _has_stepped_back(self, successor: tuple[str, int]) -> bool:
        """Return whether the successor follows this master, because the Sentinels have not completed the failover."""
        server = self._server
        with trio.move_on_after(ANSWER_S), contextlib.suppress(OSError, ValueError):
            with await PeerConnection.open(server, *successor, uses_tls=server.settings.tls_replication) as link:
                info = await link.fields_of(b"INFO", b"replication")
            return info.get("master_replid") == server.replication.state.replid
        return False

    def accept_writes(self) -> None:
        """End the wait for a demotion, because this server remains a master."""
        server, state = self._server, self._server.replication.state
        if state.is_superseded:
            server.log.warning("This master was not demoted. Accepting writes.")
            state.is_superseded = False
            server.conditions.refresh()

    # Declared restores --------------------------------------------------------------------------------------

    def before_replicaof(self, client_name: bytes) -> None:
        """Begin a failback if a Sentinel demotes this master, and its files must win. Any other REPLICAOF ends one."""
        state = self._server.replication.state
        state.holds_backup = False
        if client_name.startswith(b"sentinel-") and not state.is_replica:
            self._hold_backup()

    def _hold_backup(self) -> None:
        server = self._server
        if server.data.own_files.loaded.is_declared and server.data.discarded_files.are_undecided:
            server.replication.state.holds_backup = True
            server.log.warning("My data files were restored. Asking the Sentinels for my role back.")
            server.nursery.start_soon(self._fail_back)

    def note_message(self, client_address: str, channel: bytes, payload: bytes) -> None:
        """Note a PUBLISH during a failback."""
        if channel == b"__sentinel__:hello" and (hello := hello_message.parse(payload.decode("latin-1"))):
            self._hellos[peer_ip(client_address)] = hello

    async def _fail_back(self) -> None:
        state = self._server.replication.state
        with trio.move_on_after(FAILBACK_S):
            while state.holds_backup:
                if self._hellos:
                    with trio.move_on_after(ANSWER_S), contextlib.suppress(OSError):
                        await self._request_failover(*self._hellos.popitem())
                await trio.sleep(POLL_S)
        state.holds_backup = False

    async def _request_failover(self, host: str, hello: hello_message.Hello) -> None:
        """Send SENTINEL FAILOVER, if the Sentinel knows this server's priority, and could win an election."""
        server, state, name = self._server, self._server.replication.state, hello.master_name.encode("latin-1")
        uses_tls = server.settings.tls_replication
        with await PeerConnection.open(server, host, hello.port, uses_tls=uses_tls, logins=()) as link:
            questions = [(b"SENTINEL", word, name) for word in (b"MASTER", b"REPLICAS", b"CKQUORUM")]
            master, replicas, quorum = await link.ask(*questions)
            if isinstance(quorum, Exception):
                state.holds_backup &= not str(quorum).startswith(("NOAUTH", "NOPERM"))
                return
            is_first = isinstance(replicas, list) and any(
                (_field(each, b"runid"), _field(each, b"slave-priority")) == (server.run_id.encode(), b"1")
                for each in replicas
            )
            is_under_way = any(flag in _field(master, b"flags") for flag in (b"o_down", b"failover_in_progress"))
            if state.holds_backup and is_first and not is_under_way:
                (reply,) = await link.ask((b"SENTINEL", b"FAILOVER", name))
                outcome = f"It answers: {reply!a}" if isinstance(reply, Exception) else "It has begun."
                server.log.notice(f"Asked the Sentinel {host}:{hello.port} for a failover. {outcome}")


def _field(reply: Reply, name: bytes) -> bytes:
    """Return a field of a Sentinel's description of a server, or nothing."""
    pairs = zip(reply[::2], reply[1::2], strict=False) if isinstance(reply, list) else ()
    return next((value for key, value in pairs if key == name and isinstance(value, bytes)), b"")
