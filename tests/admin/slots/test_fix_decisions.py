"""Every check, refusal and question of ``fix``. tests/admin/decisions.py explains the rows."""

from __future__ import annotations

from cluster.admin.connection import ErrorReply
from tests.admin.decisions import (
    ANY,
    BUSY,
    IDS,
    K0,
    K1,
    K2,
    K3,
    NOPERM,
    SLOTS,
    Row,
    State,
    World,
    after,
    answers,
    apart,
    atomic,
    down,
    durable,
    fails,
    follows,
    forgets,
    has,
    job,
    knows,
    marks,
    on,
    owns,
    succeeds,
    table,
)

FIX, INSISTS = "fix A", "fix A --fix-with-unreachable-masters"
NO_KEYS, ONE_NODE, SEVERAL = "no keys across the cluster", "keys in just one node", "keys in multiple nodes"
CHANGED = "Slots or roles changed while fix was checking them"
UNCOVERED = owns(None, [1])
SMALL = forgets("ABCD", "EF")
"""A cluster without the masters that have no slots."""


def migration(source: str = "A", target: str = "B") -> State:
    return lambda world: world.apply([on(source, migrating={0: target}), on(target, importing={0: source})])


def three_kinds(world: World) -> None:
    """Leave slot 1 without an owner and without keys, slot 2 with keys on B, and slot 3 with keys on B and C."""
    world.apply([SMALL, owns(None, [1, 2, 3]), has("B", K2, K3, K3 + b"2"), has("C", K3 + b"3")])


