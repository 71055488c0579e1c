"""The logs of SLOWLOG and COMMANDLOG: the last requests that were slow or large, or had a large reply."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

import attrs

from cluster.base import clock

if TYPE_CHECKING:
    from cluster.store.sessions.session import Session

ARGUMENTS_MAX = 32  # SLOWLOG_ENTRY_MAX_ARGC
ARGUMENT_BYTES_MAX = 128  # SLOWLOG_ENTRY_MAX_STRING
_NO_ADDRESS = "?:0"
"""The address in the entry of a command that a script calls. The script's own entry has its client's address."""


@attrs.frozen
class SlowEntry:
    """A logged request, shortened as in Redis."""

    entry_id: int
    unix_seconds: int
    amount: int
    """The duration in microseconds, or the size in bytes."""
    argv: tuple[bytes, ...]
    address: str
    client_name: bytes

    @property
    def text_bytes(self) -> int:
        """The length of the texts that a client has chosen."""
        return len(self.client_name) + sum(map(len, self.argv))


class SlowLog:
    """The last requests of one kind, newest first."""

    def __init__(self, max_entries: Callable[[], int]) -> None:
        """``max_entries`` returns the limit. If it is lowered, the log shrinks with its next entry, as in Redis."""
        self.entries: deque[SlowEntry] = deque()
        self._max_entries = max_entries
        self.text_bytes = 0
        """The sum for all entries, which counts as used memory."""
        self._next_id = 0

    def add(self, client: Session, argv: list[bytes], amount: int) -> None:
        max_entries = self._max_entries()
        if not max_entries and not client.server.settings.compat_mode.slowlog_uses_ids_while_off:
            return
        run = client.server.scripting.current if client.is_script else None
        if run is not None and client.server.settings.compat_mode.slowlog_names_script_caller:
            client = run.caller
        address = _NO_ADDRESS if client.is_script else client.address
        entry = SlowEntry(self._next_id, clock.system_unix_ms() // 1000, amount, shortened(argv), address, client.name)
        self._next_id += 1
        self.entries.appendleft(entry)
        self.text_bytes += entry.text_bytes
        while len(self.entries) > max_entries:
            self.text_bytes -= self.entries.pop().text_bytes

    def clear(self) -> None:
        self.entries.clear()
        self.text_bytes = 0


def shortened(argv: list[bytes]) -> tuple[bytes, ...]:
    """Return at most 32 arguments of at most 128 bytes, with notes of what was left out."""
    kept = argv if len(argv) <= ARGUMENTS_MAX else argv[: ARGUMENTS_MAX - 1]
    words = [
        argument
        if len(argument) <= ARGUMENT_BYTES_MAX
        else argument[:ARGUMENT_BYTES_MAX] + b"... (%d more bytes)" % (len(argument) - ARGUMENT_BYTES_MAX)
        for argument in kept
    ]
    if len(argv) > ARGUMENTS_MAX:
        words.append(b"... (%d more arguments)" % (len(argv) - ARGUMENTS_MAX + 1))
    return tuple(words)
