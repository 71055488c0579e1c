"""The decisions of ``rolling-restart``, as a table. D, E and F are the replicas of A, B and C.

The operator's command appears among the changes as ``D RESTART``, and ``after`` can react to it.
"""

from __future__ import annotations

import os
from pathlib import Path

import attrs
import pytest

from cluster.admin.address import Address
from cluster.admin.connection import ErrorReply
from cluster.admin.membership import rolling_restart
from tests.admin.cluster_model import ModelCluster
from tests.admin.decisions import (
    ANY,
    HASHSLOT,
    IDS,
    MEMBERS,
    NOPERM,
    SLOTS,
    Row,
    State,
    World,
    after,
    after_s,
    answers,
    ctrl_c,
    down,
    durable,
    fails,
    follows,
    marks,
    on,
    owns,
    recovers,
    reports,
    succeeds,
    table,
    terminal,
    unsynced,
)
from tests.admin.fake_user import person_at

RUN = "rolling-restart A --command restart --wait 20 --yes"
STATE = "aaaaaaaa,bbbbbbbb,cccccccc"
RESUME = f"{RUN} --resume {STATE}"
HINT = f"repeat the command with: --resume {STATE}"
REPLICAS = "D RESTART; E RESTART; F RESTART"
TURN_OF = {one: f"{other} FAILOVER; {one} RESTART; {one} FAILOVER" for one, other in ("AD", "BE", "CF")}
MASTERS = "; ".join(TURN_OF.values())
ALL = f"{REPLICAS}; {MASTERS}"
SNAPSHOTS = on("AD", info={"aof_enabled": 0}, settings={"appendonly": "no", "appendfsync": "everysec"})
UNDO = "+aaaa0000+no+everysec"


def sets(name: str, appendonly: str = "yes", appendfsync: str = "always") -> str:
    return f"{name} CONFIG SET appendonly {appendonly}; {name} CONFIG SET appendfsync {appendfsync}"


def protected(master: str, replica: str, appendonly: str = "no") -> str:
    return f"{sets(master)}; {replica} RESTART; {sets(master, appendonly, 'everysec')}"


def all_protected(appendonly: str = "no") -> str:
    return ALL.replace("D RESTART", protected("A", "D", appendonly)).replace(
        "A RESTART", protected("D", "A", appendonly)
    )


def redis(world: World) -> None:
    for node in world.nodes.values():
        node.info = {name: value for name, value in node.info.items() if not name.startswith(("hashslot", "unsaved"))}


def fails_over(master: str, replica: str) -> State:
    return lambda world: world.apply([follows(replica, None), follows(master, replica), owns(replica, SLOTS[master])])


def moves(name: str) -> State:
    return on(name, address=Address("10.0.9.9", 7000))


def after_nodes(state: State) -> State:
    """Change the state after the next CLUSTER NODES."""
    return lambda world: world.events.append((lambda _: world.cluster.trace[-1][1] == [b"CLUSTER", b"NODES"], [state]))


def ends(command: str) -> State:
    """Let the operator's command have this result."""
    return lambda world: setattr(world, "result", command)


