"""What a replica does when it cannot apply a write of its master, and what a node logs before it exits for one."""

from __future__ import annotations

import contextlib
import importlib
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import trio

from cluster.base import clock
from cluster.base.errors import INCOMPLETE_REPLICA
from cluster.base.late_imports import LATE_IMPORTS
from cluster.node.replication import master_stream
from cluster.store.keyspace.database import Database
from cluster.store.persistence.dump_payload import checksum
from cluster.store.replication.effects import SendToMaster
from tests.support.fake_clock import FakeClock
from tests.support.replay import LaggingReplica
from tests.support.sessions import NodeExited, ServerHarness
from tests.support.wire import decode, encode
from tests.write_failures.nodes import Master, requests_of, state_after_restart

_REFUSED = b"-%b\r\n" % INCOMPLETE_REPLICA
_LIBRARY = "'#!lua name=lib\\nredis.register_function(\"f\", function() end)'"


def stream_of(script: str) -> bytes:
    return b"".join(encode(*request) for request in requests_of(script))


def acknowledged(replica: LaggingReplica) -> int:
    (effect,) = replica.server.replication.engine.send_ack()
    assert isinstance(effect, SendToMaster)
    return int(decode(effect.data)[2])


def once_writable(replica: LaggingReplica, *request: str) -> bytes:
    client = replica.connect()
    client.ask("CONFIG", "SET", "replica-read-only", "no")
    return client.ask(*request)


@pytest.fixture
def replica() -> Iterator[LaggingReplica]:
    with LaggingReplica() as harness:
        yield harness


_TRANSACTIONS = pytest.mark.parametrize(
    "script",
    ["MULTI; INCR k; SET b 1; EXEC", "MULTI; INCR k; PUBLISH c m; SET b 1; EXEC"],
    ids=["without checks", "with checks"],
)


@_TRANSACTIONS
def test_an_error_in_a_transaction_is_reported(replica: LaggingReplica, script: str) -> None:
    replica.apply(stream_of(f"RPUSH k x; {script}"))

    assert [line for line in replica.log if "WRONGTYPE" in line and "'INCR'" in line]
    assert replica.server.replication.state.failed_command == b"INCR"
    assert replica.server.statistics.internal_errors == 1
    assert once_writable(replica, "GET", "b") == b"$1\r\n1\r\n"