@table(
    succeeds("healthy", FIX, says="keys in 5 masters"),
    fails("no timeout", "fix A --timeout 0", says="at least 1 millisecond"),
    fails("no pipeline", "fix A --pipeline 0", says="at least 1 key"),
    succeeds("smallest timeout and pipeline", "fix A --timeout 1 --pipeline 1"),
    fails(
        "node awaits its assignment",
        "fix X",
        on("X", cluster_info={"cluster_members_state": "empty"}),
        says=["X has cluster-members", "doctor X"],
    ),
    fails("master is down", FIX, down("C"), says="Fixing slots coverage with 1 unreachable masters"),
    fails(
        "master is down beside an open slot", FIX, down("C"), migration(), says="Fixing open slots with 1 unreachable"
    ),
    fails("master is marked as failed", FIX, marks("A", "C", "fail"), says=["C answers, but", "with 1 unreachable"]),
    fails(
        "durable master without majority",
        FIX,
        migration(),
        durable("AD", state="fail"),
        says=["shard of A has no majority", "check A"],
    ),
    fails(
        "sole durable member",
        FIX,
        migration(),
        durable("C", state="fail"),
        says=["shard of C has no majority", "Add a replica first"],
    ),
    fails(
        "sole durable member is not elected",
        FIX,
        migration(),
        durable("C", state="fail", elected="no"),
        says=["no majority", "check C"],
    ),
    fails("busy master", FIX, migration(), answers("C", "CLUSTER INFO", BUSY), says="BUSY"),
    fails("keys cannot be counted", FIX, UNCOVERED, answers("F", "CLUSTER COUNT", NOPERM), says="NOPERM"),
    fails(
        "target is down",
        FIX,
        migration(target="E"),
        down("E"),
        says=["Cannot fix [0]: E, the target of the migration, does not answer", "Start E again. Then"],
    ),
    fails(
        "target with a replica is down",
        INSISTS,
        migration(target="E"),
        down("E"),
        follows("F", "E"),
        says=["E, the target", "its replica F take over"],
    ),
    fails(
        "durable owner is down",
        "fix B --fix-with-unreachable-masters",
        owns("B", range(1, 5461)),
        down("A"),
        durable("AD"),
        says=["Cannot fix [0]: A, the owner", "its replica D"],
    ),
    fails(
        "no master answers",
        "fix D --fix-with-unreachable-masters",
        apart,
        knows("D", "A"),
        follows("D", "A"),
        down("A"),
        says="no master answers",
    ),
    fails(
        "target is unknown to the source",
        FIX,
        migration(),
        on("A", outdated_roles={IDS["B"]: IDS["C"]}),
        says="A does not know B as a master",
    ),
    fails(
        "target lacks a database",
        FIX,
        migration(),
        on("A", settings={"cluster-databases": "3"}, other_databases={2: {K0: b"v"}}),
        says=["A has keys in database 2, which B", "cluster-databases 3"],
    ),
    fails(
        "target's replica lacks a database",
        FIX,
        migration("B", "A"),
        on("AB", settings={"cluster-databases": "2"}),
        on("B", other_databases={1: {K0: b"v"}}),
        owns("B", [0]),
        says="B has keys in database 1, which D",
    ),
    fails(
        "durable source names a former master",
        FIX,
        migration(target="E"),
        on("A", migrating={0: "F"}),
        follows("F", "E"),
        durable("AD"),
        says="A has not heard that E is the target",
    ),
    fails(
        "replaced master",
        FIX,
        migration(),
        owns("E", SLOTS["A"], seen_by="E"),
        says="A has not heard that E has replaced it",
    ),
    fails(
        "slot is claimed during the question",
        FIX,
        UNCOVERED,
        after("?", owns("F", [1], seen_by="F")),
        types=["yes"],
        says=CHANGED,
    ),
    fails(
        "slot is imported during the question",
        FIX,
        UNCOVERED,
        after("?", on("B", importing={1: "A"})),
        types=["yes"],
        says=CHANGED,
    ),
    fails(
        "slot is migrated during the question",
        FIX,
        UNCOVERED,
        after("?", on("B", migrating={1: "A"})),
        types=["yes"],
        says=CHANGED,
    ),
    fails("failover during the question", FIX, UNCOVERED, after("?", follows("D", None)), types=["yes"], says=CHANGED),
    fails(
        "atomic migration begins during the question",
        FIX,
        UNCOVERED,
        after("?", atomic(), job("A", "B", range(3))),
        types=["yes"],
        says=CHANGED,
    ),
    fails(
        "busy master after the question",
        FIX,
        UNCOVERED,
        after("?", answers("B", "CLUSTER GETSLOT", BUSY)),
        types=["yes"],
        says="BUSY",
    ),
    fails("--yes is no answer", "fix A --yes", UNCOVERED, says=[NO_KEYS, "No answer"]),
    fails(
        "some name an owner that is down",
        FIX,
        migration(),
        owns("C", [0], seen_by="B"),
        owns("E", [0], seen_by="D"),
        down("E"),
        says="Cannot fix [0]: E, the owner",
    ),
)
def test_fix_refuses_before_any_change(row: Row) -> None:
    row.verify()


SLOT_1, SLOT_2 = "A ADDSLOTS 1; A BUMPEPOCH", "B ADDSLOTS 2; B BUMPEPOCH"
SLOT_3 = (
    "C SETSLOT 3 NODE #B; B ADDSLOTS 3; B BUMPEPOCH; C SETSLOT 3 IMPORTING #B; C MIGRATE B KEYS {4Iu}3; "
    "C SETSLOT 3 STABLE; A SETSLOT 3 NODE #B; C SETSLOT 3 NODE #B"
)


