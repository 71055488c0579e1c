"""TLS contexts from the ``tls-*`` settings, and the handshakes of the tasks that connect or accept.

:class:`TlsContexts` holds the certificates, keys and rules of a node. :func:`secure` performs the handshake of a task's
socket. The reactor performs its clients' handshakes itself.

Contexts are complete or do not exist: an invalid setting raises ConfigError, and the old ones stay in use. A peer
without a valid certificate is accepted only as a client, and only if ``tls-auth-clients`` allows it.

Source: tls.c of Redis 7.0.15 (tlsConfigure, createSSLContext). docs/reference/tls.md lists the differences.
"""

from __future__ import annotations

import errno
import os
import socket
import ssl
import warnings
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import trio

from cluster.base.errors import ConfigError
from cluster.base.machine import MACHINE
from cluster.base.settings import encode_text
from cluster.node.tls.ciphersuites import choose_ciphersuites
from cluster.node.tls.files import fingerprint, first_ca_to_expire, leaf_certificate
from cluster.node.tls.reasons import CERTIFICATE, LOST_REASONS, PRIVATE_KEY, reason_for
from cluster.node.tls.resumption import ServerContext
from cluster.node.tls.server_names import server_name_of
from cluster.node.tls.socket import HANDSHAKE_SECONDS, TlsSocket, text_of

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.server import Server

_VERSIONS: Final = {
    "tlsv1": (ssl.TLSVersion.TLSv1, ssl.OP_NO_TLSv1),
    "tlsv1.1": (ssl.TLSVersion.TLSv1_1, ssl.OP_NO_TLSv1_1),
    "tlsv1.2": (ssl.TLSVersion.TLSv1_2, ssl.OP_NO_TLSv1_2),
    "tlsv1.3": (ssl.TLSVersion.TLSv1_3, ssl.OP_NO_TLSv1_3),
}
"""For each word of ``tls-protocols``: the version, and the option that excludes it."""
_DEFAULT_VERSIONS: Final = ("tlsv1.2", "tlsv1.3")
_VERIFY_MODES: Final = {"no": ssl.CERT_NONE, "optional": ssl.CERT_OPTIONAL, "yes": ssl.CERT_REQUIRED}
"""For each value of ``tls-auth-clients``: whether a client's certificate is demanded."""


def contexts_for(settings: Settings) -> TlsContexts | None:
    """Read the certificates if a setting turns TLS on. Raises ConfigError."""
    return TlsContexts(settings) if settings.tls_port or settings.tls_replication or settings.tls_cluster else None


async def encrypt_link(server: Server, sock: socket.socket, *, peer: tuple[str, int] | None) -> socket.socket:
    """Perform the TLS handshake of a link between this node and another. Raises OSError.

    ``peer`` is the host and port to which this node has connected, or None for an accepted bus link.
    """
    if server.tls is None:  # A client has just turned TLS off.
        sock.close()
        raise ConnectionAbortedError(errno.ECONNABORTED, os.strerror(errno.ECONNABORTED))
    if peer is None:
        return await secure(sock, server.tls.bus, is_server=True)
    return await secure(sock, server.tls.client, server_name=server_name_of(server, *peer))


class TlsContexts:
    """The TLS contexts of one node, built from its settings.

    A change of the settings needs a new object. Existing connections keep the context that they began with.
    """

    def __init__(self, settings: Settings) -> None:
        """Read the certificates and keys. Raises ConfigError with the reason, in Redis's words."""
        if not settings.tls_cert_file:
            raise ConfigError("No tls-cert-file configured!")
        if not settings.tls_key_file:
            raise ConfigError("No tls-key-file configured!")
        verifies = settings.tls_auth_clients != "no" or settings.tls_cluster or settings.tls_replication
        if verifies and not settings.tls_ca_cert_file and not settings.tls_ca_cert_dir:
            raise ConfigError(
                "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication or "
                "tls-auth-clients are enabled!"
            )
        versions = _accepted_versions(settings.tls_protocols)
        self.fingerprint = fingerprint(settings)
        """Taken before OpenSSL reads the files, so that a concurrent change is noticed later."""
        self.server: ssl.SSLContext = _server_context(settings, versions)
        """For accepted clients."""
        self.bus: ssl.SSLContext = _server_context(settings, versions)
        """For accepted links of the cluster bus. Other nodes always need a certificate."""
        self.client: ssl.SSLContext = _client_context(settings, versions)
        """For outgoing connections: to the master, to other nodes, and from a Sentinel to its instances."""
        own = leaf_certificate(settings.tls_cert_file)
        outgoing = leaf_certificate(settings.tls_client_cert_file) if settings.tls_client_key_file else None
        self.certificates = {"server": own, "client": outgoing, "ca": first_ca_to_expire(settings)}
        """The certificates in use, by their names in INFO."""
        self.end_unix_s: int | None = min((one.end_unix_s for one in (own, outgoing) if one), default=None)
        """The time at which the first of this node's own certificates expires."""
        self.demand_certificates(settings)

    def demand_certificates(self, settings: Settings) -> None:
        """Apply ``tls-auth-clients`` to the clients that connect from now on."""
        self.server.verify_mode = _VERIFY_MODES[settings.tls_auth_clients]


