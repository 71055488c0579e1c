"""Checks of the ``user`` lines while the configuration is read (ACLAppendUserForLoading in acl.c).

The server creates the users later. The check applies the rules to a temporary user, and accepts unknown commands, which
the server refuses later. One :class:`UserLines` checks all lines, because its catalog of commands takes time to build.

A user may be defined once in the main file, and once in an included file or on the command line. The main file wins,
because CONFIG REWRITE can change only that. Redis writes such duplicates too, and then refuses to start.
"""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

from cluster.base.errors import ConfigError
from cluster.base.settings import Settings, decode_text
from cluster.node.config.foreign_settings import advice_on_users
from cluster.node.config.hidden_passwords import shown_rule
from cluster.store.acl.access import DEFAULT_NAME
from cluster.store.acl.catalog import Catalog
from cluster.store.acl.errors import DefinitionError, RuleError, UnknownCommandError
from cluster.store.acl.users import User, merge_selectors
from cluster.store.sessions.registry import read_records

DELETED: Final = b"reset"
"""As a line's only rule in the main file, it deletes a user that is defined elsewhere."""


class Source(enum.Enum):
    """Where a configuration line comes from. Standard input counts as the command line."""

    MAIN_FILE = "the main file"
    INCLUDE = "an included file"
    COMMAND_LINE = "the command line"


class UserLine(NamedTuple):
    """The arguments of a ``user`` line, and their source."""

    words: list[bytes]
    source: Source


class UserLines:
    """The check of all ``user`` lines of a configuration."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._catalog = Catalog(read_records, settings.compat_mode)
        self.in_main_file: dict[bytes, UserLine] = {}
        self.external: dict[bytes, UserLine] = {}

    def effective(self) -> list[list[bytes]]:
        """Return the arguments of the lines from which the server creates its users."""
        return [
            words
            for name, (words, source) in (self.external | self.in_main_file).items()
            if not (words[1:] == [DELETED] and source is Source.MAIN_FILE and name in self.external)
            or name == DEFAULT_NAME
        ]

    def add(self, arguments: list[bytes], source: Source) -> None:
        """Check and record ``user <arguments>``. Raises ConfigError with the reason.

        Operators search for the texts of Redis, so its two mistakes are kept. It names the word two places before the
        wrong one, as if the line had neither ``user`` nor a name. An unclosed parenthesis gets the reason of an unknown
        command.
        """
        name, *words = arguments
        known = self.in_main_file if source is Source.MAIN_FILE else self.external
        if name in known:
            raise _refused(name, "Duplicate user found. A user can only be defined once in config files")
        line = [b"user", *arguments]
        all_channels = self._settings.acl_pubsub_default == "allchannels"
        user = User(name, self._catalog, all_channels=all_channels)
        try:
            rules = merge_selectors(words)
        except DefinitionError:
            opened = max(index for index, word in enumerate(words) if word.startswith(b"(") and not word.endswith(b")"))
            raise _refused(line[opened], str(UnknownCommandError())) from None
        for index, rule in enumerate(rules):
            try:
                user.apply(rule, all_channels_by_default=all_channels)
            except UnknownCommandError:
                continue
            except RuleError as refusal:
                advice = advice_on_users("\n", [words], self._settings)
                raise _refused(line[index], f"{refusal}{advice}") from None
        known[name] = UserLine(arguments, source)


def _refused(word: bytes, reason: str) -> ConfigError:
    return ConfigError(f"Error in user declaration '{decode_text(shown_rule(word))}': {reason}")
