"""Keys, users and libraries as values: drawn from a seed, written to servers, and read back as a client sees them."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from tests.support.clusters import key_slot
from tests.support.servers import Server
from tests.support.wire import Argument, RawConnection, ReplyError, encode

Key = tuple[int, bytes]
"""The database and the name. A name begins with the type of its value."""
Entry = tuple[Any, int]
"""The value, and the expiry time in Unix milliseconds or -1."""

_FAR_FUTURE_MS: Final = 4_000_000_000_000
_DRIFT_MS: Final = 30_000
"""MIGRATE sends the time that a key has left, so the time of the transfer is added to its life."""
_REDIRECTIONS_MAX: Final = 5


@attrs.frozen
class _Type:
    """The commands for one type of value. A value is a list of distinct words, in ascending order."""

    write: Callable[[bytes, list[bytes]], list[Sequence[Argument]]]
    read: tuple[Argument, ...]
    words: Callable[[Any], list[bytes]]


_TYPES: Final = {
    b"string": _Type(lambda key, words: [("SET", key, b" ".join(words))], ("GET",), lambda text: text.split(b" ")),
    b"list": _Type(lambda key, words: [("RPUSH", key, *words)], ("LRANGE", 0, -1), list),
    b"set": _Type(lambda key, words: [("SADD", key, *words)], ("SMEMBERS",), sorted),
    b"hash": _Type(
        lambda key, words: [("HSET", key, *(part for word in words for part in (word[:6], word[6:])))],
        ("HGETALL",),
        lambda flat: sorted(field + value for field, value in zip(flat[::2], flat[1::2], strict=True)),
    ),
    b"zset": _Type(
        lambda key, words: [("ZADD", key, *(part for word in words for part in (int(word[:6]), word[6:] + word[:6])))],
        ("ZRANGE", 0, -1, "WITHSCORES"),
        lambda flat: [score + member[:-6] for member, score in zip(flat[::2], flat[1::2], strict=True)],
    ),
    b"stream": _Type(
        lambda key, words: [("XADD", key, word[:6] + b"-1", "field", word[6:]) for word in words],
        ("XRANGE", "-", "+"),
        lambda entries: [entry_id[:-2] + fields[1] for entry_id, fields in entries],
    ),
}


@attrs.frozen
class Contents:
    """The data of a cluster or a single server."""

    keys: Mapping[Key, Entry] = attrs.field(factory=dict)
    users: Mapping[str, str] = attrs.field(factory=dict)
    """The password of each user."""
    libraries: Mapping[str, str] = attrs.field(factory=dict)

    def __or__(self, other: Contents) -> Contents:
        return Contents(
            {**self.keys, **other.keys}, {**self.users, **other.users}, {**self.libraries, **other.libraries}
        )


def draw(rng: random.Random, label: str, slots: Mapping[int, Sequence[int]]) -> Contents:
    """Return some dozen keys, a user and a library. ``slots`` has the slots that may have keys, by database."""
    keys: dict[Key, Entry] = {}
    for database, choice in slots.items():
        for number in range(12 if database else 36):
            name = b"%b:{%b}%b%d" % (rng.choice(list(_TYPES)), tag_of(rng.choice(choice)), label.encode(), number)
            starts = sorted(rng.sample(range(100_000, 1_000_000), rng.choice((1, 3, 20))))
            words = [b"%d%b" % (start, rng.randbytes(rng.choice((1, 40))).hex().encode()) for start in starts]
            keys[database, name] = words, rng.choice((-1, _FAR_FUTURE_MS + rng.randrange(10**9)))
    code = f"#!lua name={label}\nredis.register_function('{label}', function() return {rng.randrange(1000)} end)"
    return Contents(keys, {label: rng.randbytes(8).hex()}, {label: code})


@functools.cache
def tag_of(slot: int) -> bytes:
    """Return a hash tag of the slot."""
    return next(tag for number in range(10**7) if key_slot(tag := b"%d" % number) == slot)


def write_keys(server: Server, keys: Mapping[Key, Entry]) -> None:
    """Write keys to their master."""
    commands: list[Sequence[Argument]] = []
    for (database, name), (words, expires_ms) in keys.items():
        commands += [("SELECT", database), *_type_of(name).write(name, words)]
        commands += [("PEXPIREAT", name, expires_ms)] * (expires_ms > 0)
    for reply in _pipeline(server.port, commands):
        assert not isinstance(reply, ReplyError), reply


def write_extras(server: Server, contents: Contents) -> None:
    """Give a server the users, and a master also the libraries."""
    for name, password in contents.users.items():
        server.call("ACL", "SETUSER", name, "on", f">{password}", "~*", "+@read")
    server.call("ACL", "SAVE")
    for code in contents.libraries.values() if server.call("ROLE")[0] == b"master" else ():
        server.call("FUNCTION", "LOAD", code)


def read_keys(contact: Server, keys: Iterable[Key]) -> dict[Key, Entry]:
    """Read keys as a client that follows redirections. Missing keys are left out. Raises ReplyError for a refusal."""
    found: dict[Key, Entry] = {}
    pending = {(contact.port, False): list(keys)}
    for _ in range(_REDIRECTIONS_MAX):
        visits, pending = pending, {}
        for (port, is_asking), its_keys in visits.items():
            for key, (selected, value, expires_ms) in zip(its_keys, _ask_for(port, its_keys, is_asking), strict=True):
                error = next((reply for reply in (value, expires_ms) if isinstance(reply, ReplyError)), None)
                if error is not None:
                    code, *_, address = str(error).split()
                    if code not in ("MOVED", "ASK"):
                        raise error
                    pending.setdefault((int(address.rpartition(":")[2]), code == "ASK"), []).append(key)
                elif value and not isinstance(selected, ReplyError):
                    found[key] = _type_of(key[1]).words(value), expires_ms
    if pending:
        raise ReplyError(f"endless redirections: {pending}")
    return found


def _ask_for(port: int, keys: Sequence[Key], is_asking: bool) -> list[tuple[Any, Any, Any]]:
    """Return the replies to SELECT, to the reading command and to PEXPIRETIME, for each key."""
    between = ("ASKING",) if is_asking else ("ECHO", "")
    commands: list[Sequence[Argument]] = []
    for database, name in keys:
        verb, *options = _type_of(name).read
        commands += [("SELECT", database), between, (verb, name, *options), between, ("PEXPIRETIME", name)]
    replies = _pipeline(port, commands)
    return list(zip(replies[::5], replies[2::5], replies[4::5], strict=True))


def names_on(server: Server) -> set[Key]:
    """Return the keys that a node has, whether clients see them or not."""
    databases = [int(field[2:]) for field in server.info("keyspace")]
    replies = _pipeline(server.port, [command for index in databases for command in (("SELECT", index), ("KEYS", "*"))])
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    return {(index, name) for index, names in zip(databases, replies[1::2], strict=True) for name in names}


def differences(place: str, expected: Mapping[Key, Entry], found: Mapping[Key, Entry]) -> list[str]:
    """Return a sentence for each kind of difference."""
    both = expected.keys() & found.keys()
    kinds = {
        "are missing": expected.keys() - both,
        "should not exist": found.keys() - both,
        "have another value": {key for key in both if found[key][0] != expected[key][0]},
        "have another expiry time": {key for key in both if abs(found[key][1] - expected[key][1]) > _DRIFT_MS},
    }
    return [f"{len(keys)} keys of {place} {text}, such as {min(keys)}" for text, keys in kinds.items() if keys]


def lacking_users(server: Server, contents: Contents) -> list[str]:
    """Return a sentence for each user that is missing, or has other rules."""
    rules = {line.split()[1]: set(line.split()) for line in map(bytes.decode, server.call("ACL", "LIST"))}
    return [
        f"{server.address} lacks the user {name}"
        for name, password in contents.users.items()
        if not {"on", "~*", "#" + hashlib.sha256(password.encode()).hexdigest()} <= rules.get(name, set())
    ]


def lacking_libraries(server: Server, contents: Contents) -> list[str]:
    """Return a sentence for each library that is missing, or has other code."""
    codes = {row[-1].decode() for row in server.call("FUNCTION", "LIST", "WITHCODE")}
    return [
        f"{server.address} lacks the library {name}" for name, code in contents.libraries.items() if code not in codes
    ]


def _type_of(name: bytes) -> _Type:
    return _TYPES.get(name.partition(b":")[0], _TYPES[b"string"])


def _pipeline(port: int, commands: Sequence[Sequence[Argument]]) -> list[Any]:
    with contextlib.closing(RawConnection(port)) as connection:
        connection.sendall(b"".join(encode(*command) for command in commands))
        return [connection.reply() for _ in commands]
