"""The list from which a starting master learns whom to ask for a refill."""

from __future__ import annotations

import pytest

from cluster.base import clock
from cluster.node.data_set.records.known_replicas import LISTED_MAX, KnownReplicas
from cluster.store.recovery import sidecars
from cluster.store.replication.history import Span
from cluster.store.replication.refill import FORGET_MS, stale_after_ms
from cluster.store.replication.replica import ReplicaState
from tests.node.data_set.harness import DURABLE, LIKE_REDIS, LOADING, MONITORED, REPLICA, A, B, Home, history
from tests.support.situations import Facts, given, rows

STREAM = {"replication.state.replid": B, "replication.state.master_repl_offset": 70}
PASSWORD = {"acl.default.needs_no_password": False}


def listed(home: Home) -> str:
    """Return the file, with one letter for each replication id."""
    return " ".join(sidecars.REPLICAS.read(f"{home.path}/node-6379")).replace(A, "A").replace(B, "B")


def master(home: Home, *facts: Facts, before: str = "") -> KnownReplicas:
    if before:
        sidecars.REPLICAS.write(f"{home.path}/node-6379", [before.replace("A", A).replace("B", B)])
    replicas = home.create(STREAM, *facts).data.refill.replicas
    replicas.read()
    home.synced.clear()
    return replicas


def test_list_of_replicas_is_read_with_its_streams_logins_and_unfinished_refills(home: Home) -> None:
    replicas = master(home, before="1 A:3:3 requirepass@::1:2 masterauth@host:3 other@host:x unfinished unfinished")

    assert (replicas.was_monitored, replicas.streams, replicas.unfinished) == (True, [Span.exactly(A, 3)], 2)
    assert replicas.addresses == {("::1", 2): True, ("host", 3): False}


def test_list_of_replicas_is_synced_when_it_changes_and_retried_after_a_failure(home: Home) -> None:
    replicas = master(home)
    replicas.tick()
    home.attach(2)
    with home.failing("open"):
        replicas.tick()
    assert not listed(home)

    replicas.tick()
    replicas.tick()
    home.attach(3, ip="other")
    given(home.server, MONITORED, {"settings.requirepass": "x"})
    replicas.tick()

    assert listed(home) == "1 B:0:0 requirepass@10.0.0.2:2 requirepass@other:3"
    assert home.synced == ["node-6379.replicas", ".", "node-6379.replicas"]


@pytest.mark.parametrize("facts", [REPLICA, DURABLE, LIKE_REDIS], ids=rows)
def test_no_list_of_replicas_is_written_by_a_node_that_never_refills(home: Home, facts: Facts) -> None:
    replicas = master(home, facts)
    home.attach(2)

    replicas.tick()

    assert not replicas.addresses and not listed(home)


def test_only_online_replicas_with_a_valid_address_are_listed_up_to_a_limit(home: Home) -> None:
    replicas = master(home)
    home.attach(2, ReplicaState.SEND_BULK)
    home.attach(3, rdb_only=True)
    for port, host in ((0, "h"), (65536, "h"), (4, "two words"), (5, "h" * 256), (1, "h"), (65535, "h" * 255)):
        home.attach(port, ip=host)
    replicas.tick()
    assert [port for _host, port in replicas.addresses] == [1, 65535]

    replicas.addresses |= {("other", port): False for port in range(LISTED_MAX - 3)}
    last, excess = home.attach(6).session, home.attach(7).session
    assert [replicas.note(each) for each in (last, excess, last)] == [("10.0.0.6", 6), None, ("10.0.0.6", 6)]


@pytest.mark.parametrize(
    ("facts", "rule", "is_in_cluster", "is_trusted"),
    [
        ({}, "+replicaof", False, True),
        ({}, "+cluster|meet", False, False),
        (MONITORED, "+psync", False, True),
        (MONITORED | {"settings.masterauth": "x"}, "+psync", False, False),
        (MONITORED | {"settings.masterauth": "x", "settings.masteruser": "zed"}, "+psync", False, False),
        (MONITORED | {"settings.masterauth": "x", "settings.masteruser": "u"}, "+psync", False, True),
        (MONITORED, "+replicaof", True, False),
        ({}, "+cluster|meet", True, True),
    ],
    ids=rows,
)
def test_replica_is_listed_only_if_it_could_replace_the_data_anyway(
    home, facts, rule, is_in_cluster, is_trusted
) -> None:
    replicas = master(home, facts)
    assert home.connect().ask("ACL", "SETUSER", "u", rule) == b"+OK\r\n"
    session = home.attach(2).session
    session.user = home.server.acl.find(b"u")
    if is_in_cluster:
        home.join()

    assert bool(replicas.note(session)) is is_trusted
    assert ("may not run REPLICAOF" in replicas.obstacle()) is not (is_trusted or is_in_cluster)


@pytest.mark.parametrize(
    ("facts", "obstacle"),
    [
        ({}, ""),
        (PASSWORD, "masterauth is not set"),
        (PASSWORD | {"settings.masterauth": "x"}, ""),
        (PASSWORD | {"settings.requirepass": "x"}, ""),
    ],
    ids=rows,
)
def test_refill_obstacle_names_a_missing_login(home: Home, facts: Facts, obstacle: str) -> None:
    master(home, facts)
    home.attach(2)

    assert home.server.data.refill.info() == [("refill_obstacle", obstacle)] * bool(obstacle)


