"""Reloads changed certificates every ``tls-auto-reload-interval`` seconds (tlsReconfigureIfNeeded in Valkey 9.1).

A thread reads the files, so a slow volume delays no request. No operator watches an automatic reload, which is why it
checks more than CONFIG SET does. If a check fails, all old contexts stay in use.
"""

from __future__ import annotations

import contextlib
import copy
import ssl
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from cluster.base import clock
from cluster.base.errors import ConfigError
from cluster.base.machine import MACHINE
from cluster.node.threads import only_in_thread
from cluster.node.tls.context import TlsContexts
from cluster.node.tls.files import fingerprint, named_files
from cluster.node.tls.socket import text_of

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.server import Server

RETRY_SECONDS: Final = 10
"""The longest wait after a failed reload. With a daily interval, the old certificate might not last until the next."""
SETTLE_SECONDS: Final = 0.2
"""How long new files must stay unchanged. A CA bundle that is still being written can be valid, but lack a CA."""
_HANDSHAKE_ROUNDS: Final = 4


class CertificateReloader:
    """The cron job that replaces a server's TLS contexts."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._checked_ms = server.started_ms
        self._is_running = False
        self._failure = ""
        """Why the last reload failed, if it did. A repeated reason is logged once."""

    def tick(self) -> None:
        """Start a check in the background if one is due."""
        interval = self._server.settings.tls_auto_reload_interval
        if not interval or self._is_running:
            return
        now_ms = clock.monotonic_ms()
        if round((now_ms - self._checked_ms) / 1000) >= (min(interval, RETRY_SECONDS) if self._failure else interval):
            self._checked_ms, self._is_running = now_ms, True
            self._server.nursery.start_soon(self.check)

    async def check(self) -> None:
        """Reload the files if they have changed, and log the outcome."""
        try:
            await self._reload()
            self._failure = ""
        except ConfigError as refusal:
            if str(refusal) != self._failure:
                self._failure = str(refusal)
                self._server.log.warning(self._failure)
                self._server.log.warning("Background TLS reload failed. The previous certificates stay in use")
        except Exception:
            self._server.report_exception()
        finally:
            self._is_running = False

    async def _reload(self) -> None:
        server, in_thread = self._server, only_in_thread
        old, settings = server.tls, copy.copy(server.settings)
        if old is None or await in_thread(partial(fingerprint, settings), abandon_on_cancel=True) == old.fingerprint:
            return
        new = await in_thread(partial(_load, settings, old), abandon_on_cancel=True)
        await trio.sleep(SETTLE_SECONDS)
        if await in_thread(partial(fingerprint, settings), abandon_on_cancel=True) != new.fingerprint:
            raise ConfigError("The TLS files are still being written.")
        if server.tls is old:  # Otherwise CONFIG SET has installed newer settings meanwhile.
            new.demand_certificates(server.settings)
            server.tls = new
            server.log.notice("TLS materials reloaded successfully")


def _load(settings: Settings, old: TlsContexts) -> TlsContexts:
    """Return contexts that are fit to replace ``old``. Raises ConfigError."""
    for path in named_files(settings):
        if MACHINE.files.exists(path) and not MACHINE.files.isfile(path):  # Opening a pipe could block forever.
            raise ConfigError(f"Failed to load {path}: not a regular file")
    new = TlsContexts(settings)
    now_s = clock.system_unix_ms() // 1000
    for role in ("server", "client"):
        certificate = new.certificates[role]
        if certificate is not None and not certificate.start_unix_s <= now_s <= certificate.end_unix_s:
            reason = "has expired" if now_s > certificate.end_unix_s else "is not valid yet"
            raise ConfigError(f"{role.title()} TLS certificate is invalid. Aborting TLS configuration. It {reason}.")
    # If a certificate arrives before its CA, or without its intermediate, this node could not reconnect to its peers.
    if (problem := _handshake_problem(settings, new)) and not _handshake_problem(settings, old):
        raise ConfigError(f"Nodes with the new TLS files could not connect to each other: {problem}")
    return new


def _handshake_problem(settings: Settings, contexts: TlsContexts) -> str:
    """Return why two nodes with these contexts would refuse each other's links, or "" if they would not."""
    if not settings.tls_cluster and not settings.tls_replication:
        return ""
    # The bus always demands a certificate, whereas a replica is subject to tls-auth-clients.
    acceptor = contexts.bus if settings.tls_cluster else contexts.server
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = contexts.client.wrap_bio(down, up), acceptor.wrap_bio(up, down, server_side=True)
    try:
        for end in ends * _HANDSHAKE_ROUNDS:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as failure:
        return text_of(failure)
    return ""
