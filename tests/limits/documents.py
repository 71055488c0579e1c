"""The limits of JSON documents."""

from __future__ import annotations

from unittest.mock import patch

from tests.limits.rows import MIB, capped, refused, row
from tests.support.sessions import ServerHarness


def refused_json(name: str, document: str, *request: str) -> None:
    """Register a row that a command exceeds in a document. The first JSON command imports its code."""
    refused(name, *request, before=("JSON.SET", "k", "$", document))


_DEEP_AT_THE_END = "[" + '{"a":[]},' * 60_000 + "[" * 128 + "]" * 129
refused_json("nesting of a JSON document", "1", "JSON.SET", "k", "$", _DEEP_AT_THE_END)
refused_json("path in a document", "1", "JSON.GET", "k", "a" * 16385)
refused_json("parts of a path", "1", "JSON.GET", "k", "$" + "[?@]" * 17)
refused_json("regular expression in a path", '["a"]', "JSON.GET", "k", f"$[?@=~'{'a' * 513}']")


@row("time that one JSON command spends matching regular expressions")
def _slow_expression() -> None:
    """The limit is a hundredth here, to save time."""
    with ServerHarness() as bench, patch("cluster.extensions.documents.patterns.MATCHING_MS_MAX", 10):
        client = bench.connect()
        client.ask("JSON.SET", "k", "$", f'["{"a" * 60}b"]')
        reply = client.ask("JSON.GET", "k", "$[?@=~'^(a|aa)+$']")
    assert reply == b"-ERR the regular expressions need more than 10 ms\r\n"


refused_json("work of a JSON command", str([0] * 10_000), "JSON.GET", "k", "INDENT", " " * 30_000)


@row("size of a JSON document")
def _large_document() -> None:
    """The large text has its real size, and bypasses the socket, so that only its refusal is measured."""
    too_large = b"-ERR a JSON document cannot have more than %d bytes\r\n" % (64 * MIB)
    records = b"[%b0]" % (b'{"id":123456,"tag":"sale"},' * 2_600_000)
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask("JSON.SET", "k", "$", str([0] * 100))
        with patch("cluster.extensions.documents.editing.DOCUMENT_BYTES_MAX", 64 * MIB // 100):
            assert capped(lambda: client.ask("JSON.SET", "k", "$[*]", f'"{"x" * 10_000}"')) == too_large
        capped(lambda: bench.server.dispatcher.run_requests(client.session, [[b"JSON.SET", b"k", b"$", records]]))
        assert client.session.out == [too_large]
