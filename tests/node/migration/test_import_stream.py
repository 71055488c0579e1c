"""The commands of a link: what one server in the test's process collects, another one runs."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, cast

import pytest

from cluster.base.compat.table import IN_ALL
from cluster.base.resp.replies import ReplyReader
from cluster.base.unexpected_exceptions import reraise
from cluster.node.migration.headroom import room_bytes
from cluster.node.migration.import_stream import OUT_OF_MEMORY, UNLISTED_WRITES, ImportStream
from cluster.node.migration.libraries import commands_for
from cluster.node.migration.slot_writes import SlotWrites
from cluster.slots.hashing import key_slot
from cluster.slots.migration_effects import Link
from cluster.store.persistence.chunks import CHUNK_BYTES, chunk_command, read_chunk
from cluster.store.persistence.slot_snapshot import PAYLOAD_BYTES_MAX, SlotSnapshotRequest, write_slots
from tests.store.persistence.kernel import with_kernel
from tests.support.differential.changes import REQUESTS
from tests.support.sessions import ServerHarness
from tests.support.wire import Argument, encode

SLOT = 1 << key_slot(b"t")
RIGHTS = ("on", "nopass", "~*", "+select", "+function|load", "+@write")
"""The documented rights for the commands after the greeting."""
LATER_WRITES = """
PFADD {t}count a; PFCOUNT {t}count; HSETEX {t}fields EX 1000 FIELDS 2 a 1 b 2; HPERSIST {t}fields FIELDS 1 a
HGETEX {t}fields EX 500 FIELDS 1 a; HGETDEL {t}fields FIELDS 1 b; MSETEX 1 {t}several 1 EX 1000; VADD {t}v VALUES 1 1 e
XADD {t}x IDMP p m * f v; XGROUP CREATE {t}x g $; XREADGROUP GROUP g history STREAMS {t}x 0
XREADGROUP GROUP g empty STREAMS {t}x >; XCLAIM {t}x g claimant 0 9-9; XAUTOCLAIM {t}x g automatic 0 0
XREADGROUP GROUP g blocked BLOCK 0 STREAMS {t}x >
"""


def library(version: int, name: str = "shop") -> str:
    return f"#!lua name={name}\nredis.register_function('{name}', function() return {version} end)"


class Node:
    """A server with tables for slots, and one link for the slot of {t}."""

    def __init__(self, bench: ServerHarness) -> None:
        self.bench, self.server, self.client = bench, bench.server, bench.connect()
        self.server.keyspace.has_slots = True
        for database in self.server.keyspace.databases:
            database.table = database._new_table()
        self.link = Link("name", SLOT, "peer", is_hashslot=True, takes_data=True)

    @property
    def warnings(self) -> list[str]:
        return [line for line in Path(self.server.settings.logfile).read_text().splitlines() if " # " in line]

    def call(self, *words: Argument) -> Any:
        reader = ReplyReader()
        reader.feed(self.client.ask(*words))
        return reader.gets()

    def take(self, data: bytes, *, is_restricted: bool = False, rules: tuple[str, ...] = ()) -> str:
        """Run the bytes of a source. Return the cause that ends the move, or nothing."""
        client = self.bench.connect()
        if is_restricted:
            login = ("ACL", "SETUSER", "mover", *RIGHTS, *rules), ("AUTH", "mover", "")
            assert client.pipeline(*login) == b"+OK\r\n" * 2
        stream = ImportStream(self.server, client.session, self.link)
        for start in range(0, len(data), 16_384):
            stream.receive(data[start : start + 16_384])
            while stream.run_slice():
                pass
        return self.link.failure

    def facts(self) -> list[object]:
        """Return the digest, and the names of all consumers, which the digest does not cover."""
        found = [self.call("DEBUG", "DIGEST")]
        for key in sorted(self.call("SCAN", 0, "COUNT", 1000, "TYPE", "stream")[1]):
            for group in self.call("XINFO", "GROUPS", key):
                found.append([consumer[1] for consumer in self.call("XINFO", "CONSUMERS", key, group[1])])
        return found


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Node]:
    with ServerHarness(logfile=str(tmp_path / "log")) as bench:
        yield Node(bench)


@pytest.mark.slow
@pytest.mark.parametrize("compat_mode", IN_ALL)
def test_every_write_and_every_type_arrive_with_the_documented_rights(compat_mode: str) -> None:
    flushes = (b"FLUSHDB", b"FLUSHALL", b"SWAPDB")
    requests = [request for request in REQUESTS if request[0] not in flushes]
    later = [tuple(request.split()) for request in LATER_WRITES.strip().replace("\n", ";").split(";")]
    settings = {"compatible_with": compat_mode, "enable_debug_command": "yes"}
    with ServerHarness(**settings) as first, ServerHarness(**settings) as second, ServerHarness(**settings) as third:
        source, stream, snapshot = Node(first), list[bytes](), list[bytes]()
        writes = SlotWrites(source.server.commands, reraise)
        writes.add(source.link, stream.append)
        source.server.event_loop.export_writes = writes.feed
        source.server.conditions.refresh()
        client = first.connect()
        for request in (*requests, *later):
            if not client.ask(*request):  # It is blocked.
                client.close()
                client = first.connect()
        sum(write_slots(source.server.keyspace, SlotSnapshotRequest(SLOT), snapshot.append))

        assert encode("PFCOUNT", "{t}count") in stream
        for target, commands in ((Node(second), stream), (Node(third), snapshot)):
            assert target.take(b"".join(commands), is_restricted=True) == ""
            assert target.facts() == source.facts()
        user = next(user for user in target.server.acl.users() if user.name == b"mover")
        rows = target.server.commands.by_spelling.values()
        writes_with_keys = {row.name: row for row in rows if row.is_write and row.single_key}
        check = target.server.acl.check
        denied = {name for name, row in writes_with_keys.items() if check(user, row, [name, *[b"1"] * 9], 0)}
        assert denied <= set(UNLISTED_WRITES)


@pytest.mark.parametrize(
    ("compat_mode", "is_strict", "request_"),
    [
        ("valkey-9.1", False, "VADD {t}v VALUES 1 1 e"),
        ("valkey-9.1", False, "XDELEX {t}v IDS 1 1-1"),
        ("redis-7.0", True, "HPEXPIREAT {t}v 99999999999999 FIELDS 1 a"),
        ("redis-8.0", True, "MSETEX 2 {t}u a {t}v b"),
        ("redis-8.0", False, "DELIFEQ {t}v a"),
    ],
)
def test_command_of_another_compatibility_mode_needs_the_permission_to_set_its_keys(compat_mode, is_strict, request_):
    for rules, is_allowed in (((), True), (("-set",), False), (("resetkeys", "~{t}u", "~2"), False)):
        with ServerHarness(compatible_with=compat_mode, strict_compatibility=is_strict) as bench:
            failure = Node(bench).take(encode(*request_.split()), is_restricted=True, rules=rules)

            assert (failure == "") if is_allowed else ("NOPERM" in failure)


@pytest.mark.slow
@pytest.mark.parametrize(
    "words", [("FUNCTION", "LOAD", "REPLACE"), ("FUNCTION", "LOAD"), ("CLUSTER", "SYNCSLOTS", "LIBRARY")]
)
def test_the_target_takes_missing_libraries_and_keeps_its_own(target: Node, words: tuple[str, ...]) -> None:
    target.client.pipeline(("FUNCTION", "LOAD", library(2)), ("FUNCTION", "LOAD", library(1, "same")))
    assert target.take(b"".join(encode(*words, library(1, name)) for name in ("shop", "same", "new"))) == ""
    assert [target.call("FCALL", name, 0) for name in ("shop", "same", "new")] == [2, 1, 1]


def test_a_source_loads_only_what_the_target_is_known_to_lack(target: Node) -> None:
    source, codes = target, {name: library(1, name).encode() for name in ("shop", "same", "new")}
    source.client.pipeline(*(("FUNCTION", "LOAD", code) for code in codes.values()))
    present = {b"shop": library(2).encode(), b"same": codes["same"]}

    assert commands_for(source.server, present) == encode("FUNCTION", "LOAD", codes["new"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "expiry", "evicts"),
    [
        ("allkeys-lru", (), True),
        ("volatile-ttl", ("EX", 1000), True),
        ("volatile-lru", (), False),
        ("noeviction", ("EX", 1000), False),
    ],
)
def test_a_full_target_evicts_its_own_keys_as_its_policy_allows(
    target: Node, policy: str, expiry: tuple[Argument, ...], evicts: bool
) -> None:
    value = bytes(10_000)
    target.client.pipeline(*(("SET", f"{{own}}{number}", value, *expiry) for number in range(300)))
    limit = target.server.memory.used_bytes() + 100_000
    target.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy)
    target.server.keyspace.hide(SLOT)
    room = room_bytes(target.server)
    assert room is not None and (1_500_000 < room < 3_000_000 if evicts else room < 200_000)

    failure = target.take(b"".join(encode("SET", f"{{t}}{number}", value, *expiry) for number in range(150)))

    assert failure == ("" if evicts else OUT_OF_MEMORY)
    assert target.server.keyspace.size_of(SLOT).keys == (150 if evicts else 0)
    assert target.call("DBSIZE") in (range(50, 150) if evicts else (300,))


@pytest.mark.parametrize("steps", ["PAUSED", "SNAPSHOT-EOF SNAPSHOT-EOF", "SNAPSHOT-EOF FAILOVER-GRANTED"])
def test_a_step_out_of_order_ends_the_move(target: Node, steps: str) -> None:
    failure = target.take(b"".join(encode("CLUSTER", "SYNCSLOTS", step) for step in steps.split()))
    assert failure == f"The source has sent an unexpected '{steps.rsplit(maxsplit=1)[-1]}'"


@pytest.mark.ci
@pytest.mark.parametrize("build", [with_kernel, contextlib.nullcontext])
@pytest.mark.release(except_for=["with_kernel"])
def test_snapshot_in_chunks_arrives_with_all_values_and_expiry_times(build: Any) -> None:
    settings = {"enable_debug_command": "yes"}
    with (
        build(),
        ServerHarness(**settings) as first,
        ServerHarness(**settings) as second,
        ServerHarness(**settings) as third,
    ):
        source, target, replica, snapshot, stream = Node(first), Node(second), Node(third), list[bytes](), list[bytes]()
        target.server.event_loop.export_writes = lambda writes: stream.extend(encode(*words) for _, words in writes)
        target.server.conditions.refresh()
        for number in range(40):
            source.client.pipeline(
                *(("SET", f"{{t}}text{number}", "x" * 20 * number, "EX", 100), ("INCRBY", f"{{t}}{number}", -number)),
                *(
                    ("HSET", f"{{t}}hash{number}", *range(2 + 4 * number)),
                    ("XADD", f"{{t}}stream{number}", "*", "f", "v"),
                ),
                *((name, f"{{t}}{name}{number}", *range(2 + 150 * number)) for name in ("SADD", "ZADD", "RPUSH")),
            )
        request = SlotSnapshotRequest(SLOT, in_chunks=True)
        assert sum(write_slots(source.server.keyspace, request, snapshot.append)) == 280

        assert b"CHUNK" in b"".join(snapshot) and b"\r\nSET\r\n" not in b"".join(snapshot)
        assert target.take(b"".join(snapshot)) == "" and target.link.keys == 280
        assert target.facts() == source.facts() and target.call("TTL", "{t}text1") == 100
        assert b"CHUNK" not in b"".join(stream) and replica.take(b"".join(stream)) == ""
        assert replica.facts() == source.facts() and replica.call("TTL", "{t}text1") == 100


@pytest.mark.parametrize(("size", "is_chunk"), [(100, True), (1000, False)])
def test_snapshot_has_long_strings_as_commands(target: Node, size: int, is_chunk: bool) -> None:
    target.client.pipeline(*(("SET", f"{{t}}{number}", "x" * size) for number in range(50)))
    snapshot: list[bytes] = []
    assert sum(write_slots(target.server.keyspace, SlotSnapshotRequest(SLOT, in_chunks=True), snapshot.append)) == 50
    assert (b"CHUNK" in b"".join(snapshot)) is is_chunk


@pytest.mark.slow
def test_chunks_that_the_table_encodes_are_bounded_and_have_each_key_once() -> None:
    with with_kernel(), ServerHarness() as bench:
        source, snapshot = Node(bench), list[bytes]()
        texts = {b"{t}%d" % number: b"x" * (number % 300) for number in range(1000)}
        source.client.pipeline(*(("SET", *pair) for pair in texts.items()), ("SET", "{other}", "v"))
        assert (
            sum(write_slots(source.server.keyspace, SlotSnapshotRequest(SLOT, in_chunks=True), snapshot.append)) == 1000
        )

        reader, found = ReplyReader(), []
        reader.feed(b"".join(snapshot))
        for _ in snapshot:
            _name, key, _ttl, payload, *_options = cast("list[bytes]", reader.gets())
            assert key in texts and len(payload) < CHUNK_BYTES + 500
            found += read_chunk(payload, source.server.settings, has_crc=False)
        assert sorted(found) == sorted((*pair, None) for pair in texts.items())


def test_chunk_with_a_key_of_another_slot_ends_the_migration(target: Node) -> None:
    assert "CROSSSLOT" in target.take(encode(*chunk_command(b"{t}", b"\0\3{t}\1v\0\3{u}\1v")))
    assert target.call("DBSIZE") == 0


@pytest.mark.parametrize(("rule", "is_offered"), [("+restore", True), ("-restore", False)])
def test_chunks_are_offered_only_if_the_user_may_run_restore(target: Node, rule: str, is_offered: bool) -> None:
    target.client.pipeline(("ACL", "SETUSER", "mover", *RIGHTS, rule), ("AUTH", "mover", ""))
    assert ImportStream(target.server, target.client.session, target.link).takes_chunks() is is_offered


def _snapshot_of(source: Node) -> bytes:
    snapshot: list[bytes] = []
    sum(write_slots(source.server.keyspace, SlotSnapshotRequest(SLOT, in_chunks=True), snapshot.append))
    return b"".join(snapshot)


@pytest.mark.ci
def test_migration_sends_a_medium_hash_and_a_stream_with_pending_entries_as_one_restore_each() -> None:
    with ServerHarness(enable_debug_command="yes") as first, ServerHarness(enable_debug_command="yes") as second:
        source, target = Node(first), Node(second)
        source.client.pipeline(
            ("HSET", "{t}hash", *(f"{number:020}" for number in range(4000))),
            ("PEXPIRE", "{t}hash", 5),
            *(("XADD", "{t}stream", f"{number}-1", "f", "v") for number in range(1, 200)),
            ("XGROUP", "CREATE", "{t}stream", "g", 0),
            ("XREADGROUP", "GROUP", "g", "c", "COUNT", 50, "STREAMS", "{t}stream", ">"),
            ("XDEL", "{t}stream", "3-1"),
        )
        snapshot = _snapshot_of(source)
        assert snapshot.count(b"$7\r\nRESTORE\r\n") == 2 and b"XADD" not in snapshot and b"HMSET" not in snapshot

        second.clock.pass_ms(10)  # Only the source decides that a key has expired.
        assert target.take(snapshot + encode("PERSIST", "{t}hash")) == ""

        assert target.call("HLEN", "{t}hash") == 2000
        request = "XINFO", "STREAM", "{t}stream", "FULL", "COUNT", 0
        assert target.call(*request) == source.call(*request)


@pytest.mark.slow
def test_migration_sends_a_collection_above_the_payload_limit_as_commands(target: Node) -> None:
    target.client.pipeline(("RPUSH", "{t}list", *["x"] * 100, "y" * PAYLOAD_BYTES_MAX, *["x"] * 100))

    snapshot = _snapshot_of(target)

    assert b"RPUSH" in snapshot and b"RESTORE" not in snapshot