@_TRANSACTIONS
@pytest.mark.parametrize("behavior", ["panic", "panic-on-replicas"])
def test_an_error_in_a_transaction_panics(script: str, behavior: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with LaggingReplica(propagation_error_behavior=behavior) as replica, pytest.raises(NodeExited):
        monkeypatch.setattr(master_stream, "panic", lambda *_: replica._exit())
        replica.apply(stream_of(f"RPUSH k x; {script}"))


@pytest.mark.parametrize("failing", ["INCR k", "MULTI; INCR k; EXEC", "NOSUCH k", "SELECT 20; SET k 1; SELECT 0"])
def test_nothing_after_a_failed_write_is_acknowledged(replica: LaggingReplica, failing: str) -> None:
    replica.apply(earlier := stream_of("RPUSH k x"))
    assert acknowledged(replica) == len(earlier)

    replica.apply(stream_of(failing))
    replica.apply(stream_of("SET later 1"))

    assert acknowledged(replica) == len(earlier)
    assert once_writable(replica, "EXISTS", "later") == b":1\r\n"


_GAP = "APPEN_ k abc; SETRANGE k 3 !"


@pytest.mark.parametrize(
    "read",
    [
        "GET k",
        "DUMP k",
        "SCAN 0",
        "XREAD BLOCK 0 STREAMS s 0",
        "FT.SEARCH index *",
        """EVAL 'return redis.call("GET", "k")' 0""",
        "FCALL_RO read 0",
    ],
)
def test_a_replica_that_lacks_a_write_refuses_reads(replica: LaggingReplica, read: str) -> None:
    function = "redis.register_function{function_name='read', flags={'no-writes', 'allow-stale'}, callback=%s}"
    library = "#!lua name=lib\n" + function % "function() return redis.call('GET', 'k') end"
    replica.apply(encode("FUNCTION", "LOAD", library) + stream_of(f"FT.CREATE index SCHEMA t TEXT; {_GAP}"))

    assert replica.connect().send(stream_of(read)).startswith(b"-" + INCOMPLETE_REPLICA)


def test_reads_that_began_before_the_failed_write_are_refused(replica: LaggingReplica) -> None:
    queuing, waiting = replica.connect(), replica.connect()
    assert queuing.send(stream_of("MULTI; GET k")) == b"+OK\r\n+QUEUED\r\n"
    assert waiting.send(stream_of("XREAD BLOCK 0 STREAMS s $")) == b""

    replica.apply(stream_of(f"{_GAP}; XADD s 2-0 f v"))
    replica.run()

    assert INCOMPLETE_REPLICA in queuing.ask("EXEC")
    assert waiting.read() == _REFUSED


def test_a_failed_index_definition_refuses_no_read_and_hides_no_later_failure(replica: LaggingReplica) -> None:
    state, reader = replica.server.replication.state, replica.connect()
    replica.apply(earlier := stream_of("SET a 1"))
    replica.apply(stream_of("ft.create index SCHEMA t NOSUCH; FT.ALIASADD alias index"))
    assert state.failed_command == b"ft.create"
    assert reader.ask("GET", "a") == b"$1\r\n1\r\n"

    replica.apply(stream_of(f"{_GAP}; FT.ALIASADD alias index"))

    assert state.failed_command == b"APPEN_"
    assert reader.ask("GET", "a") == _REFUSED
    assert acknowledged(replica) == len(earlier)


def test_a_paused_query_is_refused_after_the_failed_write(still_time: FakeClock, replica: LaggingReplica) -> None:
    replica.apply(stream_of("FT.CREATE index SCHEMA t TEXT; HSET h t text"))
    replica.server.time_slices.query_slice_ms = 0
    reader = replica.connect()
    assert reader.ask("FT.SEARCH", "index", "*") == b""

    replica.apply(stream_of(_GAP))
    for _ in range(100):
        still_time.pass_ms(1)
        replica.server.timers.run_due(clock.monotonic_ms())
        replica.run()

    assert reader.read() == _REFUSED


def test_a_replica_that_lacks_a_write_serves_all_other_commands(replica: LaggingReplica) -> None:
    subscriber = replica.connect()
    subscriber.ask("SUBSCRIBE", "c")
    replica.apply(stream_of(f"PFADD h a; {_GAP}; PFCOUNT h; PUBLISH c message"))
    replica.run()

    assert replica.server.statistics.internal_errors == 1
    assert replica.server.conditions.applies_writes
    assert subscriber.read() == encode("message", "c", "message")
    for request in requests_of("PING; INFO; ROLE; DBSIZE; PUBLISH c m; FT._LIST; EVAL_RO 'return 1' 0"):
        assert not replica.connect().ask(*request).startswith(b"-"), request


@pytest.mark.parametrize("change", ["REPLICAOF NO ONE", "CONFIG SET replica-read-only no"])
def test_a_promoted_or_writable_replica_serves_what_it_has(replica: LaggingReplica, change: str) -> None:
    replica.apply(stream_of(_GAP))

    assert replica.connect().send(stream_of(f"GET k; {change}; GET k")) == _REFUSED + b"+OK\r\n$4\r\n\0\0\0!\r\n"


def test_a_shutdown_waits_only_until_such_a_replica_has_applied_the_stream(
    tmp_path: Path, still_time: FakeClock
) -> None:
    with Master(tmp_path, still_time) as master, LaggingReplica(databases=1) as replica:
        master.perform("SELECT 1; SET k 1")
        master.note_output()
        assert not master.server.stopping._replicas_are_in_sync()

        replica.apply(master.stream)
        (ack,) = replica.server.replication.engine.send_ack()
        master._replica.send(ack.data)

        assert master.server.stopping._replicas_are_in_sync()
        assert master.perform("MULTI; WAIT 1 0; EXEC").endswith(b"*1\r\n:0\r\n")


def test_a_subcommand_for_a_missing_database_runs_in_no_other(replica: LaggingReplica) -> None:
    replica.apply(stream_of("SELECT 20; XGROUP CREATE s g 0 MKSTREAM"))

    assert replica.connect().ask("DBSIZE") == b":0\r\n"


def test_a_failure_that_changes_no_data_is_acknowledged(replica: LaggingReplica) -> None:
    replica.apply(data := stream_of("PUBLISH c"))

    assert acknowledged(replica) == len(data)


def test_a_full_replica_refuses_no_write_of_its_master() -> None:
    with LaggingReplica(maxmemory=1, replica_ignore_maxmemory=False) as replica:
        replica.apply(stream_of(f"MULTI; SET a 1; PUBLISH c m; EXEC; FUNCTION LOAD {_LIBRARY}"))

        assert replica.server.statistics.error_replies == 0
        assert replica.connect().ask("EXISTS", "a") == b":1\r\n"


def test_a_replica_repairs_a_payload_that_its_master_has_repaired() -> None:
    body = b"\x0b\x0c" + struct.pack("<IIhh", 2, 2, 7, 5) + b"\x0a\0"  # An intset in the wrong order.
    with LaggingReplica(sanitize_dump_payload="yes") as replica:
        replica.apply(encode("RESTORE", "k", 0, body + checksum(body).to_bytes(8, "little")))

        assert replica.connect().ask("SMEMBERS", "k") == encode(5, 7)


def break_imports(patch: pytest.MonkeyPatch) -> None:
    import_module = importlib.import_module

    def failing(name: str) -> Any:
        if name in ("cluster.extensions.documents.writing", "cluster.extensions.search.vectors"):
            raise OSError("Too many open files")
        return import_module(name)

    patch.setattr(LATE_IMPORTS, "_imported", set())
    patch.setattr(importlib, "import_module", failing)
    patch.setattr("cluster.store.scripting.engine.lua51", None)


_NEED_CODE = {
    "JSON": "JSON.SET doc $ 1",
    "transaction": "MULTI; INCR b; JSON.SET doc $ 1; EXEC",
    "Lua": f"FUNCTION LOAD {_LIBRARY}",
}
_VECTOR_INDEX = "FT.CREATE index SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"


@pytest.mark.parametrize("script", [*_NEED_CODE.values(), _VECTOR_INDEX], ids=[*_NEED_CODE, "numpy"])
def test_a_replica_stops_before_a_write_whose_code_is_missing(
    replica: LaggingReplica, script: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_imports(monkeypatch)
    replica.apply(stream_of(f"SET a 1; {script}; INCR b"))

    state = replica.server.replication.state
    assert state.master is None and state.cached_master is not None
    assert state.cached_master.applied_offset == len(stream_of("SET a 1"))
    assert not state.failed_command
    assert replica.connect().ask("KEYS", "*") == encode("a")
    assert [line for line in replica.log if "cannot load the code of" in line]


@pytest.mark.parametrize(
    ("script", "lacks", "reply"),
    [
        ("SET a 1", b"", b"$1\r\n1\r\n"),
        ("RPUSH k x; INCR k", b"INCR", _REFUSED),
        (_VECTOR_INDEX, b"FT.CREATE", b"$-1\r\n"),
    ],
)
def test_a_restart_does_not_hide_that_a_replica_lacks_a_write(
    tmp_path: Path, script: str, lacks: bytes, reply: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    with LaggingReplica(dir=str(tmp_path)) as replica:
        replica.apply(stream_of(script))
        assert replica.connect().ask("SAVE") == b"+OK\r\n"
    break_imports(monkeypatch)

    with ServerHarness(dir=str(tmp_path)) as restarted:
        server = restarted.server
        server.nursery = Mock()
        server.replication.engine.follow_at_start("master.invalid", 6379)
        assert trio.run(server.loader.load_at_start)

        assert server.replication.state.failed_command == lacks
        assert restarted.connect().ask("GET", "a") == reply


def test_a_field_named_vector_needs_no_numpy(replica: LaggingReplica, monkeypatch: pytest.MonkeyPatch) -> None:
    break_imports(monkeypatch)
    replica.apply(data := stream_of("FT.CREATE index SCHEMA vector TEXT"))

    assert acknowledged(replica) == len(data)


@pytest.mark.parametrize("script", [*_NEED_CODE.values(), _VECTOR_INDEX], ids=[*_NEED_CODE, "numpy"])
def test_an_aof_whose_code_is_missing_does_not_load(
    tmp_path: Path, script: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_imports(monkeypatch)
    with pytest.raises(AssertionError, match=r"offset 27 of.*FATAL: This server cannot load the code"):
        state_after_restart(tmp_path, stream_of(f"SET a 1; {script}"))


# The log before an exit -----------------------------------------------------------------------------------------


@pytest.fixture
def bad_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let changes of the key ``bad`` raise an exception after they have begun."""
    changed = Database.changed

    def failing(database: Database, key: bytes, count: int = 1) -> None:
        if key == b"bad\n":
            raise RuntimeError
        changed(database, key, count)

    monkeypatch.setattr(Database, "changed", failing)


@pytest.mark.usefixtures("bad_key")
@pytest.mark.parametrize(
    "script",
    [
        r"SET 'bad\n' secret",
        r"MULTI; SET a 1; SET 'bad\n' secret; EXEC",
        r"""EVAL 'redis.call("set", ARGV[1], "secret")' 0 'bad\n'""",
    ],
    ids=["command", "transaction", "script"],
)
def test_the_log_names_the_client_and_the_key(tmp_path: Path, still_time: FakeClock, script: str) -> None:
    with Master(tmp_path, still_time) as master:
        with contextlib.suppress(NodeExited):  # Lua catches it, and the script goes on.
            master.perform(f"CLIENT SETNAME worker; SELECT 3; {script}")

        assert master.has_exited
        session = master.client.session
        client = f'id={session.id} addr={session.address} name="worker" user="default"'
        assert f"The request came from the client {client}." in master.log
        assert r'Keys in database 3: "bad\n"' in master.log
        assert not [line for line in master.log if "secret" in line]


@pytest.mark.usefixtures("bad_key")
def test_the_log_of_a_replica_names_its_master_and_the_key(replica: LaggingReplica) -> None:
    replica.apply(stream_of("SET a 1"))
    with pytest.raises(NodeExited):
        replica.apply(stream_of(r"SET 'bad\n' 1"))

    assert "from the master at" in replica.log[-3] and replica.log[-3].endswith("offset 27.")
    assert replica.log[-2] == r'Keys in database 0: "bad\n"'


@pytest.mark.usefixtures("bad_key")
@pytest.mark.parametrize("script", [r"SET 'bad\n' 1", r"MULTI; SET b 1; SET 'bad\n' 1; EXEC"])
def test_the_log_names_the_file_and_offset_of_an_aof(tmp_path: Path, script: str) -> None:
    with pytest.raises(AssertionError, match=r"begins at offset 27 of the file appendonly.aof.1.incr.aof.*Exiting"):
        state_after_restart(tmp_path, stream_of(f"SET a 1; {script}"))


def test_a_string_beyond_the_address_space_is_refused() -> None:
    with ServerHarness(proto_max_bulk_len=2**63 - 1) as bench:
        client = bench.connect()
        client.ask("SET", "k", "v")
        for key in ("k", "new"):
            for request in (("SETRANGE", key, 2**63 - 2, "x"), ("SETBIT", key, 2**63 - 1, 1)):
                assert client.ask(*request).startswith(b"-ERR string exceeds maximum allowed size")
        assert client.ask("MGET", "k", "new") == b"*2\r\n$1\r\nv\r\n$-1\r\n"
