"""Every check and refusal of ``replicate``. tests/admin/decisions.py explains the rows."""

from __future__ import annotations

from tests.admin.decisions import (
    BUSY,
    HASHSLOT,
    K0,
    K1,
    MEMBERS,
    NOPERM,
    VALKEY,
    Row,
    State,
    after,
    after_s,
    answers,
    ctrl_c,
    down,
    durable,
    fails,
    follows,
    forgets,
    has,
    marks,
    on,
    reports,
    succeeds,
    table,
    unsynced,
)

NEW, NEW_SENT = "replicate E A", "E REPLICATE #A"
SYNCED = on("E", info={"master_link_status": "up", "master_sync_in_progress": 0})
MOVE, MOVE_SENT = "replicate D B", "D REPLICATE #B"
SPARE = follows("F", "A")
"""A second replica of A, so that D is not its last."""
ONLY_COPY, SOLE_WRITES = "D may have the only copy of its shard's keys", "may have writes that no other node has"
REDIS_7, REDIS_8 = {"redis_version": "7.0.15"}, {"redis_version": "8.0.2"}
PLAIN = {"hashslot_plain_port": 6379}
CAN_BE_DURABLE = on(MEMBERS, settings={"durable-writes": "no"})


def typed(key: bytes, kind: str) -> State:
    return on("A", data={key: b"v"}, types={key: kind})


def expiring(*ttls: int) -> State:
    fields = {b"%d" % index: ttl for index, ttl in enumerate(ttls)}
    keyspace = {"db0": "keys=1,expires=0,avg_ttl=0,subexpiry=1"}
    return on("A", data={K0: b"v"}, types={K0: "hash"}, field_ttls={K0: fields}, info=REDIS_8 | keyspace)


def databases(names: str, count: int) -> State:
    return on(names, settings={"cluster-databases": str(count)})


IN_DATABASE_1 = on("A", settings={"cluster-databases": "4"}, other_databases={1: {K0: b"v"}})


@table(
    fails("no address", "replicate seven A", says="Invalid arguments"),
    fails("unknown id", "replicate E 9999", says=["No such master ID 9999", "To list the masters", "status E"]),
    fails("id that is too short", "replicate E aaa", says="No such master ID aaa"),
    fails(
        "master of another cluster",
        "replicate E X",
        says=["No such master", "Join them first", "meet X E", "replicate E X"],
    ),
    fails("node that knows no other", "replicate X #A", says=["No such master", "Join them first", "replicate X #A"]),
    fails("master is down", "replicate E B", down("B"), says=["No such master", "does not answer, or is marked"]),
    fails(
        "master is marked as failed",
        "replicate E B",
        marks("E", "B", "fail"),
        says=["B answers, but", "No such master", "or is marked as failed."],
    ),
    fails(
        "stranger beside a node that is down", "replicate E X", down("B"), says=["No such master", "Join them first"]
    ),
    fails("master is a replica", "replicate E D", says="D is not a master: it replicates #A"),
    fails("node has slots", "replicate B A", says="B is not empty!"),
    fails("node has keys", NEW, has("E", K0), sends=NEW_SENT, says="the node must be empty"),
    fails("node is its own master", "replicate E E", says="E cannot replicate itself"),
)
def test_replicate_refuses_wrong_roles(row: Row) -> None:
    row.verify()


