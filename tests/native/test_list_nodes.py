"""Tests of list_nodes.c: it writes a stored list as the reference in snapshots.py does."""

from __future__ import annotations

import marshal
import random
from typing import Any

import pytest

from cluster.keyspace.lists import ListValue
from cluster.persistence.rdb_layouts import list_layout
from tests.persistence.kernel import compiled_kernel, with_kernel


@pytest.mark.parametrize(("node_bytes", "node_entries"), [(4096, 0), (65536, 0), (8192, 1), (8192, 5), (8192, 128)])
def test_the_nodes_are_those_of_the_reference(node_bytes: int, node_entries: int) -> None:
    rng = random.Random(node_bytes + node_entries)
    value = ListValue()
    for count in (1, 3, 300, 700, 2, 400, 300):
        texts = [b"", b"7", b"-70000", b"007", b"text", bytes(rng.choice((30, 30, 900, 9000)))]
        rng.choice((value.push_left, value.push_right))(rng.choices(texts, k=count))
        expected = b"".join(list_layout(value.all_pieces(), 0, node_bytes, node_entries)[1])
        with with_kernel():
            assert b"".join(list_layout(value.all_pieces(), 0, node_bytes, node_entries)[1]) == expected


@pytest.mark.parametrize(
    "piece",
    [None, (), (b"", 0, 1), ([b"a"], 0, 2), ([b"a"], -1, 1), ([1], 0, 1), (marshal.dumps([b"text"], 2)[:-1], 0, 1)],
)
def test_wrong_pieces_are_refused(piece: Any) -> None:
    with pytest.raises(TypeError):
        compiled_kernel().list_node([piece])
    with pytest.raises(TypeError):
        compiled_kernel().list_bounds([piece], 4096, 0)
