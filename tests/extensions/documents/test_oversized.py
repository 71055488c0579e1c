"""Tests that JSON texts which cannot fit are refused before they are parsed. The limit is lowered to 300 KB."""

from __future__ import annotations

import json
from unittest.mock import patch

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.documents.text import TOO_DEEP, TOO_LARGE, parse, refuse_oversized
from tests.support.sessions import HarnessClient

_LIMIT = 300_000
_REFUSAL = b"-%b\r\n" % TOO_LARGE


def _records(size: int) -> str:
    return json.dumps([{"a": "x y"}] * (size // 12), separators=(",", ":"))


@pytest.fixture(autouse=True)
def low_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("text", "editing", "reading", "writing"):
        monkeypatch.setattr(f"cluster.extensions.documents.{module}.DOCUMENT_BYTES_MAX", _LIMIT)


_OVERSIZED = {
    "new document": ("JSON.SET", "new", "$", _records(400_000)),
    "blanks in strings": ("JSON.SET", "new", "$", _records(301_000)),
    "exponents": ("JSON.SET", "new", "$", "[" + "1e15," * 20_000 + "0]"),
    "appended exponents": ("JSON.ARRAPPEND", "k", "$.a", *["-1E15"] * 14_000),
    "long integers": ("JSON.SET", "new", "$", "[" + f"{2**64}," * 14_000 + "0]"),
    "necessary escapes": ("JSON.SET", "new", "$", json.dumps(["\x01"] * 40_000)),
    "invalid": ("JSON.SET", "new", "$", "[" + " 1," * 140_000),
    "member": ("JSON.SET", "k", "$.new", _records(200_000)),
    "merge": ("JSON.MERGE", "k", "$.new", _records(200_000)),
    "mset": ("JSON.MSET", "k", "$.new", _records(200_000)),
    "append": ("JSON.ARRAPPEND", "k", "$.a", *[_records(50_000)] * 4),
    "insert": ("JSON.ARRINSERT", "k", "$.a", 0, _records(200_000)),
    "string": ("JSON.STRAPPEND", "k", "$.s", json.dumps("x" * 200_000)),
    "operand": ("JSON.NUMINCRBY", "k", "$.a", _records(400_000)),
    "wanted element": ("JSON.ARRINDEX", "k", "$.a", _records(400_000)),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", _OVERSIZED)
def test_nothing_is_parsed(client: HarnessClient, name: str) -> None:
    client.ask("JSON.SET", "k", "$", f'{{"s":"","a":{_records(150_000)}}}')
    with patch("cluster.extensions.documents.text.load", side_effect=AssertionError):
        assert client.ask(*_OVERSIZED[name]) == _REFUSAL


@pytest.mark.parametrize("scan_bytes", [1, 2, 3, 7, 1 << 16])
def test_the_canonical_size_is_exact(scan_bytes: int) -> None:
    source = r"""{"a b" : [1e15, -1E-5, 1.500, 18446744073709551616, true, null, [], {}],
        "\\": "\", 1e15 \\\" \u0001\u000a\u0022\u005c\/ \ud83d\ude00 \u00e9é", "": ["", 0]}""".encode()
    size = len(parse(source)[1])
    with patch("cluster.extensions.documents.text._SCAN_BYTES", scan_bytes):
        refuse_oversized([source], size)
        with pytest.raises(CommandError):
            refuse_oversized([source], size - 1)


def test_a_large_invalid_text_gets_no_tree(client: HarnessClient) -> None:
    with (
        patch("cluster.extensions.documents.text._LARGE_BYTES", 100),
        patch("cluster.extensions.documents.text.load", side_effect=AssertionError),
    ):
        assert client.ask("JSON.SET", "k", "$", "[" + "1," * 100 + "x]") == b"-expected value at line 1 column 202\r\n"


@pytest.mark.slow
def test_a_full_document_is_not_parsed_to_refuse_a_small_value(client: HarnessClient) -> None:
    assert client.ask("JSON.SET", "k", "$", _records(_LIMIT - 1)) == b"+OK\r\n"
    with patch("cluster.extensions.documents.editing.load", side_effect=AssertionError):
        assert client.ask("JSON.SET", "k", "$[*]", json.dumps("x" * 20)) == _REFUSAL
        assert client.ask("JSON.ARRAPPEND", "k", "$..*", json.dumps("x" * 20)) == _REFUSAL


@pytest.mark.slow
@pytest.mark.parametrize(("tree", "indent"), [([{"a": "x y"}] * 24_000, 4), (["\u044f" * 100] * 1400, None)])
def test_indentation_and_escapes_do_not_count(client: HarnessClient, tree: object, indent: int | None) -> None:
    text = json.dumps(tree, indent=indent)
    assert len(text) > 2 * _LIMIT
    for _ in range(2):  # The document that is replaced does not count either.
        assert client.ask("JSON.SET", "k", "$", text) == b"+OK\r\n"


@pytest.mark.parametrize("scan_bytes", [1, 7, 1 << 16])
@pytest.mark.parametrize("string", ["", "[", "]}", '"[', "\\", '\\"]', "[" * 200])
def test_only_brackets_outside_strings_are_nesting(client: HarnessClient, string: str, scan_bytes: int) -> None:
    tree: object = string
    for level in range(128):
        tree = [string, tree] if level % 2 else {string: tree, "empty": 0}
    with patch("cluster.extensions.documents.text._SCAN_BYTES", scan_bytes):
        assert client.ask("JSON.SET", "k", "$", json.dumps(tree)) == b"+OK\r\n"
        with patch("cluster.extensions.documents.text.load", side_effect=AssertionError):
            assert client.ask("JSON.SET", "k", "$", json.dumps([[], tree])) == b"-%b\r\n" % TOO_DEEP
