"""The report that a follower leaves in its directory."""

import contextlib

import pytest

from cluster.admin.continuous.archive import PointLog, WritableArchive
from cluster.admin.continuous.health import metrics_text, read_health
from cluster.admin.continuous.points import Note
from cluster.admin.errors import Refused
from cluster.admin.inspection.doctor_diagnostics import Diagnostics
from cluster.admin.inspection.doctor_notices import failing_archive
from cluster.base.clock import unix_ms
from tests.admin.continuous.tables import point, replid


@pytest.mark.parametrize(
    ("age_ms", "nodes", "error"),
    [
        (None, "BC", "has no restore point yet"),
        (-60_000, "BC", None),
        (0, "BC", None),
        (31_000, "BC", "seconds old"),
        (0, "BD", None),  # One shard has just failed over.
        (0, "A", "is of host:1"),
        (0, "", None),  # No node tells its id.
    ],
)
def test_doctor_fails_for_a_directory_without_a_recent_restore_point_of_its_nodes(tmp_path, age_ms, nodes, error):
    directory = str(tmp_path / "store")
    with contextlib.ExitStack() as stack:
        archive = WritableArchive(directory, stack)
        log = stack.enter_context(contextlib.closing(PointLog(archive, 1000)))
        for record in point(1000, "A@1"), point(2000, "A@2"), point(2500, "B@3 C@3"), Note(4000, "A later file."):
            log.append(record)
        if age_ms is not None:
            archive.write_metrics(metrics_text(unix_ms() - age_ms))
    reports = [Diagnostics(None, f"master_replid:{replid(letter)}\r\n", "", ()) for letter in nodes]

    findings = failing_archive(reports, read_health(directory))

    assert [error in finding.text for finding in findings] == ([True] if error else [])


def test_doctor_refuses_a_directory_of_another_kind(tmp_path):
    with pytest.raises(Refused, match="was not written by backup --follow"):
        read_health(str(tmp_path))
