"""Pure functions that find, in the nodes' reports, the reasons why a cluster-wide shutdown would be unsafe."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

import attrs

from cluster.admin.address import Address
from cluster.admin.amounts import listed
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.durable_shards import lacks_majority
from cluster.admin.nodes.node_config import unsaved_in
from cluster.admin.nodes.node_table import NodeRow, ownership, slots_text
from cluster.admin.nodes.versions import release
from cluster.admin.slots.migration_jobs import describe_refusal
from cluster.base.shell_commands import cli_command

_MUST_BE_SAVED: Final = re.compile(
    "appendonly|dir|dbfilename|appendfsync|no-appendfsync-on-rewrite|save.*|stop-writes-on-bgsave-error|"
    "maxmemory(-policy)?|durable-writes|min-replicas-.*|notify-keyspace-events|"
    "users|master(auth|user)|bind|port|.*protected-mode|cluster-token|tls-.*"
)
"""The settings whose former values can make a start load old data, lose keys or events, or let strangers in."""
_BUSY: Final = (
    ("loading", "1", "is loading its data"),
    ("async_loading", "1", "is loading its data"),
    ("master_link_status", "down", "is not connected to its master"),
)
"""Fields of INFO, each with a value that marks a transient state, and its meaning."""
_REWRITES: Final = {"aof_rewrite_in_progress": "is rewriting", "aof_rewrite_scheduled": "is about to rewrite"}


@attrs.frozen
class Report:
    """The state of one node, as the node reports it."""

    address: Address
    rows: tuple[NodeRow, ...]
    fields: Mapping[str, str]  # INFO, INFO unsaved and CLUSTER INFO.
    refusal: str = ""  # The reason why the node would refuse SHUTDOWN.
    moving: frozenset[int] = frozenset()  # The slots of its open atomic slot migrations.
    save_points: str | None = None
    migrations_error: ReplyError | None = None  # The reason why it does not list its atomic slot migrations.

    @property
    def unsaved(self) -> frozenset[str]:
        """The directives that a start sets back, and perhaps "users". Only Hashslot tells them."""
        return unsaved_in(self.fields) or frozenset()

    @property
    def myself(self) -> NodeRow:
        return next(row for row in self.rows if row.is_myself)

    @property
    def can_pause_writes(self) -> bool:
        return release(self.fields) >= (6, 2)

    @property
    def stop_command(self) -> tuple[str, ...]:
        """With NOW, a master neither waits for its replicas nor passes its role on. Redis 6 does neither anyway."""
        return ("SHUTDOWN", "SAVE", "NOW") if release(self.fields) >= (7, 0) else ("SHUTDOWN", "SAVE")


@attrs.frozen
class Blocker:
    """A reason not to stop the cluster now."""

    text: str
    remedy: str = ""
    is_transient: bool = False  # It usually ends by itself.


def blockers(reports: Sequence[Report]) -> list[Blocker]:
    """Return all reasons why a start after a stop might not bring back the same cluster."""
    found = unrest(reports)
    found += [Blocker(f"{one.address} refuses SHUTDOWN: {one.refusal}") for one in reports if one.refusal]
    for report in reports:
        for field, meaning in _REWRITES.items():
            if report.fields.get(field) == "1":
                found.append(Blocker(f"{report.address} {meaning} its append-only file", is_transient=True))
    return found


def unrest(reports: Sequence[Report]) -> list[Blocker]:
    """Return the reasons against stopping even a single node."""
    checks = (_absent_nodes, _files, _moves, _busy_nodes, _opinions)
    return list(dict.fromkeys(blocker for check in checks for blocker in check(reports)))


def by_names(
    reports: Sequence[Report], names_of: Callable[[Report], Iterable[str]]
) -> Iterator[tuple[Sequence[str], str]]:
    """Yield each set of names that nodes have, with those nodes as text, so that a message has each cause once."""
    groups: dict[tuple[str, ...], list[Address]] = {}
    for report in reports:
        if names := tuple(sorted(names_of(report))):
            groups.setdefault(names, []).append(report.address)
    for names, addresses in groups.items():
        yield names, listed(addresses)


def unsaved_changes(reports: Sequence[Report]) -> Iterator[Blocker]:
    """Find the nodes whose start would undo a change that protects data."""
    rewrite = cli_command("call", reports[0].address, "CONFIG", "REWRITE")
    for names, nodes in by_names(reports, lambda report: filter(_MUST_BE_SAVED.fullmatch, report.unsaved)):
        yield Blocker(
            f"a restart of {nodes} would undo changes to {' and '.join(names)}, and could lose or expose data",
            "Set the configured values again, or save the current ones unless the command line sets them. Users "
            f"in an aclfile need ACL SAVE:\n  {rewrite}\n"
            "Or change the configuration yourself, and add --allow-unsaved.",
        )


def cautions(reports: Sequence[Report]) -> Iterator[str]:
    """Describe the risks of the next start that do not prevent the stop."""
    without_aof = [report for report in reports if report.fields.get("aof_enabled") == "0"]
    texts = {
        "cannot tell whether its configuration has 'appendonly yes'. If so, a restart would load old data": [
            report for report in without_aof if "unsaved_directives" not in report.fields
        ],
        "will not save again, so a later crash can load this old snapshot. Delete the file after the start": [
            report
            for report in without_aof
            if report.save_points == "" and report.fields.get("snapshot_for_one_start") != "1"
        ],
    }
    for report in reports:
        if report.migrations_error is not None:
            text = "does not let this user list atomic slot migrations, so the stop may interrupt one"
            texts.setdefault(text, []).append(report)
        if names := sorted(name for name in report.unsaved if not _MUST_BE_SAVED.fullmatch(name)):
            texts.setdefault(f"will lose the change of {', '.join(names)}", []).append(report)
    for text, concerned in texts.items():
        if concerned:
            yield f"{', '.join(str(report.address) for report in concerned)} {text}."


def roles(reports: Sequence[Report]) -> list[tuple[object, ...]]:
    """Return the master and the slots of each node, for a comparison with a later state."""
    return [(report.myself.master_id, report.myself.slot_ranges) for report in reports]


def _absent_nodes(reports: Sequence[Report]) -> Iterator[Blocker]:
    present = {report.myself.node_id for report in reports}
    absent = {row.node_id: row for report in reports for row in report.rows if row.node_id not in present}
    for row in absent.values():
        if row.is_in_handshake:
            yield Blocker(f"{row.name} is joining the cluster", is_transient=True)
        else:
            remedy = f"Start {row.name}, or remove it: {cli_command('del-node', reports[0].address, row.node_id)}"
            yield Blocker(f"{row.name} does not answer", remedy)


def _files(reports: Sequence[Report]) -> Iterator[Blocker]:
    for report in reports:
        if report.fields.get("aof_enabled") == "1" and report.fields.get("aof_last_write_status", "ok") != "ok":
            yield Blocker(f"{report.address} cannot write its append-only file", "Its log says why.")


def _moves(reports: Sequence[Report]) -> Iterator[Blocker]:
    masters = [report.myself for report in reports if not report.myself.is_replica]
    if open_slots := {slot for row in masters for slot in (*row.migrating, *row.importing)}:
        remedy = f"Wait for the resharding to finish. If none is running: {cli_command('fix', reports[0].address)}"
        yield Blocker(f"slots are open: {slots_text(open_slots)}", remedy)
    if moving := {slot for report in reports for slot in report.moving}:
        yield Blocker(f"an atomic slot migration is in progress: {slots_text(moving)}", is_transient=True)
    for report in reports:
        if report.migrations_error is not None and report.migrations_error.is_temporary:
            yield Blocker(describe_refusal(report.migrations_error), is_transient=True)


def _busy_nodes(reports: Sequence[Report]) -> Iterator[Blocker]:
    in_use = {report.myself.node_id for report in reports if report.myself.slot_ranges}
    for report in reports:
        for field, value, meaning in _BUSY:
            if report.fields.get(field) == value:
                yield Blocker(f"{report.address} {meaning}", is_transient=True)
        if lacks_majority(report.fields) and (report.myself.master_id or report.myself.node_id) in in_use:
            yield Blocker(f"{report.address} is in a durable shard that is not serving", is_transient=True)


def _opinions(reports: Sequence[Report]) -> Iterator[Blocker]:
    """Find entries of nodes.conf that could cause a failover after the start."""
    if len({ownership(report.rows) for report in reports}) > 1:
        yield Blocker("the nodes disagree about the owners of some slots", is_transient=True)
    suspected = {row.node_id for report in reports for row in report.rows if {"fail", "fail?"} & set(row.flags)}
    for report in reports:
        if report.myself.node_id in suspected:
            yield Blocker(f"{report.address} is suspected or marked as failed", is_transient=True)
