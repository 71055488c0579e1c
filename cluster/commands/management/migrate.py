"""MIGRATE: moving keys to another server.

It is replicated as DEL of exactly the keys that the target acknowledged, even if the command fails later.

The keys move in slices, and this server serves other clients while it waits for the target. Only writes to the slots of
the keys under way wait. In Redis, and here in a transaction or script, all clients wait until the end.

Source: cluster.c of Redis 7.0. Units: milliseconds; expiry times are Unix time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, bulk_array, error, simple
from cluster.commands.large_values import IN_ONE_PIECE, Steps, is_large
from cluster.commands.large_values import steps as steps_of
from cluster.slots.hashing import key_slot
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.effects import Housekeeping
from cluster.store.keyspace.expiring_hashes import has_times
from cluster.store.persistence.dump_payload import dump as dump_value
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.registry import Positions, command
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.clients.migrate_connections import MigrateConnections

DEFAULT_TIMEOUT_MS: Final = 1000
TIMEOUT_MS_MAX: Final = 2**31 - 1
NO_KEY: Final = simple(b"NOKEY")
SLICE_KEYS: Final = 64
"""The maximum number of keys in a slice, which is a batch of keys that are sent and deleted together."""
SLICE_BYTES: Final = 64 * 1024
"""A slice gets no further key after so many bytes."""
SLICE_MS: Final = 2
"""A slice gets no further key after this time."""
SLICES_UNDER_WAY: Final = 2
"""While the target loads one slice, this server prepares the next one."""


@attrs.define
class Migration:
    """The arguments of MIGRATE."""

    source: Database
    host: bytes
    port: bytes
    database: int
    timeout_ms: int
    keys: list[bytes]
    copy: bool
    replace: bool
    credentials: list[bytes] = attrs.field(repr=False)
    """The arguments of AUTH or AUTH2: a password, or a user and a password."""
    refusals: dict[bytes, int] = attrs.field(factory=dict)
    """How often the target has refused each hash with expiring fields.

    Redis and Valkey serialize these differently, and the target may be either. MIGRATE therefore tries the format of
    this node's compatibility mode first, and then the other one.
    """

    def tries_again(self, key: bytes) -> bool:
        """Record that the target has refused a key; return whether to send it in the other format."""
        if key in self.refusals:
            self.refusals[key] += 1
        return self.refusals.get(key) == 1


def _migrate_keys(argv: list[bytes]) -> Positions:
    """Find the keys of MIGRATE host port key|"" … [KEYS key …].

    If KEYS is used beside another key, no key is returned; the handler then reports the error.
    """
    flags = ["RW", "access", "delete"]
    skip = {b"AUTH": 1, b"AUTH2": 2}
    index = 6
    if not any(word.upper() == b"KEYS" for word in argv[2:-1]):
        index = len(argv)  # KEYS as the last word is an error, but the key argument still counts.
    while index < len(argv):
        word = argv[index].upper()
        if word == b"KEYS":
            return [] if argv[3] else [(position, flags) for position in range(index + 1, len(argv))]
        index += 1 + skip.get(word, 0)
    return [(3, flags)] if len(argv) > 3 else []


@command("migrate", find_keys=_migrate_keys)
def migrate(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle MIGRATE.

    MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password] [KEYS key …]
    """
    migration = _parse(client, argv)
    client.propagated_commands = []  # The DEL is added for the keys that were moved.
    keys = [
        key
        for key in migration.keys
        if migration.source.lookup_without_touch(key) is not None or _is_in_doubt(client, migration, key)
    ]
    if not keys:
        return NO_KEY
    keys.reverse()
    if not may_block(client):
        return _migrate_at_once(client, migration, _next_slice(client, migration, keys, is_limited=False))
    first = _next_slice(client, migration, keys, in_pieces=client.server.cluster is not None)
    if not first.keys:
        return NO_KEY  # They have expired a moment ago.
    _SlicedMigration(client, migration, first, keys).begin()
    return None


