"""The live view in a browser: textual-serve runs ``live_screen`` once for each open page.

This process asks the nodes, also while no page is open. So a new page has all nodes and all earlier events, and the
nodes' load does not grow with the number of pages.

Only those who know the random token in the printed URL can open the view, so other local users cannot.

Pages of other web sites cannot open the view. Browsers send the origin of a request, and only the page of this server
is accepted. A site can also point its own name at this machine (DNS rebinding), so ``Host`` is checked too. The page
loads nothing from other servers.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import pickle
import re
import socket
import sys
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from aiohttp import web
from textual_serve.server import Server

import cluster
from cluster.admin.address import Address
from cluster.admin.console import Console
from cluster.admin.printable import printable_name
from cluster.admin.watch.live_model import Report
from cluster.base.machine import MACHINE
from cluster.base.shell_commands import shell_command

_FOREIGN_STYLESHEET = re.compile(r'<link\s[^>]*href="https?://[^>]*>')
_TEMPLATE = "app_index.html"
_HEAD = """
<title>{{ application.name | e }}</title>
<meta name="viewport" content="width=device-width, initial-scale=1">
<style>body { background: #14171c; overflow: hidden; } .intro { max-width: 80vw; }</style>
</head>"""
_SMALL_FONT = """
<script>
  if (innerWidth < 600 && !location.search.includes("fontsize"))
    document.getElementById("terminal").dataset.fontSize = 12;
</script>
</body>"""


def serve(console: Console, contact: Address, reports: AsyncIterator[Report], host: str, port: int) -> None:
    """Serve the view until Ctrl-C."""
    os.environ["PYTHONPATH"] = os.pathsep.join(
        filter(None, (str(Path(cluster.__file__).parents[1]), os.environ.get("PYTHONPATH")))
    )
    with tempfile.TemporaryDirectory(prefix="hashslot-watch-") as directory:
        server = LiveServer(Feed(reports, f"{directory}/reports"), host, port, printable_name(f"Hashslot: {contact}"))
        page = (Path(server.templates_path) / _TEMPLATE).read_text()
        page = page.replace("</head>", _HEAD).replace("</body>", _SMALL_FONT)
        (Path(directory) / _TEMPLATE).write_text(_FOREIGN_STYLESHEET.sub("", page))
        server.templates_path = Path(directory)
        url = f"http://{f'[{host}]' if ':' in host else host}:{port}/{server.token}/"
        console.line(f"Open {url} in a browser. Press Ctrl-C to stop.")
        console.flush()
        server.serve()


class Feed:
    """The Unix socket from which the process of each page reads the latest report."""

    def __init__(self, reports: AsyncIterator[Report], path: str) -> None:
        self.path = path
        self._reports = reports
        self._latest = b""
        self._pages: set[asyncio.StreamWriter] = set()

    async def run(self) -> None:
        """Send each report to all pages. If the reports end, so do the pages: none shows an old state as current."""
        listener = await asyncio.start_unix_server(self._add_page, self.path)
        try:
            async for report in self._reports:
                data = pickle.dumps(report)
                self._latest = len(data).to_bytes(4) + data
                self._pages = {page for page in self._pages if not page.is_closing()}
                for page in self._pages:
                    if not page.transport.get_write_buffer_size():  # A slow page skips reports.
                        page.write(self._latest)
        finally:
            listener.close()
            for page in self._pages:
                page.close()

    def _add_page(self, _reader: asyncio.StreamReader, page: asyncio.StreamWriter) -> None:
        self._pages.add(page)
        page.write(self._latest)


class LiveServer(Server):
    """The server of textual-serve, which works under any address by which the browser reaches it."""

    def __init__(self, feed: Feed, host: str, port: int, title: str) -> None:
        # With exec, no shell stands between this process and the view. -P ignores a cluster.py in the working
        # directory.
        words = ["exec", sys.executable, "-P", "-m", "cluster.admin.watch.live_screen", feed.path, str(os.getpid())]
        super().__init__(shell_command(*words), host=host, port=port, title=title)
        self._feed = feed
        self.token = MACHINE.process.random_bytes(16).hex()

    async def _make_app(self) -> web.Application:
        """Serve everything below the token. A cookie would also go to other users' servers on this host."""
        app = web.Application()
        app.add_subapp(f"/{self.token}", await super()._make_app())
        return app

    def initialize_logging(self) -> None:
        """Print nothing for each request."""

    async def on_startup(self, app: web.Application) -> None:
        """Begin to ask the nodes, and print no logo."""
        self._feeding = asyncio.create_task(self._feed.run())

    async def on_shutdown(self, app: web.Application) -> None:
        self._feeding.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._feeding

    async def handle_index(self, request: web.Request) -> Any:
        self.public_url = f"{request.scheme}://{self._public_host(request)}"
        return await super().handle_index(request)

    async def handle_websocket(self, request: web.Request) -> web.WebSocketResponse:
        host, origin = self._public_host(request), request.headers.get("Origin")
        if origin is not None and urlsplit(origin).netloc != host:
            raise web.HTTPForbidden(text="This page belongs to another server.")
        return await super().handle_websocket(request)

    def _public_host(self, request: web.Request) -> str:
        """Return the host in the browser's address bar. Raises HTTPForbidden if ``Host`` is not this server's."""
        if not is_own_host(request.host, self.host):
            raise web.HTTPForbidden(
                text="Use this server's IP address, or the name given to --bind. "
                "A proxy must send that as Host, and its own name as X-Forwarded-Host."
            )
        return request.headers.get("X-Forwarded-Host", request.host)


def is_own_host(header: str, bound_host: str) -> bool:
    """Return whether the header ``Host`` has an IP address, or a name that no other web site can own."""
    try:
        name = (urlsplit(f"//{header}").hostname or "").removesuffix(".")
        if name not in ("localhost", bound_host.lower(), socket.gethostname().lower()):
            ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
