"""Every check, refusal and question of ``reshard``. tests/admin/decisions.py explains the rows."""

from __future__ import annotations

from cluster.admin.connection import ErrorReply
from tests.admin.decisions import (
    ANY,
    BUSY,
    HASHSLOT,
    K0,
    K1,
    NOPERM,
    VALKEY,
    Row,
    State,
    World,
    after,
    answers,
    atomic,
    durable,
    fails,
    forgets,
    has,
    job,
    on,
    owns,
    succeeds,
    table,
    terminal,
    verbose_terminal,
)

ASKS = "reshard A --from A --to B --slots 2"
TWO, ONE = f"{ASKS} --yes", "reshard A --from A --to B --slots 1 --yes"
RANGES = "reshard A --to B --yes --ranges"
STARTS = "A MIGRATESLOTS SLOTSRANGE 0 1 NODE #B"
ATOMIC = atomic()
SMALL = forgets("ABCD", "EF")
OPENS = "B SETSLOT 0 IMPORTING #A; A SETSLOT 0 MIGRATING #B"
HANDS_OVER = "B SETSLOT 0 NODE #B; A SETSLOT 0 NODE #B; C SETSLOT 0 NODE #B"
BY_KEY = f"{OPENS}; A MIGRATE B KEYS {{06S}}; {HANDS_OVER}"
PROBLEMS, UNKNOWN, UNDER_WAY = "Please fix your cluster problems", "is not known or not a master", "is under way"
FALLS_BACK = "Migrating key by key instead of atomically"
NEEDS_ATOMIC = "is durable and needs atomic slot migration"
PLAIN = {"hashslot_plain_port": 6379}


@table(
    fails("open slot", TWO, on("C", importing={9: "A"}), says=[PROBLEMS, "fix A"], never_says="Ready"),
    fails("uncovered slot", TWO, owns(None, [9]), says=PROBLEMS),
    fails(
        "problem and an ended job",
        TWO,
        ATOMIC,
        job("A", "B", range(2), "failed"),
        owns(None, [9]),
        says=PROBLEMS,
        never_says="Ready",
    ),
    fails(
        "problem and a job of other shards",
        TWO,
        ATOMIC,
        job("C", "E", range(16383, 16384)),
        owns(None, [9]),
        says=PROBLEMS,
    ),
    fails("busy master", TWO, answers("C", "CLUSTER GETSLOT", BUSY), says="BUSY"),
    fails("no slots", "reshard A --slots 0", says="from 1 to 16384"),
    fails("too many slots", "reshard A --slots 16385", says="from 1 to 16384"),
    fails("unknown target", "reshard A --from A --to X --slots 1", says=f"(X) {UNKNOWN}"),
    fails("replica as target", "reshard A --from A --to D --slots 1", says=f"(D) {UNKNOWN}"),
    fails("replica as source", "reshard A --from A,D --to B --slots 1", says=f"(D) {UNKNOWN}"),
    fails(
        "target as only source",
        "reshard A --from B --to B --slots 1",
        says=["not possible to use the target", "No source nodes"],
    ),
    fails("source without slots", "reshard A --from E --to B --slots 1", says="have no slots"),
    fails("--ranges with --slots", f"{RANGES} 0 --slots 1", says="cannot be used"),
    fails("--ranges with --from", f"{RANGES} 0 --from A", says="cannot be used"),
    fails("invalid range", f"{RANGES} 0-16384", says="***"),
    fails("--ranges with an unknown target", "reshard A --to X --ranges 0", says=UNKNOWN),
    fails("answer no", ASKS, types=["no"], says=["Do you want to proceed", "Not accepted"]),
    fails("answer yes please", ASKS, types=["yes please"], says="Not accepted"),
    fails("no answer", ASKS, says="No answer"),
    fails(
        "largest number",
        "reshard A --from C --to B",
        types=["16385", "-1", "\N{ARABIC-INDIC DIGIT ONE}", "9" * 5000, "0016384", "no"],
        says=["only 5461 of 16384 slots, because the sources have no more", "Not accepted"],
    ),
    fails(
        "smallest number",
        "reshard A --from C --to B",
        types=["", "0", "1", "no"],
        says=["Ready to move 1 slots", "Not accepted"],
    ),
    fails(
        "rounding",
        "reshard A --from all --to E --slots 2",
        types=["no"],
        says=["only 1 of 2 slots, because of rounding", "Not accepted"],
    ),
    fails(
        "long plan on a terminal",
        "reshard A --to B --ranges 0-19,16383",
        terminal,
        types=["no"],
        says=[
            "5461 -> 5441",
            "Move 20 slots (0-19) from A to B.\nMove 1 slot (16383) from C to B.\nMove these slots?",
            "Not accepted",
        ],
    ),
    fails(
        "plan with --verbose",
        "reshard A --to B --ranges 0-19",
        verbose_terminal,
        types=["no"],
        says=["Moving slot 19 from #A\nDo", "Not accepted"],
    ),
    fails(
        "source has a job for another target",
        TWO,
        ATOMIC,
        job("A", "C", range(2)),
        says=[f"2 slots from A to C {UNDER_WAY}", "--to #C --ranges 0-1"],
    ),
    fails("source has a job with other slots", TWO, ATOMIC, job("A", "B", range(5, 6)), says=UNDER_WAY),
    fails("source has a job with a part of the slots", TWO, ATOMIC, job("A", "B", range(1)), says=UNDER_WAY),
    fails("target has a job", TWO, ATOMIC, job("B", "C", range(6000, 6001)), says=UNDER_WAY),
    fails("target gets other slots", TWO, ATOMIC, job("C", "B", range(16383, 16384)), says=UNDER_WAY),
    fails("source's replica is a job's target", TWO, ATOMIC, job("C", "D", range(16383, 16384)), says=UNDER_WAY),
    fails("sole shard with a plain port", TWO, owns("A", range(16384)), on("A", info=PLAIN), says="A has a plain port"),
    fails("its replica has a plain port", TWO, owns("A", range(16384)), on("D", info=PLAIN), says="D has a plain port"),
    fails(
        "durable source and --key-by-key",
        f"{TWO} --key-by-key",
        ATOMIC,
        durable("AD"),
        says=[f"A {NEEDS_ATOMIC}, but --key-by-key was given", "Omit that option"],
    ),
    fails(
        "durable target and an old source",
        TWO,
        atomic("B"),
        durable("B"),
        says=[f"B {NEEDS_ATOMIC}, but A does not support it", "hand-over"],
    ),
    fails(
        "keys in a missing database",
        TWO,
        ATOMIC,
        on("A", settings={"cluster-databases": "2"}, other_databases={1: {K0: b"v"}}),
        says="A has keys in database 1, which B",
    ),
    fails(
        "keys in a database that the target's replica lacks",
        "reshard A --from B --to A --slots 2",
        on("A", settings={"cluster-databases": "2"}),
        on("B", settings={"cluster-databases": "2"}, other_databases={1: {K0: b"v"}}),
        says="B has keys in database 1, which D",
    ),
    fails(
        "second source cannot move",
        f"{RANGES} 0,16383",
        ATOMIC,
        on("C", settings={"cluster-databases": "2"}, other_databases={1: {K0: b"v"}}),
        says="C has keys in database 1",
    ),
)
def test_reshard_refuses_before_any_change(row: Row) -> None:
    row.verify()


