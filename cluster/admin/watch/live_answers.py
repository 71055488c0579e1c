"""The replies of a server to the polling requests of ``watch``, as values."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import info_fields
from cluster.admin.inspection.history_merge import EventReport
from cluster.admin.nodes.node_table import NodeRow, parse_nodes
from cluster.admin.slots.migration_jobs import Job

_USED_FIELD = re.compile(
    r"\n(hashslot_version|valkey_version|run_id|connected_clients|used_memory|maxmemory|loading"
    r"|total_commands_processed|role|master_link_status|slave_repl_offset|master_repl_offset|cluster_enabled"
    r"|sentinel_masters|db\d+):([^\r\n]*)"
)


def used_fields(info: str) -> dict[str, str]:
    """Return the fields of INFO that ``watch`` reads. Parsing all 200 would take a quarter of its CPU time."""
    return dict(_USED_FIELD.findall(f"\n{info}"))


@attrs.frozen
class Instance:
    """A master, replica or Sentinel, as a Sentinel describes it."""

    address: Address
    run_id: str = ""
    flags: tuple[str, ...] = ()
    is_link_up: bool = False  # Of a replica, to its master.

    @classmethod
    def parse(cls, fields: Mapping[str, str]) -> Instance:
        address = Address(fields["ip"], int(fields["port"]))
        flags = tuple(fields["flags"].split(","))
        return cls(address, fields["runid"], flags, fields.get("master-link-status") == "ok")


@attrs.frozen
class Monitored:
    """The report of one Sentinel on one master."""

    name: str
    quorum: int
    config_epoch: int
    master: Instance
    replicas: tuple[Instance, ...]
    sentinels: tuple[Instance, ...]  # The other Sentinels.


@attrs.frozen
class Answer:
    """The replies of one server in one polling round."""

    info: Mapping[str, str]  # See used_fields. Empty if the server refused the login.
    at_ms: int  # Unix time.
    cluster_info: Mapping[str, str] = attrs.field(factory=dict)
    rows: tuple[NodeRow, ...] = ()  # Empty outside of cluster mode, and unless the node is in the sample.
    sentinel_id: str = ""
    monitored: tuple[Monitored, ...] = ()
    jobs: tuple[Job, ...] | None = None  # The atomic slot migrations of a master; None: it was not asked.
    event_report: EventReport | None = None  # None: the node gives no events.

    @classmethod
    def parse(cls, texts: Sequence[str], at_ms: int) -> Answer:
        """Parse the replies to INFO, CLUSTER INFO and CLUSTER NODES. Raises ValueError for any other replies."""
        info, cluster_info, nodes = texts
        return cls(used_fields(info), at_ms, info_fields(cluster_info), tuple(parse_nodes(nodes)))

    @property
    def myself(self) -> NodeRow:
        return next(row for row in self.rows if row.is_myself)

    @property
    def is_cluster_node(self) -> bool:
        return self.info.get("cluster_enabled") == "1"

    @property
    def poll_request_count(self) -> int:
        """The number of requests that a master or replica has counted for this answer."""
        return (3 if self.rows else 1) + (self.jobs is not None) + (self.event_report is not None)

    def number(self, field: str) -> int:
        """Return a numeric field of INFO; 0 if it is missing."""
        text = self.info.get(field, "")
        return int(text) if text.isdecimal() and len(text) <= 20 else 0
