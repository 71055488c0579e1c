"""Tests of shared users and functions, with real nodes in virtual time."""

from __future__ import annotations

import stat
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.gossip.wire.messages import MessageType
from cluster.node.tls.login import log_in
from cluster.simulation.checkers.sharing import USERS_FILE
from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.machines.node import NODES_CONF, PLAIN_PORT, PORT, Node
from cluster.simulation.script import perform
from cluster.simulation.steps.sharing import library
from cluster.simulation.world import World
from cluster.store.acl.describe import describe_user
from cluster.store.acl.passwords import SALT_BYTES, hash_password, salted

pytestmark = pytest.mark.slow

FORMER = ["AUTH", "former", "one"]


def start(masters: int = 1, replicas: int = 2, **settings: int | bool | str) -> World:
    shared = {"cluster_share_users": True, "cluster_share_functions": True, "user": "former on >one ~* +@all"}
    world = World(1, **shared | settings)
    world.start_cluster(masters, replicas)
    return world


def step_until(world: World, condition: Callable[[], bool]) -> None:
    """Advance the time to the millisecond in which the condition is true."""
    end_ms = world.now_ms + 6000
    while not condition():
        assert world.now_ms < end_ms
        world.run(1)


def send(node: Node, *requests: list[Any], port: int = PORT, link: Connection | None = None) -> list[Reply]:
    """Send requests on a new connection. The list gets the replies when all have come."""
    replies: list[Reply] = []
    (link or Connection(node, port)).send(list(requests), replies.extend)
    return replies


def ask(node: Node, *requests: list[Any], port: int = PORT, link: Connection | None = None) -> Any:
    """Return the last reply at the moment at which it comes. An error is its first word."""
    replies = send(node, *requests, port=port, link=link)
    step_until(node.world, lambda: bool(replies))
    return str(replies[-1]).split()[0] if isinstance(replies[-1], Exception) else replies[-1]


def do(node: Node, *words: Word) -> Any:
    return ask(node, list(words))


def until_equal(world: World) -> None:
    """Wait until all nodes have the same users and libraries."""
    world.run_while(world.checker.sharing.why_not_converged, limit_ms=5000)


def has_user(node: Node, name: bytes) -> bool:
    return node.server.acl.find(name) is not None


def until_started(node: Node) -> None:
    node.start()
    step_until(node.world, lambda: not node.is_starting)


def join(node: Node, master: Node) -> None:
    node.world.run_until(lambda: not node.is_starting, 1000)
    do(node, "CLUSTER", "MEET", master.ip, PORT)
    node.world.run_until(lambda: master.node_id in node.state.nodes and node.node_id in master.state.nodes, 5000)
    node.world.run(300)


def test_all_nodes_have_a_change_at_its_reply_and_close_the_sessions_of_a_deleted_user() -> None:
    world = start()
    links = [Connection(node, PORT) for node in world.nodes]
    assert [ask(node, FORMER, link=link) for node, link in zip(world.nodes, links, strict=True)] == [b"OK"] * 3

    assert do(world.nodes[2], "ACL", "SETUSER", "app", "on", ">two", "(~a* +get)", "&news", "+config|get") == b"OK"
    assert all(node.server.acl.authenticate(b"app", b"two") for node in world.nodes)
    assert ask(world.nodes[1], ["ACL", "DELUSER", "former", "former"], link=links[1]) == 1
    assert not any(has_user(node, b"former") for node in world.nodes)
    world.run(10)

    assert not any(link.is_open for link in links)
    assert len({tuple(do(node, "ACL", "LIST")) for node in world.nodes}) == 1
    assert stat.S_IMODE(world.nodes[0].disk.find(USERS_FILE).status().st_mode) == 0o600
    world.run(1000)
    sent = world.nodes[0].state.statistics.messages_sent[MessageType.MODULE]
    world.run(2000)
    assert (
        world.nodes[0].state.statistics.messages_sent[MessageType.MODULE] == sent
    )  # Nodes with equal records send nothing.


