"""The fields of INFO about replicas that Redis 7.0 does not have."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.servers import OurNode
from tests.support.waiting import eventually


@pytest.mark.slow
def test_a_replica_over_its_output_limit_is_listed_and_then_counted() -> None:
    limits: dict[str, Any] = {
        "client_output_buffer_limit": "replica 100kb 0 0",
        "repl_backlog_size": "16kb",
        "rdb_key_save_delay": 10**7,
    }
    with OurNode(compatible_with="valkey-9.1", **limits) as master, master.raw() as replica:
        master.call("SET", "k", 1)
        assert replica.call("PSYNC", "?", -1).startswith(b"FULLRESYNC")
        assert b",type=replica\r\n" in master.call("INFO", "replication")
        assert int(master.info()["replicas_waiting_psync"]) == 0

        master.call("SET", "k", bytes(200_000))

        eventually(lambda: int(master.info()["client_output_buffer_limit_disconnections"]) == 1)
