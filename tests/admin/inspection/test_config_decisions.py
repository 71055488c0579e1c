"""The decisions of ``config get``, ``config set`` and ``set-timeout``, as a table."""

from __future__ import annotations

import attrs

from cluster.admin.connection import ErrorReply
from cluster.admin.passwords import shown_arguments
from tests.admin.decisions import (
    ANY,
    HASHSLOT,
    MEMBERS,
    NOPERM,
    Row,
    after,
    answers,
    ctrl_c,
    down,
    fails,
    on,
    succeeds,
    table,
)

ORDER = "DABCEF"
"""The replica is first."""
SET = "config set A hz 20"
SETTINGS = {"hz": "10", "maxmemory": "0", "masterauth": "", "requirepass": "", "cluster-node-timeout": "15000"}


def sent(names: str, command: str) -> str:
    return "; ".join(f"{name} CONFIG {command}" for name in names)


SAVED = f"{sent(ORDER, 'SET hz 20')}; {sent(ORDER, 'REWRITE')}"


@table(
    succeeds("get prints a common value once", "config get A HZ", says="hz 10\n", never_says=" on "),
    succeeds("get names nodes that differ", "config get A hz", on("AC", settings={"hz": "5"}), says="is 5 on A, C"),
    succeeds("get names unsaved", "config get A hz", on("B", info={"unsaved_directives": "hz"}), says="not saved on B"),
    succeeds("get names who lacks it", "config get A x", on("A", settings={"x": "1"}), says="x 1\n  missing on D"),
    succeeds(
        "get hides passwords",
        "config get A *",
        on("ABCD", settings={"masterauth": "secret"}),
        says=["masterauth '(redacted)'", "is '' on E, F"],
        never_says="secret",
    ),
    succeeds("get keeps a value text", "config get A hz", on(MEMBERS, settings={"hz": "\x1b[2J"}), never_says="\x1b"),
    fails("get of an unknown name", "config get A nothing", says="No node reveals"),
    fails("get leaves out a node that is down", "config get A hz", down("B"), says=["Left out: node B", "hz 10"]),
    fails("get leaves out a refusal", "config get A hz", answers("B", "CONFIG", NOPERM), says=["B refuses", "hz 10"]),
    succeeds("set applies, and then saves", SET, says=["hz 20", "[OK] Set on all 6"], sends=SAVED),
    succeeds(
        "set sends several values at once",
        f"{SET} maxmemory 5",
        says="hz 20\nmaxmemory 5",
        sends=SAVED.replace("hz 20", "hz 20 maxmemory 5"),
    ),
    fails("set needs all nodes", SET, down("F"), says="No answer from F"),
    fails("set refuses port", f"{SET} PORT 1", says="its own port"),
    fails("set refuses the token", "config set A cluster-token secret", says="do not reveal", never_says="secret"),
    fails("set refuses durable-writes", "config set A durable-writes yes", says="Only masters"),
    fails("set needs a value", f"{SET} maxmemory", says="with one value"),
    fails("set takes a name once", f"{SET} hz 30", says="each setting once"),
    fails("set needs the setting on all nodes", "config set A x 2", on("AD", settings={"x": "1"}), says="B has no set"),
    fails("set hides a split password", "config set A masterauth a secret b", says="no setting", never_says="secret"),
    succeeds("set takes a leading hyphen", "config set A masterauth -asecret", never_says="secret", sends=ANY),
    fails(
        "set hides a password in an error",
        "config set A masterauth secret",
        answers("D", "CONFIG SET", ErrorReply("ERR Invalid argument 'secret'")),
        says="D refuses",
        never_says="secret",
        sends=ANY,
    ),
    fails(
        "a refusal restores each node's own value",
        SET,
        on("A", settings={"hz": "5"}),
        answers("B", "CONFIG SET", NOPERM),
        says="B refuses: NOPERM no permissions. All nodes have their former values",
        sends=f"{sent('DAB', 'SET hz 20')}; D CONFIG SET hz 10; A CONFIG SET hz 5",
    ),
    fails(
        "a value that is not read back is restored",
        SET,
        answers("B", "CONFIG SET", b"OK"),
        says="B has accepted hz, but reports another value",
        sends=f"{sent(ORDER, 'SET hz 20')}; {sent('DACEF', 'SET hz 10')}",
    ),
    fails(
        "a node that cannot be restored is named",
        SET,
        after("A CONFIG SET", down("A")),
        says=["node A: it may keep", "The other nodes have their former values"],
        sends=ANY,
    ),
    fails(
        "a restore never removes a password",
        "config set A requirepass secret",
        on("ABCDEF", settings={"masterauth": "secret"}),
        answers("A", "CONFIG SET", NOPERM),
        says=["node D: it may keep", "A refuses"],
        sends=sent("DA", "SET requirepass secret"),
    ),
    succeeds("Ctrl-C does not split the cluster", SET, after("A CONFIG SET", ctrl_c), says="Stopping", sends=SAVED),
    succeeds(
        "a node without a file is named",
        SET,
        on("B", info={"config_file": ""}),
        says=["B has no configuration file", "not saved on B"],
        sends=SAVED.replace("B CONFIG REWRITE; ", ""),
    ),
    succeeds("argv wins", SET, on("B", info={"unsaved_directives": "hz"}), says="B has hz on its", sends=SAVED),
    fails("a failed save is left out", SET, answers("B", "CONFIG REWRITE", NOPERM), says="B: it has not", sends=SAVED),
    fails(
        "set-timeout restores too",
        "set-timeout A 5000",
        answers("A", "CONFIG SET", NOPERM),
        says="A refuses",
        sends=f"{sent('DA', 'SET cluster-node-timeout 5000')}; D CONFIG SET cluster-node-timeout 15000",
    ),
    fails(
        "set-timeout counts a node without a file, as redis-cli does",
        "set-timeout A 5000",
        on("B", info={"config_file": ""}),
        says=["*** New timeout", "B has no configuration file", "ERR setting node-timeout for B", "5 OK, 1 ERR"],
        sends=ANY,
    ),
    fails(
        "copy-config restores too",
        "copy-config A B C --setting hz",
        on("A", settings={"hz": "20"}),
        answers("C", "CONFIG SET", NOPERM),
        says="C refuses",
        sends=f"{sent('BC', 'SET hz 20')}; B CONFIG SET hz 10",
    ),
)
def test_config_decides(row: Row) -> None:
    usual = on(MEMBERS, settings=SETTINGS, info=HASHSLOT | {"config_file": "/redis.conf", "unsaved_directives": ""})
    attrs.evolve(row, states=[usual, *row.states]).verify()


