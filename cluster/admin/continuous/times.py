"""Times as the user types and reads them: ISO 8601, local unless a zone is given. Values are Unix milliseconds."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final

from cluster.admin.errors import UsageError

LATEST: Final = "latest"
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MS: Final = timedelta(milliseconds=1)


def parse_time(text: str) -> int | None:
    """Return the time, or None for ``latest``. Raises UsageError."""
    if text.lower() == LATEST:
        return None
    try:
        if ":" not in text:  # A date alone would mean midnight.
            raise ValueError(text)
        typed = datetime.fromisoformat(re.sub(" UTC$", "Z", text.strip().upper()))
        readings = sorted({(typed.replace(fold=fold).astimezone() - _EPOCH) // _MS for fold in (0, 1)})
    except (ValueError, OverflowError, OSError):
        raise UsageError(
            f"[ERR] Not a time: {text}", f"Write it as 2027-01-31T14:04:59Z or '2027-01-31 15:04:59', or give {LATEST}."
        ) from None
    if len(readings) > 1:
        raise UsageError(
            f"[ERR] The local time {text} is ambiguous, because the clocks change around it.",
            f"Give {' or '.join(map(time_text, readings))}.",
        )
    return readings[0]


def time_text(unix_ms: int) -> str:
    """Return the local time with its zone, in a form that :func:`parse_time` reads back exactly."""
    text = (_EPOCH + unix_ms * _MS).astimezone().isoformat(timespec="milliseconds" if unix_ms % 1000 else "seconds")
    return text.replace("+00:00", "Z")
