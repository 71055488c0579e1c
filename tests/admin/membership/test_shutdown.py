"""``shutdown`` with a model of a cluster: its order of steps, its refusals, and what it leaves after a failure."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence

import attrs
import pytest

from cluster.admin.connection import ErrorReply, Reply
from cluster.admin.errors import Aborted, ConnectionLost, Refused
from cluster.admin.membership.shutdown import shut_down
from cluster.admin.nodes.view import load_view
from cluster.gossip.extensions.causes import CLUSTER_STOPPER
from tests.admin.cluster_model import ModelLink, ModelNode
from tests.admin.fake_user import person_at
from tests.admin.inspection.test_doctor import healthy

STOPS_WRITES = "stop-writes-on-bgsave-error"
CLOSED = object()


@attrs.define
class Process:
    """The part of a node that the model of the cluster lacks."""

    info: dict[str, str]
    settings: dict[str, str]
    refuses: dict[str, str] = attrs.field(factory=dict)  # The first words of a command → the error.
    can_save: bool = True
    is_paused: bool = False


class Stoppable:
    """Three masters and their replicas, which can save, pause and stop."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *answers: str) -> None:
        self.cluster = healthy()
        self.person = person_at(self.cluster, *answers)
        self.person.context.sleep_s = lambda seconds: self.person.clock.sleep_s(100 * seconds)  # Few polls suffice.
        self.processes = [
            Process(
                {"redis_version": "7.0.15", "rdb_last_bgsave_status": "ok", "process_id": str(index)},
                {"save": "60 1", STOPS_WRITES: "yes", "dir": f"/{index}", "dbfilename": "dump.rdb"}
                | {"cluster-config-file": f"nodes-{index}.conf"},
            )
            for index in range(6)
        ]
        self.on_pause: Callable[[], None] = lambda: None
        self.orders_at_first_answer = self.saves_in_pause = 0
        execute, receive = ModelNode.execute, ModelLink.receive

        def receive_or_close(link: ModelLink, timeout_s: float = 1.0) -> Reply:
            if (reply := receive(link, timeout_s)) is CLOSED:
                self.orders_at_first_answer = self.orders_at_first_answer or len(self.down)
                raise ConnectionLost(link.address, "Server closed the connection")
            return reply

        monkeypatch.setattr(
            ModelNode, "execute", lambda node, words: self._execute(node, words) or execute(node, words)
        )
        monkeypatch.setattr(ModelLink, "receive", receive_or_close)

    def _execute(self, node: ModelNode, command: Sequence[bytes]) -> Reply:
        process, words = self.processes[self.cluster.nodes.index(node)], [word.decode() for word in command]
        for start, error in process.refuses.items():
            if " ".join(words).startswith(start):
                return ErrorReply(error)
        match words:
            case ["INFO", *_]:
                return "".join(f"{name}:{value}\r\n" for name, value in process.info.items()).encode() + node.do_info(
                    []
                )
            case ["CONFIG", "GET", name]:
                return [name.encode(), process.settings[name].encode()] if name in process.settings else []
            case ["CONFIG", "SET", name, value]:
                process.settings[name] = value
            case ["BGSAVE"]:
                process.info["rdb_last_bgsave_status"] = "ok" if process.can_save else "err"
                self.saves_in_pause += self.paused == [0, 1, 2]
            case ["CLIENT", order, *_]:
                process.is_paused = order == "PAUSE"
                self.on_pause()
            case ["SHUTDOWN", "SAVE", "NOW"]:
                node.is_down = True
                return CLOSED
            case ["SHUTDOWN", *_]:
                return ErrorReply("ERR syntax error")
            case _:
                return None
        return b"OK"

    def run(self, accept: bool = True) -> bool:
        context = self.person.context
        return shut_down(context, load_view(context, self.cluster.nodes[0].address), accept, wait_ms=1000)

    @property
    def down(self) -> list[int]:
        return [index for index, node in enumerate(self.cluster.nodes) if node.is_down]

    @property
    def paused(self) -> list[int]:
        return [index for index, process in enumerate(self.processes) if process.is_paused and index not in self.down]


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Stoppable:
    return Stoppable(monkeypatch, "no")


@pytest.mark.slow
def test_all_nodes_have_their_order_before_the_first_one_is_awaited(nodes: Stoppable) -> None:
    """Otherwise the nodes that still run would replace a master whose snapshot takes long."""
    assert nodes.run()
    assert nodes.orders_at_first_answer == 6
    assert [process.is_paused for process in nodes.processes] == [True] * 3 + [False] * 3
    assert {process.settings[STOPS_WRITES] for process in nodes.processes} == {"yes"}


@pytest.mark.slow
def test_a_rewrite_that_begins_with_the_pause_is_awaited(nodes: Stoppable) -> None:
    info, context = nodes.processes[4].info, nodes.person.context
    sleep_s = context.sleep_s
    nodes.on_pause = lambda: info.update(aof_rewrite_in_progress="1")
    context.sleep_s = lambda seconds: (sleep_s(seconds), info.update(aof_rewrite_in_progress="0"))[0]

    assert nodes.run()
    assert info["aof_rewrite_in_progress"] == "0" and len(nodes.down) == 6


def test_nothing_happens_without_consent(nodes: Stoppable) -> None:
    with pytest.raises(Aborted):
        nodes.run(accept=False)
    assert not nodes.down and not any(words[0] in (b"BGSAVE", b"CLIENT") for _, words in nodes.cluster.trace)


