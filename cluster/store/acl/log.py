"""The entries of ACL LOG: recent refusals. Equal refusals within a minute share one entry.

Source: addACLLogEntry in acl.c. Units: unix ms.
"""

from __future__ import annotations

from typing import Final

import attrs

from cluster.store.acl.checks import Reason

GROUPING_MS: Final = 60_000
_LOOKED_AT: Final = 10
"""Number of latest entries that are compared with a new refusal."""


@attrs.define
class LogEntry:
    """One refusal, or several equal ones."""

    reason: Reason
    context: str
    """The context of the command: toplevel, multi, lua or module."""
    subject: bytes
    user_name: bytes
    client_info: bytes
    """The line of CLIENT LIST for the client; for several refusals that of the last client."""
    at_ms: int
    count: int = 1
    number: int = 0
    created_ms: int = 0

    @property
    def text_bytes(self) -> int:
        """The total length of the strings that the client controls."""
        return len(self.subject) + len(self.user_name) + len(self.client_info)

    def repeats(self, other: LogEntry) -> bool:
        return (
            self.reason is other.reason
            and self.context == other.context
            and abs(self.at_ms - other.at_ms) <= GROUPING_MS
            and self.subject == other.subject
            and self.user_name == other.user_name
        )


class AccessLog:
    """The entries of ACL LOG, latest first."""

    def __init__(self) -> None:
        self.entries: list[LogEntry] = []
        self.text_bytes = 0
        """The sum for all entries, which counts as used memory."""
        self._added = 0

    def add(self, entry: LogEntry, max_length: int) -> None:
        """Add a refusal, or count it in an equal recent entry.

        The log is cut to ``max_length`` (acllog-max-len) only when a new entry is added.
        """
        for index, known in enumerate(self.entries[:_LOOKED_AT]):
            if known.repeats(entry):
                self.text_bytes += entry.text_bytes - known.text_bytes
                known.client_info, known.at_ms = entry.client_info, entry.at_ms
                known.count += 1
                self.entries.insert(0, self.entries.pop(index))
                return
        entry.number, entry.created_ms = self._added, entry.at_ms
        self._added += 1
        self.entries.insert(0, entry)
        self.text_bytes += entry.text_bytes - sum(old.text_bytes for old in self.entries[max_length:])
        del self.entries[max_length:]

    def clear(self) -> None:
        """Remove all entries (ACL LOG RESET)."""
        self.entries.clear()
        self.text_bytes = 0
