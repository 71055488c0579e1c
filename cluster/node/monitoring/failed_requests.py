"""Names the client and the keys of the request that has ended the node, so that an operator can stop its retries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base.resp.quoting import quote
from cluster.store.sessions.key_positions import keys_of

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

_KEYS_MAX: Final = 8
_KEY_BYTES_MAX: Final = 256


def describe_failed_work(server: Server, session: Session | None, argv: list[bytes], keys: list[bytes]) -> list[str]:
    """Return the lines for the log. Without a client's session, as in a script, the running request is described."""
    clients = server.sessions.by_id
    client = None if session is None else clients.get(session.id)
    if client is None:
        running = (each for each in clients.values() if each.request is not None and each.blocked is None)
        if (client := next(running, None)) is not None:
            argv = argv or client.request or []
    cmd = server.commands.resolve_replicated(argv) if argv else None
    if not keys and cmd is not None and cmd.accepts(len(argv)):
        keys = keys_of(cmd, argv)
    lines = []
    if client is not None and client.is_master_link:
        offset = server.replication.state.master_repl_offset
        lines.append(f"The request came from the master at {client.address}, after replication offset {offset}.")
    elif client is not None:
        names = f"name={_shown(client.name)} user={_shown(client.user.name)}"
        lines.append(f"The request came from the client id={client.id} addr={client.address} {names}.")
    if keys:
        owner = session or client
        database = "" if owner is None else f" in database {owner.db.index}"
        lines.append(f"Keys{database}: {' '.join(map(_shown, keys[:_KEYS_MAX]))}{' ...' * (len(keys) > _KEYS_MAX)}")
    return lines


def _shown(name: bytes) -> str:
    return quote(name[:_KEY_BYTES_MAX]).decode()