def _open_a_slot(nodes: Stoppable) -> None:
    nodes.cluster.nodes[0].migrating[7] = nodes.cluster.nodes[1].node_id


MOVE = {"operation": "EXPORT", "slot_ranges": "7-7", "state": "snapshotting"}
OBSTACLES: dict[str, Callable[[Stoppable], object]] = {
    "10.0.0.2:7001 refuses SHUTDOWN: NOPERM": lambda n: n.processes[4].refuses.update(SHUTDOWN="NOPERM"),
    "10.0.0.3:7000 refuses CLIENT PAUSE": lambda n: n.processes[2].refuses.update(CLIENT="NOPERM"),
    "10.0.0.2:7000 cannot save": lambda n: setattr(n.processes[1], "can_save", False),
    "cannot write its append-only": lambda n: n.processes[1].info.update(aof_enabled="1", aof_last_write_status="err"),
    r"slots are open: \[7\]": _open_a_slot,
    "slots are open": lambda n: setattr(n, "on_pause", lambda: _open_a_slot(n)),
    "10.0.0.2:7001 is about to rewrite": lambda n: setattr(
        n, "on_pause", lambda: n.processes[4].info.update(aof_rewrite_scheduled="1")
    ),
    "atomic slot migration.*--wait": lambda n: setattr(n.cluster.nodes[0], "atomic_migrations", [MOVE]),
    "10.0.0.1:7000 does not list its atomic.*--wait": lambda n: n.processes[0].refuses.update({"CLUSTER GET": "BUSY"}),
    "10.0.0.3:7001 does not catch up": lambda n: n.processes[0].info.update(master_repl_offset="5"),
}


@pytest.mark.ci
@pytest.mark.parametrize("reason", OBSTACLES)
def test_an_obstacle_leaves_all_nodes_running_and_none_paused(nodes: Stoppable, reason: str) -> None:
    OBSTACLES[reason](nodes)
    with pytest.raises(Refused, match=f"No node was stopped: .*{reason}"):
        nodes.run()
    assert not nodes.down and not nodes.paused


def test_a_node_that_does_not_answer_is_an_obstacle(nodes: Stoppable) -> None:
    nodes.cluster.nodes[5].is_down = True
    with pytest.raises(Refused, match=r"10\.0\.0\.3:7001 does not answer"):
        nodes.run()
    assert nodes.down == [5]


def test_every_node_confirms_a_snapshot_while_writes_are_paused(nodes: Stoppable) -> None:
    assert nodes.run() and nodes.saves_in_pause == 6


@pytest.mark.parametrize("cause", ["cannot save", "keeps getting writes", "NOPERM"])
def test_shutdown_without_a_confirmed_snapshot_stops_no_node_and_changes_no_setting(
    nodes: Stoppable, cause: str
) -> None:
    process = nodes.processes[1]
    process.can_save = cause != "cannot save"
    process.info["rdb_changes_since_last_save"] = str(int(cause == "keeps getting writes"))
    process.refuses = {"BGSAVE": cause} if cause == "NOPERM" else {}
    with pytest.raises(Refused, match=cause):
        nodes.run()
    assert not nodes.down and not nodes.paused
    assert {process.settings[STOPS_WRITES] for process in nodes.processes} == {"yes"}


def test_an_atomic_migration_is_awaited(nodes: Stoppable) -> None:
    source = nodes.cluster.nodes[0]
    source.atomic_migrations = [MOVE]
    nodes.person.context.sleep_s = lambda _seconds: setattr(source, "atomic_migrations", [])
    assert nodes.run() and "Waiting: an atomic slot migration is in progress: [7]" in nodes.person.seen


@pytest.mark.slow
def test_a_user_who_may_not_list_migrations_is_warned(nodes: Stoppable) -> None:
    nodes.processes[0].refuses["CLUSTER GET"] = "NOPERM no permissions to run the 'cluster|getslotmigrations' command"
    assert nodes.run() and "the stop may interrupt one" in nodes.person.complaints


@pytest.mark.slow
def test_ctrl_c_ends_the_pause(nodes: Stoppable) -> None:
    def interrupt() -> None:
        if nodes.paused == [0, 1, 2]:
            raise KeyboardInterrupt

    nodes.on_pause = interrupt
    with pytest.raises(KeyboardInterrupt):
        nodes.run()
    assert not nodes.down and not nodes.paused


@pytest.mark.slow
def test_only_members_of_durable_shards_hear_that_the_whole_cluster_stops(nodes: Stoppable) -> None:
    nodes.processes[3].info["durable_state"] = "ok"
    assert nodes.run()
    names = [words[2] for _, words in nodes.cluster.trace if b"SETNAME" in words]
    assert names == [CLUSTER_STOPPER.encode()]


@pytest.mark.slow
def test_a_node_that_fails_at_the_end_is_named_and_not_left_paused(nodes: Stoppable) -> None:
    nodes.processes[1].refuses["SHUTDOWN SAVE"] = "ERR Errors trying to SHUTDOWN. Check logs."
    console = nodes.person.context.console
    console.use_json()
    with pytest.raises(Refused, match="1 of 6 nodes did not stop") as raised:
        nodes.run()
    console.finish(is_ok=False)

    assert not nodes.paused and "redis-cli -h 10.0.0.2 -p 7000 SHUTDOWN SAVE NOW" in raised.value.hint
    assert "10.0.0.1:7000  down\n" in nodes.person.complaints
    states = {node["address"]: node["state"] for node in json.loads(nodes.person.seen)["nodes"]}
    assert states.pop("10.0.0.2:7000") == "running" and list(states.values()) == ["down"] * 5
