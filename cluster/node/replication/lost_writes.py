"""The account of lost writes: what this server accepted as a master, and what its new master does not have.

Steps       Ask the new master where the histories part, and which keys have changed there since. Then write the file
            (cluster/lost_writes_file.py) and log a summary. All this runs beside the synchronisation, which waits for
            it at most DELAY_MS.
Limits      A file has at most FILE_BYTES_MAX, and there are at most FILES_MAX of them. A full disk costs the file, and
            is logged.
"""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING, Any, Final

import attrs
import trio

from cluster import clock
from cluster.errors import reason_of
from cluster.lost_writes_file import PREFIX, LostKey, command_line, digest_of, quote
from cluster.node.execution.threads import in_thread
from cluster.node.replication.peer_commands import PeerConnection
from cluster.replication.link import HandshakeOptions
from cluster.replication.lost_writes import (
    Command,
    Key,
    LostStream,
    OwnStream,
    changes_everything,
    find_lost,
    keys_by_count,
    parting_offset,
    with_databases,
)
from cluster.sessions.key_positions import keys_of

if TYPE_CHECKING:
    from cluster.node.server import Server

DELAY_MS: Final = 2000
"""The longest delay of a synchronisation by an account that is not written yet."""
ENQUIRY_MS: Final = 10_000
"""The longest time for the questions to the new master."""
FILES_MAX: Final = 10
FILE_BYTES_MAX: Final = 128 << 20
KEYS_ASKED_MAX: Final = 100_000
"""The most keys about which the new master is asked."""
_BATCH: Final = 500
_LOGGED_KEYS: Final = 10


@attrs.define
class NewMaster:
    """What the new master says."""

    first_lost: int | None = None
    """The first offset of the old history that it does not have. None: not known."""
    digests: dict[Key, str] = attrs.field(factory=dict)
    """The digests of keys that have not changed since."""
    changed: set[Key] | None = None
    """The keys that have changed since. None: not known."""


class LostWrites:
    """The account of one server that returned as a replica."""

    def __init__(self, server: Server, own: OwnStream, host: str, port: int, handshake: HandshakeOptions) -> None:
        self._server = server
        self._own = own
        self._host, self._port = host, port
        self._handshake = handshake
        self._is_written = trio.Event()

    async def wait(self) -> None:
        """Wait until the account is written, but not for long."""
        with trio.move_on_after(DELAY_MS / 1000):
            await self._is_written.wait()

    async def run(self) -> None:
        """Write the account. Does nothing if no write was lost."""
        try:
            await self._run()
        except Exception:
            self._server.report_exception()
        finally:
            self._is_written.set()

    async def _run(self) -> None:
        own, master = self._own, NewMaster()
        lost: LostStream | None = None
        counts: dict[Key, int] = {}
        with trio.move_on_after(ENQUIRY_MS / 1000):
            try:
                uses_tls = self._server.settings.tls_replication
                with await PeerConnection.open(self._server, self._host, self._port, uses_tls=uses_tls) as link:
                    master.first_lost = parting_offset(own, await _replication_of(link))
                    lost, counts = await in_thread(lambda: self._examine(master.first_lost))
                    if counts and master.first_lost is not None:
                        await self._ask_about_keys(link, master, list(counts)[:KEYS_ASKED_MAX])
            except (OSError, ValueError) as failure:
                self._server.log.notice(f"Cannot ask the new master about lost writes: {reason_of(failure)}")
        if lost is None:
            lost, counts = await in_thread(lambda: self._examine(master.first_lost))
        if lost is not None and lost.writes:
            await self._save(lost, counts, master)

    def _examine(self, first_lost: int | None) -> tuple[LostStream | None, dict[Key, int]]:
        """Return the lost writes and their keys. Runs in a thread."""
        own = self._own
        if first_lost is not None:
            lost = find_lost(own, first_lost, is_exact=True)
        elif own.confirmed_offset:
            lost = find_lost(own, own.confirmed_offset + 1, is_exact=False)
        else:
            return None, {}  # No replica has ever had this data, so nothing was lost in a failover.
        return lost, keys_by_count(lost.commands, self._keys_of)

    def _keys_of(self, command: Command) -> list[bytes]:
        row = self._server.commands.resolve_replicated(command)
        return keys_of(row, command) if row is not None else []

    # The new master -----------------------------------------------------------------------------------------

    async def _ask_about_keys(self, link: PeerConnection, master: NewMaster, keys: list[Key]) -> None:
        """Find out which keys have changed at the new master, and the digests of the others."""
        assert master.first_lost is not None
        digests: dict[Key, str] = {}
        for start in range(0, len(keys), _BATCH):
            batch = keys[start : start + _BATCH]
            commands: list[Command] = []
            for database, name in batch:
                commands += [[b"SELECT", b"%d" % database], [b"DUMP", name], [b"PEXPIRETIME", name]]
            replies = await link.ask(*commands)
            for key, value, expires_ms in zip(batch, replies[1::3], replies[2::3], strict=True):
                if isinstance(value, bytes | None) and isinstance(expires_ms, int):
                    digests[key] = digest_of(value, expires_ms)
        end_offset = int((await _replication_of(link)).get("master_repl_offset", "0")) + 1
        # The master lists this connection as a replica. Under another address, Sentinels would monitor it for ever.
        await link.ask(*self._handshake.address_commands(), (b"REPLCONF", b"capa", b"any-family"))
        stream = await link.follow(self._own.replid, master.first_lost, end_offset)
        if stream is None:
            return
        commands_since = await in_thread(lambda: with_databases(stream))
        changed = set(keys_by_count(commands_since, self._keys_of))
        if changes_everything(commands_since):
            changed.update(keys)
        master.changed = changed
        master.digests = {key: text for key, text in digests.items() if key not in changed}

    # The file -----------------------------------------------------------------------------------------------

    async def _save(self, lost: LostStream, counts: dict[Key, int], master: NewMaster) -> None:
        server = self._server
        server.replication.state.lost_writes += lost.writes
        names = [f"{quote(name).decode()} ({count})" for (_, name), count in list(counts.items())[:_LOGGED_KEYS]]
        if len(counts) > _LOGGED_KEYS:
            names.append(f"and {len(counts) - _LOGGED_KEYS} more")
        server.log.warning(
            f"{lost.writes} writes that this server accepted as a master are lost: the new master does not have them. "
            f"Keys: {', '.join(names)}."
        )
        if lost.missing_bytes:
            server.log.warning(
                f"There are more: {lost.missing_bytes} bytes of earlier writes are no longer in the backlog."
            )
        seconds, milliseconds = divmod(clock.unix_ms(), 1000)
        moment = time.strftime("%Y%m%d-%H%M%S", time.gmtime(seconds))
        path = os.path.join(os.path.abspath(server.settings.dir), f"{PREFIX}{moment}.{milliseconds:03}.txt")
        header = _header(f"{self._host}:{self._port}", lost, counts, master)
        try:
            await in_thread(lambda: _write(path, header, lost))
        except OSError as failure:
            server.log.warning(f"Cannot save the lost writes to {path}: {reason_of(failure)}")
        else:
            server.log.warning(f"The lost writes are in {path}. redis-cluster-cli lost-writes can write them back.")