def _is_in_doubt(client: Session, migration: Migration, key: bytes) -> bool:
    doubts = client.server.keys_in_doubt
    return not migration.copy and (migration.source.index, key) in doubts.in_slot(key_slot(key))


def _parse(client: Session, argv: list[bytes]) -> Migration:
    try:
        return _parse_words(client, argv)
    except CommandError:
        client.redact_after(argv, b"auth", b"auth2")  # The password may be out of place, as after AUTH with a user.
        raise


def _parse_words(client: Session, argv: list[bytes]) -> Migration:
    copy = replace = False
    credentials: list[bytes] = []
    keys = [argv[3]]
    position = 6
    while position < len(argv):
        word = argv[position].lower()
        left = len(argv) - 1 - position
        if word == b"copy":
            copy = True
        elif word == b"replace":
            replace = True
        elif word == b"auth" and left >= 1:
            # As in Redis, AUTH after AUTH2 replaces the password alone.
            credentials = [*credentials[:-1], argv[position + 1]]
            client.redact(argv, position + 1)
            position += 1
        elif word == b"auth2" and left >= 2:
            credentials = argv[position + 1 : position + 3]
            client.redact(argv, position + 1, position + 2)
            position += 2
        elif word == b"keys":
            if argv[3]:
                raise CommandError(
                    b"ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
                )
            keys = argv[position + 1 :]
            if not credentials:
                client.redact_after(argv, b"auth", b"auth2")  # Behind KEYS, a login counts as keys.
            break
        else:
            client.redact(argv, *range(position + 1, len(argv)))  # The word may be a mistyped AUTH.
            raise CommandError(errors.SYNTAX)
        position += 1
    timeout_ms = parse_integer(argv[5])
    database = parse_integer(argv[4])
    if timeout_ms <= 0:
        timeout_ms = DEFAULT_TIMEOUT_MS
    timeout_ms = min(timeout_ms, TIMEOUT_MS_MAX)
    source = client.db
    if client.listed_database and not database:
        source, database = source.keyspace.databases[client.listed_database], client.listed_database
    return Migration(source, argv[1], argv[2], database, timeout_ms, keys, copy, replace, credentials)


class _Slice:
    """Some keys of a MIGRATE, and the requests that store them at the target."""

    def __init__(self, keys: list[bytes], data: bytes) -> None:
        self.keys = keys
        self.data = data
        self.accepted: list[bytes] = []
        """The keys that the target has stored."""
        self.to_repeat: list[bytes] = []
        """The keys to send again in another format."""
        self.answers = 0
        """The number of keys for which the target has answered."""
        self.steps: Steps | None = None
        """For a large value, which is moved in pieces: the steps that are left."""
        self.missing = len(keys)
        """The number of answers that are still to come, for a large value those of the current step."""
        self.step_answers: list[bytes] = []
        self.hold: set[int] = set()
        """The slots whose writes are paused."""


