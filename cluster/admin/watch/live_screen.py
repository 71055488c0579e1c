"""The live view in a terminal, or with textual-serve in a browser.

Puts the text of ``live_text`` into panels. The reports come from ``live_poller``, or in a browser from ``live_web``.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import sys
import threading
import time
from collections.abc import AsyncIterator
from typing import ClassVar

from rich.text import Text
from textual.app import App, ComposeResult
from textual.binding import BindingType
from textual.containers import Container, VerticalScroll
from textual.widgets import Footer, Static

from cluster.admin.amounts import short_bytes, short_count
from cluster.admin.watch import live_text
from cluster.admin.watch.live_model import Report
from cluster.admin.watch.live_text import Line

_WIDE_COLUMNS, _TALL_ROWS = 130, 40
_SERVER_POLL_S = 0.5
_CURVES = {  # By field of Totals: the title, and the format of a value.
    "requests_per_s": ("requests/s", short_count),
    "client_count": ("clients", short_count),
    "memory_bytes": ("memory", short_bytes),
}


class Panel(Static):
    def on_resize(self) -> None:
        assert isinstance(self.app, LiveView)
        self.app.call_after_refresh(self.app.draw)


class LiveView(App[None]):
    """The screen: slots or Sentinels at the top, then nodes and curves, and the timeline below or beside them."""

    ENABLE_COMMAND_PALETTE = False
    HORIZONTAL_BREAKPOINTS = [(0, "-narrow"), (_WIDE_COLUMNS, "-wide")]  # noqa: RUF012 - declared so by Textual.
    VERTICAL_BREAKPOINTS = [(0, "-short"), (_TALL_ROWS, "-tall")]  # noqa: RUF012
    BINDINGS: ClassVar[list[BindingType]] = [("q", "quit", "Quit")]
    CSS = """
    Screen { background: #14171c; color: #d7dae0; }
    #headline { height: 1; }
    #map, #sentinels, #nodes, #events, .curve {
        border: round #3a404a; border-title-color: #8a8f98; scrollbar-size-vertical: 1;
    }
    #map, .curve { height: 4; }
    #sentinels { height: auto; max-height: 30%; display: none; }
    #panels { height: 1fr; layout: vertical; }
    #figures, #nodes { height: auto; }
    #events { height: 1fr; min-height: 4; }
    #client_count, #memory_bytes { display: none; }
    .-tall #map, .-tall .curve { height: 8; }
    .-wide #panels { layout: horizontal; }
    .-wide #figures { height: 1fr; width: 3fr; }
    .-wide #events { width: 2fr; }
    .-wide #requests_per_s { height: 2fr; }
    .-wide.-tall #client_count, .-wide.-tall #memory_bytes { display: block; height: 1fr; }
    Footer { background: #14171c; color: #8a8f98; }
    """

    def __init__(self, reports: AsyncIterator[Report]) -> None:
        super().__init__()
        self._reports = reports
        self.report: Report | None = None

    def compose(self) -> ComposeResult:
        yield Static(" Asking the servers…", id="headline")
        yield Panel(id="map")
        with VerticalScroll(id="sentinels"):
            yield Panel(id="sentinel-list")
        with Container(id="panels"):
            with Container(id="figures"):
                with VerticalScroll(id="nodes"):
                    yield Static(id="node-table")
                for field in _CURVES:
                    yield Panel(id=field, classes="curve")
            with VerticalScroll(id="events"):
                yield Static(id="timeline")
        yield Footer(show_command_palette=False)

    def on_mount(self) -> None:
        for name, title in (("map", "slots"), ("sentinels", "Sentinels"), ("nodes", "nodes"), ("events", "events")):
            self.query_one(f"#{name}").border_title = title
        self.run_worker(self.show_reports(), exit_on_error=True)

    def on_resize(self) -> None:
        self.call_after_refresh(self.draw)

    async def show_reports(self) -> None:
        """Draw each report and end the program after the last one."""
        async for report in self._reports:
            self.report = report
            self.draw()
        self.exit()

    def draw(self) -> None:
        """Fill the panels for the size that they have now."""
        if self.report is None or not self.is_running:
            return
        picture = self.report.picture
        self.query_one("#headline", Static).update(_text([live_text.headline(picture, self.size.width)]))
        slots, sentinels = self.query_one("#map", Static), self.query_one("#sentinel-list", Static)
        slots.display = picture.groups is None
        self.query_one("#sentinels").display = picture.groups is not None
        slots.update(_text(live_text.slot_map(picture, *slots.content_size)))
        sentinels.update(_text(live_text.sentinel_list(picture, self.size.width - 3)))
        nodes = self.query_one("#nodes")
        height = max(self.query_one("#panels").size.height * (70 if self.screen.has_class("-wide") else 58) // 100, 4)
        nodes.styles.max_height = height
        table = live_text.node_table(picture, nodes.content_size.width, height - 2)
        self.query_one("#node-table", Static).update(_text(table))
        for (field, (title, label)), colour in zip(_CURVES.items(), live_text.COLOURS, strict=False):
            panel = self.query_one(f"#{field}", Static)
            values = [getattr(totals, field) for totals in self.report.history]
            panel.border_title = f"{title}: {label(values[-1])}" if values else title
            panel.update(_text(live_text.curve(values, *panel.content_size, label, colour)))
        events = self.report.events
        clocks = [live_text.time_text(event.at_ms) for event in events]
        width = self.query_one("#events").content_size.width - 1  # The scroll bar may appear.
        lines = live_text.timeline(events, clocks, width) or [[("Nothing has happened yet.", live_text.FAINT)]]
        self.query_one("#timeline", Static).update(_text(lines))


def _text(lines: list[Line]) -> Text:
    """Convert lines to the text of a widget that does not wrap them."""
    text = Text(no_wrap=True, overflow="crop")
    for index, line in enumerate(lines):
        text.append("\n" if index else "")
        for part, style in line:
            text.append(part, style or None)
    return text


async def _reports_of_server(path: str) -> AsyncIterator[Report]:
    """Read the reports that live_web sends. Only this user can enter the directory of the socket."""
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        while True:
            length = int.from_bytes(await reader.readexactly(4))
            yield pickle.loads(await reader.readexactly(length))
    except asyncio.IncompleteReadError:
        return
    finally:
        writer.close()


def _end_with_server(server_pid: int) -> None:
    """End this process when its parent, the web server, has ended.

    Textual would try to write its last screen to the server, and wait forever. Standard input cannot signal the end,
    because Textual reads it, and poll() on macOS reports no hang-up for an empty event mask.
    """
    while os.getppid() == server_pid:
        time.sleep(_SERVER_POLL_S)
    os._exit(0)


if __name__ == "__main__":
    # live_web starts this for each page.
    threading.Thread(target=_end_with_server, args=[int(sys.argv[2])], daemon=True).start()
    LiveView(_reports_of_server(sys.argv[1])).run()
