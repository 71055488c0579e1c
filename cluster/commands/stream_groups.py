"""Consumer groups: XGROUP, XACK, XPENDING, XCLAIM, XAUTOCLAIM (t_stream.c).

Each claimed entry is replicated as one XCLAIM with its complete state (claim_effect). As in Redis, changes to a group
do not count as changes of the key for WATCH.
"""

from __future__ import annotations

from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.kernel import id_text
from cluster.base.native.stream_nodes import StreamNode
from cluster.base.resp.encode import EMPTY_ARRAY, OK, ONE, ZERO, array, bulk, integer
from cluster.base.resp.long_replies import Elements
from cluster.commands.stream_arguments import (
    id_reply,
    parse_any_id,
    parse_counter,
    parse_end,
    parse_id,
    parse_start,
    read_id,
)
from cluster.commands.stream_reading import claim_effect, create_consumer, notify_of_group, position_effect
from cluster.store.keyspace.consumer_groups import ENTRIES_READ_UNKNOWN, Consumer, Group, Pending, valid_entries_read
from cluster.store.keyspace.stream_ids import StreamId
from cluster.store.keyspace.streams import StreamValue, checked_stream
from cluster.store.keyspace.strings import as_int64
from cluster.store.sessions.arguments import parse_bounded, parse_integer
from cluster.store.sessions.registry import Positions, command
from cluster.store.sessions.session import Session

_AUTOCLAIM_COUNT: Final = 100
_AUTOCLAIM_COUNT_MAX: Final = (2**63 - 1) // 16
_ADDRESSABLE_BYTES: Final = 1 << 47
_ATTEMPTS_FACTOR: Final = 10
"""XAUTOCLAIM checks at most this many entries for each entry that it may claim."""


# XGROUP ---------------------------------------------------------------------------------------------------------


def _parse_group_options(client: Session, argv: list[bytes], *, is_create: bool) -> tuple[bool, int]:
    """Return whether MKSTREAM is given, and the value of ENTRIESREAD. Raises CommandError."""
    makes_stream, entries_read = False, ENTRIES_READ_UNKNOWN
    rest = iter(argv[5:])
    for word in rest:
        option = word.upper()
        if is_create and option == b"MKSTREAM":
            makes_stream = True
            continue
        argument = next(rest, None)
        if option != b"ENTRIESREAD" or argument is None:
            raise errors.subcommand_syntax_error(argv[0], argv[1])
        count = parse_integer(argument)
        # Redis lets the counter overflow, and propagates the negative result.
        if count < ENTRIES_READ_UNKNOWN and not client.is_master_link:
            raise CommandError(b"ERR value for ENTRIESREAD must be positive or -1")
        entries_read = valid_entries_read(count)
    return makes_stream, entries_read


def _stream_of(client: Session, key: bytes) -> StreamValue:
    """Return the stream that an XGROUP subcommand names. Raises CommandError."""
    stream = client.db.stream_to_change(key)
    if stream is None:
        raise CommandError(
            b"ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the "
            b"MKSTREAM option to create an empty stream automatically."
        )
    return stream


def _group_of(client: Session, argv: list[bytes]) -> Group:
    """Return the group that an XGROUP subcommand names. Raises CommandError."""
    group = _stream_of(client, argv[2]).groups.get(argv[3])
    if group is None:
        raise no_such_group(argv[2], argv[3])
    return group


def no_such_group(key: bytes, name: bytes) -> CommandError:
    """Return the error of XGROUP and XINFO for a group that does not exist."""
    return CommandError(
        b"NOGROUP No such consumer group '%b' for key name '%b'" % (errors.quoted(name), errors.quoted(key))
    )


@command("xgroup|create")
def xgroup_create(client: Session, argv: list[bytes]) -> bytes:
    """Handle XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD entries-read]."""
    makes_stream, entries_read = _parse_group_options(client, argv, is_create=True)
    db, key, name = client.db, argv[2], argv[3]
    stream = db.stream_to_change(key) if makes_stream else _stream_of(client, key)
    if len(argv) > 8:
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    if argv[4] == b"$":
        last_id = 0 if stream is None else stream.last_id
    else:
        last_id = parse_id(argv[4])
    if stream is None:
        stream = StreamValue()
        db.put(key, stream)
    elif name in stream.groups:
        raise CommandError(b"BUSYGROUP Consumer Group name already exists")
    else:
        db.count_changes()
    group = stream.add_group(name, Group(last_id, entries_read))
    notify_of_group(db, b"xgroup-create", key, name, group)
    return OK


