"""Finds what has changed on disk under a set that keeps running, such as a ``git pull`` or a deleted directory.

The caller's process does this, because the keeper may be of an earlier version. Each finding has the same remedy: stop
the servers, and start them again.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from hashslot import real_time
from hashslot.config_files import Configuration
from hashslot.directives import word_of
from hashslot.programs import HASHSLOT, ROOT


def lost_files(status: dict[str, Any]) -> list[str]:
    """Return a sentence if servers have lost their directories. Such a server can neither save nor start again."""
    lost = [node["directory"] for node in status["nodes"] if not Path(node["directory"], "redis.conf").exists()]
    if not lost:
        return []
    return [
        f"The files in {lost[0] if len(lost) == 1 else os.path.commonpath(lost)} were deleted or moved while the "
        "servers were running. They can save only there, so stopping them now discards the data in their memory."
    ]


def newer_files(status: dict[str, Any], options: dict[str, Any], started_s: float) -> list[str]:
    """Return a sentence for the source and each configuration file that has changed after a Unix time."""
    configuration = Configuration(options["directives"], Path(status["nodes"][0]["directory"]))
    files = filter(None, [*configuration.files, word_of(configuration.directives, "aclfile")])
    findings = [f"{path} has changed since the servers started." for path in files if _any_newer([path], started_s)]
    packages = ("hashslot", "cluster") if options.get("server", HASHSLOT) == HASHSLOT else ()
    sources = (path for name in packages for path in (ROOT / name).rglob("*.*") if "__pycache__" not in path.parts)
    if _any_newer(sources, started_s):
        findings.append("Hashslot's source has changed since the servers started, and they still run the old code.")
    return findings


def _any_newer(paths: Iterable[str | Path], started_s: float) -> bool:
    now_s = real_time.unix_us() / 1e6
    for path in paths:
        with contextlib.suppress(OSError):
            if started_s < os.stat(path).st_mtime <= now_s:  # No restart would outdate a time in the future.
                return True
    return False
