"""The findings of ``doctor`` that are typical of containers: changed addresses, and memory limits."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cluster.admin.inspection.doctor_diagnostics import Diagnostics, Finding, Severity
from cluster.base.shell_commands import Placeholder, cli_command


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
