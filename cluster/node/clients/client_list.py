"""The lines of CLIENT LIST (catClientInfoString in networking.c).

The fields, their order and their meaning are those of the compatibility mode. With Redis 7.0, lib-name and lib-ver
follow if a client has set them. The sizes of unparsed input and unsent output are measured. There is no query buffer
and no reply buffer for each client here: ``qbuf-free`` and ``rbs`` are the sizes that Redis's buffers would have. They
grow with the client's traffic, and shrink while it is idle.
Units: bytes, whole seconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.node.memory.client_eviction import ClientUsage
from cluster.store.sessions.channels import ChannelKind

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client

_REPLY_CHUNK_BYTES: Final = 16 * 1024
"""The size of the static reply buffer in Redis; output beyond it goes to the reply list (PROTO_REPLY_CHUNK_BYTES)."""
_REPLY_CHUNK_BYTES_MIN: Final = 1024
_QUERY_BUFFER_BYTES: Final = 16 * 1024
_BUFFER_KEPT_MS: Final = 2000


def flags_of(client: Client) -> str:
    """Return the letters of the ``flags`` field, N for none."""
    tracking, is_blocked = client.tracking, client.is_blocked()
    letters = (
        f"{'O' if client.is_monitor else ''}"
        f"{'S' if client.replica is not None and not client.is_monitor else ''}"
        f"{'M' if client.is_master_link else ''}"
        f"{'P' if client.subscriptions is not None else ''}"
        f"{'x' if client.transaction is not None or client.executing is not None else ''}"
        f"{'b' if is_blocked else ''}"
        f"{'t' if tracking is not None else ''}"
        f"{'R' if tracking is not None and tracking.is_broken else ''}"
        f"{'B' if tracking is not None and tracking.is_broadcast else ''}"
        f"{'d' if client.watch_broken else ''}"
        f"{'c' if client.close_after_reply else ''}"
        f"{'u' if client.blocked is not None and not is_blocked else ''}"
        f"{'U' if client.is_unix else ''}"
        f"{'r' if client.readonly else ''}"
        f"{'e' if client.no_evict else ''}"
        f"{'T' if client.no_touch and client.server.settings.compat_mode.has_client_fields_of_7_4 else ''}"
        f"{'I' if client.is_import_source else ''}"
    )
    return letters or "N"


def describe(client: Client, now_ms: int) -> str:
    """Return a client's line, without the line end."""
    redirect_id = -1 if client.tracking is None else client.tracking.redirect_id
    transaction = client.transaction or client.executing
    usage = ClientUsage(client)
    idle_ms = now_ms - client.last_active_ms
    free_bytes = max(_QUERY_BUFFER_BYTES, client.large_value_bytes) if idle_ms <= _BUFFER_KEPT_MS else 0
    compat_mode = client.server.settings.compat_mode
    capabilities = f" capa={'r' if client.follows_redirects else ''}" if compat_mode.has_client_capa else ""
    watched = f" watch={len(client.watching)}" if compat_mode.has_client_fields_of_7_4 else ""
    line = (
        f"id={client.id} addr={client.address} laddr={client.local_address} fd={client.fd}"
        f" name={client.name.decode('latin-1')} age={(now_ms - client.created_ms) // 1000}"
        f" idle={idle_ms // 1000} flags={flags_of(client)}{capabilities} db={client.db.index}"
        f"{_subscription_counts(client)} multi={-1 if transaction is None else len(transaction.queue)}{watched}"
        f" qbuf={usage.input} qbuf-free={free_bytes} argv-mem={usage.arguments} multi-mem={usage.transaction}"
        f" rbs={_reply_buffer_bytes(client, idle_ms)} rbp={min(usage.ready, _REPLY_CHUNK_BYTES)} obl={usage.ready}"
        f" oll={len(client.unsent) + bool(usage.stream)} omem={client.unsent_bytes + usage.stream}"
        f" tot-mem={usage.total}"
        f" events={'rw' if client.wants_write else 'r'} cmd={client.last_command.decode('latin-1')}"
        f" user={client.user.name.decode('utf-8', 'surrogateescape')} redir={redirect_id} resp={client.encoder.version}"
    )
    if client.lib_name or client.lib_version or compat_mode.has_client_fields_of_7_4:
        line += f" lib-name={client.lib_name.decode('latin-1')} lib-ver={client.lib_version.decode('latin-1')}"
    return line + compat_mode.last_client_fields.format(client) if compat_mode.last_client_fields else line


def _reply_buffer_bytes(client: Client, idle_ms: int) -> int:
    kept_ms = client.server.debug.reply_buffer_kept_ms
    return _REPLY_CHUNK_BYTES if kept_ms is None or idle_ms <= kept_ms else _REPLY_CHUNK_BYTES_MIN


def _subscription_counts(client: Client) -> str:
    held = client.subscriptions
    if held is None:
        return " sub=0 psub=0 ssub=0"
    channels, patterns = held.count(ChannelKind.CHANNEL), held.count(ChannelKind.PATTERN)
    return f" sub={channels} psub={patterns} ssub={held.count(ChannelKind.SHARD)}"
