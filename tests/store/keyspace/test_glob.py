"""Tests of glob patterns against a simple version of the rules, and of patterns that are made to be slow."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.store.keyspace.glob import is_pattern, matcher, matches, text_within


def obeys(pattern: bytes, name: bytes, *, ignore_case: bool = False) -> bool:
    """Return whether a name matches, by the rules of stringmatchlen (util.c). Try every length for a star."""
    if not pattern:
        return not name
    first = pattern[:1]
    if first == b"*":
        return any(obeys(pattern[1:], name[skipped:], ignore_case=ignore_case) for skipped in range(len(name) + 1))
    if not name:
        return False
    if first == b"?":
        return obeys(pattern[1:], name[1:], ignore_case=ignore_case)
    if first == b"[":
        found, rest = _class(pattern[1:], name[0], ignore_case)
        return found and obeys(rest, name[1:], ignore_case=ignore_case)
    if first == b"\\" and len(pattern) >= 2:
        pattern = pattern[1:]
    if _fold(pattern[0], ignore_case) != _fold(name[0], ignore_case):
        return False
    return obeys(pattern[1:], name[1:], ignore_case=ignore_case)


def _class(rest: bytes, byte: int, ignore_case: bool) -> tuple[bool, bytes]:
    negated = rest[:1] == b"^"
    rest = rest[1:] if negated else rest
    found = False
    while rest and rest[:1] != b"]":
        if rest[:1] == b"\\" and len(rest) >= 2:
            found |= rest[1] == byte
            rest = rest[2:]
        elif len(rest) >= 3 and rest[1:2] == b"-":
            low, high = sorted((_as_char(rest[0]), _as_char(rest[2])))
            low, high, folded = (_fold_char(each, ignore_case) for each in (low, high, _as_char(byte)))
            found |= low <= folded <= high
            rest = rest[3:]
        else:
            found |= _fold(rest[0], ignore_case) == _fold(byte, ignore_case)
            rest = rest[1:]
    return found != negated, rest[1:]


def _as_char(byte: int) -> int:
    return byte - 256 if byte > 127 else byte


def _fold_char(char: int, ignore_case: bool) -> int:
    """Return tolower of glibc for a signed character: a byte for negative numbers, except for EOF."""
    return char if not ignore_case or char == -1 else _fold(char % 256, True)


def _fold(byte: int, ignore_case: bool) -> int:
    return bytes([byte]).lower()[0] if ignore_case else byte


_PIECES = st.sampled_from(
    [b"*", b"?", b"[", b"]", b"^", b"-", b"\\", b"a", b"b", b"c", b"A", b"\n", b"\xff", b"[^", b"a-c", b"\x80"]
)
patterns = st.lists(_PIECES, max_size=9).map(b"".join)
names = st.lists(
    st.sampled_from([b"a", b"b", b"c", b"d", b"A", b"-", b"]", b"^", b"\\", b"\n", b"\xff"]), max_size=7
).map(b"".join)


@given(pattern=patterns, name=names)
@example(pattern=b"[", name=b"a")
@example(pattern=b"[^", name=b"a")
@example(pattern=b"[a-", name=b"-")
@example(pattern=b"\\", name=b"\\")
@example(pattern=b"*\n", name=b"a\n")
@example(pattern=b"a*b*", name=b"ab")
@example(pattern=b"a*a", name=b"a")
@example(pattern=b"*ab*b", name=b"ab")
@example(pattern=b"*b*a*", name=b"ab")
@example(pattern=b"**", name=b"")
def test_a_pattern_matches_what_the_rules_say(pattern: bytes, name: bytes) -> None:
    assert matches(pattern, name) == matcher(pattern)(name) == _is_expected(pattern, name)


def test_a_matcher_does_not_read_its_classes_again_for_each_name(monkeypatch: pytest.MonkeyPatch) -> None:
    ends_with_digit = matcher(b"*[0-9]")
    monkeypatch.delattr("cluster.base.native.patterns.read_class")
    assert list(filter(ends_with_digit, [b"a1", b"1a", b""])) == [b"a1"]


@given(pattern=patterns, name=names)
@example(pattern=b"[a-]b]c", name=b"ac")
@example(pattern=b"[a-]b]c", name=b"ab]c")
@example(pattern=b"\\", name=b"\\")
def test_a_matching_name_contains_the_text_of_the_pattern(pattern: bytes, name: bytes) -> None:
    assert text_within(pattern) in name or not matches(pattern, name)


@pytest.mark.parametrize(
    ("pattern", "text"),
    [(b"news.*", b"news."), (b"*:12:?x", b":12:"), (b"a[bcd]ef", b"ef"), (b"a\\bcd", b"cd"), (b"[abc]*", b"")],
)
def test_the_text_of_a_pattern_is_the_longest(pattern: bytes, text: bytes) -> None:
    assert text_within(pattern) == text


@given(pattern=patterns, name=names)
def test_and_so_it_does_when_case_does_not_matter(pattern: bytes, name: bytes) -> None:
    expected = _is_expected(pattern, name, ignore_case=True)
    assert matches(pattern, name, ignore_case=True) == expected


@pytest.mark.parametrize(
    ("pattern", "name", "expected"),
    [
        (b"a*c", b"abbbc", True),
        (b"a*c", b"abbb", False),
        (b"*of", b"slaveof", True),
        (b"?", b"", False),
        (b"h?", b"hz", True),
        (b"H[Y-Z]", b"hz", True),
        (b"h[z-a]", b"hq", True),
        (b"h[^a-c]", b"hz", True),
        (b"h[^z]", b"hz", False),
        (b"h[z", b"hz", True),
        (b"h[]z]", b"hz]", False),
        (b"a\\*", b"a*", True),
        (b"a\\*", b"ab", False),
        (b"a\\", b"a\\", True),
        (b"[\\Z]", b"z", False),  # After a backslash, case matters.
        (b"**a**", b"bab", True),
        (b"[[-Z]ppendonly", b"appendonly", False),  # Redis sorts the ends of a range first, then changes their case.
        (b"eval[Z-*]ro", b"eval_ro", True),
        (b"appendonl[y-\xff]", b"appendonly", True),
        (b"appendonl[y-\x80]", b"appendonly", False),
    ],
)
def test_names_of_directives_and_commands_match_in_any_case(pattern: bytes, name: bytes, expected: bool) -> None:
    assert matches(pattern, name, ignore_case=True) is expected


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        (b"[\x01-\x80]", {0, 1, *range(128, 256)}),
        (b"[a-\xc3]", {*range(98), *range(0xC3, 256)}),
        (b"[\xff-\x00]", {0, 255}),
    ],
)
def test_ranges_run_over_signed_characters(pattern: bytes, expected: set[int]) -> None:
    """The expected values are redis-server's replies to KEYS, with one key for each byte."""
    assert {byte for byte in range(256) if matches(pattern, bytes((byte,)))} == expected