def _next_slice(
    client: Session, migration: Migration, left: list[bytes], *, is_limited: bool = True, in_pieces: bool = False
) -> _Slice:
    """Take keys from the end of ``left``, as many as one slice may have, and serialize them.

    ``in_pieces``: a large value forms a slice of its own, and is not serialized as a whole.
    """
    database, settings = migration.source, client.server.settings
    name = b"RESTORE" if client.server.cluster is None else b"RESTORE-ASKING"
    head = b"*%d\r\n$%d\r\n%b\r\n$" % (5 if migration.replace else 4, len(name), name)
    end = b"\r\n$7\r\nREPLACE\r\n" if migration.replace else b"\r\n"
    now_ms, began_ms = clock.unix_ms(), clock.monotonic_ms()
    keys: list[bytes] = []
    pieces: list[bytes] = []
    size = 0
    while left:
        key = left.pop()
        value = database.peek(key)
        if value is None and _is_in_doubt(client, migration, key):
            keys.append(key)  # RESTORE of an expired value deletes the key, and needs no further permission.
            pieces.append(bulk_array([name, key, b"1", dump_value(b"", settings), b"REPLACE", b"ABSTTL"]))
        if value is None:
            continue  # Another client has deleted it since the command began.
        ttl = b"0"
        expire_at_ms = database.expire_at(key)
        if expire_at_ms is not None:
            if expire_at_ms < now_ms:
                continue
            ttl = b"%d" % max(expire_at_ms - now_ms, 1)
        if in_pieces and type(value) is not bytes and is_large(value):
            if keys:
                left.append(key)
                break
            return _large_slice(key, steps_of(key, value, expire_at_ms, replace=migration.replace))
        if type(value) is not bytes and has_times(value) and migration.refusals.setdefault(key, 0):
            payload = dump_value(value, settings, settings.compat_mode.family.other)
        else:
            payload = dump_value(value, settings)
        keys.append(key)
        pieces += (
            b"%b%d\r\n%b\r\n$%d\r\n%b\r\n$%d\r\n" % (head, len(key), key, len(ttl), ttl, len(payload)),
            payload,
            end,
        )
        size += len(payload)
        if is_limited and (
            len(keys) >= SLICE_KEYS or size >= SLICE_BYTES or clock.monotonic_ms() - began_ms >= SLICE_MS
        ):
            break
    return _Slice(keys, b"".join(pieces))


def _large_slice(key: bytes, steps: Steps) -> _Slice:
    """Return the slice of a value that is moved in pieces."""
    requests = next(steps)
    prepared = _Slice([key], _encoded(requests))
    prepared.steps = steps
    prepared.missing = len(requests)
    return prepared


def _encoded(requests: list[Sequence[bytes]]) -> bytes:
    return b"".join([bulk_array(list(request)) for request in requests])


def _delete_accepted(client: Session, migration: Migration, moved: _Slice) -> None:
    """Delete the keys that the target has stored."""
    if migration.copy:
        return
    database, doubts = migration.source, client.server.keys_in_doubt
    frees_later = len(moved.data) > SLICE_BYTES or moved.steps is not None
    deleted: list[bytes] = []
    try:
        for key in moved.accepted:
            if database.delete(key, lazily=frees_later):  # MIGRATE KEYS may name a key twice.
                database.notify("g", b"del", key)
                deleted.append(key)
            if doubts.by_slot:
                doubts.note(database.index, key, is_in_doubt=False)
        if len(moved.accepted) < len(moved.keys):
            doubts.watch_open_slots()
        if deleted:
            deletion = [b"DEL", *deleted]
            database.keyspace.propagate(
                database.index, Housekeeping(deletion) if database.keyspace.has_slots else deletion
            )
    except Exception:
        database.keyspace.fail_stop(next(iter(moved.accepted), b""))


def _preamble(migration: Migration, selected_database: int | None) -> list[list[bytes]]:
    """Return the commands that the target must accept before it gets any key.

    Redis sends them together with the keys. After a refused SELECT 20, RESTORE … REPLACE then overwrites database 0.
    """
    commands: list[list[bytes]] = []
    if migration.credentials:
        commands.append([b"AUTH", *migration.credentials])
    if selected_database != migration.database:
        commands.append([b"SELECT", b"%d" % migration.database])
    return commands


def _refused_by_target(refusal: bytes) -> bytes:
    return b"ERR Target instance replied with error: " + refusal


# In a transaction or script: synchronous ------------------------------------------------------------------------------


class _Outcome(NamedTuple):
    """The result of one synchronous exchange."""

    failure: bytes | None
    """The error for the client."""
    may_retry: bool = False
    """True if the target surely processed nothing and there was no timeout. A cached connection may have been closed
    in the meantime, so a new one may work."""


