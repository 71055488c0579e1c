"""Every finding of ``check``. tests/admin/decisions.py explains the rows."""

from __future__ import annotations

from cluster.admin.address import Address
from cluster.admin.connection import ErrorReply
from tests.admin.decisions import (
    BUSY,
    HOSTS,
    K0,
    NOPERM,
    SLOTS,
    Row,
    World,
    after,
    after_s,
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
    recovers,
    reports,
    succeeds,
    table,
    verbose_terminal,
)

CHECK = "check A"
DISAGREE, UNCOVERED = "Nodes don't agree", "Not all 16384 slots are covered"
NOT_SERVING = {"cluster_state": "fail"}
SHARD = follows("EF", "A")
OTHERS = ["shard of B is not durable", "shard of C is not durable"]
NO_MAJORITY = "The durable shard of A has no majority"
HIDDEN = ErrorReply("NOPERM this user has no permissions to run the 'cluster|getslotmigrations' command")


@table(
    succeeds(
        "healthy",
        CHECK,
        verbose_terminal,
        says=["All nodes agree", "open slots", "slots coverage", "All 16384 slots covered"],
        never_says="Try:",
        waits_s=0,
    ),
    succeeds("host and port", "check 10.0.0.1 7000", never_says="durable"),
    fails("no address", "check seven", says="Invalid arguments"),
    fails("uncovered slot", CHECK, owns(None, [16383]), verbose_terminal, says=[UNCOVERED, "fix A"], waits_s=0),
    fails("no slots", "check X", knows("XY", "XY"), verbose_terminal, says=[DISAGREE, UNCOVERED, "create X Y"]),
    fails(
        "single empty node", "check X", verbose_terminal, says=[UNCOVERED, "create X (other nodes)"], never_says="fix"
    ),
    fails(
        "only masters without slots answer",
        "check E",
        down("ABCD"),
        verbose_terminal,
        says=[UNCOVERED, "Left out: node", "doctor E"],
    ),
    fails("a replica names another owner", CHECK, owns("B", [0], seen_by="D"), says=DISAGREE),
    fails(
        "migrating slot",
        CHECK,
        on("A", migrating={0: "B"}),
        says=["A has slots in migrating state 0", "slots are open: 0"],
    ),
    fails(
        "importing slot",
        CHECK,
        on("E", importing={1: "A"}),
        says=["E has slots in importing state 1", "slots are open: 1"],
    ),
    succeeds("replica repeats open slots", CHECK, on("D", migrating={0: "B"}, importing={1: "B"})),
    fails("master is down", CHECK, down("C"), says=[UNCOVERED, "Left out: node C"]),
    fails("failed master with slots", CHECK, down("C"), marks("A", "C", "fail"), says=[UNCOVERED, "Left out: node C"]),
    fails("replica is down", CHECK, down("D"), says="Left out: node D"),
    succeeds(
        "failed replica", CHECK, down("D"), marks("A", "D", "fail"), says="D does not answer (Connection refused)"
    ),
    fails(
        "loading replica",
        CHECK,
        answers("D", "CLUSTER NODES", ErrorReply("LOADING")),
        says=["LOADING", "Unable to load info for node D", "Left out: node D"],
    ),
    fails(
        "master answers but is marked as failed",
        CHECK,
        marks("A", "C", "fail"),
        says=["C answers, but is marked as failed", UNCOVERED],
    ),
    succeeds("handshake", CHECK, knows("A", "X"), marks("A", "X", "handshake"), down("X")),
    succeeds(
        "master serves late",
        CHECK,
        on("C", cluster_info=NOT_SERVING),
        after_s(4, recovers("C")),
        says="Waiting up to 10 seconds",
        waits_s=4,
    ),
    fails(
        "master never serves",
        CHECK,
        on("BC", cluster_info=NOT_SERVING),
        says=["B answers CLUSTERDOWN", "C answers CLUSTERDOWN"],
        waits_s=10,
    ),
    succeeds("only nodes without slots do not serve", CHECK, on("DE", cluster_info=NOT_SERVING), waits_s=0),
    succeeds("CLUSTER INFO is refused", CHECK, answers("B", "CLUSTER INFO", NOPERM), waits_s=0),
    succeeds("slot arrives during the check", CHECK, owns(None, [0]), after("F NODES", owns("B", [0]))),
    succeeds(
        "atomic migration",
        CHECK,
        atomic(),
        job("A", "B", range(2)),
        owns("B", [0], seen_by="A"),
        says="Slots [0-1] are being migrated atomically from A to B (snapshotting).",
    ),
    succeeds(
        "atomic migration that retries",
        CHECK,
        atomic(),
        job("A", "X", range(1), message=b"lost"),
        says="from A to #X (snapshotting: lost).",
    ),
    succeeds(
        "import that only its target lists",
        CHECK,
        atomic(),
        job("A", "B", range(1), operation=b"IMPORT"),
        says="Slots [0] are being migrated",
    ),
    fails(
        "disagreement beside an atomic migration",
        CHECK,
        atomic(),
        job("A", "B", range(2)),
        owns("B", [2], seen_by="C"),
        says=["being migrated", DISAGREE],
    ),
    succeeds(
        "ended migration before an open one",
        CHECK,
        atomic(),
        job("A", "B", range(1), "success"),
        job("A", "B", range(1, 2)),
        says="Slots [1] are being",
    ),
    succeeds(
        "migrations are hidden",
        CHECK,
        answers("B", "CLUSTER GETSLOT", HIDDEN),
        says="WARNING: B does not list its atomic slot migrations",
    ),
    fails(
        "busy master",
        CHECK,
        answers("B", "CLUSTER GETSLOT", BUSY),
        says="[ERR] B does not list its atomic slot migrations",
    ),
    fails(
        "replica failed a command",
        CHECK,
        on("D", info={"replica_failed_command": "json.set"}),
        says=["D could not run the command JSON.SET", "To repair it"],
    ),
    succeeds("former replica failed a command", CHECK, on("E", info={"replica_failed_command": "json.set"})),
    succeeds("replica refuses INFO", CHECK, answers("D", "INFO", NOPERM)),
)
def test_check_finds_problems_with_slots_and_nodes(row: Row) -> None:
    row.verify()


