"""The exceptions of this package."""

from __future__ import annotations

import functools
import sys
import unittest
from importlib import import_module
from typing import Any


class StartError(RuntimeError):
    """Raised when servers fail to start. The message includes the end of the server's log."""


class ReplyError(Exception):
    """An error reply to ``Server.call``."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


class FaultError(RuntimeError):
    """Raised when an injected fault could not be carried out to its end, or when ``heal`` cannot end a fault.

    For example, a test starts a slot migration as a fault, and an error later stops that migration.
    """


class Unsupported(unittest.SkipTest):
    """Raised when the chosen server does not support a fault. Pytest and unittest skip the test."""


class UnusedFault(UserWarning):
    """Warns that a test has not experienced a fault that it asked for.

    For example, the test called ``lose_reply``, but no client sent a write. The warning also reports a fault that
    failed partway, unless ``heal`` has already raised FaultError for it.

    If a test under ``simulate`` sends no requests at all, no fault can affect it. In that case, UnusedFault is raised
    as an exception, and the test fails.
    """


class UnrepeatableRun(UserWarning):
    """Warns that a simulated test passed but is not deterministic: two runs of one seed differed."""


class LeakedState(UserWarning):
    """Warns that the runs of a simulated test are not independent of each other.

    ``simulate`` runs a test many times against simulated servers. This warning means that one run seems to have left
    state in your application or fixtures, such as a cache or database rows, which changed the requests of a later run.
    Such state may hide a bug.
    """


def with_legacy_base(failure: ReplyError | OSError, host: str, port: int) -> Exception:
    """Return a failure of ``Server.call`` as an exception that programs for the first release catch too.

    These programs catch the classes of ``cluster.admin.errors``, so they have imported that module. This package must
    not import it, because an application may have its own ``cluster``.
    """
    earlier = sys.modules.get("cluster.admin.errors")
    if not hasattr(earlier, "ConnectionLost"):
        return failure
    name, detail = ("ReplyError", "text") if isinstance(failure, ReplyError) else ("ConnectionLost", "reason")
    present: Any = type(failure)
    both = _joined(present, getattr(earlier, name))(*failure.args)
    address = import_module("cluster.admin.address").Address(host, port)
    vars(both).update({"address": address, "hint": "", detail: str(failure)})
    return both


@functools.cache
def _joined(present: Any, earlier: Any) -> type[Exception]:
    constructor = OSError.__init__ if issubclass(present, OSError) else Exception.__init__
    return type(present.__name__, (present, earlier), {"__init__": constructor, "__module__": present.__module__})