PASSWORD = on("B", settings={"requirepass": "secret"})
ASKED = ["readable for all users", "/redis.conf on B"]
UNSAVED = [*ASKED, "it has not saved the change"]
WITHOUT_B = sent(ORDER.replace("B", ""), "REWRITE")


@table(
    succeeds("set saves without a password", SET, sends=SAVED, never_says="readable"),
    succeeds("set saves after consent", SET, PASSWORD, types=["yes"], says=ASKED, sends=SAVED),
    succeeds("set saves with --yes", f"{SET} --yes", PASSWORD, says=ASKED, sends=SAVED),
    fails("set after no", SET, PASSWORD, types=["no"], says=UNSAVED, sends=f"{sent(ORDER, 'SET hz 20')}; {WITHOUT_B}"),
    fails("set without an answer", SET, PASSWORD, says=UNSAVED, sends=f"{sent(ORDER, 'SET hz 20')}; {WITHOUT_B}"),
    fails("set of a first password", "config set A masterauth x", says=UNSAVED, sends=sent(ORDER, "SET masterauth x")),
    fails(
        "set-timeout",
        "set-timeout A 500",
        PASSWORD,
        says=[*ASKED, "New timeout set", "it has not saved the change"],
        sends=f"{sent(ORDER, 'SET cluster-node-timeout 500')}; {WITHOUT_B}",
    ),
    succeeds("Hashslot keeps its file private", SET, PASSWORD, on("B", info=HASHSLOT), sends=SAVED),
)
def test_config_rewrite_goes_to_redis_with_a_password_only_after_consent(row: Row) -> None:
    usual = on(MEMBERS, settings=SETTINGS | {"aclfile": "/users.acl"}, info={"config_file": "/redis.conf"})
    attrs.evolve(row, states=[usual, *row.states]).verify()


def test_config_set_hides_its_password_from_ps() -> None:
    words = ["config", "set", "10.0.0.1:7000", "hz", "20", "masterauth", "secret"]

    assert list(shown_arguments(words)) == [*words[:-1], "*"]
