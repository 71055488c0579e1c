"""Tests of the target of an atomic slot migration, and of its replica and files.

The test plays the source's end of the link.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.node.migration.import_stream import OUT_OF_MEMORY
from cluster.slots.ledger import Entry, Peer, Phase, format_entry, line_command
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.replication import in_sync, link_is
from tests.support.servers import Kind, Server
from tests.support.waiting import eventually
from tests.support.wire import Argument, ReplyError, encode

Command = tuple[Argument, ...]
SYNCSLOTS = (b"CLUSTER", b"SYNCSLOTS")
_TAGS = (tag for number in itertools.count() if key_slot(tag := b"{%d}" % number) < 8000)


class HandSource:
    """A link that moves one slot from the first master to the second. ``tag`` is the hash tag of its keys."""

    def __init__(self, cluster: ClusterFixture) -> None:
        self.target, self.replica = cluster.nodes[1], cluster.nodes[-1]
        self.tag = next(_TAGS)
        self.slot = key_slot(self.tag)
        self.name = f"{self.slot:040x}"
        self.link = self.target.raw()
        source = ("SOURCE", cluster.node_id(cluster.nodes[0]), "NAME", self.name)
        self.greeting = (*SYNCSLOTS, "ESTABLISH", *source, "SLOTSRANGE", self.slot, self.slot, "KEYS", 5000)

    def establish(self) -> HandSource:
        assert self.link.call(*self.greeting) == b"OK"
        return self

    def send(self, *commands: Command) -> None:
        """Send commands, in which ``{}`` stands for the tag."""
        for command in commands:
            words = [word.replace("{}", self.tag.decode()) if isinstance(word, str) else word for word in command]
            self.link.send(*words)

    def message(self) -> list[bytes]:
        """Return the target's next message, other than ACK and the offer of chunks."""
        while (words := self.link.reply())[2] in (b"ACK", b"CHUNKS"):
            pass
        assert tuple(words[:2]) == SYNCSLOTS
        return list(words[2:])

    def end_snapshot(self) -> None:
        """Wait until the target and its replica have run all commands."""
        self.send((*SYNCSLOTS, "SNAPSHOT-EOF"))
        assert self.message() == [b"REQUEST-PAUSE"]

    def pause(self) -> None:
        self.send((*SYNCSLOTS, "PAUSED"))
        assert self.message() == [b"REQUEST-FAILOVER"]

    def grant(self) -> None:
        self.send((*SYNCSLOTS, "FAILOVER-GRANTED"))
        assert self.message() == [b"DONE"]

    def job(self, node: Server) -> dict[bytes, Any]:
        jobs = [dict(zip(job[::2], job[1::2], strict=True)) for job in node.call("CLUSTER", "GETSLOTMIGRATIONS")]
        return next((job for job in jobs if job[b"name"] == self.name.encode()), {})

    def has_failed(self) -> str:
        """Wait until the move has failed on target and replica, and its keys are deleted. Return the cause."""
        for node in (self.target, self.replica):
            eventually(lambda node=node: self.job(node).get(b"state") == b"failed")  # type: ignore[misc]
            eventually(lambda node=node: stored_keys(node) == node.call("DBSIZE"))  # type: ignore[misc]
        return str(self.job(self.target)[b"message"].decode())


def stored_keys(node: Server) -> int:
    """Return the number of keys, hidden ones included. A snapshot has them all.

    The pattern is a whole tag, because two bytes alone can occur in the snapshot's times and checksum.
    """
    node.call("SAVE")
    return len(re.findall(rb"\{\d+\}k", (node.directory / "dump.rdb").read_bytes()))


def new_cluster(**directives: Any) -> ClusterFixture:
    return ClusterFixture(2, 1, enable_debug_command="yes", rdbcompression="no", **directives)


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterFixture]:
    with new_cluster(appendonly="yes") as nodes:
        yield nodes.prevent_failovers()
        assert not [line for node in nodes.nodes for line in node.log_text().splitlines() if "Traceback" in line]


