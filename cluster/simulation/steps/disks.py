"""The faults of disks, and what an operator does with the files of a node that is down."""

from __future__ import annotations

from typing import Final

from cluster.simulation.checkers.syncs import log_paths
from cluster.simulation.machines.node import DIR, NODES_CONF, Node
from cluster.simulation.steps.flow import Steps
from cluster.simulation.steps.processes import for_each
from cluster.simulation.system.failing_calls import OUTCOMES, Call, Outcome

_COPY: Final = "/copy"


def fail_call(node: Node, call: Call, outcome: Outcome, after: int = 0, late_ms: int = 400) -> None:
    """Let one ``write``, ``sync``, ``rename`` or ``send`` be an ``error``, ``short`` or ``late``, after some others."""
    node.fail_call(call, outcome if outcome in OUTCOMES[call] else "error", after, late_ms=late_ms)


def lose_unsynced(node: Node) -> None:
    """End the process, and cut the power so that nothing remains that was not synced."""
    node.kill()
    node.disk.lose_power()
    node.cut_power()


def tear_file(node: Node, size_bytes: int) -> None:
    """Cut so many bytes off the append-only file, and more until it ends inside a command."""
    for path in () if node.is_running else log_paths(node)[-1:]:
        content = node.disk.read(path) or b""
        if len(content) > 1:
            node.disk.write(path, content[: max(len(content) - size_bytes, 1)].rstrip(b"\r\n"))


def copy_directory(node: Node) -> None:
    """Copy the node's files, as a snapshot of its volume does."""
    node.world.checker.files.copied(node)
    node.disk.make_directory(_COPY)
    node.disk.replace_files(_COPY, {_COPY + path: content for path, content in node.disk.files(DIR).items()})


def put_back(node: Node, part: str = "folder") -> None:
    """Give a node the copy of its ``folder``, or only of its ``data``, so that it keeps its nodes.conf."""
    files = {path.removeprefix(_COPY): content for path, content in node.disk.files(_COPY).items()}
    _replace(node, files, part)


def put_back_after_shutdown(node: Node) -> None:
    """Give a node the copy of its data, unless it has crashed: a durable shard's member could not detect that."""
    if node.process.exit_code == 0:
        put_back(node, "data")


def erase(node: Node, part: str = "folder") -> None:
    """Delete the files of a node's ``folder``, or only its ``data``. A new ``volume`` has no subdirectory either."""
    _replace(node, {}, part)
    for name in list(node.disk.find(DIR).names) if part == "volume" and not node.is_running else ():
        node.disk.write(f"{DIR}/{name}", None)


def _replace(node: Node, files: dict[str, bytes], part: str) -> None:
    if node.is_running:
        return
    if part == "data":
        kept = {path: content for path, content in node.disk.files(DIR).items() if path.startswith(NODES_CONF)}
        files = {path: content for path, content in files.items() if not path.startswith(NODES_CONF)} | kept
    node.disk.replace_files(DIR, files)


STEPS: Final[Steps] = {
    "break-disk": for_each(lambda node: setattr(node.disk, "is_failing", True)),
    # Leave room for so many bytes.
    "fill-disk": for_each(lambda node, size_bytes=0: setattr(node.disk, "free_bytes", size_bytes)),
    # Let every sync take so long.
    "slow-disk": for_each(lambda node, sync_ms: setattr(node.disk, "sync_ms", sync_ms)),
    # Let a rename reach the disk before the content of its file, as XFS does.
    "strict-disk": for_each(lambda node: setattr(node.disk, "flushes_at_rename", False)),
    # Let a sync of a directory leave the changes of other directories unsynced.
    "unordered-disk": for_each(lambda node: setattr(node.disk, "orders_directories", False)),
    # Let a failed sync lose pages of this size. Small ones leave holes in small files too.
    "page-size": for_each(lambda node, size_bytes: setattr(node.disk, "page_bytes", size_bytes)),
    "fail-call": for_each(fail_call),
    "repair-disk": for_each(Node.repair_disk),
    "lose-unsynced": for_each(lose_unsynced),
    "tear-file": for_each(tear_file),
    "copy-folder": for_each(copy_directory),
    "put-back": for_each(put_back),
    "put-back-after-shutdown": for_each(put_back_after_shutdown),
    "erase": for_each(erase),
}
