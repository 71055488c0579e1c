"""A lazy pattern matches like a compiled one."""

import re

import pytest

from cluster.lazy_regex import regex


def test_it_has_the_methods_and_flags_of_a_pattern():
    pattern = regex(rb"(?P<word>a+)", re.IGNORECASE)
    assert pattern.fullmatch(b"aA")["word"] == b"aA"
    assert (pattern.search(b"a a", 1).start(), pattern.sub(b"b", b"a a")) == (2, b"b b")


def test_it_is_compiled_at_its_first_use():
    pattern = regex("(")
    with pytest.raises(re.error):
        pattern.match("")