@table(
    fails(
        "reset node",
        CHECK,
        forgets("E", "ABCDF"),
        verbose_terminal,
        says=[
            DISAGREE,
            "E knows no other node, but 5 nodes still list it",
            "CLUSTER MEET A 17000",
            "CLUSTER FORGET #E",
        ],
        never_says="Try:",
    ),
    fails(
        "forgotten node",
        "check E",
        forgets("ABCDF", "E"),
        says=["E lists other nodes, but none of them lists it", "CLUSTER MEET A 17000"],
    ),
    succeeds("node that is meeting", "check E", forgets("ABCDF", "E"), knows("A", "X"), marks("A", "X", "handshake")),
    fails(
        "node with a new id",
        CHECK,
        down("E"),
        marks("B", "E", "noaddr"),
        says=["#E is still listed", "CLUSTER FORGET #E", "Left out: node E"],
    ),
    succeeds("node without address that answers", CHECK, marks("B", "E", "noaddr")),
)
def test_check_finds_one_sided_membership(row: Row) -> None:
    row.verify()


def on_one_host(world: World) -> None:
    world.nodes["D"].address = Address(HOSTS["A"], 7001)
    world.cluster.tunnels[Address("localhost", 7000)] = world.nodes["A"]


@table(
    succeeds(
        "three members",
        CHECK,
        SHARD,
        durable("ADE"),
        says=[
            "Check durable shards",
            "3 of 3 members. It survives the failure of 1",
            *OTHERS,
        ],
        never_says="It stops if host",
    ),
    succeeds(
        "two members on one host",
        "check localhost:7000",
        SHARD,
        durable("ADE"),
        on_one_host,
        says=["It stops if host 10.0.0.1 fails, which has 2", *OTHERS],
    ),
    succeeds(
        "four members",
        CHECK,
        SHARD,
        durable("ADEF"),
        says=["the failure of 1", *OTHERS],
    ),
    succeeds(
        "member does not work",
        CHECK,
        SHARD,
        durable("ADE"),
        reports("E", state="fail"),
        says=[
            "2 of 3 members. It stops if one",
            "Member #E does not work",
            "del-node A #E",
            *OTHERS,
        ],
    ),
    fails(
        "replica's disk fails",
        CHECK,
        SHARD,
        durable("ADE"),
        reports("E", state="disk-error", failing_files="aof"),
        says=["E cannot write its files (aof)", "free space", "2 of 3 members", *OTHERS],
    ),
    fails(
        "master's disk fails",
        CHECK,
        SHARD,
        durable("ADE"),
        reports("A", state="disk-error", failing_files="aof"),
        says=["A cannot write its files", *OTHERS],
        never_says="members",
    ),
    fails(
        "no majority",
        CHECK,
        SHARD,
        durable("AD", state="fail"),
        says=[NO_MAJORITY, "start its members; if most", *OTHERS],
    ),
    fails(
        "no majority for a failing disk",
        CHECK,
        durable("AD", state="fail"),
        reports("D", failing_files="aof"),
        says=["D cannot write", NO_MAJORITY, "repair the disks", *OTHERS],
    ),
    fails("sole member", CHECK, durable("A", state="fail"), says=[NO_MAJORITY, "add a replica", *OTHERS]),
    fails(
        "sole member is not elected",
        CHECK,
        durable("A", state="fail", elected="no"),
        says=[NO_MAJORITY, "replica with the most keys", *OTHERS],
    ),
    fails(
        "sole member with a replica that is ahead",
        CHECK,
        durable("A", state="fail"),
        reports("D", stopped="ahead"),
        says=["D has more data", "start the other members", NO_MAJORITY, "TAKEOVER to D", *OTHERS],
    ),
    fails(
        "shard was replaced",
        CHECK,
        durable("AD", state="fail"),
        owns("B", SLOTS["A"], seen_by="B"),
        says=[DISAGREE, NO_MAJORITY, "stop it, and keep its files", "keys from B", *OTHERS],
    ),
    fails(
        "shard lost some slots",
        CHECK,
        durable("AD", state="fail"),
        owns("B", [0], seen_by="B"),
        says=[DISAGREE, NO_MAJORITY, "where they reach B,", *OTHERS],
    ),
    fails(
        "removed member beside its master",
        CHECK,
        reports("D", stopped="removed"),
        says=["D was removed", "send it CLUSTER RESET", "A is not durable", *OTHERS],
    ),
    fails(
        "removed member without a master",
        CHECK,
        reports("E", stopped="removed"),
        says=["E was removed", "keep its files until", "A is not durable", *OTHERS],
    ),
    fails(
        "stopped master",
        CHECK,
        durable("AD", state="fail"),
        reports("A", stopped="superseded"),
        says=["A has stopped after a takeover", *OTHERS],
    ),
)
def test_check_reports_durable_shards(row: Row) -> None:
    row.verify()


def test_search_multiple_owners_finds_a_second_claim_and_a_key_in_the_last_slot() -> None:
    states = (
        apart,
        knows("AB", "AB"),
        owns("A", range(16384), seen_by="AB"),
        owns("B", [0], seen_by="B"),
        has("B", b"{6ZJ}"),
    )
    says = [DISAGREE, "Check for multiple", "Slot 0 has 2 owners", "Slot 16383 has 2 owners"]
    fails("", "check A --search-multiple-owners", *states, says=says, never_says="No multiple").verify()


def test_search_multiple_owners_accepts_the_keys_of_an_owner() -> None:
    states = owns("X", range(16384), seen_by="X"), has("X", K0)
    succeeds("", "check X --search-multiple-owners", *states, says="No multiple owners found").verify()


def test_search_multiple_owners_accepts_keys_on_both_ends_of_an_atomic_migration() -> None:
    states = atomic(), job("A", "B", range(1), looks=-99), has("AB", K0)
    says = ["Slots [0] are being migrated", "No multiple owners found"]
    succeeds("", "check A --search-multiple-owners", *states, says=says).verify()
