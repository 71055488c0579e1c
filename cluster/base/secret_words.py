"""Finds where a password may begin in a directive, an option or a command, also in one that is malformed.

A malformed line has no reliable end of its password, so messages hide all that follows this position.
"""

from __future__ import annotations

import re
from typing import Final

_ANY_NAME: Final = r"(?<!no)(?<!reset)pas+(word)?|auth2?(?![-o])|secret|tok(en(-file)?)?"
"""Also matches most typing errors. It applies only where a name is expected, so that ``dir /home/pascal`` stays."""
_EXACT_NAME: Final = r"requirepass|(master|primary)auth|-pass\b|cluster-token(-file)?"
_BEFORE_SECRET: Final = re.compile(
    rf"(^\W{{0,8}}(sentinel\s+)?|[\s'\"]--?)[\w.-]{{0,40}}?({_ANY_NAME})|{_EXACT_NAME}|://(?=\S*@)", re.IGNORECASE
)
COMMANDS_WITH_SECRETS: Final = (b"acl", b"auth", b"config", b"hello", b"migrate", b"sentinel")
_PASSWORD_RULE: Final = re.compile(r"(?<![^\s'\"(])[<>#!]")


def secret_start(text: str, *, has_acl_rules: bool = True) -> int | None:
    """Return the position behind the first name of a secret, or behind the sign of an ACL rule with a password."""
    name = _BEFORE_SECRET.search(text)
    starts = name.end() if name else None, password_rule_start(text) if has_acl_rules else None
    return min((start for start in starts if start is not None), default=None)


def password_rule_start(text: str) -> int | None:
    """Return the position behind the sign of the first ACL rule with a password or its hash."""
    sign = _PASSWORD_RULE.search(text)
    return sign.end() if sign else None
