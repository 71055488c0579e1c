"""The hosts that a node or a Sentinel may announce to peers and clients."""

from __future__ import annotations

import ipaddress
import re
from typing import Final

_NAME: Final = re.compile(r"[\w.-]*")


def is_announceable(text: str) -> bool:
    """Return whether a text is one IP address or host name, without a port. An empty text announces no host."""
    if _NAME.fullmatch(text):
        return True
    try:
        zone = ipaddress.IPv6Address(text).scope_id
    except ValueError:
        return False
    return _NAME.fullmatch(zone or "") is not None
