"""Vector sets where Redis 8.0 is no model; tests/interop/test_vector_sets.py compares the rest with it."""

from __future__ import annotations

import math
import struct

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.base.errors import CommandError, RdbError
from cluster.commands.vector_filters import EXPRESSION_BYTES_MAX, Filter
from cluster.store.keyspace.vector_sets import DIMENSIONS_MAX, Quantization, Shape, VectorSetValue, project
from cluster.store.persistence.dump_payload import dump, restore
from tests.support.sessions import HarnessClient
from tests.support.wire import decode


@pytest.fixture
def arc(client: HarnessClient) -> HarnessClient:
    """Return a client whose set ``v`` has the elements 0 to 19, each a bit further along a circle."""
    for step in range(20):
        blob = struct.pack("<ff", math.cos(step / 10), math.sin(step / 10))
        client.ask("VADD", "v", "FP32", blob, str(step), "NOQUANT", "M", "4", "SETATTR", f'{{"n":{step}}}')
    return client


def test_the_filter_applies_before_the_count(arc: HarnessClient) -> None:
    assert decode(arc.ask("VSIM", "v", "ELE", "19", "COUNT", "2", "FILTER", ".n % 5 == 0")) == [b"15", b"10"]


def test_links_are_the_nearest_neighbours(arc: HarnessClient) -> None:
    assert decode(arc.ask("VLINKS", "v", "0")) == [[b"%d" % step for step in range(1, 9)]]


def test_copies_are_independent(arc: HarnessClient) -> None:
    expected = arc.ask("VSIM", "v", "ELE", "0", "WITHSCORES", "WITHATTRIBS")
    arc.ask("COPY", "v", "copied")
    arc.ask("RESTORE", "restored", "0", decode(arc.ask("DUMP", "v")))
    arc.ask("VREM", "v", "1")
    for key in ("copied", "restored"):
        assert arc.ask("VSIM", key, "ELE", "0", "WITHSCORES", "WITHATTRIBS") == expected


def test_memory_follows_the_elements(arc: HarnessClient) -> None:
    before = decode(arc.ask("MEMORY", "USAGE", "v"))
    arc.ask("VSETATTR", "v", "0", "x" * 100_000)
    assert 99_000 < decode(arc.ask("MEMORY", "USAGE", "v")) - before < 130_000
    arc.ask("VREM", "v", "0")
    assert decode(arc.ask("MEMORY", "USAGE", "v")) <= before


@pytest.mark.slow
def test_limits(client: HarnessClient) -> None:
    refusal = b"-ERR invalid vector specification\r\n"
    assert client.ask("VADD", "v", "FP32", bytes(4 * DIMENSIONS_MAX + 4), "a") == refusal
    assert client.ask("VADD", "v", "REDUCE", str(DIMENSIONS_MAX + 1), "VALUES", "1", "1", "a") == refusal
    assert client.ask("VADD", "v", "FP32", bytes(4 * DIMENSIONS_MAX), "a", "BIN") == b":1\r\n"
    assert client.ask("VRANDMEMBER", "v", str(-(2**63))) == b"-ERR value is out of range\r\n"
    with pytest.raises(CommandError, match="too long"):
        Filter(b"1" * (EXPRESSION_BYTES_MAX + 1))
    assert Filter(b"(" * 5000 + b"1" + b")" * 5000).accepts(b"{}")
    assert not Filter(b"1").accepts(b"[" * 100_000)


def test_escapes_stand_for_their_characters() -> None:
    assert Filter(r'.a == "é\""'.encode()).accepts(rb'{"a": "\u00e9\""}')


@given(st.lists(st.sampled_from(b"( ) [ ] , ' - ** / % in ! == < 0 -1 0.5 9e99 .a .b .c \xff".split()), max_size=7))
@example([b"9e99", b"**", b"9e99"])
@example([b".a", b"<", b".c"])
def test_a_filter_is_refused_or_runs(words: list[bytes]) -> None:
    try:
        expression = Filter(b" ".join(words))
    except CommandError:
        return
    assert expression.accepts(rb'{"a": "\ud800", "b": [null, {}], "c": %b}' % (b"9" * 5000)) in (True, False)


@pytest.mark.slow
@given(st.lists(st.floats(width=32), min_size=3, max_size=3), st.sampled_from(Quantization))
@example([3e38, 3e38, 1e-45], Quantization.INT8)
def test_any_floats_give_scores_from_0_to_1(vector: list[float], quantization: Quantization) -> None:
    value = VectorSetValue(shape := Shape(3, quantization, 16, 0))
    value.set(b"a", shape.quantize(vector))
    value.set(b"b", shape.quantize(project(vector, 3)))
    found = restore(dump(value)).nearest(shape.quantize(shape.vector_of(value[b"a"])), 2)
    assert [0 <= score <= 1 for _name, score in found] == [True, True]


def test_a_damaged_payload_is_refused_or_usable(client: HarnessClient) -> None:
    client.ask("VADD", "v", "REDUCE", "2", "VALUES", "3", "1", "2", "3", "a", "SETATTR", "{}")
    payload = decode(client.ask("DUMP", "v"))
    for place in range(1, len(payload)):
        for byte in (0, 1, 2, 5, 0x7F, 0x81, 0xFF):
            try:
                value = restore(payload[:place] + bytes((byte,)) + payload[place + 1 :], check_crc=False)
            except RdbError:
                continue
            [(name, element)] = value.items()
            assert value.nearest(value.shape.quantize(value.shape.vector_of(element)), 1)[0][0] == name