@table(
    fails(
        "no, no, no",
        FIX,
        three_kinds,
        types=["no"] * 3,
        says=[
            "Fixing slots coverage",
            f"{NO_KEYS}:\n[1]",
            f"{ONE_NODE}:\n[2]",
            f"{SEVERAL}:\n[3]",
            "Still not covered: [1-3]",
        ],
    ),
    fails(
        "yes, no, no",
        FIX,
        three_kinds,
        types=["yes", "no", "no"],
        sends=SLOT_1,
        says=["Covering slot 1 with A", "Still not covered: [2-3]"],
    ),
    fails(
        "no, yes, no",
        FIX,
        three_kinds,
        types=["no", "yes", "no"],
        sends=SLOT_2,
        says=["Covering slot 2 with B", "Still not covered: [1],[3]"],
    ),
    fails(
        "no, no, yes",
        FIX,
        three_kinds,
        types=["no", "no", "yes"],
        sends=SLOT_3,
        says=["Covering slot 3 moving keys to B", "Still not covered: [1-2]"],
    ),
    succeeds("yes, yes, yes", FIX, three_kinds, types=["yes"] * 3, sends=ANY, never_says="Fixing multiple"),
    fails("y", FIX, UNCOVERED, types=["y"], says="Still not covered: [1]"),
    fails("keys on three masters", FIX, UNCOVERED, has("ABC", K1), types=["no"], says=[SEVERAL, "Still not covered"]),
    succeeds(
        "other slots change during the question",
        FIX,
        UNCOVERED,
        after("?", atomic(), job("A", "B", range(5, 6), looks=-99)),
        types=["yes"],
        sends=SLOT_1,
        says="Covering slot 1",
    ),
    fails(
        "slots of a master that is down",
        INSISTS,
        owns("B", range(10923, 16383)),
        down("C"),
        types=["no"],
        says=[NO_KEYS, "Still not covered: [16383]"],
    ),
)
def test_fix_covers_only_the_slots_that_the_user_accepts(row: Row) -> None:
    row.verify()


HANDS_OVER = "B SETSLOT 0 NODE #B; A SETSLOT 0 NODE #B; C SETSLOT 0 NODE #B; A SETSLOT 0 STABLE; B SETSLOT 0 STABLE"
TELLS = "B SETSLOT 0 NODE #A; C SETSLOT 0 NODE #A"
RETURNS = f"B MIGRATE A KEYS {{06S}}; B SETSLOT 0 STABLE; {TELLS}"


