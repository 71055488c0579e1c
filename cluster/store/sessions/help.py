"""The reply of the HELP subcommands."""

from __future__ import annotations

from typing import Final

from cluster.base.resp.encode import array, simple
from cluster.store.sessions.session import Session

_IN_BOTH: Final = {b"Prints this help.": b"Print this help.", b"    * Library description\n": b""}
_IN_VALKEY: Final = {
    **_IN_BOTH,
    b"Redis command": b"command",
    b"Redis server": b"server",
    b"<attribute>": b"<rule>",
    b"specified attributes": b"specified rules",
}


def help_reply(client: Session, container: bytes, lines: list[bytes]) -> bytes:
    """Build the reply of ``<container> HELP``: a title, the lines, and HELP itself (addReplyHelp)."""
    title = b"%b <subcommand> [<arg> [value] [opt] ...]. Subcommands are:" % container
    text = b"\n".join([title, *lines, b"HELP", b"    Prints this help."])
    compat_mode = client.server.settings.compat_mode
    changes = _IN_VALKEY if compat_mode.has_valkey_words else _IN_BOTH if compat_mode.rewords_texts else {}
    for old, new in changes.items():
        text = text.replace(old, new)
    return array([simple(line) for line in text.split(b"\n")])
