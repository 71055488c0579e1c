"""Reapplies lost writes on the new master, provided that their keys have not changed since the failover.

Comparing values is not enough, because a key may have been set and then deleted. This module therefore reads the
master's replication stream since the failover, with PSYNC. Reapplied writes appear in that stream too, so no later or
concurrent run repeats them, even from another copy of the file.

It first WATCHes the keys, then reads the stream up to the current offset, and then runs MULTI and EXEC. An earlier
change shows in the stream, and a later one aborts the transaction.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import hiredis

from cluster.admin.cli_context import Context
from cluster.admin.connection import (
    Argument,
    ErrorReply,
    Link,
    Reply,
    call,
    call_text,
    info_fields,
    raise_error,
    read_info,
)
from cluster.admin.errors import AdminError, UnexpectedReply
from cluster.admin.recovery.lost_write_groups import CHANGED, Group
from cluster.recovery.lost_writes_file import History, digest_of
from cluster.recovery.touched_keys import MESSAGES, Command, Key, ReplacedDatabases, touched_keys

_BATCH: Final = 500
_KEEPALIVE_MS: Final = 1000
_DEADLINE_MARGIN_MS: Final = 1000
"""An expiry must lie this far ahead, so that it does not pass before EXEC."""
_OTHER_HISTORY: Final = "the file is from other servers, or a failover, restart or slot migration has happened since"


class Unproven(AdminError):
    """Raised when keys cannot be proven unchanged. The message is the reason."""


class Successor:
    """A master, and the keys that it has changed since a failover. The methods raise AdminError."""

    def __init__(self, context: Context, link: Link, history: History, keys: Iterable[Key]) -> None:
        self._context = context
        self._link = link
        self._history = history
        self._untouched = set(keys)
        self._names = {name for _, name in self._untouched}
        self._replaced = ReplacedDatabases()
        self._stream: Link | None = None
        self._offset = history.offset
        self._database = 0
        """The database that the stream has selected."""
        self._alive_ms = context.now_ms()

    def has_changed(self, key: Key) -> bool:
        """Return whether the stream has touched a key, up to the last :meth:`catch_up`."""
        return key not in self._untouched or key[0] in self._replaced

    def catch_up(self) -> None:
        """Read the stream up to the master's present offset. Raises Unproven if it is another one, or has a gap."""
        info = read_info(self._link, "replication")
        if info.get("role") != "master" or info.get("master_replid") != self._history.replid:
            raise Unproven(_OTHER_HISTORY)
        if self._stream is None:
            self._stream = self._follow(info)
        suspects: list[tuple[int, Command]] = []
        while self._offset <= int(info["master_repl_offset"]):
            command = self._next_command(self._stream)
            if command[0].upper() == b"SELECT":
                self._database = int(command[-1])
            elif command[0].upper() not in MESSAGES:
                self._replaced.note(self._database, command)
                if not self._names.isdisjoint(command):
                    suspects.append((self._database, command))
        all_names = names_of_keys(self._link, [command for _, command in suspects])
        for (database, command), names in zip(suspects, all_names, strict=True):
            self._untouched.difference_update(touched_keys(database, command, names or command[1:]))

    def write(self, group: Group, digests: dict[Key, str]) -> str:
        """Write a group back in one transaction. Return the reason if it is left out, otherwise an empty text."""
        link, keys = self._link, list(group.keys)
        _, selected = _ask(link, [("UNWATCH",), ("SELECT", keys[0][0])])
        raise_error(link, selected)
        call(link, "WATCH", *(name for _, name in keys))
        present = digests_of(link, keys)
        self.catch_up()
        if any(map(self.has_changed, keys)) or present != [digests[key] for key in keys]:
            return CHANGED
        if skip_reason := self.expiry_skip_reason(group):
            return skip_reason
        call(link, "MULTI")  # If it is refused, the writes must not run one by one.
        *queued, results = _ask(link, [*group.commands, ("EXEC",)])
        if results is None:
            return CHANGED
        for reply in [*queued, *(results if isinstance(results, list) else [results])]:
            raise_error(link, reply)
        return ""

    def expiry_skip_reason(self, group: Group) -> str:
        """Return a reason if the writes set an expiry that has passed. Later writes would create the key without it."""
        deadline_ms = group.first_deadline_ms()
        if deadline_ms is None:
            return ""
        seconds, microseconds = call(self._link, "TIME")
        now_ms = int(seconds) * 1000 + int(microseconds) // 1000
        return "an expiry that the writes set has passed" if deadline_ms <= now_ms + _DEADLINE_MARGIN_MS else ""

    def close(self) -> None:
        """Stop reading the stream."""
        if self._stream is not None:
            self._stream.close()

    def _follow(self, info: dict[str, str]) -> Link:
        """Return a connection on which the master sends its stream since the failover."""
        history = self._history
        if history.config_epoch:
            # A slot can have moved away and back. The stream lacks the writes between.
            epoch = info_fields(call_text(self._link, "CLUSTER", "INFO")).get("cluster_my_epoch")
            if epoch != str(history.config_epoch):
                raise Unproven(_OTHER_HISTORY)
        if info.get("master_replid2") != history.former_replid or not history.is_in_backlog(info):
            raise Unproven("the master's backlog no longer has all writes since the failover")
        announcements = self._announcements(info)
        stream = self._context.connect(self._link.address)
        try:
            for announcement in announcements:
                call(stream, "REPLCONF", *announcement)
            if not call_text(stream, "PSYNC", history.former_replid, history.offset).startswith("CONTINUE"):
                raise Unproven("the master does not send its writes since the failover")
        except BaseException:
            stream.close()
            raise
        return stream

    def _announcements(self, info: dict[str, str]) -> list[tuple[str, str]]:
        """Return the options of REPLCONF. They name the address of a replica: Sentinels never forget a new one."""
        announcements = [("capa", "any-family"), ("capa", "json")]
        replica = replica_fields(info.get("slave0", ""))
        if "ip" in replica and "port" in replica:
            return [*announcements, ("ip-address", replica["ip"]), ("listening-port", replica["port"])]
        if call(self._link, "PUBSUB", "NUMSUB", "__sentinel__:hello")[-1]:
            raise Unproven("the master has Sentinels and no replica; try again when a replica is connected")
        return announcements

    def _next_command(self, stream: Link) -> Command:
        if self._context.now_ms() - self._alive_ms >= _KEEPALIVE_MS:
            self._alive_ms = self._context.now_ms()
            stream.send("REPLCONF", "ACK", 0)  # It prevents repl-timeout, and confirms no write.
        command = stream.receive()
        if not isinstance(command, list) or not command or not all(isinstance(word, bytes) for word in command):
            raise UnexpectedReply(stream.address, "PSYNC")
        self._offset += len(hiredis.pack_command(tuple(command)))
        return command


