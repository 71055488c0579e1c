"""Decides who may use the cluster bus: a node may join if it could run CLUSTER MEET as a client.

A required ``cluster-token`` decides alone, in the handshake. Otherwise a message is admitted if

1. its link has proved a token, or a key that is derived from an administrator's password (member_keys.py);
2. a client at that address, or with that certificate, could run CLUSTER MEET without a password;
3. its link has proved what its sender, a member, has proved last; or
4. its sender is an *unproven* member, which has never proved anything, and protected mode does not refuse the address.

Redis and Valkey cannot prove a key. They become unproven members through an administrator's MEET on this node, or
through a member's gossip. They may ping this node before it has heard of them, so while a member is unproven, unknown
senders get answers too. Their MEET is never admitted. After CLUSTER FORGET, an unproven member keeps getting such
answers until it falls silent. Otherwise the old nodes of a hand-over would reach no master, and would reply CLUSTERDOWN
to the clients that they must redirect.

Suppose that M is down while N joins. M has proved nothing to N, so anyone could use its id there. Gossip therefore
*reports* that M has proved a key, and N then demands one too. But M may return with an old password that N never had.
So a member that is connected to M with a key *vouches* for it, which makes M unproven on N for one node timeout.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from cluster.base.machine import MACHINE
from cluster.base.settings import NO_TOKEN, Settings, bus_tokens
from cluster.gossip.extensions.invitations import bus_address
from cluster.gossip.extensions.key_reports import HAS_PROVED_KEY, VOUCHES
from cluster.gossip.nodes import BUS_PORT_INCREMENT, Link, NodeFlags
from cluster.gossip.state import ClusterState
from cluster.gossip.transport import auth_failures
from cluster.gossip.transport.actions import Administrators
from cluster.gossip.transport.member_keys import MemberKeys, as_certificate, is_certificate
from cluster.gossip.transport.token_handshake import NONCE_BYTES, Handshake
from cluster.gossip.wire.messages import Gossip, Header, MessageType

UNPROVEN_SHOWN: Final = 10
SILENCE_MS_MIN: Final = 60_000
"""A forgotten member gets no more answers after this time without a message, or two node timeouts if that is longer."""


class Credentials(NamedTuple):
    """What is known about the other end of a link."""

    ip: str = ""
    names: Sequence[bytes] = ()
    """The user names in its certificate."""
    keys: Sequence[bytes] = ()
    """The tokens and keys that it has proved."""
    agreed: Sequence[bytes] = ()
    """Those of them that were current at both ends."""


class Admission:
    def __init__(self, state: ClusterState, settings: Settings, admins: Administrators, keys: MemberKeys) -> None:
        self._state, self._settings, self._admins, self._keys = state, settings, admins, keys
        self._password_hashes: Sequence[bytes] | None = None
        self._vouched_until_ms: dict[str, int] = {}
        self._last_heard: dict[str, tuple[str, int]] = {}
        """For each present or former unproven member: its IP address, and when it was last a member or was heard."""
        self._now_ms = 0
        self.has_new_keys = False
        """True if the current keys have changed, and the bus has not renewed its links yet."""

    @property
    def requires_token(self) -> bool:
        return NO_TOKEN not in bus_tokens(self._settings)

    @property
    def _uses_certificates(self) -> bool:
        return self._settings.tls_cluster and self._settings.tls_auth_clients_user != "off"

    def refresh(self) -> None:
        """Follow the users and the settings. That costs next to nothing unless they have changed."""
        hashes = () if self.requires_token else self._admins.password_hashes()
        if hashes != self._password_hashes:
            self.has_new_keys = self._password_hashes is not None and bool(hashes)
            self._password_hashes = hashes
            self._keys.follow_passwords(hashes)

    def tick(self, now_ms: int) -> None:
        """Forget the proofs that members cannot repeat with the present settings, and save the others."""
        self.refresh()
        self._vouched_until_ms = {node_id: at_ms for node_id, at_ms in self._vouched_until_ms.items() if at_ms > now_ms}
        keys = self._keys
        self._forget_silent_senders(now_ms)
        if not keys.is_review_due(now_ms):
            return
        if self.requires_token:
            keys.forget_all()
        elif not self._uses_certificates and any(map(is_certificate, set(keys.proven.values()))):
            keys.proven = {node_id: last for node_id, last in keys.proven.items() if not is_certificate(last)}
        keys.review()

    def _forget_silent_senders(self, now_ms: int) -> None:
        self._now_ms, since_ms = now_ms, now_ms - max(SILENCE_MS_MIN, 2 * self._settings.cluster_node_timeout)
        self._last_heard = {
            node_id: (ip, now_ms if node_id in self._state.nodes else at_ms)
            for node_id, (ip, at_ms) in self._last_heard.items()
            if (at_ms > since_ms or node_id in self._state.nodes) and node_id not in self._keys.proven
        }

    # -- handshakes -----------------------------------------------------------------------------------------------

    def credentials(self, ip: str, sock: socket.socket) -> Credentials:
        """Return what is known about a peer before the token handshake."""
        return Credentials(ip, self._admins.certificate_names(sock) if self._uses_certificates else ())

    def listener_handshake(self, ip: str) -> Handshake | None:
        """Return the handshake for a connection from ``ip``, or None if there is nothing to prove or to refuse."""
        self.refresh()
        handshake = self._handshake(None, admits_none=not self.requires_token, is_caller=False)
        return handshake if handshake.has_tokens or not self.is_open_to(Credentials(ip)) else None

    def caller_handshake(self, link: Link, peer: Credentials) -> Handshake | None:
        """Return the handshake for an outbound link, or None if this node has nothing to prove."""
        self.refresh()
        node = link.node
        member_id = None if node is None or node.in_handshake else node.node_id
        handshake = self._handshake(member_id, admits_none=self._may_dial_plainly(link, peer), is_caller=True)
        return handshake if handshake.has_tokens else None

    def _handshake(self, member_id: str | None, *, admits_none: bool, is_caller: bool) -> Handshake:
        tokens = [token for token in bus_tokens(self._settings) if token != NO_TOKEN]
        remembered = () if self.requires_token else self._keys.remembered(member_id)
        return Handshake(
            (*tokens, *self._keys.current, *[NO_TOKEN] * admits_none),
            MACHINE.process.random_bytes(NONCE_BYTES),
            is_caller=is_caller,
            former=[key for key in remembered if not is_certificate(key)],
        )

    def _may_dial_plainly(self, link: Link, peer: Credentials) -> bool:
        """Return whether a link may do without a key. A node in handshake was named by an admitted MEET."""
        if self.requires_token:
            return False
        if self.is_open_to(peer):
            return True
        if link.node is None:
            return self._answers_strangers()
        last = self._keys.proven.get(link.node.node_id)
        return not self._must_prove(link.node.node_id) if last is None else is_certificate(last)

    # -- messages -------------------------------------------------------------------------------------------------

    def is_open_to(self, peer: Credentials) -> bool:
        """Return whether a peer needs no key, whichever node it claims to be."""
        if self.requires_token:
            return False
        admins = self._admins
        # Redis 8.12 starts without TLS only with that setting off, so it must not overrule a password.
        is_waived = not self._settings.cluster_bus_port_protected_mode and admins.need_no_password()
        if is_waived or self._settings.cluster_bus_open:
            return True
        may_meet = admins.need_no_password() or admins.named_by(peer.names) is not None
        return may_meet and not admins.refuse_address(peer.ip)

    def is_trusted(self, peer: Credentials, *, is_inbound: bool) -> bool:
        """Return whether a peer may do everything, also join.

        A peer that this node has dialled shows its server certificate, which need not name a user.
        """
        if any(key in self._keys.current or key in bus_tokens(self._settings) for key in peer.keys):
            return True
        return self.is_open_to(peer) or (not is_inbound and self._uses_certificates and not self._keys.current)

    def refusal(self, peer: Credentials, header: Header, link: Link | None) -> str | None:
        """Return why a message is refused, or None. ``link`` is None for the first one of a plain inbound link."""
        state, sender, is_inbound = self._state, header.sender, link is None or link.inbound
        if self.is_trusted(peer, is_inbound=is_inbound):
            return None
        is_member = sender in state.nodes and sender != state.myself.node_id
        # Discovery and address verification name no sender.
        is_anonymous = not sender and header.type is not MessageType.MEET
        remembered = self._keys.remembered(sender if is_member else None) if is_member or is_anonymous else ()
        if any(proof in remembered for proof in (*peer.keys, *map(as_certificate, peer.names))):
            return None
        if is_inbound and self._admins.refuse_address(peer.ip):
            return auth_failures.PROTECTED_MODE
        if is_member:
            last = self._keys.proven.get(sender)
            is_admitted = not self._must_prove(sender) if last is None else is_certificate(last) and not is_inbound
            if is_admitted and is_inbound:
                self._last_heard[sender] = peer.ip, self._now_ms
            return None if is_admitted else auth_failures.MEMBER_LACKS_KEY
        if self._is_expected(peer, header, link):
            return None
        return auth_failures.stranger(_meet_command(peer.ip, header), has_certificate=self._uses_certificates)

    def _is_expected(self, peer: Credentials, header: Header, link: Link | None) -> bool:
        """Return whether the engine may get the message of an unknown sender that has proved nothing."""
        if link is not None and not link.inbound and link.node is not None:
            return header.type is not MessageType.MEET  # The answer to a handshake, or from a member's former address.
        if header.sender == self._state.myself.node_id:
            return False
        if self._is_meeting(peer.ip, header.bus_port):
            return True
        if header.type is MessageType.MEET:
            return False
        if header.sender in self._last_heard and self._last_heard[header.sender][0] == peer.ip:
            self._last_heard[header.sender] = peer.ip, self._now_ms
            return True
        return self._answers_strangers()

    def _is_meeting(self, ip: str, bus_port: int) -> bool:
        """Return whether the handshake of an administrator's CLUSTER MEET with that address is in progress."""
        return bus_address(ip, bus_port) in self._state.invited and any(
            (node.ip, node.bus_port) == (ip, bus_port) and NodeFlags.MEET in node.flags
            for node in self._state.nodes.values()
        )

    def _answers_strangers(self) -> bool:
        """An empty node with ``cluster-members`` does so too, since its cluster may not have the password yet."""
        return self._is_seeking or any(self._unproven())

    @property
    def _is_seeking(self) -> bool:
        state = self._state
        return bool(self._settings.cluster_members) and len(state.nodes) == 1 and not state.myself.slot_count

    def tolerates_other_password(self, link: Link, peer: Credentials) -> bool:
        """Return whether a link may go on without a key after a failed handshake, if it may have none at all.

        An empty node must not join a cluster with another password, to which a stale DNS record may lead.
        """
        return link.node is not None or not self._is_seeking or self.is_open_to(peer)

    # -- members --------------------------------------------------------------------------------------------------

    def has_current_key(self, peer: Credentials) -> bool:
        """Return whether both ends of a link had one of the present passwords."""
        return any(key in self._keys.current for key in peer.agreed)

    def note_member(self, node_id: str, peer: Credentials, *, is_inbound: bool) -> None:
        """Remember what the link of a member has proved, so that nobody can use its id with less."""
        if self.has_current_key(peer):
            self._keys.remember(node_id, next(key for key in peer.agreed if key in self._keys.current))
        elif peer.keys:
            return
        elif self.is_open_to(Credentials(peer.ip)):
            self._keys.remember(node_id, None)
        elif is_inbound and (name := self._admins.named_by(peer.names)) is not None:
            self._keys.remember(node_id, as_certificate(name))

    def note_gossip(self, peer: Credentials, gossip: Gossip, now_ms: int) -> None:
        """Take a member's reports about the nodes that have proved nothing to this node.

        A report needs a current key, and does not outweigh this node's own link without one. Any key may vouch, so that
        a node that is last in a rotation does not lock a member out.
        """
        proven = self._keys.proven
        for entry in gossip.entries:
            node = self._state.nodes.get(entry.node_id) if entry.key_flags and entry.node_id not in proven else None
            if node is None or node.is_myself or self.is_open_to(Credentials(node.ip)):
                continue
            if entry.key_flags & HAS_PROVED_KEY and self.has_current_key(peer) and not node.has_unproven_link:
                self._state.reported_ids.add(node.node_id)
            if entry.key_flags & VOUCHES and peer.keys:
                self._vouched_until_ms[node.node_id] = now_ms + self._settings.cluster_node_timeout

    def _must_prove(self, node_id: str) -> bool:
        """Return whether a member is reported to have a key, and no member vouches for it."""
        return node_id in self._state.reported_ids and node_id not in self._vouched_until_ms

    def has_proved(self, node_id: str) -> bool:
        """Return whether a member has shown a token, a certificate or an administrator's password."""
        return self.requires_token or self._settings.tls_cluster or node_id in self._keys.proven

    def _unproven(self) -> Iterator[str]:
        proven = self._keys.proven
        for node_id, node in self._state.nodes.items():
            if node_id not in proven and not node.is_myself and not node.in_handshake:
                if not self._must_prove(node_id) or (node.has_unproven_link and not node.is_suspected):
                    yield node_id

    def info_lines(self) -> Iterator[str]:
        """Return the lines for CLUSTER INFO. Members are counted if passwords or certificates protect the bus."""
        if self._settings.cluster_bus_open:
            yield "cluster_bus_open:1"
        elif not (self.requires_token or self._admins.need_no_password()):
            unproven = list(self._unproven())
            yield f"cluster_unproven_nodes:{len(unproven)}"
            if unproven:
                yield f"cluster_unproven_ids:{','.join(unproven[:UNPROVEN_SHOWN])}"


def _meet_command(peer_ip: str, header: Header) -> str:
    """Return the command that makes this node meet the sender of a header, whose text is not trusted."""
    try:
        ip = str(ipaddress.ip_address(header.my_ip.partition("%")[0]))
    except ValueError:
        ip = peer_ip
    bus_port = "" if header.bus_port == header.port + BUS_PORT_INCREMENT else f" {header.bus_port}"
    return f"CLUSTER MEET {ip} {header.port}{bus_port}"
