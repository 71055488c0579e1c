"""Collects the diagnostics that ``doctor`` needs from each node, and defines its findings."""

from __future__ import annotations

import contextlib
import enum
import functools
import re
from collections.abc import Callable, Mapping, Sequence

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Connection, Link, call, call_text, info_field, info_fields
from cluster.admin.errors import NodeError, ReplyError
from cluster.admin.nodes.absences import Absence
from cluster.admin.nodes.clocks import Clock, clock_in
from cluster.admin.nodes.indexes import HiddenIndexes, Indexes, read_indexes
from cluster.admin.nodes.memory import is_much_memory
from cluster.admin.nodes.node_config import (
    read_categories,
    read_libraries,
    read_named_settings,
    read_number,
    read_settings,
    read_unsaved,
    read_users,
)
from cluster.admin.nodes.node_table import NodeRow
from cluster.admin.nodes.replica_links import UNLISTED_SETTINGS
from cluster.admin.nodes.versions import release
from cluster.admin.nodes.view import ClusterNode, ClusterView, read_nodes
from cluster.admin.slots.migration_jobs import migrations_of, slots_in
from cluster.base.clock import unix_ms
from cluster.base.net.certificates import end_unix_s


class Severity(enum.Enum):
    ERROR = "ERR"
    WARNING = "WARNING"


@attrs.frozen
class Finding:
    severity: Severity
    text: str
    advice: str = ""
    commands: tuple[str, ...] = ()  # Shell commands that repair the problem, in this order.
    nodes: tuple[Address, ...] = ()  # The nodes that a comparison wants changed.
    is_effect: bool = False  # Another finding has its cause, so the brief format leaves it out.


@attrs.frozen
class Diagnostics:
    """The information that one node gives about itself and about other nodes."""

    node: ClusterNode
    info: str
    cluster_info: str
    rows: tuple[NodeRow, ...]
    moving: frozenset[int] = frozenset()  # The slots of its open atomic slot migrations.
    settings: Mapping[str, str] = attrs.field(factory=dict, repr=False)  # With passwords.
    users: Mapping[str, str] | None = attrs.field(default=None, repr=False)  # None: the node does not tell.
    libraries: Mapping[str, str] | None = None
    indexes: Indexes = attrs.field(factory=dict)  # Only masters with slots are asked for them.
    categories: Mapping[str, frozenset[str]] = attrs.field(factory=dict)  # Only the oldest server is asked for them.
    refusals: Mapping[str, str] = attrs.field(factory=dict)  # Such as "users" → the node's error.
    wanted_replicas: int = 0  # Its cluster-replicas, if it has cluster-members.
    certificate_left_s: int | None = None  # The time until its first certificate expires; None if it reports none.
    login_settings: Mapping[str, str] = attrs.field(factory=dict)  # Those that ``settings`` can lack.
    clients: Sequence[Mapping[str, str]] = ()  # Its CLIENT LIST, if there was a reason to ask for it.
    unsaved: frozenset[str] = frozenset()  # The settings that a restart would undo. Only Hashslot tells them.
    write_refusal: str = ""  # Its error for a write (doctor_refusals.py).
    refuses_bus_links: bool = False
    unexamined_ids: frozenset[str] = frozenset()  # The members that run, although they cannot be examined.
    clock: Clock | None = None

    @functools.cached_property
    def fields(self) -> Mapping[str, str]:
        """The fields of INFO."""
        return info_fields(self.info)

    def text(self, field: str) -> str:
        """Return a field of INFO or CLUSTER INFO; empty if the node has no such field."""
        return self.fields.get(field) or info_field(self.cluster_info, field) or ""

    def number(self, field: str) -> int:
        """Return a numeric field; 0 if it is missing or no number."""
        text = self.text(field)
        return int(text) if text.lstrip("-").isdecimal() else 0


def running_ids(reports: Sequence[Diagnostics]) -> set[str]:
    """Return the ids of the members that have given the CLI any answer."""
    return {node_id for report in reports for node_id in (report.node.node_id, *report.unexamined_ids)}


