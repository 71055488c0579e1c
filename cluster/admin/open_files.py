"""The limit of open files. The CLI keeps a connection to every node, and a shell usually allows 256 or 1,024."""

from __future__ import annotations

import contextlib
import resource

from cluster.admin.errors import Refused
from cluster.base.machine import MACHINE

_WANTED = 10_240  # The most that every macOS allows.
_OTHER_FILES = 12


def raise_open_files_limit() -> None:
    """Raise the soft limit, as far as the hard limit allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _WANTED if hard == resource.RLIM_INFINITY else min(_WANTED, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def require_open_files(node_count: int) -> None:
    """Raise Refused if the limit is too low for a cluster, because its last nodes would seem to be unreachable."""
    limit = MACHINE.process.descriptor_limit()
    if limit != resource.RLIM_INFINITY and limit < node_count + _OTHER_FILES:
        raise Refused(
            f"[ERR] The cluster has {node_count} nodes, but this process may open only {limit} files.",
            hint="Raise the hard limit, which 'ulimit -Hn' shows.",
        )
