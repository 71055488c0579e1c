"""Shared helpers of the stream commands: parsing of ids, ranges and trim options, and encoding of entries.

Source: streamGenericParseIDOrReply, streamParseIntervalIDOrReply, streamParseAddOrTrimArgsOrReply and
streamReplyWithRange in t_stream.c of Redis 7.0.15; string2ull in util.c.
"""

from __future__ import annotations

from typing import Any, Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.kernel import id_text, simple_id
from cluster.base.resp.encode import array, bulk
from cluster.base.resp.long_replies import Elements
from cluster.store.keyspace.stream_ids import MAX_ID, MAX_PART, StreamId, make_id
from cluster.store.keyspace.streams import StreamValue, Trim
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.metadata import KEY_ARGUMENT, Metadata, key_range, option
from cluster.store.sessions.session import Session

_INVALID_ID: Final = b"ERR Invalid stream ID specified as stream command argument"
_ID_TEXT_BYTES_MAX: Final = 127
_SPACES: Final = b" \t\n\v\f\r"

KEEPREF: Final = b"KEEPREF"
DELREF: Final = b"DELREF"
ACKED: Final = b"ACKED"
POLICIES: Final = (KEEPREF, DELREF, ACKED)
"""The rules for entries to which groups refer (stream_references.py)."""
_COUNTER_DIGITS_MAX: Final = 20
_LATER_OPTIONS: Final = frozenset({*POLICIES, b"IDMP", b"IDMPAUTO"})


# Redis 8.8 ------------------------------------------------------------------------------------------------------


GROUP_ARGUMENT: Final[dict[str, Any]] = {"name": "group", "type": "string"}
POLICY_ARGUMENT: Final = option("policy", KEEPREF="pure-token", DELREF="pure-token", ACKED="pure-token")
IDS_ARGUMENTS: Final[list[dict[str, Any]]] = [
    {"name": "numids", "type": "integer", "token": "IDS"},
    {"name": "id", "type": "string", "flags": ["multiple"]},
]


def later_metadata(
    arity: int, since: str, summary: str, key_flags: str, arguments: list[dict[str, Any]], *, needs_memory: bool = False
) -> Metadata:
    """Describe a stream command of Redis 8.8, which changes its only key. ``arguments`` follow the key."""
    return Metadata(
        arity,
        "write denyoom fast" if needs_memory else "write fast",
        "stream",
        keys=[key_range("RW", *key_flags.split())],
        docs={"summary": summary, "since": since, "group": "stream", "arguments": [KEY_ARGUMENT, *arguments]},
    )


# Ids ------------------------------------------------------------------------------------------------------------


def _parse_part(text: bytes) -> int | None:
    """Parse an unsigned 64-bit number; None if it is invalid."""
    if text.isdigit():
        number = int(text)
        return number if number <= MAX_PART else None
    return _parse_odd_part(text)


def _parse_odd_part(text: bytes) -> int | None:
    """Parse a number that strtoull accepts, but string2ll does not.

    It may have leading spaces or a sign. Of negative numbers only unusual spellings are accepted: ``-05`` means 2**64 -
    5, ``-5`` is refused.
    """
    digits = text.lstrip(_SPACES)
    sign = digits[:1]
    if sign in (b"+", b"-"):
        digits = digits[1:]
    if not digits.isdigit() or int(digits) > MAX_PART:
        return None
    if sign != b"-":
        return int(digits)
    is_canonical = text == b"-" + digits and not digits.startswith(b"0") and int(digits) <= 1 << 63
    return None if is_canonical else -int(digits) & MAX_PART


def parse_id(text: bytes, missing_sequence: int = 0) -> StreamId:
    """Parse ``ms-seq`` or ``ms``, but not ``-`` and ``+``. Raises CommandError."""
    entry_id = read_id(text, missing_sequence)
    if entry_id is None:
        raise CommandError(_INVALID_ID)
    return entry_id


def read_id(text: bytes, missing_sequence: int = 0) -> StreamId | None:
    """Parse an id as :func:`parse_id` does; return None if it is invalid."""
    entry_id = simple_id(text)
    if entry_id is not None or len(text) > _ID_TEXT_BYTES_MAX:
        return entry_id
    milliseconds_text, dash, sequence_text = (errors.quoted(text) if 0 in text else text).partition(b"-")
    milliseconds = _parse_part(milliseconds_text)
    sequence = _parse_part(sequence_text) if dash else missing_sequence
    if milliseconds is None or sequence is None:
        return None
    return make_id(milliseconds, sequence)


