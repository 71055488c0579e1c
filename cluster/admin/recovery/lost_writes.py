"""lost-writes: list the writes that were lost in failovers, and write those back whose keys have not changed since.

The servers save these writes in files (cluster/recovery/lost_writes_file.py). This command reads the files that are on
this machine, or that the user names, and asks the present masters about the keys. The command also takes the files in
which nodes keep keys that they erase (safety_snapshot_review.py).

In doubt, a write is listed with the reason, and not written. lost_write_groups.py finds the reasons in the file, and
successor.py those at the master.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections import Counter
from collections.abc import Sequence

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call, call_text, info_field
from cluster.admin.console import Console
from cluster.admin.errors import AdminError, Refused, ReplyError
from cluster.admin.nodes.node_config import read_setting
from cluster.admin.nodes.view import load_view, report_absent
from cluster.admin.printable import printable_name
from cluster.admin.recovery.lost_write_groups import CHANGED, Group, file_skip_reason, group_writes
from cluster.admin.recovery.safety_snapshot_review import SafetySnapshotReview
from cluster.admin.recovery.safety_snapshot_search import has_keys, list_safety_snapshots
from cluster.admin.recovery.successor import Successor, Unproven, digests_of, names_of_keys, replica_fields
from cluster.clock import unix_ms
from cluster.machine import MACHINE
from cluster.recovery.lost_writes_file import PREFIX, LostKey, LostWritesFile, parse, quote
from cluster.recovery.touched_keys import Key
from cluster.slots.hashing import key_slot

_WRITTEN_BACK = re.compile(r"(\d{1,18}) writes were written back at ")
_LISTED_KEYS = 100
"""The most keys of a file that a terminal shows. A pipe gets all."""


@attrs.define
class Servers:
    """The servers to ask: the one that the user names, and those that belong to it."""

    links: list[Link]
    masters: dict[int, Link] = attrs.field(factory=dict)
    """The master of each slot; empty without a cluster."""
    master: Link | None = None
    """The master without a cluster."""

    def master_of(self, name: bytes) -> Link | None:
        """Return the connection to the master that serves a key, or None if no node does."""
        return self.masters.get(key_slot(name)) if self.masters else self.master


@attrs.define
class Review:
    """The content of a file, compared with the present masters."""

    content: LostWritesFile
    states: dict[Key, str]
    """The present state of each key, in the words of the file."""
    groups: list[Group]
    writable: dict[Group, Successor] = attrs.field(factory=dict)
    """The groups that are safe to write back, and their masters."""
    has_failed: bool = False
    """True if a master has refused a command or was lost."""


def list_lost_writes(context: Context, contact: Address, paths: Sequence[str], *, write_back: bool) -> bool:
    """List the lost writes in files; with ``write_back``, write back what can be. Return whether that succeeded."""
    console = context.console
    are_named = bool(paths)
    servers = _find_servers(context, contact, needs_all=not are_named)
    snapshots = [path for path in paths if has_keys(path)]
    listings = list_safety_snapshots(servers.links) if snapshots or not are_named else []
    paths = [path for path in paths if path not in snapshots] if are_named else _find_files(context, servers)
    if not (paths or snapshots or listings or console.has_left_out):
        console.ok("No file with lost writes was found on this machine.")
        if not servers.masters:
            console.complain(
                "*** Only the master and its connected replicas were asked. Pass the files of other nodes by name."
            )
    # The text files come first, because the proof for their writes lasts only minutes.
    is_complete = _list_text_files(context, servers, paths, are_named=are_named, write_back=write_back)
    kept = SafetySnapshotReview(context, contact if servers.master is None else servers.master.address, listings)
    if write_back:
        kept.refuse_write_back(snapshots if are_named else None)
    elif are_named:
        kept.compare_named(snapshots)
    else:
        kept.compare_found()
    return is_complete


def _list_text_files(
    context: Context, servers: Servers, paths: Sequence[str], *, are_named: bool, write_back: bool
) -> bool:
    console, is_complete = context.console, True
    for path in paths:
        try:
            with MACHINE.files.open_file(path, "rb") as file:
                content = parse(file.read())
        except OSError as error:
            if are_named:
                raise Refused(f"[ERR] Cannot read {path}: {error.strerror}") from None
            console.left_out("file", path, f"Cannot read it: {error.strerror}")
            is_complete = False
            continue
        with contextlib.ExitStack() as streams:
            review = _review(context, servers, content, streams)
            _show(console, path, review)
            is_settled = write_back and _write_back(console, path, review)
        if not is_settled:
            is_complete = is_complete and not review.has_failed
            _show_skip_reasons(console, path, review, write_back=write_back)
        if review.writable and not write_back:
            console.hint("\nTo write back what has not changed, add --write-back.")
    return is_complete


# --- servers and files ------------------------------------------------------------------------------------------------


def _find_servers(context: Context, contact: Address, *, needs_all: bool) -> Servers:
    """Connect to the servers. With ``needs_all``, one that does not answer is left out, because it may have files."""
    link = context.connect(contact)
    if info_field(call_text(link, "INFO", "cluster"), "cluster_enabled") == "1":
        view = load_view(context, contact)
        report_absent(context, view, masters=needs_all, replicas=needs_all)
        masters = {slot: node.link for node in view.masters for slot in node.slots}
        return Servers([node.link for node in (*view.nodes, *view.failed_nodes)], masters)
    chain = _chain_to_master(context, link)
    links = chain[::-1]
    run_ids = set(map(_run_id, links))  # A server can announce another address than the one that has led to it.
    for server in links:  # The list grows, because a replica can have replicas.
        for run_id, replica in _connect_replicas(context, server, needs_all=needs_all).items():
            if run_id not in run_ids:
                run_ids.add(run_id)
                links.append(replica)
    return Servers(links, master=chain[-1])


def _connect_replicas(context: Context, server: Link, *, needs_all: bool) -> dict[str | None, Link]:
    """Return connections to the replicas that a server names, by their run ids."""
    info = call_text(server, "INFO", "replication")
    replicas: dict[str | None, Link] = {}
    for number in range(int(info_field(info, "connected_slaves") or 0)):
        fields = replica_fields(info_field(info, f"slave{number}") or "")
        try:
            link = context.connect(Address(fields["ip"], int(fields["port"])))
            replicas[_run_id(link)] = link
        except KeyError:
            continue
        except AdminError as error:
            if needs_all and fields["port"] != "0":  # A follower of the stream without a port is no server.
                context.console.left_out("node", f"{fields['ip']}:{fields['port']}", _reason(error))
    return replicas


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


def _find_files(context: Context, servers: Servers) -> list[str]:
    """Return the files of the servers on this machine, oldest first. Name the servers whose files are elsewhere."""
    paths: set[str] = set()
    for link in servers.links:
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


# --- comparing --------------------------------------------------------------------------------------------------------


def _review(context: Context, servers: Servers, content: LostWritesFile, streams: contextlib.ExitStack) -> Review:
    """Find each key's state, and any reason not to write a group back. ``streams`` closes the masters' streams."""
    review = Review(content, _states(servers, content.keys), [])
    if skip_reason := file_skip_reason(content):
        writes = [command for _, command in content.commands if command[0].upper() not in (b"MULTI", b"EXEC")]
        review.groups = [Group(commands=writes, skip_reason=skip_reason)]
        return review
    assert content.history is not None
    names = names_of_keys(servers.links[0], [command for _, command in content.commands])
    review.groups = group_writes(content, names, has_slots=bool(servers.masters))
    by_master: dict[int, tuple[Link, list[Group]]] = {}
    for group in review.groups:
        if not group.skip_reason:
            link = servers.master_of(next(iter(group.keys))[1])
            if link is None:
                group.skip_reason = "no reachable master serves the slot"
            else:
                by_master.setdefault(id(link), (link, []))[1].append(group)
    for link, groups in by_master.values():
        successor = Successor(context, link, content.history, [key for group in groups for key in group.keys])
        streams.callback(successor.close)
        try:
            _compare(review, groups, successor)
        except AdminError as error:
            review.has_failed = review.has_failed or not isinstance(error, Unproven)
            for group in groups:
                group.skip_reason = _reason(error)
                review.states.update({key: "unknown" for key in group.keys if review.states[key] == "unchanged"})
        else:
            review.writable.update({group: successor for group in groups if not group.skip_reason})
    return review


def _states(servers: Servers, keys: Sequence[LostKey]) -> dict[Key, str]:
    """Return the states of the file, corrected for keys that have another value now."""
    states = {(key.database, key.name): key.state for key in keys}
    by_link: dict[int, tuple[Link, list[LostKey]]] = {}
    for key in keys:
        link = servers.master_of(key.name)
        if link is None:
            states[key.database, key.name] = "unknown"
        elif key.state == "unchanged":
            by_link.setdefault(id(link), (link, []))[1].append(key)
    for link, its_keys in by_link.values():
        digests = digests_of(link, [(key.database, key.name) for key in its_keys])
        for key, digest in zip(its_keys, digests, strict=True):
            if digest != key.digest:
                states[key.database, key.name] = "changed" if digest else "unknown"
    return states


def _compare(review: Review, groups: list[Group], successor: Successor) -> None:
    """Note which keys of the groups have changed at their master."""
    successor.catch_up()
    for group in groups:
        review.states.update({key: "changed" for key in group.keys if successor.has_changed(key)})
        states = {review.states[key] for key in group.keys}
        if "changed" in states:
            group.skip_reason = CHANGED
        elif "unknown" in states:
            group.skip_reason = "the master does not show a key: its slot is moving, or DUMP is refused"
        else:
            group.skip_reason = successor.expiry_skip_reason(group)


def _reason(error: AdminError) -> str:
    return str(error).replace("\n", " ")


# --- listing ----------------------------------------------------------------------------------------------------------


def _show(console: Console, path: str, review: Review) -> None:
    console.info(printable_name(path))
    for remark in review.content.remarks:
        if not remark.startswith("For each key"):
            console.line(remark)
    skip_reasons = {key: group.skip_reason for group in review.groups for key in group.keys}
    keys = review.content.keys
    listed = keys[:_LISTED_KEYS] if console.is_terminal else keys
    for key in listed:
        state, skip_reason = review.states[key.database, key.name], skip_reasons.get((key.database, key.name))
        place = f" in database {key.database}" if key.database else ""
        remark = f"; left out: {skip_reason}" if skip_reason and state == "unchanged" else ""
        console.line(f"  {quote(key.name).decode()}: {_counted(key.writes)}{place}, {state}{remark}")
    if len(keys) > len(listed):
        console.line(f"  and {len(keys) - len(listed)} more keys")


def _show_skip_reasons(console: Console, path: str, review: Review, *, write_back: bool) -> None:
    """Name the reasons against writing back. With ``write_back``, the writes count as left out."""
    counts = Counter[str]()
    for group in review.groups:
        if group.skip_reason:
            counts[group.skip_reason] += len(group.commands)
    for skip_reason, count in counts.items():
        text = f"{_counted(count)} cannot be written back: {skip_reason}"
        if write_back:
            console.left_out("file", path, text)
        else:
            console.warn(f"{text}.")


def _counted(writes: int) -> str:
    return f"{writes} write{'' if writes == 1 else 's'}"


# --- writing back -----------------------------------------------------------------------------------------------------


def _write_back(console: Console, path: str, review: Review) -> bool:
    """Write back the groups that are safe, and return whether all writes are back.

    If a group has to be skipped after all, the reason is recorded.
    """
    digests = {(key.database, key.name): key.digest for key in review.content.keys}
    ended: dict[Successor, str] = {}
    for group, successor in review.writable.items():
        try:
            group.skip_reason = ended.get(successor) or successor.write(group, digests)
        except AdminError as error:
            console.error(f"[ERR] {_reason(error)}")
            group.skip_reason, review.has_failed = _reason(error), True
            if not isinstance(error, ReplyError):
                ended[successor] = group.skip_reason
    written = sum(len(group.commands) for group in review.groups if not group.skip_reason)
    left_out = sum(len(group.commands) for group in review.groups) - written
    if left_out and left_out == _written_before(review.content):  # These writes have changed their keys themselves.
        console.line(f"{_counted(left_out)} were written back in an earlier run.")
        left_out = 0
    (console.line if left_out else console.ok)(f"{written} writes written back, {left_out} left out.")
    if written:
        # The remark is for the next reader. The master's stream prevents a repetition, so the file may be read-only.
        date = time.strftime("%Y-%m-%d %H:%M:%S", MACHINE.process.local_time(unix_ms() // 1000))
        with contextlib.suppress(OSError), MACHINE.files.open_file(path, "ab") as file:
            file.write(f"# {written} writes were written back at {date}.\n".encode())
    return not left_out


def _written_before(content: LostWritesFile) -> int:
    """Return the number of writes that earlier runs have noted in an intact file. No write goes back twice."""
    notes = () if file_skip_reason(content) else map(_WRITTEN_BACK.match, content.remarks)
    return sum(int(note[1]) for note in notes if note)
