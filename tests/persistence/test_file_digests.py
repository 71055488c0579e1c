"""What a stop record of Hashslot 0.3 proves about the files that the next start loads."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.node.persistence.file_digests import content_digest, was_replaced_after_0_3

NO_FILE = "71857576257465c7"


@pytest.mark.parametrize(
    ("record", "aof_state", "loads_aof", "is_replaced"),
    [
        pytest.param(f"1,{NO_FILE},{NO_FILE}", b"off", False, True, id="no snapshot was left"),
        pytest.param(f"1,aa,{NO_FILE}", b"off", False, False, id="perhaps its own unsaved snapshot"),
        pytest.param("1,{snapshot},aa", b"on", True, True, id="another AOF"),
        pytest.param("1,{snapshot},{aof}", b"on", True, False, id="the same AOF"),
        pytest.param("1,{snapshot},aa", b"off", True, False, id="the AOF was turned off"),
        pytest.param("1,bb,aa", b"on", True, False, id="the AOF may have been turned off since the snapshot"),
        pytest.param("1,{snapshot},aa,bb,0", b"on", True, False, id="a later release"),
        pytest.param("", b"on", True, False, id="no handover"),
    ],
)
def test_only_content_proves_a_backup(
    record: str, aof_state: bytes, loads_aof: bool, is_replaced: bool, tmp_path: Path
) -> None:
    snapshot, aof, stamp = tmp_path / "dump.rdb", tmp_path / "aof", b"name %b 1" % aof_state
    snapshot.write_bytes(b"REDIS0010\xfa\x0chashslot-aof%c%b\xff" % (len(stamp), stamp))
    aof.write_bytes(b"writes")
    record = record.format(snapshot=content_digest([str(snapshot)]), aof=content_digest([str(aof)]))

    assert was_replaced_after_0_3(record, str(snapshot), [str(aof)] if loads_aof else []) is is_replaced
