"""CLIENT LIST, CLIENT INFO and CLIENT KILL, and the filters that select their clients (networking.c)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from itertools import filterfalse
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, integer
from cluster.base.settings import decode_text, encode_text
from cluster.store.keyspace.strings import INT64_MAX, parse_int64
from cluster.store.replication.replica import peer_ip
from cluster.store.sessions.arguments import parse_bounded, parse_int32, parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_Test = Callable[[Session], bool]
_Filter = Callable[[Session, bytes, bytes], _Test]
"""A function that makes a test from the calling client, the filter's name and its argument. Raises CommandError."""

_REDIS_TYPES: Final = {
    b"normal": "normal",
    b"slave": "replica",
    b"replica": "replica",
    b"pubsub": "pubsub",
    b"master": "master",
}
_VALKEY_TYPES: Final = {**_REDIS_TYPES, b"primary": "master"}
"""The names of client types, each with the value that Session.client_type returns."""
_NOT: Final = b"NOT-"


def _parse_id(text: bytes) -> int:
    return parse_bounded(text, 1, INT64_MAX, b"ERR client-id should be greater than 0")


def _among(ids: set[int]) -> _Test:
    return lambda session: session.id in ids


def _by_id(client: Session, name: bytes, value: bytes) -> _Test:
    return _among({_parse_id(value)})


def _by_type(client: Session, name: bytes, value: bytes) -> _Test:
    types = _VALKEY_TYPES if client.server.settings.compat_mode.has_client_type_primary else _REDIS_TYPES
    wanted = types.get(value.lower())
    if wanted is None:
        raise CommandError(b"ERR Unknown client type '%b'" % errors.quoted(value))
    return lambda session: session.client_type() == wanted


def _by_user(client: Session, name: bytes, value: bytes) -> _Test:
    user = client.server.acl.find(value)
    if user is None:
        raise CommandError(b"ERR No such user '%b'" % errors.quoted(value))
    return lambda session: session.user is user


def _by_database(client: Session, name: bytes, value: bytes) -> _Test:
    index = parse_int32(value, b"ERR %b is not an integer or out of range" % name)
    last = len(client.db.keyspace.databases) - 1
    if not 0 <= index <= last:
        raise CommandError(b"ERR %b number should be between 0 and %d" % (name, last))
    return lambda session: session.db.index == index


def _skip_me(client: Session, name: bytes, value: bytes) -> _Test:
    answer = value.lower()
    if answer not in (b"yes", b"no"):
        raise CommandError(errors.SYNTAX)
    return lambda session: session is not client or answer == b"no"


def _by_text(text_of: Callable[[Session], bytes]) -> _Filter:
    """Return a filter for clients with exactly this text. An empty text matches no client."""
    return lambda _client, _name, value: lambda session: bool(value) and text_of(session) == value


def _by_seconds_since(time_ms_of: Callable[[Session], int]) -> _Filter:
    """Return a filter for clients with at least so many seconds since an event."""

    def parse(client: Session, name: bytes, value: bytes) -> _Test:
        seconds = parse_integer(value, b"ERR %b is not an integer or out of range" % name.lower())
        if seconds <= 0:
            raise CommandError(b"ERR %b should be greater than 0" % name.lower())
        return lambda session: client.server.event_loop.now_ms - time_ms_of(session) >= seconds * 1000

    return parse


def _by_letters(known: str, letters_of: Callable[[Session], str]) -> _Filter:
    """Return a filter for clients that have all the given letters."""

    def parse(client: Session, name: bytes, value: bytes) -> _Test:
        wanted = set(decode_text(value))
        if not wanted.issubset(known):
            words = name.removeprefix(_NOT).lower(), name if name.startswith(_NOT) else b"provided"
            raise CommandError(b"ERR Unknown %b found in the %b filter: %b" % (*words, errors.quoted(value)))
        return lambda session: wanted.issubset(letters_of(session))

    return parse