def replica_fields(text: str) -> dict[str, str]:
    """Return the fields of a replica's line in INFO replication."""
    return dict(pair.split("=", 1) for pair in text.split(",") if "=" in pair)


def names_of_keys(link: Link, commands: Sequence[Command]) -> list[list[bytes]]:
    """Return the keys of each command; none if the server does not know them."""
    replies = _ask(link, [("COMMAND", "GETKEYS", *command) for command in commands])
    return [reply if isinstance(reply, list) else [] for reply in replies]


def digests_of(link: Link, keys: Sequence[Key]) -> list[str]:
    """Return the present digests of keys; an empty one after an error. The last key's database stays selected."""
    questions: list[Sequence[Argument]] = []
    for database, name in keys:
        questions += [("SELECT", database), ("DUMP", name), ("PEXPIRETIME", name)]
    replies = _ask(link, questions)
    return [
        digest_of(value, expires_ms)
        if not isinstance(selected, ErrorReply) and isinstance(value, bytes | None) and isinstance(expires_ms, int)
        else ""
        for selected, value, expires_ms in zip(replies, replies, replies, strict=True)
    ]


def _ask(link: Link, commands: Sequence[Sequence[Argument]]) -> Iterator[Reply]:
    """Send commands in batches, and yield their replies. The caller must take all of them."""
    for start in range(0, len(commands), _BATCH):
        batch = commands[start : start + _BATCH]
        for command in batch:
            link.send(*command)
        yield from [link.receive() for _ in batch]
