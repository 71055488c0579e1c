"""TLS for an application. It is skipped towards the simulated servers, real towards services, and otherwise refused."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, cast

from cluster.simulation.application.names import Patches, around
from cluster.simulation.application.scheduling import ApplicationThread, call_unpatched
from cluster.simulation.application.sockets import Socket

_HANDSHAKE_S: Final = 10


class _TlsSocket(Socket):
    """A simulated socket with the methods of ``SSLSocket`` that clients call."""

    def pending(self) -> int:
        return 0

    def do_handshake(self) -> None:
        pass

    def __getattr__(self, name: str) -> Any:
        if name not in ("getpeercert", "cipher", "version", "selected_alpn_protocol"):
            raise AttributeError(name)
        return getattr(self.relay.real, name) if self.relay else lambda *_args, **_options: None


def _wrap_socket(
    thread: ApplicationThread, real: Callable[..., Any], context: object, sock: object, *args: Any, **options: Any
) -> Socket:
    if not isinstance(sock, Socket) or not (sock.relay or sock.leads_to_server):
        thread.refuse("uses TLS other than on a connection to the servers or to a service")
    if sock.relay is not None:
        sock.relay.real.settimeout(_HANDSHAKE_S)
        sock.relay.real = call_unpatched(real, context, sock.relay.real, *args, **options)
    cast(Any, sock).__class__ = _TlsSocket
    return sock


def _wrap_bio(thread: ApplicationThread, real: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    if not thread.run.services.addresses:
        thread.refuse("uses TLS through memory buffers")
    return real(*args, **options)


def _make_transport(
    _thread: ApplicationThread, real: Callable[..., Any], loop: Any, sock: object, *args: Any, **options: Any
) -> Any:
    if isinstance(sock, Socket) and sock.leads_to_server:
        protocol, _context, waiter = args
        return loop._make_socket_transport(sock, protocol, waiter)
    return real(loop, sock, *args, **options)


PATCHES: Final[Patches] = {
    "ssl:SSLContext.wrap_socket": around(_wrap_socket),
    "ssl:SSLContext.wrap_bio": around(_wrap_bio),
    "asyncio:SelectorEventLoop._make_ssl_transport": around(_make_transport),
}