_OF_REDIS: Final[dict[bytes, _Filter]] = {
    b"ID": _by_id,
    b"TYPE": _by_type,
    b"ADDR": _by_text(lambda session: encode_text(session.address)),
    b"LADDR": _by_text(lambda session: encode_text(session.local_address)),
    b"USER": _by_user,
    b"SKIPME": _skip_me,
    b"MAXAGE": _by_seconds_since(lambda session: session.created_ms),
}
_OF_VALKEY: Final[dict[bytes, _Filter]] = {
    **_OF_REDIS,
    b"IDLE": _by_seconds_since(lambda session: session.last_active_ms),
    b"IP": _by_text(lambda session: encode_text(peer_ip(session.address))),
    b"NAME": _by_text(lambda session: session.name),
    b"LIB-NAME": _by_text(lambda session: session.lib_name),
    b"LIB-VER": _by_text(lambda session: session.lib_version),
    b"DB": _by_database,
    b"FLAGS": _by_letters("OSMPxbtRBdcuAUreTIiEN", lambda session: session.server.sessions.flags_of(session)),
    b"CAPA": _by_letters("r", lambda session: "r" if session.follows_redirects else ""),
}
_NEGATED: Final = {_NOT + name: _OF_VALKEY[name] for name in _OF_VALKEY.keys() - {b"SKIPME", b"MAXAGE", b"IDLE"}}


def _select(client: Session, arguments: list[bytes]) -> list[Session]:
    """Return the clients that pass all filters. A repeated filter replaces the earlier one. Raises CommandError."""
    settings = client.server.settings
    tests: dict[bytes, _Test] = {}
    has_more = settings.compat_mode.has_more_client_filters
    filters = _OF_VALKEY | _NEGATED if has_more else _OF_REDIS
    ids: dict[bytes, set[int]] = {b"ID": set(), b"NOT-ID": set()} if has_more else {}
    words = deque(arguments)
    while words:
        name = words.popleft().upper()
        if name == b"MAXAGE" and settings.refuses(settings.compat_mode.has_kill_maxage):
            raise CommandError(errors.SYNTAX)
        if name in ids and len(arguments) > 1:
            while words and parse_int64(words[0]) is not None:
                ids[name].add(_parse_id(words.popleft()))
            tests[name] = _among(ids[name])
        elif words and (parse := filters.get(name)):
            tests[name] = parse(client, name, words.popleft())
        else:
            raise CommandError(errors.SYNTAX)
    sessions: list[Session] = list(client.server.sessions.by_id.values())
    for name, test in tests.items():
        sessions = list((filterfalse if name.startswith(_NOT) else filter)(test, sessions))
    return sessions


def _describe_all(client: Session, sessions: Iterable[Session]) -> bytes:
    lines = "\n".join([*map(client.server.sessions.describe, sessions), ""])
    return client.encoder.verbatim(encode_text(lines))


@command("client|info")
def client_info(client: Session, argv: list[bytes]) -> bytes:
    return client.encoder.verbatim(encode_text(client.server.sessions.describe(client) + "\n"))


@command("client|list")
def client_list(client: Session, argv: list[bytes]) -> bytes:
    is_by_type = len(argv) == 4 and argv[2].upper() == b"TYPE"
    if len(argv) == 2 or is_by_type or client.server.settings.compat_mode.has_more_client_filters:
        return _describe_all(client, _select(client, argv[2:]))
    if argv[2].upper() != b"ID" or len(argv) == 3:
        raise CommandError(errors.SYNTAX)
    sessions = client.server.sessions.by_id
    ids = [parse_integer(text, b"ERR Invalid client ID") for text in argv[3:]]
    return _describe_all(client, [sessions[each] for each in ids if each in sessions])


@command("client|kill")
def client_kill(client: Session, argv: list[bytes]) -> bytes:
    is_old_form = len(argv) == 3
    killed = _select(client, [b"ADDR", argv[2]] if is_old_form else [b"SKIPME", b"yes", *argv[2:]])
    for session in killed:
        # A client that kills itself still gets the reply.
        client.server.sessions.close(session, after_reply=session is client)
    if not is_old_form:
        return integer(len(killed))
    if not killed:
        raise CommandError(b"ERR No such client")
    return OK
