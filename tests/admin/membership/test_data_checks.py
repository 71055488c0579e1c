"""``del-node``, ``replicate``, ``meet`` and ``add-node`` check before they delete, and name what they leave out."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, Reply
from cluster.admin.errors import Refused
from cluster.admin.membership.additions import add_node, meet, replicate
from cluster.admin.membership.removal import delete_node
from cluster.slots.hashing import key_slot
from tests.admin.cluster_model import ModelNode
from tests.admin.membership.test_membership import NEW, A, B, three_masters, with_extra_nodes
from tests.admin.people import person_at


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
        with pytest.raises(Refused, match="A meeting would delete these keys"):
            meet(person_at(cluster).context, A, [NEW])
    else:
        meet(person_at(cluster).context, A, [NEW])
    assert (stranger.node_id in cluster.nodes[0].known) is not is_refused


@pytest.mark.usefixtures("broken_links")
def test_a_replica_that_gets_no_data_is_no_success() -> None:
    cluster, _, replica = with_extra_nodes()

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
        names = [b"default", *[b"app"] * (node.address != NEW), *[b"former"] * (node.address == B)]
        return [b"user %b on" % name for name in names]

    monkeypatch.setattr(ModelNode, "do_acl", acl, raising=False)
    person = person_at(three_masters())

    assert add_master(person.context) is not is_refused
    assert created == [b"app"]
    assert f"copy-config {B} {NEW} --acl-user=former" in person.complaints
    assert ("Left out: user app" in person.complaints) is is_refused
