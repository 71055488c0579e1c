"""The names and addresses that an application can reach: the machines of the world, and some ports of localhost."""

from __future__ import annotations

import socket
from typing import Any, Final

from cluster.simulation.application.names import Patches, instead
from cluster.simulation.application.scheduling import ApplicationThread
from cluster.simulation.system.network import LOOPBACK

LOCAL_NAMES: Final = frozenset({"", "localhost", LOOPBACK, "::1", "0.0.0.0"})


def resolve(thread: ApplicationThread, name: str | bytes | None, port: Any = None) -> str:
    """Return the address of a host. Refuses a host outside the world."""
    name = name.decode() if isinstance(name, bytes) else name or ""
    network = thread.host.network
    if name.lower() in LOCAL_NAMES:
        return LOOPBACK
    if name in network.hosts or name in network.names.values():
        return name
    known = {host.name: host.ip for host in network.hosts.values()} | network.names | thread.host.names
    if name not in known:
        if thread.run.is_server_name(name.lower(), int(port) if str(port).isdecimal() else 0):
            return LOOPBACK
        thread.refuse(
            f"contacts the host {name}" + (f" at port {port}" if port else ""),
            "If that is Redis, pass its URL in urls=. Other services must run on localhost.",
        )
    thread.wait(bool, network.lookup_ms / 1000)
    return known[name]


def target_of(thread: ApplicationThread, name: str, port: int) -> tuple[str, int] | None:
    """Return the simulated address to which a connection goes, or None for a real service."""
    ip = resolve(thread, name, port)
    if ip != LOOPBACK or port in thread.host.listeners:
        return ip, port
    if port in thread.run.services.addresses:
        return None
    if port not in thread.run.local_ports:
        thread.refuse(
            f"connects to localhost:{port}, a server outside the simulation",
            f"If that is Redis, pass its URL in urls=. Otherwise, services=[{port}] allows the real server.",
        )
    return thread.run.local_ports[port]()


def _getaddrinfo(
    thread: ApplicationThread,
    host: str | bytes | None,
    port: str | bytes | int | None,
    family: int = 0,
    type: int = 0,
    proto: int = 0,
    flags: int = 0,
) -> list[Any]:
    address = resolve(thread, host, port), int(port or 0)
    if family not in (socket.AF_UNSPEC, socket.AF_INET):
        raise socket.gaierror(socket.EAI_FAMILY, "ai_family not supported")
    return [(socket.AF_INET, type or socket.SOCK_STREAM, proto or socket.IPPROTO_TCP, "", address)]


def _host_entry(thread: ApplicationThread, name: str) -> tuple[str, list[str], list[str]]:
    ip = resolve(thread, name)
    host = thread.host.network.hosts.get(ip)
    return "localhost" if host is None else host.name, [], [ip]


PATCHES: Final[Patches] = {
    "socket:getaddrinfo": instead(_getaddrinfo),
    "socket:gethostbyname": instead(resolve),
    **dict.fromkeys(("socket:gethostbyname_ex", "socket:gethostbyaddr"), instead(_host_entry)),
    **dict.fromkeys(("socket:gethostname", "platform:node"), instead(lambda thread: thread.host.name)),
}
