"""The lost writes, the writes that ran twice and the stale reads of a recording."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.node import PLAIN_PORT, PORT
from tests.simulation.recording.runs import Link, Run, lose_two_writes


def send_without_reply(run: Run, link: Link, *commands: str) -> None:
    """Let the server run commands, and close the connection before their replies arrive."""
    assert link.end.peer is not None
    link.end.peer.late_ms = 1000
    link.send(*commands)
    link.end.close()


@pytest.mark.ci
def test_successor_lacks_the_writes_with_an_effect_that_it_has_not_got() -> None:
    run = lose_two_writes()

    assert run.suspects() == [("lost", "INCR invoice"), ("lost", "RPUSH orders pear")]
    first = run.recording.suspects()[0]
    assert (first.client, first.key, first.request.reply) == ("app0", "invoice", "2")
    assert "node0 acknowledged “INCR invoice” of app0 with 2, but its successor node1 does not" in first.sentence


@pytest.mark.ci
def test_failover_after_replication_loses_nothing_of_any_type() -> None:
    run = Run("servers 2")
    link = run.connect().send("SET s 1 PX 50", "RPUSH l a", "SADD t a b", "ZADD z inf a", "HSET h a 1", "XADD x * a 1")
    link.send("XGROUP CREATE x g 0", "XREADGROUP GROUP g c STREAMS x >", "JSON.SET j $ [1]", "SET gone 1")
    link.send("SELECT 2", "SET gone 2").send("FLUSHDB")
    run.steps("wait 100; kill node0; send node1 REPLICAOF NO ONE")

    assert run.suspects() == []
    assert len(run.recording.versions.of) == 9


@pytest.mark.ci
@pytest.mark.parametrize(("setting", "lost"), [("appendfsync always", []), ("appendonly no", [("lost", "INCRBY n 2")])])
def test_restart_of_a_single_server_loses_what_its_files_lack(setting: str, lost: list[tuple[str, str]]) -> None:
    run = Run(f"set {setting}; servers 1")
    run.connect().send("INCR n").send("SAVE").send("INCRBY n 2")
    run.steps("kill node0; start node0; until node0 ready")

    assert run.suspects() == lost
    assert all("node0 has started again without it" in each.sentence for each in run.recording.suspects())


@pytest.mark.ci
def test_master_that_returns_with_older_data_loses_its_new_writes_to_its_successor() -> None:
    run = Run("set appendonly no; servers 2")
    run.connect().send("SET k 1").send("SAVE").send("SET k 2")
    run.steps("partition node0; kill node0; start node0; until node0 ready 5000")  # It first waits for its replica.
    run.connect().send("SET k 3")
    run.steps("send node1 REPLICAOF NO ONE")

    assert run.suspects() == [("lost", "SET k 3")]
    assert "its successor node1 does not have it" in run.recording.suspects()[0].sentence


@pytest.mark.ci
def test_replaced_master_loses_writes_and_answers_stale_reads() -> None:
    run = Run("servers 2")
    old = run.connect().send("SET k 1")
    run.steps("partition node0; send node1 REPLICAOF NO ONE")
    run.connect(1).send("SET k 2")
    old.send("GET k").send("SET k 3")

    assert run.suspects() == [("stale", "GET k"), ("lost", "SET k 3")]
    assert "node1 had already replaced it" in run.recording.suspects()[1].sentence


@pytest.mark.ci
def test_only_the_read_of_a_lagging_replica_is_stale() -> None:
    run = Run("servers 2")
    master, replica = run.connect().send("SET k 1", "SET other 1"), run.connect(1).send("GET k")
    run.steps("partition node1")
    master.send("SET k 2").send("STRLEN k")
    replica.send("MGET k", "GET other")

    assert run.suspects() == [("stale", "MGET k")]


@pytest.mark.ci
@pytest.mark.parametrize("move", ["migrate node{} 0; expect-moved", "move-keys node{} 0; wait 50"])
def test_slot_that_moves_away_and_back_loses_nothing(move: str) -> None:
    run = Run("cluster 2 1")
    for owner in (0, 1, 0):
        link = run.connect(owner).send("INCR {3560}n", "EXPIRE {3560}n 100")
        link.send("SET {3560}lock mine").send("DEL {3560}lock")
        run.steps(move.format(1 - owner))

    assert run.suspects() == []
    assert [request.reply for request in run.recording.requests if request.text == "INCR {3560}n"] == ["1", "2", "3"]


@pytest.mark.ci
@pytest.mark.parametrize("commands", [["INCR n"], ["MULTI", "INCR n", "INCR m", "EXEC"]])
def test_write_that_is_repeated_after_a_lost_reply_runs_twice(commands: list[str]) -> None:
    run = Run("servers 1")
    link = run.connect().send(*commands).send(*commands)
    send_without_reply(run, link, *commands)
    run.connect().send(*commands)

    assert run.suspects() == [("doubled", "; ".join(commands))]
    assert run.recording.suspects()[0].request.answered_ms is None


def test_sentence_says_whether_a_repetition_has_changed_the_key() -> None:
    run = Run("servers 1")
    send_without_reply(run, run.connect(), "INCR n", "SET lock mine NX")
    run.connect().send("INCR n", "SET lock mine NX")

    assert [each.sentence.partition("got no reply to ")[2] for each in run.recording.suspects()] == [
        "“INCR n”, and sent the same command 30 ms later. node0 ran both.",
        "“SET lock mine NX”, and sent the same command 30 ms later. node0 ran both. The second changed nothing.",
    ]


def test_equal_write_beside_one_that_still_waits_is_no_repetition() -> None:
    run = Run("servers 1")
    waiting = run.connect()
    assert waiting.end.peer is not None
    waiting.end.peer.late_ms = 1000
    waiting.send("INCR n")
    run.connect().send("INCR n")
    waiting.end.close()

    assert run.suspects() == []


def test_one_repetition_doubles_one_write() -> None:
    run = Run("servers 1")
    send_without_reply(run, run.connect(), "INCR n", "INCR n")
    run.connect().send("INCR n")

    assert run.suspects() == [("doubled", "INCR n")]


@pytest.mark.ci
@pytest.mark.parametrize("before", ["BLPOP none 0", "WAIT 1 0", "CLIENT REPLY OFF"])
def test_write_that_has_not_run_or_asks_for_no_reply_is_not_doubled(before: str) -> None:
    run = Run("servers 1")
    link = run.connect().send(before, "INCR n")
    run.connect().send("INCRBY n 5")
    link.end.close()
    run.connect().send("INCR n")

    assert run.suspects() == []


@pytest.mark.ci
def test_requests_without_an_effect_are_not_lost_with_their_neighbour() -> None:
    run = Run("servers 2; partition node0")
    run.connect().send("SET k 1", "MULTI", "INCR k", "DISCARD", "MULTI", "SET k 2 NX", "EXEC")
    run.steps("cut-power node0; send node1 REPLICAOF NO ONE")

    assert run.suspects() == [("lost", "SET k 1")]


@pytest.mark.ci
def test_evicted_key_is_no_lost_write_after_a_restart() -> None:
    run = Run("set appendfsync always; servers 1")
    link = run.connect().send("SET k 1")
    link.send("CONFIG SET maxmemory-policy allkeys-random maxmemory 1", "PING").send("EXISTS k")
    run.steps("kill node0; start node0; until node0 ready")

    assert run.recording.requests[-1].reply == "0"
    assert run.suspects() == []


@pytest.mark.ci
def test_write_behind_asking_is_no_loss() -> None:
    run = Run("cluster 1 1")
    source, target = run.connect().send("SET {3560}k a").send("SET {3560}k b"), run.connect(1)
    run.steps("open-slot node1 0")
    source.send(f"MIGRATE {run.world.nodes[1].ip} {PORT} {{3560}}k 0 1000")
    target.send("ASKING", "SET {3560}k a")
    assert run.recording.requests[-1].reply == "OK"
    run.steps("move-keys node1 0")

    assert run.suspects() == []


@pytest.mark.ci
def test_lost_writes_to_added_types_and_to_the_times_of_fields_count() -> None:
    run = Run("set compatible-with redis-8.0; servers 2")
    link = run.connect().send("VADD v VALUES 1 1 a", "JSON.SET j $ [1]", "HSET h a 1")
    run.steps("partition node0")
    link.send(*(lost := ["VSETATTR v a {}", "JSON.SET j $ [2]", "HEXPIRE h 9 FIELDS 1 a"]))
    run.steps("cut-power node0; send node1 REPLICAOF NO ONE")

    assert run.suspects() == [("lost", text) for text in lost]


@pytest.mark.ci
def test_repeated_write_runs_once_if_a_failover_has_lost_the_first() -> None:
    run = Run("servers 2; partition node0")
    send_without_reply(run, run.connect(), "INCR n")
    run.steps("cut-power node0; send node1 REPLICAOF NO ONE")
    run.connect(1).send("INCR n")

    assert run.suspects() == []


@pytest.mark.ci
def test_write_through_the_plain_port_of_a_replica_belongs_to_its_client() -> None:
    run = Run(f"set cluster-plain-port {PLAIN_PORT}; cluster 2")
    link = run.connect(1, PLAIN_PORT).send("PING").send("INCR n").send("GET n")
    send_without_reply(run, link, "INCR n")
    run.connect(0, PLAIN_PORT).send("INCR n")

    assert run.suspects() == [("doubled", "INCR n")]
    assert [(each.client, each.request.target) for each in run.recording.suspects()] == [("app0", "node1")]
