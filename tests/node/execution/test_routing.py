"""Routing as clients see it: scripts and blocked clients in a moving slot, lost addresses, data of another shard."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial

import pytest

from cluster.base.errors import TRYAGAIN
from cluster.commands.management.cluster_reports import Reporter, topology
from cluster.gossip.nodes import ClusterHealth, Node, NodeFlags
from cluster.gossip.nodes_conf.serializer import node_line
from cluster.gossip.state import ClusterState, new_state
from cluster.gossip.wire.profiles import Profile
from cluster.slots.ranges import compress
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

SLOT = 3300  # Of the key b.
OTHER = "b" * 40
ASK, MOVED = b"-ASK 3300 10.0.0.2:7001\r\n", b"-MOVED 3300 10.0.0.2:7001\r\n"
GROUP_READ = ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS")


@pytest.fixture
def state(bench: ServerHarness) -> ClusterState:
    """Make the server the owner of SLOT, in a cluster with a second master."""
    state = new_state("a" * 40, 1)
    state.add_node(Node(OTHER, NodeFlags.MASTER, ip="10.0.0.2", port=7001, bus_port=17001))
    state.assign_slot(SLOT, state.myself)
    state.health = ClusterHealth.OK
    bench.server.cluster = state
    return state


@pytest.mark.slow
@pytest.mark.parametrize("databases", [1, 16])
@pytest.mark.parametrize("side", ["migrating", "importing"])
@pytest.mark.parametrize("call", ["EVAL", "FCALL"])
def test_a_script_may_delete_and_use_its_keys_in_a_moving_slot(
    bench: ServerHarness, state: ClusterState, client: HarnessClient, databases: int, side: str, call: str
) -> None:
    del bench.server.keyspace.databases[databases:]
    body = "redis.call('DEL', '{b}1', '{b}2') return redis.call('MSET', '{b}1', 'new', '{b}2', 'new')"
    client.ask("FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('renew', function() {body} end)")
    client.ask("MSET", "{b}1", "old", "{b}2", "old")
    if side == "migrating":
        state.set_migrating(SLOT, state.nodes[OTHER])
    else:
        state.assign_slot(SLOT, state.nodes[OTHER])
        state.set_importing(SLOT, state.nodes[OTHER])
        client.session.asking = True

    assert client.ask(call, body if call == "EVAL" else "renew", 2, "{b}1", "{b}2") == b"+OK\r\n"


def test_a_script_uses_no_key_that_may_have_moved(state: ClusterState, client: HarnessClient) -> None:
    client.ask("MSET", "{b}declared", 1, "{b}undeclared", 1)
    state.set_migrating(SLOT, state.nodes[OTHER])
    renew = "redis.call('DEL', ARGV[1]) return redis.call('SET', ARGV[1], 2)"

    assert client.ask("EVAL", renew, 1, "{b}moved", "{b}declared") == ASK
    assert client.ask("EVAL", renew, 1, "{b}declared", "{b}undeclared") == b"+OK\r\n"
    assert b"non local key" in client.ask("EVAL", renew, 1, "{b}declared", "{b}moved")


@pytest.mark.parametrize(
    ("request_", "expected"),
    [
        ((*GROUP_READ, "b", ">"), ASK),
        (("XREAD", "BLOCK", 0, "STREAMS", "b", "$"), ASK),
        ((*GROUP_READ, "b", "{b}2", ">", ">"), b"-TRYAGAIN Multiple keys request during rehashing of slot\r\n"),
        (("XREAD", "BLOCK", 0, "STREAMS", "b", "{b}2", "$", "$"), MOVED),
        (("BLPOP", "{b}list", 0), MOVED),
    ],
)
def test_a_blocked_client_follows_its_key_or_its_slot(
    bench: ServerHarness, state: ClusterState, client: HarnessClient, request_: tuple[str | int, ...], expected: bytes
) -> None:
    waiter = bench.connect()
    for key in ("b", "{b}2"):
        client.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    assert waiter.ask(*request_) == b""

    state.set_migrating(SLOT, state.nodes[OTHER])
    client.ask("DEL", "b")  # As MIGRATE does.
    state.assign_slot(SLOT, state.nodes[OTHER])
    bench.server.blocking.redirect()
    bench.run()

    assert waiter.read() == expected


@pytest.mark.parametrize(("is_lost", "expected"), [(True, MOVED), (False, b"-UNBLOCKED the stream key no longer")])
def test_a_group_reader_hears_of_a_deletion_only_from_the_owner_of_the_slot(
    bench: ServerHarness, state: ClusterState, client: HarnessClient, is_lost: bool, expected: bytes
) -> None:
    client.ask("XGROUP", "CREATE", "b", "g", "$", "MKSTREAM")
    client.ask(*GROUP_READ, "b", ">")
    if is_lost:
        state.assign_slot(SLOT, state.nodes[OTHER])

    bench.connect().ask("FLUSHALL")

    assert client.read().startswith(expected)


def test_xread_stays_blocked_on_an_importing_node_when_its_stream_is_deleted(
    bench: ServerHarness, state: ClusterState, client: HarnessClient
) -> None:
    state.assign_slot(SLOT, state.nodes[OTHER])
    state.set_importing(SLOT, state.nodes[OTHER])
    waiter = bench.connect()
    client.pipeline(("ASKING",), ("XADD", "b", "1-1", "f", "old"))
    assert waiter.pipeline(("ASKING",), ("XREAD", "BLOCK", 0, "STREAMS", "b", "$")) == b"+OK\r\n"

    client.pipeline(("ASKING",), ("DEL", "b"))
    assert waiter.read() == b""

    client.pipeline(("ASKING",), ("XADD", "b", "2-1", "f", "new"))
    assert b"new" in waiter.read()


def test_no_client_is_sent_to_a_node_without_an_address(state: ClusterState, client: HarnessClient) -> None:
    master, replica = state.nodes[OTHER], Node("c" * 40, NodeFlags.SLAVE | NodeFlags.NOADDR, repl_offset=1)
    state.add_node(replica)
    state.set_replica_of(replica, state.myself)
    state.assign_slot(0, master)
    state.set_migrating(SLOT, master)
    master.flags |= NodeFlags.NOADDR
    reporter = Reporter.of(client.session, state)

    assert client.ask("GET", "b") == client.ask("GET", "") == b"-CLUSTERDOWN Hash slot not served\r\n"
    for reply in (reporter.slots(), reporter.shards()):
        assert [node for node in state.nodes.values() if node.node_id.encode() in reply] == [state.myself]


def test_moved_is_counted_and_ends_a_transaction_at_exec_or_breaks_it_before(
    bench: ServerHarness, state: ClusterState, client: HarnessClient
) -> None:
    client.ask("MULTI")
    assert client.ask("GET", "b") == b"+QUEUED\r\n"
    state.unassign_slot(SLOT)
    state.assign_slot(SLOT, state.nodes[OTHER])
    rows = [bench.server.commands.by_name[name] for name in (b"get", b"exec")]
    rejected = [row.rejected_calls for row in rows]

    assert client.ask("EXEC") == MOVED
    assert client.ask("MULTI") == b"+OK\r\n"
    assert client.ask("GET", "b") == MOVED
    assert client.ask("EXEC").startswith(b"-EXECABORT")
    assert bench.server.statistics.errors_by_code == {b"MOVED": 2, b"EXECABORT": 1}
    assert [row.rejected_calls - 1 for row in rows] == rejected


def test_restore_asking_is_served_by_an_importing_master_and_moved_by_its_replica(
    state: ClusterState, client: HarnessClient
) -> None:
    client.ask("SET", "b", "value")
    restore = ("RESTORE-ASKING", "b", 0, decode(client.ask("DUMP", "b")), "REPLACE")
    state.assign_slot(SLOT, state.nodes[OTHER])
    assert client.ask(*restore) == MOVED

    state.set_importing(SLOT, state.nodes[OTHER])
    assert client.ask(*restore) == b"+OK\r\n"

    master = Node("c" * 40, NodeFlags.MASTER, ip="10.0.0.3", port=7002)
    state.add_node(master)
    state.turn_into_replica(state.myself)
    state.set_replica_of(state.myself, master)
    state.set_importing(SLOT, state.nodes[OTHER])  # Its master replicates CLUSTER SETSLOT.
    assert client.ask(*restore) == MOVED


@pytest.mark.parametrize("databases", [1, 16])
@pytest.mark.parametrize(("has_moved", "expected"), [(True, ASK), (False, b"-%b\r\n" % TRYAGAIN)])
def test_a_shard_channel_lets_no_transaction_use_keys_in_a_migrating_slot(
    bench: ServerHarness, state: ClusterState, client: HarnessClient, databases: int, has_moved: bool, expected: bytes
) -> None:
    del bench.server.keyspace.databases[databases:]
    client.ask("SET", "b", 7)
    state.set_migrating(SLOT, state.nodes[OTHER])
    client.ask("MULTI")
    client.ask("INCR", "b")
    client.ask("SPUBLISH", "{b}channel", "changed")
    if has_moved:
        client.session.db.delete(b"b")

    assert client.ask("EXEC") == expected


@pytest.mark.parametrize(
    ("queued", "expected"),
    [(("PING",), b"*2\r\n+PONG\r\n:0\r\n"), (("SET", "b", 1), b"-CLUSTERDOWN The cluster is down\r\n")],
)
def test_a_shard_channel_lets_no_transaction_use_keys_while_the_cluster_is_down(
    state: ClusterState, client: HarnessClient, queued: tuple[str | int, ...], expected: bytes
) -> None:
    client.ask("MULTI")
    client.ask(*queued)
    client.ask("SPUBLISH", "b", "changed")
    state.set_health(ClusterHealth.FAIL)

    assert client.ask("EXEC") == expected


def test_cluster_info_is_verbatim_in_resp3(state: ClusterState, client: HarnessClient) -> None:
    client.ask("HELLO", 3)
    reply = client.ask("CLUSTER", "INFO")
    assert reply.startswith(b"=") and b"\r\ntxt:cluster_state:" in reply and reply.endswith(b":0\r\n\r\n")


def test_command_shows_a_subcommand_that_is_offered_later(bench: ServerHarness, client: HarnessClient) -> None:
    subcommands = bench.server.commands.by_name[b"cluster"].subcommands
    assert subcommands is not None
    row = subcommands.pop(b"myid")
    assert b"cluster|myid" not in client.ask("COMMAND", "INFO", "cluster") + client.ask("COMMAND", "DOCS", "cluster")
    subcommands[b"myid"] = row
    assert b"cluster|myid" in client.ask("COMMAND", "INFO", "cluster")
    assert b"cluster|myid" in client.ask("COMMAND", "DOCS", "cluster")


def test_the_kept_topology_follows_every_change_that_it_shows(
    bench: ServerHarness, state: ClusterState, client: HarnessClient
) -> None:
    master, replica = state.nodes[OTHER], Node("c" * 40, NodeFlags.SLAVE, ip="10.0.0.3", port=7002)
    state.add_node(replica)
    settings, session = bench.server.settings, client.session

    def put(record: object, name: str, value: object) -> Callable[[], None]:
        return partial(setattr, record, name, value)

    changes: list[Callable[[], object]] = [
        lambda: state.assign_slot(0, master),
        lambda: state.assign_slot(1, master),
        lambda: state.set_replica_of(replica, master),
        put(state, "durable_members", (replica.node_id,)),
        put(state, "durable_members", ()),
        put(replica, "repl_offset", 5),
        put(replica, "repl_offset", 6),
        put(replica, "flags", NodeFlags.SLAVE | NodeFlags.FAIL),
        put(master, "ip", "10.0.0.9"),
        put(master, "port", 7009),
        put(master, "second_port", 7010),
        put(master, "hostname", "nine"),
        put(master, "profile", Profile(client_ipv4="10.1.1.1", client_ipv6="::9")),
        lambda: state.rename_node(master, "d" * 40),
        put(session, "address", "[::1]:50000"),
        put(settings, "cluster_preferred_endpoint_type", "hostname"),
        put(settings, "tls_cluster", True),
        put(bench.server.replication.state, "master_repl_offset", 77),
        lambda: client.ask("HELLO", 3),
    ]
    last = None
    for number, change in enumerate(changes):
        change()
        fresh = Reporter.of(session, state)
        replies = client.ask("CLUSTER", "SLOTS"), client.ask("CLUSTER", "SHARDS")
        assert replies == (fresh.slots(), fresh.shards()) != last, number
        last = replies
    assert topology(session, state, as_shards=False) is topology(session, state, as_shards=False)


def test_cluster_shards_shows_new_offsets_without_formatting_the_slots_again(
    bench: ServerHarness, state: ClusterState, client: HarnessClient
) -> None:
    client.ask("CLUSTER", "SHARDS")
    (kept,) = bench.server.topologies.values()
    bench.server.replication.state.master_repl_offset = 4711

    assert b"replication-offset\r\n:4711\r\n" in client.ask("CLUSTER", "SHARDS")
    assert [each is kept for each in bench.server.topologies.values()] == [True]


@pytest.mark.ci
@pytest.mark.parametrize("protocol", [2, 3])
def test_cluster_shards_slots_and_nodes_are_never_stale_after_random_changes(
    bench: ServerHarness, state: ClusterState, client: HarnessClient, protocol: int
) -> None:
    chance, stream = random.Random(protocol), bench.server.replication.state
    for digit in "cd":
        state.add_node(Node(digit * 40, NodeFlags.MASTER, ip="10.0.0.3", port=7002))
    nodes, slots = list(state.nodes.values()), [0, 1, 2, 63, 64, SLOT, 16382, 16383]
    client.ask("HELLO", protocol)

    def follow(node: Node, master: Node) -> None:
        if node is not master and not node.replicas:
            state.assign_slots(node.slot_bits, None)
            state.turn_into_replica(node)
            state.set_replica_of(node, master)

    changes: list[Callable[[Node, Node], object]] = [
        lambda _node, master: state.assign_slot(chance.choice(slots), master),
        lambda _node, master: state.assign_slots(sum(1 << slot for slot in chance.sample(slots, 3)), master),
        lambda _node, _master: state.unassign_slot(chance.choice(slots)),
        lambda node, master: node.is_master and node.slot_count and state.hand_over_slots(node, master),
        follow,
        lambda node, _master: state.turn_into_master(node),
        lambda node, _master: node.set_flag(chance.choice([NodeFlags.FAIL, NodeFlags.NOADDR]), chance.random() < 0.3),
        lambda node, _master: setattr(node, "repl_offset", chance.randrange(4)),
        lambda node, _master: setattr(node, "profile", Profile(client_tcp_port=chance.randrange(2))),
        lambda _node, _master: setattr(stream, "master_repl_offset", chance.randrange(4)),
        lambda _node, _master: setattr(state, "has_foreign_data", chance.random() < 0.3),
    ]
    for step in range(300):
        chance.choice(changes)(chance.choice(nodes), chance.choice([node for node in nodes if node.is_master]))
        fresh = Reporter.of(client.session, state)
        assert client.ask("CLUSTER", "SHARDS") == fresh.shards(), step
        assert client.ask("CLUSTER", "SLOTS") == fresh.slots(), step
        for node in nodes:
            ranges = compress(slot for slot in slots if state.owners[slot] is node)
            assert node_line(state, node).split()[8:] == list(map(str, ranges)), step


def test_a_replica_with_the_data_of_another_shard_serves_no_reads_and_is_not_offered(
    bench: ServerHarness, state: ClusterState, client: HarnessClient
) -> None:
    state.assign_slot(SLOT, state.nodes[OTHER])
    state.turn_into_replica(state.myself)
    state.set_replica_of(state.myself, state.nodes[OTHER])
    state.has_foreign_data = client.session.readonly = True
    stream = bench.server.replication.state
    stream.master_host, stream.master_repl_offset = "10.0.0.2", 100
    stream.cache_master_using_myself(1)
    my_id = state.myself.node_id.encode()

    assert client.ask("GET", "b") == MOVED
    assert b"non local key" in client.ask("EVAL_RO", "return redis.call('GET', 'b')", 0)
    assert my_id not in Reporter.of(client.session, state).slots()
    assert b"loading" in Reporter.of(client.session, state).shards()

    stream.has_synchronised = True
    assert client.ask("GET", "b") == b"$-1\r\n"
    assert client.ask("SET", "b", "v") == MOVED
    assert my_id in Reporter.of(client.session, state).slots()


@pytest.mark.usefixtures("state")
def test_a_script_waits_for_a_migrate_of_its_declared_keys(bench: ServerHarness, client: HarnessClient) -> None:
    hold = bench.server.pauses.hold_slots({SLOT})
    assert client.ask("EVAL", "return redis.call('INCR', KEYS[1])", 1, "b") == b""
    assert bench.connect().ask("EVAL_RO", "return redis.call('EXISTS', KEYS[1])", 1, "b") == b":0\r\n"
    bench.server.pauses.release_slots(hold)
    bench.run()
    assert client.read() == b":1\r\n"


def test_a_script_cannot_change_an_undeclared_key_that_a_migrate_has_sent(
    bench: ServerHarness, state: ClusterState, client: HarnessClient
) -> None:
    state.assign_slot(15495, state.myself)  # Of the key a.
    bench.server.pauses.hold_slots({SLOT})
    script = "redis.call('INCR', 'a') redis.call('GET', 'b') redis.call('INCR', 'b')"
    assert b"non local key" in client.ask("EVAL", script, 1, "a")
    assert client.pipeline(("EXISTS", "a"), ("EXISTS", "b")) == b":1\r\n:0\r\n"


@pytest.mark.usefixtures("state")
def test_setslot_waits_while_a_replica_catches_up_for_a_failover(bench: ServerHarness, client: HarnessClient) -> None:
    bench.server.pauses.pause_for_failover(1 << 60)
    assert client.ask("CLUSTER", "SETSLOT", SLOT, "STABLE") == b""
    bench.server.pauses.pause_for_failover(None)
    bench.run()
    assert client.read()


def test_the_keys_of_a_request_or_a_transaction_share_a_slot(state: ClusterState, client: HarnessClient) -> None:
    state.assign_slot(15495, state.myself)  # Of the key a.
    for request in [("MSET", "b", 1, "a", 1), ("ZUNIONSTORE", "b", 1, "a"), ("DEL", "{b}1", "{b}2", "{b}3", "a")]:
        assert client.ask(*request).startswith(b"-CROSSSLOT")
    assert client.ask("MSET", "b", "a", "{b}1", "a") == b"+OK\r\n"
    assert b"QUEUED\r\n-CROSSSLOT" in client.pipeline(("MULTI",), ("GET", "a"), ("PING",), ("GET", "b"), ("EXEC",))


def test_a_request_is_routed_by_the_state_that_the_last_one_left(
    bench: ServerHarness, state: ClusterState, client: HarnessClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    def give_away(session: object, argv: list[bytes]) -> bytes:
        state.assign_slot(SLOT, state.nodes[OTHER])
        return b"+OK\r\n"

    monkeypatch.setattr(bench.server.commands.resolve([b"cluster", b"setslot"]), "handler", give_away)
    replies = client.pipeline(("GET", "b"), ("CLUSTER", "SETSLOT", SLOT, "NODE", OTHER), ("GET", "b"))
    assert replies == b"$-1\r\n+OK\r\n" + MOVED
