"""``del-node``, ``replicate``, ``meet`` and ``add-node`` check before they delete, and name what they leave out."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import pytest

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, Reply
from cluster.admin.errors import Refused
from cluster.admin.membership.additions import add_node, meet, replicate
from cluster.admin.membership.removal import delete_node
from cluster.slots.hashing import key_slot
from tests.admin.cluster_model import ModelNode
from tests.admin.fake_user import person_at
from tests.admin.membership.test_membership import NEW, A, B, three_masters, with_extra_nodes


@pytest.fixture
def broken_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let no replica be connected to its master."""
    info = ModelNode.do_info
    monkeypatch.setattr(ModelNode, "do_info", lambda node, words: info(node, words).replace(b":up", b":down"))


@pytest.mark.usefixtures("broken_links")
@pytest.mark.parametrize("master_state", ["does not answer", "has none"])
@pytest.mark.parametrize("command", [delete_node, replicate])
def test_the_only_copy_of_a_shard_is_not_emptied(command: Callable[..., bool], master_state: str) -> None:
    cluster, _, replica = with_extra_nodes()
    master = cluster.nodes[1]
    replica.master_id, replica.data[b"key"] = master.node_id, b"value"
    master.is_down = master_state == "does not answer"
    arguments = (A, replica.node_id) if command is delete_node else (replica.address, str(A))

    with pytest.raises(Refused, match=f"may have the only copy of its shard's keys: its master .* {master_state}"):
        command(person_at(cluster).context, *arguments)
    assert replica.master_id == master.node_id and replica.node_id in cluster.nodes[0].known


@pytest.mark.usefixtures("broken_links")
def test_one_of_two_copies_is_removed() -> None:
    cluster, _, replica = with_extra_nodes()
    replica.master_id = cluster.nodes[1].node_id
    replica.data[b"key"] = cluster.nodes[1].data[b"key"] = b"value"

    assert delete_node(person_at(cluster).context, A, replica.node_id)


@pytest.mark.parametrize("is_down", [False, True])
def test_the_target_of_an_open_slot_is_not_removed(is_down: bool) -> None:
    cluster, target, _ = with_extra_nodes()
    source = cluster.nodes[0]
    source.migrating[0], target.importing[0] = target.node_id, source.node_id
    target.data[b"{06S}moved"], target.is_down = b"value", is_down

    with pytest.raises(Refused, match=r"may have keys of the open slots \[0\]"):
        delete_node(person_at(cluster).context, A, target.node_id)
    assert target.node_id in source.known


@pytest.mark.parametrize(("epoch", "holder", "is_refused"), [(9, 0, True), (0, 3, True), (0, 0, False)])
def test_a_meeting_that_would_delete_keys_is_refused(epoch: int, holder: int, is_refused: bool) -> None:
    cluster = three_masters()
    stranger = cluster.nodes[3]
    stranger.owners[key_slot(b"{06S}")], stranger.epoch = stranger.node_id, epoch
    cluster.nodes[holder].data[b"{06S}"] = b"value"

    if is_refused:
        with pytest.raises(Refused, match="Joining them would delete these keys"):
            meet(person_at(cluster).context, A, [NEW])
    else:
        meet(person_at(cluster).context, A, [NEW])
    assert (stranger.node_id in cluster.nodes[0].known) is not is_refused


def test_a_meeting_with_a_replica_of_a_rival_is_refused() -> None:
    cluster = three_masters()
    stranger, rival = cluster.nodes[3], cluster.add("10.0.0.10", 7000)
    stranger.known[rival.node_id], stranger.master_id = rival, rival.node_id
    rival.owners[key_slot(b"{06S}")], rival.data[b"{06S}"] = rival.node_id, b"value"

    with pytest.raises(Refused, match=f"in which {rival.address} has keys"):
        meet(person_at(cluster).context, A, [NEW])


def add_to_info(monkeypatch: pytest.MonkeyPatch, lines: Mapping[Address, bytes]) -> None:
    info = ModelNode.do_info
    monkeypatch.setattr(ModelNode, "do_info", lambda node, words: info(node, words) + lines.get(node.address, b""))


