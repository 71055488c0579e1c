"""Parses the addresses that a simulated application uses: its Redis URLs, and its real local services."""

from __future__ import annotations

import contextlib
import os
import re
from typing import Final
from urllib.parse import urlsplit

_REDIS_URL: Final = re.compile(r"(redis|valkey|sentinel)s?(\+\w+)?://(?:[^/\s;]*@)?([\w.-]+)(?::(\d{1,5}))?")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443, "postgres": 5432, "postgresql": 5432, "mysql": 3306}


def redis_addresses(text: str) -> dict[tuple[str, int], bool]:
    """Return the host and port of each Redis URL in a text, with whether it names a Sentinel."""
    found = {}
    for scheme, variant, host, port in _REDIS_URL.findall(text):
        is_sentinel = "sentinel" in scheme + variant
        found[host.lower(), int(port or (26379 if is_sentinel else 6379))] = is_sentinel
    return found


def configured_addresses(urls: tuple[str, ...]) -> dict[tuple[str, int], bool]:
    """Return the Redis addresses in these URLs and in the environment."""
    pair = f"redis://{os.environ.get('REDIS_HOST', 'redis')}:{os.environ.get('REDIS_PORT', '')}"
    return redis_addresses(" ".join([pair, *os.environ.values(), *urls]))


def service_address(service: object) -> int | str:
    """Return the port or the socket path of a local service. Raises ValueError for anything else."""
    text = f"localhost:{service}" if str(service).isdecimal() else str(service)
    if text.startswith("/"):
        return text
    with contextlib.suppress(ValueError):
        url = urlsplit(text if "//" in text else f"//{text}")
        port = url.port or _DEFAULT_PORTS.get(url.scheme.partition("+")[0])
        if port and url.hostname in ("localhost", "127.0.0.1", "::1"):
            return port
    shown = re.sub(r"//.*@", "//", str(service))
    raise ValueError(f"a service is a port, host:port or URL of localhost, or a Unix socket's path; not {shown!r}")
