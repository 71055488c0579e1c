"""Tests of the lost-writes file for a long stream."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.node.replication.lost_writes import _header, _lines, _write
from cluster.store.recovery.lost_writes_file import parse
from cluster.store.replication import lost_writes
from cluster.store.replication.lost_writes import LostStream, count_writes
from tests.store.replication.fakes import command
from tests.store.replication.test_lost_writes import own_stream
from tests.support.costs import allocated_bytes


@pytest.mark.slow
def test_lost_writes_file_names_every_key_without_holding_the_writes_in_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lost_writes, "COUNTED_KEYS_MAX", 100)
    monkeypatch.setattr(lost_writes, "_SAMPLE_BYTES", 1024)
    stream = b"".join(command(b"SET", b"%d" % (number % 2500), b"v" * 20) for number in range(5000))
    lost, path = LostStream(own_stream(stream), 101, is_exact=True), tmp_path / "lost.txt"

    def save() -> None:
        counts = count_writes(lost.commands(), lambda words: words[1:2])
        assert _write(str(path), _header("host:1", lost, counts), _lines(lost, counts, lambda words: words[1:2]))

    assert allocated_bytes([save]) < len(stream) // 2
    remarks, keys = parse(path.read_bytes())
    assert "5000 writes to over 100 keys." in remarks
    assert keys == [f'"{number}": 2 writes' for number in range(2500)]
