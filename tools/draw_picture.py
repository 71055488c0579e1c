"""Draw the picture of README.md: ``redis-cluster-cli watch`` just after a failover. ``make picture`` runs this.

Six real nodes run on the ports 7000 to 7005. A client writes all the time, and the first master is killed.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from redis.exceptions import RedisClusterException, RedisError

import hashslot
from cluster.admin.address import Address
from cluster.admin.connection import Credentials
from cluster.admin.watch.live_model import LiveModel, Report
from cluster.admin.watch.live_poller import Poller, watch
from cluster.admin.watch.live_screen import LiveView
from cluster.base.shell_commands import cli_command

_PORT: Final = 7000
_COLUMNS_AND_ROWS: Final = (96, 28)
_ROUNDS_BEFORE, _ROUNDS_AFTER = 45, 6
_PATIENCE_S: Final = 120


def _write(cluster: hashslot.Cluster, is_done: threading.Event) -> None:
    client = cluster.client()
    for number in itertools.count():
        with contextlib.suppress(RedisError, RedisClusterException):
            client.set(f"order:{number}", "paid")
        if is_done.wait(0.01):
            return


async def _screenshot(cluster: hashslot.Cluster) -> str:
    view = LiveView(watch(LiveModel(Address(cluster.host, _PORT + 1)), Poller(Credentials())))
    async with asyncio.timeout(_PATIENCE_S), view.run_test(size=_COLUMNS_AND_ROWS) as pilot:

        async def wait_for(condition: Callable[[Report], bool]) -> None:
            while view.report is None or not condition(view.report):
                await pilot.pause(0.2)
            await pilot.pause()

        await wait_for(lambda report: len(report.history) >= _ROUNDS_BEFORE)
        cluster.kill(cluster.nodes[0], noticed=False)
        await wait_for(lambda report: len(report.history) >= _ROUNDS_BEFORE + _ROUNDS_AFTER)
        await wait_for(lambda report: all(master.is_working for master in report.picture.masters()))
        return view.export_screenshot(title=cli_command("watch", f"{cluster.host}:{_PORT + 1}"))


def _with_local_fonts(svg: str) -> str:
    """Replace the font that the picture would load from the internet."""
    return re.sub(r"@font-face \{.*?\}", "", svg, flags=re.S).replace("Fira Code", "DejaVu Sans Mono, Menlo, Consolas")


def main(path: Path) -> None:
    with hashslot.Cluster(port=_PORT, directives={"cluster-crash-timeout": 500}) as cluster:
        is_done = threading.Event()
        writer = threading.Thread(target=_write, args=(cluster, is_done))
        writer.start()
        try:
            svg = asyncio.run(_screenshot(cluster))
        finally:
            is_done.set()
            writer.join()
    path.write_text(_with_local_fonts(svg))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
