"""The findings of ``doctor`` about nodes that refuse clients, or links of the cluster bus, right now.

To see what clients see, each master gets ``SET key "" XX`` for a random key. That passes all checks of a write and
changes nothing, because the key does not exist. If the CLI's user may not send it, INFO tells the usual refusals.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from cluster.admin.amounts import counted, listed, short_bytes
from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, exchange
from cluster.admin.errors import ConnectionLost, NodeError
from cluster.admin.inspection.doctor_diagnostics import Diagnostics, Finding, Severity, running_ids
from cluster.admin.nodes.databases import total_keys
from cluster.admin.nodes.memory import used_bytes
from cluster.admin.nodes.node_config import redis_cli
from cluster.base.machine import MACHINE
from cluster.base.shell_commands import cli_command
from cluster.slots.hash_tags import tag_of_slot

_PROBE_TIMEOUT_S: Final = 5.0
_NO_REPLY: Final = "no reply"
_NOT_A_REFUSAL: Final = ("MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN")
"""The slot has just moved, or other findings give the cause."""
_BUS_RETRY_MS: Final = 2500
"""A refused peer connects again within this time."""
_POLL_MS: Final = 100


def observe(context: Context, reports: Sequence[Diagnostics]) -> list[Diagnostics]:
    """Add the present refusals to the reports. Call this last, because a write without a reply ends its connection."""
    refusing = _refusing_bus_links(context, reports)
    return [
        attrs.evolve(report, write_refusal=_write_refusal(report), refuses_bus_links=report in refusing)
        for report in context.console.track("Trying writes", reports)
    ]


def _write_refusal(report: Diagnostics) -> str:
    """Return the error with which a master answers a write, or nothing."""
    node = report.node
    slots = node.slots - node.migrating.keys() - report.moving
    is_standalone = not report.rows and "master" in node.flags
    is_down = report.text("cluster_state") == "fail" or report.text("durable_state") not in ("", "ok")
    if not (slots or is_standalone) or is_down:
        return ""
    name = MACHINE.process.random_bytes(16).hex().encode()
    key = b"hashslot-doctor:{%b}%b" % (tag_of_slot(min(slots, default=0)), name)
    try:
        reply = exchange(node.link, "SET", key, "", "XX", timeout_s=_PROBE_TIMEOUT_S)
    except NodeError as error:
        return _NO_REPLY if isinstance(error, ConnectionLost) and error.reason.startswith("no answer") else ""
    if not isinstance(reply, ErrorReply) or str(reply).startswith(_NOT_A_REFUSAL):
        return ""
    return refusal_by_info(report) if str(reply).startswith(("NOPERM", "ERR unknown")) else str(reply)


def refusal_by_info(report: Diagnostics) -> str:
    """Return the code of the error that a write would get according to a master's INFO and settings, or nothing."""
    policy, settings = report.text("maxmemory_policy"), report.settings
    if policy.startswith("volatile"):
        can_evict = bool(re.search(r"^db\d+:.*\bexpires=[1-9]", report.info, re.MULTILINE))
    else:
        can_evict = policy.startswith("allkeys") and total_keys(report.fields) > 0
    if 0 < report.number("maxmemory") < used_bytes(report.fields) and not can_evict:
        return "OOM"
    needs_snapshots = settings.get("save") and settings.get("stop-writes-on-bgsave-error") == "yes"
    if report.text("aof_last_write_status") == "err" or (
        needs_snapshots and report.text("rdb_last_bgsave_status") == "err"
    ):
        return "MISCONF"
    good = report.text("min_slaves_good_slaves")
    return "NOREPLICAS" if good and int(good) < int(settings.get("min-replicas-to-write", 0)) else ""


def refused_writes(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    for report in reports:
        address, code = report.node.address, report.write_refusal.partition(" ")[0]
        text, commands = f"{address} refuses writes with {code}", list[str]()
        if not code:
            continue
        if report.write_refusal == _NO_REPLY:
            text = f"{address} has not answered a write within {_PROBE_TIMEOUT_S:g} seconds"
            advice = "a failover or a backup may be running; if a CLIENT PAUSE was forgotten, end it"
            commands = [redis_cli(address, "CLIENT", "UNPAUSE")]
        elif code == "OOM":
            used, limit = short_bytes(used_bytes(report.fields)), short_bytes(report.number("maxmemory"))
            text += f": it uses {used}, and its maxmemory is {limit}"
            advice = "raise maxmemory, move slots to another master, or delete keys; this shows what fills it"
            commands = [cli_command("bigkeys", address, "--by", "prefix")] if report.rows else []
            advice = advice if commands else "raise maxmemory, or delete keys"
        elif code == "MISCONF":
            text, advice = f"{text}, because it cannot save", "its log says why; usually the disk is full"
        elif code == "NOREPLICAS":
            text += f": it has {counted(report.number('min_slaves_good_slaves'), 'replica')} in sync"
            advice = "start or add replicas, or lower min-replicas-to-write"
        else:
            text, advice = f"{address} refuses writes: {report.write_refusal.rstrip('.')}", "its log may say more"
        yield Finding(Severity.ERROR, text, advice, tuple(commands), (address,))


def refused_connections(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the nodes at ``maxclients``, towards which the links of the bus count too."""
    for report in reports:
        limit, address = report.number("maxclients"), report.node.address
        if 0 < limit <= report.number("connected_clients") + report.number("cluster_connections"):
            yield Finding(
                Severity.ERROR,
                f"{address} refuses new clients, because it has reached its maxclients of {limit}",
                "raise maxclients, or find the application that leaves connections open",
                (redis_cli(address, "CLIENT", "LIST"),),
                (address,),
            )


def _refusing_bus_links(context: Context, reports: Sequence[Diagnostics]) -> list[Diagnostics]:
    """Return the nodes whose count of refused links rises while members lack links. An old count means nothing."""
    suspects = [report for report in reports if report.number("cluster_token_refusals")]
    if not suspects or all(row.is_connected and "fail" not in row.flags for one in reports for row in one.rows):
        return []

    def has_refused(report: Diagnostics) -> bool:
        try:
            count = report.node.cluster_info_field("cluster_token_refusals")
        except NodeError:
            return False
        return int(count or 0) > report.number("cluster_token_refusals")

    context.wait_until(lambda: all(map(has_refused, suspects)), _BUS_RETRY_MS, _POLL_MS)
    return list(filter(has_refused, suspects))


def refused_bus_links(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    if refusing := tuple(report.node.address for report in reports if report.refuses_bus_links):
        running = running_ids(reports)
        rows = (row for report in reports for row in report.rows if row.node_id in running)
        unlinked = Counter(row.name for row in rows if not row.is_connected or {"fail", "fail?"} & set(row.flags))
        apart = [name for name, count in unlinked.items() if 2 * count > len(reports)]
        yield Finding(
            Severity.ERROR,
            f"links of the cluster bus are refused between {listed(apart)} and the other nodes, although all run"
            if apart
            else f"links of the cluster bus are refused at {listed(refusing)}",
            "give all nodes the same cluster-token and administrator's password; the log line 'Refused a link of "
            "the cluster bus' names the peer and the cause",
            nodes=refusing,
        )
