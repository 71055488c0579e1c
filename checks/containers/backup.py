"""Types the Compose commands of the guide to point-in-time recovery, with a mistake between them."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from typing import Final

from checks.containers.guide import make_secrets
from checks.containers.workspace import COMPOSE_PROGRAM, DURABLE_SHARD, Container, Workspace, output
from checks.kubernetes.terminal import PAGE, blocks
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually

_FILE: Final = "examples/containers/backup.compose.yaml"
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")


def deleted_key_comes_back(space: Workspace) -> Iterator[str]:
    (block,) = blocks("Run it with Compose", page=PAGE.with_name("point-in-time.md"))
    export, up, listing, restore = block.splitlines()
    (space.directory / _FILE).write_text(space.adapted((REPOSITORY / _FILE).read_text()))
    login = ("--no-auth-warning", "-a", make_secrets(space), "-p", "6380")
    node, follower = (Container(f"{space.name}-{service}-1") for service in ("node-0", "backup"))

    def type_line(line: str) -> str:
        script = f"{export}\n{line.replace('docker compose', COMPOSE_PROGRAM)} </dev/null"
        variables = os.environ | {"COMPOSE_PROJECT_NAME": space.name}
        return output("bash", "-ec", script, cwd=(space.directory / DURABLE_SHARD).parent, env=variables)

    def reported_point_s() -> int:
        return int(follower.execute("cat", "/data/metrics.prom").split()[-1])

    def await_point() -> None:
        now_s = int(follower.execute("date", "+%s"))
        eventually(lambda: reported_point_s() > now_s + 1)

    type_line(up)
    assert _TIME.search(type_line(listing))
    node.cli(*login, "SET", "order:17", "paid")
    await_point()
    node.cli(*login, "FLUSHALL")
    await_point()
    (before,) = _TIME.findall(type_line(f"{listing} --find FLUSHALL"))
    assert node.cli(*login, "GET", "order:17") == ""
    type_line(_TIME.sub(before, restore))
    assert node.cli(*login, "GET", "order:17") == "paid"
    assert follower.inspect()["RestartCount"] == 0
    follower.stop()
    yield "a key comes back after FLUSHALL, and the follower stops with status 0"
