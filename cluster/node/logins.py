"""Decides which password this server sends to another one. ``RULES`` is the whole decision.

AUTH gives the password to whoever answers at the address. So a password goes only to an address that an administrator
has chosen for it, or to a peer that is known to have it already. Sentinel mode has its own rule, in sentinel/.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.base.settings import encode_text

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.acl.users import User


class Purpose(enum.Enum):
    REPLICATION = enum.auto()
    """Following a master, migrating slots, relaying the plain port, and the questions that belong to these."""
    REQUEST = enum.auto()
    """A request to another member of the cluster, as for a search."""
    REFILL = enum.auto()
    """A starting master asks its replicas for their data. The bus has not made the node secret known yet."""
    MODULE_QUERY = enum.auto()
    """A master asks a replica of Redis or Valkey for its modules, at a port that the replica has chosen."""


class Peer(NamedTuple):
    """The other server, and what this one knows about it."""

    host: str
    port: int
    has_requirepass: bool = False
    """True if it is on record as a replica that has logged in here with ``requirepass``."""
    user: User | None = None
    """The user as which it is connected to this server."""


class Login(NamedTuple):
    user: bytes = b""
    password: bytes = b""


# The passwords --------------------------------------------------------------------------------------------------


def _node_secret(server: Server, peer: Peer) -> Login:
    """Return this process's random login, which exists only towards a member that shares users."""
    users = None if server.sharing is None else server.sharing.users
    own = None if users is None else users.login_at(peer.host, peer.port)
    return Login() if own is None else Login(*own)


def _masterauth(server: Server, _peer: Peer) -> Login:
    return Login(encode_text(server.settings.masteruser), encode_text(server.settings.masterauth))


def _requirepass(server: Server, _peer: Peer) -> Login:
    return Login(password=encode_text(server.settings.requirepass))


# The conditions -------------------------------------------------------------------------------------------------


def _always(_server: Server, _peer: Peer, _login: Login) -> bool:
    return True


def _listens_only_on_loopback(server: Server, _peer: Peer, _login: Login) -> bool:
    addresses = (bound.removeprefix("-") for bound in server.settings.bind)
    return all(address.startswith("127.") or address == "::1" for address in addresses)


def _has_proved_itself_on_the_bus(server: Server, peer: Peer, _login: Login) -> bool:
    """Any other member could have joined to learn the password."""
    if server.cluster is None or server.bus is None:
        return False
    nodes, admission = server.cluster.nodes.values(), server.bus.admission
    there = (node for node in nodes if node.ip == peer.host and peer.port in (node.port, node.second_port))
    return any(admission.has_proved(node.node_id) for node in there)


def _has_logged_in_with_requirepass(_server: Server, peer: Peer, _login: Login) -> bool:
    return peer.has_requirepass


def _shares_users(server: Server, _peer: Peer, _login: Login) -> bool:
    return server.cluster is not None and server.settings.shares_users


def _is_password_of_its_own_user(_server: Server, peer: Peer, login: Login) -> bool:
    return peer.user is not None and not peer.user.nopass and peer.user.accepts_password(login.password)


class Rule(NamedTuple):
    purpose: Purpose
    password: Callable[[Server, Peer], Login]
    condition: Callable[[Server, Peer, Login], bool]


RULES: Final = (
    Rule(Purpose.REPLICATION, _node_secret, _always),
    Rule(Purpose.REPLICATION, _masterauth, _always),
    Rule(Purpose.REQUEST, _node_secret, _always),
    Rule(Purpose.REQUEST, _masterauth, _always),
    Rule(Purpose.REQUEST, _requirepass, _listens_only_on_loopback),
    Rule(Purpose.REQUEST, _requirepass, _has_proved_itself_on_the_bus),
    Rule(Purpose.REFILL, _masterauth, _always),
    Rule(Purpose.REFILL, _requirepass, _has_logged_in_with_requirepass),
    Rule(Purpose.REFILL, _requirepass, _shares_users),
    Rule(Purpose.MODULE_QUERY, _requirepass, _is_password_of_its_own_user),
    Rule(Purpose.MODULE_QUERY, _masterauth, _is_password_of_its_own_user),
)
"""A purpose uses its first row whose password is set and whose condition holds."""


def _allowed(server: Server, purpose: Purpose, peer: Peer) -> list[Login]:
    offers = ((rule, rule.password(server, peer)) for rule in RULES if rule.purpose is purpose)
    return [login for rule, login in offers if login.password and rule.condition(server, peer, login)]


def login_for(server: Server, purpose: Purpose, peer: Peer) -> Login:
    """Return the user and the password for a peer. Both can be empty."""
    return next(iter(_allowed(server, purpose, peer)), Login())


def auth_commands(server: Server, purpose: Purpose, peer: Peer) -> list[tuple[bytes, ...]]:
    """Return the AUTH for a peer, if any. A module query tries each row, because the replica may have other users."""
    logins = _allowed(server, purpose, peer)[: None if purpose is Purpose.MODULE_QUERY else 1]
    return [(b"AUTH", user, password) if user else (b"AUTH", password) for user, password in logins]