async def _replication_of(link: PeerConnection) -> dict[str, str]:
    """Return INFO replication of the new master; empty if it refuses that."""
    (reply,) = await link.ask((b"INFO", b"replication"))
    text: Any = reply.decode() if isinstance(reply, bytes) else ""
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def _header(new_master: str, lost: LostStream, counts: dict[Key, int], master: NewMaster) -> list[bytes]:
    """Return the comments at the beginning of the file."""
    lines = [
        f"# Writes that this server accepted as a master, and that its new master {new_master} does not have.",
        f"# {lost.writes} writes to {len(counts)} keys.",
    ]
    if lost.missing_bytes:
        lines.append(f"# Not complete: {lost.missing_bytes} bytes of earlier writes were no longer in the backlog.")
    if not lost.is_exact:
        lines.append("# The new master may have the first of them: it does not know where the histories part.")
    lines.append("# For each key: database, name, number of writes, and whether the new master has changed it since.")
    return [line.encode() for line in lines] + [_describe(key, count, master).line() for key, count in counts.items()]


def _describe(key: Key, count: int, master: NewMaster) -> LostKey:
    if key in master.digests:
        return LostKey(*key, count, "unchanged", master.digests[key])
    return LostKey(*key, count, "changed" if master.changed is not None and key in master.changed else "unknown")


def _write(path: str, header: list[bytes], lost: LostStream) -> None:
    """Write the file, and delete the oldest ones. Raises OSError, and leaves no part of the file then."""
    folder = os.path.dirname(path)
    for name in sorted(name for name in os.listdir(folder) if name.startswith(PREFIX))[: 1 - FILES_MAX]:
        os.unlink(os.path.join(folder, name))
    database, size = 0, 0
    try:
        with open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(b"\n".join(header) + b"\n")
            for index, (selected, command) in enumerate(lost.commands):
                line = command_line(command) + b"\n"
                if selected != database:
                    database = selected
                    line = b"SELECT %d\n" % selected + line
                size += len(line)
                if size > FILE_BYTES_MAX:
                    file.write(b"# Not complete: %d commands did not fit.\n" % (len(lost.commands) - index))
                    break
                file.write(line)
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(path)
        raise
