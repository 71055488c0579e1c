"""The first start reads the position of an AOF of Hashslot 0.9 from ``.origin``, if that is exact."""

from __future__ import annotations

import zlib

import pytest

from cluster.simulation.machines.node import DIR
from cluster.simulation.script import perform
from cluster.store.recovery.file_records import NO_CONTENT
from tests.node.data_set.safety.harness import remove_marks
from tests.support.simulated_restarts import AOF, NEW, outcome, shard

AOF_FILE = f"{DIR}/appendonlydir/appendonly.aof"


@pytest.mark.ci
@pytest.mark.parametrize(("missing_bytes", "value"), [(0, b"new"), (1, b"old")], ids=["exact", "outgrown"])
def test_origin_record_allows_a_refill_only_if_it_is_exact_and_is_then_removed(
    missing_bytes: int, value: bytes
) -> None:
    world = shard(AOF)
    master, disk = world.nodes[0], world.nodes[0].disk
    history, files = master.server.data.history_tracker.present(), disk.files(DIR)
    perform(world, f"{NEW}; kill node0")
    disk.replace_files(DIR, files)
    remove_marks(master)
    disk.write(master.record_path, _with_checksum(f"- 0 {NO_CONTENT} running - - - -"))
    base, incr = disk.read(f"{AOF_FILE}.1.base.rdb"), disk.read(f"{AOF_FILE}.1.incr.aof")
    fingerprint = f"{zlib.crc32(b'appendonly.aof.1.base.rdb'):08x}-{len(base)}-{base[-8:].hex()}"
    disk.write(f"{AOF_FILE}.origin", _with_checksum(f"{fingerprint} {len(base + incr) - missing_bytes} {history}"))

    assert outcome(world, "start node0") == ("node0", value)
    assert disk.read(f"{AOF_FILE}.origin") is None


def _with_checksum(line: str) -> bytes:
    return b"%08x %b\n" % (zlib.crc32(line.encode()), line.encode())