@pytest.mark.ci
@table(
    succeeds("replicas first, and masters return", RUN, says=["plan", f"{STATE}:#C", "[OK]"], sends=ALL),
    succeeds("the plan is confirmed", RUN.removesuffix(" --yes"), types=["yes"], sends=ALL),
    fails("the plan is declined", RUN.removesuffix(" --yes"), types=["no"], says="Not accepted"),
    fails("no command", "rolling-restart A", says="with --command"),
    fails("a master has no replica", RUN, follows("F", "A"), says="C has no replica that can take over"),
    fails("a node is down", RUN, down("F"), says="F does not answer", waits_s=0),
    fails("a slot is open", RUN, on("A", migrating={0: "B"}), says="slots are open", waits_s=0),
    fails("a replica stays out of sync", RUN, unsynced("E"), says="restart: E is not connected"),
    fails("a replica lags", RUN, on("B", info={"master_repl_offset": 7}), says="restart: E is 7 bytes behind"),
    fails("a node is suspected", RUN, marks("B", "F", "fail?"), says="restart: F is suspected"),
    fails("a bus link is missing", RUN, on("B", unlinked={IDS["F"]}), says="restart: F is not connected to all"),
    fails("a node refuses INFO", RUN, answers("E", "INFO", NOPERM), says=["E replied with error", "NOPERM"], waits_s=0),
    fails(
        "a replica saves less than its master",
        RUN,
        on("E", settings={"appendonly": "no"}),
        says=["E would replace B, but has weaker persistence", "B has no replica"],
    ),
    succeeds(
        "a master saves less than its replica",
        RUN,
        on("B", settings={"appendonly": "no"}),
        sends=ALL.replace("E RESTART", f"{sets('B')}; E RESTART; {sets('B', 'no')}"),
    ),
    fails("a setting is unsaved", RUN, on("E", info={"unsaved_directives": "hz"}), says="E would undo changes to hz"),
    fails("all have it", RUN, on("DEF", info={"unsaved_users": 1}), says="restart of D, E and F would undo changes"),
    fails("a user is unsaved", RUN, on("E", info={"unsaved_users": 1}), says="E would undo changes to users"),
    succeeds("unsaved is allowed", f"{RUN} --allow-unsaved", on("E", info={"unsaved_directives": "hz"}), sends=ALL),
    fails(
        "a setting is changed meanwhile",
        RUN,
        after("D RESTART", on("E", info={"unsaved_directives": "hz"})),
        says=["E would undo changes to hz", HINT],
        sends="D RESTART",
    ),
    succeeds("Redis keeps its settings", RUN, redis, sends=ALL),
    succeeds(
        "Hashslot has its own default",
        RUN,
        redis,
        on(MEMBERS, settings={"sanitize-dump-payload": "no"}),
        after("D RESTART", on("D", settings={"sanitize-dump-payload": "clients"}, info=HASHSLOT)),
        sends=ALL,
    ),
    fails(
        "the restarted node refuses the login",
        RUN,
        after("D RESTART", answers("D", "", ErrorReply("NOAUTH Authentication required."))),
        says=["D refuses the login (NOAUTH)", HINT],
        sends="D RESTART",
        waits_s=0,
    ),
    fails(
        "a master could not log in as a replica",
        RUN,
        on(MEMBERS, settings={"masterauth": "secret", "requirepass": "secret"}),
        on("B", settings={"masterauth": ""}),
        says="As a replica, B could not sync from E",
        waits_s=0,
    ),
    fails(
        "Redis loses a setting",
        RUN,
        redis,
        after("D RESTART", on("D", settings={"appendonly": "no"})),
        says=["D has changed its appendonly", HINT],
        sends="D RESTART",
    ),
    succeeds(
        "Redis has voted against a master just before",
        RUN,
        redis,
        on("BE", info={"uptime_in_seconds": 10}, cluster_info={"cluster_stats_messages_auth-req_sent": 5}),
        says="Waiting 21 seconds",
        waits_s=21,
        sends=ALL,
    ),
    succeeds(
        "a master without its replica syncs each write",
        RUN,
        SNAPSHOTS,
        on("AD", info={"hashslot_version": "0.9.0"}),
        says=["The shard of A syncs each write", "plan", UNDO, "[OK]"],
        never_says="--appendonly",
        sends=all_protected(),
    ),
    succeeds("everysec is not enough", RUN, on("AD", settings={"appendfsync": "everysec"}), sends=all_protected("yes")),
    succeeds("Redis needs help to load the file", RUN, SNAPSHOTS, redis, says="start it with --appendonly", sends=ANY),
    fails(
        "the append-only file cannot be written",
        RUN,
        SNAPSHOTS,
        after("A CONFIG SET", on("A", info={"aof_last_bgrewrite_status": "err"})),
        says=["A cannot write an append-only file", f"{HINT}\n"],
        sends=f"A CONFIG SET appendonly yes; {sets('A', 'no', 'everysec')}",
    ),
    fails(
        "a failed command restores the settings",
        RUN,
        SNAPSHOTS,
        ends("has failed"),
        says=["command for D has failed", f"{HINT}\n"],
        sends=protected("A", "D"),
    ),
    fails(
        "a master keeps syncing while its replica stays away",
        RUN,
        SNAPSHOTS,
        after("D RESTART", down("D")),
        says=["restart: D does not answer", HINT + UNDO],
        sends=f"{sets('A')}; D RESTART",
    ),
    succeeds("resume restores the settings", f"{RESUME}:#C{UNDO}", sends=sets("A", "no", "everysec")),
    succeeds("resume leaves a new process alone", f"{RESUME}:#C{UNDO}", on("A", info={"run_id": "new"})),
    succeeds("min-replicas", RUN, on("B", settings={"min-replicas-to-write": "1"}), says="B refuses wri", sends=ALL),
    succeeds("a durable shard of two", RUN, durable("BE"), says="B has no majority", sends=ALL),
    fails(
        "a durable member stays silent",
        RUN,
        durable("BE"),
        after("E RESTART", reports("B", silent_members=IDS["E"])),
        says=["B has no majority", "restart: B lacks a member"],
        sends="D RESTART; E RESTART",
    ),
    succeeds(
        "a restarted node loses its flag FAIL between two requests",
        RUN,
        after("A RESTART", marks("BCDEF", "A", "fail"), after_nodes(marks("BCDEF", "A", ""))),
        sends=ALL,
    ),
    fails("the command fails", RUN, ends("has failed"), says=["command for D has failed", HINT], sends="D RESTART"),
    fails("the command does nothing", RUN, ends(""), says=["restart: D has not restarted", HINT], sends="D RESTART"),
    fails(
        "the command restarts another node too",
        RUN,
        after("D RESTART", on("B", info={"run_id": "new"})),
        says=["B has restarted, although", HINT],
        sends="D RESTART",
    ),
    succeeds("a node returns late", RUN, after("D RESTART", down("D")), after_s(10, recovers("D")), sends=ALL),
    succeeds("a node returns at another address", RUN, after("D RESTART", moves("D")), says="[OK]", sends=ANY),
    succeeds("the contact returns at another address", RUN, after("A RESTART", moves("A")), says="[OK]", sends=ANY),
    fails(
        "a node does not return",
        RUN,
        after("A RESTART", down("A")),
        says=["restart: A does not answer", f"{HINT}:#F"],
        sends=f"{REPLICAS}; D FAILOVER; A RESTART",
    ),
    fails(
        "a replica becomes a master before its turn",
        RUN,
        after("D RESTART", fails_over("B", "E")),
        says=["E has become a master", HINT],
        sends="D RESTART",
    ),
    fails(
        "a replica becomes a master during the question",
        RUN.removesuffix(" --yes"),
        after("?", fails_over("A", "D")),
        types=["yes"],
        says="D has become a master",
    ),
    fails("a replica migrates", RUN, after("C RESTART", follows("D", "B")), says="D: it has migrated", sends=ALL),
    fails("Ctrl-C", RUN, after("D RESTART", ctrl_c), says=["Stopping", "Stopped between", HINT], sends="D RESTART"),
    fails(
        "Ctrl-C lets the master take its role back",
        RUN,
        after("D FAILOVER", ctrl_c),
        says=["Stopping", "Stopped between", HINT],
        sends=f"{REPLICAS}; {TURN_OF['A']}",
    ),
    fails("Ctrl-C twice", RUN, after("D FAILOVER", ctrl_c, ctrl_c), says=["Stopping", "Interrupted", HINT], sends=ANY),
    succeeds("resume skips restarted nodes", f"{RESUME}:#F", sends=MASTERS),
    succeeds("resume has nothing to do", f"{RESUME}:#C", says="[OK]"),
    succeeds("resume waits for a node", RESUME, down("D"), after_s(10, recovers("D")), sends=ALL),
    succeeds(
        "resume after a master has stepped down",
        f"{RESUME}:#A",
        fails_over("B", "E"),
        sends=f"B RESTART; B FAILOVER; {TURN_OF['C']}",
    ),
    succeeds("resume after the last restart", f"{RESUME}:#C", fails_over("C", "F"), sends="C FAILOVER"),
    succeeds(
        "resume after a master has crashed",
        f"{RESUME}:#E",
        fails_over("C", "F"),
        sends=f"C FAILOVER; F RESTART; {MASTERS}",
    ),
    fails("resume of another cluster", f"{RUN} --resume aaaaaaaa,bbbbbbbb,12345678", says="do not fit"),
    fails("resume with two masters of a shard", f"{RESUME},dddddddd", says="do not fit"),
    fails("resume with a damaged value", f"{RUN} --resume aaaa", says="--resume takes"),
)
def test_rolling_restart_decides(row: Row, monkeypatch: pytest.MonkeyPatch) -> None:
    verify(row, monkeypatch)


