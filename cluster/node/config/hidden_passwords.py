"""Configuration lines without their passwords, for error texts and the log."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.base.secret_words import password_rule_start, secret_start

HIDDEN: Final = b"(redacted)"


def shown_line(text: bytes, arguments: Sequence[bytes] = ()) -> bytes:
    """Return a line of redis.conf without passwords. ``arguments`` is empty if the line cannot be parsed."""
    if arguments and arguments[0] == b"user":  # Its other rules stay, because one of them is probably the mistake.
        shown = [shown_rule(argument) for argument in arguments]
        return _cut(text if shown == list(arguments) else b" ".join(shown), has_acl_rules=False)
    return _cut(text, has_acl_rules=True)


def shown_rule(word: bytes) -> bytes:
    """Return an ACL rule without a password or its hash. Quotes may have joined several rules into one word."""
    start = password_rule_start(word.decode("latin-1"))
    return word if start is None else word[:start] + HIDDEN


def is_secret(name: bytes) -> bool:
    """Return whether a name looks like that of a directive with a password."""
    return secret_start(name.decode("latin-1"), has_acl_rules=False) is not None


def _cut(text: bytes, *, has_acl_rules: bool) -> bytes:
    start = secret_start(text.decode("latin-1"), has_acl_rules=has_acl_rules)
    return text if start is None or start == len(text) else b"%b %b" % (text[:start], HIDDEN)
