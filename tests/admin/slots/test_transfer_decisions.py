"""The check of source and target that all commands share. tests/admin/decisions.py explains the rows."""

from __future__ import annotations

import pytest

from tests.admin.decisions import (
    ANY,
    HASHSLOT,
    K0,
    K1,
    Row,
    State,
    after,
    atomic,
    durable,
    fails,
    follows,
    has,
    on,
    owns,
    succeeds,
    table,
)
from tests.admin.slots.test_reshard_decisions import ATOMIC, FALLS_BACK, ONE, SMALL, STARTS, TWO, fails_with

VALKEY_9_1 = {"redis_version": "7.2.4", "valkey_version": "9.1.0"}
USES_MSETEX = {"cmdstat_msetex": "calls=1"}
SAVES, NEVER_SAVES, AOF = {"save": "3600 1"}, {"save": ""}, {"aof_enabled": 1}
NOT_DURABLE, NO_ROOM, UNSAVED = "is not durable", "B would need about 1212 bytes", "neither a replica nor an AOF"


def memory(name: str, used: int, limit: int = 0, policy: str = "noeviction") -> State:
    return on(name, info={"used_memory": used, "maxmemory": limit, "maxmemory_policy": policy})


def library(name: str, code: bytes) -> State:
    return on(name, libraries={b"lib": b"lib " + code})


