"""The findings of ``doctor`` that nodes report themselves, such as lost data, duplicate ids and memory limits."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from cluster.admin.address import Address
from cluster.admin.amounts import short_bytes
from cluster.admin.inspection.doctor_diagnostics import Diagnostics, Finding, Severity
from cluster.admin.nodes.indexes import build_percent
from cluster.admin.nodes.memory import is_much_memory
from cluster.admin.nodes.node_config import redis_cli
from cluster.admin.nodes.replica_links import Access, shares_users, sync_obstacle
from cluster.admin.printable import printable_name
from cluster.base.shell_commands import Placeholder, cli_command
from cluster.store.acl.passwords import hash_password, matches
from cluster.store.recovery import lost_writes_file

if TYPE_CHECKING:
    from cluster.admin.continuous.health import Health

_LOSS_SHOWN_S: Final = 86_400
_POINT_AGE_MAX_S: Final = 30


def lost_shards(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the nodes that have taken slots without their keys within the last day."""
    for report in reports:
        if report.text("shard_lost_seconds_ago") and (age_s := report.number("shard_lost_seconds_ago")) < _LOSS_SHOWN_S:
            yield Finding(
                Severity.WARNING,
                f"keys are lost: {report.node.address} took over its shard "
                f"{age_s // 60} minutes ago without a complete data set",
                "restore the slots from a backup, with --slots and --missing; the history names them",
                (cli_command("history", report.node.address),),
            )