@table(
    succeeds(
        "migration is finished",
        FIX,
        SMALL,
        migration(),
        has("A", K0),
        sends=f"A MIGRATE B KEYS {{06S}}; {HANDS_OVER}",
        says=[
            "Fixing open slot 0",
            "Set as migrating in: A",
            "Set as importing in: B",
            "Case 1: Moving slot 0 from A to B",
        ],
        never_says="Fixing slots coverage",
    ),
    succeeds(
        "source's copy wins",
        FIX,
        SMALL,
        migration(),
        has("A", K0),
        has("B", K0, value=b"old"),
        sends=f"A MIGRATE B KEYS {{06S}}; A MIGRATE B REPLACE KEYS {{06S}}; {HANDS_OVER}",
        says=["Target key exists", "Replacing target keys"],
    ),
    succeeds(
        "keys in database 1",
        FIX,
        SMALL,
        migration(),
        on("AB", settings={"cluster-databases": "2"}),
        on("A", other_databases={1: {K0: b"v"}}),
        sends=f"A MIGRATE B  1 60000 KEYS {{06S}}; {HANDS_OVER}",
    ),
    succeeds(
        "target has keys but does not import",
        FIX,
        SMALL,
        on("A", migrating={0: "B"}),
        has("B", K0),
        sends=f"B SETSLOT 0 IMPORTING #A; {HANDS_OVER.removesuffix('; B SETSLOT 0 STABLE')}",
    ),
    succeeds(
        "target knows nothing",
        FIX,
        SMALL,
        on("A", migrating={0: "B"}),
        sends=f"A SETSLOT 0 STABLE; {TELLS}",
        says="Case 4: Closing slot 0 on A",
        never_says="Set as importing",
    ),
    succeeds(
        "another master imports",
        FIX,
        SMALL,
        migration(),
        on("C", importing={0: "A"}),
        sends=f"{HANDS_OVER}; C SETSLOT 0 STABLE",
        says=["Case 3: Moving slot 0 from A to B", "Setting 0 as STABLE in C"],
    ),
    succeeds(
        "only another master imports",
        FIX,
        SMALL,
        on("A", migrating={0: "B"}),
        on("C", importing={0: "A"}),
        sends=f"A SETSLOT 0 STABLE; C SETSLOT 0 STABLE; {TELLS}",
        says="Case 3: Closing slot 0",
    ),
    succeeds(
        "keys return to the owner",
        FIX,
        SMALL,
        on("B", importing={0: "A"}),
        has("B", K0),
        sends=RETURNS,
        says=["Found keys about slot 0 in non-owner node B", "Case 2"],
    ),
    succeeds(
        "equal copy is deleted",
        FIX,
        SMALL,
        on("B", importing={0: "A"}),
        has("AB", K0),
        sends=RETURNS.replace("; ", "; B UNLINK {06S}; ", 1),
        says="Found keys",
    ),
    fails(
        "different copy stays",
        FIX,
        SMALL,
        on("B", importing={0: "A"}),
        has("A", K0),
        has("B", K0, value=b"old"),
        sends=RETURNS,
        says=["Found keys", "Left out: key {06S}: it stays on B, because the owner A"],
    ),
    succeeds(
        "sole shard with a plain port keeps the slot",
        FIX,
        SMALL,
        owns("A", range(16384)),
        on("D", info={"hashslot_plain_port": 1}),
        migration(),
        has("B", K0),
        sends=f"A SETSLOT 0 STABLE; {RETURNS}",
        says=["Found keys", "Case 2"],
    ),
    succeeds(
        "second claimant gives up first",
        FIX,
        SMALL,
        on("A", migrating={0: "C"}),
        owns("B", [0], seen_by="B"),
        sends=f"B DELSLOTS 0; B SETSLOT 0 NODE #A; A BUMPEPOCH; A SETSLOT 0 STABLE; B SETSLOT 0 STABLE; {TELLS}",
        says="Configuring A as the slot owner",
    ),
    succeeds(
        "open slot without an owner needs no question",
        FIX,
        SMALL,
        owns(None, [0], seen_by="A"),
        on("A", migrating={0: "B"}),
        sends=f"A ADDSLOTS 0; A BUMPEPOCH; A SETSLOT 0 STABLE; {TELLS}",
        says="Configuring A as the slot owner",
    ),
    succeeds("replaced master is down", FIX, SMALL, knows("ABCD", "E"), down("E"), migration(), sends=HANDS_OVER),
    succeeds(
        "target is given up",
        INSISTS,
        SMALL,
        knows("ABCD", "E"),
        migration(target="E"),
        down("E"),
        sends=f"A SETSLOT 0 STABLE; {TELLS}",
        says="Abandoning the keys of slot 0 that have moved to E",
    ),
    succeeds(
        "former replica has replaced the target",
        FIX,
        SMALL,
        knows("ABCD", "EF"),
        on("A", migrating={0: "E"}),
        down("E"),
        has("F", K0),
        on("F", info={"master_replid2": "0a"}),
        sends=ANY,
        says="Case 1: Moving slot 0 from A to F",
    ),
    fails(
        "a master with keys that was no replica",
        FIX,
        on("A", migrating={0: "E"}),
        down("E"),
        has("F", K0),
        on("F", info={"master_replid2": "00"}),
        says="E, the target",
    ),
    succeeds(
        "source becomes a replica",
        FIX,
        SMALL,
        migration(),
        after("B SETSLOT 0 NODE", follows("A", "B"), owns("B", SLOTS["A"])),
        sends=HANDS_OVER,
    ),
    succeeds("only a disagreement", FIX, owns("B", [0], seen_by="C"), waits_s=0),
    succeeds("atomic migration", FIX, atomic(), job("A", "B", range(2)), says="Leaving [0-1] alone"),
    succeeds(
        "sole shard without a plain port gives it", FIX, SMALL, owns("A", range(16384)), migration(), sends=HANDS_OVER
    ),
    succeeds(
        "so does one of several shards with a plain port",
        FIX,
        SMALL,
        on("A", info={"hashslot_plain_port": 1}),
        migration(),
        sends=HANDS_OVER,
    ),
    succeeds(
        "target lacks the database of another slot",
        FIX,
        SMALL,
        on("A", migrating={0: "B"}),
        has("B", K0),
        on("A", settings={"cluster-databases": "2"}, other_databases={1: {K1: b"v"}}),
        sends=ANY,
    ),
    succeeds(
        "keys return in batches",
        "fix A --pipeline 1",
        SMALL,
        on("B", importing={0: "A"}),
        has("B", K0, K0 + b"2"),
        sends=f"B MIGRATE A KEYS {{06S}}; {RETURNS.replace('{06S}', '{06S}2')}",
        says=["Found keys", "from B to A: ..\n"],
    ),
    succeeds(
        "claimant has given up meanwhile",
        FIX,
        SMALL,
        on("A", migrating={0: "C"}),
        owns("B", [0], seen_by="B"),
        answers("B", "CLUSTER DELSLOTS", ErrorReply("ERR Slot 0 is already unassigned")),
        sends=ANY,
        says="Configuring A",
    ),
    succeeds(
        "importing master gets a slot without an owner",
        FIX,
        SMALL,
        owns(None, [0]),
        on("B", importing={0: "A"}),
        has("B", K0),
        sends="B ADDSLOTS 0; B BUMPEPOCH; B SETSLOT 0 STABLE; A SETSLOT 0 NODE #B; C SETSLOT 0 NODE #B",
        says="Configuring B",
    ),
    succeeds(
        "import ends during an earlier repair",
        FIX,
        SMALL,
        UNCOVERED,
        on("B", importing={0: "A"}),
        has("B", K0),
        after("A BUMPEPOCH", on("B", importing={})),
        types=["yes"],
        sends=f"{SLOT_1}; B SETSLOT 0 IMPORTING #A; {RETURNS}",
        says="Found keys",
    ),
)
def test_fix_closes_open_slots(row: Row) -> None:
    row.verify()