@command("xgroup|setid")
def xgroup_setid(client: Session, argv: list[bytes]) -> bytes:
    """Handle XGROUP SETID key group id|$ [ENTRIESREAD entries-read]."""
    _, entries_read = _parse_group_options(client, argv, is_create=False)
    group = _group_of(client, argv)
    if len(argv) not in (5, 7):
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    group.last_id = _stream_of(client, argv[2]).last_id if argv[4] == b"$" else parse_any_id(argv[4])
    group.entries_read = entries_read
    client.db.count_changes()
    client.db.notify("t", b"xgroup-setid", argv[2])
    return OK


@command("xgroup|destroy")
def xgroup_destroy(client: Session, argv: list[bytes]) -> bytes:
    key = argv[2]
    group = _stream_of(client, key).groups.pop(argv[3], None)
    if group is None:
        return ZERO
    client.db.count_changes()
    notify_of_group(client.db, b"xgroup-destroy", key, argv[3], group)
    client.server.blocking.signal(client.db, key)  # Ends XREADGROUP of clients blocked on this group.
    return ONE


@command("xgroup|createconsumer")
def xgroup_createconsumer(client: Session, argv: list[bytes]) -> bytes:
    group = _group_of(client, argv)
    if argv[4] in group.consumers:
        return ZERO
    create_consumer(client.db, argv[2], argv[3], group, argv[4])
    return ONE


@command("xgroup|delconsumer")
def xgroup_delconsumer(client: Session, argv: list[bytes]) -> bytes:
    group = _group_of(client, argv)
    consumer = group.consumers.get(argv[4])
    if consumer is None:
        return ZERO
    pending = group.remove_consumer(consumer)
    client.db.count_changes()
    notify_of_group(client.db, b"xgroup-delconsumer", argv[2], argv[3], group)
    return integer(pending)


# XACK and XPENDING ----------------------------------------------------------------------------------------------


@command("xack")
def xack(client: Session, argv: list[bytes]) -> bytes:
    """Handle XACK key group id [id ...]."""
    stream = client.db.stream_to_read(argv[1])
    group = None if stream is None else stream.groups.get(argv[2])
    if group is None:
        return ZERO
    acknowledged = 0
    ids = [parse_id(text) for text in argv[3:]]
    client.db.keyspace.begin_write()
    for entry_id in ids:
        if group.forget(entry_id):
            acknowledged += 1
    client.db.count_changes(acknowledged)
    return integer(acknowledged)


@command("xpending")
def xpending(client: Session, argv: list[bytes]) -> bytes:
    """Handle XPENDING key group [[IDLE min-idle-time] start end count [consumer]]."""
    if len(argv) == 3:
        return _pending_summary(client, claimed_from(client.db.stream_to_read(argv[1]), argv)[1])
    if not 6 <= len(argv) <= 9:
        raise CommandError(errors.SYNTAX)
    place, least_idle_ms = 3, 0
    if argv[3].upper() == b"IDLE":
        least_idle_ms = parse_integer(argv[4])
        if len(argv) < 8:
            raise CommandError(errors.SYNTAX)
        place = 5
    count = parse_integer(argv[place + 2])
    start, end = parse_start(argv[place]), parse_end(argv[place + 1])
    _stream, group = claimed_from(client.db.stream_to_read(argv[1]), argv)
    owner = group.consumers.get(argv[place + 3]) if place + 3 < len(argv) else group
    if owner is None or count <= 0:
        return EMPTY_ARRAY
    now_ms = client.db.keyspace.now_ms
    found = Elements()
    for pending in owner.pending.ascending(start, end):
        idle_ms = as_int64(now_ms - pending.delivered_ms)
        is_released = pending.is_released()
        if not least_idle_ms or idle_ms >= least_idle_ms or is_released:
            numbers = integer(-1 if is_released else max(idle_ms, 0)) + integer(pending.delivery_count)
            found.add([b"".join([b"*4\r\n", id_reply(pending.entry_id), owner_reply(pending), numbers])])
            if found.count == count:
                break
    return found.reply()


def owner_reply(pending: Pending) -> bytes:
    """Encode the name of an entry's consumer, which is empty for a released entry."""
    return bulk(b"" if pending.is_released() else pending.owner)


def claimed_from(stream: StreamValue | None, argv: list[bytes]) -> tuple[StreamValue, Group]:
    """Return the stream and group that XPENDING, XCLAIM, XAUTOCLAIM or XNACK names. Raises CommandError."""
    group = None if stream is None else stream.groups.get(argv[2])
    if stream is None or group is None:
        raise CommandError(
            b"NOGROUP No such key '%b' or consumer group '%b'" % (errors.quoted(argv[1]), errors.quoted(argv[2]))
        )
    return stream, group


