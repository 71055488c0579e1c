"""Tests of loading damaged append only files. The result is an error with a reason, but never another exception."""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base.errors import ConfigError
from cluster.base.native.rdb_strings import encode_length
from cluster.node.persistence.aof_loading import LoadResult, load_slices
from cluster.store.persistence.aof_manifest import Manifest
from tests.support.examples import examples
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

COMMANDS: list[tuple[str | int, ...]] = [
    ("SELECT", 0),
    ("SET", "a", "1"),
    ("SET", "e", "x", "PXAT", 4102444800123),
    ("APPEND", "a", "23"),
    ("INCRBY", "a", 7),
    ("SETRANGE", "r", 5, "x"),
    ("SETBIT", "b", 9, 1),
    ("RPUSH", "l", "x", "y", "z"),
    ("LPOP", "l"),
    ("LMOVE", "l", "l2", "LEFT", "RIGHT"),
    ("SADD", "s", "1", "2", "three"),
    ("SREM", "s", "2"),
    ("HMSET", "h", "f", "v", "g", "w"),
    ("HINCRBYFLOAT", "h", "n", "1.5"),
    ("ZADD", "z", "1.5", "m", "-inf", "k"),
    ("ZINCRBY", "z", "2", "m"),
    ("GEOADD", "geo", "13.361389", "38.115556", "Palermo"),
    ("PFADD", "p", "x", "y"),
    ("XADD", "x", "5-1", "f", "v"),
    ("XGROUP", "CREATE", "x", "g", "0-0", "ENTRIESREAD", 0),
    ("XCLAIM", "x", "g", "c", 0, "5-1", "TIME", 1000, "RETRYCOUNT", 1, "JUSTID", "FORCE"),
    ("XSETID", "x", "6-0", "ENTRIESADDED", 2, "MAXDELETEDID", "0-0"),
    ("MULTI",),
    ("SET", "t", 1),
    ("RPUSH", "tl", 2),
    ("EXEC",),
    ("SELECT", 3),
    ("SET", "three", 3),
    ("EXPIREAT", "three", 4102444800),
    ("COPY", "three", "copy"),
    ("RENAME", "copy", "renamed"),
    ("MOVE", "renamed", 0),
    ("SWAPDB", 0, 1),
    ("BITFIELD", "bf", "SET", "u8", 0, 200),
    ("SORT", "l", "STORE", "sorted"),
    ("FLUSHDB",),
]
WHOLE = b"#TS:1628217470\r\n" + b"".join(encode(*words) for words in COMMANDS)
ENDS = [len(WHOLE) - sum(len(encode(*words)) for words in COMMANDS[index:]) for index in range(len(COMMANDS) + 1)]


def bugs() -> None:
    """Raise unexpected exceptions of commands in the test, instead of logging them."""
    problem = sys.exception()
    assert problem is not None
    raise problem


@pytest.fixture(scope="module")
def loader() -> Iterator[ServerHarness]:
    directory = tempfile.mkdtemp(prefix="hashslot-aof-")
    with ServerHarness() as loader:
        loader.server.settings.dir = directory
        loader.server.report_exception = bugs  # type: ignore[method-assign]
        (Path(directory) / "appendonlydir").mkdir()
        yield loader
    shutil.rmtree(directory)


def load(loader: ServerHarness, data: bytes, *, truncated: bool) -> tuple[LoadResult, bytes]:
    """Load a file. Return the result and the remaining content of the file."""
    server = loader.server
    for each in server.keyspace.databases:
        each.clear()
    server.settings.aof_load_truncated = truncated
    server.statistics.internal_errors = 0
    path = Path(server.settings.dir) / "appendonlydir" / "appendonly.aof.1.incr.aof"
    path.write_bytes(data)
    server.aof.directory.manifest = Manifest().with_incr("appendonly.aof")
    slices = load_slices(server)
    try:
        while True:
            next(slices)
    except StopIteration as end:
        result: LoadResult = end.value
    except ConfigError as problem:
        pytest.fail(str(problem))
    finally:
        server.loader.end_loading()
    return result, path.read_bytes()


def test_the_whole_is_loaded(loader: ServerHarness) -> None:
    assert load(loader, WHOLE, truncated=False) == (LoadResult.OK, WHOLE)
    assert loader.server.statistics.internal_errors == 0