@table(
    fails(
        "claim is refused",
        FIX,
        UNCOVERED,
        answers("A", "CLUSTER ADDSLOTS", NOPERM),
        types=["yes"],
        sends=SLOT_1,
        says="NOPERM",
    ),
    fails(
        "claimant does not give up",
        FIX,
        on("A", migrating={0: "C"}),
        owns("B", [0], seen_by="B"),
        answers("B", "CLUSTER DELSLOTS", NOPERM),
        sends="B DELSLOTS 0",
        says=["Configuring A", "NOPERM"],
    ),
    fails(
        "slot is not closed",
        FIX,
        on("A", migrating={0: "B"}),
        answers("A", "CLUSTER SETSLOT", NOPERM),
        sends="A SETSLOT 0 STABLE",
        says="NOPERM",
    ),
    fails(
        "target does not take the slot",
        FIX,
        migration(),
        answers("B", "CLUSTER SETSLOT", b"OK"),
        sends=ANY,
        says="B has not taken slot 0 yet",
        waits_s=5,
    ),
    fails(
        "slot stays open",
        FIX,
        on("A", migrating={0: "B"}),
        answers("A", "CLUSTER SETSLOT", b"OK"),
        sends=ANY,
        says="Still open: [0]",
    ),
    fails(
        "nodes keep disagreeing",
        FIX,
        owns("B", [0], seen_by="D"),
        on("D", ignores_gossip=True),
        says="Nodes still don't agree",
        waits_s=5,
    ),
    fails(
        "source does not serve",
        FIX,
        migration(),
        on("A", cluster_info={"cluster_state": "fail"}),
        says=["down for the moment", "A answers CLUSTERDOWN"],
        waits_s=30,
    ),
)
def test_fix_fails_if_a_problem_remains(row: Row) -> None:
    row.verify()
