"""TLS for the CLI's connections, with the options of redis-cli.

Turns the options of the command line into a context of Python's ``ssl``, and encrypts connected sockets. Only imported
with ``--tls``, because ``ssl`` takes longer to import than the rest of the CLI.

The node's certificate is verified, unless ``insecure`` is set. As in redis-cli, the names in it are not compared with
the node's address. The server name is ``sni``, or else the node's host name.

Based on cliSecureConnection in cli_common.c.
"""

from __future__ import annotations

import argparse
import functools
import socket
import ssl

import attrs

from cluster.admin.errors import TlsError
from cluster.net.hosts import as_server_name
from cluster.node.tls.ciphersuites import choose_ciphersuites


@attrs.frozen
class TlsOptions:
    """The options of redis-cli about TLS, under its names."""

    sni: str | None = None
    cacert: str | None = None
    cacertdir: str | None = None
    cert: str | None = None
    key: str | None = None
    tls_ciphers: str | None = None
    tls_ciphersuites: str | None = None
    insecure: bool = False

    @classmethod
    def of(cls, arguments: argparse.Namespace) -> TlsOptions:
        """Return the options that a command line has."""
        return cls(**{name: getattr(arguments, name) for name in attrs.fields_dict(cls) if hasattr(arguments, name)})

    def server_name(self, host: str) -> str | None:
        return (as_server_name(host) or None) if self.sni is None else self.sni

    def secure(self, sock: socket.socket, host: str = "") -> ssl.SSLSocket:
        """Negotiate TLS on a connected socket.

        Raises TlsError for an option that cannot be used, and OSError if the node refuses or is not trusted.
        """
        context = make_context(self)
        try:
            return context.wrap_socket(sock, server_hostname=self.server_name(host))
        except OSError:  # An untrusted certificate is a ValueError, too.
            raise
        except ValueError:
            raise TlsError("Failed to configure SNI") from None


@functools.cache
def make_context(options: TlsOptions) -> ssl.SSLContext:
    """Return the context for all connections. Raises TlsError for an option that cannot be used."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    if options.insecure:
        context.verify_mode = ssl.CERT_NONE
    if options.cacert or options.cacertdir:
        try:
            context.load_verify_locations(options.cacert, options.cacertdir)
        except OSError:
            raise TlsError("Invalid CA Certificate File/Directory") from None
    else:
        context.set_default_verify_paths()
    _load_client_certificate(context, options.cert, options.key)
    if options.tls_ciphers:
        try:
            context.set_ciphers(options.tls_ciphers)
        except ssl.SSLError:
            raise TlsError("Error while configuring ciphers") from None
    if options.tls_ciphersuites and not choose_ciphersuites(context, options.tls_ciphersuites):
        raise TlsError("Error while setting cypher suites")
    return context


def _load_client_certificate(context: ssl.SSLContext, cert: str | None, key: str | None) -> None:
    """Load the client's certificate. Without ``key``, the private key can be in the same file."""
    if not cert:
        return
    try:
        context.load_cert_chain(cert, key)
    except OSError:
        if not _holds_certificate(cert):
            raise TlsError("Invalid client certificate") from None
        if key:
            raise TlsError("Invalid private key") from None
        # A certificate without a key is not sent. redis-cli accepts it, for nodes that ask for none.


def _holds_certificate(path: str) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(path)
    except OSError:
        return False
    return True
