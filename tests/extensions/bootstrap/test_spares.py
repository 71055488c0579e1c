"""Tests of the rule by which a cluster is complete without the empty node ME."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.extensions.bootstrap.node_info import Row
from cluster.extensions.bootstrap.spares import is_whole_without
from tests.extensions.bootstrap.harness import ME, empty, master, member, silent, view_of


@pytest.mark.parametrize(
    ("row", "fields", "is_whole"),
    [
        pytest.param(master("b"), {}, True, id="all nodes are heard"),
        pytest.param(silent(master("z")), {}, True, id="a silent node outside the list"),
        pytest.param(master("c", entry="m:1"), {}, True, id="a node that has moved away from my entry"),
        pytest.param(silent(master("b")), {}, False, id="a silent node of the list"),
        pytest.param(master("z", entry=""), {}, True, id="a node that runs without a list"),
        pytest.param(silent(master("z", entry="")), {}, False, id="a silent node that has never had a list"),
        pytest.param(master("b", entry="m:1"), {}, False, id="a former self that is still heard"),
        pytest.param(master("b"), {"is_void": True}, False, id="a founding that may begin anew"),
        pytest.param(master(ME), {}, False, id="a place for this node"),
    ],
)
def test_a_node_that_may_have_a_place_to_fill_is_no_spare(row: Row, fields: dict[str, Any], is_whole: bool) -> None:
    source, me = member("a", [master("a", 1), row], **fields), empty(ME)

    assert is_whole_without(view_of(source, me, member("c"), away="b"), source, me) == is_whole
