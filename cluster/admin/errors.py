"""The CLI's expected failures, with the messages of redis-cli 7.0.15 where it has one.

For an ``AdminError`` the CLI prints the message and exits with 1. Any other exception is a bug.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.admin.address import Address


def is_temporary(error_text: str) -> bool:
    """Return whether an error reply is due to the node's present state.

    Such a reply must never count as "has none" or "does not support it". For example, ``restore --replace`` would
    delete the indexes of a master that answers CLUSTERDOWN for a moment, and not create them again.
    """
    return error_text.partition(" ")[0] in ("BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "TRYAGAIN")


class AdminError(Exception):
    """A failure that ends an operation. ``hint`` is advice.

    If the message is one of redis-cli that does not name the cause well, ``brief`` replaces it in the brief format.
    """

    def __init__(self, message: str, hint: str = "", *, brief: str = "") -> None:
        super().__init__(message)
        self.hint = hint
        self.brief = brief or message


class Refused(AdminError):
    """A refusal, because the cluster, a node or the request is not in the state that the operation needs."""


class UsageError(AdminError):
    """A mistake in the arguments."""


class NotAnAddress(UsageError):
    """An argument that must be an address, and is none. ``message`` is redis-cli's."""

    def __init__(self, message: str, word: str) -> None:
        # A word with a login can have a password, even if it is no URL.
        super().__init__(message, brief=f"'{word.rpartition('@')[2]}' is not an address such as 127.0.0.1:7000.")


class Aborted(AdminError):
    """An end without success, because the user refused or interrupted, or could not be asked, or after other errors.

    The brief format prints it as the command's result, and not as a further error.
    """


class TlsError(AdminError):
    """An option for TLS that cannot be used."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"TLS Error: {reason}")


class NodeError(AdminError):
    """A failure of one node."""

    def __init__(self, address: Address, message: str, hint: str = "") -> None:
        super().__init__(message, hint)
        self.address = address


class CannotConnect(NodeError):
    """A failure to connect to the node's client port."""

    def __init__(self, address: Address, reason: str, hint: str = "") -> None:
        super().__init__(address, f"Could not connect to Redis at {address}: {reason}", hint)
        self.brief = f"Cannot connect to {address}: {reason}"
        self.reason = reason


class ConnectionLost(NodeError):
    """A connection that broke, or on which the node did not answer in time."""

    def __init__(self, address: Address, reason: str, *, is_first_reply: bool = False) -> None:
        super().__init__(address, f"Lost the connection to Redis at {address}: {reason}")
        self.brief = f"Lost the connection to {address}: {reason}"
        self.reason = reason
        self.is_first_reply = is_first_reply


class ReplyError(NodeError):
    """An error reply of the node. ``text`` is the reply, with the code word first."""

    def __init__(self, address: Address, text: str) -> None:
        super().__init__(address, f"Node {address} replied with error:\n{text}")
        self.brief = f"{address} replied: {text}"
        self.text = text
        self.reason = text.partition(", with args")[0]
        """The reply without the arguments that the error for an unknown command repeats. They can be passwords."""
        self.is_temporary = is_temporary(text)


class UnexpectedReply(NodeError):
    """A reply that the command never has. The peer is probably not a Redis server."""

    def __init__(self, address: Address, command: str) -> None:
        super().__init__(address, f"Error: invalid {command} reply from {address}")


@contextlib.contextmanager
def refusing_os_errors(text: str) -> Iterator[None]:
    """Turn an OSError into Refused. ``text`` says what has failed."""
    try:
        yield
    except OSError as error:
        raise Refused(f"[ERR] {text}: {error.strerror}") from None