KEYS = has("A", K0, value=bytes(100))
OBSTACLES = {
    NOT_DURABLE: [durable("AD")],
    NO_ROOM: [KEYS, memory("A", 5000), memory("B", 1000, 1211, "allkeys-lru")],
    "different code in the library lib": [library("A", b"1"), library("B", b"2")],
    "Clients use MSETEX on A": [on("ABCD", info=VALKEY_9_1), on("A", info=USES_MSETEX)],
    UNSAVED: [KEYS, on("A", info=AOF), on("B", settings=NEVER_SAVES)],
}
COMMANDS = {
    ONE: [],
    "rebalance A --weight A=0": [],
    "del-node C A --move-slots": [],
    "fix A": [on("A", migrating={0: "B"}), on("B", importing={0: "A"})],
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
@pytest.mark.parametrize("line", COMMANDS)
def test_every_command_that_moves_slots_refuses_before_its_first_change(line: str, obstacle: str) -> None:
    states = [SMALL, ATOMIC, owns("C", range(1, 5461)), *COMMANDS[line], *OBSTACLES[obstacle]]
    fails(line, line, *states, says=[obstacle, *["Still open: [0]"] * line.startswith("fix")]).verify()


@table(
    succeeds("durable target", TWO, ATOMIC, durable("AD"), durable("B"), sends=STARTS),
    succeeds("only the target is durable", TWO, ATOMIC, durable("B"), sends=STARTS),
    succeeds("slots that just fit", TWO, ATOMIC, KEYS, memory("A", 5000), memory("B", 1000, 1212), sends=STARTS),
    succeeds("empty slots for a full target", TWO, ATOMIC, memory("A", 5000), memory("B", 2000, 1000), sends=STARTS),
    fails(
        "two sources that fit only one by one",
        "reshard A --to B --ranges 0,1 --yes",
        ATOMIC,
        owns("C", [1]),
        has("A", K0, value=bytes(50)),
        has("C", K1, value=bytes(50)),
        memory("AC", 5000),
        memory("B", 1000, 1211),
        says=NO_ROOM,
    ),
    fails(
        "replica of the target has no room",
        TWO,
        ATOMIC,
        KEYS,
        follows("E", "B"),
        memory("A", 5000),
        memory("B", 1000),
        memory("E", 0, 1211),
        says="E would need about 1212 bytes",
    ),
    fails(
        "the remedy covers the whole shard",
        TWO,
        ATOMIC,
        KEYS,
        follows("E", "B"),
        memory("A", 5000),
        memory("BE", 1000, 1211),
        says=[NO_ROOM, "SET maxmemory 1515", "SET maxmemory 1515"],
    ),
    fails(
        "target evicts after all",
        TWO,
        ATOMIC,
        memory("B", 1000, 5000, "allkeys-lru"),
        after(STARTS, on("B", info={"evicted_keys": 3})),
        sends=STARTS,
        says="B has evicted 3 keys",
    ),
    succeeds(
        "a full cache and a new one of its size",
        TWO,
        ATOMIC,
        KEYS,
        memory("A", 200, 200, "allkeys-lru"),
        memory("B", 10, 200, "allkeys-lru"),
        sends=STARTS,
    ),
    succeeds("two full caches", TWO, ATOMIC, KEYS, memory("AB", 1000, 1000, "allkeys-lru"), sends=STARTS),
    fails(
        "a full cache and keys that must stay",
        TWO,
        ATOMIC,
        KEYS,
        memory("A", 5000),
        memory("B", 1000, 1000, "allkeys-lru"),
        says=NO_ROOM,
    ),
    succeeds("equal libraries", TWO, ATOMIC, library("AB", b"1"), sends=STARTS),
    fails(
        "two sources differ in a library",
        "reshard A --to B --ranges 0,16383 --yes",
        library("A", b"1"),
        library("C", b"2"),
        says=["C and A have different code", "copy-config C A --library=lib"],
    ),
    fails(
        "target refuses a library",
        TWO,
        ATOMIC,
        library("A", b"unfit"),
        sends="B FUNCTION LOAD lib unfit",
        says="B refuses the library lib",
    ),
    succeeds("Valkey without MSETEX", TWO, ATOMIC, on("ABD", info=VALKEY_9_1), sends=STARTS),
    succeeds("MSETEX on Hashslot", TWO, ATOMIC, on("ABD", info=VALKEY_9_1 | HASHSLOT | USES_MSETEX), sends=STARTS),
    fails("MSETEX key by key", f"{ONE} --key-by-key", on("AB", info=VALKEY_9_1 | USES_MSETEX), says="use MSETEX"),
    fails(
        "first MSETEX during the migration",
        TWO,
        ATOMIC,
        on("ABD", info=VALKEY_9_1),
        after(STARTS, on("A", info=USES_MSETEX)),
        sends=STARTS,
        says="Left out: node A",
    ),
    fails("Valkey and save points", TWO, ATOMIC, KEYS, on("AB", info=VALKEY_9_1, settings=SAVES), says=UNSAVED),
    succeeds(
        "Valkey and a target with a replica",
        TWO,
        ATOMIC,
        KEYS,
        follows("E", "B"),
        on("AB", info=VALKEY_9_1, settings=SAVES),
        sends=STARTS,
    ),
    succeeds("Valkey and an AOF", TWO, ATOMIC, KEYS, on("AB", info=VALKEY_9_1 | AOF), sends=STARTS),
    succeeds("Valkey without files", TWO, ATOMIC, KEYS, on("AB", info=VALKEY_9_1, settings=NEVER_SAVES), sends=STARTS),
    succeeds("Valkey without keys", TWO, ATOMIC, on("AB", info=VALKEY_9_1, settings=SAVES), sends=STARTS),
    succeeds("Redis with save points", ONE, KEYS, on("AB", settings=SAVES), sends=ANY),
    succeeds(
        "Hashslot waits for the snapshot",
        TWO,
        ATOMIC,
        KEYS,
        on("ABD", info=HASHSLOT, settings=SAVES),
        on("A", info=AOF),
        sends=STARTS,
    ),
    fails(
        "but not after falling back to key by key",
        TWO,
        ATOMIC,
        KEYS,
        on("ABD", info=HASHSLOT, settings=SAVES),
        on("A", info=AOF),
        fails_with("NOAUTH"),
        sends=STARTS,
        says=[FALLS_BACK, UNSAVED],
    ),
    succeeds(
        "Redis replica of the target",
        ONE,
        atomic("ABD"),
        follows("E", "B"),
        sends=ANY,
        says=f"{FALLS_BACK}, because the replica E",
    ),
    succeeds("Redis replica of the source", ONE, atomic("AB"), sends=ANY, says=f"{FALLS_BACK}, because the replica D"),
    succeeds(
        "Valkey replica of a Hashslot target",
        ONE,
        ATOMIC,
        follows("E", "B"),
        on("ABD", info=HASHSLOT),
        on("E", info=VALKEY_9_1),
        sends=ANY,
        says=f"{FALLS_BACK}, because the replica E",
    ),
    succeeds(
        "Valkey replica of a Hashslot source",
        ONE,
        ATOMIC,
        on("AB", info=HASHSLOT),
        on("D", info=VALKEY_9_1),
        sends=ANY,
        says=f"{FALLS_BACK}, because the replica D",
    ),
    fails(
        "Hashslot cannot wait for the snapshot of Valkey",
        TWO,
        ATOMIC,
        KEYS,
        on("AD", info=HASHSLOT | AOF),
        on("B", info=VALKEY_9_1, settings=SAVES),
        says=UNSAVED,
    ),
    succeeds(
        "Redis replica that cannot be elected",
        TWO,
        atomic("ABD"),
        follows("E", "B"),
        durable("B"),
        sends=STARTS,
    ),
    fails(
        "fix covers slots although another stays open",
        "fix A",
        SMALL,
        owns(None, [1]),
        *COMMANDS["fix A"],
        library("A", b"1"),
        library("B", b"2"),
        types=["yes"],
        sends=ANY,
        says=["different code", "Covering slot 1", "Still open: [0]"],
    ),
)
def test_slots_move_only_if_nothing_is_lost(row: Row) -> None:
    row.verify()
