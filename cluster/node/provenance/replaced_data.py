"""The file for a data set that is replaced after a restart. See empty_master_guard.py and stale_files.py."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from cluster import clock
from cluster.persistence.snapshot import save_file
from cluster.persistence.snapshot_head import read_head

if TYPE_CHECKING:
    from cluster.node.server import Server

KEPT_S: Final = 3600
"""The time for which the file is not overwritten: a master that restarts again and again has little data in between."""


def save_replaced_data(server: Server) -> bool:
    """Write the data set beside ``dbfilename``, while clients wait. Log the outcome, and return True on success."""
    saver, log = server.saving.saver, server.log
    path = server.erase_guard.replaced_dump_path
    name = os.path.basename(path)
    unix_s = clock.system_unix_ms() // 1000
    if server.settings.rdb_del_sync_files:
        log.warning("No copy of the replaced data is saved, because rdb-del-sync-files is on.")
        return False
    with contextlib.suppress(OSError):
        if abs(unix_s - (read_head(path).begun_unix_s or 0)) < KEPT_S:
            log.warning(f"No copy of the replaced data is saved, because {name} has one from the last hour.")
            return False
    is_saved = save_file(server.keyspace, saver.directory, name, saver.options(None), unix_s, saver.log)
    if is_saved and server.erase_guard.keep_replaced_dump(path):
        log.warning(f"A copy of the replaced data is saved in {name}.")
        return True
    log.warning("No copy of the replaced data could be saved.")
    return False