def test_restarted_master_adds_its_stream_and_forgets_a_replica_that_stays_absent(home: Home) -> None:
    replicas = master(home, {"settings.cluster_replica_validity_factor": 0}, before="1 A:3:3 masterauth@gone:9")
    replica = home.attach(2)
    for step_ms in (0, FORGET_MS):
        home.clock.pass_ms(step_ms)
        replica.ack_ms = clock.monotonic_ms()
        replicas.tick()
        assert listed(home) == "0 B:0:0 A:3:3 masterauth@gone:9 masterauth@10.0.0.2:2"

    home.clock.pass_ms(1)
    replicas.tick()
    assert list(replicas.addresses) == [("10.0.0.2", 2)]


@pytest.mark.parametrize(
    ("has_missed_data", "keys", "stays"), [(True, "k", False), (True, "", True), (False, "k", True)]
)
def test_first_key_of_a_master_that_missed_its_refill_forgets_the_absent_replicas(
    home, has_missed_data, keys, stays
) -> None:
    replicas = master(home, {"data.refill.has_missed_data": has_missed_data}, before="0 A:0:0 masterauth@gone:9")
    home.write(keys)

    replicas.tick()

    assert listed(home) == "0 A:0:0" + " masterauth@gone:9" * stays


def test_promotion_forgets_the_former_replicas_and_streams(home: Home) -> None:
    replicas = master(home, REPLICA, before="0 A:3:3 masterauth@former:9")
    replicas.tick()
    replicas.tick()
    assert listed(home) == "0 A:3:3 masterauth@former:9"

    home.server.replication.state.master_host = None
    replicas.tick()

    assert listed(home) == "0 B:0:0"


@pytest.mark.parametrize("is_in_cluster", [False, True])
def test_stale_replica_is_ruled_out_by_the_position_at_that_time_and_after_the_next_write(home, is_in_cluster) -> None:
    replicas, server = master(home), home.server
    replica = home.attach(2)
    if is_in_cluster:
        cluster = home.join()
        replica.announced.node_id = cluster.peer("r", of=cluster.myself).node_id

    def streams_after(pass_ms: int, position: tuple[str, int], writes: int = 0) -> str:
        home.clock.pass_ms(pass_ms)
        server.keyspace.dirty += writes
        given(server, {"data.history_tracker.present()": history(position)})
        replicas.tick()
        return " ".join(word for word in listed(home).split()[1:] if "@" not in word)

    assert streams_after(0, (A, 5)) == "B:0:0"
    replica.ack_ms += 1000
    assert streams_after(1000 + stale_after_ms(server.settings), (A, 5), writes=1) == "B:0:0"
    assert streams_after(1, (A, 5)) == streams_after(1, (A, 6)) == "B:70:70 A:5:5"
    assert streams_after(1, (B, 80), writes=1) == streams_after(1, (B, 90), writes=1) == "B:80:80"


@pytest.mark.parametrize(
    ("facts", "before", "after"),
    [
        ({}, "", ""),
        ({}, "0 A:0:0 masterauth@gone:9 masterauth@10.0.0.2:2", "0 B:71:71 masterauth@10.0.0.2:2"),
        (LOADING, "0 A:0:0", "0 A:0:0"),
        (LIKE_REDIS, "0 A:0:0", "0 A:0:0"),
    ],
    ids=["no replica", "replicas", "loading", "redis"],
)
def test_flush_rules_out_the_replicas_that_miss_it(home: Home, facts: Facts, before: str, after: str) -> None:
    replicas = master(home, facts, before=before)
    home.attach(2)

    replicas.note_flush()

    assert listed(home) == after


def test_flush_in_a_cluster_rules_out_a_replica_that_has_never_connected(home: Home) -> None:
    replicas, cluster = master(home), home.join()
    cluster.peer("r", of=cluster.myself)

    replicas.note_flush()

    assert listed(home) == "0 B:71:71"


@pytest.mark.parametrize("before", [0, 1, 2])
def test_unfinished_refills_count_once_for_each_start_until_one_finishes(home: Home, before: int) -> None:
    replicas = master(home, before="0" + " unfinished" * before)
    for _ in range(2):
        replicas.note_refill(is_finished=False)
    assert listed(home) == "0" + " unfinished" * (before + 1)

    replicas.note_refill(is_finished=True)
    assert listed(home) == "0"


@pytest.mark.parametrize("facts", [{}, REPLICA], ids=rows)
def test_cluster_master_rules_out_a_replica_that_never_connects_and_a_replica_rules_out_none(home: Home, facts) -> None:
    replicas, cluster = master(home, facts, {"data.history_tracker.present()": history((B, 5))}), home.join()
    cluster.peer("r", of=cluster.myself)
    home.server.replication.state.master_host = None
    replicas.tick()
    given(home.server, facts)

    for _ in range(2):
        replicas.tick()
        home.clock.pass_ms(stale_after_ms(home.server.settings) + 1)

    assert listed(home) == ("" if facts else "0 B:5:5")


def test_forgotten_replica_that_is_added_again_gets_the_whole_time_before_it_is_stale(home: Home) -> None:
    replicas, cluster = master(home, {"data.history_tracker.present()": history((B, 5))}), home.join()
    node = cluster.peer("r", of=cluster.myself)
    for is_replica, position in ((True, ""), (False, "B:5:5"), (True, "B:5:5"), (True, "B:8:8")):
        cluster.myself.replicas[:] = [node] * is_replica
        replicas.tick()
        assert listed(home).removeprefix("0 ") == position
        home.clock.pass_ms(stale_after_ms(home.server.settings) + 1)
        given(home.server, {"data.history_tracker.present()": history((B, 8 if position else 5))})