def test_what_config_get_matches_and_what_it_looks_up() -> None:
    assert all(is_pattern(text) for text in (b"a*", b"?", b"[a"))
    assert not is_pattern(b"a\\b]")


def _is_expected(pattern: bytes, name: bytes, *, ignore_case: bool = False) -> bool:
    """Return the expected result. Only the empty pattern and ``*`` match an empty name."""
    if not name:
        return pattern in (b"", b"*")
    return obeys(pattern, name, ignore_case=ignore_case)


@pytest.mark.parametrize(
    "pattern",
    [
        *(b"*a" * 40 + b"b", b"a*" * 500 + b"b", b"*" * 5000 + b"b", b"*?" * 200 + b"b", b"*[ab]" * 60 + b"c"),
        *(b"*a" * 900 + b"b", b"*?" * 900 + b"b", b"*[ab]" * 900 + b"c", b"*" + b"a" * 2000 + b"b*", b"*?" * 50_000),
    ],
    ids=lambda pattern: f"{pattern[:5].decode()} {len(pattern)}",
)
def test_no_pattern_takes_long(pattern: bytes) -> None:
    """A simple algorithm would take practically for ever for these patterns."""
    assert not matches(pattern, b"a" * 3000)


def test_a_pattern_with_more_than_a_thousand_stars_matches_nothing() -> None:
    assert matches(b"**?" * 1000 + b"*", b"a" * 3000)
    assert not matches(b"*?" * 1001, b"a" * 3000)
    assert matches(b"[*]\\*" * 1001, b"*" * 2002)
