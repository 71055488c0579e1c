"""The commands of a link at the target of an atomic slot migration: parses, checks and runs them.

They run as a master's stream does: without routing and limits, and expired keys are shown. Unlike such a stream, they
go to this node's replicas and append-only file.

Only writes to the link's slots run, and FUNCTION LOAD, and only if the link's user may run them. Anything else ends the
migration, and so does an error. No library of the target is replaced (libraries.py).

Before each write, the target evicts its own keys as far as its policy allows. If that is not enough, the migration
ends.

MULTI and EXEC only enclose their commands, which run at once. No client sees the keys, and a migration that ends early
drops them. A message of the engine inside a transaction ends the migration.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.commands.chunks import has_indexes
from cluster.node.clients.connection import Client
from cluster.node.execution.checks import disk_error
from cluster.node.execution.import_waits import awaits_import
from cluster.node.migration.headroom import RESERVE_BYTES
from cluster.node.migration.libraries import LIBRARY, keeps_own
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.slots.migration_effects import ABORT, ACK, FAILOVER_GRANTED, PAUSED, SNAPSHOT_EOF
from cluster.slots.ranges import bits_to_ranges
from cluster.store.replication.stream import StreamError, StreamParser
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Command, Flag

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.slots.migration_effects import Link

OUT_OF_MEMORY: Final = "Ran out of memory (OOM) during slot import"
SLICE_NS: Final = 1_500_000
"""The time for which commands may run before other clients are served."""
_BATCH_MAX: Final = 128
"""The maximum number of commands that run between two clock checks."""
_BATCH_ARGS_MAX: Final = 1024
_ARG_BYTES: Final = 48
"""The memory that an argument of a command is expected to need, besides its bytes."""
_IGNORED: Final = (b"ping", b"spublish")
"""The commands that change no data. The subscribers of a moving slot are at its source."""
UNLISTED_WRITES: Final = (b"pfcount", b"vadd", b"vrem", b"vsetattr", b"hgetdel", b"hgetex", b"delex")
"""The commands that change a value and are not always in the category ``@write``.

