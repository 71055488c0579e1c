"""The report that a follower leaves in its directory."""

import contextlib

import pytest

from cluster.admin.continuous.archive import WritableArchive
from cluster.admin.continuous.health import metrics_text, point_age_s
from cluster.admin.errors import Refused
from cluster.admin.inspection.doctor_notices import stale_archive
from cluster.base.clock import unix_ms


@pytest.mark.parametrize(("age_ms", "is_error"), [(None, True), (-60_000, False), (0, False), (31_000, True)])
def test_doctor_fails_for_a_directory_without_a_recent_restore_point(tmp_path, age_ms, is_error):
    directory = str(tmp_path / "store")
    with contextlib.ExitStack() as stack:
        archive = WritableArchive(directory, stack)
        if age_ms is not None:
            archive.write_metrics(metrics_text(unix_ms() - age_ms))

    assert any(stale_archive(directory, point_age_s(directory))) == is_error


def test_doctor_refuses_a_directory_of_another_kind(tmp_path):
    with pytest.raises(Refused, match="was not written by backup --follow"):
        point_age_s(str(tmp_path))