def _pending_summary(client: Session, group: Group) -> bytes:
    pending = group.pending
    proto = client.encoder
    if not len(pending):
        return array([ZERO, proto.null, proto.null, proto.null_array])
    owners = [
        b"*2\r\n" + bulk(name) + bulk(b"%d" % len(consumer.pending))
        for name, consumer in sorted(group.consumers.items())
        if len(consumer.pending) and not consumer.is_hidden()
    ]
    return array([integer(len(pending)), id_reply(pending.first()), id_reply(pending.last()), array(owners)])


# Claiming -------------------------------------------------------------------------------------------------------


class _Claims:
    """The claims of one XCLAIM or XAUTOCLAIM, entry by entry."""

    def __init__(self, client: Session, argv: list[bytes], group: Group, *, just_ids: bool) -> None:
        self._client = client
        self._key, self._group_name, self._consumer_name = argv[1:4]
        self._group = group
        self._just_ids = just_ids
        self._consumer: Consumer | None = None
        self._is_new = False
        self.changes = 0
        self.effects: list[list[bytes]] = []
        self.claimed: list[bytes] = []
        """The encoded replies, one for each claimed entry."""
        if client.server.settings.compat_mode.notes_every_read_attempt:
            self._claimant()

    def drop(self, pending: Pending, id_argument: bytes) -> None:
        """Remove a pending entry that no longer exists in the stream."""
        self._note_change(id_argument, pending)
        self._group.forget(pending.entry_id)

    def claim(
        self,
        entry_id: StreamId,
        place: tuple[StreamNode, int],
        id_argument: bytes,
        delivered_ms: int,
        delivery_count: int | None = None,
    ) -> None:
        """Give an entry to the consumer, whether it was pending or not."""
        group = self._group
        consumer = self._claimant()
        consumer.active_ms = consumer.seen_ms
        pending = group.pending.get(entry_id)
        if pending is None:
            pending = group.deliver(entry_id, consumer, delivered_ms)
        else:
            group.hand_over(pending, consumer)
        group.set_time(pending, delivered_ms)
        if delivery_count is not None:
            pending.delivery_count = delivery_count
        elif not self._just_ids:
            group.count_delivery(pending)
        node, position = place
        self.claimed.append(id_reply(entry_id) if self._just_ids else node.encode([position])[0])
        self._note_change(id_argument, pending)

    def finish(self) -> None:
        """Replicate a new consumer that has claimed nothing. Otherwise its claims create it."""
        if self._is_new and not self.claimed:
            self.effects.append([b"XGROUP", b"CREATECONSUMER", self._key, self._group_name, self._consumer_name])

    def _claimant(self) -> Consumer:
        if self._consumer is None:
            client, group = self._client, self._group
            consumer = group.consumers.get(self._consumer_name)
            if consumer is None:
                consumer = create_consumer(client.db, self._key, self._group_name, group, self._consumer_name)
                self._is_new = True
            consumer.seen_ms = client.db.keyspace.now_ms
            self._consumer = consumer
        return self._consumer

    def _note_change(self, id_argument: bytes, pending: Pending) -> None:
        db = self._client.db
        db.count_changes()
        self.changes += 1
        if db.keyspace.collects_effects:
            self.effects.append(claim_effect(self._key, self._group_name, self._group, id_argument, pending))


class _ClaimOptions:
    """The options of XCLAIM after the ids."""

    def __init__(self, delivered_ms: int) -> None:
        self.delivered_ms = delivered_ms
        self.delivery_count: int | None = None
        self.forces = False
        self.just_ids = False
        self.last_id: StreamId = 0


def _parse_claim_options(client: Session, words: list[bytes]) -> _ClaimOptions:
    now_ms = client.db.keyspace.now_ms
    options = _ClaimOptions(now_ms)
    rest = iter(words)
    for word in rest:
        option = word.upper()
        if option == b"FORCE":
            options.forces = True
            continue
        if option == b"JUSTID":
            options.just_ids = True
            continue
        argument = next(rest, None)
        if argument is None or option not in (b"IDLE", b"TIME", b"RETRYCOUNT", b"LASTID"):
            raise CommandError(b"ERR Unrecognized XCLAIM option '%b'" % errors.quoted(word))
        if option == b"LASTID":
            options.last_id = parse_id(argument)
            continue
        invalid = b"ERR Invalid %b option argument for XCLAIM" % option
        is_counter = option == b"RETRYCOUNT"
        number = parse_counter(client, argument, invalid) if is_counter else parse_integer(argument, invalid)
        if is_counter:
            options.delivery_count = number if number >= 0 else None
        else:
            options.delivered_ms = as_int64(now_ms - number) if option == b"IDLE" else number
    # As in Redis, a delivery time in the future or below 0 counts as now, because clocks may differ. A master has
    # applied that rule already, by its own clock.
    if not 0 <= options.delivered_ms <= now_ms and not client.is_master_link:
        options.delivered_ms = now_ms
    return options