def parse_any_id(text: bytes, missing_sequence: int = 0) -> StreamId:
    """Parse an id, or ``-`` and ``+`` for the smallest and the greatest id. Raises CommandError."""
    if text == b"-":
        return 0
    return MAX_ID if text == b"+" else parse_id(text, missing_sequence)


def parse_start(text: bytes) -> StreamId:
    """Parse the start of a range; ``(`` excludes the id itself. Raises CommandError."""
    if text[:1] != b"(" or len(text) == 1:
        return parse_any_id(text)
    start = parse_id(text[1:])
    if start == MAX_ID:
        raise CommandError(b"ERR invalid start ID for the interval")
    return start + 1


def parse_end(text: bytes) -> StreamId:
    """Parse the end of a range; ``(`` excludes the id itself. Raises CommandError."""
    if text[:1] != b"(" or len(text) == 1:
        return parse_any_id(text, MAX_PART)
    end = parse_id(text[1:], MAX_PART)
    if end == 0:
        raise CommandError(b"ERR invalid end ID for the interval")
    return end - 1


# Options of XADD and XTRIM --------------------------------------------------------------------------------------


class TrimOptions:
    """The options of XTRIM after the key, or of XADD between the key and the id."""

    __slots__ = (
        "creates",
        "id_place",
        "message",
        "new_id",
        "policy",
        "producer",
        "says_sequence",
        "threshold_place",
        "trim",
    )

    def __init__(self, id_place: int = 0) -> None:
        self.trim: Trim | None = None
        self.threshold_place = 0
        """Index of the threshold in the request."""
        self.creates = True
        """False after NOMKSTREAM."""
        self.id_place = id_place
        """XADD: index of the id; the length of the request if the id is missing."""
        self.new_id: StreamId | None = None
        """XADD: the id, with sequence 0 for ``ms-*``; None for ``*``."""
        self.says_sequence = False
        self.policy = b""
        """One of POLICIES if the request has any option of Redis 8.8, else empty."""
        self.producer = b""
        """XADD: the producer of IDMP or IDMPAUTO, or empty."""
        self.message = b""
        """XADD: the producer's name for the message; empty for IDMPAUTO."""


