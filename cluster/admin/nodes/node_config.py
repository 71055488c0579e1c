"""The settings, users, libraries and replicas of a node as values, and commands that a user can paste into a shell."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from cluster.admin.address import Address
from cluster.admin.connection import (
    Link,
    Reply,
    call,
    call_each,
    call_keys,
    call_optional,
    call_text,
    info_fields,
    raise_error,
    read_info,
)
from cluster.admin.errors import NodeError, ReplyError
from cluster.base.shell_commands import shell_command

HELLO_CHANNEL: Final = "__sentinel__:hello"
_REPLICA: Final = re.compile(r"ip=(.+),port=([1-9]\d{0,4}),state=")
_OWN_DIRECTIVES: Final = (
    "cluster-crash-timeout",
    "cluster-plain-name",
    "cluster-silence-timeout",
    "durable-writes",
    "failover-behavior",
    "save-lost-writes",
)
"""The directives that CONFIG GET * leaves out."""
OF_ONE_NODE: Final = re.compile(
    r"(tls-|cluster-)?port|bind(-source-addr)?|(cluster|replica|slave)-announce-.*|(replica|slave)of"
    r"|dir|(db|append)filename|appenddirname|tls-(client-)?(cert|key)-file|availability-zone"
)
"""Directives with a node's own place or files. Another node's value would disconnect it, or overwrite files."""


def followers(info: Mapping[str, str]) -> list[Address]:
    """Return the replicas that a server lists in its INFO."""
    matches = (_REPLICA.match(text) for name, text in info.items() if name.startswith("slave"))
    return [Address(match[1], int(match[2])) for match in matches if match and int(match[2]) < 1 << 16]


def has_reader(info: Mapping[str, str]) -> bool:
    """Return whether a server's INFO lists a tool that reads the replication stream. Such a tool has port 0."""
    return any(name.startswith("slave") and ",port=0," in text for name, text in info.items())


def is_watched_by_sentinels(link: Link) -> bool:
    """Return whether Sentinels monitor a server. For a user without PUBSUB NUMSUB, any subscriber may be one."""
    match call_optional(link, "PUBSUB", "NUMSUB", HELLO_CHANNEL):
        case [_, int(count)]:
            return count > 0
    return read_info(link, "stats").get("pubsub_channels", "0") != "0"


def read_setting(link: Link, name: str) -> str | None:
    """Return a directive's value, or None if the node does not tell it. Raises a temporary ReplyError."""
    return _text_pairs(call_optional(link, "CONFIG", "GET", name)).get(name)


def read_named_settings(link: Link, names: Iterable[str]) -> dict[str, str]:
    """Return those of the named directives that the node tells now."""
    replies = call_each(link, [("CONFIG", "GET", name) for name in names])
    return {name: value for reply in replies for name, value in _text_pairs(reply).items()}


def read_matching(link: Link, patterns: Iterable[str]) -> dict[str, str]:
    """Return the directives that match any of the patterns. Raises ReplyError."""
    replies = [raise_error(link, reply) for reply in call_each(link, [("CONFIG", "GET", one) for one in patterns])]
    return {name: value for reply in replies for name, value in _text_pairs(reply).items()}


def require_setting(link: Link, name: str, value: str) -> None:
    """Raise NodeError if the node reports another value. The error shows no value, which can be a password."""
    if read_setting(link, name) not in (None, value):
        raise NodeError(link.address, f"{link.address} has accepted {name}, but reports another value.")


def read_number(link: Link, name: str, default: int = 0) -> int:
    """Return a numeric directive, or ``default`` if the node does not tell it."""
    value = read_setting(link, name) or ""
    return int(value) if value.isdecimal() else default


def read_replica_priority(link: Link) -> int:
    return read_number(link, "cluster-replica-priority")


def read_settings(link: Link) -> dict[str, str]:
    """Return all directives with their values, passwords included. Raises ReplyError."""
    return read_matching(link, ("*", *_OWN_DIRECTIVES))


def read_users(link: Link) -> dict[str, str]:
    """Return the rules of each user, with the hashes of its passwords. Raises ReplyError."""
    return users_of(call_keys(link, "ACL", "LIST"))


def users_of(lines: Iterable[bytes]) -> dict[str, str]:
    """Return the rules of each user from the lines of ACL LIST."""
    parts = [text_of(line).removeprefix("user ").partition(" ") for line in lines]
    return {name: rules for name, _, rules in parts}


def read_categories(link: Link) -> dict[str, frozenset[str]]:
    """Return the commands of each ACL category. Raises ReplyError."""
    names = call_keys(link, "ACL", "CAT")
    replies = call_each(link, [("ACL", "CAT", name) for name in names])
    return {
        text_of(name): frozenset(map(text_of, reply))
        for name, reply in zip(names, replies, strict=True)
        if isinstance(reply, list)
    }


def read_libraries(link: Link) -> dict[str, str]:
    """Return the code of each function library. Raises ReplyError."""
    reply = call(link, "FUNCTION", "LIST", "WITHCODE")
    libraries = map(_text_pairs, reply if isinstance(reply, list) else ())
    return {library.get("library_name", ""): library.get("library_code", "") for library in libraries}


def read_libraries_if_any(link: Link) -> dict[str, str]:
    """Do the same as ``read_libraries``, but accept a lasting refusal of a node whose INFO counts no library."""
    try:
        return read_libraries(link)
    except ReplyError as error:
        if error.is_temporary or read_info(link, "memory").get("number_of_libraries", "0") != "0":
            raise
        return {}


def read_unsaved(link: Link) -> frozenset[str] | None:
    """Return the directives that a restart would set back, and "users" if it would undo changes to the users.

    Only Hashslot tells them. For other servers the result is None.
    """
    fields = read_info(link, "unsaved")
    if "durable-writes" in fields.get("unsaved_directives", "") and read_setting(link, "cluster-enabled") == "yes":
        fields |= info_fields(call_text(link, "CLUSTER", "INFO"))
    return unsaved_in(fields)


def unsaved_in(fields: Mapping[str, str]) -> frozenset[str] | None:
    """Do the same as ``read_unsaved`` for the fields of INFO unsaved and CLUSTER INFO."""
    if "unsaved_directives" not in fields:
        return None
    names = {*fields["unsaved_directives"].split(","), "users" if fields.get("unsaved_users") == "1" else ""}
    in_nodes_conf = {"durable-writes"} if "durable_writes" in fields else set()
    return frozenset(filter(None, names - in_nodes_conf))


def redis_cli(address: Address, *command: object) -> str:
    """Return the shell command that sends ``command`` to one node."""
    return shell_command("redis-cli", "-h", address.host, "-p", address.port, *command)


def _text_pairs(reply: Reply) -> dict[str, str]:
    """Return the names and the texts of a flat list of pairs. Any other reply has none.

    A password that the node hides from this user is left out, so that no command compares or copies the placeholder.
    """
    pairs = zip(reply[::2], reply[1::2], strict=False) if isinstance(reply, list) else ()
    texts = {
        text_of(name): text_of(value) for name, value in pairs if isinstance(name, bytes) and isinstance(value, bytes)
    }
    return {name: text for name, text in texts.items() if text != "(redacted)"}


def text_of(word: bytes) -> str:
    return word.decode("utf-8", "surrogateescape")
