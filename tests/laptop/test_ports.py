"""Tests of port reservation under the networking rules of macOS and WSL."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator
from unittest import mock

import pytest

from hashslot import ports
from tests.support.ports import lease_port

HOST = "127.0.0.1"


@pytest.fixture
def port() -> Iterator[int]:
    """Provide a port that no other test takes, but that this test can still reserve."""
    lease = lease_port()
    yield lease.port + ports.BUS_PORT_OFFSET
    lease.release()


def test_a_wildcard_listener_takes_a_port_that_macos_would_share(port: int) -> None:
    real_bind = socket.socket.bind

    def bind(sock: socket.socket, address: tuple[str, int]) -> None:
        if address[0] != HOST:
            real_bind(sock, address)

    with mock.patch.object(socket.socket, "bind", bind):
        assert ports.is_free(HOST, port)
        with socket.create_server(("", port)), pytest.raises(ports.PortsTaken, match=f"port {port} is in use"):
            ports.lease_ports(1, HOST, port, with_bus=False)


def test_the_error_for_port_7000_names_airplay_on_macos() -> None:
    with (
        mock.patch.object(sys, "platform", "darwin"),
        mock.patch.object(ports, "is_free", return_value=False),
        pytest.raises(ports.PortsTaken, match=r"port 7000 .*AirPlay"),
    ):
        ports.lease_ports(6, HOST, 7000)


@pytest.mark.linux
def test_a_closed_port_is_free_although_wsl_does_not_refuse_connections(port: int) -> None:
    timeouts = []

    def connect(sock: socket.socket, _address: tuple[str, int]) -> None:
        timeouts.append(sock.gettimeout())
        raise TimeoutError

    with mock.patch.multiple(socket.socket, connect=connect, connect_ex=connect):
        assert ports.is_free(HOST, port)
        assert timeouts == []
        with socket.create_server(("127.0.0.2", port)):
            assert ports.is_free(HOST, port)
    assert timeouts and all(timeouts)
