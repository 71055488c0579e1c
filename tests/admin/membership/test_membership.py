"""``meet``, ``replicate``, ``add-node`` and ``del-node`` with a model of a cluster."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Callable, Sequence

import pytest

from cluster.admin.address import Address
from cluster.admin.commands import run_check
from cluster.admin.connection import Credentials, ErrorReply, Link, Reply
from cluster.admin.errors import Refused
from cluster.admin.inspection.copy_config import copy_config
from cluster.admin.membership.additions import add_node, meet, replicate
from cluster.admin.membership.removal import delete_node
from tests.admin.cluster_model import ModelCluster, ModelLink, ModelNode
from tests.admin.fake_user import person_at

A, B, C, NEW = (Address(f"10.0.0.{last}", 7000) for last in (1, 2, 3, 9))


def three_masters(*, with_newcomer: bool = True) -> ModelCluster:
    cluster = ModelCluster()
    for address in (A, B, C):
        cluster.add(address.host, address.port)
    cluster.form({str(A): range(5461), str(B): range(5461, 10923), str(C): range(10923, 16384)})
    if with_newcomer:
        cluster.add(NEW.host, NEW.port)
    return cluster


def test_meet_makes_everybody_known_to_everybody() -> None:
    cluster = three_masters()
    person = person_at(cluster)

    assert meet(person.context, A, [NEW])
    assert all(len(node.known) == 4 for node in cluster.nodes)
    assert person.seen == (
        ">>> Sending CLUSTER MEET messages to join the cluster\n"
        "Waiting for the cluster to join\n\n"
        f"[OK] {A} now knows 4 nodes, itself included.\n"
    )


def test_a_member_that_is_removed_during_the_wait_is_not_met_again() -> None:
    cluster = three_masters()
    removed, newcomer = cluster.nodes[2:]
    senders: list[ModelNode] = []

    def remove_after_meet(node: ModelNode, command: Sequence[bytes]) -> None:
        if command[1:2] == [b"MEET"]:
            senders.append(node)
        elif senders:
            cluster.nodes[0].known.pop(removed.node_id, None)

    cluster.before = remove_after_meet

    with pytest.raises(Refused, match="did not join"):
        meet(person_at(cluster).context, A, [NEW])
    assert senders == [newcomer]


def test_a_newcomer_that_joins_another_cluster_during_the_wait_does_not_merge_the_two() -> None:
    cluster = three_masters()
    newcomer, stranger = cluster.nodes[3], cluster.add("10.0.1.1", 7000)

    def lose_first_handshake(_node: ModelNode, command: Sequence[bytes]) -> None:
        if command[1:2] == [b"MEET"]:
            cluster.is_bus_filtered = stranger.node_id not in newcomer.known
            newcomer.known[stranger.node_id], stranger.known[newcomer.node_id] = stranger, newcomer

    cluster.before = lose_first_handshake

    with pytest.raises(Refused, match="did not join"):
        add_node(person_at(cluster).context, NEW, A, as_replica=False, master_name=None)
    assert stranger.known.keys() == {stranger.node_id, newcomer.node_id}


def test_replicate_follows_the_master_named() -> None:
    cluster = three_masters()
    meet(person_at(cluster).context, A, [NEW])
    person = person_at(cluster)

    assert replicate(person.context, NEW, str(B))
    assert cluster.nodes[3].master_id == cluster.nodes[1].node_id
    assert person.seen == f">>> Configure node as replica of {B}.\n[OK] {NEW} replicates {B}.\n"


def test_replicate_refuses_a_node_with_slots() -> None:
    cluster = three_masters()

    with pytest.raises(Refused, match="is not empty! Reshard data away"):
        replicate(person_at(cluster).context, A, str(B))


def test_replicate_refuses_a_replica_as_master() -> None:
    cluster = three_masters()
    meet(person_at(cluster).context, A, [NEW])
    replicate(person_at(cluster).context, NEW, str(B))
    extra = cluster.add("10.0.0.10", 7000)
    meet(person_at(cluster).context, A, [extra.address])

    with pytest.raises(Refused, match="is not a master"):
        replicate(person_at(cluster).context, extra.address, str(NEW))


def test_replicate_of_nobody() -> None:
    cluster = three_masters()

    with pytest.raises(Refused, match="No such master ID zzzz"):
        replicate(person_at(cluster).context, A, "zzzz")


def test_a_new_master_gets_the_functions_of_the_cluster() -> None:
    cluster = three_masters()
    for node in cluster.nodes[:3]:
        node.functions = b"library"
    person = person_at(cluster)

    assert add_node(person.context, NEW, A, as_replica=False, master_name=None)
    assert cluster.nodes[3].functions == b"library"
    assert len(cluster.nodes[0].known) == 4
    assert person.seen.startswith(f">>> Adding node {NEW} to cluster {A}\n>>> Performing Cluster Check")
    assert person.seen.endswith(
        ">>> Getting functions from cluster\n"
        f">>> Send FUNCTION LIST to {NEW} to verify there is no functions in it\n"
        f">>> Send FUNCTION RESTORE to {NEW}\n"
        f">>> Send CLUSTER MEET to node {NEW} to make it join the cluster.\n"
        "Waiting for the cluster to join\n\n"
        "[OK] New node added correctly.\n"
    )


def test_a_new_master_gets_libraries_that_the_contact_lacks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = three_masters()
    libraries = {B: b"code"}

    def function(node: ModelNode, command: list[bytes]) -> Reply:
        if command[1] == b"LOAD":
            libraries[node.address] = command[-1]
        if command[1] == b"LIST":
            return [[b"library_name", b"lib", b"library_code", b"code"]] if node.address in libraries else []
        return ErrorReply("ERR DUMP payload version or checksum are wrong") if command[1] == b"RESTORE" else b""

    monkeypatch.setattr(ModelNode, "do_function", function)
    person = person_at(cluster)

    assert add_node(person.context, NEW, A, as_replica=False, master_name=None)
    assert libraries[NEW] == b"code"


def test_a_new_master_with_functions_of_its_own_is_refused() -> None:
    cluster = three_masters()
    cluster.nodes[3].functions = b"something else"

    with pytest.raises(Refused, match="already contains functions"):
        add_node(person_at(cluster).context, NEW, A, as_replica=False, master_name=None)


def test_a_new_replica_goes_where_replicas_are_fewest() -> None:
    cluster = three_masters()
    first = cluster.add("10.0.0.4", 7000)
    meet(person_at(cluster).context, A, [first.address])
    first.master_id = cluster.nodes[0].node_id
    person = person_at(cluster)

    assert add_node(person.context, NEW, A, as_replica=True, master_name=None)
    assert f"Automatically selected master {B}\n" in person.seen
    assert cluster.nodes[3].master_id == cluster.nodes[1].node_id


def test_a_node_that_holds_something_is_not_added() -> None:
    cluster = three_masters()
    cluster.nodes[3].data[b"k"] = b"v"

    with pytest.raises(Refused, match=r"is not empty\. Either the node already knows other nodes"):
        add_node(person_at(cluster).context, NEW, A, as_replica=False, master_name=None)


def test_a_node_that_is_not_there_is_not_added() -> None:
    cluster = three_masters(with_newcomer=False)

    with pytest.raises(Refused, match=r"\[ERR\] Sorry, can't connect to node 10.0.0.9:7000"):
        add_node(person_at(cluster).context, NEW, A, as_replica=False, master_name=None)


def test_nothing_is_added_to_a_damaged_cluster() -> None:
    cluster = three_masters()
    cluster.nodes[0].migrating[1] = cluster.nodes[1].node_id

    assert not add_node(person_at(cluster).context, NEW, A, as_replica=False, master_name=None)
    assert len(cluster.nodes[0].known) == 3


def test_a_deleted_node_is_forgotten_and_forgets() -> None:
    cluster = three_masters()
    add_node(person_at(cluster).context, NEW, A, as_replica=False, master_name=None)
    new = cluster.nodes[3]
    person = person_at(cluster)

    assert delete_node(person.context, A, new.node_id)
    assert all(new.node_id not in node.known for node in cluster.nodes[:3])
    assert list(new.known) == [new.node_id]
    assert person.seen == (
        f">>> Removing node {new.node_id} from cluster {A}\n"
        ">>> Sending CLUSTER FORGET messages to the cluster...\n"
        ">>> Sending CLUSTER RESET SOFT to the deleted node.\n"
    )


def test_the_replicas_of_a_deleted_master_get_another_one() -> None:
    cluster = three_masters()
    replica = cluster.add("10.0.0.4", 7000)
    meet(person_at(cluster).context, A, [NEW, replica.address])
    replica.master_id = cluster.nodes[3].node_id

    assert delete_node(person_at(cluster).context, A, str(NEW))
    assert replica.master_id == cluster.nodes[0].node_id


def test_a_node_with_slots_is_not_deleted() -> None:
    cluster = three_masters()

    with pytest.raises(Refused, match="is not empty! Reshard data away and try again"):
        delete_node(person_at(cluster).context, A, str(B))
    assert len(cluster.nodes[0].known) == 3


def with_extra_nodes() -> tuple[ModelCluster, ModelNode, ModelNode]:
    """Return a cluster that also has a master without slots, that master, and its replica."""
    cluster = three_masters()
    master, replica = cluster.nodes[3], cluster.add("10.0.0.4", 7000)
    meet(person_at(cluster).context, A, [NEW, replica.address])
    replica.master_id = master.node_id
    return cluster, master, replica


@pytest.mark.parametrize("named_by", ["id", "address", "id without an address"])
def test_a_dead_replica_is_deleted(named_by: str) -> None:
    cluster, _, replica = with_extra_nodes()
    replica.is_down = True
    if named_by == "id without an address":
        replica.address = Address("", 0)
    person = person_at(cluster)

    assert delete_node(person.context, A, str(replica.address) if named_by == "address" else replica.node_id)
    assert all(replica.node_id not in node.known for node in cluster.nodes[:4])
    assert "was not reset" in person.complaints


def test_the_replicas_of_a_dead_master_without_slots_get_another_one() -> None:
    cluster, master, replica = with_extra_nodes()
    master.is_down = True

    assert delete_node(person_at(cluster).context, A, master.node_id)
    assert replica.master_id == cluster.nodes[0].node_id and master.node_id not in replica.known


def test_a_dead_master_with_slots_is_not_deleted() -> None:
    cluster = three_masters()
    cluster.nodes[1].is_down = True

    with pytest.raises(Refused, match=r"It does not answer, and still has 546\d slots"):
        delete_node(person_at(cluster).context, A, str(B))
    assert len(cluster.nodes[0].known) == 3


def test_a_second_run_tells_the_nodes_that_were_down() -> None:
    cluster, master, replica = with_extra_nodes()
    master.is_down = replica.is_down = True
    person = person_at(cluster)
    assert delete_node(person.context, A, replica.node_id)
    assert f"Left out: node {master.address}: it does not answer, and still knows" in person.complaints

    master.is_down = False
    assert delete_node(person.context, A, replica.node_id)
    assert replica.node_id not in master.known


def test_a_stranger_at_the_address_of_a_dead_node_is_not_reset() -> None:
    cluster, _, replica = with_extra_nodes()
    stranger = cluster.add("10.0.0.5", 7000)
    stranger.owners[1] = "another cluster"
    open_link = cluster.open_link
    person = person_at(cluster)

    def reach(address: Address, credentials: Credentials) -> Link:
        if address == replica.address:
            return ModelLink(cluster, stranger, credentials, address)
        return open_link(address, credentials)

    person.context.open_link = reach
    assert delete_node(person.context, A, str(replica.address))
    assert stranger.owners and replica.node_id not in cluster.nodes[0].known


def test_a_new_replica_goes_to_a_master_in_another_zone() -> None:
    cluster = three_masters()
    for node, zone in zip(cluster.nodes, "aaba", strict=True):
        node.zone = zone

    assert add_node(person_at(cluster).context, NEW, A, as_replica=True, master_name=None)
    assert cluster.nodes[3].master_id == cluster.nodes[2].node_id


def without_slots() -> ModelCluster:
    """Return three nodes that know each other, and a new one."""
    cluster = ModelCluster()
    for address in (A, B, C):
        cluster.add(*address)
    cluster.form({})
    cluster.add(*NEW)
    return cluster


def blacklist_newcomer(cluster: ModelCluster, until: Callable[[], bool]) -> None:
    def forget(node: ModelNode, _command: Sequence[bytes]) -> None:
        new = cluster.nodes[3]
        if node.address == C:
            node.known[new.node_id] = new
            if not until():
                del node.known[new.node_id]

    cluster.before = forget


@pytest.mark.parametrize(("first", "second"), [(A, NEW), (NEW, A)])
def test_a_member_that_ignores_gossip_about_the_new_node_is_met_directly(first: Address, second: Address) -> None:
    cluster, direct = without_slots(), (str(NEW), [b"CLUSTER", b"MEET", b"10.0.0.3", b"7000"])
    blacklist_newcomer(cluster, until=lambda: direct in cluster.trace)

    assert meet(person_at(cluster).context, first, [second])
    assert direct in cluster.trace


def test_the_blacklist_of_valkey_is_named_and_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.admin.membership.join._POLL_MS", 1000)
    monkeypatch.setattr(ModelNode, "do_info", lambda *_: b"cluster_enabled:1\r\nvalkey_version:9.1.0\r\n")
    cluster = without_slots()
    person = person_at(cluster)
    blacklist_newcomer(cluster, until=lambda: person.clock.now > 130_000)

    with pytest.raises(Refused, match="do not accept it") as refused:
        meet(person.context, A, [NEW])
    assert refused.value.hint.endswith(f"meet {A} {NEW}") and "del-node" in person.complaints
    assert person.clock.now > 120_000
    assert sum(b"MEET" in command for _, command in cluster.trace) == 1


def test_a_removed_node_that_is_listed_again_is_a_failure() -> None:
    cluster = without_slots()
    cluster.after = lambda *_: cluster.nodes[1].known.update({cluster.nodes[2].node_id: cluster.nodes[2]})

    with pytest.raises(Refused, match=f"{B} still knows"):
        delete_node(person_at(cluster).context, A, str(C))


def test_a_replica_that_changes_its_master_during_the_sync_is_a_failure() -> None:
    cluster = without_slots()

    def migrate(node: ModelNode, command: Sequence[bytes]) -> None:
        if node.master_id and command[0] == b"INFO":
            node.master_id = cluster.nodes[1].node_id

    cluster.after = migrate

    with pytest.raises(Refused, match="no longer a replica"):
        replicate(person_at(cluster).context, C, str(A))


def test_a_setting_that_is_not_read_back_is_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    def config(node: ModelNode, command: Sequence[bytes]) -> Reply:
        return [command[2], b"100" if node.address == B else b"5000"] if command[1] == b"GET" else b"OK"

    monkeypatch.setattr(ModelNode, "do_config", config)
    person = person_at(without_slots())

    assert not copy_config(person.context, A, [B], ["timeout"], [], [])
    assert "timeout, but reports another value" in person.complaints


@pytest.mark.parametrize(("users", "libraries"), [(["app"], []), ([], ["app"])])
def test_a_copy_that_the_target_does_not_list_is_a_failure(
    users: list[str], libraries: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    library = [b"library_name", b"app", b"library_code", b"code"]
    monkeypatch.setattr(ModelNode, "do_function", lambda node, _: [library] * (node.address == A))
    monkeypatch.setattr(ModelNode, "do_acl", lambda node, _: [b"user app on"] * (node.address == A), raising=False)
    person = person_at(without_slots())

    assert not copy_config(person.context, A, [B], [], users, libraries)
    assert "does not list" in person.complaints


def test_check_advises_create_for_nodes_that_have_only_met() -> None:
    person = person_at(without_slots())
    person.context.console.is_terminal = True

    assert not run_check(person.context, Namespace(words=[str(A)], search_multiple_owners=False))
    assert f"create {A} " in person.complaints
