"""The limits of the metrics port."""

from __future__ import annotations

from unittest.mock import Mock, patch

from cluster.base import clock
from cluster.node.metrics.answers import answer
from cluster.node.metrics.page import Page, labels
from cluster.node.metrics.port import MetricsPort
from tests.limits.rows import capped, row
from tests.support.sessions import ServerHarness


def idle_http_connections(bench: ServerHarness, count: int) -> list[Mock]:
    """Let a metrics port accept sockets that send nothing, and return them."""
    port, sockets = MetricsPort(bench.server), [Mock() for _ in range(count)]
    for sock in sockets:
        with patch.object(bench.server.reactor, "poll_relayed"):
            port._accept(Mock(accept=Mock(return_value=(sock, ("127.0.0.1", 1)))))
    return sockets


@row("connections to the metrics port")
def too_many_http_connections() -> None:
    with ServerHarness() as bench:
        sockets = capped(lambda: idle_http_connections(bench, 33), calls=10**6)  # Mocks make most of the calls.
        assert [sock.close.called for sock in sockets] == [True] + [False] * 32


@row("lifetime of a connection to the metrics port")
def slow_http_connection() -> None:
    with ServerHarness() as bench:
        began_ms = clock.monotonic_ms()
        (sock,) = idle_http_connections(bench, 1)
        bench.server.timers.run_due(began_ms + 9_999)
        assert not sock.close.called
        bench.server.timers.run_due(clock.monotonic_ms() + 10_000)
        assert sock.close.called


@row("HTTP request to the metrics port")
def long_http_request() -> None:
    request = b"GET /live HTTP/1.1\r\nCookie: ".ljust(8192, b"x")
    assert answer(Mock(), request, "127.0.0.1") is None
    assert (answer(Mock(), request + b"x", "127.0.0.1") or b"").startswith(b"HTTP/1.1 431")


@row("time series of one metric")
def many_series() -> None:
    page = Page()
    page.add("name", "Text.", {labels(db=number): 1 for number in range(2001)})
    assert page.text().count("\nname{") == 2000


@row("value of a metric's label")
def long_label() -> None:
    assert labels(host="x" * 257) == '{host="' + "x" * 256 + '"}'
