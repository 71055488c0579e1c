"""The settings and permissions under which clients have the commands of Redis 8.8."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.base.compat.table import REDIS_7_0, REDIS_8_0, VALKEY_9_1
from cluster.store.sessions.records import BACKPORTED_FROM_REDIS_8_8, flatten, own_records
from cluster.store.sessions.registry import load_command_table
from tests.support.servers import OurNode
from tests.support.sessions import HarnessClient
from tests.support.wire import encode


@pytest.mark.parametrize(
    ("compat_mode", "is_strict", "is_offered"),
    [(REDIS_8_0, False, True), (REDIS_7_0, True, False), (VALKEY_9_1, False, False)],
)
def test_a_master_has_them_even_if_clients_do_not(compat_mode: str, is_strict: bool, is_offered: bool) -> None:
    table = load_command_table(compat_mode, is_strict=is_strict)

    assert (table.find(b"DELEX") is not None) == is_offered
    assert all(table.resolve_replicated(name.encode().split(b"|")) for name in BACKPORTED_FROM_REDIS_8_8)


def test_they_need_the_permissions_of_old_commands(client: HarnessClient) -> None:
    assert {name for needed in BACKPORTED_FROM_REDIS_8_8.values() for name in needed} <= {
        row[0] for row in flatten(own_records(REDIS_7_0))
    }
    client.ask("ACL", "SETUSER", "u", "~*", "+incrby")
    assert client.ask("ACL", "DRYRUN", "u", "INCREX", "k") != b"+OK\r\n"
    client.ask("ACL", "SETUSER", "u", "+expire")
    assert client.ask("ACL", "DRYRUN", "u", "INCREX", "k") == b"+OK\r\n"


def test_a_digest_guards_a_counter(client: HarnessClient) -> None:
    assert client.ask("INCREX", "k", "BYINT", 20, "UBOUND", 12, "SATURATE") == b"*2\r\n:12\r\n:12\r\n"
    assert client.ask("DIGEST", "k") == b"$16\r\n7ecd2e572c949f74\r\n"  # As in Redis 8.8.
    assert client.ask("SET", "k", 0, "IFDNE", "7ecd2e572c949f74") == b"$-1\r\n"
    assert client.ask("DELEX", "k", "IFDEQ", "7ecd2e572c949f74") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("in_cluster", [True, False])
def test_only_a_file_or_a_master_may_trim_slots(tmp_path: Path, in_cluster: bool) -> None:
    trim = (b"TRIMSLOTS", b"RANGES", b"2", b"0", b"9", b"3299", b"3300")
    writes = [encode(b"SET", key, b"1") for key in (b"b", b"f")]  # In the slots 3300 and 3168.
    (tmp_path / "appendonly.aof").write_bytes(b"".join((*writes, encode(*trim))))

    with OurNode(cluster=in_cluster, appendonly="yes", dir=str(tmp_path)) as node, node.raw() as client:
        assert client.call("KEYS", "*") == [b"f"]
        assert str(client.ask(*trim)).startswith("ERR unknown command")