@table(
    fails(
        "master is down",
        MOVE,
        has("D", K0),
        down("A"),
        says=[ONLY_COPY, "does not answer", "-h 10.0.0.4 -p 7000 CLUSTER RESET"],
    ),
    fails("master is empty", MOVE, has("D", K0), unsynced("D"), says=[ONLY_COPY, "has none"]),
    fails("other replica is empty", MOVE, has("D", K0), has("BC", K1), SPARE, down("A"), says=ONLY_COPY),
    fails("keys in database 1", MOVE, on("D", other_databases={1: {K0: b"v"}}), down("A"), says=ONLY_COPY),
    succeeds("replica is in sync", MOVE, has("D", K0), SPARE, sends=MOVE_SENT),
    succeeds("replica is empty", MOVE, SPARE, down("A"), sends=MOVE_SENT),
    succeeds(
        "master has keys",
        MOVE,
        has("AD", K0),
        SPARE,
        unsynced("D"),
        after(MOVE_SENT, on("D", info={"master_link_status": "up"})),
        sends=MOVE_SENT,
    ),
    succeeds("other replica has keys", MOVE, has("DF", K0), SPARE, down("A"), sends=MOVE_SENT),
    succeeds("master has no slots", MOVE, follows("D", "E"), has("D", K0), down("E"), sends=MOVE_SENT),
    succeeds(
        "same master",
        "replicate D A",
        has("D", K0),
        unsynced("D"),
        after("D REPLICATE", on("D", info={"master_link_status": "up"})),
        sends="D REPLICATE #A",
    ),
    fails(
        "durable shard without majority",
        MOVE,
        durable("ADF", state="fail"),
        has("AD", K0),
        unsynced("D"),
        says=[f"D {SOLE_WRITES}", "keep its directory", "CLUSTER RESET"],
    ),
    fails(
        "majority of another shard",
        MOVE,
        durable("ADF", state="fail"),
        durable("BE"),
        has("AD", K0),
        unsynced("D"),
        says=SOLE_WRITES,
    ),
    fails(
        "former durable master",
        "replicate E B",
        durable("EF", state="fail"),
        has("E", K0),
        unsynced("E"),
        says=f"E {SOLE_WRITES}",
        never_says="CLUSTER RESET",
    ),
    fails(
        "superseded member",
        MOVE,
        durable("AD"),
        reports("D", stopped="superseded"),
        has("AD", K0),
        says="D has stopped after a takeover",
    ),
    fails(
        "superseded member and its own master",
        "replicate D A",
        durable("AD"),
        reports("D", stopped="superseded"),
        has("AD", K0),
        says="D has stopped after a takeover",
    ),
    fails(
        "member that is ahead",
        MOVE,
        durable("AD"),
        reports("D", stopped="ahead"),
        has("AD", K0),
        says="D has more data",
    ),
    fails("busy member", MOVE, answers("D", "CLUSTER INFO", BUSY), says="BUSY"),
    succeeds(
        "removed member",
        MOVE,
        SPARE,
        durable("ADF", state="fail"),
        reports("D", stopped="removed"),
        has("AD", K0),
        unsynced("D"),
        after(MOVE_SENT, on("D", info={"master_link_status": "up"})),
        sends=MOVE_SENT,
    ),
    succeeds("empty member", MOVE, SPARE, durable("ADF"), reports("D", stopped="ahead"), sends=MOVE_SENT),
    succeeds(
        "member that follows its master", MOVE, SPARE, durable("ADF", state="fail"), has("AD", K0), sends=MOVE_SENT
    ),
    succeeds(
        "member of a shard with a majority",
        MOVE,
        SPARE,
        durable("ADF"),
        has("AD", K0),
        unsynced("D"),
        after(MOVE_SENT, on("D", info={"master_link_status": "up"})),
        sends=MOVE_SENT,
    ),
    succeeds(
        "new master may have the only copy of its own writes",
        NEW,
        CAN_BE_DURABLE,
        durable("AD", state="fail"),
        has("A", K0),
        unsynced("A"),
        after(NEW_SENT, durable("ADE")),
        sends=NEW_SENT,
    ),
)
def test_replicate_never_empties_the_only_copy_of_a_write(row: Row) -> None:
    row.verify()


