"""Tests of list_nodes.c: it writes and reads a stored list as the Python build does."""

from __future__ import annotations

import gc
import marshal
import random
from itertools import islice
from typing import Any

import pytest

from cluster.base.native.listpack_entries import encode_listpack
from cluster.store.keyspace import lists
from cluster.store.keyspace.lists import NODE_ELEMENTS, ListValue
from cluster.store.persistence import listpack
from cluster.store.persistence.dump_payload import dump, restore
from cluster.store.persistence.rdb_layouts import list_layout
from tests.store.persistence.kernel import compiled_kernel, with_kernel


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


TEXTS = [b"", b"7", b"-70000", b"007", b"text", b"%d" % -(2**63), bytes(64), bytes(130)]


@pytest.mark.parametrize("count", [64, 128, 129, 1000])
def test_a_listpack_becomes_the_nodes_that_marshal_writes(count: int) -> None:
    texts = random.Random(count).choices(TEXTS, k=count)
    nodes = compiled_kernel().packed_nodes(encode_listpack(texts))
    remaining = iter(texts)
    assert nodes == [(marshal.dumps(list(islice(remaining, size)), 2), size) for _node, size in nodes]
    assert next(remaining, None) is None and all(64 <= size <= 128 for _node, size in nodes)


@pytest.mark.slow
def test_a_damaged_listpack_gives_no_nodes() -> None:
    intact = encode_listpack(TEXTS * 9)
    for place in range(len(intact)):
        assert compiled_kernel().packed_nodes(intact[:place]) is None
        for byte in (0, 0xBF, 0xEF, 0xF0, 0xFF):
            damaged = intact[:place] + bytes((byte,)) + intact[place + 1 :]
            if nodes := compiled_kernel().packed_nodes(damaged):
                assert marshal.loads(nodes[0][0]) == listpack.decode(damaged)


def test_a_restored_list_has_packed_nodes_between_other_ones() -> None:
    texts = [*TEXTS * 90, *[bytes(3000)] * 7, *TEXTS * 90, b"last"]
    with with_kernel():
        value = restore(dump(ListValue.of(texts)))
    assert (list(value), value.slice(700, 800)) == (texts, texts[700:800])
    assert [value.pop_right() for _ in range(len(value))] == texts[::-1]
    assert value.memory_bytes(0) == ListValue().memory_bytes(0)


def test_the_garbage_collector_does_not_visit_the_nodes_with_long_elements(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lists, "untrack_list", compiled_kernel().untrack_list)
    texts = [b"%900d" % number for number in range(20 * NODE_ELEMENTS)]
    value = ListValue.of(texts)

    assert [one for one in gc.get_referrers(texts[len(texts) // 2]) if one is not texts] == []
    value.set(500, texts[500])
    assert value.remove(texts.pop(700), 1) == 1
    assert [value.pop_left() for _ in range(len(value))] == texts


@pytest.mark.parametrize("push", [ListValue.push_left, ListValue.push_right])
def test_the_garbage_collector_does_not_visit_the_end_of_a_long_list(
    push: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lists, "untrack_list", compiled_kernel().untrack_list)
    texts = [b"e%d" % number for number in range(1000)]
    value = ListValue()
    push(value, texts)

    assert [one for one in gc.get_referrers(texts[-1]) if one is not texts] == []


def test_only_a_list_can_be_untracked_and_more_than_once() -> None:
    untrack = compiled_kernel().untrack_list
    elements = [b"a"]
    assert untrack(untrack(elements)) is elements
    assert not gc.is_tracked(elements)
    with pytest.raises(TypeError):
        untrack(b"a")