The permission for SET allows them.
"""
_STEPS: Final = (SNAPSHOT_EOF, PAUSED, FAILOVER_GRANTED)
"""The messages of a source, in their order."""
_SHOWN_BYTES: Final = 64
_MINUS: Final = ord("-")


class ImportStream:
    """The input of one link. ``client`` is its connection."""

    def __init__(self, server: Server, client: Client, link: Link) -> None:
        self._server = server
        self._client = client
        self._link = link
        self._parser = StreamParser()
        self._session = session = Client(server, client.id, client.sock, server.sessions.parser_limits)
        """The session with which the commands run. It is in no table, and its replies are dropped."""
        session.address = client.address
        session.is_master_link = session.authenticated = session.write_scheduled = True
        slots = bytearray(SLOT_COUNT)
        for start, end in bits_to_ranges(link.slots):
            slots[start : end + 1] = b"\x01" * (end + 1 - start)
        self._slots = session.imported_slots = bytes(slots)
        self._is_in_transaction = False
        self._held: tuple[Command, list[bytes], int] | None = None
        """The command that waits for the import of its code, with its size."""

    def takes_chunks(self) -> bool:
        """Return whether the source should send chunks. Its user needs RESTORE for them, unlike for commands."""
        return self._link.is_hashslot and not has_indexes(self._client) and self._may_run([b"RESTORE", b"", b"0", b""])

    def awaits_code(self) -> bool:
        """Return whether the next command waits for the import of its code."""
        return self._held is not None and awaits_import(self._held[0], self._held[1])

    def receive(self, data: bytes) -> None:
        """Add received bytes. :meth:`run_slice` runs the commands in them."""
        self._parser.feed(data)

    def run_slice(self) -> bool:
        """Run commands for a slice; return whether there may be more. A refused command sets ``link.failure``."""
        server = self._server
        server.keyspace.renew_time()
        self._session.user = self._client.user
        first_offset = server.replication.state.master_repl_offset + 1
        server.conditions.obey_master(True)
        try:
            return self._run_until(clock.monotonic_ns() + SLICE_NS)
        except StreamError as problem:
            self._fail(f"The source has sent data that is not a command: {problem}")
            return False
        finally:
            server.conditions.obey_master(False)
            server.replication.feed.note_imported(first_offset)

    def _run_until(self, deadline_ns: int) -> bool:
        link, parser = self._link, self._parser
        runs_batches = self._server.conditions.is_ordinary and link.takes_data and not has_indexes(self._client)
        while not link.failure:
            if self.awaits_code():
                return True
            if self._held is not None:
                held, self._held = self._held, None
                self._take_command(held[1], held[2])
            elif not (runs_batches and self._run_batch()):
                argv = parser.take()
                if argv is None:
                    return False
                self._take(argv, sum([len(chunk) for chunk in parser.release()]))
            if clock.monotonic_ns() > deadline_ns:
                return True
        return False

    def _fail(self, cause: str) -> None:
        self._link.failure = self._link.failure or cause

    # Simple writes ------------------------------------------------------------------------------------------

    def _run_batch(self) -> bool:
        """Run the next simple writes together; return whether there was one."""
        parser, session = self._parser, self._session
        parser.read_ahead()
        ahead, first = parser.ahead, parser.next_ahead
        cmds, slots = self._server.commands.by_spelling, self._slots
        end, last, arg_count = first, min(first + _BATCH_MAX, len(ahead)), 0
        name = b""
        cmd: Command | None = None
        while end < last and arg_count < _BATCH_ARGS_MAX:
            argv = ahead[end]
            if argv[0] is not name:  # Repeated names are the same object: see kernel.py.
                name = argv[0]
                cmd = cmds.get(name)
            if cmd is None or not (cmd.is_write and cmd.is_quick and cmd.single_key):
                break
            if not cmd.accepts(len(argv)) or not slots[key_slot(argv[1])]:
                break
            if self._server.acl.check(session.user, cmd, argv, session.db.index) is not None:
                break
            arg_count += len(argv)
            end += 1
        if end == first:
            return False
        batch = ahead[first:end]
        parser.take_up_to(end)
        encoded = b"".join(parser.release())
        if self._make_room(len(encoded), arg_count):
            keys = len(session.db.table)
            is_exact = encoded.startswith(b"*%d\r\n" % len(batch[0]))  # Empty requests may stand before the first.
            self._server.dispatcher.run_requests(session, batch, encoded if is_exact else None)
            self._count(len(session.db.table) - keys, len(encoded))
            for index, reply in enumerate(session.out):  # Each write has one reply.
                if reply[0] == _MINUS:
                    self._fail_with(batch[index], reply)
            session.out.clear()
        return True

    def _make_room(self, size_bytes: int, arg_count: int) -> bool:
        """Make room for writes of this size below maxmemory, or end the migration and return False."""
        server = self._server
        needed_bytes = size_bytes + arg_count * _ARG_BYTES + RESERVE_BYTES
        if server.settings.maxmemory and not server.memory_limit.make_room_for(needed_bytes):
            self._fail(OUT_OF_MEMORY)
            return False
        return True

    def _count(self, keys: int, size_bytes: int) -> None:
        self._link.keys = max(self._link.keys + keys, 0)
        self._link.data_bytes += size_bytes

    def _fail_with(self, argv: list[bytes], reply: bytes) -> None:
        text = reply.removeprefix(b"-").partition(b"\r\n")[0][:200].decode("utf-8", "backslashreplace")
        self._fail(f"The target cannot run the source's command '{_shown(argv[0])}': {text}")

    # All other commands -------------------------------------------------------------------------------------

    def _take(self, argv: list[bytes], size_bytes: int) -> None:
        name = argv[0].lower()
        is_message = name == b"cluster" and len(argv) > 2 and argv[1].lower() == b"syncslots"
        if is_message and len(argv) == 4 and argv[2].upper() == LIBRARY:
            self._take_library(argv[3], size_bytes)
        elif name == b"function" and len(argv) > 2 and argv[1].lower() == b"load":
            self._take_library(argv[-1], size_bytes)
        elif is_message:
            if self._is_in_transaction and argv[2].upper() not in (ACK, ABORT):
                self._fail(f"The source has sent '{_shown(argv[2])}' inside a transaction")
            elif not self._is_due(argv[2].upper()):
                self._fail(f"The source has sent an unexpected '{_shown(argv[2])}'")
            else:
                self._link.hear(argv[2:])
            if argv[2].upper() == SNAPSHOT_EOF and not self._link.is_hashslot:
                # Valkey's writes assume database 0, although its snapshot can end in another one.
                self._session.db = self._server.keyspace.databases[0]
        elif name in (b"multi", b"exec"):
            if self._is_in_transaction == (name == b"multi"):
                self._fail(f"The source has sent an unexpected '{_shown(argv[0])}'")
            self._is_in_transaction = name == b"multi"
        elif name not in _IGNORED and not (name == b"select" and self._is_selected(argv)):
            self._take_command(argv, size_bytes)

    def _take_library(self, code: bytes, size_bytes: int) -> None:
        if not keeps_own(self._server, code):
            self._take_command([b"FUNCTION", b"LOAD", code], size_bytes)

    def _take_command(self, argv: list[bytes], size_bytes: int) -> None:
        cmd = self._server.commands.resolve_replicated(argv)
        if cmd is None or cmd.handler is None:
            self._fail_with(argv, b"unknown command")
        elif refusal := self._refusal(cmd, argv):
            self._fail_with(argv, refusal)
        elif awaits_import(cmd, argv):
            self._held = cmd, argv, size_bytes
        elif not cmd.is_write or self._make_room(size_bytes, len(argv)):
            self._run(cmd, argv, size_bytes)

    def _is_due(self, word: bytes) -> bool:
        """Return False for a step that the source repeats, or takes before the previous one."""
        if word not in _STEPS:
            return True
        heard = self._link.messages
        return word not in heard and heard.issuperset(_STEPS[: _STEPS.index(word)])

    def _is_selected(self, argv: list[bytes]) -> bool:
        """Return whether a SELECT changes nothing. Valkey sends one before each slot."""
        return len(argv) == 2 and argv[1] == b"%d" % self._session.db.index

    def _refusal(self, cmd: Command, argv: list[bytes]) -> bytes:
        """Return the reason for which a command may not run, or nothing."""
        server, session = self._server, self._session
        if not cmd.accepts(len(argv)):
            return b"wrong number of arguments"
        denial = server.acl.check(session.user, cmd, argv, session.db.index)
        if denial is not None and not self._is_allowed_like_set(cmd, argv):
            server.acl_adapter.note_denial(self._client, denial.reason, denial.subject(argv))
            return denial.reply_text()
        if cmd.name == b"select":
            return b""
        if cmd.name != b"function|load":
            keys = keys_of(cmd, argv)
            is_write = cmd.is_write or cmd.name in UNLISTED_WRITES
            if not is_write or not keys or cmd.flags & Flag.ADMIN or cmd.name == b"migrate":
                return b"it is not allowed in a slot migration"
            for key in keys:
                if not self._slots[key_slot(key)]:
                    return b"slot %d is not a part of the migration" % key_slot(key)
        if not self._link.takes_data:
            return b"the migration accepts no more data"
        return disk_error(server) or b""

    def _is_allowed_like_set(self, cmd: Command, argv: list[bytes]) -> bool:
        """Return whether the permission to SET its keys allows a command that the user's rules refuse.

        This applies to UNLISTED_WRITES and to the commands of other compatibility modes, such as VADD under valkey-9.1,
        because ``+@write`` does not always include them.
        """
        is_unlisted = cmd.name in UNLISTED_WRITES or cmd.name in self._server.commands.of_other_compat_modes
        keys = keys_of(cmd, argv) if is_unlisted else []
        return bool(keys) and all(self._may_run([b"SET", key, b""]) for key in keys)

    def _may_run(self, argv: list[bytes]) -> bool:
        server = self._server
        cmd = server.commands.resolve_replicated(argv)
        return cmd is not None and server.acl.check(self._client.user, cmd, argv, self._session.db.index) is None

    def _run(self, cmd: Command, argv: list[bytes], size_bytes: int) -> None:
        server, session = self._server, self._session
        database = session.db
        keys = len(database.table)
        session.is_master_link = cmd.name != b"function|load"  # The code of a master's library has no time limit.
        reply = server.dispatcher.run(session, cmd, argv)
        session.is_master_link = True
        self._count(len(database.table) - keys, size_bytes)
        if session.has_failed:
            self._fail_with(argv, reply or b"")
        elif cmd.is_write:
            self._make_room(0, 0)  # A short command can add much data.
        session.out.clear()


def _shown(word: bytes) -> str:
    return word[:_SHOWN_BYTES].decode("utf-8", "backslashreplace")