@table(
    fails(
        "durable shard without majority",
        NEW,
        CAN_BE_DURABLE,
        durable("ADF", state="fail"),
        says=["cannot take a new member", "check A"],
    ),
    fails(
        "node without durable-writes",
        NEW,
        durable("AD"),
        says=["E does not support durable-writes", "-h 10.0.0.1 -p 7000 CONFIG SET durable-writes no"],
    ),
    fails("busy master", NEW, answers("A", "CLUSTER INFO", BUSY), says="BUSY"),
    succeeds(
        "durable shard", NEW, CAN_BE_DURABLE, durable("ADF"), after_s(5, durable("ADFE")), sends=NEW_SENT, waits_s=5
    ),
    fails(
        "durable shard takes no member",
        NEW,
        CAN_BE_DURABLE,
        durable("ADF"),
        sends=NEW_SENT,
        says="did not change its members",
    ),
    fails("no plain port", NEW, on("A", info=PLAIN), says="A has a plain port, and E has none"),
    fails(
        "plain port with fewer databases",
        NEW,
        on("AE", info=PLAIN),
        databases("A", 2),
        says="A has 2 databases, and E has only 1",
    ),
    succeeds("plain port with more databases", NEW, on("AE", info=PLAIN), databases("E", 2), sends=NEW_SENT),
    succeeds(
        "plain port with unknown databases", NEW, on("AE", info=PLAIN), answers("E", "CONFIG", NOPERM), sends=NEW_SENT
    ),
    succeeds("only the replica has a plain port", NEW, on("E", info=PLAIN), sends=NEW_SENT),
    fails(
        "keys in a missing database",
        NEW,
        IN_DATABASE_1,
        says=["A has keys in database 1, which E", "cluster-databases 4"],
    ),
    fails(
        "keys in a missing database without CONFIG",
        NEW,
        IN_DATABASE_1,
        answers("AE", "CONFIG", NOPERM),
        says=["in database 1", "cluster-databases 2"],
    ),
    succeeds("missing databases are empty", NEW, IN_DATABASE_1, databases("E", 2), sends=NEW_SENT),
    fails(
        "vector set",
        NEW,
        on("A", info=REDIS_8),
        on("E", info=REDIS_7),
        typed(b"elsewhere", "vectorset"),
        typed(K0, "vectorset"),
        says=["E (Redis 7.0.15) cannot read the data of A (Redis 8.0.2)", "is a vector set"],
    ),
    succeeds(
        "vector set in a slot of another master",
        NEW,
        on("A", info=REDIS_8),
        on("E", info=REDIS_7),
        typed(b"foo", "vectorset"),
        sends=NEW_SENT,
    ),
    succeeds("vector set between equal servers", NEW, on("AE", info=REDIS_8), typed(K0, "vectorset"), sends=NEW_SENT),
    succeeds(
        "vector set between nodes of Hashslot", NEW, on("AE", info=HASHSLOT), typed(K0, "vectorset"), sends=NEW_SENT
    ),
    succeeds(
        "vector set from Redis to Hashslot",
        NEW,
        on("A", info=REDIS_8),
        on("E", info=HASHSLOT),
        typed(K0, "vectorset"),
        sends=NEW_SENT,
    ),
    fails(
        "JSON for a node without it",
        NEW,
        on("AE", info=HASHSLOT),
        on("A", info={"module": "name=ReJSON,ver=1"}),
        typed(K0, "ReJSON-RL"),
        says="cannot read the data of A (Hashslot): {06S} is",
    ),
    fails(
        "value of a module",
        NEW,
        on("A", info=REDIS_7, modules=("lua", "bf")),
        on("E", info=HASHSLOT),
        typed(K1, "list"),
        typed(K0, "MBbloom--"),
        says="{06S} is an array or has another type that Hashslot lacks",
    ),
    succeeds(
        "module without values",
        NEW,
        on("A", info=REDIS_7, modules=("bf",)),
        on("E", info=HASHSLOT),
        typed(K0, "list"),
        sends=NEW_SENT,
    ),
    fails(
        "array",
        NEW,
        on("A", info={"redis_version": "8.8.0"}),
        on("E", info=HASHSLOT),
        typed(K0, "array"),
        says="is an array",
    ),
    fails(
        "hash with a field that expires",
        NEW,
        on("E", info=REDIS_7),
        expiring(-1, 0),
        says=["{06S} has fields that expire", "HPERSIST"],
    ),
    fails(
        "such a hash on Hashslot",
        NEW,
        on("E", info=REDIS_7),
        expiring(5),
        on("A", info=HASHSLOT | {"db0": "keys=1"}),
        says="has fields that expire",
    ),
    fails(
        "such a hash for Valkey 8",
        NEW,
        on("E", info=VALKEY | {"valkey_version": "8.1.0"}),
        expiring(5),
        says="has fields that expire",
    ),
    succeeds("such a hash for Valkey 9", NEW, on("E", info=VALKEY), expiring(5), sends=NEW_SENT),
    succeeds("such a hash for Redis 7.4", NEW, on("E", info={"redis_version": "7.4.0"}), expiring(5), sends=NEW_SENT),
    succeeds("hash without such a field", NEW, on("E", info=REDIS_7), expiring(-1, -1), sends=NEW_SENT),
    fails("busy during the scan", NEW, on("E", info=REDIS_7), expiring(5), answers("A", "SCAN", BUSY), says="BUSY"),
    succeeds(
        "user may not scan", NEW, on("E", info=REDIS_7), expiring(5), answers("A", "SCAN", NOPERM), sends=NEW_SENT
    ),
)
def test_replicate_refuses_a_node_that_cannot_replace_the_master(row: Row) -> None:
    row.verify()


