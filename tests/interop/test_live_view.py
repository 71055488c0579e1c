"""What ``watch`` sees of real clusters and Sentinel sets, and what a page gets of that."""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials
from cluster.admin.watch.live_model import LiveModel
from cluster.admin.watch.live_poller import Poller
from cluster.admin.watch.live_sentinels import SentinelModel
from cluster.admin.watch.live_text import verdict
from tests.support import processes
from tests.support.clusters import ClusterFixture
from tests.support.live_view import printed_url
from tests.support.ports import lease_port
from tests.support.sentinels import LONG_DOWN_AFTER, NAME, SentinelGroup
from tests.support.servers import REPOSITORY, Kind, RealRedis
from tests.support.waiting import PATIENCE, eventually

pytestmark = pytest.mark.real_redis


@pytest.mark.parametrize("servers", ["ours", "real"])
def test_a_failover_is_seen(servers: Kind) -> None:
    with ClusterFixture(masters=3, replicas=1, kind=servers) as cluster:
        cluster.prevent_failovers()
        old, new = cluster.nodes[0], cluster.nodes[3]
        model = LiveModel(Address("127.0.0.1", old.port))

        async def watch_until(text: str) -> None:
            asked = False
            poller = Poller(Credentials())
            deadline = time.monotonic() + PATIENCE
            while not any(text in event.text for event in model.report().events):
                assert time.monotonic() < deadline, (text, model.report().events)
                model.update(await poller.ask(model.addresses(), 5.0), time.time_ns() // 1_000_000)
                if len(model.picture.nodes) == 6 and not asked:
                    asked = new.call("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"  # Needs no votes.
            poller.close()

        asyncio.run(watch_until(f"127.0.0.1:{new.port} took over from 127.0.0.1:{old.port}"))
        shards = model.picture.shards()
        assert sum(shard.master.slot_count for shard in shards) == 16384
        assert {node.address.port for node in model.picture.nodes.values()} == {node.port for node in cluster.nodes}


def test_a_server_that_disconnects_its_clients_still_answers() -> None:
    async def ask_twice() -> None:
        poller = Poller(Credentials())
        for _ in range(2):
            assert await poller.ask([Address("127.0.0.1", server.port)], PATIENCE)
            server.call("CLIENT", "KILL", "TYPE", "normal")
        poller.close()

    with RealRedis() as server:
        asyncio.run(ask_twice())


def look_until(model: LiveModel, condition: Callable[[], bool]) -> None:
    async def look() -> bool:
        poller = Poller(Credentials())
        model.update(await poller.ask(model.addresses(), PATIENCE), time.time_ns() // 1_000_000)
        poller.close()
        return condition()

    eventually(lambda: asyncio.run(look()))


@pytest.mark.parametrize("servers", ["ours", "real"])
def test_a_sentinel_set_is_seen(servers: Kind) -> None:
    with SentinelGroup(sentinels=[servers] * 3, nodes=["real"] * 2, sentinel_lines=[LONG_DOWN_AFTER]) as group:
        model = SentinelModel(Address("localhost", group.sentinels[0].port))

        def see(state: str) -> None:
            look_until(model, lambda: verdict(model.picture)[0] == state)

        see("serving")
        assert (len(model.picture.nodes), len(model.picture.sentinels())) == (2, 3)
        group.sentinels[0].kill9()
        group.sentinels[1].kill9()
        see("too few Sentinels for a failover")
        assert f"Sentinel {group.sentinels[1].address} does not answer" in [event.text for event in model.events]
        master = group.node_at(model.picture.masters()[0].address.port)
        master.call("CONFIG", "SET", "requirepass", "unknown")
        look_until(model, lambda: model.picture.nodes[master.address].is_locked)
        master.kill9()
        see(f"no reachable master for {NAME}")


def test_a_new_page_knows_all_nodes_and_earlier_events_without_the_contact(tmp_path: Path) -> None:
    pytest.importorskip("textual_serve")
    import aiohttp

    lease = lease_port()

    async def read_index() -> str:
        async with aiohttp.ClientSession() as session, session.get(url) as response:
            return await response.text()

    async def read_page(*expected: str) -> None:
        drawn = b""
        async with aiohttp.ClientSession() as session, session.ws_connect(f"{url}ws?width=200&height=60") as page:
            while not all(text.encode() in drawn for text in expected):
                drawn += await page.receive_bytes(timeout=PATIENCE)

    with ClusterFixture(masters=3, replicas=0, kind="real") as cluster:
        cluster.prevent_failovers()
        contact = cluster.nodes[0]
        words = [str(REPOSITORY / "tools" / "redis_cluster_cli.py"), "watch", contact.address, "--web"]
        server = processes.spawn(
            [sys.executable, *words, "--port", str(lease.port)], cwd=tmp_path, log=tmp_path / "log"
        )
        try:
            url = printed_url(tmp_path / "log")
            index = eventually(lambda: asyncio.run(read_index()), ignore=(OSError,))
            assert f"<title>Hashslot: {contact.address}</title>" in index
            asyncio.run(read_page("serving"))
            contact.kill9()
            asyncio.run(read_page("2 of 3 nodes", "without a reachable master", f"{contact.address} does not answer"))
        finally:
            processes.end(server)
            lease.release()
