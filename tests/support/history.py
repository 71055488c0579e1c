"""``redis-cluster-cli history`` inside the test process, which spares the start of a program."""

from __future__ import annotations

import io
import json
from typing import Any

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Credentials
from cluster.admin.console import Console
from cluster.admin.inspection.history import show_history
from tests.support.waiting import eventually


def history(port: int, credentials: Credentials | None = None) -> tuple[dict[str, Any], str]:
    """Return the document of ``history --json`` for the cluster of a local node, and the lines for people."""
    out, err = io.StringIO(), io.StringIO()
    console = Console(out, err, io.StringIO(), is_terminal=False, has_colours=False, progress_stream=None)
    console.use_json()
    context = Context(console, credentials or Credentials())
    try:
        console.finish(show_history(context, Address("127.0.0.1", port), only_failovers=False))
    finally:
        context.close()
    return json.loads(out.getvalue()), err.getvalue()


def last_failover(port: int) -> dict[str, Any]:
    """Return the latest failover to the node at this port."""
    events: list[dict[str, Any]] = [event for event in history(port)[0]["events"] if event["kind"] == "failover"]
    return [event for event in events if event["node"]["address"].endswith(f":{port}")][-1]


def assert_failover(port: int, **expected: object) -> None:
    """Wait until the latest failover to the node at this port has these fields. The former master adds some later."""

    def fields() -> dict[str, object]:
        event = last_failover(port)
        return {name: event[name] for name in expected}

    eventually(lambda: fields() == expected, ignore=(IndexError,), message=lambda: history(port)[1])
