"""The rules that admit a message to the cluster bus."""

from __future__ import annotations

from pathlib import Path

import attrs
import pytest

from cluster.base.settings import Settings
from cluster.gossip.extensions.key_reports import HAS_PROVED_KEY, VOUCHES
from cluster.gossip.nodes import Link, Node, NodeFlags
from cluster.gossip.state import new_state
from cluster.gossip.transport.admission import SILENCE_MS_MIN, Admission, Credentials
from cluster.gossip.transport.auth_failures import MEMBER_LACKS_KEY, PROTECTED_MODE
from cluster.gossip.transport.member_keys import SUFFIX, MemberKeys, derive_key
from cluster.gossip.wire.messages import Gossip, GossipEntry, MessageType
from tests.support.cluster_bus import HELLO, ME, PEER, RecordingActions, ScriptedAdministrators

IP, STRANGER = "10.0.0.2", "c" * 40
OLD, NEW = derive_key(b"old"), derive_key(b"new")
PLAIN = Credentials(IP)


def proving(key: bytes) -> Credentials:
    return Credentials(IP, keys=[key], agreed=[key])


class Gate:
    """The admission of a node with a password and one unproven member, PEER."""

    def __init__(self, directory: Path) -> None:
        self.state, self.settings = new_state(ME, 1), Settings(dir=str(directory))
        self.member = Node(PEER, NodeFlags.MASTER)
        self.state.add_node(self.member)
        self.admins = ScriptedAdministrators((b"old",), has_nopass=False)
        self.keys = MemberKeys(self.state, self.settings, RecordingActions())
        self.admission = Admission(self.state, self.settings, self.admins, self.keys)
        self.admission.refresh()

    def prove(self, peer: Credentials) -> None:
        self.admission.note_member(PEER, peer, is_inbound=True)

    def refusal(
        self, peer: Credentials, sender: str, kind: MessageType = MessageType.PING, **fields: str
    ) -> str | None:
        self.admission.refresh()
        return self.admission.refusal(peer, attrs.evolve(HELLO.header, sender=sender, type=kind, **fields), None)  # type: ignore[arg-type]

    def admits_meet(self, peer: Credentials) -> bool:
        return self.refusal(peer, STRANGER, MessageType.MEET) is None

    def dials_plainly(self, node: Node | None) -> bool:
        handshake = self.admission.caller_handshake(Link(1, inbound=False, node=node, created_ms=1), PLAIN)
        return handshake is None or handshake.admits_none


@pytest.fixture
def gate(tmp_path: Path) -> Gate:
    return Gate(tmp_path)


def test_meet_of_an_unknown_node_needs_a_current_key(gate: Gate) -> None:
    gate.prove(proving(OLD))
    gate.admins.hashes = (b"new",)

    assert [gate.admits_meet(peer) for peer in (proving(NEW), proving(OLD), PLAIN)] == [True, False, False]


def test_remembered_key_admits_its_member_until_that_proves_a_newer_one(gate: Gate) -> None:
    gate.prove(proving(OLD))
    gate.admins.hashes = (b"new",)
    assert gate.refusal(proving(OLD), PEER) is None
    assert gate.refusal(proving(OLD), STRANGER) is not None

    gate.prove(proving(NEW))

    assert gate.refusal(proving(OLD), PEER) == MEMBER_LACKS_KEY


def test_member_that_has_proved_a_key_cannot_fall_back_to_plain_links(gate: Gate) -> None:
    assert gate.refusal(PLAIN, PEER) is None and gate.dials_plainly(gate.member)

    gate.prove(proving(OLD))

    assert gate.refusal(PLAIN, PEER) == MEMBER_LACKS_KEY and not gate.dials_plainly(gate.member)


@pytest.mark.parametrize(("sender", "sent"), [(STRANGER, MessageType.PING), ("", MessageType.MODULE)])
def test_unknown_sender_is_answered_only_while_a_member_is_unproven(gate: Gate, sender: str, sent: MessageType) -> None:
    assert gate.refusal(PLAIN, sender, sent) is None and gate.dials_plainly(None)
    assert gate.refusal(PLAIN, sender, MessageType.MEET) is not None

    gate.prove(proving(OLD))

    assert gate.refusal(PLAIN, sender, sent) is not None and not gate.dials_plainly(None)


