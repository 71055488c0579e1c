"""The replica's protocol with its master, from the first PING to the first byte of the stream.

This is a state machine without I/O: it gets bytes from the master and returns actions. The actions say what to send and
log, and whether the master continues the stream or sends a snapshot. The data of the snapshot passes through and is not
stored.

No input raises an exception: invalid input ends in :class:`GiveUp`, and no action follows. All bytes after the
handshake or the snapshot belong to the stream, whatever the chunks of input are.

See Redis 7.0 replication.c (syncWithMaster, slaveTryPartialResynchronization, readSyncBulkPayload).
"""

from __future__ import annotations

import attrs

from cluster.base.settings import encode_text
from cluster.store.replication.effects import Log, LogLevel, Value
from cluster.store.replication.state import NO_OFFSET, REPLICATION_ID_LENGTH, LinkState
from cluster.store.replication.unit_encoding import encode_command
from cluster.store.replication.whole_stream import promising_run_id

REPLY_LINE_MAX_BYTES = 64 * 1024
"""The longest valid status line from a master."""

PING_WITH_DATA = b"Ping"
"""The spelling by which a starting master tells a replica that may refill it from a client."""
EOF_MARK_BYTES = 40
_FORMATS = (b"capa", b"any-family", b"capa", b"json", b"version", b"9.1.2")
"""Valkey sends expiring fields only to a replica of version 9. Redis refuses the option, which therefore comes last."""
_ANONYMOUS_ARGUMENTS_MAX = 8
"""Before a login, a master answers a request of more than ten words by closing the connection, and not with NOAUTH."""


@attrs.frozen
class HandshakeOptions:
    """The data that a replica sends about itself, and its credentials."""

    listening_port: int
    announced_ip: str = ""
    user: bytes = b""
    password: bytes = b""
    replid: str | None = None
    """The replication id of the history that this replica has. None requests a full synchronisation."""
    next_offset: int = NO_OFFSET
    """The first byte of this history that is missing here."""
    failover: bool = False
    """True if this server passes its role as master to the other one."""
    load_target: str = "to disk"
    """The destination of the snapshot in log lines: ``to disk`` or ``to parser``."""
    capabilities: tuple[bytes, ...] = ()
    """Further values of REPLCONF capa."""
    offers_data: bool = False
    """True if the handshake goes on after LOADING, so that a starting master learns this replica's address."""
    follows_failing_disk: bool = False
    """True if the handshake goes on after the master has answered PING with MISCONF."""


# --- actions ---------------------------------------------------------------------------------------------------------


class Send(Value):
    data: bytes


class GiveUp(Value):
    """The attempt has failed. ``retry_at_once`` is True if the transfer had begun; otherwise the cron tries again."""

    retry_at_once: bool = False


class ContinueStream(Value):
    """The master continues the stream from the requested offset, under the new id ``replid`` if it sent one."""

    replid: str | None


class ExpectSnapshot(Value):
    """A full synchronisation follows. ``offset`` is NO_OFFSET if the master did not send a valid one (old protocol)."""

    replid: str
    offset: int


class SnapshotHeader(Value):
    """The snapshot begins. ``size_bytes`` is None if an end mark follows it."""

    size_bytes: int | None


class SnapshotData(Value):
    data: bytes


class SnapshotEnd(Value):
    """The snapshot is complete. ``streamed``: the master waits for an ACK before it sends the stream."""

    streamed: bool


class StreamData(Value):
    data: bytes


Action = (
    Send | Log | GiveUp | ContinueStream | ExpectSnapshot | SnapshotHeader | SnapshotData | SnapshotEnd | StreamData
)


