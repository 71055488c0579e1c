"""Errors for refused ACL rules, with the texts of ACLSetUserStringError in acl.c."""

from __future__ import annotations

from cluster.base.errors import HashslotError, MessageError


class RuleError(HashslotError):
    """An invalid rule; the message is Redis's text."""


class UnknownCommandError(RuleError):
    """A rule that names an unknown command or category.

    Config files accept such a rule at first, because users are created only after the whole file is read.
    """

    def __init__(self) -> None:
        super().__init__("Unknown command or category name in ACL")


class DefinitionError(MessageError):
    """An invalid user definition or ACL file."""


SYNTAX = "Syntax error"
KEYS_AFTER_ALL = (
    "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. "
    "Try 'resetkeys' to start with an empty list of patterns"
)
CHANNELS_AFTER_ALL = (
    "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. "
    "Try 'resetchannels' to start with an empty list of channels"
)
NO_SUCH_PASSWORD = "The password you are trying to remove from the user does not exist"
BAD_HASH = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
ARGUMENT_OF_SUBCOMMAND = "Allowing first-arg of a subcommand is not supported"
DATABASE_OUT_OF_RANGE = "The provided database ID is out of range"
