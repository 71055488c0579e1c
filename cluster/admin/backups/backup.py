"""``backup``: saves a cluster or a server at one point in time, as RDB files, functions, users and a manifest."""

from __future__ import annotations

import contextlib
import functools
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, cast

import attrs

from cluster.admin.address import Address
from cluster.admin.backups.directory import NewDirectory
from cluster.admin.backups.file_names import FUNCTIONS_NAME, MANIFEST_NAME, USERS_NAME
from cluster.admin.backups.manifest import FORMAT_VERSION, File, Manifest, ShardFile, SingleServer, manifest_text
from cluster.admin.backups.plan import ShardPlan
from cluster.admin.backups.point_in_time import PointInTime, capture_point_in_time, cause_of
from cluster.admin.backups.series import Series
from cluster.admin.backups.users import read_users_of, user_lines
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call, call_optional, call_text, info_field
from cluster.admin.errors import AdminError, NodeError, Refused, ReplyError
from cluster.admin.interrupt import interrupted_by_signals
from cluster.admin.nodes.node_config import followers, read_libraries
from cluster.admin.nodes.node_table import slots_text
from cluster.admin.nodes.published_ports import may_be_published
from cluster.admin.nodes.versions import version_text
from cluster.admin.nodes.view import read_nodes
from cluster.admin.printable import printable_name
from cluster.base.clock import stand_still
from cluster.base.machine import MACHINE
from cluster.base.shell_commands import as_argument, cli_command

_POLL_S: Final = 0.01


def back_up(
    context: Context,
    contact: Address,
    path: str,
    pause_ms: int | None = None,
    with_users: bool = True,
    keep: int | None = None,
    allows_shrinking: bool = False,
) -> bool:
    """Save the cluster or the single server at ``contact`` into a new directory.

    With ``keep``, ``path`` is its parent.
    """
    console = context.console
    if keep is None:
        _report(context, contact, path, *_save(context, contact, path, pause_ms, with_users))
        return True
    console.is_quiet = not (console.is_terminal or console.is_verbose)  # cron mails all output.
    with Series(path) as series:
        moment, manifest = _save(context, contact, series.unfinished, pause_ms, with_users, allows_shrinking)
        path = series.finish(is_complete=not console.has_left_out)
        _report(context, contact, path, moment, manifest)
        if not console.has_left_out:
            series.prune(console, keep, manifest)
    return True


def _save(
    context: Context,
    contact: Address,
    path: str,
    pause_ms: int | None,
    with_users: bool,
    allows_shrinking: bool = False,
) -> tuple[PointInTime, Manifest]:
    console = context.console
    with interrupted_by_signals(), NewDirectory(path) as directory:
        console.info(f">>> Taking a point-in-time backup of {contact}")
        moment = capture_point_in_time(context, contact, pause_ms)
        try:
            links = [context.connect(source.address, plan.node_id) for plan, source in moment.shards]
            server = None if moment.shards[0][0].node_id else _identify(moment, links[0])
            functions = _save_functions(context, links, directory)
            saved_users = _users_of_masters(context, links) if with_users else {}
        except NodeError as failure:
            raise Refused(f"[ERR] No backup: {cause_of(failure)}.") from None
        users = directory.write(USERS_NAME, user_lines(saved_users)) if saved_users else None
        files = _transfer(context, moment, directory)
        shards = tuple(_describe(plan, file) for (plan, _), file in zip(moment.shards, files, strict=True))
        node_ids = tuple(sorted({row.node_id for plan, _ in moment.shards for row in plan.state.rows}))
        manifest = Manifest(
            FORMAT_VERSION, moment.unix_ms, shards, functions, users, node_ids, allows_shrinking, True, server
        )
        directory.write(MANIFEST_NAME, [manifest_text(manifest).encode()])
        directory.publish()
    if users is not None:
        _name_users_of_other_nodes(context, moment, saved_users)
    return moment, manifest


