"""The decisions of ``rolling-restart``: the order of its steps, and the states in which it takes none."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from cluster.admin.errors import UsageError
from cluster.admin.membership.shutdown_plan import Blocker, Report, unrest
from cluster.admin.nodes.node_config import unsaved_in
from cluster.shell_commands import Placeholder, cli_command

_SHORT_ID: Final = 8


class Step(NamedTuple):
    action: Literal["restart", "promote"]
    node_id: str


class Origin(NamedTuple):
    """The time at which the first run began, and the masters that it found. ``--resume`` passes them to a later run."""

    unix_s: int
    masters: tuple[str, ...]  # Their ids, or the beginnings of these.

    @classmethod
    def parse(cls, text: str) -> Origin:
        time, *masters = text.split(",")
        if not (time.isdecimal() and len(time) <= 12 and masters and all(len(one) == _SHORT_ID for one in masters)):
            raise UsageError("[ERR] --resume takes the value that an earlier run has printed.")
        return cls(int(time), tuple(masters))

    def __str__(self) -> str:
        return ",".join([str(self.unix_s), *(node_id[:_SHORT_ID] for node_id in self.masters)])

    def has_restarted(self, report: Report, now_unix_s: int) -> bool:
        """Return whether the node has started since. Both times are rounded, so a doubtful node restarts again."""
        return int(report.fields.get("uptime_in_seconds", now_unix_s)) + 1 < now_unix_s - self.unix_s


def plan_steps(pending: Sequence[str], successors: Mapping[str, str], first_masters: Collection[str]) -> list[Step]:
    """Return the steps that restart the ``pending`` nodes, and end with the ``first_masters``.

    ``successors`` has the replica to promote for each master with slots that has to step down. The replicas restart
    first, because a new version can replicate from an old one, but not always the reverse. Each master takes its role
    back before the next one steps down, so that the masters never gather on one host.
    """
    steps = [Step("restart", node_id) for node_id in pending if node_id not in successors]
    for master in sorted(successors, key=lambda node_id: node_id in first_masters):
        steps.append(Step("promote", successors[master]))
        if master in pending:
            steps.append(Step("restart", master))
        if master in first_masters:
            steps.append(Step("promote", master))
    return steps


def obstacles(reports: Sequence[Report]) -> Iterator[Blocker]:
    """Find the reasons why the cluster could not spare a node now, apart from replicas that lag."""
    yield from unrest(reports)
    for report in reports:
        if report.fields.get("cluster_state") != "ok":
            yield Blocker(f"{report.address} reports that the cluster is down", is_transient=True)
        if report.myself.slot_ranges and report.fields.get("durable_silent_members"):
            yield Blocker(f"{report.address} lacks a member of its durable shard", is_transient=True)
        if unlinked := [row.name for row in report.rows if not row.is_connected]:  # Its vote would not arrive.
            yield Blocker(f"{unlinked[0]} is not connected to all nodes", is_transient=True)


def unsaved_settings(reports: Sequence[Report]) -> Iterator[Blocker]:
    """Find the nodes whose restart would undo changes to their settings or users."""
    save = cli_command("config", "set", reports[0].address, Placeholder("name"), Placeholder("value"))
    for report in reports:
        if names := unsaved_in(report.fields):
            yield Blocker(
                f"a restart of {report.address} would undo changes to {', '.join(sorted(names))}",
                f"Save users with ACL SAVE or CONFIG REWRITE, and settings with:\n  {save}\n"
                "Or change the configuration yourself, and add --allow-unsaved.",
            )


def caution(master: Report, replica_count: int, min_replicas: int) -> str:
    """Return what a shard lacks while one of its nodes restarts, as the end of a sentence; or nothing."""
    if replica_count <= min_replicas:
        return "refuses writes, because of min-replicas-to-write"
    if replica_count == 1 and master.fields.get("durable_members"):
        return "has no majority, and stops serving"
    if replica_count == 1 and master.fields.get("aof_enabled") == "0":
        return "has neither a replica nor an append-only file, so a crash would lose writes"
    return ""


def vote_delay_s(master: Report, reports: Sequence[Report], node_timeout_ms: int) -> int:
    """Return the time for which Redis may refuse to replace a master, whose clients would wait in vain meanwhile.

    Redis votes against a master once in two node timeouts. If this one was elected after its start, an earlier run may
    have had such a vote just before that start.
    """
    has_redis_voter = any(one.myself.slot_ranges and "hashslot_version" not in one.fields for one in reports)
    if not has_redis_voter or "cluster_stats_messages_auth-req_sent" not in master.fields:
        return 0
    return max(2 * node_timeout_ms // 1000 + 1 - int(master.fields["uptime_in_seconds"]), 0)
