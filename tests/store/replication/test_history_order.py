"""The table of cases for "who has newer data"."""

from __future__ import annotations

import pytest

from cluster.store.replication.history import Order, compare
from tests.support.histories import history

CASES = {
    "in sync": ("a:50", "a:50", Order.SAME),
    "only pings since the snapshot": ("a:50 | a:92", "a:50", Order.SAME),
    "writes since the snapshot": ("a:51", "a:50", Order.AHEAD),
    "a restart without writes": ("a:50 | b:64 a:50", "a:50", Order.SAME),
    "a smaller offset in a later history": ("b:5 a:900", "a:900", Order.AHEAD),
    "a partial resync up to a promotion": ("b:900 a:500", "a:900 | b:900 a:900", Order.SAME),
    "a partial resync beyond it": ("b:950 a:500", "a:900 | b:900 a:900", Order.AHEAD),
    "a partial resync short of it": ("a:900 | b:900 a:900", "b:899 a:500", Order.AHEAD),
    "several failovers since": ("c:70 b:60 a:55", "a:50", Order.AHEAD),
    "writes that an older release has not counted": ("- | a:50", "a:50", Order.AHEAD),
    "uncounted writes after a rollback": ("- | a:50", "a:90", Order.UNKNOWN),
    "a restored backup": ("b:50 a:50", "a:90", Order.DIVERGED),
    "two successors": ("b:60 a:50", "c:90 a:50", Order.DIVERGED),
    "beyond the tail of a crashed log": ("a:81", "a:50:80", Order.AHEAD),
    "within that tail": ("a:79", "a:50:80", Order.UNKNOWN),
    "before that tail": ("a:50:80", "a:50", Order.AHEAD),
    "synced from that log, and written to": ("b:9 a:50:80", "a:50:80", Order.AHEAD),
    "synced from a truncated log": ("b:9 a:50:300", "a:0:300 | a:50:300", Order.AHEAD),
    "truncated logs with the same upper bound": ("a:0:300 | a:50:300", "a:0:300 | a:140:300", Order.UNKNOWN),
    "another shard": ("a:90", "b:50", Order.UNKNOWN),
    "no history": ("a:90", "", Order.UNKNOWN),
    "no history on either side": ("", "", Order.UNKNOWN),
}


@pytest.mark.parametrize(("first", "second", "order"), CASES.values(), ids=CASES)
def test_compare(first: str, second: str, order: Order) -> None:
    assert compare(history(first), history(second)) is order
    assert compare(history(second), history(first)) is (Order.BEHIND if order is Order.AHEAD else order)
