"""The bus of running clusters that have a password and no token."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cluster.extensions.bootstrap import discovery_view
from cluster.gossip import outgoing
from cluster.gossip.transport.member_keys import SUFFIX
from cluster.simulation.clients.connection import Word
from cluster.simulation.machines.node import NODES_CONF, PORT, Node
from cluster.simulation.script import perform
from cluster.simulation.steps.disks import erase
from cluster.simulation.world import World

pytestmark = pytest.mark.slow

OLD, NEW = "old-password", "new-password"


def ask(node: Node, password: str, *words: Word) -> Any:
    replies: list[Any] = []
    node.request([["AUTH", password], list(words)] if password else [list(words)], replies.extend)
    node.world.run_until(lambda: replies)
    assert not isinstance(replies[-1], Exception), replies
    return replies[-1]


def started(password: str, **settings: str | bool) -> World:
    """Return three masters that have stored what they know of each other."""
    world = World(1, requirepass=password, **settings)
    world.start_cluster(3, 0)
    world.run(1500)
    return world


def outsider(world: World, password: str, **settings: str | bool) -> Node:
    node = world.new_node(cluster_enabled=True, requirepass=password, **settings)
    node.start()
    world.run_until(lambda: node.is_ready)
    return node


def joins(world: World, password: str, member: Node, **settings: str | bool) -> bool:
    node = outsider(world, password, **settings)
    ask(node, password, "CLUSTER", "MEET", member.ip, PORT)
    world.run(1500)
    return node.node_id in member.state.nodes


def is_meshed(nodes: list[Node]) -> bool:
    """Return whether all of them get answers from each other for longer than the node timeout."""
    nodes[0].world.run(2500)
    peers = [node.state.nodes.get(other.node_id) for node in nodes for other in nodes if other is not node]
    return all(peer is not None and peer.link is not None and not peer.is_suspected for peer in peers)


def restart(node: Node, password: str) -> None:
    node.kill()
    node.directives["requirepass"] = password
    node.start()
    node.world.run_until(lambda: node.is_ready)


def erase_and_restart(node: Node, password: str) -> None:
    node.kill()
    erase(node)
    restart(node, password)
    node.world.run(2500)


def refusals(node: Node) -> list[str]:
    return [line for line in node.log if "Refused a link" in line]


def unproven(node: Node, password: str) -> int:
    return int(ask(node, password, "CLUSTER", "INFO").partition(b"cluster_unproven_nodes:")[2].split()[0])


@pytest.mark.ci
@pytest.mark.parametrize("password", ["", NEW])
def test_meet_without_the_password_is_refused_and_logged_once_with_the_admitting_command(password: str) -> None:
    world = started(OLD)
    member = world.nodes[0]

    assert not joins(world, password, member)

    stranger = world.nodes[-1]
    assert not any(stranger.state.statistics.messages_received)
    [line] = refusals(member)
    assert line.endswith(f"send this node CLUSTER MEET {stranger.ip} {PORT}.")
    ask(stranger, password, "CLUSTER", "MEET", member.ip, PORT)
    ask(member, OLD, "CLUSTER", "MEET", stranger.ip, PORT)
    assert is_meshed([member, stranger])
    assert unproven(member, OLD) == 1


def test_meet_with_the_password_is_admitted() -> None:
    world = started(OLD)

    assert joins(world, OLD, world.nodes[0])
    assert is_meshed(world.nodes)
    assert [(unproven(node, OLD), refusals(node)) for node in world.nodes] == [(0, [])] * 4


def test_rotation_by_restarts_keeps_a_member_that_only_gossip_has_added() -> None:
    world = started(OLD)
    assert joins(world, OLD, world.nodes[0])
    world.run(2500)

    for node in world.nodes[:3]:
        restart(node, NEW)
        assert world.nodes[3].node_id in node.state.nodes
        assert is_meshed(world.nodes)


def test_rotation_keeps_a_member_that_was_down_and_admits_no_newcomer_with_the_old_password() -> None:
    world = started(OLD)
    *running, down = members = list(world.nodes)
    down.kill()
    for node in running:
        ask(node, OLD, "CONFIG", "SET", "requirepass", NEW)

    assert not joins(world, OLD, running[0])
    restart(running[0], NEW)
    restart(down, OLD)
    assert is_meshed(members)


@pytest.mark.ci
def test_member_that_crashes_before_it_saves_the_new_key_of_its_peers_returns_with_the_old_password() -> None:
    world = started(OLD)
    *others, last = world.nodes
    for node in world.nodes:
        ask(node, OLD, "CONFIG", "SET", "requirepass", NEW)
    assert last.server.bus is not None
    keys = last.server.bus.keys
    old_key = keys.proven[others[0].node_id]
    world.run_until(lambda: old_key not in keys.proven.values())
    assert old_key in (last.disk.read(NODES_CONF + SUFFIX) or b"")
    last.cut_power()
    world.run(2500)
    assert not any(old_key in (node.disk.read(NODES_CONF + SUFFIX) or b"") for node in others)

    restart(last, OLD)

    assert is_meshed(world.nodes)


@pytest.mark.parametrize("calls", range(8))
def test_power_cut_within_a_save_of_the_key_file_locks_no_member_out(calls: int) -> None:
    world = started(OLD)
    *others, last = world.nodes
    for node in others:
        ask(node, OLD, "CONFIG", "SET", "requirepass", NEW)
    perform(world, f"crash-later {last} {calls} power")
    last.request([["AUTH", OLD], ["CONFIG", "SET", "requirepass", NEW]], lambda _replies: None)
    world.run(2500)
    assert not last.is_running

    restart(last, OLD)

    assert is_meshed(world.nodes)
    assert not any("Ignoring the keys" in line for line in last.log)


def test_key_that_is_current_at_only_one_end_does_not_replace_the_remembered_one() -> None:
    """The first node keeps the old key only for the node that is down, and drops it when that has returned."""
    world = started(OLD)
    first, outdated, down = world.nodes
    down.kill()
    for node in (first, outdated):
        ask(node, OLD, "CONFIG", "SET", "requirepass", NEW)
    world.run(2500)
    restart(outdated, OLD)
    world.run(2500)
    restart(down, NEW)
    world.run(2500)

    restart(outdated, OLD)

    assert is_meshed(world.nodes)


def test_damaged_key_file_does_not_prevent_a_start() -> None:
    world = started(OLD)
    node = world.nodes[0]
    node.kill()
    node.disk.write(NODES_CONF + SUFFIX, b'{"own": [1]}')

    restart(node, OLD)

    assert is_meshed(world.nodes) and unproven(node, OLD) == 0
    assert any("Ignoring the keys" in line for line in node.log)


def test_forgotten_member_loses_its_key() -> None:
    world = started(OLD)
    first, _, gone = world.nodes
    gone.kill()

    ask(first, OLD, "CLUSTER", "FORGET", gone.node_id)
    world.run(2500)

    assert gone.node_id.encode() not in (first.disk.read(NODES_CONF + SUFFIX) or b"")


def test_salted_shared_password_becomes_a_key_with_the_first_login() -> None:
    world = started("", cluster_share_users=True)
    first, second, third = world.nodes
    first.request([["CONFIG", "SET", "requirepass", NEW]], lambda _replies: None)
    world.run(2500)

    assert not joins(world, NEW, third)
    for node in (second, third):
        ask(node, NEW, "PING")
    assert joins(world, NEW, third)
    assert is_meshed([first, second, third]) and unproven(first, NEW) == 0


def test_cluster_token_is_introduced_and_removed_in_a_cluster_with_a_password() -> None:
    world = started(OLD)
    token = "secret-0123456789"
    for value in (f"{token} none", token, f"{token} none", "none"):
        for node in world.nodes:
            ask(node, OLD, "CONFIG", "SET", "cluster-token", value)
            assert is_meshed(world.nodes)

    assert [(unproven(node, OLD), refusals(node)) for node in world.nodes] == [(0, [])] * 3


def test_empty_node_does_not_bootstrap_a_cluster_with_a_listed_node_that_lacks_the_password() -> None:
    world = World(1, cluster_members=" ".join(f"10.0.0.{number}:{PORT}" for number in (1, 2, 3)))
    nodes = [outsider(world, password) for password in (OLD, OLD, "")]

    world.run(4000)

    assert [len(node.state.nodes) for node in nodes] == [1, 1, 1]


def test_empty_node_with_a_password_rejoins_a_cluster_that_has_none_yet() -> None:
    members = " ".join(f"10.0.0.{number}:{PORT}" for number in (1, 2, 3))
    world = World(1, cluster_members=members, cluster_replicas=2)
    nodes = [outsider(world, "") for _ in range(3)]
    world.run(2000)

    for replica in [node for node in nodes if node.state.myself.is_replica]:
        erase_and_restart(replica, OLD)
        assert is_meshed(nodes) and replica.state.myself.is_replica


def test_node_without_the_password_does_not_replace_a_member_that_was_down_when_another_one_joined(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(discovery_view, "PATIENCE_MS", 0)
    members = " ".join(f"10.0.0.{number}:{PORT}" for number in (1, 2, 3, 4))
    world = World(1, cluster_members=members, cluster_replicas=3, masterauth=OLD)
    nodes = [outsider(world, OLD) for _ in range(4)]
    world.run(2000)
    down, emptied, _ = [node for node in nodes if node.state.myself.is_replica]
    down.kill()
    erase_and_restart(emptied, OLD)
    assert down.node_id in emptied.state.reported_ids

    erase_and_restart(down, "")
    assert len(down.state.nodes) == 1 and down.node_id not in emptied.state.nodes

    erase_and_restart(down, OLD)
    assert is_meshed(nodes)


def joined_while_one_is_down(password: str) -> tuple[Node, Node]:
    """Return a member that went down with OLD, and a node that has joined since, after a change to ``password``."""
    world = started(OLD)
    *running, down = world.nodes
    down.kill()
    for node in running:
        ask(node, OLD, "CONFIG", "SET", "requirepass", password)
    assert joins(world, password, running[0])
    world.run(2500)
    assert down.node_id in world.nodes[-1].state.nodes
    return down, world.nodes[-1]


def restart_without_keys(node: Node, password: str = "") -> None:
    """Start a node that has a member's nodes.conf, and remembers no key."""
    node.kill()
    node.disk.write(NODES_CONF + SUFFIX, b'{"own": [], "members": {}}')
    restart(node, password)