def _restart(node: Node) -> Callable[[], None]:
    node.kill()
    return lambda: until_started(node)


def _old_files(node: Node) -> Callable[[], None]:
    perform(node.world, f"copy-folder {node}")

    def back() -> None:
        perform(node.world, f"kill {node}; put-back {node}")
        until_started(node)

    return back


def _no_file(node: Node) -> Callable[[], None]:
    node.kill()
    node.disk.write(USERS_FILE, None)
    return lambda: until_started(node)


def _pause(node: Node) -> Callable[[], None]:
    node.world.partition([node])  # No note waits in its sockets.
    node.stop()
    node.world.run(1500)

    def back() -> None:
        node.world.repair_network()
        node.resume()

    return back


def _partition(node: Node) -> Callable[[], None]:
    node.world.partition([node])
    node.world.run(2500)

    def back() -> None:
        node.world.repair_network()
        since_ms = node.monotonic_ns() // 1_000_000
        step_until(node.world, lambda: any(peer.data_received_ms >= since_ms for peer in node.state.nodes.values()))

    return back


@pytest.mark.parametrize("go_away", [_restart, _old_files, _no_file, _pause, _partition])
def test_a_node_that_was_away_refuses_a_deleted_user_from_its_first_request(
    go_away: Callable[[Node], Callable[[], None]],
) -> None:
    world = start()
    world.network.delay_ms = (5, 5)
    master, _, away = world.nodes
    come_back = go_away(away)
    assert do(master, "ACL", "DELUSER", "former") == 1

    come_back()

    assert has_user(away, b"former")
    replies = send(away, FORMER, ["AUTH", "default", "any"], ["ECHO", "x" * 20_000])
    world.run_until(lambda: bool(replies), 2000)
    assert "WRONGPASS" in str(replies[0]) and len(replies[2]) == 20_000
    until_equal(world)
    assert not has_user(master, b"former")


def test_a_change_on_a_partitioned_node_loses_against_a_deletion() -> None:
    world = start()
    master, _, stale = world.nodes
    world.partition([stale])
    assert do(master, "ACL", "DELUSER", "former") == 1
    for words in (["former", ">a"], ["former", ">b"], ["former", ">c"], ["new"]):
        assert do(stale, "ACL", "SETUSER", *words) == "NOREPLICAS"

    world.repair_network()

    until_equal(world)
    assert (has_user(master, b"former"), has_user(master, b"new")) == (False, True)


def test_an_emptied_disk_and_a_node_of_another_cluster_bring_no_user_back() -> None:
    world = start()
    master, emptied, moved = world.nodes
    for words in (["DELUSER", "former"], ["SETUSER", "former"], ["DELUSER", "former"]):
        do(master, "ACL", *words)
    perform(world, f"kill {emptied}; erase {emptied}")
    until_started(emptied)
    assert has_user(emptied, b"former")
    perform(world, f"reject {moved}")
    for words in (["SETUSER", "former"], ["DELUSER", "former"], ["SETUSER", "former"]):
        do(moved, "ACL", *words)
    assert do(moved, "CLUSTER", "RESET", "HARD") == b"OK"
    world.repair_network()

    join(emptied, master)
    join(moved, master)

    assert not any(has_user(node, b"former") for node in world.nodes)


def test_a_login_with_an_outdated_password_at_an_empty_node_ends_when_it_joins() -> None:
    world = start(replicas=0)
    (master,) = world.nodes
    do(master, "ACL", "SETUSER", "former", "<one", ">two")
    new = world.add_node()
    step_until(world, lambda: not new.is_starting)
    outdated, other = Connection(new, PORT), Connection(new, PORT)
    assert ask(new, FORMER, link=outdated) == b"OK"

    join(new, master)

    assert (outdated.is_open, other.is_open) == (False, True)


