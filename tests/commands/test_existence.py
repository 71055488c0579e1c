"""DEL and UNLINK, with the table in Python and in C."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from cluster.store.keyspace.reclaim import RECLAIMER
from tests.store.persistence.kernel import with_kernel
from tests.support.sessions import ServerHarness

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("build", [with_kernel, contextlib.nullcontext])]


@pytest.mark.parametrize("write", [("SET", "k", "v"), ("INCR", "k"), ("HSET", "k", "f", "v"), ("XADD", "k", "*", 1, 2)])
def test_unlink_counts_a_key_once_and_aborts_a_transaction_that_watches_it(build: Any, write: Any) -> None:
    with build(), ServerHarness() as bench:
        client, watcher = bench.connect(), bench.connect()
        client.ask(*write)
        watcher.ask("WATCH", "k")
        assert client.ask("UNLINK", "k", "missing", "k") == b":1\r\n"
        assert watcher.pipeline(("MULTI",), ("EXEC",)) == b"+OK\r\n*-1\r\n"


def test_unlink_of_an_expired_key_counts_as_its_expiry(build: Any) -> None:
    with build(), ServerHarness() as bench:
        client = bench.connect()
        bench.server.keyspace.databases[0].load(b"k", b"v", 1)
        assert client.ask("UNLINK", "k") == b":0\r\n"
        assert bench.server.keyspace.expired_keys == 1


def test_unlink_of_a_packed_set_with_many_members_frees_it_lazily(build: Any) -> None:
    with build(), ServerHarness() as bench:
        client = bench.connect()
        client.ask("SADD", "k", *(f"m{number}" for number in range(200)))
        before = RECLAIMER.pending_objects + RECLAIMER.freed_objects
        assert client.ask("UNLINK", "k") == b":1\r\n"
        assert RECLAIMER.pending_objects + RECLAIMER.freed_objects == before + 1
