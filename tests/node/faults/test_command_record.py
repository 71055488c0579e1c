"""The round trips in a node's record of commands."""

import socket
from pathlib import Path
from types import SimpleNamespace

import hiredis

from cluster.node.faults import command_record
from cluster.node.faults.command_record import FILE_NAME, CommandRecord


def test_a_pipeline_stays_one_round_trip_if_a_time_slice_ends_in_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    now_us = iter(range(1, 100))
    monkeypatch.setattr(command_record, "clock", SimpleNamespace(system_unix_us=lambda: next(now_us)))
    ours, theirs = socket.socketpair()
    parser, database = SimpleNamespace(pending=False), SimpleNamespace(index=0)
    client = SimpleNamespace(fd=ours.fileno(), id=1, db=database, parser=parser, out=[])  # All replies have left.
    record = CommandRecord()
    with ours, theirs:
        for client.received_bytes in (28, 28, 42):
            record.add(client, [b"PING"], [])
    record.close()
    reader = hiredis.Reader()
    reader.feed(Path(FILE_NAME).read_bytes())
    assert [reader.gets()[2] for _ in range(3)] == [1, 1, 3]