def connect_with_certificate(node: Node, name: bytes) -> Connection:
    """Log a new client in as a TLS handshake or a proxying replica does. The simulated network has no TLS."""
    link = Connection(node, PORT)
    ask(node, ["PING"], link=link)
    clients = node.server.sessions.by_id
    node.inside(lambda: log_in(node.server, clients[max(clients)], [name]))
    return link


def test_a_login_by_certificate_survives_joining_unless_the_client_has_replaced_it() -> None:
    world = start(replicas=0)
    (master,) = world.nodes
    do(master, "ACL", "SETUSER", "former", "resetpass")
    new = world.add_node()
    step_until(world, lambda: not new.is_starting)
    kept, outdated, reset = (connect_with_certificate(new, b"former") for _ in range(3))
    assert ask(new, FORMER, link=outdated) == b"OK"
    assert ask(new, ["RESET"], link=reset) == b"RESET"

    join(new, master)

    assert not outdated.is_open
    assert [ask(new, ["ACL", "WHOAMI"], link=link) for link in (kept, reset)] == [b"former", b"default"]


@pytest.mark.ci
def test_a_stalled_node_keeps_old_logins_of_disabled_users_and_refuses_new_ones() -> None:
    world = start()
    master, _, away = world.nodes
    by_password, as_default = Connection(away, PORT), Connection(away, PORT)
    assert ask(away, FORMER, link=by_password) == b"OK"
    old = [by_password, as_default, connect_with_certificate(away, b"former")]
    world.run(600)
    come_back = _pause(away)
    assert ask(master, ["ACL", "SETUSER", "former", "off"], ["ACL", "SETUSER", "default", "off"]) == b"OK"

    come_back()
    for login in ([], [FORMER]):
        send(away, *login, ["CONFIG", "SET", "maxclients", 77])
    until_equal(world)
    world.run(1000)

    assert away.server.settings.maxclients != 77
    assert [ask(away, ["ACL", "WHOAMI"], link=link) for link in old] == [b"former", b"default", b"former"]


@pytest.mark.parametrize("restarts", [False, True])
def test_logins_by_certificate_follow_the_changes_that_a_node_has_missed(restarts: bool) -> None:
    world = start(requirepass="secret")
    master, _, away = world.nodes
    come_back = _partition(away)
    changes = ["ACL", "SETUSER", "former", "off"], ["ACL", "SETUSER", "new", "on", "+acl"]
    assert ask(master, ["AUTH", "secret"], *changes) == b"OK"
    if restarts:
        away.kill()
        until_started(away)
    disabled, created = connect_with_certificate(away, b"former"), connect_with_certificate(away, b"new")
    world.run(600)

    come_back()
    until_equal(world)

    assert ask(away, ["ACL", "WHOAMI"], link=created) == b"new"
    assert disabled.is_open != restarts  # A partitioned node had accepted that login, as it would a password.


@pytest.mark.parametrize("change", ["DELUSER former", "SETUSER former off"])
@pytest.mark.parametrize("by_certificate", [False, True])
def test_a_revoked_user_runs_nothing_on_a_node_that_restarts(change: str, by_certificate: bool) -> None:
    world = start(replicas=1, requirepass="secret", key_load_delay=2000, loading_process_events_interval_bytes=1024)
    master, away = world.nodes
    ask(
        master,
        ["AUTH", "secret"],
        *(["SET", f"key{number}", bytes(range(256))] for number in range(100)),
        ["WAIT", 1, 0],
    )
    assert ask(away, ["AUTH", "secret"], ["SAVE"]) == b"OK"
    away.kill()
    assert ask(master, ["AUTH", "secret"], ["ACL", *change.split()]) in (1, b"OK")
    away.start()
    step_until(world, lambda: away.server.loader.is_loading and has_user(away, b"former"))

    sent = []
    while has_user(away, b"former") and away.server.acl.find(b"former").enabled:
        link = connect_with_certificate(away, b"former") if by_certificate else None
        sent.append(send(away, *[FORMER] * (not by_certificate), ["CONFIG", "SET", "maxclients", 77], link=link))
        world.run(20)
    world.run(1000)

    assert any("LOADING" in str(replies) for replies in sent)
    assert away.server.settings.maxclients != 77


