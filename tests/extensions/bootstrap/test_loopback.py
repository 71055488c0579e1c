"""Tests of the address that a client of a member is told in place of a loopback address."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.base.settings import Settings
from cluster.slots.routing import Outcome
from cluster.store.sessions.redirections import refusal_reply
from tests.support.engines import stranger

NAMES = ("north:6379", "east:6379")


@pytest.mark.parametrize(
    ("members", "announced", "reached", "told"),
    [
        (NAMES, "", "10.0.0.1:6379", "10.0.0.1"),
        (NAMES, "", "[fd00::1]:6379", "fd00::1"),
        (NAMES, "", "127.0.0.1:6379", "127.0.1.1"),
        (NAMES, "", "redis.sock:0", "127.0.1.1"),
        (NAMES, "127.0.1.1", "10.0.0.1:6379", "127.0.1.1"),
        (("localhost:6379", "127.0.1.1:6380"), "", "10.0.0.1:6379", "127.0.1.1"),
        ((), "", "10.0.0.1:6379", "127.0.1.1"),
    ],
)
def test_a_redirection_to_a_neighbour(members: tuple[str, ...], announced: str, reached: str, told: str) -> None:
    settings, node = Settings(), stranger("a")
    settings.cluster_members, settings.cluster_announce_ip, node.ip = members, announced, "127.0.1.1"
    server = SimpleNamespace(settings=settings, statistics=Mock())
    state: Any = SimpleNamespace(owners={1: node})
    client: Any = SimpleNamespace(server=server, address="", local_address=reached, uses_second_port=lambda: False)

    assert refusal_reply(client, state, Outcome.MOVED, 1) == f"-MOVED 1 {told}:6379\r\n".encode()