def is_heard(node: Node, by: Node) -> bool:
    since_ms = by.state.nodes[node.node_id].data_received_ms
    node.world.run(2500)
    return by.state.nodes[node.node_id].data_received_ms > since_ms


@pytest.mark.parametrize("password", [OLD, NEW])
@pytest.mark.ci
def test_node_without_the_password_cannot_pose_as_a_member_that_was_down_when_another_one_joined(password: str) -> None:
    down, newcomer = joined_while_one_is_down(password)
    world = down.world

    restart_without_keys(down)
    assert not is_heard(down, by=newcomer) and unproven(newcomer, password) == 0

    for node in world.nodes[:2]:
        node.kill()
    restart(newcomer, password)
    assert joins(world, password, newcomer)
    assert not is_heard(down, by=newcomer) and not is_heard(down, by=world.nodes[-1])


@pytest.mark.parametrize(("joined", "present"), [(OLD, OLD), (OLD, NEW), (NEW, NEW)])
def test_member_that_was_down_when_another_one_joined_returns_with_its_old_password(joined: str, present: str) -> None:
    down, newcomer = joined_while_one_is_down(joined)
    world = down.world
    for node in world.nodes:
        if node is not down:
            ask(node, joined, "CONFIG", "SET", "requirepass", present)
    world.run(2500)

    restart(down, OLD)
    assert is_meshed(world.nodes) and unproven(newcomer, present) == (present != OLD)

    down.kill()
    world.run(2500)
    restart_without_keys(down)
    assert not is_heard(down, by=newcomer)
    restart(down, present)
    assert is_meshed(world.nodes) and unproven(newcomer, present) == 0


