"""The file for a data set that is replaced after a restart. See empty_master_guard.py and failback.py."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from cluster import clock
from cluster.machine import MACHINE
from cluster.persistence.snapshot import save_file

if TYPE_CHECKING:
    from cluster.node.server import Server

PREFIX: Final = "replaced-"
KEPT_S: Final = 3600
"""The time for which the file is not overwritten: a master that restarts again and again has little data in between."""


def save_replaced_data(server: Server) -> bool:
    """Write the data set beside ``dbfilename``, while clients wait. Log the outcome, and return True on success."""
    saver, log = server.saving.saver, server.log
    name = PREFIX + server.settings.dbfilename
    unix_s = clock.system_unix_ms() // 1000
    if server.settings.rdb_del_sync_files:
        log.warning("No copy of the replaced data is saved, because rdb-del-sync-files is on.")
        return False
    with contextlib.suppress(OSError):
        if unix_s - MACHINE.files.stat(os.path.join(saver.directory, name)).st_mtime < KEPT_S:
            log.warning(f"No copy of the replaced data is saved, because {name} has one of the last hour.")
            return False
    if save_file(server.keyspace, saver.directory, name, saver.options(None), unix_s, saver.log):
        log.warning(f"A copy of the replaced data is saved in {name}.")
        server.erase_guard.note_saved(os.path.join(saver.directory, name))
        return True
    log.warning("No copy of the replaced data could be saved.")
    return False