def server(name: str, version: str, rdb_version: int | None) -> State:
    """Let a node be a release of Redis, or of Valkey with a leading v. None: it lacks FUNCTION DUMP."""
    info = VALKEY | {"valkey_version": version[1:]} if version[0] == "v" else {"redis_version": version}
    dump = ErrorReply("ERR unknown command") if rdb_version is None else rdb_version.to_bytes(2, "little") + bytes(8)
    return on(name, info=info, replies={"FUNCTION DUMP": dump})


def formats(name: str, *states: State, is_readable: bool, sends: str = "") -> Row:
    if is_readable:
        return succeeds(name, ONE, SMALL, has("A", K0), *states, sends=ANY)
    return fails(name, ONE, SMALL, has("A", K0), *states, sends=sends, says="their formats differ")


TO_HASHSLOT = on("B", info=HASHSLOT)


@table(
    formats("newer to older Redis", server("A", "7.2.0", 11), server("B", "7.0.15", 10), is_readable=False),
    formats("older to newer Redis", server("A", "7.0.15", 10), server("B", "7.2.0", 11), is_readable=True),
    formats("one format", server("A", "8.0.2", 12), server("B", "7.4.0", 12), is_readable=True),
    formats("Redis 6 to 4", server("A", "6.2.0", None), server("B", "4.0.0", None), is_readable=False),
    formats("unknown format", server("A", "7.2.0", 11), server("B", "7.0.0", None), is_readable=True),
    formats("Redis 7.2 to Valkey 9", server("A", "7.2.0", 11), server("B", "v9.0.0", 80), is_readable=True),
    formats("Redis 8 to Valkey 9", server("A", "8.0.2", 12), server("B", "v9.0.0", 80), is_readable=False),
    formats(
        "relaxed Valkey",
        server("A", "8.0.2", 12),
        server("B", "v9.0.0", 80),
        on("B", settings={"rdb-version-check": "relaxed"}),
        is_readable=True,
    ),
    formats("Valkey 9 to a later one", server("A", "v9.0.0", 80), server("B", "v10.0.0", 81), is_readable=True),
    formats("Hashslot to Redis 7.0", on("A", info=HASHSLOT), server("B", "7.0.15", 10), is_readable=True),
    formats("Hashslot to Redis 6", on("A", info=HASHSLOT), server("B", "6.2.0", None), is_readable=False),
    formats("Redis 8.0 to Hashslot", server("A", "8.0.2", 12), TO_HASHSLOT, is_readable=True),
    formats("Valkey 9 to Hashslot", server("A", "v9.0.0", 80), TO_HASHSLOT, is_readable=True),
    formats("Redis 8.8 to Hashslot", server("A", "8.8.0", 14), TO_HASHSLOT, is_readable=True),
    formats("Redis 8.10 to Hashslot", server("A", "8.10.0", 15), TO_HASHSLOT, is_readable=True),
    formats("later Redis to Hashslot", server("A", "9.0.0", 18), TO_HASHSLOT, is_readable=False),
    succeeds("slots without keys", ONE, server("A", "7.2.0", 11), server("B", "7.0.15", 10), has("A", K1), sends=ANY),
    succeeds(
        "atomic migration",
        TWO,
        ATOMIC,
        server("A", "v9.0.0", 80),
        server("B", "7.0.15", 10),
        has("A", K0),
        sends=STARTS,
    ),
    fails(
        "vector set",
        TWO,
        ATOMIC,
        on("AD", info=HASHSLOT, types={K1: "vectorset"}),
        has("A", K1),
        server("B", "v9.0.0", 80),
        says="{Qi} is a vector set",
    ),
    fails(
        "value of a module",
        TWO,
        ATOMIC,
        server("A", "v9.0.0", 80),
        on("A", modules=("bf",), types={K1: "bloom"}),
        has("A", K1),
        TO_HASHSLOT,
        says="another type that Hashslot lacks",
    ),
)
def test_reshard_refuses_keys_that_the_target_cannot_read(row: Row) -> None:
    row.verify()


