"""The reply of the HELP subcommands."""

from __future__ import annotations

from typing import Final

from cluster.dialects.table import ByDialect
from cluster.resp.encode import array, simple
from cluster.sessions.session import Session

_IN_BOTH: Final = {b"Prints this help.": b"Print this help.", b"    * Library description\n": b""}
_IN_VALKEY: Final = {
    **_IN_BOTH,
    b"Redis command": b"command",
    b"Redis server": b"server",
    b"<attribute>": b"<rule>",
    b"specified attributes": b"specified rules",
}
_REPLACED: Final = ByDialect[dict[bytes, bytes]](redis_7_0={}, redis_8_0=_IN_BOTH, valkey_9_1=_IN_VALKEY)


def help_reply(client: Session, container: bytes, lines: list[bytes]) -> bytes:
    """Build the reply of ``<container> HELP``: a title, the lines, and HELP itself (addReplyHelp)."""
    title = b"%b <subcommand> [<arg> [value] [opt] ...]. Subcommands are:" % container
    text = b"\n".join([title, *lines, b"HELP", b"    Prints this help."])
    for old, new in _REPLACED.of(client.server.settings).items():
        text = text.replace(old, new)
    return array([simple(line) for line in text.split(b"\n")])
