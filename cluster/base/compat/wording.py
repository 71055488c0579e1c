"""The error texts that Redis 8.0 and Valkey 9.1 have reworded, and the name that the server gives itself.

Code raises the texts of Redis 7.0. They pass :func:`reworded` on their way to a client or a script.
"""

from __future__ import annotations

from typing import Final

from cluster.base.settings import Settings

_Changes = dict[bytes, dict[bytes, bytes]]
"""The beginning of a text, and the parts that are replaced in that text."""

_IN_BOTH: Final[_Changes] = {
    b"NOAUTH HELLO must": {b"HELLO AUTH": b"HELLO <proto> AUTH"},
    b"ERR Invalid debug level.": {b"debug": b"log"},
    b"ERR redis.set_repl() requires": {b"two arguments": b"one argument"},
}
_OF_SERVER_API: Final = (
    *(b"redis.log()", b"redis.setresp()", b"redis.register_function", b"calling redis.", b"Invalid command passed to"),
    *(b"first argument to", b"second argument to", b"flags argument to", b"wrong number of arguments to"),
    *(b"callback argument", b"description argument", b"function_name argument", b"named argument", b"unknown argument"),
)
_IN_VALKEY: Final[_Changes] = {
    **_IN_BOTH,
    **{b"ERR " + beginning: {b" redis.": b" server."} for beginning in _OF_SERVER_API},
    b"ERR redis.set_repl() requires": {b"redis.": b"server.", b"two arguments": b"one argument"},
    b"NOSCRIPT No matching": {b" Please use EVAL.": b""},
    b"ERR This Redis instance is not": {b"Redis ": b""},
    b"ERR WAIT cannot be used": {b"since Redis 4.0 ": b""},
    b"ERR Unknown Redis command": {b"Redis ": b""},
    b"ERR Wrong number of args calling": {b"Redis ": b""},
    b"ERR This Redis command is not": {b"Redis": b"Valkey"},
    b"ERR Please specify at least one argument": {b"redis lib ": b""},
    b"ERR Script attempted to access a non local": {b"Script attempted": b"Attempted"},
    b"ERR Lua redis lib command": {b"Lua redis lib command": b"Command"},
}
_NAMING_THE_SERVER: Final = (b"LOADING Redis", b"BUSY Redis", b"MISCONF Redis")


def calls_itself_valkey(settings: Settings) -> bool:
    """Return whether HELLO, INFO and errors use Valkey's name."""
    return settings.compat_mode.has_valkey_words and not settings.extended_redis_compatibility


def name_and_version(settings: Settings) -> tuple[bytes, bytes]:
    """Return the server's name, in lower case, and its version for HELLO."""
    if calls_itself_valkey(settings):
        return b"valkey", settings.compat_mode.version.encode()
    return b"redis", settings.compat_mode.redis_version.encode()


def reworded(message: bytes, settings: Settings) -> bytes:
    """Return an error of Redis 7.0 in the words of the node's compatibility mode."""
    changes = (
        _IN_VALKEY if settings.compat_mode.has_valkey_words else _IN_BOTH if settings.compat_mode.rewords_texts else {}
    )
    if not changes:
        return message
    if message.startswith(_NAMING_THE_SERVER) and calls_itself_valkey(settings):
        return message.replace(b"Redis", b"Valkey")
    for beginning in filter(message.startswith, changes):
        for old, new in changes[beginning].items():
            message = message.replace(old, new)
    return message
