"""TLS for the CLI's connections, with the options of redis-cli.

Turns the options of the command line into a context of Python's ``ssl``, and encrypts connected sockets. Only imported
with ``--tls``, because ``ssl`` takes longer to import than the rest of the CLI.

The node's certificate is verified, unless ``insecure`` is set. The system's authorities sign for anyone, so with them
the certificate must also have the node's name. With another authority, its signature is enough, as in redis-cli.

Based on cliSecureConnection in cli_common.c.
"""

from __future__ import annotations

import argparse
import functools
import os
import socket
import ssl
from collections.abc import Iterable

import attrs

from cluster.admin.address import Address
from cluster.admin.errors import TlsError
from cluster.admin.nodes.node_table import NodeRow
from cluster.base.net.hosts import as_server_name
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
    _names: dict[Address, str] = attrs.field(factory=dict, eq=False)
    """The host names of the nodes, in the order in which the CLI has learnt them."""

    @classmethod
    def of(cls, arguments: argparse.Namespace) -> TlsOptions:
        """Return the options that a command line has."""
        return cls(**{name: getattr(arguments, name) for name in attrs.fields_dict(cls) if hasattr(arguments, name)})

    @property
    def checks_names(self) -> bool:
        """True if certificates are verified with the system's authorities, even if an option names their path."""
        system = ssl.get_default_verify_paths()
        public = {os.path.realpath(path) for path in (system.cafile, system.capath) if path}
        given = {os.path.realpath(path) for path in (self.cacert, self.cacertdir) if path}
        return not self.insecure and (not given or not given.isdisjoint(public))

    def note_hostnames(self, rows: Iterable[NodeRow]) -> None:
        """Remember the host names that a verified node reports."""
        self._names.update({row.address: row.announced_hostname for row in rows if row.announced_hostname})

    def server_name(self, address: Address) -> str | None:
        """Return the name to ask for. A node that has only an IP address must prove the first known name."""
        if self.sni is not None:
            return self.sni
        if name := as_server_name(address.host):
            self._names[address] = name
            return name
        return self._names.get(address, next(iter(self._names.values()), address.host)) if self.checks_names else None

    def secure(self, sock: socket.socket, address: Address) -> ssl.SSLSocket:
        """Negotiate TLS on a connected socket.

        Raises TlsError for an option that cannot be used, and OSError if the node refuses or is not trusted.
        """
        context = make_context(self)
        try:
            return context.wrap_socket(sock, server_hostname=self.server_name(address))
        except OSError:  # An untrusted certificate is a ValueError, too.
            raise
        except ValueError:
            raise TlsError("Failed to configure SNI") from None


@functools.cache
def make_context(options: TlsOptions) -> ssl.SSLContext:
    """Return the context for all connections. Raises TlsError for an option that cannot be used."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = options.checks_names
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
