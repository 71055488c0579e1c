"""The reasons why the CLI gets no information from a member of the cluster."""

from __future__ import annotations

import enum
from collections.abc import Sequence

from cluster.admin.amounts import listed
from cluster.admin.errors import AdminError, ReplyError


class Absence(enum.Enum):
    """A reason. Its value completes a sentence about the node."""

    NO_ANSWER = "does not answer"
    LOGIN_REFUSED = "refuses the login"
    LOADING = "is loading its data"
    REFUSES = "refuses the CLI's commands"

    @classmethod
    def of(cls, error: AdminError | None) -> Absence:
        if not isinstance(error, ReplyError):
            return cls.NO_ANSWER
        if error.text.startswith(("NOAUTH", "WRONGPASS", "ERR AUTH", "ERR invalid password", "ERR Client sent AUTH")):
            return cls.LOGIN_REFUSED
        return cls.LOADING if error.text.startswith("LOADING") else cls.REFUSES


def describe(error: AdminError | None) -> str:
    """Return the end of a sentence about a node, such as ``does not answer (Connection refused)``."""
    absence, reason = Absence.of(error), getattr(error, "reason", "")
    if absence is Absence.LOGIN_REFUSED:
        reason = reason.partition(" ")[0]
    return f"{absence.value} ({reason.rstrip('.')})" if reason and absence is not Absence.LOADING else absence.value


def sentence(names: Sequence[str], description: str) -> str:
    """Return a sentence, without its full stop, about nodes that have the same result of :func:`describe`."""
    if len(names) == 1:
        return f"{names[0]} {description}"
    verb, _, rest = description.partition(" ")
    plural = {"does": "do", "is": "are", "refuses": "refuse"}[verb]
    return f"{listed(names)} {plural} {rest.replace('its data', 'their data')}"
