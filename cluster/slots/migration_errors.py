"""The error texts on which decisions about atomic slot migrations depend. Valkey's protocol has no codes for them."""

from __future__ import annotations

import enum
import re


class MigrationError(enum.Enum):
    """The kinds of errors, each with the pattern of its texts."""

    # The target's reply to ESTABLISH or RESUME, as the source reads it.
    TARGET_NOT_READY = (  # It starts, fails over, or has not yet heard of the source's failover.
        r"^-(LOADING|BUSY|TRYAGAIN|CLUSTERDOWN|MASTERDOWN|ERR (max number of clients|Target node does not "
        r"|Slot migration can only be used on primary nodes|Slot is already being imported"
        r"|Requested slots span multiple shards))"
    )
    TARGET_WANTS_LOGIN = r"^-(NOAUTH|ERR Protocol error: unauthenticated)"
    TARGET_LACKS_RESUME = r"^-ERR unknown subcommand"
    # The source's reply to MIGRATESLOTS, as the CLI reads it.
    SOURCE_NOT_READY = r"^(TRYAGAIN|CLUSTERDOWN|LOADING|BUSY|UNBLOCKED|.*(primary|already migrating))"
    SOURCE_FORBIDS = r"^NOPERM"
    # The message of a failed job, as the CLI reads it.
    NO_PERMISSION = r"NOPERM"
    LOGIN_FAILED = r"NOAUTH|\bAUTH\b|WRONGPASS|unauthenticated"
    MODULE_FORBIDS = r"module \S+ does not support atomic slot migration"  # Valkey's, also as the source's reply.
    STRAY_KEYS = r"has keys in these slots"
    NO_ROOM = r"\bOOM\b"
    LOST_PEER = r"(?i)connect|no longer|primary|demoted|does not (know|agree)|already being imported"  # Of Valkey.

    def matches(self, text: str | bytes) -> bool:
        return re.search(self.value, text if isinstance(text, str) else text.decode("latin-1")) is not None
