"""The libraries of functions in an atomic slot migration: the target gets those that it lacks, and keeps its own.

The source fails a migration that begins with different code in a library, because other code would then run on the
keys. A later change reaches the masters one by one, so the target's library may be the newer one.

Valkey runs FUNCTION LOAD as it comes. So the source first asks for the target's libraries, and sends that command only
for a missing one. It offers later ones with the message LIBRARY, which Valkey does not get.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from cluster.node.peer_commands import PeerConnection
from cluster.store.replication.unit_encoding import encode_command
from cluster.store.scripting.flags import HeaderError, read_library_header

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.slots.migration_effects import Link

LIBRARY: Final = b"LIBRARY"
"""The word after CLUSTER SYNCSLOTS that offers a library. The next word is its code."""
DIFFERENT_CODE: Final = "The target has different code in the library"


def offer(link: Link, code: bytes) -> bytes:
    """Return the message that offers a library, or nothing for a target of Valkey."""
    return encode_command((b"CLUSTER", b"SYNCSLOTS", LIBRARY, code)) if link.is_hashslot else b""


async def ask_for_libraries(server: Server, host: str, port: int) -> dict[bytes, bytes] | str:
    """Return the code of the target's libraries by name, or the text of its refusal. Raises OSError."""
    with await PeerConnection.open(server, host, port, uses_tls=server.settings.tls_replication) as target:
        (reply,) = await target.ask((b"FUNCTION", b"LIST", b"WITHCODE"))
    if not isinstance(reply, list):
        return str(reply)
    return dict(filter(None, (_name_and_code(words) for words in reply if isinstance(words, list))))


def _name_and_code(words: Sequence[object]) -> tuple[bytes, bytes] | None:
    """Read one library of a reply to FUNCTION LIST WITHCODE."""
    pairs = zip(words[::2], words[1::2], strict=False)
    fields = {name: value for name, value in pairs if isinstance(name, bytes) and isinstance(value, bytes)}
    name, code = fields.get(b"library_name"), fields.get(b"library_code")
    return None if name is None or code is None else (name, code)


def commands_for(server: Server, present: dict[bytes, bytes]) -> bytes:
    """Return the commands that bring this node's libraries to a target with those in ``present``."""
    missing = (library for name, library in server.scripting.functions.current.libraries.items() if name not in present)
    return b"".join(encode_command((b"FUNCTION", b"LOAD", library.code)) for library in missing)


def conflict_with(server: Server, present: dict[bytes, bytes]) -> str:
    """Return why no slots may go to a target with the libraries in ``present``, or nothing."""
    for name, library in server.scripting.functions.current.libraries.items():
        if present.get(name, library.code) != library.code:
            return f"{DIFFERENT_CODE} '{name.decode()}'. Load the same code on both masters"
    return ""


def keeps_own(server: Server, code: bytes) -> bool:
    """Return whether this target has a library with the name of the source's."""
    try:
        return read_library_header(code).name in server.scripting.functions.current.libraries
    except HeaderError:
        return False
