"""Stream commands without groups: XADD, XSETID, XLEN, XRANGE, XREVRANGE, XDEL, XTRIM (t_stream.c).

For ``*`` the new id is the current Unix time in ms and sequence 0 (``_next_id``). Trimming with ``~`` removes whole
nodes only: a node that still has entries to keep stays complete.

Replicas get the id that the entry received. For ``~`` they get the exact length or smallest id that was left, because
their nodes may be divided differently. They get the options of Redis 8.8 as further commands of Redis 7.0.
"""

from __future__ import annotations

from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.kernel import id_text
from cluster.base.resp.encode import EMPTY_ARRAY, OK, ZERO, bulk, integer
from cluster.commands.stream_arguments import (
    TrimOptions,
    encode_range,
    exact_trim,
    parse_counter,
    parse_end,
    parse_id,
    parse_start,
    parse_trim_options,
)
from cluster.commands.stream_producers import add_record, find_record, message_of, record_effect
from cluster.commands.stream_references import trim_by_policy
from cluster.store.keyspace.stream_ids import MAX_ID, MAX_PART, StreamId
from cluster.store.keyspace.streams import StreamValue
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_BY_THE_CLOCK: Final = TrimOptions(id_place=2)
"""The options of ``XADD key *``. This object is shared and must not be changed."""
_EXHAUSTED: Final = b"ERR The stream has exhausted the last possible ID, unable to add more items"
_ID_TOO_SMALL: Final = b"ERR The ID specified in XADD is equal or smaller than the target stream top item"


# Adding ---------------------------------------------------------------------------------------------------------


@command("xadd")
def xadd(client: Session, argv: list[bytes]) -> bytes:
    """Handle XADD key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...].

    Redis 8.8 adds [KEEPREF|DELREF|ACKED] [IDMP producer message|IDMPAUTO producer].
    """
    options = _BY_THE_CLOCK if argv[2] == b"*" else parse_trim_options(client, argv, is_xadd=True)
    id_place = options.id_place
    pairs = argv[id_place + 1 :]
    if not pairs or len(pairs) % 2:
        raise errors.wrong_arity(b"xadd")
    entry_id = options.new_id
    if options.says_sequence and entry_id == 0:
        raise CommandError(b"ERR The ID specified in XADD must be greater than 0-0")
    db, key = client.db, argv[1]
    stream = db.stream_to_change(key)
    is_new = stream is None
    if stream is None:
        if not options.creates:
            return client.encoder.null
        stream = StreamValue()
    keyspace = db.keyspace
    is_later = options is not _BY_THE_CLOCK and len(options.policy) > 0
    if is_later and options.producer:
        options.message = options.message or message_of(pairs)
        if (reply := _reply_to_duplicate(client, key, stream, options)) is not None:
            return reply
    if not options.says_sequence:
        entry_id = _next_id(stream.last_id, entry_id, keyspace.now_ms)
    elif entry_id is None or entry_id <= stream.last_id:
        raise CommandError(_EXHAUSTED if stream.last_id == MAX_ID else _ID_TOO_SMALL)
    settings = client.server.settings
    try:
        stream.append(entry_id, pairs, settings.stream_node_max_bytes, settings.stream_node_max_entries)
    except OverflowError:
        raise CommandError(b"ERR Elements are too large to be stored") from None
    if is_new:
        db.put(key, stream)
    else:
        db.changed(key)
    if keyspace.notifier is not None:
        db.notify("t", b"xadd", key)
    if is_later:
        return _finish_later_add(client, [b"XADD", key, id_text(entry_id), *pairs], stream, options)
    propagated = argv
    if options.trim is not None:
        if stream.trim(options.trim):
            db.notify("t", b"xtrim", key)
        if options.trim.is_approximate and keyspace.collects_effects:
            propagated = exact_trim(argv, options, stream)
    entry_text = id_text(entry_id)
    if not options.says_sequence and keyspace.collects_effects:
        propagated = [*propagated[:id_place], entry_text, *pairs]
    if propagated is not argv:
        client.propagated_commands = [propagated]
    return bulk(entry_text)


def _reply_to_duplicate(client: Session, key: bytes, stream: StreamValue, options: TrimOptions) -> bytes | None:
    """Return the entry id already recorded for a producer's message, or None if the message is new."""
    if client.is_master_link:
        # Redis 8.8 has decided already: it replicates a new message with its id, and a duplicate with ``*``.
        return None if options.says_sequence else client.encoder.null
    record = find_record(client, stream, options.producer, options.message)
    if record is None:
        return None
    # This effect changes nothing. It lets WAIT and a durable shard wait for the first attempt.
    client.propagated_commands = [record_effect(key, record.name)]
    client.db.count_changes()
    return bulk(id_text(record.entry_id))


def _finish_later_add(client: Session, added: list[bytes], stream: StreamValue, options: TrimOptions) -> bytes:
    """Apply the options of Redis 8.8 after the ordinary XADD ``added``, and return the reply."""
    key, effects = added[1], [added]
    if options.producer:
        effects += add_record(client, key, stream, options.producer, options.message, stream.last_id)
    if options.trim is not None:
        deleted, trimming = trim_by_policy(client, key, stream, options.trim, options.policy)
        effects += trimming
        if deleted:
            client.db.notify("t", b"xtrim", key)
    client.propagated_commands = effects
    return bulk(added[2])


