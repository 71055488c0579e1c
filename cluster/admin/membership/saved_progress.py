"""The progress of a rolling restart on the operator's machine, so that ``--continue`` needs no value.

Each cluster has a file in ``$XDG_STATE_HOME/hashslot`` while a run is unfinished, named after its lowest node id.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable

from cluster.admin.errors import Refused
from cluster.admin.membership.rolling_restart_plan import Progress
from cluster.base.files.atomic_files import Replacement
from cluster.base.machine import MACHINE


class SavedProgress:
    def __init__(self, node_ids: Iterable[str]) -> None:
        home = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
        name = "".join(filter(str.isalnum, min(node_ids)))
        self._path = os.path.join(home, "hashslot", f"rolling-restart-{name}")

    def exists(self) -> bool:
        return MACHINE.files.exists(self._path)

    def read(self) -> Progress:
        try:
            with MACHINE.files.open_file(self._path, "rb") as file:
                return Progress.parse(file.read().decode("ascii", "replace"))
        except OSError:
            raise Refused(
                "[ERR] This user has no unfinished run for this cluster on this machine.",
                hint="Without --continue, the command restarts all nodes.",
            ) from None

    def write(self, progress: Progress) -> bool:
        """Return False if the file cannot be written, as in a container without a home directory."""
        try:
            os.makedirs(os.path.dirname(self._path), exist_ok=True)
            with Replacement(self._path, f"{self._path}.tmp") as file:
                file.write(str(progress).encode())
        except OSError:
            return False
        return True

    def delete(self) -> None:
        with contextlib.suppress(OSError):
            MACHINE.files.unlink(self._path)