def _parse_least_idle(text: bytes, name: bytes) -> int:
    return max(parse_integer(text, b"ERR Invalid min-idle-time argument for " + name), 0)


def _claim_keys(argv: list[bytes]) -> Positions:
    """Return the key with its flags. Redis's specs lack ``access``, although a claim without JUSTID returns entries."""
    only_ids = any(word.upper() == b"JUSTID" for word in argv[5:])
    return [(1, ["RW", "update"] if only_ids else ["RW", "access", "update"])]


@command("xclaim", find_keys=_claim_keys)
def xclaim(client: Session, argv: list[bytes]) -> bytes:
    """Handle XCLAIM key group consumer min-idle-time id [id ...] and its options.

    They are [IDLE ms] [TIME ms] [RETRYCOUNT n] [FORCE] [JUSTID] [LASTID id].
    """
    stream, group = claimed_from(client.db.stream_to_read(argv[1]), argv)
    least_idle_ms = _parse_least_idle(argv[4], b"XCLAIM")
    now_ms = client.db.keyspace.now_ms
    ids: list[StreamId] = []
    for text in argv[5:]:
        entry_id = read_id(text)
        if entry_id is None:
            break
        ids.append(entry_id)
    options = _parse_claim_options(client, argv[5 + len(ids) :])
    client.db.keyspace.begin_write()
    moves_on = options.last_id > group.last_id
    if moves_on:
        group.last_id = options.last_id
    claims = _Claims(client, argv, group, just_ids=options.just_ids)
    client.propagated_commands = claims.effects
    for entry_id, text in zip(ids, argv[5:], strict=False):
        pending = group.pending.get(entry_id)
        place = stream.find(entry_id)
        if place is None:
            if pending is not None:
                claims.drop(pending, text)
        elif options.forces if pending is None else pending.is_idle(least_idle_ms, now_ms):
            claims.claim(entry_id, place, text, options.delivered_ms, options.delivery_count)
    if moves_on and not claims.changes:
        claims.effects.append(position_effect(argv[1], argv[2], group))
        client.db.count_changes()
    claims.finish()
    return array(claims.claimed)


@command("xautoclaim", find_keys=_claim_keys)
def xautoclaim(client: Session, argv: list[bytes]) -> bytes:
    """Handle XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]."""
    value = client.db.lookup_for_read(argv[1])  # Redis checks the type after the arguments.
    least_idle_ms = _parse_least_idle(argv[4], b"XAUTOCLAIM")
    start = parse_start(argv[5])
    count, just_ids = _parse_autoclaim_options(argv[6:])
    stream, group = claimed_from(checked_stream(value), argv)
    if count * 16 >= _ADDRESSABLE_BYTES:
        raise CommandError(b"ERR Insufficient memory, failed allocating transient memory, COUNT too high.")
    now_ms = client.db.keyspace.now_ms
    claims = _Claims(client, argv, group, just_ids=just_ids)
    client.propagated_commands = claims.effects
    deleted: list[bytes] = []
    attempts = count * _ATTEMPTS_FACTOR
    next_id = 0
    client.db.keyspace.begin_write()
    for pending in group.pending.ascending(start):
        entry_id = pending.entry_id
        if not attempts or not count:
            next_id = entry_id
            break
        attempts -= 1
        place = stream.find(entry_id)
        if place is None:
            claims.drop(pending, id_text(entry_id))
            deleted.append(id_reply(entry_id))
            count -= 1
        elif pending.is_idle(least_idle_ms, now_ms):
            claims.claim(entry_id, place, id_text(entry_id), now_ms)
            count -= 1
    claims.finish()
    return array([id_reply(next_id), array(claims.claimed), array(deleted)])


def _parse_autoclaim_options(words: list[bytes]) -> tuple[int, bool]:
    """Parse the options of XAUTOCLAIM: COUNT, and whether JUSTID is given. Raises CommandError."""
    count, just_ids = _AUTOCLAIM_COUNT, False
    rest = iter(words)
    for word in rest:
        option = word.upper()
        if option == b"JUSTID":
            just_ids = True
            continue
        argument = next(rest, None)
        if option != b"COUNT" or argument is None:
            raise CommandError(errors.SYNTAX)
        count = parse_bounded(argument, 1, _AUTOCLAIM_COUNT_MAX, b"ERR COUNT must be > 0")
    return count, just_ids
