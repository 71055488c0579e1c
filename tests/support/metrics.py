"""The metrics port of a node, and redis_exporter, as a client sees them."""

from __future__ import annotations

import contextlib
import http.client
import re
import subprocess
from collections.abc import Iterable, Iterator

from tests.support import real_servers
from tests.support.ports import lease_port
from tests.support.servers import Server
from tests.support.waiting import PATIENCE, eventually


@contextlib.contextmanager
def metrics_ports(nodes: Iterable[Server]) -> Iterator[None]:
    """Give each node a metrics port for its next start."""
    with contextlib.ExitStack() as stack:
        for node in nodes:
            lease = lease_port()
            stack.callback(lease.release)
            node.directives["metrics-port"] = lease.port
        yield


def port_of(node: Server) -> int:
    return int(str(node.directives["metrics-port"]))


def get(node: Server | int, path: str, method: str = "GET", host: str = "127.0.0.1") -> tuple[int, str]:
    """Return the status and the body of a request to a node's metrics port, or to the port with this number."""
    port = node if isinstance(node, int) else port_of(node)
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=PATIENCE)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def series_of(text: str) -> dict[str, float]:
    """Return the value of each series, by its name and its labels in the order of the alphabet."""
    found = {}
    for name, labels, value in re.findall(r"^(\w+)(\{.*\})? (\S+)$", text, re.MULTILINE):
        pairs = sorted(re.findall(r'\w+="(?:[^"\\]|\\.)*"', labels))
        key = f"{name}{{{','.join(pairs)}}}" if pairs else name
        assert key not in found, key
        found[key] = float(value)
    return found


def scrape(node: Server | int) -> dict[str, float]:
    status, text = get(node, "/metrics")
    assert status == 200, text
    return series_of(text)


def await_ready(node: Server) -> None:
    """Ask /ready without pauses to speak of, so that the caller acts at the first moment."""

    def is_ready() -> bool:
        assert get(node, "/ready") == (200, "ready\n")
        return True

    eventually(is_ready, interval=0.005, ignore=(OSError, AssertionError), message=node.log_text)


@contextlib.contextmanager
def exporter_of(node: Server) -> Iterator[int]:
    """Run redis_exporter for a server, and return the exporter's port."""
    program = real_servers.program(real_servers.EXPORTER, real_servers.EXPORTER.server)
    lease = lease_port()
    options = ["-redis.addr", node.address, "-web.listen-address", f"127.0.0.1:{lease.port}"]
    options += ["-redis-only-metrics", "-include-system-metrics"]
    with subprocess.Popen([program, *options], stderr=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: get(lease.port, "/health"), ignore=(OSError,))
            yield lease.port
        finally:
            process.kill()
            lease.release()
