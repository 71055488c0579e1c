"""Configuration lines without their passwords, for error texts and the log."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

HIDDEN: Final = b"(redacted)"
_SECRET_NAME: Final = re.compile(rb"pas|auth$|secret|tok")
"""Matches directives whose value is a password: requirepass, masterauth, tls-key-file-pass, auth-pass, cluster-token.
It also matches most of these names with a typing error."""
_PASSWORD_RULES: Final = (b">", b"<")


def shown_line(text: bytes, arguments: Sequence[bytes]) -> bytes:
    """Return a line of redis.conf without passwords. ``arguments`` is empty if the line cannot be parsed."""
    if not arguments:
        name, *rest = text.split(None, 1)
        return name + b" " + HIDDEN if rest and (is_secret(name) or b">" in text) else text
    names = 2 if arguments[0] == b"sentinel" else 1
    if any(map(is_secret, arguments[:names])):
        return b" ".join([*arguments[:names], HIDDEN])
    shown = [shown_rule(argument) for argument in arguments]
    return text if shown == list(arguments) else b" ".join(shown)


def shown_rule(word: bytes) -> bytes:
    """Return an ACL rule. If it adds or removes a password, that is replaced."""
    return word[:1] + HIDDEN if word.startswith(_PASSWORD_RULES) else word


def is_secret(name: bytes) -> bool:
    """Return whether a name looks like that of a directive with a password."""
    return _SECRET_NAME.search(name.lower()) is not None