def _migrate_at_once(client: Session, migration: Migration, moving: _Slice) -> bytes:
    """Send the keys and wait for the answers, as Redis does. Raises CommandError."""
    connections = client.server.migrate_connections
    outcome = _exchange(connections, migration, moving)
    if outcome.may_retry:
        outcome = _exchange(connections, migration, moving)
    _delete_accepted(client, migration, moving)
    if moving.to_repeat:
        _migrate_at_once(client, migration, _next_slice(client, migration, moving.to_repeat, is_limited=False))
    if outcome.failure is not None:
        raise CommandError(outcome.failure)
    return OK


def _exchange(connections: MigrateConnections, migration: Migration, moving: _Slice) -> _Outcome:
    """Send the values and read the answers."""
    target = (migration.host, migration.port)
    timeout_ms = migration.timeout_ms
    try:
        connection = connections.get(*target, timeout_ms, clock.monotonic_ms())
    except OSError:
        return _Outcome(errors.MIGRATE_CONNECTING)
    preamble = _preamble(migration, connection.selected_database)
    refusal: bytes | None = None
    acknowledged, io_error = 0, errors.MIGRATE_WRITING
    try:
        connection.send(b"".join(map(bulk_array, preamble)), timeout_ms)
        io_error = errors.MIGRATE_READING
        for reply in [connection.read_line(timeout_ms) for _ in preamble]:
            if reply.startswith(b"-"):
                connections.close(*target)
                return _Outcome(_refused_by_target(reply[1:]))
        io_error = errors.MIGRATE_WRITING
        connection.send(moving.data, timeout_ms)
        io_error = errors.MIGRATE_READING
        for key in moving.keys:
            reply = connection.read_line(timeout_ms)
            acknowledged += 1
            if not reply.startswith(b"-"):
                moving.accepted.append(key)
            elif migration.tries_again(key):
                moving.to_repeat.append(key)
            else:
                refusal = refusal or reply[1:]
    except OSError as failure:
        connections.close(*target)
        if refusal is None:
            return _Outcome(io_error, not acknowledged and not isinstance(failure, TimeoutError))
        return _Outcome(_refused_by_target(refusal))
    connection.selected_database = migration.database if refusal is None else None
    return _Outcome(None if refusal is None else _refused_by_target(refusal))


# Otherwise: in slices -------------------------------------------------------------------------------------------------


