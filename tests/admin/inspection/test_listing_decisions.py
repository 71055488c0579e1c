"""``slowlog`` and ``bigkeys``: what they list, and what they leave out. See tests/admin/decisions.py."""

from __future__ import annotations

from cluster.admin.connection import ErrorReply
from tests.admin.decisions import (
    BUSY,
    K0,
    K1,
    K2,
    MEMBERS,
    NOPERM,
    Row,
    State,
    World,
    answers,
    down,
    fails,
    has,
    marks,
    on,
    succeeds,
    table,
)

HOSTILE, ESCAPED = b"\x1b[2J\n\xff", r"\x1b[2J\x0a\xff"
QUIET = answers(MEMBERS, "SLOWLOG", [])


def logs(name: str, *entries: tuple[int, bytes], client_name: bytes = b"worker") -> State:
    """Give a node slow log entries, each with its microseconds and its command."""
    reply = [[7, 1_800_000_000, us, text.split(b" "), b"10.9.9.9:50000", client_name] for us, text in entries]
    return answers(name, "SLOWLOG", reply)


def sized(name: str, key: bytes, size: int) -> State:
    return has(name, key, value=bytes(size))


@table(
    succeeds("no entries", "slowlog A", QUIET, says="No command slower"),
    succeeds(
        "slowest first, also of replicas",
        "slowlog A",
        QUIET,
        logs("A", (11_000, b"GET a"), (90_000, b"KEYS x")),
        logs("D", (50_000, b"HGETALL h")),
        says=["90000  2027-01-1", "A  10.9.9.9:50000  worker       KEYS x\n", "50000", "D ", "HGETALL h", "11000"],
    ),
    succeeds(
        "count keeps the slowest, not the newest",
        "slowlog A --count 1",
        QUIET,
        logs("B", (11_000, b"GET new"), (90_000, b"GET old")),
        says="GET old",
        never_says="GET new",
    ),
    succeeds(
        "arguments and client names stay text",
        "slowlog A",
        QUIET,
        logs("A", (11_000, b"GET " + HOSTILE), client_name=HOSTILE),
        says=f"{ESCAPED}  GET {ESCAPED}\n",
    ),
    succeeds("long command", "slowlog A", QUIET, logs("A", (1, b"DEL " + b"k" * 128)), says="k" * 93 + "...\n"),
    succeeds(
        "a node that is marked as failed may be the slow one",
        "slowlog A",
        QUIET,
        marks("A", "B", "fail"),
        logs("B", (20_000_000, b"KEYS x")),
        says=["B answers, but is marked as failed", "KEYS x"],
    ),
    fails(
        "unresponsive replica",
        "slowlog A",
        QUIET,
        down("D"),
        logs("A", (1, b"GET a")),
        says=["Left out: node D", "GET"],
    ),
    fails("no permission", "slowlog A", QUIET, answers("B", "SLOWLOG", NOPERM), says="Left out: node B: NOPERM"),
    fails(
        "invalid reply", "slowlog A", QUIET, answers("B", "SLOWLOG", [[1, 2]]), says="node B: Error: invalid SLOWLOG"
    ),
    fails("count of 0", "slowlog A --count 0", says="--count must be between 1 and 1000"),
)
def test_slowlog(row: Row) -> None:
    row.verify()


@table(
    succeeds("no keys", "bigkeys A", says="No key was found"),
    succeeds(
        "largest first, from masters only",
        "bigkeys A",
        sized("A", K0, 10),
        sized("A", K1, 300),
        sized("B", b"c", 20),
        sized("D", b"{06S}replica", 999),
        on("B", types={b"c": "hash"}),
        says=["300  string     1  A   0  {Qi}\n", "20  hash    7365  B   0  c\n", "10  string     0  A"],
        never_says="replica",
    ),
    succeeds("count", "bigkeys A --count 1", sized("A", K1, 9), sized("A", K0, 1), says="{Qi}", never_says="{06S}"),
    succeeds(
        "other database",
        "bigkeys A",
        on("A", settings={"cluster-databases": "4"}, other_databases={3: {K0: b"value"}}),
        says="5  string     0  A   3  {06S}",
    ),
    succeeds("names stay text", "bigkeys A", sized("A", K0 + HOSTILE, 1), says=f"{{06S}}{ESCAPED}\n"),
    succeeds(
        "key deleted meanwhile", "bigkeys A", has("A", K0, K1), answers("A", "MEMORY USAGE {Qi}", None), never_says="Qi"
    ),
    succeeds("unresponsive replica", "bigkeys A", down("D"), says="D does not answer"),
    fails(
        "slot moves meanwhile",
        "bigkeys A",
        has("A", K0, K1, K2),
        answers("A", "MEMORY USAGE {Qi}", ErrorReply("MOVED 1 10.0.0.2:7000")),
        says=["Left out: node A: some keys were not measured: MOVED 1", "{06S}", "{5L5}"],
    ),
    fails(
        "busy master", "bigkeys A", answers("A", "SCAN", BUSY), has("B", b"c"), says=["Left out: node A: BUSY", "7365"]
    ),
    fails("unresponsive master", "bigkeys A", down("B"), has("A", K0), says=["Left out: node B", "{06S}"]),
    fails(
        "failed master", "bigkeys A", marks("A", "B", "fail"), says=["B answers, but", "Left out: node B: it is marked"]
    ),
    fails("count above the limit", "bigkeys A --count 1001", says="--count must be between 1 and 1000"),
)
def test_bigkeys(row: Row) -> None:
    row.verify()


def test_bigkeys_lists_a_key_once_if_scan_repeats_it() -> None:
    world = World(())
    world.apply([has("A", K0), answers("A", "SCAN 0", [b"1", [K0]])])

    assert world.run("bigkeys A") == 0
    assert world.output.count("{06S}") == 1