@pytest.fixture
def source(cluster: ClusterFixture) -> Iterator[HandSource]:
    source = HandSource(cluster)
    with source.link:
        yield source
    eventually(lambda: source.job(source.target).get(b"state") in (None, b"success", b"failed"))
    source.target.call("FLUSHALL")
    in_sync(source.target, source.replica)


@pytest.mark.slow
def test_keys_arrive_hidden_and_without_events_and_appear_at_the_grant(source: HandSource) -> None:
    nodes = source.target, source.replica
    with source.target.raw() as on_master, source.replica.raw() as on_replica:
        for node, listener in zip(nodes, (on_master, on_replica), strict=True):
            node.call("CONFIG", "SET", "notify-keyspace-events", "KEA")
            listener.call("PSUBSCRIBE", "__key*")
        source.establish().send(
            ("FUNCTION", "LOAD", "REPLACE", "#!lua name=moved\nredis.register_function('f', function() end)"),
            ("SELECT", 0),
            *[("SET", f"{{}}k{number}", number) for number in range(3000)],
            *(("PEXPIREAT", "{}k0", 1), ("APPEND", "{}k0", "x"), ("PERSIST", "{}k0"), ("PING",)),
            *(("MULTI",), ("RPUSH", "{}klist", "a\r\n", bytes(300_000)), ("DEL", "{}k1", "{}k2"), ("EXEC",)),
            ("BLPOP", "{}none", 0),
        )
        source.end_snapshot()
        assert source.job(source.target)[b"keys_done"] == 2999
        assert [(node.call("DBSIZE"), stored_keys(node)) for node in nodes] == [(0, 2999)] * 2
        assert on_master.call("PING") == on_replica.call("PING") == [b"pong", b""]
    source.pause()
    source.grant()
    assert source.link.recv_until_closed() == b""
    assert source.target.call("GET", source.tag + b"k0") == b"0x"
    assert [node.call("DBSIZE") for node in nodes] == [2999] * 2
    assert source.target.call("DEBUG", "DIGEST") == source.replica.call("DEBUG", "DIGEST")
    assert b"moved" in source.replica.call("FUNCTION", "LIST")[0]
    for node in nodes:
        assert b"SYNCSLOTS" not in b"".join(file.read_bytes() for file in node.directory.glob("appendonlydir/*"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "cause"),
    [
        ([("SET", "foo", 1)], "'SET': slot 12182 is not a part"),
        ([("RENAME", "{}k", "foo")], "'RENAME': slot 12182 is not a part"),
        ([("INCR", "{}k")], "'INCR': ERR value is not an integer"),
        ([("LINSERT", "{}k", "BEFORE", "a", "b")], "'LINSERT': WRONGTYPE"),
        ([("SET",)], "'SET': wrong number of arguments"),
        ([("SELECT", 7)], "'SELECT': ERR"),
        ([("FLUSHALL",)], "'FLUSHALL': it is not allowed"),
        ([("EVAL", "return 1", 1, "{}k")], "'EVAL': it is not allowed"),
        ([("MIGRATE", "", 0, "{}none", 0, 1)], "'MIGRATE': it is not allowed"),
        ([("NOSUCH",)], "'NOSUCH': unknown command"),
        ([("EXEC",)], "unexpected 'EXEC'"),
        ([("MULTI",), (*SYNCSLOTS, "PAUSED")], "'PAUSED' inside a transaction"),
    ],
)
def test_a_wrong_command_ends_the_move(source: HandSource, commands: list[Command], cause: str) -> None:
    source.establish().send(("SET", "{}k", "v"), *commands)
    word, text = source.message()
    assert (word, cause in text.decode()) == (b"ABORT", True), text
    assert cause in source.has_failed()
    assert source.target.call("DBSIZE") == 0


@pytest.mark.slow
def test_bytes_that_are_no_command_end_the_move(source: HandSource) -> None:
    source.establish().link.sendall(b"hello\r\n")
    assert "not a command" in source.has_failed()


@pytest.mark.slow
def test_a_write_after_the_pause_ends_the_move(source: HandSource) -> None:
    source.establish().end_snapshot()
    source.pause()
    source.send(("SET", "{}k", 1), (*SYNCSLOTS, "FAILOVER-GRANTED"))
    assert "no more data" in source.has_failed()


