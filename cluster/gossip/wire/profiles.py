"""The profile of a node: names and addresses that only nodes after Redis 7.0 announce."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

_WORD: Final = re.compile(r"(?:[-./:\w`]|[^\x00-\x7f])*")
TEXT_LENGTH_MAX: Final = 255


class Profile(NamedTuple):
    """The announced values; empty or 0 if not set. Redis 8 knows only the first, Valkey all."""

    nodename: str = ""
    client_ipv4: str = ""
    client_ipv6: str = ""
    client_tcp_port: int = 0
    client_tls_port: int = 0
    availability_zone: str = ""


NO_PROFILE: Final = Profile()


def is_word(text: str) -> bool:
    """Return whether nodes.conf can hold ``text`` as a value (isValidAuxString in Valkey)."""
    return len(text) <= TEXT_LENGTH_MAX and _WORD.fullmatch(text) is not None
