"""The live view for a pipe or a file: plain lines, without escape codes."""

from __future__ import annotations

from collections.abc import AsyncIterator

from cluster.admin.console import Console
from cluster.admin.watch.live_model import Event, Report
from cluster.admin.watch.live_text import headline, time_text
from cluster.base.clock import unix_ms

_COLUMNS = 200


async def print_reports(console: Console, reports: AsyncIterator[Report]) -> None:
    """Print the new events and the headline of each report. Raises OSError when the output cannot be written."""
    printed: set[Event] = set()
    async for report in reports:
        for event in report.events:
            if event not in printed:
                console.line(f"{time_text(event.at_ms)} {event.text}")
        printed = set(report.events)
        state = "".join(text for text, _style in headline(report.picture, _COLUMNS))
        console.line(f"{time_text(unix_ms())} {state.strip(' ●').replace(' ·', ',')}")
        console.flush()
        if console.output_error is not None:
            raise console.output_error