def parse_trim_options(client: Session, argv: list[bytes], *, is_xadd: bool) -> TrimOptions:
    """Parse the options of XTRIM, or those of XADD and its id. Raises CommandError."""
    options = TrimOptions()
    limit: int | None = None
    place = 2
    last = len(argv) - 1
    while place <= last:
        word = argv[place].upper()
        if is_xadd and word == b"*":
            break
        if word in (b"MAXLEN", b"MINID") and place < last:
            if options.trim is not None:
                raise CommandError(b"ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
            place += 1
            is_approximate = argv[place] == b"~"
            if place < last and argv[place] in (b"~", b"="):
                place += 1
            else:
                is_approximate = False
            options.trim = _parse_threshold(word, argv[place], is_approximate)
            options.threshold_place = place
        elif word == b"LIMIT" and place < last:
            place += 1
            limit = parse_integer(argv[place])
            if limit < 0:
                raise CommandError(b"ERR The LIMIT argument must be >= 0.")
        elif is_xadd and word == b"NOMKSTREAM":
            options.creates = False
        elif word in _LATER_OPTIONS and (words := _parse_later_option(client, options, argv, place, is_xadd=is_xadd)):
            place += words - 1
        elif is_xadd:
            break
        else:
            raise CommandError(errors.SYNTAX)
        place += 1
    options.id_place = place
    if is_xadd and place <= last:  # Redis reports an invalid id before it reports options that do not fit together.
        options.new_id, options.says_sequence = _parse_new_id(argv[place])
    if options.producer:
        if options.new_id is not None and not client.is_master_link:
            raise CommandError(b"ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
        options.policy = options.policy or KEEPREF
    _check_limit(client, options, limit, is_xadd=is_xadd)
    return options


def _parse_later_option(client: Session, options: TrimOptions, argv: list[bytes], place: int, *, is_xadd: bool) -> int:
    """Parse an option of Redis 8.8. Return its number of words, or 0 if it is no option here. Raises CommandError."""
    if not client.may_use_redis_8_8():
        return 0
    client.server.replication.note_command_of_redis_8_8(client)
    word = argv[place].upper()
    if word in POLICIES:
        if options.policy:
            return 0
        options.policy = word
        return 1
    words = 3 if word == b"IDMP" else 2
    if not is_xadd or place + words > len(argv):
        return 0
    if options.producer:
        raise CommandError(b"ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    options.producer = argv[place + 1]
    if not options.producer:
        raise CommandError(b"ERR syntax error, %b requires a non-empty producer ID" % word)
    if word == b"IDMP":
        options.message = argv[place + 2]
        if not options.message:
            raise CommandError(b"ERR syntax error, IDMP requires a non-empty idempotent ID")
    return words


def parse_counter(client: Session, text: bytes, complaint: bytes = errors.NOT_AN_INTEGER) -> int:
    """Parse a counter of a stream. The AOF of Hashslot 0.5 can have one above INT64_MAX, where counters now stop."""
    if client.is_master_link and len(text) <= _COUNTER_DIGITS_MAX and text.isdigit():
        return min(int(text), INT64_MAX)
    return parse_integer(text, complaint)


def _parse_new_id(text: bytes) -> tuple[StreamId | None, bool]:
    """Parse the id of a new entry; also return whether the sequence is given (False for ``ms-*``).

    Raises CommandError.
    """
    if text == b"*":
        return None, False
    if text.endswith(b"-*") and text.count(b"-") == 1:
        return parse_id(text[:-2]), False
    return parse_id(text), True


def _parse_threshold(word: bytes, text: bytes, is_approximate: bool) -> Trim:
    if word == b"MINID":
        return Trim(False, parse_id(text), is_approximate)
    length = parse_integer(text)
    if length < 0:
        raise CommandError(b"ERR The MAXLEN argument must be >= 0.")
    return Trim(True, length, is_approximate)


def _check_limit(client: Session, options: TrimOptions, limit: int | None, *, is_xadd: bool) -> None:
    """Check LIMIT and add it, or its default, to the options. Raises CommandError."""
    trim = options.trim
    if limit and trim is None:
        raise CommandError(b"ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
    if trim is None and not is_xadd:
        raise CommandError(b"ERR syntax error, XTRIM must be called with a trimming strategy")
    if client.is_master_link:
        return  # The master sends exact thresholds.
    if limit is not None and (trim is None or not trim.is_approximate):
        raise CommandError(b"ERR syntax error, LIMIT cannot be used without the special ~ option")
    if trim is not None and trim.is_approximate:
        if limit is None:
            limit = 100 * client.server.settings.stream_node_max_entries
            limit = min(limit, 1_000_000) if limit > 0 else 10_000
        trim.most = limit


def exact_trim(argv: list[bytes], options: TrimOptions, stream: StreamValue) -> list[bytes]:
    """Return the request that trims a replica's stream exactly as the stream was trimmed here.

    The result of ``~`` depends on how entries are divided into nodes, and a replica may divide them differently.
    """
    assert options.trim is not None
    propagated = argv.copy()
    propagated[options.threshold_place - 1] = b"="
    by_length = options.trim.by_length
    propagated[options.threshold_place] = b"%d" % stream.length if by_length else id_text(stream.edge_id())
    return propagated


# Replies --------------------------------------------------------------------------------------------------------


def id_reply(entry_id: StreamId) -> bytes:
    """Encode an id as a bulk string."""
    return bulk(id_text(entry_id))


def encode_range(
    stream: StreamValue, start: StreamId, end: StreamId = MAX_ID, most: int = 0, *, backwards: bool = False
) -> bytes:
    """Encode the entries from ``start`` to ``end`` as an array, at most ``most`` of them (0: all)."""
    spans = stream.spans(start, end, most, backwards)
    if len(spans) == 1:
        return array(spans[0][0].encode(spans[0][1]))
    encoded = Elements()
    for node, positions in spans:
        encoded.add(node.encode(positions))
    return encoded.reply()


def encode_entry(stream: StreamValue, entry_id: StreamId) -> bytes | None:
    """Encode one entry; None if it does not exist."""
    found = stream.find(entry_id)
    return None if found is None else found[0].encode([found[1]])[0]