def _accepted_versions(text: str) -> Sequence[str]:
    """Return the words of ``tls-protocols`` in lower case. Raises ConfigError for an unknown one."""
    if not text:
        return _DEFAULT_VERSIONS
    words = text.lower().split(" ")
    if not _VERSIONS.keys() >= set(words):
        raise ConfigError(
            "Invalid tls-protocols specified. Use a combination of 'TLSv1', 'TLSv1.1', 'TLSv1.2' and 'TLSv1.3'."
        )
    return words


def _server_context(settings: Settings, versions: Sequence[str]) -> ssl.SSLContext:
    context = ServerContext(ssl.PROTOCOL_TLS_SERVER)
    _set_up(context, settings, versions)
    _load_identity(context, settings.tls_cert_file, settings.tls_key_file, settings.tls_key_file_pass)
    context.verify_mode = ssl.CERT_REQUIRED
    context.options |= ssl.OP_NO_RENEGOTIATION
    if not settings.tls_prefer_server_ciphers:
        context.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
    if settings.tls_session_caching:
        # OpenSSL sends two by default. Resuming needs only one.
        context.num_tickets = 1
        context.session_ms = settings.tls_session_cache_timeout * 1000
    else:
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
    path = settings.tls_dh_params_file
    if path:
        try:
            context.load_dh_params(path)
        except ssl.SSLError:
            raise ConfigError(f"{path}: failed to read DH params.") from None
        except (OSError, ValueError) as failure:
            raise ConfigError(f"Failed to load {path}: {text_of(failure)}") from None
    return context


def _client_context(settings: Settings, versions: Sequence[str]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # As in Redis: a node is known by its address, which certificates seldom name. The authority's signature must do.
    context.check_hostname = False
    _set_up(context, settings, versions)
    certificate, key, password = settings.tls_cert_file, settings.tls_key_file, settings.tls_key_file_pass
    if settings.tls_client_cert_file and settings.tls_client_key_file:
        certificate, key = settings.tls_client_cert_file, settings.tls_client_key_file
        password = settings.tls_client_key_file_pass
    _load_identity(context, certificate, key, password)
    return context


def _set_up(context: ssl.SSLContext, settings: Settings, versions: Sequence[str]) -> None:
    """Apply the settings that are the same for both directions. Raises ConfigError."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # For old versions, and for a gap between two versions.
        context.minimum_version = min(_VERSIONS[word][0] for word in versions)
        for word, (_version, exclusion) in _VERSIONS.items():
            if word not in versions:
                context.options |= exclusion
    try:
        context.set_ciphers(settings.tls_ciphers or "DEFAULT")
    except (ssl.SSLError, ValueError):
        raise ConfigError(f"Failed to configure ciphers: {settings.tls_ciphers}") from None
    if settings.tls_ciphersuites and not choose_ciphersuites(context, settings.tls_ciphersuites):
        raise ConfigError(f"Failed to configure ciphersuites: {settings.tls_ciphersuites}")
    if settings.tls_ca_cert_file or settings.tls_ca_cert_dir:
        try:
            context.load_verify_locations(settings.tls_ca_cert_file or None, settings.tls_ca_cert_dir or None)
        except (OSError, ValueError) as failure:
            reason = text_of(failure)
            if reason in LOST_REASONS:
                reason = f"{settings.tls_ca_cert_file}: {reason_for(settings.tls_ca_cert_file, CERTIFICATE)}"
            raise ConfigError(f"Failed to configure CA certificate(s) file/directory: {reason}") from None


def _load_identity(context: ssl.SSLContext, certificate: str, key: str, password: str) -> None:
    """Load a certificate and its private key. Raises ConfigError that names the file at fault."""
    try:
        # Without a password, also an empty one, OpenSSL would ask for that of an encrypted key on the terminal.
        context.load_cert_chain(certificate, key, encode_text(password))
    except (OSError, ValueError) as failure:
        reason = text_of(failure)
        is_lost = reason in LOST_REASONS
        if isinstance(failure, ssl.SSLError) and not is_lost:
            if reason == "no certificate assigned":  # OpenSSL keeps one pair for each algorithm, such as RSA or EC.
                reason = "key type mismatch"
            is_about_key = "mismatch" in reason  # OpenSSL refuses only certificates for other reasons.
        else:
            is_about_key = _is_certificate(certificate)
        if is_about_key:
            if is_lost:
                reason = reason_for(key, PRIVATE_KEY, has_passphrase=bool(password))
            raise ConfigError(f"Failed to load private key: {key}: {reason}") from None
        if is_lost:
            reason = reason_for(certificate, CERTIFICATE)
        raise ConfigError(f"Failed to load certificate: {certificate}: {reason}") from None


def _is_certificate(path: str) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(path)
    except (OSError, ValueError):
        return False
    return context.cert_store_stats()["x509"] > 0


async def secure(
    sock: socket.socket, context: ssl.SSLContext, *, is_server: bool = False, server_name: str = ""
) -> TlsSocket:
    """Perform the handshake on a connected, non-blocking socket, and return the socket that encrypts.

    ``sock`` is taken over in any case. Raises OSError if the handshake fails or takes longer than HANDSHAKE_SECONDS.
    """
    secured = TlsSocket(sock, context, is_server=is_server, server_name=server_name)
    try:
        with trio.fail_after(HANDSHAKE_SECONDS):
            while not secured.shake_hands():
                if secured.wants_write:
                    await MACHINE.loop.wait_writable(secured)
                else:
                    await MACHINE.loop.wait_readable(secured)
    except trio.TooSlowError:
        secured.close()
        raise TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT)) from None
    except BaseException:
        secured.close()
        raise
    return secured
