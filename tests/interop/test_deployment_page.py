"""The health check of examples/containers/Dockerfile, run as it stands there."""

from __future__ import annotations

import json
import re
import socket
import subprocess
import sys
import threading

from tests.support.servers import REPOSITORY, OurNode


def is_healthy(port: int) -> bool:
    """Run the image's health check against a port of this machine."""
    text = (REPOSITORY / "examples" / "containers" / "Dockerfile").read_text()
    found = re.search(r"HEALTHCHECK CMD (\[.*\])$", text, re.M)
    assert found is not None
    _python, option, program = json.loads(found.group(1))
    assert "('127.0.0.1', 6379)" in program
    done = subprocess.run(
        [sys.executable, option, program.replace("6379", str(port))], stderr=subprocess.DEVNULL, check=False, timeout=60
    )
    return done.returncode == 0


def test_a_node_that_answers_is_healthy() -> None:
    with OurNode() as node:
        assert is_healthy(node.port)
        node.call("CONFIG", "SET", "requirepass", "secret")
        assert is_healthy(node.port)


def test_a_server_that_closes_the_connection_is_not_healthy() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def close_first_connection() -> None:
            connection, _ = listener.accept()
            connection.recv(100)
            connection.close()

        threading.Thread(target=close_first_connection, daemon=True).start()
        assert not is_healthy(listener.getsockname()[1])
