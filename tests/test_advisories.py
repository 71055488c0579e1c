"""Requests from security advisories of Redis and Valkey. Each gets an ordinary answer here."""

from __future__ import annotations

import pytest

from cluster.base.compat.table import COMPAT_MODES
from cluster.simulation.world import World
from tests.support.sessions import ServerHarness

DEPTH = 20_000
LONG_NAME = "v" * 100_000
REQUESTS = {
    "key count without keys": [("ACL", "SETUSER", "app", "+@all"), ("ACL", "DRYRUN", "app", "EVAL", "return 1")],
    "overflowing field count": [("HSETEX", "hash", "FIELDS", count, "a", 1) for count in (2**62, 2**63 - 1, 2**32 + 1)],
    "nested attribute": [
        ("VADD", "set", "VALUES", 1, 1, "a", "SETATTR", '{"a":' + "[" * DEPTH + "]" * DEPTH + "}"),
        ("VSIM", "set", "VALUES", 1, 1, "FILTER", ".a == 1"),
    ],
    "nested filter": [("VSIM", "set", "VALUES", 1, 1, "FILTER", f"1 in {'[' * DEPTH}{']' * DEPTH}")],
    "long name of a vector field": [
        (
            "FT.CREATE",
            "i",
            "SCHEMA",
            LONG_NAME,
            "VECTOR",
            "FLAT",
            6,
            "TYPE",
            "FLOAT32",
            "DIM",
            1,
            "DISTANCE_METRIC",
            "L2",
        ),
        ("FT.SEARCH", "i", f"*=>[KNN 1 @{LONG_NAME} $v]", "PARAMS", 2, "v", bytes(4), "DIALECT", 2),
    ],
}


@pytest.mark.parametrize("mode", COMPAT_MODES)
def test_no_request_of_an_advisory_causes_an_internal_error(mode: str) -> None:
    with ServerHarness(compatible_with=mode) as bench:
        client = bench.connect()
        for subject, requests in REQUESTS.items():
            assert client.pipeline(*requests, ("PING",)).endswith(b"+PONG\r\n"), subject
            assert not bench.server.statistics.internal_errors, subject


@pytest.mark.slow
def test_a_function_survives_that_it_resets_its_replica() -> None:
    world = World(1, compatible_with="valkey-9.1")
    world.start_cluster(1, 1)
    master, replica = world.nodes
    body = "function() redis.pcall('CLUSTER', 'REPLICATE', 'NO', 'ONE') collectgarbage() return 7 end"
    registration = f"redis.register_function{{function_name='reset', flags={{'no-writes'}}, callback={body}}}"
    master.command("FUNCTION", "LOAD", f"#!lua name=library\n{registration}")
    world.run(200)

    assert replica.command("FCALL", "reset", 0) == 7
    assert not replica.server.statistics.internal_errors
