"""The test cluster under Testcontainers, which publishes its ports under random numbers."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from typing import Final

from checks.containers.workspace import Workspace, output
from checks.images.engines import IMAGES
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually

_EXAMPLE: Final = REPOSITORY / "examples/containers/test_two_clusters.py"
_LIBRARY: Final = "testcontainers==4.15.0"


def two_clusters_under_testcontainers(space: Workspace) -> Iterator[str]:
    """Run the example. Its containers get the workspace's label, because Ryuk, which removes them, needs a registry."""
    libraries, test = space.directory / "libraries", space.directory / _EXAMPLE.name
    output(sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", libraries, _LIBRARY)
    labels = dict([space.label.split("=")])
    test.write_text(space.adapted(_EXAMPLE.read_text()).replace(".with_envs(", f".with_kwargs({labels=}).with_envs("))
    environment = {**os.environ, "PYTHONPATH": str(libraries), "TESTCONTAINERS_RYUK_DISABLED": "true"}
    printed = output(sys.executable, "-m", "pytest", "-q", test, cwd=space.directory, env=environment)
    yield f"{_LIBRARY}: {printed.splitlines()[-1]}"


def ports_listen_before_the_announcement(space: Workspace) -> Iterator[str]:
    """Testcontainers for Java and Node.js waits for all exposed ports, before a test can announce them."""
    waiting = space.start(IMAGES["test-cluster"], options=("--env=HASHSLOT_PASSWORD=", "--env=HASHSLOT_ANNOUNCE=later"))
    ports = list(map(str, range(7000, 7006)))
    probe = f"for port in 7100 {' '.join(ports)}; do : </dev/tcp/127.0.0.1/$port || exit; done; echo open"
    eventually(lambda: waiting.execute("bash", "-c", probe))
    waiting.execute("sh", "/test-cluster.sh", "announce", "127.0.0.1", *ports)
    assert waiting.cli("-c", "-p", "7000", "SET", "order:17", "paid") == "OK"
    yield "all ports listen at once, and the nodes take them over"