@pytest.mark.ci
def test_a_default_user_that_was_disabled_meanwhile_can_only_watch_or_stop_a_loading_node() -> None:
    world = start(replicas=1, key_load_delay=2000, loading_process_events_interval_bytes=1024)
    master, away = world.nodes
    ask(master, *(["SET", f"key{number}", bytes(range(256))] for number in range(100)), ["WAIT", 1, 0])
    assert do(away, "SAVE") == b"OK"
    away.kill()
    assert do(master, "ACL", "SETUSER", "default", "off") == b"OK"
    away.start()
    step_until(world, lambda: away.server.loader.is_loading and has_user(away, b"former"))

    assert do(away, "ACL", "LIST") == "LOADING"
    assert do(away, "CONFIG", "SET", "maxclients", 77) == "LOADING"
    assert b"loading:1" in do(away, "INFO") and do(away, "ROLE")[0] in (b"master", b"slave")
    assert do(away, "SHUTDOWN", "ABORT") == "ERR"

    step_until(world, lambda: not away.server.acl.default.enabled)
    assert do(away, "PING") == "NOAUTH"


def test_a_lone_node_serves_soon_and_says_what_it_waits_for() -> None:
    world = start()
    node = world.nodes[1]
    world.partition([node])
    node.kill()
    until_started(node)
    assert node.server.sharing is not None

    assert node.server.sharing.reason_to_wait() == "catching up on shared users and functions"
    assert node.command("PING") == b"PONG"
    began_ms = world.now_ms
    assert ask(node, FORMER, ["ACL", "WHOAMI"]) == b"former"
    assert world.now_ms - began_ms < 1200
    assert node.server.sharing.reason_to_wait() is None


def test_a_disk_that_fails_refuses_changes_and_still_takes_those_of_others() -> None:
    world = start(appendonly=False)
    master, replica, _ = world.nodes
    master.disk.free_bytes = 0

    assert do(master, "ACL", "DELUSER", "former") == "MISCONF"
    assert do(master, "CONFIG", "SET", "requirepass", "new") == "MISCONF"
    assert do(master, "FUNCTION", "LOAD", library("a", "f")) == "MISCONF"
    assert has_user(master, b"former") and not master.settings.requirepass and not do(master, "FUNCTION", "LIST")
    assert do(replica, "ACL", "DELUSER", "former") == 1
    assert not has_user(master, b"former")

    master.repair_disk()
    until_equal(world)


def test_a_damaged_file_ends_the_start_with_the_remedy() -> None:
    world = start(replicas=0)
    (node,) = world.nodes
    node.kill()
    node.disk.write(USERS_FILE, b"[[")

    world.checker.ended = Mock()  # type: ignore[method-assign]  # The exit is meant.

    until_started(node)

    assert node.process.exit_code == 1
    assert node.log[-1].endswith("Without this file, the node gets them from the other nodes.")


def test_in_a_durable_shard_ok_needs_the_disks_of_a_majority() -> None:
    world = start(durable_writes="yes", appendfsync="always")
    master, one, two = world.nodes
    two.kill()
    assert do(master, "ACL", "SETUSER", "app") == b"OK"
    assert b'"app"' in (one.disk.read(USERS_FILE, is_synced=True) or b"")
    (refusal,) = ask(master, ["MULTI"], ["ACL", "DELUSER", "app"], ["EXEC"])
    assert "a transaction cannot change" in str(refusal)

    one.disk.free_bytes = 0

    assert do(master, "ACL", "SETUSER", "other") == "NOREPLICAS"


