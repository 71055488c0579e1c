"""Tests of the file with lost writes: what was written is read back."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.recovery.lost_writes_file import LostKey, LostWritesFile, command_line, digest_of, parse

WORDS = st.lists(st.binary(max_size=20), min_size=1, max_size=5)


@given(WORDS.filter(lambda words: words[0].upper() != b"SELECT"))
def test_commands(words: list[bytes]) -> None:
    assert parse(command_line(words)).commands == [(0, words)]


@given(st.binary(max_size=20), st.sampled_from(["changed", "unknown"]))
def test_keys(name: bytes, state: str) -> None:
    keys = [LostKey(3, name, 7, state), LostKey(0, name, 1, "unchanged", digest_of(b"value", -1))]
    assert parse(b"\n".join(key.line() for key in keys)).keys == keys


def test_a_file() -> None:
    content = b'# 2 writes.\n"SET" "a" "1"\nSELECT 4\n"DEL" "a"\n\n'
    assert parse(content) == LostWritesFile(["2 writes."], [], [(0, [b"SET", b"a", b"1"]), (4, [b"DEL", b"a"])])


def test_digests_differ_by_value_and_expiry() -> None:
    assert len({digest_of(None, -2), digest_of(b"", -1), digest_of(b"", 5), digest_of(b"x", -1)}) == 4