@pytest.mark.slow
def test_commands_may_come_together_with_the_greeting(source: HandSource) -> None:
    data = encode("SET", source.tag + b"k1", 1) + encode("SET", source.tag + b"k2", 2)
    source.link.sendall(encode(*source.greeting) + data[:-5])
    assert source.link.reply() == b"OK"
    source.link.sendall(data[-5:])
    source.end_snapshot()
    assert stored_keys(source.replica) == 2


@pytest.mark.slow
def test_the_rules_of_the_links_user_hold(source: HandSource) -> None:
    source.target.call("ACL", "SETUSER", "mover", "on", "nopass", "+@all", "~*k1")
    source.link.call("AUTH", "mover", "")
    source.establish().send(("SET", "{}k1", 1), ("SET", "{}k2", 1))
    assert "'SET': NOPERM" in source.has_failed()


@pytest.mark.slow
def test_an_import_fails_when_only_its_own_keys_are_left_to_evict(source: HandSource) -> None:
    target = source.target
    target.call("SET", "{foo}k", 1)
    limit = int(target.info("memory")["used_memory"]) + 1_000_000
    target.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random")
    try:
        source.establish()
        with contextlib.suppress(ConnectionError):  # The target closes the link a second after its refusal.
            source.send(*[("SET", f"{{}}k{number}", bytes(1000)) for number in range(1500)])
        assert source.has_failed() == OUT_OF_MEMORY
        assert target.info("stats")["evicted_keys"] == "1"
    finally:
        target.call("CONFIG", "SET", "maxmemory", 0)


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True])
def test_the_link_waits_in_a_pause_of_writes(source: HandSource, is_killed: bool) -> None:
    target, client_id = source.target, source.link.call("CLIENT", "ID")
    source.establish()
    target.call("CONFIG", "RESETSTAT")
    target.call("CLIENT", "PAUSE", 60_000, "WRITE")
    source.send(("SET", "{}k", bytes(50_000)))
    eventually(lambda: int(target.info("stats")["total_net_input_bytes"]) > 50_000)
    assert stored_keys(target) == 0
    if is_killed:
        target.call("CLIENT", "KILL", "ID", client_id)
    target.call("CLIENT", "UNPAUSE")
    if is_killed:
        assert source.has_failed() == "Connection lost to source"
    else:
        source.end_snapshot()
    assert ("cmdstat_set" in target.info("commandstats")) != is_killed


@pytest.mark.slow
def test_debug_reload_ends_the_import(source: HandSource) -> None:
    source.establish().send(("SET", "{}k", 1))
    source.end_snapshot()
    source.target.call("DEBUG", "RELOAD")
    source.has_failed()


@pytest.mark.slow
def test_other_clients_cannot_send_messages_or_entries(source: HandSource) -> None:
    link = source.link
    assert "should only be used by slot migration clients" in str(link.ask(*SYNCSLOTS, "paused"))
    assert str(link.ask(*SYNCSLOTS, "NOSUCH")) == "ERR syntax error"
    assert link.ask(*SYNCSLOTS, "CAPA", "anything") == b"OK"
    link.call("MULTI")
    link.call(*source.greeting)
    assert isinstance(link.call("EXEC")[0], ReplyError)
    ping = line_command(format_entry(Entry(source.name, False, Phase.IMPORTING, 1, Peer(), 0)))
    assert link.call(*ping) == source.replica.call(*ping) == ping[1]
    assert link.call("EVAL", "return redis.call('PING', ARGV[1])", 0, ping[1]) == ping[1]
    assert source.job(source.target) == source.job(source.replica) == {}


