"""Tests of text in double quotes, which MONITOR, the Lua debugger and several files share."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.base.resp.parser import split_inline
from cluster.base.resp.quoting import needs_quotes, quote


def test_quote_uses_the_escapes_of_redis() -> None:
    assert quote(b"a\"\\\n\r\t\a\b\0\x7f\xff~ '") == b'"a\\"\\\\\\n\\r\\t\\a\\b\\x00\\x7f\\xff~ \'"'


@given(st.lists(st.sampled_from([b"\\", b"x07", b"x08", b"\a", b"\0", b'"']) | st.binary(max_size=2)).map(b"".join))
def test_quote_is_printable_and_reversible_even_for_text_that_looks_like_an_escape(value: bytes) -> None:
    quoted = quote(value)

    assert all(32 <= byte < 127 for byte in quoted)
    assert split_inline(quoted) == [value]


def test_needs_quotes_for_spaces_and_for_bytes_with_an_escape() -> None:
    plain = bytes(byte for byte in range(256) if not needs_quotes(b"a%c" % byte))

    assert plain == bytes(range(33, 127)).translate(None, b'"\\')
