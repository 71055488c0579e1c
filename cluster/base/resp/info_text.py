"""The lines of INFO and CLUSTER INFO, in which no user's text can become a field.

redis-py splits a reply with ``str.splitlines``, for which a vertical tab ends a line too. Without this module, a script
with the error code ``X\\vrole:slave`` would turn a master into a replica for such a client.
"""

from __future__ import annotations

import re
from typing import Final

_LINE_ENDS: Final = "\n\r\v\f\x1c-\x1e\x85\u2028\u2029"
_UNSAFE_IN_VALUE: Final = re.compile(f"[{_LINE_ENDS}]")
_UNSAFE_IN_NAME: Final = re.compile(f"[{_LINE_ENDS}#:]")
_UNSAFE_IN_ITEM: Final = re.compile(f"[{_LINE_ENDS},=]")


def info_line(name: str, value: object) -> str:
    """Return a field with its line end. Each text that a user or a peer chooses must pass through here."""
    return f"{name}:{safe_value(str(value))}\r\n"


def safe_value(text: str) -> str:
    """Return a text with ``_`` in place of all that some reader takes for a line end."""
    return text if text.isprintable() else _UNSAFE_IN_VALUE.sub("_", text)


def safe_name(text: str) -> str:
    """Return a text that can be a part of a field's name (getSafeInfoString in server.c)."""
    return _UNSAFE_IN_NAME.sub("_", text)


def safe_item(text: str) -> str:
    """Return a text that can be one value in a list such as ``ip=…,port=…``."""
    return _UNSAFE_IN_ITEM.sub("_", text)


def parse_info(text: str) -> dict[str, str]:
    """Return the fields of a reply. Only CRLF ends a line, because other servers let further control characters in."""
    lines = [line.partition(":") for line in text.split("\r\n") if not line.startswith("#")]
    return {name: value for name, colon, value in lines if colon}
