"""``doctor`` reports what refuses clients or bus links now."""

import attrs

from cluster.admin.connection import ErrorReply
from tests.admin.decisions import NOPERM, after_s, answers, down, fails, follows, marks, on, succeeds, table, terminal

DOCTOR = "doctor A"
FULL = {"maxmemory": 1000, "used_memory": 1100}
READ_ONLY = answers("ABC", "SET", NOPERM)


def calm(world):
    """Give each master a replica, and the output the brief format."""
    world.apply([follows("E", "B"), follows("F", "C"), terminal])


def refusing(count):
    return on("ABCEF", cluster_info={"cluster_token_refusals": count})


def verify(row):
    attrs.evolve(row, states=[calm, *row.states]).verify()


@table(
    succeeds("healthy", DOCTOR, answers("ABC", "SET", None)),
    fails("OOM", DOCTOR, answers("B", "SET", ErrorReply("OOM no")), says=["B refuses writes with OOM", "--by prefix"]),
    fails("MISCONF", DOCTOR, answers("B", "SET", ErrorReply("MISCONF no")), says="because it cannot save"),
    fails("NOREPLICAS", DOCTOR, answers("B", "SET", ErrorReply("NOREPLICAS no")), says="min-replicas-to-write"),
    fails("any other error", DOCTOR, answers("B", "SET", ErrorReply("READONLY no")), says="refuses writes: READONLY"),
    succeeds("slot has moved", DOCTOR, answers("B", "SET", ErrorReply("MOVED 1 x:1"))),
    fails("maxclients", DOCTOR, on("D", info={"maxclients": 9, "connected_clients": 9}), says="D refuses new clients"),
)
def test_doctor_fails_for_whatever_refuses_clients(row):
    verify(row)


@table(
    fails("noeviction", DOCTOR, READ_ONLY, on("B", info=FULL | {"maxmemory_policy": "noeviction"}), says="with OOM"),
    fails(
        "volatile without expiry",
        DOCTOR,
        READ_ONLY,
        on("B", info=FULL | {"maxmemory_policy": "volatile-lru"}, data={b"k": b"v"}),
        says="with OOM",
    ),
    succeeds("cache", DOCTOR, READ_ONLY, on("B", info=FULL | {"maxmemory_policy": "allkeys-lru"}, data={b"k": b"v"})),
    succeeds("replica ignores maxmemory", DOCTOR, READ_ONLY, on("D", info=FULL | {"maxmemory_policy": "noeviction"})),
    fails("AOF error", DOCTOR, READ_ONLY, on("B", info={"aof_last_write_status": "err"}), says="with MISCONF"),
    fails(
        "too few replicas",
        DOCTOR,
        READ_ONLY,
        on("ABCDEF", info={"min_slaves_good_slaves": 1}, settings={"min-replicas-to-write": "2"}),
        says="with NOREPLICAS",
    ),
)
def test_doctor_infers_refused_writes_for_a_user_that_may_not_write(row):
    verify(row)


@table(
    fails(
        "rising count",
        DOCTOR,
        marks("ABCEF", "D", "fail"),
        refusing(5),
        after_s(1, refusing(9)),
        says="refused between D and the other nodes",
        never_says="Start it",
    ),
    fails("old count", DOCTOR, marks("ABCEF", "D", "fail"), refusing(5), says="although it runs", never_says="refused"),
    fails("dead node", DOCTOR, marks("ABCEF", "D", "fail"), down("D"), says="Start it", never_says="no replica"),
)
def test_doctor_tells_refused_bus_links_from_a_dead_node(row):
    verify(row)
