"""Checks that a failover which the CLI orders costs no data: the successor has the memory for it, and has saved it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from cluster.admin.cli_context import Context
from cluster.admin.connection import call, read_info
from cluster.admin.errors import Refused, ReplyError
from cluster.admin.nodes.memory import memory_shortage
from cluster.admin.nodes.node_config import read_setting
from cluster.admin.nodes.view import ClusterNode

_SAVE_TIMEOUT_MS: Final = 3600 * 1000
_POLL_MS: Final = 100
_CHILDREN: Final = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress")


def require_memory(master: ClusterNode, successor: ClusterNode) -> None:
    """Raise Refused if a replica would evict keys or refuse writes after its promotion."""
    if shortage := memory_shortage(read_info(master.link, "memory"), read_info(successor.link, "memory")):
        raise Refused(
            f"[ERR] {successor.address} {shortage}, so it does not take over from {master.address}.",
            hint="Raise its maxmemory.",
        )


def require_saved(context: Context, successor: ClusterNode) -> None:
    """Wait until a replica with persistence has its data on disk. Raises Refused if it cannot save.

    Its last snapshot can be much older than that of its master, whose files are about to be erased or abandoned.
    """
    if read_info(successor.link, "persistence").get("aof_enabled") == "1":
        # After a full sync, the append-only file has the data only when its first rewrite is complete.
        info = wait_until_idle(context, successor)
        has_failed = "err" in (info.get("aof_last_bgrewrite_status"), info.get("aof_last_write_status"))
    elif read_setting(successor.link, "save") != "":
        _start_snapshot(context, successor)
        has_failed = wait_until_idle(context, successor).get("rdb_last_bgsave_status") == "err"
    else:
        return
    if has_failed:
        raise Refused(
            f"[ERR] {successor.address} cannot save its data, so it does not take over.", hint="Its log says why."
        )


def _start_snapshot(context: Context, node: ClusterNode) -> None:
    """Begin a snapshot after any that is running. Raises Refused if the node does not allow BGSAVE."""
    wait_until_idle(context, node)
    try:
        call(node.link, "BGSAVE")
    except ReplyError as error:
        if error.text.startswith(("NOPERM", "ERR unknown command")):
            raise Refused(
                f"[ERR] {node.address} refuses BGSAVE, so it does not take over with an old snapshot.",
                hint="Allow that command, or give the node an append-only file.",
            ) from None
        if "in progress" not in error.text:  # Otherwise a save point has just begun one.
            raise
    context.console.info(f">>> Waiting until {node.address} has saved its data")


def wait_until_idle(context: Context, node: ClusterNode) -> Mapping[str, str]:
    """Return INFO persistence as soon as the node writes no snapshot and no new append-only file."""
    info: dict[str, str] = {}

    def is_idle() -> bool:
        info.update(read_info(node.link, "persistence"))
        is_due = info.get("aof_rewrite_scheduled") == "1" and info.get("aof_last_bgrewrite_status") != "err"
        return not is_due and "1" not in map(info.get, _CHILDREN)

    if not context.wait_until(is_idle, _SAVE_TIMEOUT_MS, _POLL_MS):
        raise Refused(f"[ERR] {node.address} is still saving its data.")
    return info
