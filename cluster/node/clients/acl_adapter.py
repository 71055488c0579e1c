"""The effects of changed ACL users on connected clients, and loading and saving users (acl.c).

Users come from ``user`` lines of redis.conf or from aclfile, never from both.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.errors import CommandError, ConfigError
from cluster.base.files.atomic_files import Replacement, Step
from cluster.base.files.text_files import normalized_text
from cluster.base.machine import MACHINE
from cluster.base.resp.encode import OK
from cluster.base.settings import decode_text, encode_text
from cluster.node.config.foreign_settings import advice_on_users
from cluster.node.config.saved_users import configured_user, ignored_password_warning, lines_to_save
from cluster.store.acl.access import DEFAULT_NAME
from cluster.store.acl.checks import Reason
from cluster.store.acl.errors import DefinitionError
from cluster.store.acl.file import check_saveable, parse_users, users_text
from cluster.store.acl.log import LogEntry
from cluster.store.acl.users import User
from cluster.store.sessions.channels import ChannelKind

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.config.rewrite import ConfText
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

_TWO_SOURCES = (
    "Configuring Redis with users defined in redis.conf and at the same setting an ACL file path is invalid. This "
    "setup is very likely to lead to configuration errors and security holes, please define either an ACL file or "
    "declare users directly in your redis.conf, but not both."
)
_CRITICAL = "Critical error while loading ACLs. Exiting."
_NO_FILE = (
    b"ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER "
    b"command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store "
    b"users in the Redis configuration."
)
_NOT_SAVED = b"ERR There was an error trying to save the ACLs. Please check the server logs for more information"
_DOING: Final[Mapping[Step, str]] = {
    "open": "Opening temp",
    "fsync": "Syncing",
    "rename": "Renaming",
    "fsync directory": "Syncing the directory of the",
}
"""The beginning of the log line about a failed step of ACL SAVE."""


class AclAdapter:
    """The link between one server's ACL users, its clients and its files."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._acl = server.acl
        self._acl.catalog.warn = server.log.warning
        self.are_shared = False
        """True while ``server.sharing`` has the users."""
        self._saved: frozenset[bytes] = frozenset()  # The lines of the users that the next start creates.
        self.password_changed()
        self._acl.on_change = self._rules_changed
        self._acl.on_removal = self._removed
        server.config.default_user_has_nopass = lambda: self._acl.default.nopass
        server.config.rewriters.append(self._rewrite)
        server.config.after_rewrite.append(self._note_rewrite)

    def leave_users_to_sharing(self) -> None:
        """Let ``server.sharing`` apply requirepass and save the users from now on."""
        self.are_shared = True

    def password_changed(self) -> None:
        """Apply the requirepass directive: it is the password of the default user."""
        if not self.are_shared:
            self._acl.set_default_password(encode_text(self._server.settings.requirepass))

    def check_size(self, name: bytes, rules: list[bytes]) -> None:
        """Raise CommandError if a user would be shared, and its definition is too large for that."""
        sharing = self._server.sharing
        if sharing is not None and sharing.users is not None and sharing.shares_any([name]):
            sharing.users.check_size(max(len(name), sum(map(len, rules))))

    def change(self, client: Session, users: list[User], removed: list[bytes], reply: bytes) -> bytes | None:
        """Define and remove users for a client. Return ``reply``, or None if it waits for other nodes."""
        sharing = self._server.sharing
        if sharing is not None and sharing.shares_any([user.name for user in users] + removed):
            return sharing.change_users(client, users, removed, reply)
        for user in users:
            self._acl.add(user)
        for name in removed:
            self._acl.remove(name)
        return reply

    # Clients ------------------------------------------------------------------------------------------------

    def _rules_changed(self, user: User, before: User) -> None:
        """Re-check sessions after a user's rules changed.

        Logged-in clients stay logged in, even if their user was disabled: they may be replicas and Sentinels, whose
        disconnection causes a failover while the master still accepts writes. Other clients may run commands only while
        the default user has no password.
        """
        server = self._server
        is_default = user is server.acl.default
        for client in list(server.sessions.by_id.values()):
            if client.user is user or is_default:
                server.sessions.set_authenticated(client, authenticated=client.authenticated)
        if _lost_channels(user, before):
            self._disconnect_subscribers(user)

    def _disconnect_subscribers(self, user: User) -> None:
        """Disconnect a user's clients that are subscribed to a channel which the user may not use."""
        for client in list(self._server.sessions.by_id.values()):
            held = client.subscriptions
            if client.user is user and held is not None:
                if not all(
                    any(
                        selector.allows_channel(name, is_pattern=kind is ChannelKind.PATTERN)
                        for selector in user.selectors
                    )
                    for kind, names in held.names.items()
                    for name in names
                ):
                    self._disconnect(client)

    def _removed(self, user: User) -> None:
        """Disconnect the clients of a deleted user.

        If the transaction of one is running, the rest has no permission. Redis runs it as ``default``.
        """
        for client in list(self._server.sessions.by_id.values()):
            if client.user is user:
                client.user = User(user.name, self._acl.catalog)
                self._server.sessions.set_authenticated(client, authenticated=False)
                self._disconnect(client)

    def _disconnect(self, client: Client) -> None:
        """Disconnect a client at once, or after its reply if its request is running."""
        sharing = self._server.sharing
        if sharing is not None and sharing.closes_later(client):
            return
        is_served = client.request is not None and client.blocked is None
        self._server.sessions.close(client, after_reply=is_served)

    def note_denial(
        self, session: Session, reason: Reason, subject: bytes, *, context: str = "", user_name: bytes | None = None
    ) -> None:
        """Add an entry to ACL LOG. ``context`` is by default toplevel or, while MULTI queues, multi."""
        server = self._server
        if not context:
            context = "multi" if session.transaction or session.executing else "toplevel"
        entry = LogEntry(
            reason=reason,
            context=context,
            subject=subject,
            user_name=session.user.name if user_name is None else user_name,
            client_info=encode_text(server.sessions.describe(session)),
            at_ms=clock.system_unix_ms(),
        )
        server.statistics.denials[reason] = server.statistics.denials.get(reason, 0) + 1
        server.acl.log.add(entry, server.settings.acllog_max_len)

    # Configuration and file ---------------------------------------------------------------------------------

    def load_at_start(self) -> None:
        """Create the users that the configuration or the ACL file defines.

        Raises ConfigError, whose text becomes the last log line of the failed start.
        """
        settings, log = self._server.settings, self._server.log
        if settings.aclfile and settings.user:
            raise ConfigError(_TWO_SOURCES)
        for words in settings.user:
            try:
                self._load_configured(words)
            except DefinitionError as refusal:
                log.warning(decode_text(refusal.message) + advice_on_users(". ", [words[1:]], settings))
                raise ConfigError(_CRITICAL) from None
        if settings.aclfile:
            try:
                self._acl.replace_all(self._read_file())
            except DefinitionError as refusal:
                raise ConfigError(
                    f"Aborting Redis startup because of ACL errors: {decode_text(refusal.message)}"
                ) from None
        self._apply_requirepass(self._acl.default)
        if warning := ignored_password_warning(self._acl.default, settings):
            log.warning(warning)
        self._saved = self._lines()

    def _apply_requirepass(self, default: User) -> None:
        """Let ``requirepass`` win against ``nopass``, and against an ACL file that does not define the default user."""
        if default.nopass and (password := self._server.settings.requirepass):
            default.apply(b">" + encode_text(password))

    def has_unsaved_changes(self) -> bool:
        """Return whether the next start creates other users than the present ones."""
        return not self.are_shared and self._saved != self._lines()

    def _lines(self) -> frozenset[bytes]:
        return frozenset(users_text(self._acl.users()).splitlines())

    def _note_rewrite(self) -> None:
        if not self._server.settings.aclfile:
            self._saved = self._lines()

    def _load_configured(self, words: list[bytes]) -> None:
        """Create the user of one ``user`` line. Raises DefinitionError."""
        user = configured_user(self._acl, words)
        if not user.enabled:
            self._server.log.notice(
                f"The user '{decode_text(user.name)}' is disabled (there is no 'on' modifier in the user description). "
                "Make sure this is not a configuration error."
            )
        self._acl.add(user)

    def load(self, client: Session) -> bytes | None:
        """Replace all users by those of the ACL file (ACL LOAD). Raises CommandError."""
        self._require_file()
        try:
            users = self._read_file()
        except DefinitionError as refusal:
            raise CommandError(b"ERR " + refusal.message) from None
        default = next((user for user in users if user.name == DEFAULT_NAME), None)
        if default is None and not self.are_shared:  # Such a file must not take the password from all nodes.
            users.append(default := self._acl.unrestricted_user(DEFAULT_NAME))
        if default is not None:
            self._apply_requirepass(default)
        if self.are_shared:
            kept = {DEFAULT_NAME, *[user.name for user in users]}
            return self.change(client, users, [user.name for user in self._acl.users() if user.name not in kept], OK)
        self._acl.replace_all(users)
        self._saved = self._lines()
        return OK

    def _read_file(self) -> list[User]:
        path = os.fsencode(self._server.settings.aclfile)
        try:
            with MACHINE.files.open_file(path, "rb") as file:
                text = normalized_text(file.read())
        except OSError as failure:
            reason = os.fsencode(failure.strerror or str(failure))
            raise DefinitionError(b"Error loading ACLs, opening file '%b': %b" % (path, reason)) from None
        if self.are_shared:
            for line in text.splitlines():
                _keyword, name, *rules = *line.split(None, 2), b"", b""
                self.check_size(name, rules)
        try:
            return parse_users(self._acl, text, path)
        except DefinitionError as refusal:
            users = [line.split()[2:] for line in text.splitlines()]
            advice = advice_on_users("", users, self._server.settings).encode()
            # The advice comes first, because the log cuts long lines.
            raise DefinitionError(b"%b %b" % (advice, refusal.message) if advice else refusal.message) from None

    def save(self) -> None:
        """Replace the ACL file in one step (ACL SAVE). Raises CommandError; the reason is logged."""
        self._require_file()
        try:
            for user in self._acl.users():
                check_saveable(user)
        except DefinitionError as refusal:
            self._server.log.warning(f"ACL SAVE has failed. {decode_text(refusal.message)}")
            raise CommandError(b"ERR " + refusal.message) from None
        path = self._server.settings.aclfile
        text = users_text(self._acl.users())
        temporary = f"{path}.tmp-{MACHINE.process.pid()}-{clock.system_unix_ms()}"
        replacement = Replacement(path, temporary, has_secrets=True)
        try:
            with replacement as file:
                file.write(text)
        except OSError as failure:
            doing = _DOING.get(replacement.step, "Writing")
            self._server.log.warning(f"{doing} ACL file for ACL SAVE: {failure.strerror}")
            raise CommandError(_NOT_SAVED) from None
        self._saved = self._lines()

    def _require_file(self) -> None:
        if not self._server.settings.aclfile:
            raise CommandError(_NO_FILE)

    def _rewrite(self, conf: ConfText) -> None:
        """Write the ``user`` lines (CONFIG REWRITE), unless the users are in an ACL file."""
        conf.mark(b"user")
        if not self._server.settings.aclfile:
            for line in lines_to_save(self._acl, self._server.config):
                conf.put(b"user", line, force=True)


def _lost_channels(user: User, before: User) -> bool:
    """Return False if the user kept all its channel patterns, so that no client needs to be checked."""
    if any(selector.all_channels for selector in user.selectors):
        return False
    patterns = {pattern for selector in user.selectors for pattern in selector.channel_patterns}
    return any(
        selector.all_channels or not patterns.issuperset(selector.channel_patterns) for selector in before.selectors
    )