@settings(max_examples=examples(60), deadline=None)
@given(st.integers(0, len(WHOLE) - 1), st.booleans())
def test_a_truncated_file(loader: ServerHarness, cut: int, truncated: bool) -> None:
    result, left = load(loader, WHOLE[:cut], truncated=truncated)

    multi = ENDS[COMMANDS.index(("MULTI",))]
    executed = ENDS[COMMANDS.index(("EXEC",)) + 1]
    boundaries = [end for end in ENDS if not multi < end < executed]
    complete = max((end for end in boundaries if end <= cut), default=0)
    if cut == 0:
        assert result is LoadResult.EMPTY
    elif cut in boundaries or cut < ENDS[0]:
        assert result is LoadResult.OK
    elif truncated:
        assert result is LoadResult.TRUNCATED
        assert len(left) == complete if complete > ENDS[0] else len(left) <= ENDS[0]
    else:
        assert result is LoadResult.FAILED
        assert left == WHOLE[:cut]


@pytest.mark.parametrize("kept_bytes", range(1, ENDS[0]))
def test_torn_timestamp_is_cut_off_and_one_with_a_command_behind_it_loads(
    loader: ServerHarness, kept_bytes: int
) -> None:
    first, torn = encode("SET", "a", "1"), WHOLE[:kept_bytes]
    assert load(loader, first + torn, truncated=False) == (LoadResult.OK, first)

    appended = first + torn + encode("SELECT", 0) + encode("SET", "b", "2")  # As Hashslot 0.9 leaves it.
    assert load(loader, appended, truncated=False) == (LoadResult.OK, appended)
    assert len(loader.server.keyspace.databases[0]) == 2


@pytest.mark.parametrize("zeros", [1, 70_000])
@pytest.mark.parametrize("into_command", [0, 2, len(encode(*COMMANDS[3])) - 3])
def test_aof_that_ends_in_zeros_counts_as_truncated_and_no_value_gets_them(
    loader: ServerHarness, into_command: int, zeros: int
) -> None:
    data = WHOLE[: ENDS[3] + into_command] + bytes(zeros)

    assert load(loader, data, truncated=False) == (LoadResult.FAILED, data)
    assert load(loader, data, truncated=True) == (LoadResult.TRUNCATED, WHOLE[: ENDS[3]])
    assert loader.connect().ask("GET", "a") == b"$1\r\n1\r\n"


def test_zeros_before_further_commands_of_the_aof_are_damage(loader: ServerHarness) -> None:
    data = WHOLE[: ENDS[3]] + bytes(100) + WHOLE[ENDS[3] :]
    assert load(loader, data, truncated=True) == (LoadResult.FAILED, data)


def test_zeros_in_place_of_the_checksum_of_a_snapshot_in_the_aof_stay(loader: ServerHarness) -> None:
    data = b"REDIS0010\xff" + bytes(8)
    assert load(loader, data, truncated=False) == (LoadResult.OK, data)


@pytest.mark.parametrize(
    ("fields", "result"),
    [(b"\x02\x00", LoadResult.OK), (b"\x02\x01", LoadResult.FAILED), (b"\x05\x01x", LoadResult.FAILED)],
)
def test_auxiliary_data_of_an_unknown_module_is_refused_unless_it_is_empty(
    loader: ServerHarness, fields: bytes, result: LoadResult
) -> None:
    data = b"REDIS0010\xf7" + encode_length(1 << 63) + b"\x02\x01" + fields + b"\x00\xff" + bytes(8)
    assert load(loader, data, truncated=True)[0] is result


@pytest.mark.slow
@settings(max_examples=examples(150), deadline=None)
@given(st.lists(st.tuples(st.integers(0, len(WHOLE) - 1), st.binary(max_size=3)), min_size=1, max_size=4))
def test_a_file_that_was_damaged(loader: ServerHarness, damages: list[tuple[int, bytes]]) -> None:
    """If the damage changes a word, the command may fail. It is then reported as for clients."""
    data = bytearray(WHOLE)
    for place, noise in damages:
        data[place : place + len(noise)] = noise

    result, _left = load(loader, bytes(data), truncated=True)

    assert result in LoadResult


