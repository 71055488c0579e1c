"""``watch`` on a screen and in a browser: the panels are filled, a missing Textual is explained."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from cluster.admin.address import Address
from cluster.admin.commands import run_watch
from cluster.admin.connection import Credentials
from cluster.admin.errors import Refused
from cluster.admin.watch.live_model import LiveModel, Report
from cluster.admin.watch.live_poller import Poller, watch
from hashslot.ports import lease_ports
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import person_at
from tests.support.live_view import printed_url
from tests.support.ports import ALL_ADDRESSES, lease_port
from tests.support.processes import kill, lives, spawn
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually
from tools.redis_cluster_cli import parse


def three_masters(port: int = 7000) -> ModelCluster:
    cluster = ModelCluster()
    node = cluster.add("127.0.0.1", port)
    cluster.form({str(node.address): range(16384)})
    node.data = {b"%d" % number: b"" for number in range(7)}
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("size", [(52, 56), (80, 24), (200, 60)])
def test_the_panels_show_a_cluster(size: tuple[int, int]) -> None:
    pytest.importorskip("textual")
    from textual.widgets import Static

    from cluster.admin.watch.live_screen import LiveView

    lease = lease_port()
    cluster = three_masters(lease.port)

    async def one_report() -> AsyncIterator[Report]:
        async with aclosing(watch(LiveModel(Address("127.0.0.1", lease.port)), Poller(Credentials()))) as reports:
            while not (report := await anext(reports)).picture.nodes:
                pass
        yield report
        await asyncio.Event().wait()

    async def look() -> list[str]:
        app = LiveView(one_report())
        async with app.run_test(size=size) as pilot:
            while f"{lease.port}" not in str(app.query_one("#map", Static).content):
                await asyncio.sleep(0.01)
            await pilot.pause()
            app.draw()
            shown = [str(app.query_one(name, Static).content) for name in ("#headline", "#map", "#node-table")]
            await pilot.press("q")
        return shown

    try:
        with cluster.serve():
            headline, slots, table = asyncio.run(look())
    finally:
        lease.release()
    assert "serving, 1 master without replica · 1 node" in headline
    assert f"{lease.port}" in slots
    assert len(slots.splitlines()[0]) == size[0] - 2
    assert f"■ {'127.0.0.1:' if size[0] >= 80 else ''}{lease.port} " in table and " 16384 " in table


def test_a_missing_textual_is_explained_in_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.admin.console.Console.has_screen", True)
    monkeypatch.setitem(sys.modules, "textual", None)
    monkeypatch.setitem(sys.modules, "textual.app", None)
    monkeypatch.delitem(sys.modules, "cluster.admin.watch.live_screen", raising=False)
    _, arguments = parse(["watch", "127.0.0.1:7000"])

    with pytest.raises(Refused, match="pip install textual textual-serve"):
        run_watch(person_at(three_masters()).context, arguments)


def test_pages_of_other_sites_are_refused() -> None:
    pytest.importorskip("textual_serve")
    from aiohttp import web
    from aiohttp.test_utils import make_mocked_request

    from cluster.admin.watch.live_web import Feed, LiveServer

    async def open_socket(origin: str) -> Any:
        request = make_mocked_request("GET", "/ws", {"Host": "127.0.0.1:8000", "Origin": origin})
        return await LiveServer(Feed(None, "unused"), "127.0.0.1", 8000, "").handle_websocket(request)

    with pytest.raises(web.HTTPForbidden):
        asyncio.run(open_socket("http://elsewhere.example"))


@pytest.mark.parametrize("handler", ["handle_index", "handle_websocket"])
def test_watch_web_refuses_the_host_of_a_dns_rebinding(handler: str) -> None:
    pytest.importorskip("textual_serve")
    from aiohttp import web
    from aiohttp.test_utils import make_mocked_request

    from cluster.admin.watch.live_web import Feed, LiveServer, is_own_host

    async def ask(host: str) -> Any:
        headers = {"Host": host, "Origin": f"http://{host}", "X-Forwarded-Host": host}
        server = LiveServer(Feed(None, "unused"), "127.0.0.1", 8000, "")
        return await getattr(server, handler)(make_mocked_request("GET", "/", headers))

    for host in ("elsewhere.example:8000", "127.0.0.1.elsewhere.example", "localhost.example", "["):
        with pytest.raises(web.HTTPForbidden):
            asyncio.run(ask(host))
    assert all(is_own_host(host, "Watch.lan") for host in ("localhost:80", "10.1.1.1", "[::1]:80", "watch.lan:80"))


def test_watch_web_serves_nothing_without_the_token_of_its_url() -> None:
    pytest.importorskip("textual_serve")
    from aiohttp.test_utils import make_mocked_request

    from cluster.admin.watch.live_web import Feed, LiveServer

    server, other = (LiveServer(Feed(None, "unused"), "127.0.0.1", 8000, "") for _ in range(2))

    async def is_served(path: str) -> bool:
        app = await server._make_app()
        return (await app.router.resolve(make_mocked_request("GET", path))).http_exception is None

    for path in ("/", "/ws"):
        assert asyncio.run(is_served(f"/{server.token}{path}"))
        assert not asyncio.run(is_served(path))
        assert not asyncio.run(is_served(f"/{other.token}{path}"))


@pytest.mark.slow
@pytest.mark.linux
def test_the_view_of_a_page_ends_when_the_server_is_killed(tmp_path: Path) -> None:
    pytest.importorskip("textual_serve")
    import aiohttp

    ports = lease_ports(2, ALL_ADDRESSES)
    node_port, web_port = ports[0], ports[1]
    cli = str(REPOSITORY / "tools" / "redis_cluster_cli.py")
    words = ("watch", f"127.0.0.1:{node_port}", "--web", "--port", str(web_port))

    async def open_page_and_kill_server() -> list[int]:
        """Return the processes that the server had started for the page."""
        url = f"{printed_url(tmp_path / 'log')}ws?width=80&height=24"
        async with aiohttp.ClientSession() as session, session.ws_connect(url) as page:
            await page.receive_bytes(timeout=60)  # The view has drawn something.
            views = Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text().split()
            # The view must end by itself. A wait for the server would kill its process group.
            os.kill(server.pid, signal.SIGKILL)
            eventually(lambda: not lives(server.pid))
        return [int(pid) for pid in views]

    with three_masters(node_port).serve():
        server = spawn([sys.executable, cli, *words], cwd=tmp_path, log=tmp_path / "log")
        try:
            eventually(lambda: socket.create_connection(("127.0.0.1", web_port), 1).close() is None)
            (view,) = asyncio.run(open_page_and_kill_server())
            eventually(lambda: not lives(view))
        finally:
            kill(server)
            ports.release()