def gather(context: Context, view: ClusterView) -> list[Diagnostics]:
    """Collect the diagnostics of every node. A node that fails is reported and skipped."""
    reports: list[Diagnostics] = []
    with context.console.progress("Asking the nodes", len(view.nodes)) as bar:
        for index, node in enumerate(view.nodes):
            bar.show(index, str(node.address))
            try:
                reports.append(_diagnostics_of(node))
            except NodeError as error:
                context.console.left_out("node", str(node.address), str(error))
    running = [node.node_id for node in view.failed_nodes]
    running += [row.node_id for row in view.absent if view.absence_of(row) is not Absence.NO_ANSWER]
    reports = [attrs.evolve(report, unexamined_ids=frozenset(running)) for report in reports]
    with_users = [report for report in reports if report.users is not None]
    for oldest in sorted(with_users, key=lambda report: release(report.fields)):
        with contextlib.suppress(NodeError):
            reports[reports.index(oldest)] = attrs.evolve(oldest, categories=read_categories(oldest.node.link))
            break
    return reports


def _diagnostics_of(node: ClusterNode) -> Diagnostics:
    asked_ms = unix_ms()
    info = call_text(node.link, "INFO")
    clock = clock_in(info_fields(info), asked_ms, unix_ms())
    refusals: dict[str, str] = {}

    def ask(subject: str, read: Callable[[Link], dict[str, str]], since: tuple[int, ...]) -> dict[str, str] | None:
        try:
            return read(node.link)
        except ReplyError as error:
            if release(info_fields(info)) >= since:  # An older server does not refuse the command, but lacks it.
                refusals[subject] = error.reason
            return None

    settings = ask("settings", read_settings, ()) or {}
    cluster_info = call_text(node.link, "CLUSTER", "INFO")
    try:
        indexes = read_indexes(node.link) if node.slots else {}
    except (HiddenIndexes, ReplyError) as refusal:
        indexes, refusals["indexes"] = {}, refusal.reason
    rows = tuple(read_nodes(node.link, ping_due_ms=_ping_due_ms(info, settings)))
    try:
        moving = slots_in(migrations_of(node))
    except ReplyError as refusal:
        moving = frozenset()
        if node.is_master:  # A replica only repeats those of its master.
            refusals["atomic slot migrations"] = refusal.reason
    users = ask("users", read_users, (6, 0))
    login_settings = read_named_settings(node.link, UNLISTED_SETTINGS)
    return Diagnostics(
        node,
        info=info,
        cluster_info=cluster_info,
        rows=rows,
        moving=moving,
        settings=settings,
        users=users,
        libraries=ask("functions", read_libraries, (7, 0)) if node.is_master else None,
        indexes=indexes,
        refusals=refusals,
        wanted_replicas=read_number(node.link, "cluster-replicas") if login_settings.get("cluster-members") else 0,
        certificate_left_s=_certificate_left_s(node.link, info),
        login_settings=login_settings,
        clients=read_clients(node.link, info, users or {}, refusals),
        unsaved=read_unsaved(node.link) or frozenset(),
        clock=clock,
    )


def _ping_due_ms(info: str, settings: Mapping[str, str]) -> int:
    """Return the node's time one node timeout ago. CLUSTER NODES says ``connected`` while a firewall drops pings."""
    now_us, timeout_ms = info_field(info, "server_time_usec") or "", settings.get("cluster-node-timeout", "")
    return int(now_us) // 1000 - int(timeout_ms) if now_us.isdecimal() and timeout_ms.isdecimal() else 0


def read_clients(link: Link, info: str, users: Mapping[str, str], refusals: dict[str, str]) -> list[dict[str, str]]:
    """Return the rows of CLIENT LIST. It is long, so a node is asked only if its users or its memory give a reason."""
    fields, has_disabled = info_fields(info), any("off" in rules.split(" ") for rules in users.values())
    if not has_disabled and not is_much_memory(int(fields.get("mem_clients_normal", 0)), fields):
        return []
    try:
        reply = call(link, "CLIENT", "LIST")
    except ReplyError as refusal:
        refusals["connections"] = refusal.reason
        return []
    text = reply.decode("utf-8", "surrogateescape") if isinstance(reply, bytes) else ""
    return [dict(re.findall(r"([^ =]+)=([^ ]*)", line)) for line in text.split("\n")]


def _certificate_left_s(link: Link, info: str) -> int | None:
    """Read certificate expiry times from INFO (Valkey, Hashslot) and from the TLS handshake (all that Redis offers)."""
    left = [int(text) for text in re.findall(r"^tls_\w+_expires_in_seconds:(-?[1-9]\d*)", info, re.MULTILINE)]
    der = link.certificate() if isinstance(link, Connection) else None
    ends = [end_unix_s(der or b""), *map(int, re.findall(r"^hashslot_certificate_end:(\d+)", info, re.MULTILINE))]
    left += [end - unix_ms() // 1000 for end in ends if end is not None]
    return min(left, default=None)
