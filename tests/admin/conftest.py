"""Keeps the CLI's name lookups away from the machine's name servers."""

from __future__ import annotations

import socket
from typing import Any

import pytest


@pytest.fixture(autouse=True)
def host_names(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """The IP addresses of each host name that exists. A test can add names."""
    names, lookup = {"localhost": ["127.0.0.1"]}, socket.getaddrinfo

    def getaddrinfo(host: str, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> list[Any]:
        flags |= socket.AI_NUMERICHOST
        return [info for ip in names.get(host, [host]) for info in lookup(ip, port, family, type, proto, flags)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return names
