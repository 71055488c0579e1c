"""Discovers which node is currently behind each entry of ``cluster-members``.

A discovery request resolves the entry, opens a dedicated link to its bus port, and exchanges
node infos. Each entry has one request in flight, so its responses arrive in order. The message header names no sender,
so gossip ignores it and the regular links between the two nodes are unaffected. Redis, Valkey and nodes without
``cluster-members`` ignore the message.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable
from typing import Final, NamedTuple

import attrs

from cluster.base.net.hosts import Member, parse_member
from cluster.extensions.bootstrap.node_info import NodeInfo, encode_node_info
from cluster.gossip import links, membership, outgoing
from cluster.gossip.effects import OpenLink
from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Link
from cluster.gossip.wire.messages import BOOTSTRAP_MODULE_ID, Header, MessageType, Module

MODULE_ID: Final = BOOTSTRAP_MODULE_ID
REQUEST: Final = 0
ANSWER: Final = 1

FAST_POLL_MS: Final = 200
"""The time between two requests to an entry while this node waits for the cluster."""
MS_PER_MEMBER: Final = 25
"""A long list takes this time for each entry instead, so a node makes at most 40 requests in a second."""
CONNECT_MS: Final = 2000
ANSWER_MS: Final = 5000


class Answer(NamedTuple):
    """The node info from an entry."""

    node_info: NodeInfo
    host: str
    """The address to which the request went."""
    address: tuple[str, int, int, int]
    """The address and the three ports that the node announces."""
    asked_ms: int
    answered_ms: int
    since_ms: int
    """The time since which this node has answered all requests to the entry."""


@attrs.define
class Contact:
    """The state of one entry."""

    member: Member
    addresses: tuple[str, ...] = ()
    is_name: bool = True
    problem: str = "its name does not resolve yet"
    """Why it has no answer."""
    answer: Answer | None = None
    link: Link | None = None
    requested_ms: int = 0
    looked_up_ms: int = 0
    failures: int = 0
    """The number of failed requests. It chooses among several addresses."""


class Discovery:
    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self.contacts: dict[str, Contact] = {}
        """The entries in the order of the list."""
        self.lookups: list[str] = []
        """The names that the adapter must look up. It empties the list, and calls :meth:`note_addresses`."""

    @property
    def fast_poll_ms(self) -> int:
        return max(FAST_POLL_MS, MS_PER_MEMBER * len(self.contacts))

    def answers(self) -> dict[str, Answer]:
        """Return the recent answers, by entry."""
        oldest_ms = self._ctx.now_ms - ANSWER_MS - self.fast_poll_ms
        found = ((entry, contact.answer) for entry, contact in self.contacts.items())
        return {entry: answer for entry, answer in found if answer is not None and answer.answered_ms >= oldest_ms}

    def follow_settings(self) -> None:
        """Adopt the list, which CONFIG SET can change."""
        entries = self._ctx.settings.cluster_members
        if tuple(self.contacts) != entries:
            for contact in self.contacts.values():
                links.close_link(self._ctx, contact.link)
            self.contacts = {entry: _new_contact(parse_member(entry)) for entry in entries}

    def advance(self, pause_ms: Callable[[str], int], node_info: Callable[[], NodeInfo]) -> None:
        """End the requests that have failed, and query each entry that is due."""
        ctx = self._ctx
        for entry, contact in self.contacts.items():
            if contact.link is not None:
                self._check(contact, contact.link)
            least_ms = pause_ms(entry)
            if contact.is_name and ctx.age_ms(contact.looked_up_ms) >= least_ms:
                contact.looked_up_ms = ctx.now_ms
                self.lookups.append(contact.member.host)
            if contact.link is None and contact.addresses and ctx.age_ms(contact.requested_ms) >= least_ms:
                contact.link, contact.requested_ms = links.new_link(ctx, None), ctx.now_ms
                contact.link.inbound = False
                address = contact.addresses[contact.failures % len(contact.addresses)]
                ctx.bus_effects.append(OpenLink(contact.link, address, contact.member.bus_port))
                self.send(contact.link, REQUEST, node_info())

    def _check(self, contact: Contact, link: Link) -> None:
        if link.is_open and self._ctx.age_ms(contact.requested_ms) < (ANSWER_MS if link.peer_ip else CONNECT_MS):
            return
        if link.is_accepted:
            contact.problem = (
                "it does not answer: it is loading its data, has no cluster-members, or has a different password, "
                "token or TLS setting"
            )
        else:
            contact.problem = f"its bus port {contact.member.bus_port} does not accept connections"
        links.close_link(self._ctx, link)
        contact.link = contact.answer = None
        contact.failures += 1

    def send(self, link: Link, kind: int, node_info: NodeInfo) -> None:
        header = attrs.evolve(outgoing.build_header(self._ctx, MessageType.MODULE), sender="")
        outgoing.send(self._ctx, (link,), header, Module(MODULE_ID, kind, encode_node_info(node_info)))

    def note_answer(self, link: Link, header: Header, node_info: NodeInfo) -> bool:
        """End the request on ``link``. Return False if there is none."""
        contact = next((contact for contact in self.contacts.values() if contact.link is link), None)
        if contact is None:
            return False
        now_ms, last = self._ctx.now_ms, contact.answer
        since_ms = last.since_ms if last is not None and last.node_info.node_id == node_info.node_id else now_ms
        address = (membership.sender_address(link, header), header.port, header.second_port, header.bus_port)
        contact.answer = Answer(node_info, link.peer_ip, address, contact.requested_ms, now_ms, since_ms)
        contact.link, contact.problem = None, "it has not answered yet"
        links.close_link(self._ctx, link)
        return True

    def note_addresses(self, name: str, addresses: tuple[str, ...]) -> None:
        """Store the outcome of a lookup. New addresses are queried with the next tick."""
        for contact in self.contacts.values():
            if contact.member.host == name and set(addresses) != set(contact.addresses):
                if not set(addresses) & set(contact.addresses):
                    self._drop(contact)
                contact.addresses, contact.failures = addresses, 0
                contact.problem = "it has not answered yet" if addresses else "its name does not resolve"

    def query_soon(self, entry: str) -> None:
        """Resolve and query an entry without waiting for the rest of a long interval."""
        contact = self.contacts.get(entry)
        if contact is not None and self._ctx.age_ms(contact.requested_ms) >= self.fast_poll_ms:
            contact.requested_ms = contact.looked_up_ms = 0

    def query_all(self) -> None:
        """Query all entries at once, because this node's state has changed."""
        for contact in self.contacts.values():
            if contact.link is None:
                contact.requested_ms = 0

    def drop_all(self) -> None:
        """Forget all answers, also those that are on their way."""
        for contact in self.contacts.values():
            self._drop(contact)

    def _drop(self, contact: Contact) -> None:
        links.close_link(self._ctx, contact.link)
        contact.link = contact.answer = None
        contact.requested_ms = 0


def _new_contact(member: Member) -> Contact:
    try:
        ipaddress.ip_address(member.host)
    except ValueError:
        return Contact(member)
    return Contact(member, (member.host,), is_name=False, problem="it has not answered yet")