def _next_id(last_id: StreamId, asked: StreamId | None, now_ms: int) -> StreamId:
    """Return the id of a new entry for ``*`` (``asked`` is None) or for ``ms-*``. Raises CommandError.

    For ``*`` it is the current time in ms with sequence 0. If the last id has the same or a later time, it is the last
    id plus one. Ids therefore increase even if the clock goes back. For ``ms-*`` only the sequence is chosen.
    """
    last_ms = last_id >> 64
    asked_ms = now_ms if asked is None else asked >> 64
    if asked_ms > last_ms:
        return asked_ms << 64
    if last_ms != now_ms and last_id == MAX_ID:  # Small numbers are compared faster.
        raise CommandError(_EXHAUSTED)
    if asked is not None and (asked_ms < last_ms or last_id & MAX_PART == MAX_PART):
        raise CommandError(_ID_TOO_SMALL)
    return last_id + 1


@command("xsetid")
def xsetid(client: Session, argv: list[bytes]) -> bytes:
    """Handle XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]."""
    last_id = parse_id(argv[2])
    entries_added: int | None = None
    max_deleted_id = 0
    rest = iter(argv[3:])
    for word in rest:
        argument = next(rest, None)
        option = word.upper()
        if argument is None or option not in (b"ENTRIESADDED", b"MAXDELETEDID"):
            raise CommandError(errors.SYNTAX)
        if option == b"ENTRIESADDED":
            entries_added = parse_counter(client, argument)
            if entries_added < 0:
                raise CommandError(b"ERR entries_added must be positive")
        else:
            max_deleted_id = parse_id(argument)
            if last_id < max_deleted_id:
                raise CommandError(b"ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
    db, key = client.db, argv[1]
    stream = db.stream_to_change(key)
    if stream is None:
        raise CommandError(errors.NO_SUCH_KEY)
    is_below_top = stream.length > 0 and last_id < stream.greatest_id()
    names_top = is_below_top and client.server.settings.compat_mode.xsetid_names_top_item_first
    if last_id < stream.max_deleted_id and not client.is_master_link and not names_top:
        raise CommandError(b"ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if is_below_top:
        raise CommandError(b"ERR The ID specified in XSETID is smaller than the target stream top item")
    if entries_added is not None and stream.length > entries_added and not client.is_master_link:
        raise CommandError(b"ERR The entries_added specified in XSETID is smaller than the target stream length")
    stream.last_id = last_id
    if entries_added is not None:
        stream.entries_added = entries_added
    if max_deleted_id:
        stream.max_deleted_id = max_deleted_id
    db.count_changes()
    db.notify("t", b"xsetid", key)
    return OK


# Reading --------------------------------------------------------------------------------------------------------


@command("xlen")
def xlen(client: Session, argv: list[bytes]) -> bytes:
    stream = client.db.stream_to_read(argv[1])
    return ZERO if stream is None else integer(stream.length)


@command("xrange")
def xrange(client: Session, argv: list[bytes]) -> bytes:
    """Handle XRANGE key start end [COUNT count]."""
    return _range(client, argv, argv[2], argv[3], backwards=False)


@command("xrevrange")
def xrevrange(client: Session, argv: list[bytes]) -> bytes:
    """Handle XREVRANGE key end start [COUNT count]."""
    return _range(client, argv, argv[3], argv[2], backwards=True)


def _range(client: Session, argv: list[bytes], start_text: bytes, end_text: bytes, *, backwards: bool) -> bytes:
    start, end = parse_start(start_text), parse_end(end_text)
    most: int | None = None
    for place in range(4, len(argv), 2):
        if argv[place].upper() != b"COUNT" or place + 1 == len(argv):
            raise CommandError(errors.SYNTAX)
        # Redis keeps -1 for "no COUNT given". It turns a negative COUNT into 0, which returns no entries.
        most = max(parse_integer(argv[place + 1]), 0)
    stream = client.db.stream_to_read(argv[1])
    if stream is None:
        return EMPTY_ARRAY
    if most == 0:
        return client.encoder.null_array
    return encode_range(stream, start, end, most or 0, backwards=backwards)


# Deleting -------------------------------------------------------------------------------------------------------


@command("xdel")
def xdel(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    stream = db.stream_to_change(key)
    if stream is None:
        return ZERO
    deleted = stream.delete([parse_id(text) for text in argv[2:]])
    if deleted:
        db.changed(key, deleted)
        db.notify("t", b"xdel", key)
    return integer(deleted)


@command("xtrim")
def xtrim(client: Session, argv: list[bytes]) -> bytes:
    """Handle XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]."""
    options = parse_trim_options(client, argv, is_xadd=False)
    assert options.trim is not None
    db, key = client.db, argv[1]
    stream = db.stream_to_change(key)
    if stream is None:
        return ZERO
    if options.policy:
        deleted, client.propagated_commands = trim_by_policy(client, key, stream, options.trim, options.policy)
    else:
        deleted = stream.trim(options.trim)
    if deleted:
        db.notify("t", b"xtrim", key)
        if options.trim.is_approximate and db.keyspace.collects_effects and not options.policy:
            client.propagated_commands = [exact_trim(argv, options, stream)]
        db.changed(key, deleted)
    return integer(deleted)
