"""Converts between ACL users and the ``user`` lines of redis.conf.

CONFIG REWRITE writes no line for a user that the next start creates anyway, from ``requirepass`` or an included file.
Such a line would override later edits: with Redis's ``user default on #...``, a server keeps its password after the
operator has changed ``requirepass``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from cluster.base.resp.quoting import c_string, quote
from cluster.base.settings import Settings, encode_text
from cluster.node.config.hidden_passwords import shown_rule
from cluster.node.config.user_lines import DELETED, Source
from cluster.store.acl.access import DEFAULT_NAME, AccessControl
from cluster.store.acl.errors import DefinitionError, RuleError
from cluster.store.acl.file import configuration_line
from cluster.store.acl.selectors import has_blanks
from cluster.store.acl.users import User, merge_selectors

if TYPE_CHECKING:
    from cluster.node.config.live import Config


def configured_user(acl: AccessControl, words: Sequence[bytes]) -> User:
    """Return the user of one ``user`` line. Raises DefinitionError."""
    name, *rest = words
    if has_blanks(name):
        raise DefinitionError(b"Spaces not allowed in ACL usernames")
    user = acl.new_user(name)
    if name == DEFAULT_NAME:
        acl.apply(user, b"reset")
    for rule in merge_selectors(rest):
        try:
            acl.apply(user, rule)
        except RuleError as refusal:
            raise DefinitionError(
                b"Error loading ACL rule '%b' for the user named '%b': %b"
                % (shown_rule(c_string(rule)), name, str(refusal).encode())
            ) from None
    return user


def lines_to_save(acl: AccessControl, config: Config) -> Iterator[bytes]:
    """Yield the ``user`` lines with which the next start creates the present users."""
    for user in acl.users():
        if not _is_implied(acl, config, user):
            yield configuration_line(user)
    for name in config.external_users:
        if acl.find(name) is None:
            yield b"user %b %b" % (quote(name), DELETED)


def _is_implied(acl: AccessControl, config: Config, user: User) -> bool:
    if external := config.external_users.get(user.name):
        try:  # The next start may have another command line.
            return external.source is Source.INCLUDE and _is_same(user, configured_user(acl, external.words))
        except DefinitionError:
            return False
    if user is not acl.default or config.is_reset_by_command_line("requirepass"):
        return False
    implied = acl.unrestricted_user(DEFAULT_NAME)
    if config.settings.requirepass and not user.nopass:
        implied.apply(b">" + encode_text(config.settings.requirepass))
    return _is_same(user, implied)


def _is_same(first: User, second: User) -> bool:
    """Compare two users. ``sanitize-payload`` is the default behaviour, and any ``user default`` line adds it."""
    return len({configuration_line(user).replace(b" sanitize-payload ", b" ") for user in (first, second)}) == 1


def ignored_password_warning(default: User, settings: Settings) -> str:
    """Return the log line for a ``requirepass`` that the definition of the default user overrides, or nothing."""
    if not settings.requirepass or default.accepts_password(encode_text(settings.requirepass)):
        return ""
    source = "the ACL file" if settings.aclfile else "the line 'user default' of the configuration"
    advice = (
        "Set the default user's password there" if settings.aclfile else "Delete that line or set the password in it"
    )
    return f"WARNING: requirepass is ignored, because {source} overrides it. {advice}."
