"""Tests of the nodes of streams: those in C do what their reference in stream_nodes.py does, also without memory."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from cluster.base.native.stream_nodes import StreamNode
from cluster.store.keyspace.stream_ids import MAX_ID, make_id
from cluster.store.persistence.stream_layout import node_listpack
from tests.store.persistence.kernel import compiled_kernel
from tests.support.allocations import call_with_failure

pytestmark = pytest.mark.isolated

TEXTS = [b"", b"f", b"7", b"-70000", b"9223372036854775807", b"007", b"x" * 70, b"y" * 5000]


def despite_failures(function: Callable[..., Any], *arguments: Any) -> Any:
    """Let the first allocation of a call fail, then the second, and so on. Return the result of the last call."""
    for successes in range(1000):
        with suppress(MemoryError):
            return call_with_failure(successes, function, *arguments)
    raise AssertionError("the call never succeeds")


@pytest.mark.parametrize("first_ms", [0, 1_700_000_000_000, 2**63 - 2, 2**64 - 100])
def test_both_nodes_do_the_same(first_ms: int) -> None:
    rng, kind = random.Random(first_ms), compiled_kernel().StreamNode
    entry_id = master_id = make_id(first_ms, 1)
    node, model = despite_failures(kind, master_id, [b"f"]), StreamNode(master_id, [b"f"])
    for number in range(40):
        pairs = rng.choice(([b"f", rng.choice(TEXTS)], rng.choices(TEXTS, k=4)))
        assert despite_failures(node.append, entry_id, pairs, 0, 35) == model.append(entry_id, pairs, 0, 35)
        entry_id += rng.choice((1, 1 << 40, 1 << 64))
        span = (rng.choice((0, model.last_id)), MAX_ID, rng.randrange(4), rng.random() < 0.5)
        places, expected = despite_failures(node.span, *span), model.span(*span)
        for last in ((0, MAX_ID, 1, True), (0, model.last_id - 1, 1, True)):
            assert node.copy().encode(node.span(*last)) == model.encode(model.span(*last))
        assert despite_failures(node.encode, places) == model.encode(expected)
        assert [despite_failures(node.pairs_at, place) for place in places] == list(map(model.pairs_at, expected))
        assert [despite_failures(node.id_at, place) for place in places] == list(map(model.id_at, expected))
        if number % 5 == 4:
            node.delete(places[:1])
            model.delete(expected[:1])
        node = despite_failures(node.copy)
        assert despite_failures(node.pack) == node_listpack(model)


def test_a_damaged_node_is_refused_or_can_be_read() -> None:
    kind = compiled_kernel().StreamNode
    node = kind(1, [b"f"])
    for number, text in enumerate(TEXTS[:-1], 1):
        node.append(number, [text if number % 2 == 0 else b"f", text], 0, 0)
    whole = node.pack()
    assert despite_failures(kind.unpack, 1, whole, 0).pack() == whole
    for place in range(len(whole)):
        assert kind.unpack(1, whole[:place], 0) is None
        for byte in (0, 1, 0x7F, 0xBF, 0xEF, 0xF0, 0xF4, 0xFF):
            found = kind.unpack(1, whole[:place] + bytes((byte,)) + whole[place + 1 :], 0)
            if found is not None:
                assert len(found.encode(found.span(0, MAX_ID, 0, False))) == found.live_count


def test_both_count_the_same_radix_tree() -> None:
    rng, kind = random.Random(1), compiled_kernel().StreamNode
    for count in range(60):
        ids = sorted({int.from_bytes(bytes(rng.choices((0, 1, 255), (12, 1, 1), k=16))) for _ in range(count)})
        expected = StreamNode.radix_nodes([StreamNode(each, []) for each in ids])
        assert kind.radix_nodes([kind(each, [b"f"]) for each in ids]) == expected
    for wrong in ([None], [kind(1, [b"f"]), None]):
        with pytest.raises(TypeError):
            kind.radix_nodes(wrong)