class _SlicedMigration:
    """A MIGRATE that moves its keys in slices, while this server serves other clients.

    Until the target has answered for all keys of a slice, writes to their slots wait.
    """

    def __init__(self, client: Session, migration: Migration, first: _Slice, left: list[bytes]) -> None:
        self._client = client
        self._migration = migration
        self._left = left
        """The keys that are not in a slice yet, the last one first."""
        self._under_way: deque[_Slice] = deque()
        self._refusal: bytes | None = None
        """The target's first error."""
        self._preamble_answers = 0
        """The number of answers that must come before any key is sent."""
        self._is_finished = False
        self._in_pieces = client.server.cluster is not None
        """True while the target is thought to take large values in pieces."""
        self._blocked = BlockedState("migrate", None, lambda: None)
        self._hold(first)
        self._exchange = client.server.migrate_connections.exchange(
            migration.host, migration.port, migration.timeout_ms, self
        )

    def begin(self) -> None:
        """Block the client and connect."""
        self._client.server.sessions.block(self._client, self._blocked)
        self._exchange.open()

    def _hold(self, prepared: _Slice) -> None:
        self._under_way.append(prepared)
        server, slots = self._client.server, set(map(key_slot, prepared.keys))
        prepared.hold = server.pauses.hold_slots(server.blocking.with_sources(slots))

    def connected(self, selected_database: int | None) -> None:
        preamble = _preamble(self._migration, selected_database)
        self._preamble_answers = len(preamble)
        if preamble:
            self._exchange.send(b"".join(map(bulk_array, preamble)), len(preamble))
        else:
            self._send_held()

    def _send_held(self) -> None:
        data = b"".join([prepared.data for prepared in self._under_way])
        self._exchange.send(data, sum([prepared.missing for prepared in self._under_way]))
        self._send_more()

    def _send_more(self) -> None:
        """Send slices until enough are in flight. Finish the command if none is."""
        while self._left and len(self._under_way) < SLICES_UNDER_WAY:
            if self._under_way and self._under_way[-1].steps is not None:
                break  # Its further pieces are to be sent first.
            prepared = _next_slice(self._client, self._migration, self._left, in_pieces=self._in_pieces)
            if prepared.keys:
                self._hold(prepared)
                self._exchange.send(prepared.data, prepared.missing)
        if not self._under_way:
            self._exchange.close(self._migration.database)
            self._finish(None)

    def answered(self, lines: list[bytes]) -> None:
        if self._preamble_answers:
            self._note_preamble(lines)
            return
        position = 0
        while position < len(lines) and self._under_way:
            current = self._under_way[0]
            answers = lines[position : position + current.missing]
            position += len(answers)
            current.missing -= len(answers)
            if current.steps is None:
                self._note_answers(current, answers)
            else:
                current.step_answers += answers
            if not current.missing and (current.steps is None or self._is_complete(current, current.steps)):
                self._under_way.popleft()
                self._conclude(current)
                self._send_more()

    def _note_preamble(self, lines: list[bytes]) -> None:
        self._preamble_answers = max(self._preamble_answers - len(lines), 0)
        if refusals := [line[1:] for line in lines if line.startswith(b"-")]:
            self._exchange.close(None)
            self.failed(_refused_by_target(refusals[0]))
        elif not self._preamble_answers:
            self._send_held()

    def _note_answers(self, current: _Slice, answers: list[bytes]) -> None:
        keys = current.keys[current.answers : current.answers + len(answers)]
        current.answers += len(answers)
        for key, answer in zip(keys, answers, strict=True):
            if answer.startswith(b"-") and self._migration.tries_again(key):
                self._left.append(key)
            elif answer.startswith(b"-"):
                self._refusal = self._refusal or answer[1:]
            else:
                current.accepted.append(key)

    def _is_complete(self, current: _Slice, steps: Steps) -> bool:
        """Send the next piece of a large value. Return True if there is none, or if the target refuses the value."""
        answers, current.step_answers = current.step_answers, []
        try:
            requests = steps.send(answers)
        except StopIteration as end:
            outcome: bytes | None = end.value
        except RuntimeError:  # The collection changed during the iteration.
            outcome = b"ERR the value has changed"
        else:
            current.missing = len(requests)
            self._exchange.send(_encoded(requests), len(requests))
            return False
        if outcome is None:
            current.accepted = current.keys
        elif outcome != IN_ONE_PIECE:
            self._refusal = self._refusal or outcome
        else:
            self._in_pieces = False
            self._left += current.keys
        return True

    def _conclude(self, ended: _Slice) -> None:
        self._client.server.backups.after_pauses(lambda: self._delete(ended))

    def _delete(self, ended: _Slice) -> None:
        """Delete the keys that the target has stored, and let writes to their slots continue."""
        server = self._client.server
        # After a change of the role, the keys belong to another master.
        if not server.replication.state.is_replica:
            _delete_accepted(self._client, self._migration, ended)
            server.dispatcher.end_unit()
            self._client.write_offset = server.replication.state.master_repl_offset  # For WAIT.
        server.pauses.release_slots(ended.hold)

    def failed(self, failure: bytes) -> None:
        self._left.clear()
        while self._under_way:
            self._conclude(self._under_way.popleft())
        self._finish(failure)

    def _finish(self, failure: bytes | None) -> None:
        if self._is_finished:
            return
        self._is_finished = True
        self._client.server.backups.after_pauses(lambda: self._reply(failure))

    def _reply(self, failure: bytes | None) -> None:
        server = self._client.server
        message = failure if self._refusal is None else _refused_by_target(self._refusal)
        if message is not None:
            server.statistics.count_error(message)
        if self._client.blocked is self._blocked:
            server.sessions.unblock(self._client, OK if message is None else error(message))
