"""The positions in the stream that have the same data set."""

from cluster.store.replication.resume_points import ResumePoint, ResumePoints


def test_a_restored_point_outlasts_pings_but_no_write() -> None:
    points, written, later = ResumePoints(), ResumePoint("old", 10, 3), ResumePoint("newer", 90)

    points.restore(written, 50, later)
    assert (points.last_write("new", 50), points.later(50), points.later(51)) == (written, later, None)
    points.note_idle("new", 50, 14)
    assert (points.last_write("new", 64), points.later(64)) == (written, None)
    points.note_idle("new", 70, 14)  # After a write of six bytes.
    assert points.last_write("new", 84) == ResumePoint("new", 70)
    points.forget()
    assert points.last_write("new", 84) == ResumePoint("new", 84)