def test_rolling_restart_on_a_terminal_continues_without_a_value(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    stop = after("E RESTART", on("A", info={"unsaved_directives": "hz"}))
    first, rest = ALL.split("; F RESTART")

    verify(fails("", RUN, terminal, stop, says="with --continue.", never_says=STATE, sends=first), monkeypatch)
    verify(succeeds("", f"{RUN} --continue", terminal, sends=f"E RESTART; F RESTART{rest}"), monkeypatch)
    verify(fails("", f"{RUN} --continue", terminal, says="no unfinished run"), monkeypatch)


def test_rolling_restart_prints_the_value_if_it_cannot_save_its_progress(monkeypatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", os.devnull)

    verify(fails("", RUN, terminal, ends("has failed"), says=HINT, sends="D RESTART"), monkeypatch)


def verify(row: Row, monkeypatch: pytest.MonkeyPatch) -> None:
    def prepare(world: World) -> None:
        def run_in_shell(_context: object, _command: str, variables: dict[str, str], _wait_ms: int) -> str:
            node = world.cluster.by_id(variables["NODE_ID"])
            assert (variables["HOST"], int(variables["PORT"])) == node.address and not node.slots
            if not hasattr(world, "result"):
                node.info = node.info | {"run_id": node.node_id[:4] + "1111", "uptime_in_seconds": 0}
            world.cluster.trace.append((str(node.address), [b"RESTART"]))
            world.cluster.after(node, [b"RESTART"])
            return getattr(world, "result", "")

        monkeypatch.setattr(rolling_restart, "run_in_shell", run_in_shell)
        info = HASHSLOT | {"uptime_in_seconds": 900, "aof_enabled": 1, "unsaved_directives": ""}
        settings = {"appendonly": "yes", "appendfsync": "always", "save": "", "cluster-node-timeout": "15000"}
        world.apply([follows("E", "B"), follows("F", "C"), on(MEMBERS, info=info, settings=settings)])
        world.apply(on(name, info={"run_id": name.lower() * 4 + "0000"}) for name in MEMBERS)

    attrs.evolve(row, states=[prepare, *row.states]).verify()


@pytest.mark.ci
def test_command_gets_the_node_as_variables_and_runs_in_its_own_session(tmp_path: Path) -> None:
    context = attrs.evolve(person_at(ModelCluster()).context, sleep_s=lambda _seconds: os.sched_yield())
    host, file = "$(exit 1); 'a b'", tmp_path / "seen"
    command = f'printf %s "$HOST" > {file}; kill -0 -$$ && exit 3'  # Only the leader of a process group has that id.

    assert rolling_restart.run_in_shell(context, command, {"HOST": host}, 1000) == "has failed with status 3"
    assert file.read_text() == host
