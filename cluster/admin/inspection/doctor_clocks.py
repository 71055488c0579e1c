"""The examination of the nodes' wall clocks by ``doctor``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cluster.admin.inspection.doctor_diagnostics import Diagnostics, Finding, Severity


def clock_differences(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Report the two clocks that are furthest apart. Keys expire early when they move to the node that is ahead."""
    clocks = {report.node.address: report.clock for report in reports if report.clock is not None}
    if not clocks:
        return
    ahead = max(clocks, key=lambda address: clocks[address].least_ms)
    behind = min(clocks, key=lambda address: clocks[address].most_ms)
    if lead_ms := clocks[ahead].lead_ms(clocks[behind]):
        yield Finding(
            Severity.WARNING,
            f"the clock of {ahead} is {lead_ms / 1000:.0f} seconds ahead of {behind}, so a failover or a slot "
            "migration can make keys expire early or late",
            "synchronise the clocks of all machines, for example with NTP",
        )
