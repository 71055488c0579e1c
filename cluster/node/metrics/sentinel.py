"""The metrics that redis_exporter 1.45 reports only for a Sentinel."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.node.metrics.page import Page, labels
from cluster.node.monitoring.info import section_fields
from cluster.node.sentinel.commands import INFO_SECTIONS, quorum_report
from cluster.node.sentinel.replies import info_fields, status_of
from cluster.sentinel.operations import usable_sentinels

if TYPE_CHECKING:
    from cluster.node.sentinel.adapter import SentinelAdapter
    from cluster.node.server import Server


def all_info_fields(server: Server) -> dict[str, str]:
    fields: dict[str, str] = {}
    for section in INFO_SECTIONS:
        fields.update(section_fields(server, section))
    return fields | {field: str(value) for field, value in info_fields(server.sentinel.engine.ctx)}


def add_monitored_masters(page: Page, sentinel: SentinelAdapter) -> None:
    state = sentinel.state
    found: dict[str, dict[str, float]] = {}
    for master in state.masters.values():
        master_labels = {
            "master_name": master.name,
            "master_address": f"{state.shown(master.address)}:{master.address.port}",
        }
        which, status = labels(**master_labels), status_of(master)
        has_quorum, message = quorum_report(usable_sentinels(sentinel.engine.ctx, master), master)
        for name, series, value in (
            ("status", labels(**master_labels, master_status=status), status == "ok"),
            ("slaves", which, len(master.replicas)),
            ("sentinels", which, len(master.sentinels) + 1),
            ("ok_slaves", which, sum(not each.is_down for each in master.replicas.values())),
            ("ok_sentinels", which, sum(not each.is_down for each in master.sentinels.values()) + 1),
            ("ckquorum_status", labels(master_name=master.name, message=message.decode()), has_quorum),
        ):
            found.setdefault(name, {})[series] = value
    for name, values in found.items():
        page.add(f"redis_sentinel_master_{name}", f"The {name.replace('_', ' ')} of a monitored master.", values)