@pytest.mark.parametrize("refusal", ["has keys in database 1", "vectors is a vector set"])
@pytest.mark.parametrize("command", [add_node, replicate])
def test_a_replica_that_cannot_hold_the_keys_is_refused(
    monkeypatch: pytest.MonkeyPatch, command: Callable[..., bool], refusal: str
) -> None:
    cluster = three_masters()
    if command is replicate:
        meet(person_at(cluster).context, A, [NEW])
    master = next(node for node in cluster.nodes if key_slot(b"vectors") in node.slots).address
    keyspace = b"db1:keys=1\r\n" * ("database" in refusal)
    add_to_info(monkeypatch, {master: b"redis_version:8.0.2\r\n" + keyspace, NEW: b"redis_version:7.0.15\r\n"})
    owner = cluster.at(master)
    owner.data[b"vectors"], owner.types[b"vectors"], owner.settings["cluster-databases"] = b"", "vectorset", "2"
    arguments = (NEW, A, True) if command is add_node else (NEW,)

    with pytest.raises(Refused, match=refusal):
        command(person_at(cluster).context, *arguments, str(master))
    assert cluster.nodes[3].master_id is None


@pytest.mark.usefixtures("broken_links")
def test_replicate_fails_if_the_first_sync_never_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, _, replica = with_extra_nodes()
    add_to_info(monkeypatch, {B: b"slave0:ip=10.0.0.4,port=7000,state=wait_bgsave,offset=0\r\n"})

    person = person_at(cluster)
    person.clock.after_sleep = lambda: setattr(person.clock, "now", person.clock.now + 600_000)

    with pytest.raises(Refused, match="has not finished within an hour"):
        replicate(person.context, replica.address, str(B))


@pytest.mark.usefixtures("broken_links")
def test_a_replica_that_gets_no_data_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, _, replica = with_extra_nodes()
    add_to_info(monkeypatch, {B: b"slave0:ip=10.0.0.77,port=7000,state=online,offset=1\r\n"})

    with pytest.raises(Refused, match=f"is a replica of {B} now, but gets no data from it"):
        replicate(person_at(cluster).context, replica.address, str(B))


def add_master(context: Context) -> bool:
    return add_node(context, NEW, A, as_replica=False, master_name=None) and not context.console.has_left_out


@pytest.mark.parametrize(("refusal", "is_ok"), [("ERR unknown command 'FUNCTION'", True), ("NOPERM no", False)])
def test_libraries_that_cannot_be_read_are_left_out(monkeypatch: pytest.MonkeyPatch, refusal: str, is_ok: bool) -> None:
    monkeypatch.setattr(ModelNode, "do_function", lambda _node, _words: ErrorReply(refusal))

    assert add_master(person_at(three_masters()).context) is is_ok


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_new_node_gets_the_users_that_all_nodes_have(monkeypatch: pytest.MonkeyPatch, is_refused: bool) -> None:
    created: list[bytes] = []

    def acl(node: ModelNode, words: Sequence[bytes]) -> Reply:
        if words[1] == b"SETUSER":
            created.append(words[2])
            return ErrorReply("ERR Syntax error") if is_refused else b"OK"
        has_app = node.address != NEW or (b"app" in created and not is_refused)
        names = [b"default", *[b"app"] * has_app, *[b"former"] * (node.address == B)]
        return [b"user %b on" % name for name in names]

    monkeypatch.setattr(ModelNode, "do_acl", acl, raising=False)
    person = person_at(three_masters())

    assert add_master(person.context) is not is_refused
    assert created == [b"app"]
    assert f"copy-config {B} {NEW} --acl-user=former" in person.complaints
    assert ("Left out: user app" in person.complaints) is is_refused


@pytest.mark.parametrize("master", [A, B])
def test_a_user_that_a_new_replica_lacks_and_its_master_has_is_left_out(
    monkeypatch: pytest.MonkeyPatch, master: Address
) -> None:
    def acl(node: ModelNode, _words: Sequence[bytes]) -> Reply:
        return [b"user default on", *[b"user app on"] * (node.address == B)]

    monkeypatch.setattr(ModelNode, "do_acl", acl, raising=False)
    person = person_at(three_masters())
    add_node(person.context, NEW, A, as_replica=True, master_name=str(master))

    assert ("Left out: user app" in person.complaints) is (master == B)