@pytest.mark.slow
@settings(max_examples=examples(100), deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from([str(words[0]) for words in COMMANDS] + ["EVAL", "CONFIG", "DEBUG", "BLPOP", "SUBSCRIBE"]),
            st.lists(st.sampled_from(["a", "l", "x", "0", "-1", "1", "MAXLEN", "STREAMS", "\x00"]), max_size=6),
        ),
        max_size=6,
    )
)
def test_any_commands_in_any_order(loader: ServerHarness, commands: list[tuple[str, list[str]]]) -> None:
    data = b"".join(encode(name, *words) for name, words in commands)

    result, _left = load(loader, data, truncated=True)

    assert result in LoadResult


@pytest.mark.parametrize("command", ["SELECT 20", "MOVE a 20", "COPY a b DB 20", "SWAPDB 0 20"])
def test_a_database_that_the_server_lacks_ends_the_load(loader: ServerHarness, command: str) -> None:
    data = encode("SET", "a", 1) + encode(*command.split()) + encode("FLUSHDB")
    assert load(loader, data, truncated=True) == (LoadResult.FAILED, data)


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("failing", [("RESTORE", "b", 0, "damaged"), ("LPUSH", "a", 1)])
def test_a_write_that_fails_ends_the_load(loader: ServerHarness, failing: tuple, in_transaction: bool) -> None:
    command = encode("MULTI") + encode(*failing) + encode("EXEC") if in_transaction else encode(*failing)
    data = encode("SET", "a", 1) + command + encode("SET", "c", 1)
    assert load(loader, data, truncated=True) == (LoadResult.FAILED, data)


def test_lrem_with_the_lowest_count_of_redis_7_0_is_loaded(loader: ServerHarness) -> None:
    data = encode("RPUSH", "l", "a", "b", "a") + encode("LREM", "l", -(2**63), "a")
    assert load(loader, data, truncated=False) == (LoadResult.OK, data)
    assert loader.connect().ask("LRANGE", "l", 0, -1) == encode("b")


def test_bless_and_himport_of_redis_8_12_are_loaded(loader: ServerHarness) -> None:
    payload = bytes.fromhex("1d000d0d0000000200816102816202ff0d0d0000000300000101010201ff1100") + bytes(8)
    data = encode("RESTORE", "h", 0, payload, "REPLACE") + encode("BLESS", "SET", "h", "NO-EVICT")
    assert load(loader, data, truncated=False) == (LoadResult.OK, data)
    client = loader.connect()
    assert client.ask("HGETALL", "h") == encode("a", 1, "b", 2)
    assert client.ask("BLESS", "SET", "h", "NO-EVICT").startswith(b"-ERR unknown command")


def test_disabled_commands_that_the_node_logs_itself_are_loaded(tmp_path: Path) -> None:
    """CLUSTER RESET logs FLUSHALL, and an expiry logs DEL."""
    (tmp_path / "appendonlydir").mkdir()
    with ServerHarness(dir=str(tmp_path)) as bench:
        bench.server.commands.rename(b"flushall", b"")
        bench.server.commands.rename(b"del", b"remove")
        data = encode("SET", "a", 1) + encode("FLUSHALL") + encode("MSET", "b", 1, "c", 1) + encode("DEL", "b")
        assert load(bench, data, truncated=False) == (LoadResult.OK, data)
        assert bench.connect().ask("KEYS", "*") == encode("c")


def test_a_durable_member_skips_a_missing_database(loader: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loader.server.shard, "outlives_disk_errors", lambda: True)
    data = encode("SET", "a", 1) + encode("SELECT", 20) + encode("FLUSHDB") + encode("SELECT", 0) + encode("INCR", "a")
    assert load(loader, data, truncated=True) == (LoadResult.OK, data)
    assert loader.server.aof.failed_command == b"select"
    assert loader.connect().ask("GET", "a") == b"$1\r\n2\r\n"


@pytest.mark.parametrize("last", [("APPEND", "a", 1), ("SET", "a", 1), ("REPLCONF", "GETACK", "*")])
def test_any_write_after_a_saved_position_outdates_it(
    loader: ServerHarness, last: tuple[str | int, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    aof_loaded = Mock()
    monkeypatch.setattr(type(loader.server.shard), "aof_loaded", aof_loaded)

    load(loader, encode("REPLCONF", "GETACK", "*") + encode(*last), truncated=False)

    aof_loaded.assert_called_once_with(ends_with_saved_position=last[0] == "REPLCONF")
