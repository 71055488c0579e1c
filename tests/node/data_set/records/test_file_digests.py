"""The digests and checksums by which a start recognises its files."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

import pytest

from cluster.node.data_set.records.file_digests import END_BYTES, content_digest, inode_checksums
from cluster.store.recovery.file_records import DIGEST_BYTES, NO_CONTENT


@pytest.mark.parametrize("size", [1, END_BYTES, END_BYTES + 1, 2 * END_BYTES - 1, 3 * END_BYTES + 5])
def test_content_digest_covers_the_size_and_both_ends_as_in_records_of_earlier_releases(tmp_path: Path, size) -> None:
    content = (bytes(range(251)) * 50)[:size]
    (tmp_path / "full").write_bytes(content)
    (tmp_path / "empty").touch()
    covered = b"%d:%b%b" % (size, content[:END_BYTES], content[-END_BYTES:])

    digest = content_digest(str(tmp_path / name) for name in ("missing", "empty", "full"))

    assert digest == hashlib.blake2b(covered, digest_size=DIGEST_BYTES).hexdigest() != NO_CONTENT


def test_content_digest_ignores_the_field_that_release_0_4_changed_at_shutdown(tmp_path: Path) -> None:
    (tmp_path / "saved").write_bytes(b"hashslot-stop\x11aaaaaaaaaaaaaaaaa")
    (tmp_path / "stopped").write_bytes(b"hashslot-stop\x11aiekfihldkeidoncn")

    assert content_digest([str(tmp_path / "saved")]) == content_digest([str(tmp_path / "stopped")])


def test_inode_checksum_changes_with_a_copy_and_except_for_the_record_with_a_write(tmp_path: Path) -> None:
    record, data = tmp_path / "dump.rdb.files", tmp_path / "dump.rdb"
    record.touch()
    data.touch()

    def checksums() -> dict[str, str]:
        return inode_checksums(str(data), {"absent": f"{data}.old", "data": str(data)})

    first = checksums()
    for path in (record, data):
        os.utime(path, (1, 1))
    written = checksums()
    data.replace(record)

    assert list(first) == ["record", "data"]
    assert written["data"] != first["data"] and written["record"] == first["record"] != checksums()["record"]
