"""Limits TLS session resumption by ``tls-session-caching``, ``tls-session-cache-timeout`` and certificate expiry.

A resumed handshake verifies no certificate, and Python's ``ssl`` can neither limit nor clear OpenSSL's sessions. But a
connection takes its session cache and ticket keys from the context that creates it, and its certificates from the
context that it is switched to. So a small context holds the sessions, and replacing it forgets them all.
"""

from __future__ import annotations

import ssl
import warnings
from typing import Any

from cluster.base import clock
from cluster.base.net.certificates import end_unix_s


class ServerContext(ssl.SSLContext):
    """The context for accepted connections."""

    session_ms = 0
    """The longest time for which a session can be resumed, even by a client that keeps getting new tickets."""
    _sessions: ssl.SSLContext | None = None
    _sessions_end_ms = 0

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        sessions, now_ms = self._sessions, clock.monotonic_ms()
        # A session that began without a certificate must not outlive a change to tls-auth-clients yes.
        if sessions is None or now_ms >= self._sessions_end_ms or sessions.verify_mode != self.verify_mode:
            sessions = self._sessions = self._new_sessions()
            self._sessions_end_ms = now_ms + self.session_ms
        tls = sessions.wrap_bio(*arguments, **options)
        tls.context = self
        return tls

    def _new_sessions(self) -> ssl.SSLContext:
        """Return a context with the settings that a connection copies when it is created."""
        sessions = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # For old versions of TLS.
            sessions.minimum_version, sessions.options = self.minimum_version, self.options
        sessions.verify_mode, sessions.num_tickets = self.verify_mode, self.num_tickets
        return sessions

    def refuses_as_expired(self, tls: ssl.SSLObject) -> bool:
        """Return whether the peer of a finished handshake has an expired certificate.

        If so, all sessions are forgotten, so that the peer's next handshake presents its renewed certificate.
        """
        certificate = tls.getpeercert(binary_form=True)
        end_s = None if certificate is None else end_unix_s(certificate)
        has_expired = end_s is not None and end_s < clock.system_unix_ms() // 1000
        if has_expired:
            self._sessions = None
        return has_expired
