"""Tests that a pipeline which uses one large collection looks ahead for its members."""

from __future__ import annotations

import pytest

from cluster.base.native.members import MemberTable
from cluster.node.execution import lookahead
from tests.support.sessions import ServerHarness


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fill", "request_", "place"),
    [
        (["SADD", "k"], [b"SADD", b"k", b"m"], 2),
        (["HSET", "k"], [b"HSET", b"k", b"f", b"v"], 2),
        (["ZADD", "k"], [b"ZADD", b"k", b"5", b"m"], 3),
        (["ZADD", "k"], [b"ZSCORE", b"k", b"m"], 2),
    ],
)
def test_the_place_of_the_members(
    fill: list[str], request_: list[bytes], place: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[tuple[int, int]] = []
    monkeypatch.setattr(MemberTable, "look_ahead", lambda self, requests, first, place: asked.append((first, place)))
    with ServerHarness() as bench:
        words = [str(number) for number in range(4000)]
        bench.connect().ask(*fill, *(["m", *words] if fill[0] == "SADD" else words))
        table = bench.server.keyspace.databases[0].table
        assert lookahead.look_ahead([request_] * 8, 0, table) == 8
        assert lookahead.look_ahead([request_] * (lookahead.FEW - 1), 0, table) == lookahead.FEW - 1
    assert asked == [(0, place)]
