"""Tells the cluster bus who may run CLUSTER MEET as a client, and may therefore join as a node.

The bus derives its keys from the SHA-256 of these users' passwords. A shared password can be salted, which hides that
hash. It is then taken from wherever this process has seen it: the configuration, a change of the user, or a login.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING

from cluster.base.settings import encode_text
from cluster.gossip.transport.member_keys import KEYS_MAX
from cluster.node.clients.accepting import refusal_for_remote
from cluster.node.tls.login import certificate_names, named_user
from cluster.store.acl.passwords import hash_password, is_salted, matches

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.acl.users import User


class AclAdministrators:
    """The implementation of the bus's ``Administrators`` for one server."""

    def __init__(self, server: Server) -> None:
        """Call this before shared users replace the configured ones."""
        self._server = server
        self._seen: dict[bytes, list[bytes]] = {}
        """The unsalted hashes of each administrator's passwords, by its name."""
        self._inputs: object = None
        self._hashes: tuple[bytes, ...] = ()
        self._need_no_password = False
        self._refresh()

    def password_hashes(self) -> tuple[bytes, ...]:
        self._refresh()
        return self._hashes

    def need_no_password(self) -> bool:
        self._refresh()
        return self._need_no_password

    def refuse_address(self, ip: str) -> bool:
        return refusal_for_remote(self._server, ip) is not None

    def certificate_names(self, sock: socket.socket) -> Sequence[bytes]:
        return certificate_names(self._server, sock)

    def named_by(self, names: Sequence[bytes]) -> bytes | None:
        user = named_user(self._server, names)
        return user.name if user is not None and _may_meet(user) else None

    def note_password(self, user: User, hashed: bytes) -> None:
        """Take the hash of a password that ``user`` accepts, in case the user has only its salted form."""
        if user.passwords and hashed not in self._seen.get(user.name, ()) and _may_meet(user):
            seen = self._seen.setdefault(user.name, [])
            if len(seen) < KEYS_MAX:
                seen.append(hashed)
                self._inputs = None

    def _refresh(self) -> None:
        acl, settings = self._server.acl, self._server.settings
        inputs = (acl.revision, settings.requirepass, settings.masteruser, settings.masterauth)
        if inputs == self._inputs:
            return
        self._inputs = inputs
        users = sorted(filter(_may_meet, acl.users()), key=lambda user: user is not acl.default)
        self._need_no_password = any(user.nopass for user in users)
        self._seen = {user.name: self._hashes_of(user) for user in users}
        self._hashes = tuple(dict.fromkeys(hashed for hashes in self._seen.values() for hashed in hashes))[:KEYS_MAX]

    def _hashes_of(self, user: User) -> list[bytes]:
        settings, default = self._server.settings, self._server.acl.default
        given = [settings.requirepass] if user is default else []
        if user.name == (encode_text(settings.masteruser) or default.name):
            given.append(settings.masterauth)
        candidates = [*self._seen.get(user.name, ()), *(hash_password(encode_text(text)) for text in given if text)]
        found = (
            next((hashed for hashed in candidates if matches(stored, hashed)), None) if is_salted(stored) else stored
            for stored in islice(user.passwords, KEYS_MAX)
        )
        return [hashed for hashed in found if hashed is not None]


def _may_meet(user: User) -> bool:
    return user.enabled and (user.root.all_commands or user.may_run(b"cluster|meet"))  # may_run builds the catalog.
