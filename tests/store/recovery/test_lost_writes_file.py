"""Tests of the file with lost writes: what was written is read back."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.base.resp.quoting import quote
from cluster.store.recovery.lost_writes_file import command_line, key_line, parse


@given(st.binary(max_size=20))
def test_keys(name: bytes) -> None:
    shown = quote(name).decode()
    content = key_line(3, name, 7) + b"\n" + key_line(0, name, 1)
    assert parse(content) == ([], [f"{shown}: 7 writes in database 3", f"{shown}: 1 write"])


def test_command_line_is_one_line_that_redis_cli_reads() -> None:
    assert command_line([b"SET", b'a "b"', b"\n\xff"]) == rb'"SET" "a \"b\"" "\n\xff"'


def test_file_of_0_8_is_listed_without_its_states_and_checksum() -> None:
    content = b'# 2 writes.\n# history a 1 b 0\n# key 4 "a" 2 unchanged 5f\nSELECT 4\n"DEL" "a"\n# end 07\n'
    assert parse(content) == (["2 writes."], ['"a": 2 writes in database 4'])