@pytest.mark.slow
def test_the_link_waits_for_a_busy_script(source: HandSource) -> None:
    target = source.establish().target
    target.call("CONFIG", "SET", "busy-reply-threshold", 1)
    with target.raw() as runner, target.raw() as other:
        runner.send("EVAL", "while true do end", 0)
        eventually(lambda: str(other.ask("PING")).startswith("BUSY"))
        source.send(("SET", "{}k", 1))
        for _ in range(2):  # Each round trip takes an event-loop iteration.
            assert str(other.ask("PING")).startswith("BUSY")
        assert stored_keys(source.replica) == 0
        other.call("SCRIPT", "KILL")
        assert "killed" in str(runner.reply())
    target.call("CONFIG", "SET", "busy-reply-threshold", 5000)
    source.end_snapshot()
    assert stored_keys(source.replica) == 1


@pytest.mark.slow
@pytest.mark.newer_servers
def test_a_replica_follows_an_import_of_valkey_through_snapshot_stream_and_its_own_file() -> None:
    kinds: list[Kind] = ["valkey-9.1", "valkey-9.1", "valkey-9.1", "ours"]
    with new_cluster(kind=kinds, appendonly="yes") as cluster:
        source = HandSource(cluster.prevent_failovers())
        replica = source.replica
        with source.link:
            assert source.link.call(*source.greeting[:-2]) == b"OK"
            source.send((*SYNCSLOTS, "ACK"), ("SET", "{}k1", 1))
            eventually(lambda: stored_keys(replica) == 1)
            assert replica.call("DBSIZE") == 0
            source.target.call("DEBUG", "CHANGE-REPL-ID")
            source.target.call("CLIENT", "KILL", "TYPE", "replica")
            eventually(lambda: replica.log_text().count("Finished with success") == 2)
            source.send(("SET", "{}k2", 1))
            eventually(lambda: stored_keys(replica) == 2, ignore=(ReplyError,))
            eventually(lambda: replica.info()["aof_rewrite_in_progress"] == "0")
            assert replica.call("DBSIZE") == 0
            source.end_snapshot()
            source.pause()
            source.send((*SYNCSLOTS, "FAILOVER-GRANTED"))
            eventually(lambda: replica.call("DBSIZE") == 2)
        source.target.kill9()
        replica.restart()
        assert replica.call("DBSIZE") == 2
        assert "CRITICAL" not in replica.log_text()


@pytest.mark.slow
@pytest.mark.parametrize("file", ["aof base", "aof base of commands", "snapshot"])
def test_a_restart_finds_the_phase_that_fits_the_keys(file: str) -> None:
    directives = {"appendonly": "no" if file == "snapshot" else "yes", "appendfsync": "always"}
    directives["aof_use_rdb_preamble"] = "no" if file == "aof base of commands" else "yes"
    with new_cluster(**directives) as cluster:
        partial, complete = HandSource(cluster.prevent_failovers()), HandSource(cluster)
        target, replica = partial.target, partial.replica
        for source in (partial, complete):
            source.establish().send(("SET", "{}k", "v"))
            source.end_snapshot()
        for node in (replica, target) if file != "snapshot" else ():
            eventually(lambda node=node: node.call("BGREWRITEAOF"), ignore=(ReplyError,))  # type: ignore[misc]
            eventually(lambda node=node: node.info()["aof_rewrite_in_progress"] == "0")  # type: ignore[misc]
        complete.pause()  # This entry follows the base.
        for node in (replica, target):
            if file == "snapshot":
                node.call("SAVE")
            node.kill9()
        partial.link.close()
        complete.link.close()

        replica.start()
        assert (replica.call("DBSIZE"), stored_keys(replica)) == (0, 2)
        target.start()
        link_is(replica, "up")
        for node in (target, replica):
            eventually(lambda node=node: partial.job(node).get(b"state") in (None, b"failed"))  # type: ignore[misc]
            assert node.call("DBSIZE") == 0
            eventually(lambda node=node: stored_keys(node) == 1)  # type: ignore[misc]
        assert b"[" not in target.call("CLUSTER", "NODES")
        cluster.wait_ok()
        with target.raw() as complete.link:
            assert complete.link.call(*SYNCSLOTS, "RESUME", *complete.greeting[3:]) == b"OK"
            assert complete.message() == [b"DONE"]
        assert target.call("GET", complete.tag + b"k") == b"v"
        assert replica.call("DBSIZE") == 1
