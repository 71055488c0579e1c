"""Tests of the evidence that a cluster is that of the empty node ME, which answers at the entry of ``c``."""

from __future__ import annotations

import contextlib

import pytest

from cluster.extensions.bootstrap.cluster_identity import require_own_cluster
from cluster.extensions.bootstrap.node_info import NodeInfo, Row
from cluster.extensions.bootstrap.waiting import MustWait
from tests.extensions.bootstrap.harness import ME, empty, ids, master, member, silent, view_of

A, B, C = master("a", 1), master("b", 2), silent(master("c", 4))
UNCALLED = "a:1 may belong to another cluster with the same member list: most nodes"
CONTRADICTED = "connected to a different node from the one that answers at b:1"


@pytest.mark.parametrize(
    ("rows", "at_b", "callers", "gone", "reason"),
    [
        pytest.param([A, B, C], member("b"), "", "", "", id="most nodes answer"),
        pytest.param([A, B, C], None, "", "", UNCALLED, id="one answer"),
        pytest.param([A, C], None, "", "", UNCALLED, id="half of the nodes"),
        pytest.param([A, B, C], None, "z", "", UNCALLED, id="a call of a stranger"),
        pytest.param([A, B, C], None, "zb", "", "", id="a call of the cluster"),
        pytest.param([A, B, C], empty("n", at="b"), "a", "", CONTRADICTED, id="two nodes for one entry"),
        pytest.param([A, silent(B), C], empty("n", at="b"), "a", "", "", id="two lost disks"),
        pytest.param([A, master("y"), master("z")], None, "", "", "", id="nodes outside the list"),
        pytest.param([A, B, C], None, "", "bc", "", id="replaced nodes"),
    ],
)
def test_one_answer_does_not_show_whose_cluster_it_is(
    rows: list[Row], at_b: NodeInfo | None, callers: str, gone: str, reason: str
) -> None:
    source = member("a", rows, gone=ids(gone))
    view = view_of(source, empty(ME, at="c"), *filter(None, [at_b]), away="b")

    with pytest.raises(MustWait, match=reason) if reason else contextlib.nullcontext():
        require_own_cluster(view, source, ids(callers))