def waiting(port: int, state: str = "wait_bgsave") -> State:
    return on("A", info={"slave0": f"ip=10.0.0.5,port={port},state={state},offset=0"})


@table(
    succeeds(
        "by address", NEW, sends=NEW_SENT, says=["Configure node as replica of A", "[OK] E replicates A"], waits_s=0
    ),
    succeeds("by id", "replicate E #A", sends=NEW_SENT),
    succeeds("by the beginning of an id", "replicate E AAAA", sends=NEW_SENT),
    succeeds("by host", "replicate E 10.0.0.1", sends=NEW_SENT),
    succeeds("last replica", MOVE, sends=MOVE_SENT, says="D was the last replica of A"),
    succeeds("last replica that answers", MOVE, SPARE, down("F"), sends=MOVE_SENT, says="D was the last replica of A"),
    succeeds(
        "last replica of a master that is down", MOVE, down("A"), sends=MOVE_SENT, says="D was the last replica of A"
    ),
    succeeds("last replica of a master without slots", MOVE, follows("D", "E"), sends=MOVE_SENT),
    fails(
        "role is not taken",
        NEW,
        answers("E", "CLUSTER REPLICATE", b"OK"),
        sends=NEW_SENT,
        says="E did not become a replica of A",
        waits_s=10,
    ),
    succeeds(
        "short sync",
        NEW,
        unsynced("E"),
        after_s(9, on("E", info={"master_link_status": "up"})),
        sends=NEW_SENT,
        waits_s=9,
    ),
    succeeds(
        "long sync",
        NEW,
        unsynced("E"),
        on("E", info={"master_sync_in_progress": 1}),
        after_s(90, SYNCED),
        sends=NEW_SENT,
        waits_s=90,
    ),
    fails(
        "interrupted sync",
        NEW,
        unsynced("E"),
        waiting(7000),
        after_s(5, ctrl_c),
        sends=NEW_SENT,
        says=["cannot take over yet", "status E"],
    ),
    succeeds("waits for a snapshot", NEW, unsynced("E"), waiting(7000), after_s(40, SYNCED), sends=NEW_SENT),
    succeeds(
        "waits under its listening port",
        NEW,
        unsynced("E"),
        on("E", info={"tcp_port": 6379}),
        waiting(6379),
        after_s(40, SYNCED),
        sends=NEW_SENT,
    ),
    fails("another replica waits", NEW, unsynced("E"), waiting(7001), sends=NEW_SENT, says="gets no data from it"),
    fails(
        "another replica is online",
        NEW,
        unsynced("E"),
        waiting(7000, "online"),
        sends=NEW_SENT,
        says="gets no data from it",
    ),
    fails(
        "snapshot does not load",
        NEW,
        on("E", info={"replica_failed_snapshot": "Bad type."}),
        sends=NEW_SENT,
        says="E could not load the snapshot of its master: Bad type.",
    ),
    fails(
        "another master by now",
        NEW,
        unsynced("E"),
        after_s(1, follows("E", "B"), on("E", info={"master_link_status": "up"})),
        sends=NEW_SENT,
        says="E is no longer a replica of A",
    ),
    succeeds(
        "failover by now",
        NEW,
        unsynced("E"),
        after_s(1, follows("AE", "D"), follows("D", None), on("E", info={"master_link_status": "up"})),
        sends=NEW_SENT,
    ),
)
def test_replicate_confirms_the_new_role(row: Row) -> None:
    row.verify()


def test_replicate_completes_the_join_of_a_node_that_its_master_does_not_know() -> None:
    succeeds("", "replicate E B", forgets("ABCDF", "E"), sends="E MEET B; E REPLICATE #B").verify()
