"""The record of erased keys, and of the files that report them, by which a deployment finds silent losses."""

from __future__ import annotations

import pytest

from checks.routines.discards import Discards, keys_in, report_of_info, reported_keys
from checks.routines.outcome import Write
from cluster.store.recovery.safety_snapshots import SafetySnapshot, State

LOADED, WRITTEN, REPLICATED = b"{3}1", b"{3}2", b"{3}30"
SNAPSHOT, AOF, LOST_WRITES = (f"lost-writes-20270104-090000.000-7000.{suffix}" for suffix in ("rdb", "aof", "txt"))


def write(key, server=0):
    return Write(key, 0, 0, server, 0)


def watching():
    """Return the record of server 0, which has loaded one key, shown another and then acknowledged a third."""
    writes = [write(b"{3}0")]  # An earlier process has acknowledged it.
    discards = Discards(writes)
    discards.watch(0, {LOADED})
    discards.look(0, lambda: {LOADED, REPLICATED})
    writes += [write(WRITTEN), write(b"{3}4", server=1)]
    return discards


@pytest.mark.parametrize("erased", [set(), {LOADED}, {WRITTEN}, {REPLICATED}])
def test_a_key_is_discarded_if_the_process_had_it_and_lacks_it(erased) -> None:
    discards = watching()
    discards.look(0, lambda: {LOADED, WRITTEN, REPLICATED} - erased)
    assert discards.keys == erased


def test_a_write_that_is_acknowledged_during_a_look_is_judged_by_the_next() -> None:
    writes = []
    discards = Discards(writes)
    discards.watch(0, set())
    discards.look(0, lambda: writes.append(write(WRITTEN)) or set())
    assert not discards.keys
    discards.look(0, set)
    assert discards.keys == {WRITTEN}


@pytest.mark.parametrize(
    ("is_orderly", "after", "erased"),
    [
        (True, {LOADED, WRITTEN, REPLICATED}, set()),
        (True, {LOADED}, {WRITTEN, REPLICATED}),
        (False, {LOADED}, set()),
        (False, set(), {LOADED}),
    ],
)
def test_after_sigterm_the_files_must_have_all_keys_or_after_a_timeout_their_own(is_orderly, after, erased) -> None:
    discards = watching()
    discards.look_after_exit(0, {LOADED}, after, is_orderly=is_orderly)
    assert (discards.keys, discards.watched) == (erased, [])


@pytest.mark.parametrize(
    ("report", "reported"),
    [("", set()), (f"saved to /data/{SNAPSHOT}", {LOADED}), (AOF, {WRITTEN}), (LOST_WRITES, {REPLICATED})],
)
def test_a_lost_key_is_reported_only_by_a_named_file_that_has_it(tmp_path, report, reported) -> None:
    (tmp_path / SNAPSHOT).write_bytes(b"\x04%b\x00\x00\x04{3}9\x00" % LOADED)
    (tmp_path / AOF).mkdir()
    (tmp_path / AOF / "appendonly.aof.1.incr.aof").write_bytes(b"SET\r\n$4\r\n%b\r\n" % WRITTEN)
    (tmp_path / LOST_WRITES).write_bytes(b'SET %b ""\n' % REPLICATED)
    lost = frozenset([LOADED, WRITTEN, REPLICATED, b"{3}3"])
    assert reported_keys(lost, [tmp_path], lambda: report) == reported
    assert keys_in([tmp_path / "missing"]) == set()


@pytest.mark.parametrize("state", State)
def test_info_reports_lost_writes_files_and_safety_snapshots_with_an_alarm_or_a_warning(state) -> None:
    line = SafetySnapshot(SNAPSHOT, state=state).describe()
    report = report_of_info(f"# Persistence\r\nkept_file0:{line}\r\nlost_writes_files:{LOST_WRITES}\r\n")
    assert LOST_WRITES in report
    assert (SNAPSHOT in report) == (state in (State.MISSING, State.UNVERIFIED))