def test_member_that_was_down_when_another_one_joined_returns_without_keys_after_a_downgrade() -> None:
    down, newcomer = joined_while_one_is_down(OLD)
    others = [node for node in down.world.nodes if node is not down]
    for node in others:
        ask(node, OLD, "CONFIG", "SET", "cluster-bus-open", "yes")
    restart_without_keys(down)
    assert is_meshed(down.world.nodes)

    for node in others:
        ask(node, OLD, "CONFIG", "SET", "cluster-bus-open", "no")
    restart(newcomer, OLD)
    restart_without_keys(down)

    assert is_meshed(down.world.nodes) and unproven(newcomer, OLD) == 1


@pytest.mark.parametrize("is_large", [False, True])
def test_failed_replica_is_reported_and_vouched_for_although_gossip_rarely_names_it(
    is_large: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if is_large:
        monkeypatch.setattr(outgoing, "PONG_TABLE_NODES_MIN", 2)
    world = World(1, requirepass=OLD, masterauth=OLD)
    world.start_cluster(2, 1)
    world.run(1500)
    down, forgetful = [node for node in world.nodes if not node.is_master]
    down.kill()
    for node in world.nodes:
        if node is not down:
            ask(node, OLD, "CONFIG", "SET", "requirepass", NEW)
    world.run(5000)
    assert forgetful.state.nodes[down.node_id].is_fail

    restart_without_keys(forgetful, NEW)
    world.run(2500)
    assert unproven(forgetful, NEW) == 0

    restart_without_keys(down, OLD)
    world.run(2500)
    assert is_meshed(world.nodes)


def test_node_that_joins_by_cluster_members_refuses_a_running_node_that_poses_as_a_member(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(discovery_view, "PATIENCE_MS", 0)
    members = " ".join(f"10.0.0.{number}:{PORT}" for number in (1, 2, 3, 4))
    world = World(1, cluster_members=members, cluster_replicas=3, masterauth=OLD)
    nodes = [outsider(world, OLD) for _ in range(4)]
    world.run(2000)
    keyless, emptied, _ = [node for node in nodes if node.state.myself.is_replica]
    keyless.kill()
    nodes_conf = keyless.disk.read(NODES_CONF) or b""
    erase(keyless)
    keyless.disk.write(NODES_CONF, nodes_conf)
    keyless.directives.update(protected_mode=False, masterauth="")
    restart(keyless, "")

    erase_and_restart(emptied, OLD)

    assert not is_heard(keyless, by=emptied) and unproven(emptied, OLD) == 0


def test_meet_of_an_administrator_admits_that_address_only_until_its_handshake_expires() -> None:
    world = started(OLD)
    member, stranger = world.nodes[0], outsider(world, NEW)
    ask(member, OLD, "CLUSTER", "MEET", stranger.ip, PORT)
    world.run(2500)
    assert member.state.invited and len(member.state.nodes) == 3

    ask(stranger, NEW, "CLUSTER", "MEET", member.ip, PORT)
    world.run(1500)

    assert stranger.node_id not in member.state.nodes


def test_members_forget_a_removed_password_although_their_links_have_proved_the_new_one_too() -> None:
    world = started(OLD)
    for node in world.nodes:
        ask(node, OLD, "ACL", "SETUSER", "default", f">{NEW}")
    perform(world, "partition node0; wait 3000; repair-network")
    assert is_meshed(world.nodes)

    for node in world.nodes:
        ask(node, NEW, "ACL", "SETUSER", "default", f"<{OLD}")

    assert is_meshed(world.nodes) and not any(map(refusals, world.nodes))
    for node in world.nodes:
        keys = json.loads(node.disk.read(NODES_CONF + SUFFIX) or b"")
        assert list(keys["members"].values()) == 2 * keys["own"]


@pytest.mark.parametrize("shape", ["cluster 2 2 2", "cluster 3:yes", "share; form 3 2"])
def test_password_rotations_by_commands_and_by_restarts_lose_no_write(shape: str) -> None:
    world = World(1)
    perform(world, f"edit-password; {shape}; clients log; wait 300; rotate-password nodes; check")
    perform(world, "edit-password; update nodes; check")

    assert not any(map(refusals, world.nodes))
