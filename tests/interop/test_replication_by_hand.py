"""Tests of our replica and the real one with a master whose every byte comes from the test."""

from __future__ import annotations

import re

import pytest

from tests.support.replication import (
    EMPTY_RDB,
    HISTORY,
    HandMaster,
    Start,
    link_is,
    replication,
)
from tests.support.servers import Kind, eventually
from tests.support.wire import ReplyError, encode

pytestmark = pytest.mark.real_redis


def test_masters_that_have_no_name_are_looked_for_again_and_again(start: Start, by_hand: HandMaster) -> None:
    replica = start("ours")
    for host in (
        b".a",
        b"..",
        b"a" * 70,
        b"a" * 300,
        b"\xff\xfe",
        b"a\0b",
        b"",
        b"x y",
        b"127.0.0.1\n",
        b"fe80::1%nosuch",
    ):
        seen = len(replica.log_text())
        assert replica.call("REPLICAOF", host, 1) == b"OK"
        eventually(lambda seen=seen: re.search("Unable to connect to M|Error condition", replica.log_text()[seen:]))  # type: ignore[misc]
        assert replica.call("ROLE")[:3] == [b"slave", host, 1]
        assert b"master_host:%b\r\n" % host.replace(b"\n", b"_") in replica.call("INFO", "replication")
    replica.call("CONFIG", "SET", "replica-announce-ip", "ÿ")
    for source in (b"\xff", b"no such host"):
        replica.call("CONFIG", "SET", "bind-source-addr", source)
        replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
        assert by_hand.greeting() == [b"PING"]  # From the default address, as with redis-server.
        replica.call("REPLICAOF", "NO", "ONE")
    replica.call("CONFIG", "SET", "bind-source-addr", "")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    assert "Traceback" not in replica.log_text()


def test_a_master_that_goes_before_the_snapshot_begins(start: Start, by_hand: HandMaster) -> None:
    replica = start("ours")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.send(b"+FULLRESYNC %b 1\r\n" % HISTORY.encode())
    by_hand.accept()
    assert "I/O error reading bulk count from MASTER: " in replica.log_text()


def test_the_offset_counts_what_was_applied(kind: Kind, start: Start, by_hand: HandMaster) -> None:
    """The answer to GETACK does not count GETACK itself. Transactions count when they are complete."""
    replica = start(kind)
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(1000)
    link_is(replica, "up")
    offset = 1000
    getack = encode("REPLCONF", "GETACK", "*")

    def expect_ack(wanted: int) -> None:
        while (acked := by_hand.ack()) != wanted:
            assert acked < wanted

    by_hand.send(encode("SELECT", 0) + encode("SET", "a", 1) + getack)
    offset += len(encode("SELECT", 0) + encode("SET", "a", 1))
    expect_ack(offset)
    offset += len(getack)
    by_hand.send(getack)
    expect_ack(offset)
    offset += len(getack)

    by_hand.send(encode("MULTI") + encode("SET", "b", 1) + encode("SET", "c", 1) + encode("SET", "d", 1)[:-3])
    eventually(lambda: int(replication(replica)["slave_read_repl_offset"]) > offset + 60)
    assert int(replication(replica)["slave_repl_offset"]) == offset
    assert replica.call("EXISTS", "b", "c", "d") == 0
    by_hand.hang_up()

    assert by_hand.accept() == [b"PSYNC", HISTORY.encode(), b"%d" % (offset + 1)]
    by_hand.send(b"+CONTINUE\r\n" + encode("MULTI") + encode("SET", "b", 2) + encode("EXEC") + b"\r\n" + getack)
    offset += len(encode("MULTI") + encode("SET", "b", 2) + encode("EXEC"))
    expect_ack(offset)  # An empty line counts together with the next command.
    expect_ack(offset + 2 + len(getack))
    assert replica.call("GET", "b") == b"2"
    assert replica.call("EXISTS", "c", "d") == 0


def test_a_busy_stream_is_read_seldom_but_never_late(start: Start, by_hand: HandMaster) -> None:
    """A client of the replica sees what the master sent before its request, and WAIT gets its answer."""
    replica = start("ours")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(1000)
    link_is(replica, "up")
    by_hand.send(encode("SELECT", 0))
    offset = 1000 + len(encode("SELECT", 0))

    def stream(count: int) -> int:
        """Send commands one at a time; return how often the replica read."""
        nonlocal offset
        before = int(replica.info("stats")["total_reads_processed"])
        for number in range(count):
            command = encode("SET", "last", number)
            by_hand.send(command)
            offset += len(command)
        assert replica.call("GET", "last") == b"%d" % (count - 1)
        return int(replica.info("stats")["total_reads_processed"]) - before

    eventually(lambda: stream(200) < 100)  # On a busy machine, the replica may be as slow as the test.
    with replica.raw() as client:
        for number in range(300):
            command = encode("SET", "last", number)
            by_hand.send(command)
            offset += len(command)
            assert client.call("GET", "last") == b"%d" % number
    by_hand.send(encode("REPLCONF", "GETACK", "*"))
    while (acked := by_hand.ack()) != offset:
        assert acked < offset