def _report(context: Context, contact: Address, path: str, moment: PointInTime, manifest: Manifest) -> None:
    """Report a completed backup to the nodes and to the user."""
    announce(context, moment)
    console, shards = context.console, manifest.shards
    for shard in shards:
        keys, slots = sum(shard.keys.values()), len(shard.owned_slots)
        console.line(
            f"{shard.address} -> {shard.file.name} | {console.count(keys, 'key')} | {slots} slots | "
            f"{shard.file.size} bytes"
        )
    size = sum(file.size for file in manifest.files)
    of_shards = console.count(len(shards), "shard") if console.is_brief else f"{len(shards)} shard(s)"
    saved = f"Saved {console.count(manifest.key_count, 'key')} of {of_shards} in {path}"
    if console.has_left_out:
        console.error(f"[ERR] {saved}, but not all users. Use --no-users to back up without them.")
    else:
        console.ok(f"[OK] {saved}.")
    console.verbose(f"All masters had paused and forked after {moment.pause_ms} ms.")
    typed_path = os.path.join(os.curdir, path) if path.startswith("-") else path
    console.hint(f"To load it: {cli_command('restore', contact, as_argument(typed_path))}")
    totals = {
        "folder": MACHINE.files.realpath(path),
        "keys": manifest.key_count,
        "bytes": size,
        "pause_ms": moment.pause_ms,
    }
    console.result({**totals, **attrs.asdict(manifest)})


def announce(context: Context, moment: PointInTime) -> None:
    """Report a backup to the nodes of each shard whose master has a metrics port. A backup needs no answer.

    The replicas are told too, so that the metric survives a failover.
    """
    for plan, _ in moment.shards:
        if "hashslot_metrics_port" not in plan.state.info:
            continue
        nodes = {plan.state.address: plan.node_id}
        if plan.node_id:
            replicas = (row for row in plan.state.rows if row.master_id == plan.node_id)
            nodes |= {row.address: row.node_id for row in replicas if row.is_connected}
        else:
            nodes |= dict.fromkeys(followers(plan.state.info), "")
        for address, node_id in nodes.items():
            with contextlib.suppress(NodeError):
                call(context.connect(address, node_id), "REPLCONF", "BACKUP", "DONE", timeout_s=2)


def _identify(moment: PointInTime, link: Link) -> SingleServer:
    """Return the identity of a server outside a cluster. Only Hashslot tells its history."""
    info, reply = moment.shards[0][0].state.info, call_optional(link, "REPLCONF", "BACKUP", "HISTORY")
    history = re.findall(r"[0-9a-f]{40}", reply.decode("latin-1")) if isinstance(reply, bytes) else []
    started_ms = moment.unix_ms - 1000 * (int(info.get("uptime_in_seconds", 0)) - 1)
    return SingleServer(info.get("run_id", ""), started_ms, tuple(dict.fromkeys(history)))


def _describe(plan: ShardPlan, file: File) -> ShardFile:
    state = plan.state
    return ShardFile(
        file=file,
        slots=plan.slots,
        migrating=plan.migrating,
        importing=plan.importing,
        keys=state.keys,
        node_id=plan.node_id,
        address=str(state.address),
        version=version_text(state.info),
        used_memory=int(state.info.get("used_memory", "0")),
    )


# Functions and users


def _save_functions(context: Context, links: Sequence[Link], directory: NewDirectory) -> File | None:
    """Save the libraries of the master that has the most. Each RDB file has those of its own master too."""
    try:
        codes = [read_libraries(link) for link in links]
        chosen = max(codes, key=len)
        link = links[codes.index(chosen)]
        payload = call(link, "FUNCTION", "DUMP") if chosen else None
    except ReplyError as error:
        if not error.text.startswith(("NOPERM", "ERR unknown")):
            raise
        _warn(context, f"Functions are only in the RDB files, because {cause_of(error)}")
        return None
    if others := [str(other.address) for other, code in zip(links, codes, strict=True) if code != chosen]:
        _warn(context, f"The functions of {', '.join(others)} differ. {FUNCTIONS_NAME} has those of {link.address}.")
    return None if payload is None else directory.write(FUNCTIONS_NAME, [payload])


