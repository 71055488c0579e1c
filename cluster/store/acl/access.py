"""Users and permissions of one server: ``server.acl``.

The user ``default`` always exists and is always the same object, because connections that have not logged in refer to
it. A change to a user is applied completely or not at all.

Source: acl.c of Redis 7.0.15.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, final

from cluster.base.resp.quoting import c_string
from cluster.base.settings import Settings
from cluster.store.acl.catalog import Catalog
from cluster.store.acl.checks import Checker, KeyFinder, PrefixFinder, every_key
from cluster.store.acl.errors import DefinitionError, RuleError
from cluster.store.acl.log import AccessLog
from cluster.store.acl.users import User, merge_selectors

DEFAULT_NAME: Final = b"default"
_ALL_POWERFUL: Final = (b"+@all", b"~*", b"&*", b"on", b"nopass")

UserListener = Callable[[User, User], None]
"""Function called as (user, copy of the user before the change) after the rules of a user changed."""


@final
class AccessControl(Checker):
    """The users of the server, and the checks of their requests."""

    def __init__(
        self,
        settings: Settings,
        read_records: Callable[[str], list[Any]],
        find_keys: KeyFinder,
        database_count: int = 1,
        find_prefixes: PrefixFinder = every_key,
    ) -> None:
        """Create the user ``default``; ``read_records`` returns the recorded command table.

        ``find_keys`` returns the positions of the keys in a request, and ``find_prefixes`` the prefixes of its indexes.
        """
        super().__init__(find_keys, database_count, find_prefixes)
        self._settings = settings
        self.catalog = Catalog(read_records, settings.compat_mode)
        self.log = AccessLog()
        self.default = self.unrestricted_user(DEFAULT_NAME)
        self.superuser = self.unrestricted_user(b"(superuser)")
        """The user for commands from our master and from files being loaded. Clients cannot log in as this user."""
        self._users: dict[bytes, User] = {DEFAULT_NAME: self.default}
        self.revision = 0
        """A number that grows with each change of the users."""
        self.on_change: UserListener = lambda user, before: None
        self.on_removal: Callable[[User], None] = lambda user: None

    def unrestricted_user(self, name: bytes) -> User:
        """Create a user that may do everything, without adding it to the users of the server."""
        user = User(name, self.catalog)
        for rule in _ALL_POWERFUL:
            user.apply(rule)
        return user

    # Users --------------------------------------------------------------------------------------------------

    def find(self, name: bytes) -> User | None:
        return self._users.get(name)

    def users(self) -> list[User]:
        """Return all users, sorted by name."""
        return [user for _name, user in sorted(self._users.items())]

    def authenticate(self, name: bytes, password: bytes) -> User | None:
        """Return the user if the password is right and the user is enabled, else None."""
        user = self._users.get(name)
        return user if user is not None and user.accepts_password(password) else None

    def with_rules(self, name: bytes, words: Iterable[bytes]) -> User:
        """Return a separate user as ACL SETUSER would make it. Raises DefinitionError."""
        user = self._users.get(name)
        staged = user.copy() if user is not None else self.new_user(name)
        for rule in merge_selectors(words):
            try:
                self.apply(staged, rule)
            except RuleError as refusal:
                raise DefinitionError(
                    b"Error in ACL SETUSER modifier '%b': %b" % (c_string(rule), str(refusal).encode())
                ) from None
        return staged

    def new_user(self, name: bytes) -> User:
        """Create a user without adding it to the users of the server."""
        return User(name, self.catalog, all_channels=self._all_channels_by_default())

    def add(self, user: User) -> None:
        """Add a new user; if the name exists, give that user the rules of the new one."""
        self.revision += 1
        known = self._users.setdefault(user.name, user)
        if known is not user:
            self._replace_rules(known, user)

    def apply(self, user: User, rule: bytes) -> None:
        """Apply one rule to a user, with acl-pubsub-default as it is set. Raises RuleError."""
        user.apply(rule, all_channels_by_default=self._all_channels_by_default())

    def _all_channels_by_default(self) -> bool:
        return self._settings.acl_pubsub_default == "allchannels"

    def _replace_rules(self, user: User, source: User) -> None:
        self.revision += 1
        before = user.copy()
        user.take_over(source)
        self.on_change(user, before)

    def remove(self, name: bytes) -> bool:
        """Remove a user as ACL DELUSER does; return False if it does not exist. ``default`` cannot be removed."""
        assert name != DEFAULT_NAME
        self.revision += 1
        user = self._users.pop(name, None)
        if user is not None:
            self.on_removal(user)
        return user is not None

    def replace_all(self, users: Iterable[User]) -> None:
        """Replace all users by the given ones, as ACL LOAD does.

        In Redis 7.0, ``on_removal`` is called for every old user except ``default``, also if a new user has the same
        name. The clients of all these users are therefore disconnected.
        """
        new = {DEFAULT_NAME: self.unrestricted_user(DEFAULT_NAME)} | {user.name: user for user in users}
        kept = new.keys() if self._settings.compat_mode.acl_load_keeps_clients else {DEFAULT_NAME}
        removed = [self._users.pop(name) for name in list(self._users) if name not in kept]
        for user in new.values():
            self.add(user)
        for user in removed:
            self.on_removal(user)

    def set_default_password(self, password: bytes) -> None:
        """Apply the requirepass directive; an empty password means that none is needed."""
        self._replace_rules(self.default, self.default_with_password(password))

    def default_with_password(self, password: bytes) -> User:
        """Return a separate user ``default`` as the requirepass directive would make it."""
        staged = self.default.copy()
        staged.apply(b"resetpass")
        staged.apply(b">" + password if password else b"nopass")
        return staged
