"""The addresses of a set that is started with ``--bind`` or ``--announce``, as in a container.

The servers always reach one another at an address of this machine. If clients need another one, such as the host's
address with published ports, the nodes of a cluster announce it as their hostname.
"""

from __future__ import annotations

import contextlib
import ipaddress
import re
import socket
from typing import Any, Final

from hashslot.directives import word_of

LOOPBACK: Final = "127.0.0.1"


def with_addresses(kind: str, options: dict[str, Any], bind: str, announce: str | None) -> dict[str, Any]:
    """Return the options of a set with the ``host`` and the directives for these addresses. Raises ValueError."""
    try:
        address = ipaddress.ip_address(bind)
    except ValueError:
        raise ValueError(f"--bind needs an IP address, such as 0.0.0.0, not {bind!r}.") from None
    # An empty password is not enough to do without one, because it may come from a shell variable that is not set.
    if not address.is_loopback and word_of(options["directives"], "protected-mode") != "no":
        if not options["password"]:
            raise ValueError(f"--bind {bind} needs --password, because other machines can then connect.")
        if kind == "sentinel" and not options["sentinel_password"]:
            raise ValueError(f"--bind {bind} needs --sentinel-password, because other machines can then connect.")
    if announce is not None and not re.fullmatch(r"[A-Za-z0-9.-]{1,255}", announce):
        raise ValueError(f"--announce needs an IPv4 address or a name of letters, digits, . and -, not {announce!r}.")
    own = _own_address(announce, address.version) if announce else None
    host, directives = bind, {}
    if address.is_unspecified:
        if announce is None:
            raise ValueError(f"--bind {bind} needs --announce with the address that clients connect to.")
        host, directives = own or (LOOPBACK if address.version == 4 else "::1"), {"bind": bind}
    elif _own_address(bind, address.version) is None:
        raise ValueError(f"--bind needs an address of this machine, not {bind}.")
    if announce not in (None, host):
        if kind == "cluster":
            directives |= {"cluster-announce-hostname": str(announce), "cluster-preferred-endpoint-type": "hostname"}
        elif kind != "single" and own != host:
            raise ValueError(f"With --{kind}, --announce needs an address on which the servers listen.")
    return {**options, "host": host, "directives": {**directives, **options["directives"]}}


def lacks_password(options: dict[str, Any]) -> bool:
    """Return whether other machines can connect to a set with these options, and one of its passwords is missing."""
    passwords = [options[name] for name in ("password", "sentinel_password") if name in options]
    return not ipaddress.ip_address(options["bind"]).is_loopback and not all(passwords)


def _own_address(name: str, version: int) -> str | None:
    """Return the IP address for a name, if it is one of this machine."""
    family = socket.AF_INET if version == 4 else socket.AF_INET6
    with contextlib.suppress(OSError), socket.socket(family) as probe:
        probe.bind((name, 0))
        found: str = probe.getsockname()[0]
        return None if ipaddress.ip_address(found).is_unspecified else found
    return None