def _users_of_masters(context: Context, links: Sequence[Link]) -> dict[str, str]:
    users = read_users_of(links)
    for text in users.warnings:
        _warn(context, text)
    for name, reason in users.left_out:
        context.console.left_out("user", printable_name(name), reason)
    return users.rules


def _name_users_of_other_nodes(context: Context, moment: PointInTime, saved: Mapping[str, str]) -> None:
    """Report the users that only replicas or masters without slots have. A backup needs no answer of such a node."""
    masters = {plan.node_id for plan, _ in moment.shards}
    first = moment.shards[0][0].state
    rows = first.rows
    if may_be_published(first.address, rows):
        with contextlib.suppress(NodeError):
            rows = read_nodes(context.connect(first.address))
    for row in rows:
        if row.node_id in masters or not row.is_connected or {"fail", "fail?", "handshake"} & set(row.flags):
            continue
        address = row.address
        with contextlib.suppress(NodeError):
            for name in call(context.connect(address, row.node_id), "ACL", "USERS", timeout_s=2):
                if name.decode("utf-8", "surrogateescape") not in saved:
                    reason = f"{address} has it, but no master that serves slots does"
                    context.console.left_out("user", printable_name(name), reason)


def _warn(context: Context, text: str) -> None:
    context.console.warn(f"*** WARNING: {text}")


# The snapshots


def _transfer(context: Context, moment: PointInTime, directory: NewDirectory) -> list[File]:
    """Write all snapshots at the same time. The first failure ends all transfers."""
    received = [0] * len(moment.shards)
    results: dict[int, File | Exception] = {}
    started = 0

    def counted(index: int) -> Iterator[bytes]:
        for chunk in moment.shards[index][1].chunks():
            received[index] += len(chunk)
            yield chunk

    def save(index: int) -> None:
        try:
            results[index] = directory.write(f"shard-{index + 1}.rdb", counted(index))
        except Exception as failure:
            results[index] = failure

    def have_ended() -> bool:
        ended = results.copy()
        for index, result in ended.items():
            if isinstance(result, NodeError):
                raise _broken_transfer(context, moment.shards[index][0], result)
            if isinstance(result, Exception):
                raise result
        return len(ended) == started

    with context.console.progress("Saving shards", len(received)) as bar:
        try:
            for index in range(len(received)):
                MACHINE.process.start_thread(functools.partial(save, index))
                started += 1
            while not have_ended():
                bar.show(len(results), f"{sum(received) / 1e6:.0f} MB")
                stand_still(_POLL_S)
        finally:
            for _, source in moment.shards:
                source.interrupt()
            while len(results) < started:
                stand_still(_POLL_S)
    return [cast(File, results[index]) for index in range(started)]


def _broken_transfer(context: Context, plan: ShardPlan, failure: NodeError) -> Refused:
    """Return the error for a master that has stopped sending. The master's present state tells the cause."""
    cause = cause_of(failure)
    try:
        info = call_text(context.connect(failure.address), "INFO", timeout_s=2)
        if info_field(info, "role") != "master":
            cause = f"{failure.address} has become a replica in a failover"
        elif info_field(info, "run_id") != plan.state.info.get("run_id"):
            cause = f"{failure.address} has restarted"
        elif not isinstance(failure, ReplyError):
            cause = f"{failure.address} stopped sending; see its log for the reason, such as a full disk"
    except AdminError as silence:
        cause = f"the master {cause_of(silence)}"
    slots = slots_text(slot for first, last in plan.slots for slot in range(first, last + 1))
    return Refused(f"[ERR] No backup: the transfer of slots {slots} failed: {cause}.")
