"""Tests of search in a cluster, with real nodes in virtual time."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from cluster.base import clock
from cluster.extensions.search import pieces
from cluster.extensions.search.cluster import collecting, messages, shard
from cluster.extensions.search.cluster.messages import ShardRequest
from cluster.gossip.wire.messages import MessageType
from cluster.node.sharing.kind import SharedKind
from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.machines.topologies import start_follower
from cluster.simulation.script import perform
from cluster.simulation.world import World
from cluster.slots.hashing import key_slot

pytestmark = pytest.mark.slow

CREATE: list[Word] = ["FT.CREATE", "i", "PREFIX", 1, "d", "SCHEMA", "n", "NUMERIC", "SORTABLE"]
SEARCH: list[Word] = ["FT.SEARCH", "i", "*", "NOCONTENT", "SORTBY", "n", "LIMIT", 0, 1000]
SUM: list[Word] = ["FT.AGGREGATE", "i", "*", "GROUPBY", 0, "REDUCE", "SUM", 1, "@n", "AS", "sum"]
KEYS = [b"d%d" % number for number in range(20)] + [b"d{b}%d" % number for number in range(20)]
FULL_SLOT = key_slot(b"b")
FOUND = [len(KEYS), *KEYS]
SUMMED = [1, [b"sum", b"%d" % sum(range(len(KEYS)))]]


def ask(node: Node, *requests: list[Word]) -> Any:
    """Return the last reply at the moment at which it comes. An error is its text."""
    replies: list[Reply] = []
    link = Connection(node, PORT)
    link.send(list(requests), replies.extend)
    end_ms = node.world.now_ms + 15_000
    while not replies:
        assert node.world.now_ms < end_ms
        node.world.run(1)
    link.close()
    return str(replies[-1]) if isinstance(replies[-1], Exception) else replies[-1]


def start(masters: int = 3, replicas: int = 0, **settings: int | bool | str) -> World:
    """Return a cluster with the documents, and without an index."""
    world = World(1, **settings)
    world.start_cluster(masters, replicas)
    login: list[list[Word]] = [["AUTH", str(settings["requirepass"])]] if "requirepass" in settings else []
    for node in world.nodes[:masters]:
        ask(node, *login, *(["HSET", key, "n", number] for number, key in enumerate(KEYS)))  # Others get MOVED.
    return world


def names(node: Node) -> list[bytes]:
    return sorted(ask(node, ["FT._LIST"]))


def add_master(world: World) -> Node:
    """Return a new master without slots, when it has the indexes of the cluster."""
    node = world.add_node()
    perform(world, f"until {node} ready; send {node} CLUSTER MEET ip:node0 {PORT}")
    world.run_until(lambda: node.server.search is not None and world.is_converged())
    return node


def query_until(world: World, is_done: Callable[[], bool], nodes: list[Node], pause_ms: int) -> list[str]:
    """Send queries all the time. Each result must be complete. Return the errors."""
    answers: list[list[Reply]] = []
    sent, end_ms = 0, world.now_ms + 20_000
    while not is_done():
        assert world.now_ms < end_ms
        Connection(nodes[sent % len(nodes)], PORT).send([SEARCH, SUM], answers.append)
        sent += 1
        world.run(pause_ms)
    world.run_until(lambda: len(answers) == sent, 25_000)
    pairs = [pair for replies in answers for pair in zip(replies, (FOUND, SUMMED), strict=True)]
    assert sent > 3
    assert [reply for reply, wanted in pairs if reply != wanted and not isinstance(reply, Exception)] == []
    return [str(reply) for reply, _ in pairs if isinstance(reply, Exception)]


def test_sharing_begins_with_the_first_index_and_any_node_answers_for_all_shards() -> None:
    world = start(2, 1)
    assert not any(
        node.server.sharing or node.state.statistics.messages_sent[MessageType.MODULE] for node in world.nodes
    )

    assert ask(world.nodes[0], CREATE) == b"OK"
    assert all(node.server.search and b"i" in node.server.search.followers for node in world.nodes)
    assert ask(world.nodes[1], CREATE) == "Index already exists"
    assert ask(world.nodes[1], ["FT.ALTER", "i", "SCHEMA", "ADD", "t", "TAG"], ["FT.ALIASADD", "a", "i"]) == b"OK"
    for node in world.nodes:
        assert (ask(node, SEARCH), ask(node, SUM)) == (FOUND, SUMMED)
        assert ask(node, ["FT.SEARCH", "a", "-@t:{x}", "LIMIT", 0, 0]) == [len(KEYS)]
        info = ask(node, ["FT.INFO", "a"])
        assert info[info.index(b"num_docs") + 1] == len(KEYS)
    assert "cannot use an index that spans" in str(ask(world.nodes[0], ["MULTI"], SEARCH, ["EXEC"])[0])
    cursor = ask(world.nodes[0], ["FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 30])[1]
    assert "Only the node that ran" in ask(world.nodes[1], ["FT.CURSOR", "READ", "i", cursor])
    assert len(ask(world.nodes[0], ["FT.CURSOR", "READ", "i", cursor])[0]) == 1 + len(KEYS) - 30
    ask(world.nodes[0], ["ACL", "SETUSER", "own"])
    assert b"own" not in ask(world.nodes[1], ["ACL", "USERS"])


def test_tags_and_the_default_dialect_hold_for_all_shards() -> None:
    node = start(2).nodes[0]
    ask(node, ["FT.CREATE", "i", "SCHEMA", "n", "TAG", "n", "AS", "m", "NUMERIC"])

    assert ask(node, ["FT.TAGVALS", "i", "n"]) == sorted(b"%d" % number for number in range(len(KEYS)))
    assert ask(node, ["FT.CONFIG", "SET", "DEFAULT_DIALECT", 2], ["FT.SEARCH", "i", "@m>=10", "LIMIT", 0, 0]) == [30]
    assert "not supported in a cluster" in ask(node, ["FT.SEARCH", "i", "*", "SCORER", "BM25STD.NORM"])


def test_dd_deletes_on_all_shards_and_their_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shard, "PURGED_AT_ONCE", 7)
    world = start(2, 1)

    assert ask(world.nodes[0], CREATE, ["FT.DROPINDEX", "i", "DD"], ["SET", "{b}after", 1]) == b"OK"

    world.run(100)
    assert [(names(node), ask(node, ["DBSIZE"])) for node in world.nodes] == [([], 1), ([], 0)] * 2


def test_definitions_reach_later_nodes_and_a_dropped_index_stays_away() -> None:
    world = start(cluster_require_full_coverage=False)
    first, second, away = world.nodes
    ask(first, CREATE, ["FT.CREATE", "old", "SCHEMA", "t", "TAG"])
    ask(away, ["SAVE"], ["BGREWRITEAOF"])
    world.run(200)
    away.kill()
    assert ask(second, ["FT.DROPINDEX", "old"]) == b"OK"
    assert f"lack the slots 10922-16383: master {away.ip}:{PORT}" in ask(first, SEARCH)
    world.heal()
    new = add_master(world)
    assert [(names(node), ask(node, SEARCH)) for node in world.nodes] == [([b"i"], FOUND)] * 4

    assert ask(new, ["CLUSTER", "RESET"]) == b"OK"
    assert [names(new), names(first)] == [[], [b"i"]]
    assert [ask(node, ["FLUSHALL"]) for node in (first, second, away)] == [b"OK"] * 3
    assert [names(node) for node in world.nodes] == [[]] * 4


@pytest.mark.parametrize("way", ["whole", "key by key"])
def test_results_have_each_document_once_while_slots_move(way: str) -> None:
    world = start()
    source, target, _ = world.nodes
    ask(source, CREATE)
    perform(world, "slow-down 6")
    if way == "whole":
        assert ask(source, ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 5000, "NODE", target.node_id]) == b"OK"
    else:
        perform(world, f"meanwhile move-keys {target} {FULL_SLOT}")

    def has_moved() -> bool:
        return all(node.state.owners[FULL_SLOT] is node.state.find(target.node_id) for node in world.nodes)

    assert query_until(world, has_moved, world.nodes, 5 if way == "whole" else 2) == []


def pause_always(world: World) -> None:
    for node in world.nodes:
        node.server.time_slices.query_slice_ms = 0


def test_a_short_query_passes_long_ones_that_fill_the_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    world = start(2)
    first = world.nodes[0]
    ask(first, CREATE)
    answer, is_held = shard.answer, True

    def hold_sums(server: Any, request: ShardRequest, budget: Any) -> Any:
        while is_held and request.argv[0] == b"FT.AGGREGATE":
            yield
        return (yield from answer(server, request, budget))

    monkeypatch.setattr(shard, "answer", hold_sums)
    replies: list[Reply] = []
    for _ in range(24):
        Connection(first, PORT).send([SUM], replies.extend)
    world.run(50)
    assert (ask(first, SEARCH), replies) == (FOUND, [])
    is_held = False
    world.run_until(lambda: len(replies) == 24)
    assert replies == [SUMMED] * 24


@pytest.mark.parametrize("masters", [1, 2])
@pytest.mark.parametrize("way", ["whole", "key by key"])
def test_results_have_each_document_once_if_a_slot_leaves_during_pauses(way: str, masters: int) -> None:
    world = start(masters)
    source = world.nodes[0]
    ask(source, CREATE)
    target = add_master(world) if masters == 1 else world.nodes[1]
    pause_always(world)
    replies: list[Reply] = []
    for request in (SEARCH, SUM):
        Connection(source, PORT).send([request], replies.extend)
    queries = source.server.search.queries
    world.run_until(lambda: len(queries.paused) == 2)
    world.run(15)
    held, queries.paused = queries.paused, []  # The pause lasts for the atomic slot migration.
    assert len(held) == 2
    if way == "whole":
        ask(source, ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", FULL_SLOT, FULL_SLOT, "NODE", target.node_id])
        world.run_until(lambda: source.state.owners[FULL_SLOT] is source.state.find(target.node_id))
    else:
        perform(world, f"open-slot {target} {FULL_SLOT}; wait 50")
        assert ask(source, ["MIGRATE", target.ip, PORT, "", 0, 1000, "KEYS", *KEYS[20::2]]) == b"OK"
    queries.paused = held
    Connection(source, PORT).send([SUM], replies.extend)  # It starts the timer again.

    world.run_until(lambda: len(replies) == 3)

    assert sorted(replies, key=len) == [SUMMED, SUMMED, FOUND]


def test_queries_wait_for_masters_that_work_through_others(monkeypatch: pytest.MonkeyPatch) -> None:
    world = start(2)
    ask(world.nodes[0], CREATE)
    pause_always(world)
    monkeypatch.setattr(collecting, "COLLECT_MS", 200)
    monkeypatch.setattr(messages, "_DECODED_AT_ONCE_BYTES", 0)
    for module in (messages, pieces):
        monkeypatch.setattr(module, "BATCH", 8)
    replies: list[Reply] = []
    began_ms = world.now_ms
    for _ in range(10):
        Connection(world.nodes[0], PORT).send([SEARCH], replies.extend)

    world.run_until(lambda: len(replies) == 10)

    assert replies == [FOUND] * 10
    assert world.now_ms - began_ms > 400


@pytest.mark.parametrize("way", ["whole", "key by key", "deletion"])
def test_the_indexes_of_masters_and_replicas_follow_the_keys_of_a_slot(way: str) -> None:
    world = start(2, 1, compatible_with="valkey-9.1")
    source, target = world.nodes[:2]
    ask(source, CREATE)
    if way == "key by key":
        perform(world, f"meanwhile move-keys {target} {FULL_SLOT}")
    elif way == "whole":
        ask(source, ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", FULL_SLOT, FULL_SLOT, "NODE", target.node_id])
    else:
        assert ask(source, ["CLUSTER", "FLUSHSLOT", FULL_SLOT]) == b"OK"
    sizes = [0, 0 if way == "deletion" else 20] * 2
    databases = [node.server.keyspace.databases[0] for node in world.nodes]

    world.run_until(lambda: [database.stored_slot_size(FULL_SLOT) for database in databases] == sizes, 9000)

    for node, database in zip(world.nodes, databases, strict=True):
        assert sorted(node.server.search.followers[b"i"].index.keys()) == sorted(dict(database.items()))


def test_a_key_that_is_on_both_ends_of_a_move_to_a_master_without_slots_counts_once() -> None:
    world = start(1)
    (source,) = world.nodes
    ask(source, CREATE)
    target = add_master(world)
    perform(world, f"open-slot {target} {FULL_SLOT}; wait 50")
    for options in (["KEYS", *KEYS[20:25]], ["COPY", "KEYS", *KEYS[25:30]]):
        assert ask(source, ["MIGRATE", target.ip, PORT, "", 0, 1000, *options]) == b"OK"

    assert [(ask(node, SEARCH), ask(node, SUM)) for node in world.nodes] == [(FOUND, SUMMED)] * 2


@pytest.mark.parametrize("fault", ["kill", "partition", "durable"])
def test_results_are_complete_or_errors_during_a_failover(fault: str) -> None:
    world = start(3, 1) if fault != "durable" else start(2, 2, durable_writes="yes")
    lost, *others = world.nodes
    assert ask(lost, CREATE) == b"OK"
    world.run(200)
    if fault == "partition":
        world.partition([lost])
    else:
        lost.kill()
    end_ms = world.now_ms + 2 * lost.settings.cluster_node_timeout + 1500

    errors = query_until(world, lambda: world.now_ms > end_ms, world.nodes if lost.is_running else others, 130)

    assert all(text.startswith(("CLUSTERDOWN", "the connection is closed", "UNBLOCKED")) for text in errors), errors
    assert ask(others[0], SEARCH) == FOUND


def test_an_unresponsive_master_ends_the_query_at_its_time_limit_and_a_client_may_leave() -> None:
    world = start(2)
    first, second = world.nodes
    ask(first, CREATE, SEARCH)
    connections = second.server.statistics.connections_received
    assert ask(first, SEARCH) == FOUND
    assert second.server.statistics.connections_received == connections
    ask(second, ["CLIENT", "PAUSE", 60_000])
    links = [Connection(first, PORT) for _ in range(20)]
    for link in links:
        link.send([SEARCH], lambda _replies: None)
    world.run(50)
    assert len(second.server.sessions.by_id) == 16
    for link in links:
        link.close()
    world.run(50)
    assert first.server.reactor.busy_tasks == 0

    began_ms = world.now_ms
    assert ask(first, SEARCH).endswith(f"8192-16383: master {second.ip}:{PORT} has not answered in time")
    assert 9900 < world.now_ms - began_ms < 10_100


@pytest.mark.parametrize(
    ("settings", "works"),
    [
        ({}, True),
        ({"masterauth": "secret", "masteruser": "app", "user": "app on >secret +ping"}, False),
        ({"masterauth": "secret"}, True),
        ({"cluster_share_users": True}, True),
        ({"cluster_token": "a-token-that-is-long-enough-for-the-bus"}, True),
    ],
)
def test_nodes_log_in_or_name_the_remedy(settings: dict[str, str | bool], works: bool) -> None:
    world = start(2, requirepass="secret", **settings)

    reply = ask(world.nodes[0], ["AUTH", "secret"], CREATE, SEARCH)

    assert reply == FOUND if works else "Set masterauth" in reply


def test_each_node_checks_the_prefixes_of_a_shared_index_and_the_internal_commands() -> None:
    world = start(2)
    first, second = world.nodes
    login: list[Word] = ["AUTH", "app", "word"]
    ask(first, CREATE, ["ACL", "SETUSER", "app", "on", ">word", "+@all", "~d*"])
    ask(second, ["ACL", "SETUSER", "app", "on", ">word", "+@all", "~d1*"])

    assert ask(first, login, SEARCH) == FOUND
    for request in (SEARCH, SUM, ["FT.INFO", "i"], ["FT.DROPINDEX", "i"]):
        assert ask(second, login, request).startswith("NOPERM")
    for name, words in ((b"FT._PART", b"FT.SEARCH"), (b"FT._PURGE", b"FT._PURGE")):
        question = msgspec.msgpack.encode(ShardRequest([words, b"i", b"*"], b""))
        assert ask(first, login, [name, question]).startswith("NOPERM")
    assert ask(first, ["FT._PART", question]) == ask(first, ["FT._PART", b"\xc1"]) == "ERR syntax error"
    assert ask(first, login, ["FT.DROPINDEX", "i", "DD"]) == b"OK"
    assert ask(first, ["DBSIZE"]) + ask(second, ["DBSIZE"]) == 0


def test_dd_spares_a_foreign_index_that_has_taken_the_name_meanwhile() -> None:
    world = start(2)
    first, second = world.nodes
    ask(first, CREATE, ["ACL", "SETUSER", "app", "on", ">word", "+@all", "~d*"])
    replies: list[Reply] = []
    Connection(first, PORT).send([["AUTH", "app", "word"], ["FT.DROPINDEX", "i", "DD"]], replies.extend)
    send, held = first.server.peer_requests.send, []

    def send_slowly(
        _self: object, node: Any, words: Any, take: Callable[[object], None], **_: bool
    ) -> Callable[[], None]:
        due_ms = clock.monotonic_ms() + 1000
        return send(node, words, lambda reply: held.append(first.server.timers.call_at(due_ms, lambda: take(reply))))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(type(first.server.peer_requests), "send", send_slowly)
        world.run_until(lambda: bool(held))
    assert ask(second, ["FT.DROPINDEX", "i"], ["FT.CREATE", "i", "SCHEMA", "t", "TAG"]) == b"OK"
    world.run_until(lambda: bool(replies))

    assert str(replies[-1]).startswith("NOPERM")
    assert names(first) == names(second) == [b"i"]


def test_a_restore_brings_the_indexes_of_a_backup_back() -> None:
    world = start(2)
    first, second = world.nodes
    tool, address = world.cli, f"{first.ip}:{PORT}"
    ask(first, CREATE, ["FT.ALIASADD", "a", "i"])
    assert tool.call("backup", address, "/backup") == 0, tool.lines
    ask(first, ["FT.DROPINDEX", "i", "DD"], ["FT.CREATE", "younger", "SCHEMA", "t", "TAG"])

    assert tool.call("restore", address, "/backup", "--replace") == 0, tool.lines

    assert names(second) == [b"i", b"younger"]
    assert ask(second, ["FT.SEARCH", "a", *SEARCH[2:]]) == FOUND


def test_the_cli_overlooks_no_index_that_its_user_may_not_read() -> None:
    world = start(1)
    first, tool = world.nodes[0], world.cli
    address = f"{first.ip}:{PORT}"
    assert tool.call("backup", address, "/backup") == 0, tool.lines
    ask(first, CREATE, ["ACL", "SETUSER", "default", "resetkeys", "%W~*", "~shop:*"])

    assert tool.call("restore", address, "/backup", "--replace") == 1, tool.lines
    assert "may not list all search indexes" in str(tool.lines)
    assert list(first.server.search.followers) == [b"i"]
    tool.call("doctor", address)
    assert f"the indexes of {address} are not compared" in str(tool.lines)


@pytest.mark.parametrize("rules", ["+@search -ft.search -ft.dropindex", "+@all db=1"])
def test_the_internal_commands_give_no_user_a_further_command_or_database(rules: str) -> None:
    first = start(1, compatible_with="valkey-9.1", cluster_databases=2).nodes[0]
    assert ask(first, CREATE, ["ACL", "SETUSER", "app", "on", ">word", "~*", *rules.split()]) == b"OK"
    login: list[list[Word]] = [["SELECT", int("db=" in rules)], ["AUTH", "app", "word"]]
    checksum = shard.checksum_of(first.server.search.followers[b"i"].definition)

    for name, carried in ((b"FT._PART", b"FT.SEARCH"), (b"FT._PURGE", b"FT._PURGE")):
        question = msgspec.msgpack.encode(ShardRequest([carried, b"i", b"*"], checksum, b"\xff" * 2048))
        assert ask(first, *login, [name, question])[:6] == "NOPERM"
    assert ask(first, ["DBSIZE"]) == len(KEYS)


def test_nodes_can_ask_with_the_user_that_the_error_names() -> None:
    world = start(2, masteruser="nodes", masterauth="word")
    for node in world.nodes:
        ask(node, ["ACL", "SETUSER", "nodes", "on", ">word", "+@search", "~*"])

    assert ask(world.nodes[0], CREATE, SEARCH) == FOUND
    assert ask(world.nodes[0], ["FT.DROPINDEX", "i", "DD"]) == b"OK"


def ask_at_once(*requests: tuple[Node, list[Word]]) -> list[Any]:
    """Send a request to each node in the same moment, and return the replies."""
    replies: list[list[Reply]] = [[] for _ in requests]
    for (node, request), own in zip(requests, replies, strict=True):
        Connection(node, PORT).send([request], own.extend)
    requests[0][0].world.run_until(lambda: all(replies))
    return [str(reply) if isinstance(reply, Exception) else reply for (reply,) in replies]


@pytest.mark.ci
def test_concurrent_ft_alter_on_all_masters_keeps_every_field() -> None:
    world = start(4)
    ask(world.nodes[0], CREATE)

    replies = ask_at_once(*[(node, ["FT.ALTER", "i", "SCHEMA", "ADD", str(node), "TAG"]) for node in world.nodes])

    assert replies == [b"OK"] * 4
    for node in world.nodes:
        (words,) = ask(node, ["FT._DEFINITIONS"])
        assert {str(other).encode() for other in world.nodes} <= set(words)


@pytest.mark.ci
def test_concurrent_ft_create_is_ok_only_for_the_definition_that_stays() -> None:
    world = start(2)
    assert ask_at_once(*[(node, CREATE) for node in world.nodes]) == [b"OK"] * 2

    replies = ask_at_once(*[(node, ["FT.CREATE", "j", "SCHEMA", str(node), "TAG"]) for node in world.nodes])

    assert set(replies) == {b"OK", "Index already exists"}
    winner = str(world.nodes[replies.index(b"OK")]).encode()
    assert all(winner in ask(node, ["FT._DEFINITIONS"])[1] for node in world.nodes)


@pytest.mark.ci
@pytest.mark.parametrize("delay_ms", [1, 3, 20])
def test_concurrent_acl_setuser_on_all_masters_keeps_every_rule(delay_ms: int) -> None:
    world = start(4, cluster_share_users="yes")
    world.network.delay_ms = (1, delay_ms)

    replies = ask_at_once(*[(node, ["ACL", "SETUSER", "ann", f"~{node}"]) for node in world.nodes])

    assert replies == [b"OK"] * 4
    for node in world.nodes:
        (line,) = [line for line in ask(node, ["ACL", "LIST"]) if b" ann " in line]
        assert line.count(b"~node") == 4


@pytest.mark.ci
@pytest.mark.parametrize("waited_ms", [0, 3000])
@pytest.mark.release(except_for=["0"])
def test_a_partitioned_master_gets_no_ok_and_replaces_no_acknowledged_change(waited_ms: int) -> None:
    world = start(cluster_share_users="yes")
    master, _, partitioned = world.nodes
    ask(master, CREATE, ["ACL", "SETUSER", "ann", "on", ">leaked", ">old"])
    world.partition([partitioned])
    world.run(waited_ms)

    assert ask(master, ["FT.ALTER", "i", "SCHEMA", "ADD", "kept", "TAG"]) == b"OK"
    assert ask(master, ["ACL", "SETUSER", "ann", "<leaked", ">new"]) == b"OK"
    for name in "ab":
        assert ask(partitioned, ["FT.ALTER", "i", "SCHEMA", "ADD", name, "TAG"]).startswith("NOREPLICAS")
        assert ask(partitioned, ["ACL", "SETUSER", "ann", f"~{name}"]).startswith("NOREPLICAS")
    world.repair_network()
    world.run(3000)

    for node in world.nodes:
        assert b"kept" in ask(node, ["FT._DEFINITIONS"])[0]
        assert ask(node, ["AUTH", "ann", "leaked"]).startswith("WRONGPASS")


@pytest.mark.parametrize("change", [CREATE, ["ACL", "SETUSER", "ann"]])
@pytest.mark.parametrize("masters", [1, 2])
def test_a_transaction_changes_no_index_or_user_that_another_node_can_replace(change: list[Word], masters: int) -> None:
    world = start(masters, cluster_share_users="yes")

    (reply,) = ask(world.nodes[0], ["MULTI"], change, ["EXEC"])

    assert reply == b"OK" if masters == 1 else "a transaction cannot change" in str(reply)


def test_a_change_that_is_always_replaced_fails_with_tryagain(monkeypatch: pytest.MonkeyPatch) -> None:
    world = start(2, cluster_share_users="yes")
    world.network.delay_ms = (100, 100)
    monkeypatch.setattr(SharedKind, "is_overwritten", lambda *_: True)

    assert ask(world.nodes[0], ["ACL", "SETUSER", "ann", "on"]).startswith("TRYAGAIN")


@pytest.mark.ci
@pytest.mark.parametrize("at_once", [False, True])
def test_flushall_drops_the_indexes_only_when_no_shard_has_keys_left(at_once: bool) -> None:
    world = start()
    first, *others = world.nodes
    ask(first, CREATE)
    kept = len(KEYS) - ask(first, ["DBSIZE"])

    assert ask(first, ["FLUSHALL"]) == b"OK"
    assert [ask(node, SEARCH)[0] for node in world.nodes] == [kept] * 3

    flushes: list[tuple[Node, list[Word]]] = [(node, ["FLUSHALL"]) for node in others]
    assert (ask_at_once(*flushes) if at_once else [ask(*flush) for flush in flushes]) == [b"OK"] * 2
    assert [names(node) for node in world.nodes] == [[]] * 3


def test_flushall_keeps_the_indexes_while_another_master_is_down() -> None:
    world = start(2, cluster_require_full_coverage=False, cluster_node_timeout=15_000)
    first, second = world.nodes
    ask(first, CREATE)
    second.kill()

    assert ask(first, ["FLUSHALL"]) == b"OK"
    assert names(first) == [b"i"]


@pytest.mark.ci
def test_a_replica_outside_the_cluster_follows_index_definitions_and_keeps_them_in_its_aof() -> None:
    world = start(1, 2, durable_writes="yes")
    master = world.nodes[0]
    outsider = start_follower(world, master)
    world.run_until(lambda: outsider.is_ready and outsider.replication.state.link_up)

    def is_followed(*requests: list[Word]) -> bool:
        ask(master, *requests)
        world.run(600)
        return bool(ask(outsider, ["FT._DEFINITIONS"]) == ask(master, ["FT._DEFINITIONS"]))

    assert is_followed(CREATE, ["FT.CREATE", "old", "SCHEMA", "t", "TAG"]) and ask(outsider, SEARCH) == FOUND
    assert is_followed(["FT.ALTER", "i", "SCHEMA", "ADD", "t", "TEXT"], ["FT.ALIASADD", "alias", "i"])
    world.network.reset(next(end for end in outsider.endpoints if end.is_outbound and end.port == PORT))
    assert is_followed(["FT.DROPINDEX", "old"])
    assert not any(node.replication.state.failed_command for node in (outsider, *world.nodes))

    world.partition([outsider])
    outsider.kill()
    outsider.start()
    world.run_until(lambda: outsider.is_ready)
    assert names(outsider) == [b"i"]


def test_the_flush_of_a_master_without_slots_drops_no_index() -> None:
    world = start(2, 1, appendonly=False, save="")
    first = world.nodes[0]
    ask(first, CREATE)
    flushed = add_master(world)

    assert ask(flushed, ["FLUSHALL"]) == b"OK"

    assert [names(flushed), names(first)] == [[b"i"]] * 2


def test_a_durable_client_sees_no_uncommitted_write_of_another_shard() -> None:
    world = start(2, 2, durable_writes="on-request")
    first, second = world.nodes[:2]
    ask(first, CREATE, SEARCH)
    world.run(500)
    replicas = [node for node in world.nodes if node.state.myself.master is node.state.find(second.node_id)]
    world.partition(replicas)
    assert ask(second, ["HSET", "d{a}", "n", 99]) == 1

    assert ask(first, SEARCH)[-1] == b"d{a}"
    replies: list[Any] = []
    Connection(first, PORT).send([["CLIENT", "DURABLE", "ON"], SEARCH], replies.extend)
    world.run(200)
    assert not replies
    world.heal()
    world.run_until(lambda: bool(replies), 9000)
    assert replies[-1][-1] == b"d{a}"
