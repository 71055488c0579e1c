"""Tests of the return of a removed node."""

from __future__ import annotations

import pytest

from cluster.extensions.bootstrap.discovery_view import PATIENCE_MS
from cluster.extensions.bootstrap.rejoin import is_dropped, is_undecided
from tests.extensions.bootstrap.harness import ME, empty, entry, member, view_of


@pytest.mark.ci
@pytest.mark.parametrize(
    ("own", "lacks_asker", "expected"),
    [(entry(ME), False, False), (entry(ME), True, True), (entry("z"), False, True), ("", True, False)],
)
def test_a_node_is_dropped_if_a_list_lacks_its_entry(own: str, lacks_asker: bool, expected: bool) -> None:
    view = view_of(member("a"), member("b", lacks_asker=lacks_asker), empty("c", lacks_asker=True), away=ME)

    assert is_dropped(view, own) is expected


def test_a_node_asks_until_all_have_answered_or_its_patience_ends() -> None:
    assert is_undecided(view_of(member("a"), away="b"), PATIENCE_MS - 1)
    assert not is_undecided(view_of(member("a"), away="b"), PATIENCE_MS)
    assert not is_undecided(view_of(member("a")), 0)
