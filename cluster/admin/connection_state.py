"""The state that commands leave on a connection, and whether a new connection can get the same state."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

_TRANSACTION: Final = frozenset({b"MULTI", b"WATCH", b"UNWATCH", b"EXEC", b"DISCARD"})
# REPLCONF begins the pause of a backup, or prepares a synchronisation.
_BINDING: Final = frozenset(
    b"REPLCONF SYNC PSYNC MONITOR SUBSCRIBE PSUBSCRIBE SSUBSCRIBE HELLO AUTH RESET QUIT READONLY READWRITE".split()
)
# The pause of CLIENT PAUSE belongs to the node, and outlasts the connection.
_CLIENT_WITHOUT_STATE: Final = frozenset(b"PAUSE UNPAUSE LIST INFO ID GETNAME KILL".split())
_WITH_STATE: Final = _TRANSACTION | _BINDING | {b"SELECT", b"CLIENT"}


class ConnectionState:
    """The effects of the commands that were sent on one connection."""

    def __init__(self) -> None:
        self.to_repeat: dict[bytes, tuple[bytes, ...]] = {}
        """The commands that give a new connection the same database, name and NO-TOUCH mode."""
        self._is_bound = False
        self._is_asking = False
        self._is_in_multi = False
        self._is_watching = False

    @property
    def is_repeatable(self) -> bool:
        """Whether ``to_repeat`` restores all of the state."""
        return not (self._is_bound or self._is_asking or self._is_in_multi or self._is_watching)

    def note(self, commands: Sequence[tuple[bytes, ...]]) -> None:
        """Record the effects of commands that are about to be sent."""
        if not commands:
            return
        self._is_asking = commands[-1][0].upper() == b"ASKING"
        names = {command[0] for command in commands}  # A long pipeline has few names.
        if with_state := {name for name in names if name.upper() in _WITH_STATE}:
            for command in commands:
                if command[0] in with_state:
                    self._note(command[0].upper(), command)

    def _note(self, name: bytes, command: tuple[bytes, ...]) -> None:
        subcommand = command[1].upper() if name == b"CLIENT" and command[1:] else b""
        if name in _TRANSACTION:
            self._is_watching = name == b"WATCH" or (name == b"MULTI" and self._is_watching)
            self._is_in_multi = name not in (b"EXEC", b"DISCARD") and (name == b"MULTI" or self._is_in_multi)
        elif (name == b"SELECT" or subcommand in (b"SETNAME", b"NO-TOUCH")) and not self._is_in_multi:
            self.to_repeat[name + subcommand] = command
        elif subcommand not in _CLIENT_WITHOUT_STATE:
            self._is_bound = True
