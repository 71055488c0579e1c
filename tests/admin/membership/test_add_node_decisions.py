"""The checks and refusals of ``add-node``. tests/admin/decisions.py explains the rows."""

from __future__ import annotations

from cluster.admin.connection import ErrorReply
from tests.admin.decisions import (
    ANY,
    BUSY,
    NOPERM,
    Row,
    after,
    after_s,
    answers,
    down,
    durable,
    fails,
    follows,
    knows,
    on,
    owns,
    recovers,
    succeeds,
    table,
)

ADDS = "X FUNCTION RESTORE ; X MEET A"


@table(
    succeeds("master", "add-node X A", sends=ADDS, says="New node added correctly"),
    succeeds(
        "replica",
        "add-node X A --slave",
        sends="X MEET A; X REPLICATE #B",
        says=["selected master B", "added correctly"],
    ),
    succeeds(
        "replica of a named master",
        "add-node X A --master-id C",
        sends="X MEET A; X REPLICATE #C",
        never_says="selected",
    ),
    fails("named master is a replica", "add-node X A --master-id D", says="No such master ID D"),
    fails("named master is unknown", "add-node X A --master-id 9999", says="No such master ID 9999"),
    fails("node knows another", "add-node X A", knows("X", "Y"), says="X is not empty"),
    fails("node is down", "add-node X A", down("X"), says=["Could not connect", "can't connect to node X"]),
    fails("swapped addresses", "add-node A X", says=["X is not in a cluster", "add-node X A"]),
    fails("single node with slots", "add-node A X", owns("X", [0], seen_by="X"), never_says="swapped"),
    fails("single node that answers", "add-node A X", knows("X", "Y"), down("Y"), never_says="swapped"),
    fails("nodes without slots", "add-node A X", knows("XY", "XY"), never_says="swapped"),
    fails("open slot", "add-node X A --master-id B", on("A", migrating={0: "B"})),
    succeeds(
        "open slot and a sole durable member",
        "add-node X A --master-id B",
        on("A", migrating={0: "B"}),
        durable("B"),
        on("X", settings={"durable-writes": "no"}, ignores_gossip=True),
        after("X REPLICATE", durable("BX")),
        sends="X MEET A; X REPLICATE #B",
        says="has other problems",
    ),
    fails(
        "sole durable member with a rival",
        "add-node X A --master-id B",
        owns("E", [6000], seen_by="E"),
        durable("B"),
        on("X", settings={"durable-writes": "no"}),
    ),
    fails("owners never arrive", "add-node X A", on("X", ignores_gossip=True), sends=ADDS, says="did not join"),
    succeeds(
        "node does not serve",
        "add-node X A",
        on("X", cluster_info={"cluster_state": "fail"}),
        sends=ADDS,
        says="is not serving yet",
    ),
    fails(
        "another master by now",
        "add-node X A --slave",
        on("X", cluster_info={"cluster_state": "fail"}),
        after_s(1, follows("X", "C"), recovers("X")),
        sends=ANY,
        says="X is no longer a replica of B",
    ),
    fails(
        "functions are refused",
        "add-node X A",
        answers("X", "FUNCTION RESTORE", NOPERM),
        sends="X FUNCTION RESTORE ",
        says="NOPERM",
    ),
    fails(
        "functions are hidden",
        "add-node X A",
        answers("A", "FUNCTION", NOPERM),
        sends="X MEET A",
        says=["Failed retrieving", "Left out: library *"],
        never_says="added correctly",
    ),
    fails(
        "a master hides its libraries",
        "add-node X A",
        answers("B", "FUNCTION", NOPERM),
        sends=ADDS,
        says="Left out: library *",
    ),
    succeeds(
        "a master has no functions",
        "add-node X A",
        answers("B", "FUNCTION", ErrorReply("ERR unknown command")),
        sends=ADDS,
    ),
    succeeds(
        "usual version of a library",
        "add-node X A",
        on("AEF", libraries={b"lib": b"lib 1"}),
        on("BC", libraries={b"lib": b"lib 2"}),
        sends="X FUNCTION RESTORE ; X FUNCTION LOAD REPLACE lib 2; X MEET A",
    ),
    fails(
        "busy node does not list its users",
        "add-node X A",
        answers("X", "ACL", BUSY),
        sends=ADDS,
        says="Left out: user *",
    ),
    succeeds("users are hidden", "add-node X A", answers("X", "ACL", NOPERM), sends=ADDS),
)
def test_add_node_adds_only_an_empty_node_to_a_healthy_cluster(row: Row) -> None:
    row.verify()