def test_replication_and_the_plain_port_outlast_a_new_password_and_a_restart_with_the_old_one() -> None:
    world = start(requirepass="old", masterauth="old", cluster_plain_port=PLAIN_PORT)
    master, replica, _ = world.nodes

    assert ask(replica, ["AUTH", "old"], ["ACL", "SETUSER", "default", ">new"], port=PLAIN_PORT) == b"OK"
    assert ask(replica, ["AUTH", "old"], ["SET", "k", "1"], port=PLAIN_PORT) == b"OK"
    assert ask(replica, ["AUTH", "new"], ["CONFIG", "SET", "requirepass", "new"]) == b"OK"
    assert ask(replica, ["AUTH", "new"], ["INCR", "k"], port=PLAIN_PORT) == 2
    for node in world.nodes:
        node.kill()
    for node in world.nodes:
        node.start()
    world.run_until(lambda: world.is_converged() and replica.replication.state.link_up, 5000)

    assert ask(replica, ["AUTH", "new"], ["INCR", "k"], port=PLAIN_PORT) == 3
    assert [ask(node, ["AUTH", "old"]) for node in world.nodes] == ["WRONGPASS"] * 3
    assert not any("AUTH" in line for node in world.nodes for line in node.log)
    assert ask(master, ["AUTH", "(node)", "guess"]) == "WRONGPASS"


@pytest.mark.parametrize("token", ["none", "0123456789abcdef"])
def test_the_log_names_a_configured_user_that_is_ignored(token: str) -> None:
    world = start(replicas=1, requirepass="old", cluster_token=token)
    replica = world.nodes[1]

    def warnings_after_restart(**settings: str) -> list[str]:
        replica.kill()
        replica.directives |= settings
        until_started(replica)
        assert ask(replica, ["AUTH", "old"]) == b"OK"
        return [line for line in replica.log if "has changed or deleted these shared users" in line]

    assert not warnings_after_restart()
    (warning,) = warnings_after_restart(requirepass="edited")
    assert "shared users: 'default'." in warning


def test_a_first_password_in_the_files_protects_the_cluster_and_a_missing_one_does_not_open_it() -> None:
    world = start()
    master, edited, _ = world.nodes
    edited.kill()
    edited.directives |= {"requirepass": "first"}
    until_started(edited)
    until_equal(world)
    master.kill()
    until_started(master)

    assert [do(node, "ACL", "WHOAMI") for node in world.nodes] == ["NOAUTH"] * 3
    assert [ask(node, ["AUTH", "first"]) for node in world.nodes] == [b"OK"] * 3


@pytest.mark.parametrize("login", [["AUTH"], ["HELLO", "2", "AUTH"]])
def test_a_pipeline_of_wrong_passwords_does_not_stall_a_node_that_salts_them(login: list[str]) -> None:
    world = start(replicas=0, requirepass="secret")
    (node,) = world.nodes
    hidden = salted(hash_password(str(FORMER[2]).encode()), lambda: bytes(SALT_BYTES))
    assert ask(node, ["AUTH", "secret"], ["ACL", "SETUSER", "former", "resetpass", b"#" + hidden]) == b"OK"
    began_ms = world.now_ms

    replies = send(node, *[[*login, "former", f"wrong-{number}"] for number in range(5)], FORMER)
    step_until(world, lambda: bool(replies))

    assert all("WRONGPASS" in str(reply) for reply in replies[:5]) and replies[5] == b"OK"
    assert 250 <= world.now_ms - began_ms < 600


def test_a_promoted_replica_does_not_wait_for_its_lost_master() -> None:
    world = start(durable_writes="yes", appendfsync="always")
    master = world.nodes[0]
    world.run(1000)
    world.partition([master])
    step_until(world, lambda: any(node.serves(0) for node in world.nodes[1:]))
    began_ms = world.now_ms

    assert do(next(node for node in world.nodes[1:] if node.serves(0)), "ECHO", "x") == b"x"
    assert world.now_ms - began_ms < 100


