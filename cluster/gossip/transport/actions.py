"""The interface through which the bus acts on the rest of the node. node/cluster_mode.py implements it."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Sequence
from typing import Protocol

from cluster.gossip.effects import LocalEffect, LogLevel
from cluster.gossip.nodes import Link
from cluster.gossip.wire.messages import Message


class NodeActions(Protocol):
    """The actions that the engine and the bus ask of the rest of the node."""

    def perform(self, effects: Iterable[LocalEffect]) -> None:
        """Perform local effects at once and in order, because the engine already counts on them."""

    def log(self, level: LogLevel, text: str) -> None:
        """Write a line to the log."""

    def report_exception(self) -> None:
        """Log the exception that is being handled. The caller then goes on with its next step."""


class Administrators(Protocol):
    """The enabled users that may run CLUSTER MEET. node/administrators.py implements it."""

    def password_hashes(self) -> tuple[bytes, ...]:
        """Return the SHA-256 of their passwords, in an order that is the same on nodes with the same users."""

    def need_no_password(self) -> bool:
        """Return whether one of them needs no password."""

    def refuse_address(self, ip: str) -> bool:
        """Return whether protected mode refuses clients at this address."""

    def certificate_names(self, sock: socket.socket) -> Sequence[bytes]:
        """Return the user names in the certificate of a peer."""

    def named_by(self, names: Sequence[bytes]) -> bytes | None:
        """Return the user as which a certificate with these names logs in, if it is one of them."""


class MessageObserver(Protocol):
    """Sees the traffic of the bus, for CLUSTER MONITOR."""

    def sent(self, message: Message, links: Sequence[Link]) -> None: ...
    def received(self, message: Message) -> None: ...
    def logged(self, text: str) -> None: ...