@pytest.mark.parametrize("nonsense", [b"GET a\r\n", b"*1\r\n:5\r\n", b"*1\r\n$-5\r\n", b"\x00\xff" * 50 + b"\r\n"])
def test_nonsense_in_the_stream_costs_a_full_synchronisation(
    nonsense: bytes, start: Start, by_hand: HandMaster
) -> None:
    replica = start("ours")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(1000)
    by_hand.send(encode("SET", "a", 1) + nonsense + encode("SET", "b", 1))
    assert by_hand.accept() == [b"PSYNC", b"?", b"-1"]
    assert replica.call("GET", "a") == b"1"
    assert replica.call("EXISTS", "b") == 0
    assert "Protocol error (" in replica.log_text()
    by_hand.full_sync(2000)
    link_is(replica, "up")
    assert replica.call("DBSIZE") == 0


BAD_SNAPSHOTS = [b"no snapshot at all", EMPTY_RDB[:12], b"REDIS0099" + EMPTY_RDB[9:], b""]


@pytest.mark.parametrize("nonsense", BAD_SNAPSHOTS)
@pytest.mark.parametrize("mode", ["disabled", "swapdb"])
def test_a_snapshot_that_cannot_be_loaded_leaves_the_old_data(
    nonsense: bytes, mode: str, start: Start, by_hand: HandMaster
) -> None:
    replica = start("ours", repl_diskless_load=mode)
    replica.call("SET", "old", "data")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(1000, nonsense)
    by_hand.accept()
    place = "disk" if mode == "disabled" else "socket"
    assert f"Failed trying to load the MASTER synchronization DB from {place}" in replica.log_text()
    assert replica.call("DBSIZE") == 1
    by_hand.full_sync(2000)
    link_is(replica, "up")
    assert replica.call("DBSIZE") == 0


@pytest.mark.parametrize("mode", ["disabled", "on-empty-db", "swapdb"])
def test_a_transfer_that_breaks_off(mode: str, start: Start, by_hand: HandMaster) -> None:
    replica = start("ours", repl_diskless_load=mode)
    if mode != "on-empty-db":
        replica.call("SET", "old", "data")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    keys = b"".join(b"\x00\x05key%02d\x01v" % number for number in range(50))
    by_hand.send(b"+FULLRESYNC %b 7\r\n$EOF:%b\r\nREDIS0010%b" % (HISTORY.encode(), b"m" * 40, keys))
    eventually(lambda: int(replication(replica).get("master_sync_read_bytes", 0)) > 300)
    by_hand.accept()
    assert replica.call("DBSIZE") == (0 if mode == "on-empty-db" else 1)
    by_hand.send(
        b"+FULLRESYNC %b 7\r\n$EOF:%b\r\nREDIS0010%b\xff%b%b" % (HISTORY.encode(), b"m" * 40, keys, bytes(8), b"m" * 40)
    )
    link_is(replica, "up")
    assert by_hand.ack() == 7
    assert replica.call("DBSIZE") == 50
    assert replica.call("GET", "key49") == b"v"


@pytest.mark.parametrize("end_mark", [b"m" * 39 + b"x", b"", b"trailing" + b"m" * 40])
def test_a_streamed_snapshot_must_end_where_it_says(end_mark: bytes, start: Start, by_hand: HandMaster) -> None:
    replica = start("ours", repl_diskless_load="swapdb")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.send(b"+FULLRESYNC %b 7\r\n$EOF:%b\r\n" % (HISTORY.encode(), b"m" * 40) + EMPTY_RDB + end_mark)
    if b"m" * 40 not in end_mark:
        eventually(lambda: replication(replica)["master_sync_in_progress"] == "1")
    by_hand.accept()
    by_hand.full_sync(8)
    link_is(replica, "up")


def test_old_data_is_shown_while_newer_data_of_the_same_history_comes(start: Start, by_hand: HandMaster) -> None:
    replica = start("ours", repl_diskless_load="swapdb")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(1000)
    link_is(replica, "up")
    by_hand.send(encode("SELECT", 0) + encode("SET", "old", "data"))
    eventually(lambda: replica.call("GET", "old") == b"data")
    by_hand.accept()
    by_hand.send(b"+FULLRESYNC %b 2000\r\n$%d\r\n%b" % (HISTORY.encode(), len(EMPTY_RDB), EMPTY_RDB[:9]))
    eventually(lambda: replica.info("persistence")["async_loading"] == "1")
    assert replica.call("GET", "old") == b"data"
    by_hand.send(EMPTY_RDB[9:])
    link_is(replica, "up")
    assert replica.call("GET", "old") is None
    assert replica.info("persistence")["async_loading"] == "0"

    # With another replication history, this would be other data, not older data.
    by_hand.send(encode("SET", "old", "data"))
    eventually(lambda: replica.call("GET", "old") == b"data")
    by_hand.accept()
    by_hand.send(b"+FULLRESYNC %b 5\r\n$%d\r\n%b" % (b"9" * 40, len(EMPTY_RDB), EMPTY_RDB[:9]))

    def loading() -> bool:
        with pytest.raises(ReplyError, match="LOADING"):
            replica.call("GET", "old")
        return True

    eventually(loading, ignore=(pytest.fail.Exception,))
    by_hand.send(EMPTY_RDB[9:])
    eventually(lambda: replica.call("GET", "old") is None, ignore=(ReplyError,))