def test_an_atomic_migration_needs_no_masterauth() -> None:
    world = start(masters=2, replicas=0, requirepass="secret")
    source, target = world.nodes

    words = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.node_id]
    assert ask(source, ["AUTH", "secret"], words) == b"OK"

    world.run_until(lambda: target.serves(0), 5000)


def test_replication_and_migration_outlast_the_default_user() -> None:
    world = start(masters=2, replicas=1)
    source, target = [node for node in world.nodes if not node.server.replication.state.is_replica]
    sender, other = Connection(source, PORT), Connection(target, PORT)
    assert ask(target, ["PING"], link=other) == b"PONG"

    migration = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.node_id]
    assert ask(source, migration, ["ACL", "SETUSER", "default", "off"], link=sender) == b"OK"

    world.run_until(lambda: target.serves(0), 5000)
    assert ask(source, ["SET", "b", 1], ["WAIT", 1, 0], link=sender) == 1
    assert ask(target, ["PING"], link=other) == b"PONG"
    assert do(target, "PING") == "NOAUTH"


@pytest.mark.parametrize("protection", ["none", "password", "token"])
def test_the_hash_of_a_password_crosses_only_a_protected_link(protection: str) -> None:
    settings = {"cluster_token": "0123456789abcdef"} if protection == "token" else {}
    has_key = protection != "none"
    default = {"requirepass": "configured"} if has_key else {"user": "reader on >configured +@read"}
    world = World(1, cluster_share_users=True, **default, **settings)
    crossed, tamper = bytearray(), world.network.tamper
    assert tamper is not None
    world.network.tamper = lambda end, data: crossed.extend(data if end.port != PORT else b"") or tamper(end, data)
    world.start_cluster(1, 1)
    login = ["AUTH", "configured"] if has_key else ["PING"]

    for rule in (">weak", ">other", ">weak", "<other"):
        assert ask(world.nodes[0], login, ["ACL", "SETUSER", "app", "on", rule]) == b"OK"

    assert b"weak" not in crossed and b"configured" not in crossed
    assert [hash_password(word) in crossed for word in (b"weak", b"configured")] == [has_key] * 2
    assert [ask(world.nodes[1], ["AUTH", "app", word]) for word in ("weak", "other")] == [b"OK", "WRONGPASS"]
    (listed,) = ask(world.nodes[1], login, ["ACL", "GETUSER", "app"])[3]
    assert ask(world.nodes[1], ["AUTH", "app", listed]) == "WRONGPASS"


@pytest.mark.parametrize("rules", [[b"%RW~*"], [b"%RW~*", b"~b"], [b"""("~it's" "+eval|return 1")"""]])
def test_rules_that_acl_list_misstates_are_shared_exactly(rules: list[bytes]) -> None:
    world = start(replicas=1)
    expected = world.nodes[0].server.acl.with_rules(b"alice", rules)

    assert do(world.nodes[0], "ACL", "SETUSER", "alice", *rules) == b"OK"

    for node in world.nodes:
        user = node.server.acl.find(b"alice")
        assert user is not None
        assert [one.key_patterns for one in user.selectors] == [one.key_patterns for one in expected.selectors]


def test_a_rule_that_a_record_cannot_hold_is_refused() -> None:
    world = start(replicas=1)
    replies = send(world.nodes[0], ["ACL", "SETUSER", "alice", "+eval|a +flushall"])
    step_until(world, lambda: bool(replies))

    assert "'alice' cannot be saved or shared" in str(replies[0])
    assert not any(has_user(node, b"alice") for node in world.nodes)