def test_forgotten_unproven_member_is_answered_at_its_address_until_it_falls_silent(gate: Gate) -> None:
    assert gate.refusal(PLAIN, PEER) is None
    gate.admission.tick(10 * SILENCE_MS_MIN)  # A member's link needs no further admission, however long it lasts.
    gate.state.remove_node(gate.member)

    for now_ms in range(10 * SILENCE_MS_MIN, 13 * SILENCE_MS_MIN, SILENCE_MS_MIN // 2):
        gate.admission.tick(now_ms)
        assert gate.refusal(PLAIN, PEER) is None
    assert gate.refusal(PLAIN, PEER, MessageType.MEET) is not None
    assert gate.refusal(Credentials("10.0.0.3"), PEER) is not None
    assert gate.refusal(PLAIN, STRANGER) is not None

    gate.admission.tick(14 * SILENCE_MS_MIN)

    assert gate.refusal(PLAIN, PEER) is not None


def test_forgotten_member_that_had_proved_a_key_is_not_answered_without_one(gate: Gate) -> None:
    assert gate.refusal(PLAIN, PEER) is None
    gate.prove(proving(OLD))
    gate.admission.tick(1)
    gate.state.remove_node(gate.member)

    assert gate.refusal(PLAIN, PEER) is not None


def test_node_with_cluster_members_answers_discovery_without_a_key_only_while_it_is_empty(gate: Gate) -> None:
    gate.settings.cluster_members = ("node-0:6379",)
    gate.state.remove_node(gate.member)
    assert gate.refusal(PLAIN, "", MessageType.MODULE) is None and not gate.admits_meet(PLAIN)
    assert not gate.admission.tolerates_other_password(Link(1, inbound=False, node=None, created_ms=1), PLAIN)

    gate.state.assign_free_range(0, 0, gate.state.myself)

    assert gate.refusal(PLAIN, "", MessageType.MODULE) is not None


def test_plain_link_cannot_claim_the_id_of_the_node_itself(gate: Gate) -> None:
    assert gate.refusal(PLAIN, ME) is not None


def test_protected_mode_refuses_the_plain_links_of_other_machines_also_for_members(gate: Gate) -> None:
    gate.admins.has_nopass, gate.admins.refused = True, (IP,)

    assert gate.refusal(PLAIN, PEER) == gate.refusal(PLAIN, STRANGER) == PROTECTED_MODE
    assert gate.admits_meet(Credentials("127.0.0.1")) and gate.admits_meet(proving(OLD))


def test_certificate_admits_a_node_only_if_its_user_may_meet(gate: Gate) -> None:
    gate.admins.certified = (b"node",)
    node, application = Credentials(IP, [b"node"]), Credentials(IP, [b"app"])
    assert gate.admits_meet(node) and not gate.admits_meet(application)

    gate.prove(node)
    gate.admins.certified = ()

    assert [gate.refusal(peer, PEER) for peer in (node, application)] == [None, MEMBER_LACKS_KEY]
    assert not gate.admits_meet(node)


def test_cluster_bus_open_admits_every_node_and_is_reported(gate: Gate) -> None:
    gate.prove(proving(OLD))
    gate.settings.cluster_bus_open = True

    assert gate.admits_meet(PLAIN) and gate.refusal(PLAIN, PEER) is None
    assert list(gate.admission.info_lines()) == ["cluster_bus_open:1"]


@pytest.mark.parametrize("has_password", [True, False])
def test_cluster_bus_port_protected_mode_no_is_ignored_with_a_password(gate: Gate, has_password: bool) -> None:
    gate.admins.has_nopass, gate.admins.refused = not has_password, () if has_password else (IP,)
    assert not gate.admits_meet(PLAIN)

    gate.settings.cluster_bus_port_protected_mode = False

    assert gate.admits_meet(PLAIN) != has_password


@pytest.mark.parametrize(
    ("was_saved", "has_variable", "demands_key"),
    [(True, True, True), (True, False, False), (False, False, True)],
    ids=["restart", "after a rollback", "crash before nodes.conf is saved"],
)
def test_keys_file_is_outdated_if_another_server_has_rewritten_nodes_conf(
    gate: Gate, tmp_path: Path, was_saved: bool, has_variable: bool, demands_key: bool
) -> None:
    gate.prove(proving(OLD))
    gate.keys.save()
    gate.state.has_unsaved_gossip = not was_saved
    gate.keys.save()
    assert (tmp_path / f"nodes.conf{SUFFIX}").stat().st_mode & 0o777 == 0o600

    state = new_state(ME, 1)
    state.add_node(Node(PEER, NodeFlags.MASTER))
    state.has_keys_file = has_variable
    keys = MemberKeys(state, gate.settings, RecordingActions())

    assert (PEER in keys.proven) == demands_key
    assert OLD in keys.remembered(PEER)


def test_required_cluster_token_replaces_the_passwords(gate: Gate) -> None:
    gate.settings.cluster_token = (b"t" * 16,)

    assert [gate.admits_meet(proving(key)) for key in (b"t" * 16, OLD)] == [True, False]
    assert not gate.dials_plainly(gate.member) and not list(gate.admission.info_lines())


@pytest.mark.parametrize(("announced", "shown"), [("10.9.9.9", "10.9.9.9"), ("x; FLUSHALL", IP), ("::1%;x", "::1")])
def test_refusal_prints_a_meet_with_nothing_but_an_address(gate: Gate, announced: str, shown: str) -> None:
    cause = gate.refusal(PLAIN, STRANGER, MessageType.MEET, my_ip=announced)

    assert cause is not None and cause.endswith(f"CLUSTER MEET {shown} 1 2")


def test_report_needs_a_current_key_but_any_key_vouches(gate: Gate) -> None:
    def hear(peer: Credentials, key_flags: int) -> str | None:
        entry = GossipEntry(PEER, 0, 0, IP, 1, 2, NodeFlags.MASTER, key_flags=key_flags)
        gate.admission.note_gossip(peer, Gossip((entry,)), 0)
        return gate.refusal(PLAIN, PEER)

    assert hear(PLAIN, HAS_PROVED_KEY) is hear(proving(NEW), HAS_PROVED_KEY) is None
    assert hear(proving(OLD), HAS_PROVED_KEY) == hear(PLAIN, VOUCHES) == MEMBER_LACKS_KEY
    assert not gate.dials_plainly(gate.member) and not gate.admission.has_proved(PEER)
    assert hear(proving(NEW), VOUCHES) is None and gate.dials_plainly(gate.member)

    gate.admission.tick(gate.settings.cluster_node_timeout)

    assert gate.refusal(PLAIN, PEER) == MEMBER_LACKS_KEY


def test_report_does_not_lock_out_a_member_that_has_connected_without_a_key(gate: Gate) -> None:
    gate.member.has_unproven_link = True
    entry = GossipEntry(PEER, 0, 0, IP, 1, 2, NodeFlags.MASTER, key_flags=HAS_PROVED_KEY)

    gate.admission.note_gossip(proving(OLD), Gossip((entry,)), 0)

    assert gate.refusal(PLAIN, PEER) is None


def test_cluster_info_names_the_unproven_members(gate: Gate) -> None:
    assert list(gate.admission.info_lines()) == ["cluster_unproven_nodes:1", f"cluster_unproven_ids:{PEER}"]


def test_node_without_a_password_writes_no_key_file(tmp_path: Path) -> None:
    keys = MemberKeys(new_state(ME, 1), Settings(dir=str(tmp_path)), RecordingActions())

    keys.follow_passwords(())

    assert not list(tmp_path.iterdir())


def test_key_file_that_cannot_be_saved_is_logged_once_and_the_keys_work(tmp_path: Path) -> None:
    actions = RecordingActions()
    keys = MemberKeys(new_state(ME, 1), Settings(dir=str(tmp_path / "missing")), actions)

    keys.follow_passwords((b"old",))
    keys.save()

    assert keys.current == (OLD,) and len(actions.calls) == 1 and actions.logged("Can't save the keys")
