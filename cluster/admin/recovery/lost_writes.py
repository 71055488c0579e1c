"""lost-writes: list the writes that were lost in failovers.

The servers save these writes in files (cluster/store/recovery/lost_writes_file.py). This command reads the files that
are on this machine, or that the user names. It also takes safety snapshots (safety_snapshot_review.py).

It never repeats a write, because nothing can prove that to be safe: a client may have read the key on the new master,
or tried to delete it there, and neither leaves a trace.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call, call_text, info_field, read_info
from cluster.admin.console import Console
from cluster.admin.errors import AdminError, Refused
from cluster.admin.nodes.node_config import followers, read_setting
from cluster.admin.nodes.view import load_view, report_absent
from cluster.admin.printable import printable_name
from cluster.admin.recovery.safety_snapshot_review import SafetySnapshotReview
from cluster.admin.recovery.safety_snapshot_search import has_keys, list_safety_snapshots
from cluster.base.machine import MACHINE
from cluster.store.recovery.lost_writes_file import PREFIX, parse

_LISTED_KEYS = 100
"""The most keys of a file that a terminal shows. A pipe gets all."""


def list_lost_writes(context: Context, contact: Address, paths: Sequence[str]) -> None:
    """List the lost writes in these files, or in all that the servers have on this machine."""
    console = context.console
    are_named = bool(paths)
    links, master = _find_servers(context, contact, needs_all=not are_named)
    snapshots = [path for path in paths if has_keys(path)]
    listings = list_safety_snapshots(links) if snapshots or not are_named else []
    paths = [path for path in paths if path not in snapshots] if are_named else _find_files(context, links)
    if not (paths or snapshots or listings or console.has_left_out):
        console.ok("No file with lost writes was found on this machine.")
        if master is not None:
            console.complain(
                "*** Only the master and its connected replicas were asked. Pass the files of other nodes by name."
            )
    for path in paths:
        try:
            with MACHINE.files.open_file(path, "rb") as file:
                remarks, keys = parse(file.read())
        except OSError as error:
            if are_named:
                raise Refused(f"[ERR] Cannot read {path}: {error.strerror}") from None
            console.left_out("file", path, f"Cannot read it: {error.strerror}")
        else:
            _show(console, path, remarks, keys)
    review = SafetySnapshotReview(context, master or contact, listings)
    for path in snapshots:
        review.compare(path)
    if not are_named:
        review.compare_found()


def _show(console: Console, path: str, remarks: Sequence[str], keys: Sequence[str]) -> None:
    console.info(printable_name(path))
    for remark in remarks:
        console.line(remark)
    listed = keys[:_LISTED_KEYS] if console.is_terminal else keys
    for key in listed:
        console.line(f"  {key}")
    if len(keys) > len(listed):
        console.line(f"  and {len(keys) - len(listed)} more keys")
    console.line("The file has the commands, as redis-cli reads them. Repeat those that your application still needs.")


# --- servers and files ------------------------------------------------------------------------------------------------


def _find_servers(context: Context, contact: Address, *, needs_all: bool) -> tuple[list[Link], Address | None]:
    """Return the connections to all servers that belong to the contact, and their master unless they are a cluster.

    With ``needs_all``, a server that does not answer is left out, because it may have files.
    """
    link = context.connect(contact)
    if info_field(call_text(link, "INFO", "cluster"), "cluster_enabled") == "1":
        view = load_view(context, contact)
        report_absent(context, view, masters=needs_all, replicas=needs_all)
        return [node.link for node in (*view.nodes, *view.failed_nodes)], None
    links = _chain_to_master(context, link)[::-1]
    run_ids = set(map(_run_id, links))  # A server can announce another address than the one that has led to it.
    for server in links:  # The list grows, because a replica can have replicas.
        for address in followers(read_info(server, "replication")):
            try:
                if (run_id := _run_id(replica := context.connect(address))) not in run_ids:
                    run_ids.add(run_id)
                    links.append(replica)
            except AdminError as error:
                if needs_all:
                    context.console.left_out("node", str(address), str(error).replace("\n", " "))
    return links, links[0].address


def _run_id(link: Link) -> str | None:
    return info_field(call_text(link, "INFO", "server"), "run_id")


def _chain_to_master(context: Context, link: Link) -> list[Link]:
    """Return the connections to a server, to its master, to the master of that, and so on."""
    chain = [link]
    while True:
        info = call_text(chain[-1], "INFO", "replication")
        host, port = info_field(info, "master_host"), info_field(info, "master_port")
        if not (host and port):
            return chain
        address = Address(host, int(port))
        if any(address == earlier.address for earlier in chain):
            raise Refused(f"[ERR] {link.address} has no master: the replicas replicate each other in a cycle.")
        chain.append(context.connect(address))


def _find_files(context: Context, links: Sequence[Link]) -> list[str]:
    """Return the files of the servers on this machine, oldest first. Name the servers whose files are elsewhere."""
    paths: set[str] = set()
    for link in links:
        reply = call(link, "CONFIG", "GET", "dir")
        directory = os.fsdecode(reply[1]) if isinstance(reply, list) and len(reply) == 2 else ""
        found = _text_files_in(directory)
        paths.update(found)
        lost = info_field(call_text(link, "INFO", "replication"), "lost_writes")
        if lost and not found and read_setting(link, "save-lost-writes") != "no":
            reason = f"{link.address} has lost {lost} writes. Its files are not readable here"
            context.console.left_out("file", f"{directory}/{PREFIX}*.txt", reason)
    return sorted(paths, key=os.path.basename)


def _text_files_in(directory: str) -> list[str]:
    try:
        names = MACHINE.files.listdir(directory or os.curdir)
    except (OSError, ValueError):
        return []
    return [os.path.join(directory, name) for name in names if name.startswith(PREFIX) and name.endswith(".txt")]
