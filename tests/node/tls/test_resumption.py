"""Which TLS sessions a client can resume."""

from __future__ import annotations

import contextlib
import socket
import ssl
from typing import Any

import pytest

from cluster.base import clock
from cluster.base.settings import Settings
from cluster.node.tls.context import TlsContexts
from cluster.node.tls.files import leaf_certificate
from cluster.node.tls.socket import TlsError, TlsSocket
from tests.support.certificates import shared_certificates
from tests.support.fake_clock import FakeClock

pytestmark = pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])


class Visitor:
    """A client that offers the session of its last connection."""

    def __init__(self, version: str, **changes: Any) -> None:
        self.settings = Settings(tls_port=6379, tls_protocols=version, **shared_certificates().directives(), **changes)
        self.contexts = TlsContexts(self.settings)
        self._session: ssl.SSLSession | None = None

    def resumes(self, listener: str = "server") -> bool:
        ours, theirs = socket.socketpair()
        server = TlsSocket(ours, getattr(self.contexts, listener), is_server=True)
        with TlsSocket(theirs, self.contexts.client, is_server=False) as client, server:
            if self._session is not None:
                client.stream.tls.session = self._session
            while not (client.shake_hands() & server.shake_hands()):
                pass
            with contextlib.suppress(BlockingIOError):
                client.recv(1 << 16)  # TLS 1.3 sends the ticket after the handshake.
            self._session = client.stream.tls.session
            return server.stream.tls.session_reused


@pytest.mark.slow
@pytest.mark.parametrize("caching", [True, False])
def test_sessions_are_resumed_only_with_caching(version: str, caching: bool) -> None:
    visitor = Visitor(version, tls_session_caching=caching)
    assert [visitor.resumes() for _ in range(3)] == [False, caching, caching]


@pytest.mark.ci
def test_new_tickets_do_not_extend_the_timeout(version: str, still_time: FakeClock) -> None:
    visitor = Visitor(version, tls_session_cache_timeout=10)
    resumed = []
    for _ in range(5):
        resumed.append(visitor.resumes())
        still_time.pass_ms(4000)
    assert resumed == [False, True, True, False, True]


@pytest.mark.ci
@pytest.mark.parametrize("listener", ["server", "bus"])
def test_the_session_of_an_expired_certificate_is_refused_once(
    version: str, listener: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    visitor = Visitor(version)
    visitor.resumes(listener)
    end_s = leaf_certificate(visitor.settings.tls_cert_file).end_unix_s
    with monkeypatch.context() as patch, pytest.raises(TlsError, match="certificate has expired"):
        patch.setattr(clock, "system_unix_ms", lambda: (end_s + 1) * 1000)
        visitor.resumes(listener)
    assert not visitor.resumes(listener)


@pytest.mark.ci
def test_a_session_without_a_certificate_ends_when_certificates_become_required(version: str) -> None:
    visitor = Visitor(version, tls_auth_clients="no")
    visitor.resumes()
    visitor.settings.tls_auth_clients = "yes"
    visitor.contexts.demand_certificates(visitor.settings)
    assert not visitor.resumes()
