"""The decisions of ``rolling-restart``: the order of its steps, and the states in which it takes none."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from cluster.admin.errors import UsageError
from cluster.admin.membership.shutdown_plan import Blocker, Report, by_names, unrest
from cluster.admin.nodes.node_config import unsaved_in
from cluster.base.shell_commands import Placeholder, cli_command

SAFE_SETTINGS: Final = {"appendonly": "yes", "appendfsync": "always"}
"""For a master whose only replica restarts. With everysec, even a crash of the process can lose writes."""
_PROGRESS: Final = re.compile(r"(\w{8}(?:,\w{8})*)(?::(\w{40}))?(?:\+(\w{8})\+(yes|no)\+(always|everysec|no))?")


class Step(NamedTuple):
    action: Literal["restart", "promote"]
    node_id: str


class Progress(NamedTuple):
    """The masters that the first run has found, and the last node that has restarted. ``--resume`` passes them on.

    That node is enough, because the order is fixed. The replicas are first, since a new version can replicate from an
    old one, but not always the reverse.
    """

    masters: tuple[str, ...]  # Their ids, or the beginnings of these.
    last_id: str = ""
    undo: tuple[str, ...] = ()  # While a master has SAFE_SETTINGS: the beginning of its run id, and its own values.

    @classmethod
    def parse(cls, text: str) -> Progress:
        if not (found := _PROGRESS.fullmatch(text)):
            raise UsageError("[ERR] --resume takes the value that an earlier run has printed.")
        return cls(tuple(found[1].split(",")), found[2] or "", tuple(filter(None, found.groups()[2:])))

    def __str__(self) -> str:
        ids = f"{','.join(node_id[:8] for node_id in self.masters)}:{self.last_id}".removesuffix(":")
        return "+".join([ids, *self.undo])

    def pending(self, node_ids: Iterable[str]) -> list[str]:
        """Return the nodes that have yet to restart, in their order."""

        def rank(node_id: str) -> tuple[bool, str]:
            return node_id.startswith(self.masters), node_id

        return sorted((node_id for node_id in node_ids if rank(node_id) > rank(self.last_id)), key=rank)


def plan_steps(pending: Sequence[str], stand_ins: Mapping[str, str], displaced: Sequence[str]) -> list[Step]:
    """Return the steps that restart the ``pending`` nodes, and end with the first masters.

    ``stand_ins`` has a replica for each pending first master, and ``displaced`` are those that are replicas now. Each
    master takes its role back before the next one steps down, so that the masters never gather on one host.
    """
    steps = [Step("promote", node_id) for node_id in displaced if node_id not in pending[:1]]
    for node_id in pending:
        if node_id in stand_ins and not (node_id == pending[0] and node_id in displaced):
            steps.append(Step("promote", stand_ins[node_id]))
        steps.append(Step("restart", node_id))
        if node_id in stand_ins:
            steps.append(Step("promote", node_id))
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
    for names, nodes in by_names(reports, lambda report: unsaved_in(report.fields) or ()):
        yield Blocker(
            f"a restart of {nodes} would undo changes to {', '.join(names)}",
            f"Save users with ACL SAVE or CONFIG REWRITE, and settings with:\n  {save}\n"
            "Or change the configuration yourself, and add --allow-unsaved.",
        )


def caution(master: Report, replica_count: int, min_replicas: int) -> str:
    """Return what a shard lacks while one of its nodes restarts, as the end of a sentence; or nothing."""
    if replica_count <= min_replicas:
        return "refuses writes, because of min-replicas-to-write"
    if replica_count == 1 and master.fields.get("durable_members"):
        return "has no majority, and stops serving"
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