def test_commands_that_fail_here_are_reported_and_counted(start: Start, by_hand: HandMaster) -> None:
    replica = start("ours", replica_read_only="no")  # A read-only one would refuse the reads.
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(0)
    link_is(replica, "up")
    stream = encode("NOSUCHCOMMAND", "x") + encode("SET", "a", "text") + encode("INCR", "a") + encode("SET", "b", "1")
    by_hand.send(stream)
    eventually(lambda: replica.call("GET", "b") == b"1")
    eventually(lambda: int(replication(replica)["slave_repl_offset"]) == len(stream))
    log = replica.log_text()
    assert "== CRITICAL == This replica is sending an error to its master: 'ERR unknown command 'NOSUCHCOMMAND'" in log
    assert "ERR value is not an integer or out of range' after processing the command 'incr'" in log.replace(
        "INCR", "incr"
    )


@pytest.mark.parametrize(
    ("reply", "text"),
    [
        (b"-LOADING not yet\r\n", "Master is currently unable to PSYNC but should be in the future: -LOADING not yet"),
        (b"-NOMASTERLINK no\r\n", "Master is currently unable to PSYNC but should be in the future: -NOMASTERLINK no"),
        (b"what?\r\n", "Unexpected reply to PSYNC from master: what?"),
        (b"", "Master did not reply to PSYNC, will try later"),
    ],
)
def test_a_master_that_cannot_serve_now_is_asked_again(
    reply: bytes, text: str, start: Start, by_hand: HandMaster
) -> None:
    replica = start("ours")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.send(reply)
    if not reply or reply.startswith(b"what"):
        by_hand.hang_up()
    by_hand.accept()
    by_hand.full_sync(5)
    link_is(replica, "up")
    assert text in replica.log_text()


@pytest.mark.parametrize("ask_role", [False, True])
def test_what_a_master_sent_last_is_not_lost_with_it(ask_role: bool, start: Start, by_hand: HandMaster) -> None:
    """The master closes the connection. Then a client uses or promotes the replica before it has run all commands."""
    count = 20_000
    replica = start("ours")
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(1000)
    link_is(replica, "up")
    with replica.raw() as connection:
        by_hand.send(encode("SELECT", 0) + b"".join(encode("SET", f"key:{number}", 1) for number in range(count)))
        by_hand.end_stream()
        eventually(lambda: connection.call("DBSIZE") > 0)
        if ask_role:
            connection.call("ROLE")
            eventually(lambda: replication(replica)["master_link_status"] == "down")
        assert connection.call("REPLICAOF", "NO", "ONE") == b"OK"
        assert connection.call("DBSIZE") == count


def stream_of(text: str) -> bytes:
    return b"".join(encode(*command.split()) for command in text.split(";"))


def test_writes_to_a_missing_database_are_skipped(start: Start, by_hand: HandMaster) -> None:
    """The database is selected by the snapshot, inside a transaction, and before a partial resync."""
    replica = start("ours", replica_read_only="no")  # A read-only one would refuse the reads.
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(0, EMPTY_RDB[:9] + b"\xfa\x0erepl-stream-db\x0220" + EMPTY_RDB[9:])
    by_hand.send(stream_of("SET x 1; SELECT 0; SET a 1; MULTI; SET b 1; SELECT 20; FLUSHDB; EXEC; SET y 1"))
    eventually(lambda: replica.call("GET", "b") == b"1", ignore=(ReplyError,))
    by_hand.accept()
    by_hand.send(b"+CONTINUE\r\n" + stream_of("SET z 1; SELECT 0; SET c 1"))
    eventually(lambda: replica.call("GET", "c") == b"1")
    assert sorted(replica.call("KEYS", "*")) == [b"a", b"b", b"c"]
    assert replication(replica)["replica_failed_command"] == "select"

    by_hand.send(stream_of("SELECT 20; FLUSHALL"))
    eventually(lambda: replica.call("DBSIZE") == 0)


def test_a_master_can_use_disabled_writes_but_no_other_disabled_command(start: Start, by_hand: HandMaster) -> None:
    disabled = [f"{name} ''" for name in ("DEL", "MULTI", "SELECT", "CONFIG", "EVAL")]
    replica = start("ours", rename_command=disabled, replica_read_only="no")  # A read-only one would refuse the reads.
    replica.call("REPLICAOF", "127.0.0.1", by_hand.port)
    by_hand.accept()
    by_hand.full_sync(0)
    by_hand.send(stream_of("SELECT 0; SET a 1; MULTI; DEL a; EXEC; CONFIG SET hz 5; EVAL return 0; SET b 1"))
    eventually(lambda: replica.call("KEYS", "*") == [b"b"], ignore=(ReplyError,))
    assert replication(replica)["replica_failed_command"] == "config"
    assert "unknown command 'EVAL'" in replica.log_text()
    with pytest.raises(ReplyError, match="unknown command"):
        replica.call("DEL", "b")
