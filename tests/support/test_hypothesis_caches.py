"""Tests of the lock that lets one worker fill Hypothesis's caches."""

import errno
import fcntl
import threading

from tests.support.hypothesis_caches import first_alone


def test_first_alone_lets_the_others_wait_and_then_run_together(tmp_path, monkeypatch):
    events, flock = [], fcntl.flock
    all_have_come, both_run = threading.Barrier(3, timeout=60), threading.Barrier(2, timeout=60)

    def flock_after_all_have_come(descriptor, operation):
        if not operation & fcntl.LOCK_NB:
            all_have_come.wait()
        flock(descriptor, operation)

    def follow():
        with first_alone(tmp_path):
            events.append("other")
            both_run.wait()

    monkeypatch.setattr(fcntl, "flock", flock_after_all_have_come)
    others = [threading.Thread(target=follow) for _ in range(2)]
    with first_alone(tmp_path):
        for other in others:
            other.start()
        all_have_come.wait()
        others[0].join(0.02)  # A thread that does not wait for the lock has time to show that.
        events.append("first")
    for other in others:
        other.join()

    assert events == ["first", "other", "other"]


def test_first_alone_runs_the_block_on_a_file_system_without_locks(tmp_path, monkeypatch):
    events = []

    def refuse(_descriptor, _operation):
        events.append("refused")
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", refuse)
    with first_alone(tmp_path):
        events.append("block")

    assert events == ["refused", "block"]
