"""The HTTP answers of the metrics port. Only the first line of a request matters, so no header is parsed."""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from cluster.node.clients.accepting import refusal_for_remote
from cluster.node.metrics.exporter import add_exporter_metrics
from cluster.node.metrics.own import add_own_metrics
from cluster.node.metrics.page import Page
from cluster.node.monitoring.readiness import reason_to_wait

if TYPE_CHECKING:
    from cluster.node.server import Server

REQUEST_BYTES_MAX: Final = 8192
_FIRST_LINE: Final = re.compile(rb"([A-Z]+) (/[^ ?]*)(?:\?\S*)? HTTP/1\.[01]\r?\n")
_PROTECTED: Final = "Protected mode refuses your address. Set a password, or protected-mode no.\n"


def _content(server: Server, path: bytes, ip: str) -> tuple[HTTPStatus, str]:
    if path == b"/live":
        return HTTPStatus.OK, "live\n"
    if path == b"/ready":
        if (reason := reason_to_wait(server)) is not None:
            return HTTPStatus.SERVICE_UNAVAILABLE, f"not ready: {reason}\n"
        return HTTPStatus.OK, "ready\n"
    if path != b"/metrics":
        return HTTPStatus.NOT_FOUND, "Ask for /metrics, /live or /ready.\n"
    if refusal_for_remote(server, ip) is not None:
        return HTTPStatus.FORBIDDEN, _PROTECTED
    page = Page()
    add_exporter_metrics(page, server)
    add_own_metrics(page, server)
    return HTTPStatus.OK, page.text()


def answer(server: Server, request: bytes, ip: str) -> bytes | None:
    """Return the response to the bytes that a client at ``ip`` has sent, or None while the request is unfinished."""
    if len(request) > REQUEST_BYTES_MAX:
        return _response(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, "The request is too long.\n")
    line = _FIRST_LINE.match(request)
    if line is None and (b"\n" in request or not request[:1].isupper()):
        return _response(HTTPStatus.BAD_REQUEST, "This is the metrics port. It speaks HTTP/1.1 without TLS.\n")
    if line is None or not (b"\n\r\n" in request or b"\n\n" in request):
        return None
    method, path = line.groups()
    if method not in (b"GET", b"HEAD"):
        return _response(HTTPStatus.METHOD_NOT_ALLOWED, "This port is read-only.\n")
    status, text = _content(server, path.rstrip(b"/"), ip)
    return _response(status, text, has_body=method == b"GET")


def _response(status: HTTPStatus, text: str, *, has_body: bool = True) -> bytes:
    body = text.encode("utf-8", "replace")
    head = (
        f"HTTP/1.1 {status.value} {status.phrase}\r\n"
        "Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
        f"Content-Length: {len(body)}\r\n"
        "Allow: GET, HEAD\r\n"
        "Connection: close\r\n\r\n"
    )
    return head.encode() + body if has_body else head.encode()
