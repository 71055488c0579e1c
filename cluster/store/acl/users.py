"""A user: whether it may log in, its passwords and its permissions.

The object stays the same when the user's rules change, because sessions refer to it. Passwords are kept as hashes
(passwords.py), which ``#`` rules and descriptions show. Source: ACLSetUser in acl.c.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from cluster.base.resp.parser import split_inline
from cluster.base.resp.quoting import c_string
from cluster.store.acl import errors
from cluster.store.acl.catalog import Catalog
from cluster.store.acl.errors import DefinitionError, RuleError
from cluster.store.acl.passwords import concealed, hash_password, is_salted, matches
from cluster.store.acl.selectors import Selector

_HASH: Final = re.compile(rb"[0-9a-f]{64}")
_DESCRIBED_SELECTOR: Final = re.compile(
    rb"\((?:[%~]\S* )*(?:&\*|resetchannels(?: &\S*)*)(?: db=\S+| resetdbs)? [+-]@all(?: [+-][^ )|]+(?:\|\S*)?)*\)"
)


class User:
    """One user. ``selectors[0]`` is the root selector, which rules outside of parentheses change."""

    def __init__(self, name: bytes, catalog: Catalog, *, all_channels: bool = False) -> None:
        """Create a user that may do nothing, except use all channels if ``all_channels`` is set."""
        self.name = name
        self.selectors = [Selector(catalog, all_channels=all_channels)]
        self.enabled = False
        self.nopass = False
        self.sanitizes_payload: bool | None = catalog.compat_mode.acl_sanitizes_at_first or None
        """True after ``sanitize-payload``, False after ``skip-sanitize-payload``, None before either."""
        self.passwords: dict[bytes, None] = {}
        """The hashed passwords in the order in which they were added."""
        self.concealed: dict[bytes, bytes] = {}
        """The results of :meth:`concealed_password` since the last change of this user."""
        self._may_have_salted = False
        self.is_unrestricted = False
        """True when one selector allows everything, so that no request needs a check."""
        self._has_unrestricted_addition = False
        """True when a selector other than the root does so. Such a selector never changes."""
        self.description: list[list[bytes]] | None = None
        """The rules as cluster.store.acl.describe lists them; None after they changed."""

    @property
    def root(self) -> Selector:
        return self.selectors[0]

    @property
    def needs_no_password(self) -> bool:
        """True when a connection can be this user without logging in; asked for the default user only."""
        return self.nopass and self.enabled

    def may_run(self, name: bytes) -> bool:
        """Return whether the rules allow a command without keys, such as ``config|set``, with any arguments."""
        return name in self.root.catalog.by_name and any(each.allows_command(name, []) for each in self.selectors)

    def concealed_password(self, stored: bytes) -> bytes:
        """Return the salted form of a stored password, for a client that must not learn its hash."""
        if stored not in self.concealed:
            self.concealed[stored] = concealed(self.name, stored)
        return self.concealed[stored]

    def copy(self) -> User:
        """Return a separate user with the same name and rules, to try changes on."""
        twin = User(self.name, self.root.catalog)
        twin.take_over(self)
        return twin

    def take_over(self, other: User) -> None:
        """Replace the rules by those of ``other``; the name stays."""
        self.enabled, self.nopass, self.sanitizes_payload = other.enabled, other.nopass, other.sanitizes_payload
        self.passwords, self._may_have_salted = dict(other.passwords), other._may_have_salted
        self.concealed = {}
        self.selectors = [selector.copy() for selector in other.selectors]
        self.is_unrestricted, self.description = other.is_unrestricted, None
        self._has_unrestricted_addition = other._has_unrestricted_addition

    def accepts_password(self, password: bytes) -> bool:
        """Check a password with a constant-time comparison."""
        return self.accepts_hash(hash_password(password))

    def accepts_hash(self, hashed: bytes) -> bool:
        """Check the hash of a password."""
        return self.enabled and (self.nopass or len(self._stored_forms(hashed)) > 0)

    def _stored_forms(self, hashed: bytes) -> list[bytes]:
        return [known for known in self.passwords if matches(known, hashed)]  # No early exit: all are compared.

    # Rules --------------------------------------------------------------------------------------------------

    def apply(self, rule: bytes, *, all_channels_by_default: bool = False) -> None:
        """Apply one rule; a selector is one rule, parentheses included. Raises RuleError."""
        self.description = None
        if not rule:
            return
        word = c_string(rule).lower()
        if word in (b"on", b"off"):
            self.enabled = word == b"on"
        elif word in (b"sanitize-payload", b"skip-sanitize-payload"):
            self.sanitizes_payload = word == b"sanitize-payload"
        elif word in (b"nopass", b"resetpass"):
            self.nopass = word == b"nopass"
            self.passwords.clear()
        elif word == b"clearselectors":
            self._clear_selectors()
        elif word == b"reset":
            self._reset(all_channels_by_default)
        elif rule.startswith(b">"):
            self._add_hash(hash_password(rule[1:]))
        elif rule.startswith(b"#"):
            self._add_hash(rule[1:])
        elif rule.startswith(b"<"):
            self._remove_hash(hash_password(rule[1:]))
        elif rule.startswith(b"!"):
            self._remove_hash(rule[1:])
        elif rule.startswith(b"(") and rule.endswith(b")"):
            self._add_selector(rule, all_channels_by_default)
        else:
            self.root.apply(rule)
        self.is_unrestricted = self._has_unrestricted_addition or self.root.is_unrestricted

    def _clear_selectors(self) -> None:
        del self.selectors[1:]
        self._has_unrestricted_addition = False

    def _reset(self, all_channels: bool) -> None:
        """Reset the rules to those of a new user, but with ``sanitize-payload`` set."""
        self.passwords.clear()
        self._clear_selectors()
        self.selectors = [Selector(self.root.catalog, all_channels=all_channels)]
        self.enabled = self.nopass = False
        self.sanitizes_payload = True

    def _add_hash(self, hashed: bytes) -> None:
        _check_hash(hashed)
        if not (self._may_have_salted and self._stored_forms(hashed)):
            self.passwords[hashed] = None
        self._may_have_salted |= is_salted(hashed)
        self.nopass = False

    def _remove_hash(self, hashed: bytes) -> None:
        _check_hash(hashed)
        forms = [hashed] if hashed in self.passwords else self._stored_forms(hashed)
        if not forms:
            raise RuleError(errors.NO_SUCH_PASSWORD)
        for known in forms:
            del self.passwords[known]

    def _add_selector(self, rule: bytes, all_channels: bool) -> None:
        selector = Selector(self.root.catalog, all_channels=all_channels)
        # Like Redis, we apply no rules at all if the quotes in a selector are unbalanced.
        for word in split_inline(rule[1:-1]) or []:
            selector.apply(word)
        self.selectors.append(selector)
        self._has_unrestricted_addition |= selector.is_unrestricted


def _check_hash(hashed: bytes) -> None:
    if not _HASH.fullmatch(hashed):
        raise RuleError(errors.BAD_HASH)


def _join_described_selectors(words: list[bytes]) -> list[bytes]:
    """Join each selector that has exactly the form in which ACL SAVE writes it.

    In ``(~f(*) resetchannels -@all +get)``, the first word seems to end the selector, so Redis refuses its own file.
    """
    groups: list[list[bytes]] = [[]]
    for word in words:
        if word.startswith(b"("):
            groups.append([])
        groups[-1].append(word)
    joined: list[bytes] = []
    for group in groups:
        text = b" ".join(group)
        joined += [text] if text.split(b" ") == group and _DESCRIBED_SELECTOR.fullmatch(text) else group
    return joined


def merge_selectors(words: Iterable[bytes]) -> list[bytes]:
    """Join the words of each selector into one rule. Raises DefinitionError for an unclosed parenthesis."""
    rules: list[bytes] = []
    opened: list[bytes] = []
    for word in _join_described_selectors(list(words)):
        if word.startswith(b"(") and not word.endswith(b")") and not opened:
            opened = [word]
        elif opened:
            opened.append(c_string(word))
            if word.endswith(b")"):
                rules.append(b" ".join(opened))
                opened = []
        else:
            rules.append(word)
    if opened:
        raise DefinitionError(b"Unmatched parenthesis in acl selector starting at '%b'." % c_string(opened[0]))
    return rules