class MasterHandshake:
    """An attempt to synchronise with a master, on one connection."""

    def __init__(self, options: HandshakeOptions) -> None:
        self.options = options
        self.state = LinkState.CONNECTING
        self.in_transfer = False
        """True between the header and the end of the snapshot."""
        self.refusal = b""
        """The error by which the master has temporarily refused PSYNC, if any."""
        self.promising_run_id: int | None = None
        """The run id of a master that has promised to end only a whole stream in order (whole_stream.py)."""
        self._buffer = b""
        self._ended = False
        self._pending_capa_replies = 0
        self._left_bytes = 0
        self._eof_mark = b""

    def connected(self) -> list[Action]:
        """Begin the handshake on a new connection, with a PING."""
        self.state = LinkState.RECEIVE_PING_REPLY
        ping = PING_WITH_DATA if self.options.offers_data else b"PING"
        return [Log("notice", "Non blocking connect for SYNC fired the event."), Send(encode_command((ping,)))]

    def receive(self, data: bytes) -> list[Action]:
        """Process bytes from the master, in chunks of any size."""
        actions: list[Action] = []
        self._buffer += data
        while self._buffer and not self._ended and self._step(actions):
            pass
        if self._ended:
            self._buffer = b""
        return actions

    def _step(self, actions: list[Action]) -> bool:
        """Process the next line, or other data; return False if more bytes are needed."""
        if self.in_transfer:
            return self._take_snapshot(actions)
        if self.state is LinkState.CONNECTED:
            actions.append(StreamData(self._buffer))
            self._buffer = b""
            return True
        line, newline, rest = self._buffer.partition(b"\n")
        if not newline:
            if len(line) > REPLY_LINE_MAX_BYTES:
                self._give_up(actions, "Failed to read response from the server: line too long")
            return False
        self._buffer = rest
        self._take_line(line.removesuffix(b"\r"), actions)
        return True

    # --- lines -------------------------------------------------------------------------------------------------------

    def _take_line(self, line: bytes, actions: list[Action]) -> None:
        match self.state:
            case LinkState.RECEIVE_PING_REPLY:
                self._ping_reply(line, actions)
            case LinkState.RECEIVE_AUTH_REPLY:
                if line.startswith(b"-"):
                    self._give_up(actions, f"Unable to AUTH to MASTER: {_text(line)}")
                else:
                    self.state = LinkState.RECEIVE_PORT_REPLY
            case LinkState.RECEIVE_PORT_REPLY if line.startswith(b"-LOADING"):
                # The load may end before PSYNC, and the master would then know neither the port nor the capabilities.
                self._give_up(actions, f"Error reply to REPLCONF from master: '{_text(line)}'")
            case LinkState.RECEIVE_PORT_REPLY:
                self._tolerate(line, "listening-port", actions)
                self.state = LinkState.RECEIVE_IP_REPLY if self.options.announced_ip else LinkState.RECEIVE_CAPA_REPLY
            case LinkState.RECEIVE_IP_REPLY:
                self._tolerate(line, "ip-address", actions)
                self.state = LinkState.RECEIVE_CAPA_REPLY
            case LinkState.RECEIVE_CAPA_REPLY:
                if not line.endswith(b"option: version"):
                    self._tolerate(line, "capa", actions)
                self.promising_run_id = promising_run_id(line)  # The last reply is that to the source port.
                self._pending_capa_replies -= 1
                if not self._pending_capa_replies:
                    self._send_psync(actions)
            case LinkState.RECEIVE_PSYNC_REPLY:
                if line:  # Empty lines only keep the connection alive.
                    self._psync_reply(line, actions)
            case LinkState.TRANSFER:
                self._snapshot_header(line, actions)
            case _:
                self._give_up(actions, f"syncWithMaster(): state machine error, state is {self.state.name}")

    def _ping_reply(self, line: bytes, actions: list[Action]) -> None:
        # Old versions use other texts to request a password. Such a server is a master too.
        is_master = line.startswith((b"+", b"-NOAUTH", b"-NOPERM", b"-ERR operation not permitted"))
        is_master |= self.options.offers_data and line.startswith(b"-LOADING")
        if not is_master and not (self.options.follows_failing_disk and line.startswith(b"-MISCONF")):
            self._give_up(actions, f"Error reply to PING from master: '{_text(line)}'")
            return
        actions.append(Log("notice", "Master replied to PING, replication can continue..."))
        options = self.options
        commands: list[tuple[bytes, ...]] = []
        if options.password:
            words = (b"AUTH", options.user, options.password) if options.user else (b"AUTH", options.password)
            commands.append(words)
        commands.append((b"REPLCONF", b"listening-port", b"%d" % options.listening_port))
        if options.announced_ip:
            commands.append((b"REPLCONF", b"ip-address", encode_text(options.announced_ip)))
        further = [word for name in options.capabilities for word in (b"capa", name)]
        capa = (b"capa", b"eof", b"capa", b"psync2", *further, *_FORMATS)
        size = _ANONYMOUS_ARGUMENTS_MAX if line.startswith(b"-NOAUTH") and not options.password else len(capa)
        capa_commands = [(b"REPLCONF", *capa[start : start + size]) for start in range(0, len(capa), size)]
        self._pending_capa_replies = len(capa_commands)
        actions.append(Send(b"".join(map(encode_command, commands + capa_commands))))
        self.state = LinkState.RECEIVE_AUTH_REPLY if options.password else LinkState.RECEIVE_PORT_REPLY

    @staticmethod
    def _tolerate(line: bytes, option: str, actions: list[Action]) -> None:
        if line.startswith(b"-"):
            text = f"(Non critical) Master does not understand REPLCONF {option}: {_text(line)}"
            actions.append(Log("notice", text))

    def _send_psync(self, actions: list[Action]) -> None:
        options = self.options
        if options.replid is None:
            actions.append(Log("notice", "Partial resynchronization not possible (no cached master)"))
            words = [b"PSYNC", b"?", b"-1"]
        else:
            actions.append(
                Log(
                    "notice",
                    f"Trying a partial resynchronization (request {options.replid}:{options.next_offset}).",
                )
            )
            words = [b"PSYNC", options.replid.encode(), b"%d" % options.next_offset]
        if options.failover:
            words.append(b"FAILOVER")
        actions.append(Send(encode_command(tuple(words))))
        self.state = LinkState.RECEIVE_PSYNC_REPLY

    def _psync_reply(self, line: bytes, actions: list[Action]) -> None:
        if line.startswith(b"+FULLRESYNC"):
            self._full_resync(line, actions)
        elif line.startswith(b"+CONTINUE"):
            if self.options.replid is None:
                # This replica did not name a position from which the master could continue.
                self._give_up(actions, f"Unexpected reply to PSYNC from master: {_text(line)}")
                return
            actions.append(Log("notice", "Successful partial resynchronization with master."))
            named = line[10:]
            known = len(named) == REPLICATION_ID_LENGTH and named.isalnum()
            self.state = LinkState.CONNECTED
            actions.append(ContinueStream(named.decode() if known else None))
        elif line.startswith((b"-NOMASTERLINK", b"-LOADING")):
            self.refusal = line[1:]
            text = f"Master is currently unable to PSYNC but should be in the future: {_text(line)}"
            self._give_up(actions, text, "notice")
        else:
            if line.startswith(b"-ERR"):
                text = f"Master does not support PSYNC or is in error state (reply: {_text(line)})"
                actions.append(Log("notice", text))
            else:
                actions.append(Log("warning", f"Unexpected reply to PSYNC from master: {_text(line)}"))
            if line.startswith(b"-NOAUTH"):  # Redis logs this after SYNC has failed too. No snapshot can follow.
                self._give_up(actions, f"MASTER aborted replication with an error: {_text(line[1:])}")
                return
            if self.options.failover:
                self._give_up(actions, None)
                return
            actions.append(Log("notice", "Retrying with SYNC..."))
            actions.append(Send(b"SYNC\r\n"))
            self._expect_snapshot("", NO_OFFSET, actions)

    def _full_resync(self, line: bytes, actions: list[Action]) -> None:
        words = line.split(b" ")
        offset = _decimal(words[2]) if len(words) == 3 else None
        if len(words) == 3 and len(words[1]) == REPLICATION_ID_LENGTH and words[1].isalnum() and offset is not None:
            replid = words[1].decode()
            actions.append(Log("notice", f"Full resync from master: {replid}:{offset}"))
            self._expect_snapshot(replid, offset, actions)
        else:
            actions.append(Log("warning", "Master replied with wrong +FULLRESYNC syntax."))
            self._expect_snapshot("", NO_OFFSET, actions)

    def _expect_snapshot(self, replid: str, offset: int, actions: list[Action]) -> None:
        self.state = LinkState.TRANSFER
        actions.append(ExpectSnapshot(replid, offset))

    # --- the snapshot ------------------------------------------------------------------------------------------------

    def _snapshot_header(self, line: bytes, actions: list[Action]) -> None:
        target = self.options.load_target
        if not line:
            return  # The master is still writing the snapshot.
        if line.startswith(b"-"):
            text = f"MASTER aborted replication with an error: {_text(line[1:])}"
            self._give_up(actions, text, retry_at_once=True)
        elif line.startswith(b"$EOF:") and len(line) >= 5 + EOF_MARK_BYTES:
            self._eof_mark = line[5 : 5 + EOF_MARK_BYTES]
            self.in_transfer = True
            actions.append(
                Log("notice", f"MASTER <-> REPLICA sync: receiving streamed RDB from master with EOF {target}")
            )
            actions.append(SnapshotHeader(None))
        elif line.startswith(b"$") and (size := _decimal(line[1:])) is not None and size >= 0:
            self._left_bytes = size
            self.in_transfer = True
            actions.append(Log("notice", f"MASTER <-> REPLICA sync: receiving {size} bytes from master {target}"))
            actions.append(SnapshotHeader(size))
            if size == 0:
                self._end_snapshot(actions)
        else:
            self._give_up(
                actions,
                "Bad protocol from MASTER, the first byte is not '$' "
                f"(we received '{_text(line)}'), are you sure the host and port are right?",
                retry_at_once=True,
            )

    def _take_snapshot(self, actions: list[Action]) -> bool:
        buffer = self._buffer
        if not self._eof_mark:
            data, self._buffer = buffer[: self._left_bytes], buffer[self._left_bytes :]
            self._left_bytes -= len(data)
            actions.append(SnapshotData(data))
            if self._left_bytes == 0:
                self._end_snapshot(actions)
            return True
        at = buffer.find(self._eof_mark)
        if at >= 0:
            if at:
                actions.append(SnapshotData(buffer[:at]))
            self._buffer = buffer[at + EOF_MARK_BYTES :]
            self._end_snapshot(actions)
            return True
        # The last bytes may be the beginning of the end mark.
        safe = len(buffer) - (EOF_MARK_BYTES - 1)
        if safe > 0:
            actions.append(SnapshotData(buffer[:safe]))
            self._buffer = buffer[safe:]
        return False

    def _end_snapshot(self, actions: list[Action]) -> None:
        self.in_transfer = False
        self.state = LinkState.CONNECTED
        actions.append(SnapshotEnd(streamed=bool(self._eof_mark)))

    # --- the end -----------------------------------------------------------------------------------------------------

    def _give_up(
        self, actions: list[Action], reason: str | None, level: LogLevel = "warning", *, retry_at_once: bool = False
    ) -> None:
        if reason is not None:
            actions.append(Log(level, reason))
        actions.append(GiveUp(retry_at_once))
        self._ended = True


def _text(line: bytes) -> str:
    """Convert bytes from the master to text for the log."""
    return line[:1024].decode("utf-8", "backslashreplace")


def _decimal(text: bytes) -> int | None:
    """Parse a decimal number as a master writes it; return None for other text."""
    digits = text.removeprefix(b"-")
    if not digits.isdigit() or len(digits) > 18:
        return None
    return int(text)
