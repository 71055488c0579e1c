"""Checks of the ``user`` lines while the configuration is read (ACLAppendUserForLoading in acl.c).

The server creates the users later. The check applies the rules to a temporary user, and accepts unknown commands, which
the server refuses later. One :class:`UserLines` checks all lines, because its catalog of commands takes time to build.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from cluster.acl.catalog import Catalog
from cluster.acl.errors import DefinitionError, RuleError, UnknownCommandError
from cluster.acl.users import User, merge_selectors
from cluster.errors import ConfigError
from cluster.node.config.hidden_passwords import shown_rule
from cluster.sessions.registry import read_records
from cluster.settings import Settings


class UserLines:
    """The check of all ``user`` lines of a configuration."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._catalog = Catalog(read_records, settings.compat_mode)
        self._names: set[bytes] = set()

    def check(self, arguments: Sequence[bytes]) -> None:
        """Check ``user <arguments>``. Raises ConfigError with the reason.

        Operators search for the texts of Redis, so its two mistakes are kept. It names the word two places before the
        wrong one, as if the line had neither ``user`` nor a name. An unclosed parenthesis gets the reason of an unknown
        command.
        """
        name, *words = arguments
        if name in self._names:
            raise _refused(name, "Duplicate user found. A user can only be defined once in config files")
        line = [b"user", *arguments]
        all_channels = self._settings.acl_pubsub_default == "allchannels"
        user = User.create(name, self._catalog, all_channels=all_channels)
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
                raise _refused(line[index], str(refusal)) from None
        self._names.add(name)


def _refused(word: bytes, reason: str) -> ConfigError:
    return ConfigError(f"Error in user declaration '{os.fsdecode(shown_rule(word))}': {reason}")