def lost_writes(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the files in which former masters have saved the writes that their successors lack."""
    for report in reports:
        for name in filter(lost_writes_file.port_in, report.text(lost_writes_file.INFO_FIELD).split(",")):
            address, path = report.node.address, os.path.join(report.settings.get("dir", ""), name)
            yield Finding(
                Severity.WARNING,
                f"{address} was replaced as a master, and saved the writes that its successor lacks to {path}",
                "on that node's machine, review them and repeat what you need; deleting the file clears this finding",
                (cli_command("lost-writes", address, path),),
                (address,),
            )


def failing_follower(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find a ``backup --follow`` that has ended or lags. It reports to all nodes, so the newest report counts."""
    if not (told := [report for report in reports if report.text("hashslot_restore_point_age")]):
        return
    ages_s = [age_s for report in told if (age_s := report.number("hashslot_restore_point_age")) >= 0]
    last = f"its last restore point is {min(ages_s)} seconds old" if ages_s else "it has no restore point yet"
    if not any(report.number("hashslot_follower_connected") for report in told):
        node, off = told[0].node, ("REPLCONF", "BACKUP-POINT", "OFF")
        yield Finding(
            Severity.ERROR,
            f"the continuous backup is not running: {last}",
            "start backup --follow again; if you have stopped it for good, clear this finding",
            (cli_command("call", node.address, *off) if node.node_id else redis_cli(node.address, *off),),
        )
    elif not ages_s or min(ages_s) > _POINT_AGE_MAX_S:
        severity = Severity.ERROR if ages_s else Severity.WARNING
        yield Finding(
            severity, f"the continuous backup is behind: {last}", "the output of backup --follow names the cause"
        )


def failing_archive(reports: Sequence[Diagnostics], health: Health | None) -> Iterator[Finding]:
    """Find a directory of ``backup --follow`` that has no recent restore point, or has those of other servers."""
    if health is None:
        return
    directory, age_s, shards = health
    advice = "if backup --follow is running, its output names the cause; otherwise start it again"
    replids = {report.text("master_replid") for report in reports} - {""}
    if age_s is None or not shards:
        yield Finding(Severity.ERROR, f"{directory} has no restore point yet", advice)
    elif age_s > _POINT_AGE_MAX_S:
        yield Finding(Severity.ERROR, f"the last restore point in {directory} is {age_s} seconds old", advice)
    elif replids and replids.isdisjoint(shard.replid for shard in shards):
        yield Finding(
            Severity.ERROR,
            f"the last restore point in {directory} is of {shards[0].address}, whose replication id no node here has",
            "check the directory and the address; after a failover or a restart, try again in a few seconds",
        )


def index_builds(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    for report in reports:
        if (percent := build_percent(report.fields)) is not None:
            yield Finding(
                Severity.WARNING,
                f"{report.node.address} is building search indexes: {percent}% done",
                "queries that need them wait until then, or get LOADING"
                if report.node.is_master
                else "wait for that before you stop its master, or let it take over",
            )


def unconfigured_users(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the shared users whose line was removed or changed without effect."""
    for name in sorted({name for report in reports for name in report.text("unconfigured_users").split(",") if name}):
        yield Finding(
            Severity.WARNING,
            f"the shared user {name} is still in effect as it was configured, but no node has that line",
            "send one node ACL DELUSER to delete the user, or ACL SETUSER to change or keep it",
        )


def disabled_users(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the disabled users that still have connections."""
    connections: defaultdict[str, Counter[Address]] = defaultdict(Counter)
    for report in reports:
        for client in report.clients:
            if "off" in (report.users or {}).get(client.get("user", ""), "").split(" "):
                connections[client["user"]][report.node.address] += 1
    for name, counts in sorted(connections.items()):
        places = ", ".join(f"{count} on {address}" for address, count in counts.items())
        note = " (including clients that have not logged in yet)" if name == "default" else ""
        yield Finding(
            Severity.WARNING,
            f"the user {name} is disabled, but still has open connections{note}: {places}",
            "they keep working, but cannot reconnect; give replicas and applications another login, then close them",
            tuple(redis_cli(address, "CLIENT", "KILL", "USER", name) for address in counts),
            tuple(counts),
        )


def ignored_passwords(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the nodes whose default user does not have the password of ``requirepass``."""
    advice = "delete the line 'user default' in its configuration and restart it, or set the password in that line"
    for report in reports:
        password, rules = report.settings.get("requirepass"), (report.users or {}).get("default", "").split()
        if not password or "on" not in rules:
            continue
        text = f"{report.node.address} ignores requirepass"
        remedy = "set the default user's password in its aclfile" if report.settings.get("aclfile") else advice
        hashed = hash_password(password.encode("utf-8", "surrogateescape"))
        has_it = any(matches(rule[1:].encode(), hashed) for rule in rules if rule.startswith("#"))
        if "nopass" in rules:
            yield Finding(Severity.ERROR, f"{text}: clients need no password", remedy)
        elif not has_it and not shares_users(report.login_settings):  # A shared password is changed on one node only.
            yield Finding(Severity.WARNING, f"{text}: its default user has another password", remedy)


def duplicate_nodes(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the processes that were started on a copy of a running node's directory.

    A duplicate leaves the bus, so the cluster knows only when it last connected, and not whether it still runs.
    """
    ages_s: dict[tuple[str, str, str], int] = {}
    for report in reports:
        for entry in report.text("cluster_duplicates").replace("/", ":").split(","):
            match entry.split():
                case [node_id, original, duplicate, age] if age.isdecimal():
                    key = node_id, original, duplicate
                    ages_s[key] = min(int(age), ages_s.get(key, int(age)))
    is_asked = any(report.text("cluster_is_duplicate") for report in reports)
    for (node_id, original, duplicate), age_s in sorted(ages_s.items()):
        yield Finding(
            Severity.ERROR if is_asked else Severity.WARNING,
            f"two processes have the node id {node_id}: the cluster uses {original}, "
            f"and refused {duplicate} {age_s} seconds ago",
            f"stop the one at {duplicate} if it still runs, but keep its files if it is the original; "
            "start a copied directory only in an isolated network",
        )


def changed_addresses(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find a node that reaches no other. If all addresses change at once, no node can tell the others its new one."""
    if len(reports) != 1 or reports[0].text("cluster_members_state"):  # Listed members find each other by name.
        return
    if reports[0].text("cluster_is_duplicate"):
        return
    address = reports[0].node.address
    others = [row for row in reports[0].rows if not row.is_myself and not row.is_in_handshake]
    if others and not any(row.is_connected for row in others):
        yield Finding(
            Severity.ERROR,
            f"{address} reaches no other node: they are down, or all addresses have changed",
            "if they run at new addresses, let them meet; they keep their slots and data",
            (cli_command("meet", address, Placeholder("the new host:port of each other node")),),
        )


def memory_limits(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the nodes whose memory limit leaves no room for a save."""
    for report in reports:
        limit_bytes, needed_bytes = report.number("hashslot_memory_limit"), report.number("hashslot_memory_for_save")
        if 0 < limit_bytes < needed_bytes:
            safe_mib = report.number("hashslot_safe_maxmemory") >> 20
            yield Finding(
                Severity.WARNING,
                f"{report.node.address} has a memory limit of {limit_bytes >> 20} MB, "
                f"but a save or full sync can need {needed_bytes >> 20} MB",
                "a save or fragmentation can double the data, so raise the limit of its container or service"
                + (f", or set maxmemory to at most {safe_mib}mb" if safe_mib else ""),
            )


def large_clients(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the clients that hold much of a node's memory. Replication links are no such clients."""
    for report in reports:
        for client in report.clients:
            size, address = int(client.get("tot-mem", 0)), report.node.address
            if is_much_memory(size, report.fields) and not {"M", "S"} & set(client["flags"]):
                text = (
                    f"the client {client['name'] or 'without a name'} at {client['addr']} holds {short_bytes(size)} "
                    f"on {address}, of which {short_bytes(int(client['omem']))} are unread replies"
                )
                advice = "make it read its replies and send less at once, set maxmemory-clients, or disconnect it"
                command = redis_cli(address, "CLIENT", "KILL", "ID", int(client["id"]))
                yield Finding(Severity.WARNING, printable_name(text), advice, (command,), (address,))


def unbounded_replies(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the caches in which replies that wait for slow clients can displace all keys."""
    exposed = [
        str(report.node.address)
        for report in reports
        if report.number("maxmemory")
        and report.text("maxmemory_policy") not in ("", "noeviction")
        and report.settings.get("maxmemory-clients") == "0"
    ]
    if exposed:
        others = f" and {len(exposed) - 1} more" if len(exposed) > 1 else ""
        yield Finding(
            Severity.WARNING,
            f"slow readers can make {exposed[0]}{others} evict all keys, because replies count towards maxmemory",
            "set maxmemory-clients 10% on all nodes, which disconnects the largest clients instead",
        )


def sync_obstacles(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the replicas that cannot connect to their master, even if they are still connected, or the reverse."""
    access = {one.node.node_id: Access({**one.settings, **one.login_settings}, one.users) for one in reports}
    addresses = {report.node.node_id: report.node.address for report in reports}
    for report in reports:
        node = report.node
        if obstacle := report.text("refill_obstacle"):
            yield Finding(
                Severity.WARNING,
                f"after a restart, {node.address} would be unable to take the data of its replicas: {obstacle}",
                "allow it +replicaof"
                if "REPLICAOF" in obstacle
                else "set masterauth, and masteruser if needed, on all nodes",
                nodes=(node.address,),
            )
        if node.master_id in access and (cause := sync_obstacle(access[node.node_id], access[node.master_id])):
            verb = "cannot reconnect to" if report.text("master_link_status") == "up" else "cannot sync from"
            yield Finding(
                Severity.ERROR,
                f"the replica {node.address} {verb} {addresses[node.master_id]}: {cause}",
                "correct that on all nodes, because any node can become a replica",
                nodes=(node.address,),
            )
