"""XREAD and XREADGROUP, also with BLOCK (xreadCommand in t_stream.c, blocked.c).

A group read is replicated as the changes it made: one XCLAIM per entry, or XGROUP SETID with NOACK. Blocked clients are
served when entries were added, or when another stream replaced the key.

With CLAIM (Redis 8.8), a read of ``>`` first takes the pending entries that have been idle for long enough. A blocked
client is also served when an entry becomes that idle.
"""

from __future__ import annotations

from typing import Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.native.kernel import id_text
from cluster.base.resp.encode import bulk, integer
from cluster.base.resp.long_replies import Elements
from cluster.commands.stream_arguments import (
    encode_entry,
    encode_range,
    id_reply,
    parse_id,
)
from cluster.store.keyspace.consumer_groups import RELEASED, Consumer, Group, Pending, valid_entries_read
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.group_progress import read_with
from cluster.store.keyspace.producers import holds_records
from cluster.store.keyspace.stream_ids import MAX_ID, StreamId
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.strings import INT64_MAX, as_int64
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.blocking import KeyWaiter, may_block, parse_timeout_ms
from cluster.store.sessions.registry import Positions, command
from cluster.store.sessions.session import Session

_BLOCKED_COUNT: Final = 1000
"""Number of entries for a blocked client without COUNT (XREAD_BLOCKED_DEFAULT_COUNT)."""
_NEW: Final = MAX_ID
"""Value that stands for the id ``>``."""
_OPTION_WORDS: Final = {b"BLOCK": 2, b"CLAIM": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
"""The number of words of each option, with its name."""
_READ: Final = ["RO", "access"]
_NO_CLAIM: Final = -1
_RETRY_MS: Final = 100
"""The time until a blocked client with CLAIM retries, while no entry is pending."""


class ReadRequest:
    """The arguments of XREAD and XREADGROUP."""

    def __init__(self) -> None:
        self.keys: list[bytes] = []
        self.after: list[StreamId] = []
        """For each key, the id after which the client reads."""
        self.count = 0
        """Greatest number of entries per stream; 0: all."""
        self.timeout_ms: int | None = None
        """The argument of BLOCK, 0 for no timeout; None without BLOCK."""
        self.group = b""
        self.consumer = b""
        self.has_group = False
        self.no_ack = False
        self.least_idle_ms: int = _NO_CLAIM
        """The argument of CLAIM."""
        self.effects: list[list[bytes]] = []
        """The commands that repeat the read on replicas."""


def _parse(client: Session, argv: list[bytes], *, is_group_read: bool) -> ReadRequest:
    request = ReadRequest()
    last = len(argv) - 1
    place = 1
    while place <= last:
        word = argv[place].upper()
        if word == b"BLOCK" and place < last:
            if client.is_script and not client.server.settings.compat_mode.xread_takes_block_in_scripts:
                raise CommandError(b"ERR %b command is not allowed with BLOCK option from scripts" % argv[0])
            place += 1
            request.timeout_ms = parse_timeout_ms(client, argv[place])
        elif word == b"COUNT" and place < last:
            place += 1
            request.count = max(parse_integer(argv[place]), 0)
        elif word == b"STREAMS" and place < last:
            if (last - place) % 2:
                compat_mode = client.server.settings.compat_mode
                words = compat_mode.xreadgroup_words if is_group_read else compat_mode.xread_words
                raise CommandError(
                    b"ERR Unbalanced %b list of streams: for each stream key %b must be specified." % words
                )
            request.keys = argv[place + 1 : place + 1 + (last - place) // 2]
            break
        elif word == b"GROUP" and place + 1 < last:
            _check_group_read(word, is_group_read=is_group_read)
            request.has_group = True
            request.group, request.consumer = argv[place + 1], argv[place + 2]
            place += 2
        elif word == b"NOACK":
            _check_group_read(word, is_group_read=is_group_read)
            request.no_ack = True
        elif word == b"CLAIM" and place < last and client.may_use_redis_8_8():
            _check_group_read(word, is_group_read=is_group_read)
            place += 1
            request.least_idle_ms = parse_integer(argv[place], b"ERR min-idle-time is not an integer or out of range")
            if request.least_idle_ms < 0:
                raise CommandError(b"ERR min-idle-time must be a positive integer")
        else:
            raise CommandError(errors.SYNTAX)
        place += 1
    if not request.keys:
        raise CommandError(errors.SYNTAX)
    if is_group_read and not request.has_group:
        raise CommandError(b"ERR Missing GROUP option for XREADGROUP")
    place = len(argv) - len(request.keys)
    for key in request.keys:
        text = argv[place]
        request.after.append(
            _group_read_id(client, request, key, text) if is_group_read else _last_known_id(client, key, text)
        )
        place += 1
    return request


def _check_group_read(word: bytes, *, is_group_read: bool) -> None:
    if not is_group_read:
        raise CommandError(b"ERR The %b option is only supported by XREADGROUP. You called XREAD instead." % word)


# Reading without blocking ---------------------------------------------------------------------------------------


def _stream_keys(argv: list[bytes]) -> Positions | None:
    """Find the keys of ``… STREAMS key [key …] id [id …]``.

    Options are skipped together with their arguments, because an argument may be the word STREAMS.
    """
    index = 1
    while index < len(argv):
        word = argv[index].upper()
        if word == b"STREAMS":
            count = len(argv) - index - 1
            return None if count % 2 else [(index + 1 + number, _READ) for number in range(count // 2)]
        if word not in _OPTION_WORDS:
            return None
        index += _OPTION_WORDS[word]
    return None


@command("xread", find_keys=_stream_keys)
def xread(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]."""
    request = _parse(client, argv, is_group_read=False)
    found = _read(client.db, request)
    return _reply(client, found) if found else _wait(client, request)


def _read(db: Database, request: ReadRequest) -> list[bytes]:
    """Return the encoded keys of the streams with new entries, each followed by these entries."""
    found: list[bytes] = []
    for place, key in enumerate(request.keys):
        last_id = request.after[place]
        stream = db.stream_to_read(key)
        if stream is not None and stream.length and stream.greatest_id() > last_id:
            found += [bulk(key), encode_range(stream, last_id + 1, MAX_ID, request.count)]
    return found


def _last_known_id(client: Session, key: bytes, text: bytes) -> StreamId:
    """Return the id after which the client wants to read. Raises CommandError."""
    stream = client.db.stream_to_read(key)
    if text == b"$":
        return 0 if stream is None else stream.last_id
    if text == b"+" and not client.server.settings.refuses(client.server.settings.compat_mode.xread_takes_plus):
        if stream is None or not stream.length:
            return 0
        return (
            stream.greatest_id() if client.server.settings.compat_mode.plus_finds_last_remaining else stream.last_id
        ) - 1
    if text == b">":
        raise CommandError(
            b"ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
        )
    return parse_id(text)


@command("xreadgroup", find_keys=_stream_keys)
def xreadgroup(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] [CLAIM ms] [NOACK] STREAMS key ... id ...."""
    request = _parse(client, argv, is_group_read=True)
    client.propagated_commands = request.effects
    found = _read_in_group(client, request)
    return _reply(client, found) if found else _wait(client, request)


def _read_in_group(client: Session, request: ReadRequest) -> list[bytes]:
    """Read new entries for a consumer, like :func:`_read` for XREAD."""
    db = client.db
    db.keyspace.begin_write()
    found: list[bytes] = []
    for place, key in enumerate(request.keys):
        last_id = request.after[place]
        stream = db.stream_to_read(key)
        if stream is None:
            continue
        group = stream.groups[request.group]
        if request.least_idle_ms != _NO_CLAIM and last_id == _NEW:
            entries = _claim_and_deliver(client, key, request, stream, group)
            if entries.count:
                found += [bulk(key), entries.reply()]
                db.count_changes()
            continue
        if last_id == _NEW and not _has_new_entries(stream, group):
            if client.server.settings.compat_mode.notes_every_read_attempt:
                _consumer(db, key, request, group)
            continue
        consumer = _consumer(db, key, request, group, delivers=last_id == _NEW)
        if last_id == _NEW:
            entries = _deliver(client, key, request, stream, group, consumer, request.count, Elements())
        else:
            entries = _history(client, key, request, stream, consumer, last_id + 1)
        found += [bulk(key), entries.reply()]
        if last_id == _NEW or client.server.settings.compat_mode.counts_history_as_change:
            db.count_changes()
    return found


def _group_read_id(client: Session, request: ReadRequest, key: bytes, text: bytes) -> StreamId:
    stream = client.db.stream_to_read(key)
    if stream is None or request.group not in stream.groups:
        raise CommandError(_no_group(request, key))
    if text == b">":
        return _NEW
    if text in ((b"$", b"+") if client.server.settings.compat_mode.xread_takes_plus else (b"$",)):
        raise CommandError(
            b"ERR The %b ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer "
            b"by specifying a proper ID, or use the > ID to get new messages. The %b ID would just return an empty "
            b"result set." % (text, text)
        )
    return parse_id(text)


def _no_group(request: ReadRequest, key: bytes) -> bytes:
    names = errors.quoted(key), errors.quoted(request.group)
    return b"NOGROUP No such key '%b' or consumer group '%b' in XREADGROUP with GROUP option" % names


def _reply(client: Session, found: list[bytes]) -> bytes:
    """Encode streams with their entries: as a map in RESP3, as pairs in RESP2."""
    if client.encoder.version > 2:
        return client.encoder.map(found)
    pieces = [b"*%d\r\n" % (len(found) // 2)]
    for place in range(0, len(found), 2):
        pieces += [b"*2\r\n", found[place], found[place + 1]]
    return b"".join(pieces)


# Reading in a group ---------------------------------------------------------------------------------------------


def _has_new_entries(stream: StreamValue, group: Group) -> bool:
    return stream.length > 0 and stream.greatest_id() > group.last_id


def _consumer(db: Database, key: bytes, request: ReadRequest, group: Group, *, delivers: bool = False) -> Consumer:
    """Return the consumer that reads; create it if it does not exist. ``delivers``: it gets new entries now."""
    now_ms = db.keyspace.now_ms
    consumer = group.consumers.get(request.consumer)
    if consumer is not None:
        consumer.seen_ms = now_ms
        return consumer
    consumer = create_consumer(db, key, request.group, group, request.consumer)
    if request.no_ack or request.least_idle_ms != _NO_CLAIM or not delivers:
        # Otherwise the XCLAIM commands create it on replicas.
        request.effects.append([b"XGROUP", b"CREATECONSUMER", key, request.group, request.consumer])
    return consumer


def create_consumer(db: Database, key: bytes, group_name: bytes, group: Group, name: bytes) -> Consumer:
    """Add a consumer to a group. This counts as a change for snapshots."""
    consumer = group.add_consumer(name, db.keyspace.now_ms)
    db.count_changes()
    if name != RELEASED:
        notify_of_group(db, b"xgroup-createconsumer", key, group_name, group)
    return consumer


def notify_of_group(db: Database, event: bytes, key: bytes, group_name: bytes, group: Group) -> None:
    """Send a keyspace event about a group, unless clients do not see that group."""
    if not holds_records(group_name, group):
        db.notify("t", event, key)


def _claim_and_deliver(
    client: Session, key: bytes, request: ReadRequest, stream: StreamValue, group: Group
) -> Elements:
    """Deliver idle entries, then new ones. Encode each with its idle time and the number of its earlier deliveries."""
    keyspace = client.db.keyspace
    now_ms = keyspace.now_ms
    consumer = _consumer(client.db, key, request, group)
    encoded = Elements()
    latest_ms = now_ms - request.least_idle_ms if request.least_idle_ms else INT64_MAX
    for pending in group.pending.oldest(stream.contains, latest_ms, request.count):
        entry = encode_entry(stream, pending.entry_id)
        assert entry is not None
        idle_ms = now_ms if pending.is_released() else max(as_int64(now_ms - pending.delivered_ms), 0)
        encoded.add([_with_numbers(entry, idle_ms, pending.delivery_count)])
        group.hand_over(pending, consumer)
        group.set_time(pending, now_ms)
        group.count_delivery(pending)
        consumer.active_ms = now_ms
        if keyspace.collects_effects:
            request.effects.append(claim_effect(key, request.group, group, id_text(pending.entry_id), pending))
    if not request.count or encoded.count < request.count:
        _deliver(client, key, request, stream, group, consumer, max(request.count - encoded.count, 0), encoded)
    return encoded


def _with_numbers(entry: bytes, idle_ms: int, delivery_count: int) -> bytes:
    return b"".join([b"*4\r\n", entry.removeprefix(b"*2\r\n"), integer(idle_ms), integer(delivery_count)])


def _deliver(
    client: Session,
    key: bytes,
    request: ReadRequest,
    stream: StreamValue,
    group: Group,
    consumer: Consumer,
    most: int,
    encoded: Elements,
) -> Elements:
    """Deliver entries that no consumer of the group has read yet to this consumer, and add them to ``encoded``."""
    now_ms = client.db.keyspace.now_ms
    is_propagated = client.db.keyspace.collects_effects
    before = encoded.count
    for node, positions in stream.spans(group.last_id + 1, MAX_ID, most):
        for position in positions:
            entry_id = node.id_at(position)
            group.entries_read = read_with(stream, group, entry_id)
            group.last_id = entry_id
            if not request.no_ack:
                pending = group.deliver(entry_id, consumer, now_ms)
                if is_propagated:
                    request.effects.append(claim_effect(key, request.group, group, id_text(entry_id), pending))
        entries = node.encode(positions)
        encoded.add(entries if request.least_idle_ms == _NO_CLAIM else [_with_numbers(each, 0, 0) for each in entries])
    group.entries_read = valid_entries_read(group.entries_read)
    if encoded.count > before and not request.no_ack:
        consumer.active_ms = now_ms
    if encoded.count > before and is_propagated:  # XCLAIM does not carry the group's counter of read entries.
        request.effects.append(position_effect(key, request.group, group))
    return encoded


def claim_effect(key: bytes, group_name: bytes, group: Group, id_argument: bytes, pending: Pending) -> list[bytes]:
    """Return the XCLAIM that copies the state of a pending entry and the group's position to replicas."""
    return [
        b"XCLAIM", key, group_name, pending.owner, b"0", id_argument, b"TIME", b"%d" % pending.delivered_ms,
        b"RETRYCOUNT", b"%d" % pending.delivery_count, b"FORCE", b"JUSTID", b"LASTID", id_text(group.last_id),
    ]  # fmt: skip


def position_effect(key: bytes, group_name: bytes, group: Group) -> list[bytes]:
    """Return the XGROUP SETID that copies the group's position to replicas."""
    read = b"%d" % group.entries_read
    return [b"XGROUP", b"SETID", key, group_name, id_text(group.last_id), b"ENTRIESREAD", read]


def _history(
    client: Session, key: bytes, request: ReadRequest, stream: StreamValue, consumer: Consumer, start: StreamId
) -> Elements:
    """Encode the entries that the consumer has not acknowledged, from ``start`` on.

    For entries that no longer exist only the id is returned. The others count as delivered again, which Redis 7.0 does
    not tell its replicas.
    """
    keyspace, group = client.db.keyspace, stream.groups[request.group]
    encoded = Elements()
    for pending in consumer.pending.ascending(start):
        entry = encode_entry(stream, pending.entry_id)
        if entry is None:
            entry = b"*2\r\n" + id_reply(pending.entry_id) + client.encoder.null_array
        else:
            group.set_time(pending, keyspace.now_ms)
            group.count_delivery(pending)
            if keyspace.collects_effects:
                request.effects.append(claim_effect(key, request.group, group, id_text(pending.entry_id), pending))
        encoded.add([entry])
        if encoded.count == request.count:
            break
    return encoded


# Blocking -------------------------------------------------------------------------------------------------------


def _wait(client: Session, request: ReadRequest) -> bytes | None:
    """Block the client if BLOCK was given and blocking is allowed; else reply that there is nothing to read."""
    timeout_ms = request.timeout_ms
    if timeout_ms is None or not may_block(client):
        return client.encoder.null_array
    db = client.db
    request.effects = []  # The command that blocks keeps its own.
    after = dict(zip(reversed(request.keys), reversed(request.after), strict=True))
    claims = request.least_idle_ms != _NO_CLAIM
    retries = claims or client.server.settings.compat_mode.retries_blocked_read

    def serve(key: bytes, stream: StreamValue) -> bytes | None:
        if claims and not client.server.blocking.may_write(key):
            return None
        if retries:
            return _read_again(client, request)
        return _read_one_stream(client, db, request, key, stream, after[key])

    def if_gone(key: bytes, exists: bool) -> bytes:
        if not retries:
            return b"UNBLOCKED the stream key no longer exists"
        return errors.WRONGTYPE if exists else _no_group(request, key)

    waiter = KeyWaiter(
        client,
        db,
        "stream",
        tuple(dict.fromkeys(request.keys)),
        StreamValue,
        serve,
        is_write=request.has_group,
        if_gone=if_gone if request.has_group else None,
        shared_group=request.group if request.has_group and not retries else None,  # A retry has side effects.
    )
    client.server.blocking.wait(waiter, clock.monotonic_ms() + timeout_ms if timeout_ms else None)
    if claims:
        client.server.blocking.wake_in_time(waiter, lambda key: _time_until_idle(db, key, request))
    return None


def _time_until_idle(db: Database, key: bytes, request: ReadRequest) -> int:
    """Return the milliseconds until a blocked client with CLAIM may find something to take."""
    stream = db.unpacked_value(key)
    if not isinstance(stream, StreamValue) or request.group not in stream.groups:
        return 0
    oldest = stream.groups[request.group].pending.oldest(stream.contains, INT64_MAX, 1)
    if not oldest:
        return max(request.least_idle_ms, _RETRY_MS)
    return oldest[0].delivered_ms + request.least_idle_ms - clock.unix_ms()


def _read_again(client: Session, request: ReadRequest) -> bytes | None:
    """Repeat the request of a blocked client. Return None if it stays blocked. Raises CommandError."""
    db = client.db
    if request.has_group:
        for key in request.keys:
            _group_read_id(client, request, key, b">")
        found = _read_in_group(client, request)
        _propagate_at_once(db, request)
    else:
        for key in request.keys:
            db.stream_to_read(key)
        found = _read(db, request)
    return _reply(client, found) if found else None


def _propagate_at_once(db: Database, request: ReadRequest) -> None:
    """Replicate the read of a blocked client, which has no running command to carry the effects."""
    effects, request.effects = request.effects, []
    for effect in effects:
        db.keyspace.propagate(db.index, effect)


def _read_one_stream(
    client: Session, db: Database, request: ReadRequest, key: bytes, stream: StreamValue, after: StreamId
) -> bytes | None:
    """Return a blocked client's reply, or None if there is no new entry. Raises CommandError if the group is gone."""
    group: Group | None = None
    if request.has_group:
        group = stream.groups.get(request.group)
        if group is None:
            raise CommandError(b"NOGROUP the consumer group this client was blocked on no longer exists")
        after = group.last_id
    if stream.last_id <= after:
        return None
    most = request.count or _BLOCKED_COUNT
    if group is None:
        entries = encode_range(stream, after + 1, MAX_ID, most)
    else:
        consumer = _consumer(db, key, request, group, delivers=_has_new_entries(stream, group))
        entries = _deliver(client, key, request, stream, group, consumer, most, Elements()).reply()
        _propagate_at_once(db, request)
    return _reply(client, [bulk(key), entries])