def stray(world: World) -> None:
    world.apply([SMALL, ATOMIC, on("AB", info=VALKEY), has("B", K0 + b"stray"), has("A", K0)])


def fails_with(failure: str, **fields: object) -> State:
    return after(STARTS, lambda world: world.nodes["A"].jobs[-1].update(fields), on("A", failure=failure))


@table(
    succeeds(
        "atomic",
        TWO,
        ATOMIC,
        has("A", K0, K0 + b"2"),
        sends=STARTS,
        says="Moving slot 0 from A to B: ..\nMoving slot 1 from A to B: \n",
        waits_s=0,
    ),
    succeeds("answer yes", ASKS, ATOMIC, types=["yes"], sends=STARTS),
    succeeds(
        "source named twice",
        "reshard A --from A,,#A,C --to B --slots 2 --yes",
        ATOMIC,
        sends="A MIGRATESLOTS SLOTSRANGE 0 0 NODE #B; C MIGRATESLOTS SLOTSRANGE 10923 10923 NODE #B",
    ),
    succeeds(
        "ranges without those that have arrived",
        "reshard A --yes --ranges 0-1,6000",
        ATOMIC,
        types=["B"],
        sends=STARTS,
        says="Ready to move 2 slots",
    ),
    succeeds("ranges that have all arrived", f"{RANGES} 6000", ATOMIC, says="Ready to move 0 slots"),
    succeeds("job of other shards", TWO, ATOMIC, job("C", "E", range(16383, 16384), looks=-99), sends=STARTS),
    succeeds("own open job", TWO, ATOMIC, job("A", "B", range(2)), says="Continuing an interrupted reshard: 2 of 2"),
    succeeds(
        "own open job and a problem",
        TWO,
        ATOMIC,
        job("A", "B", range(2)),
        on("C", importing={9: "A"}),
        says="Continuing",
    ),
    succeeds(
        "own granted job and --ranges",
        f"{RANGES} 0-1",
        ATOMIC,
        job("A", "B", range(2)),
        owns("B", [0, 1]),
        says="Ready to move 2 slots",
    ),
    succeeds("own cancelled job", TWO, ATOMIC, job("A", "B", range(2), "cancelled"), sends=STARTS),
    succeeds(
        "own finished job",
        TWO,
        ATOMIC,
        job("A", "B", range(2), "success"),
        owns("B", [0, 1]),
        sends="A MIGRATESLOTS SLOTSRANGE 2 3 NODE #B",
    ),
    succeeds(
        "second source was cancelled",
        "reshard A --from A,C --to B --slots 4 --yes",
        ATOMIC,
        job("A", "B", range(2), "success", create_time=1),
        owns("B", [0, 1]),
        job("C", "B", range(10923, 10925), "cancelled", create_time=1),
        sends="C MIGRATESLOTS SLOTSRANGE 10923 10924 NODE #B",
        says=["2 of 4 slots are left", "Ready to move 2 slots"],
    ),
    succeeds(
        "cancelled before the first source finished",
        "reshard A --from A,C --to B --slots 4 --yes",
        ATOMIC,
        job("A", "B", range(2), "success", create_time=2),
        owns("B", [0, 1]),
        job("C", "B", range(10923, 10925), "cancelled", create_time=1),
        sends="C MIGRATESLOTS SLOTSRANGE 10923 10925 NODE #B; A MIGRATESLOTS SLOTSRANGE 2 2 NODE #B",
    ),
    succeeds("plain port of one of several shards", TWO, ATOMIC, on("A", info=PLAIN), sends=STARTS),
    succeeds("plain port of another shard", TWO, ATOMIC, owns("A", range(16384)), on("B", info=PLAIN), sends=STARTS),
    succeeds("old source", ONE, SMALL, atomic("B"), has("A", K0), sends=BY_KEY, says="Moving slot 0 from A to B: .\n"),
    succeeds("old target", ONE, SMALL, atomic("A"), has("A", K0), sends=BY_KEY),
    succeeds("--key-by-key", f"{ONE} --key-by-key", SMALL, ATOMIC, has("A", K0), sends=BY_KEY),
    fails("old durable source", ONE, SMALL, durable("AD"), says=f"A {NEEDS_ATOMIC}"),
    succeeds("stray keys on Valkey", ONE, stray, sends=BY_KEY, says=f"{FALLS_BACK}, because B has keys in these slots"),
    succeeds(
        "stray keys after an ended job",
        ONE,
        stray,
        job("A", "C", range(9, 10), "failed"),
        sends=BY_KEY,
        says=FALLS_BACK,
    ),
    succeeds("keys of an open job are not stray", TWO, stray, job("A", "B", range(2)), says="Continuing"),
    succeeds("Hashslot looks for stray keys itself", TWO, stray, on("ABD", info=HASHSLOT), sends=STARTS),
    fails(
        "stray keys and a durable source", ONE, stray, durable("AD"), says=[NEEDS_ATOMIC, "--search-multiple-owners"]
    ),
    succeeds(
        "user may not start a job",
        TWO,
        ATOMIC,
        answers("A", "CLUSTER MIGRATESLOTS", NOPERM),
        sends=ANY,
        says=f"{FALLS_BACK}, because A refuses it",
    ),
    succeeds(
        "module of the source",
        TWO,
        ATOMIC,
        answers("A", "CLUSTER MIGRATESLOTS", ErrorReply("ERR module m does not support atomic slot migration")),
        sends=ANY,
        says="a module of A",
    ),
    succeeds(
        "module of the target",
        TWO,
        ATOMIC,
        fails_with("module m does not support atomic slot migration"),
        sends=ANY,
        says="a module of B",
    ),
    succeeds("no login at the target", TWO, ATOMIC, fails_with("NOAUTH"), sends=ANY, says="A cannot log in at B"),
    succeeds(
        "no permission at the target",
        TWO,
        ATOMIC,
        fails_with("NOPERM"),
        sends=ANY,
        says="masteruser of A lacks permissions at B",
    ),
    succeeds(
        "target reports stray keys",
        TWO,
        ATOMIC,
        fails_with("It has keys in these slots"),
        sends=ANY,
        says="B has keys in these slots already",
    ),
    succeeds(
        "missing library", TWO, ATOMIC, on("A", libraries={b"lib": b"lib 1"}), sends=f"B FUNCTION LOAD lib 1; {STARTS}"
    ),
    succeeds("replica is loading", TWO, ATOMIC, answers("D", "CLUSTER GETSLOT", ErrorReply("LOADING")), sends=STARTS),
    succeeds(
        "import of an unrelated job is no export",
        TWO,
        ATOMIC,
        job("B", "C", range(6000, 6001), operation=b"IMPORT", looks=-99),
        sends=STARTS,
    ),
)
def test_reshard_chooses_the_slots_and_the_method(row: Row) -> None:
    row.verify()