@pytest.mark.parametrize("rules", ['"+eval|return 1"', "%RW~* ~b"])
def test_a_configured_user_survives_its_record_of_release_0_3(rules: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("cluster.node.sharing.users.saved_rules", describe_user)
        world = start(replicas=1, user=f"app on nopass {rules}")
    before = do(world.nodes[0], "ACL", "LIST")

    for node in world.nodes:
        node.kill()
        until_started(node)
        assert do(node, "ACL", "LIST") == before
    world.run(3000)
    assert [do(node, "ACL", "LIST") for node in world.nodes] == [before] * 2


def test_a_local_user_lets_an_operator_in_who_has_lost_all_passwords() -> None:
    world = start()
    master, replica, _ = world.nodes
    do(master, "ACL", "SETUSER", "default", "off")
    replica.kill()
    replica.directives |= {"user": "local:admin on >rescue +@all"}
    until_started(replica)

    assert ask(replica, ["AUTH", "local:admin", "rescue"], ["ACL", "SETUSER", "default", "on"]) == b"OK"
    assert do(master, "ACL", "USERS") == [b"default", b"former"]


def test_acl_load_changes_the_cluster_and_an_old_file_at_a_start_does_not() -> None:
    world = World(1, cluster_share_users=True)
    world.start_cluster(1, 1)
    master, replica = world.nodes
    replica.kill()
    replica.disk.write("/etc/users.acl", b"user kept on nopass\nuser former on nopass\n")
    replica.directives |= {"aclfile": "/etc/users.acl"}
    until_started(replica)
    assert do(replica, "ACL", "DELUSER", "former") == 1
    replica.kill()
    until_started(replica)
    assert do(replica, "ACL", "USERS") == [b"default", b"kept"]

    replica.disk.write("/etc/users.acl", b"user new on nopass\n")
    assert do(replica, "ACL", "LOAD") == b"OK"

    assert do(master, "ACL", "USERS") == [b"default", b"new"]


def test_nodes_without_the_directive_are_left_alone() -> None:
    world = World(1, cluster_share_users=True, requirepass="old", masterauth="old")
    perform(world, "cluster 3; kill node0 node2; set node0 node2 cluster-share-users no")
    world.nodes[0].disk.write(USERS_FILE, None)
    perform(world, "set node2 cluster-share-functions yes; start nodes; check")
    without, sharing, other_kind = world.nodes
    began_ms = world.now_ms
    received = without.state.statistics.messages_received
    at_start = received[MessageType.MODULE]
    assert at_start <= 1  # A request can leave on the new link before the first header shows the changed directive.

    assert ask(sharing, ["AUTH", "old"], ["ACL", "SETUSER", "app"]) == b"OK"

    assert world.now_ms - began_ms < 100
    assert not has_user(without, b"app") and not has_user(other_kind, b"app")
    assert received[MessageType.MODULE] == at_start
    assert without.disk.read(USERS_FILE) is None and without.disk.read(NODES_CONF)


def test_every_change_of_libraries_holds_on_all_masters_their_replicas_and_later_ones() -> None:
    world = start(masters=2, replicas=1)
    one, two = world.nodes[:2]
    first, second, other = library("a", "f", 1), library("a", "f", 2), library("b", "g")

    def holds(*sources: str) -> bool:
        is_at_once = sorted(one.server.scripting.functions.sources()) == sorted(map(str.encode, sources))
        until_equal(world)
        return is_at_once

    assert do(two, "FUNCTION", "LOAD", first) == b"a" and holds(first)
    assert do(two, "FUNCTION", "LOAD", "REPLACE", second) == b"a" and holds(second)
    payload = do(one, "FUNCTION", "DUMP")
    assert do(two, "FUNCTION", "FLUSH") == b"OK" and holds()
    assert ask(two, ["MULTI"], ["FUNCTION", "LOAD", other], ["EXEC"]) == [b"b"]
    assert do(two, "FUNCTION", "RESTORE", payload) == b"OK" and holds(second, other)
    one.kill()
    assert do(two, "FUNCTION", "DELETE", "b") == "NOREPLICAS"
    until_started(one)  # Its append-only file has the deleted library.
    join(world.add_node(), two)

    world.run_until(world.is_converged, 5000)
    assert holds(second)


def test_a_client_can_send_a_change_of_libraries_to_each_master_as_it_does_for_redis() -> None:
    world = start(masters=2, replicas=0)

    assert [do(node, "FUNCTION", "LOAD", library("a", "f")) for node in world.nodes] == [b"a"] * 2
    assert do(world.nodes[1], "FUNCTION", "LOAD", library("a", "f", 2)) == "ERR"
    payload = do(world.nodes[0], "FUNCTION", "DUMP")
    assert [do(node, "FUNCTION", "DELETE", "a") for node in world.nodes] == [b"OK"] * 2
    assert [do(node, "FUNCTION", "RESTORE", payload) for node in world.nodes] == [b"OK"] * 2
    assert do(world.nodes[0], "FUNCTION", "DELETE", "unknown") == "ERR"


def test_a_repeated_change_that_brings_a_master_up_to_date_reaches_its_replica_once() -> None:
    world = start(masters=2, replicas=1)
    one, two = world.nodes[:2]
    do(two, "CLIENT", "PAUSE", 5000, "WRITE")
    assert do(one, "FUNCTION", "LOAD", library("a", "f")) == b"a"

    assert ask(two, ["CLIENT", "UNPAUSE"], ["FUNCTION", "LOAD", library("a", "f")]) == b"a"

    until_equal(world)
    assert not any("CRITICAL" in line for node in world.nodes for line in node.log)


@pytest.mark.parametrize("end", ["timeout", "unpause", "late timer"])
def test_a_call_after_a_write_pause_runs_the_library_that_was_loaded_during_it(end: str) -> None:
    world = start(masters=2, replicas=0)
    one, two = world.nodes
    do(one, "FUNCTION", "LOAD", library("a", "f", 1))
    link = Connection(two, PORT)
    ask(two, ["CLIENT", "PAUSE", 1000, "WRITE"], link=link)
    assert do(one, "FUNCTION", "LOAD", "REPLACE", library("a", "f", 2)) == b"a"
    world.run(200)
    if end == "late timer":
        two.server.pauses._writes_until_ms = 1
    before = [["CLIENT", "UNPAUSE"]] if end == "unpause" else []

    assert ask(two, *before, ["FCALL", "f", 0], link=link) == 2


def test_concurrent_libraries_with_the_same_function_end_the_same() -> None:
    world = start(masters=2, replicas=0)
    one, two = world.nodes

    send(one, ["FUNCTION", "LOAD", library("b", "f")])
    assert do(two, "FUNCTION", "LOAD", library("a", "f")) == b"a"

    until_equal(world)
    assert one.server.scripting.functions.sources() == [library("a", "f").encode()]
    assert do(one, "FUNCTION", "FLUSH") == b"OK"
    world.run(600)
    assert do(one, "FUNCTION", "LIST") == do(two, "FUNCTION", "LIST") == []


def test_function_load_refuses_an_oversized_shared_library_before_compiling_it() -> None:
    node = start(1, 0).nodes[0]
    replies = send(node, ["FUNCTION", "LOAD", "no Lua" * 2**18])
    step_until(node.world, lambda: bool(replies))
    assert "one of them may take 1048576 bytes" in str(replies[0])


def test_acl_setuser_refuses_an_oversized_shared_user_before_parsing_it(monkeypatch: pytest.MonkeyPatch) -> None:
    node = start(1, 0).nodes[0]
    monkeypatch.setattr("cluster.store.acl.access.AccessControl.with_rules", Mock(side_effect=AssertionError))
    replies = send(node, ["ACL", "SETUSER", "large", *["~" + "k" * 2**19] * 2])
    step_until(node.world, lambda: bool(replies))
    assert "one of them may take 1048576 bytes" in str(replies[0])
