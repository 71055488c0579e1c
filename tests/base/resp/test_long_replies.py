"""Tests of replies that are encoded in batches."""

from __future__ import annotations

import pytest

from cluster.base.resp.encode import RESP3, array, bulk
from cluster.base.resp.long_replies import ARRAY, BATCH, MAP, SET, bulk_reply, merged


@pytest.mark.parametrize("count", [0, 2, BATCH - 2, BATCH, BATCH + 2, 2 * BATCH, 2 * BATCH + 2])
def test_reply_in_batches_equals_the_reply_in_one_piece(count: int) -> None:
    texts = [b"%d\r\n" % number for number in range(count)]
    for kind, encode in ((ARRAY, array), (SET, RESP3.set), (MAP, RESP3.map)):
        assert bulk_reply(texts, kind) == bulk_reply(iter(texts), kind) == encode(list(map(bulk, texts)))


def test_merged_arrays_may_be_empty_or_nested() -> None:
    inner = array([bulk(b"a")])
    assert merged([]) == array([])
    assert merged([array([]), array([inner]), array([inner, inner])]) == array([inner] * 3)
