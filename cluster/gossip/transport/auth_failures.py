"""Counts and logs the bus connections that failed authentication, and reports them in CLUSTER INFO."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.gossip.effects import Log, LogLevel
from cluster.net.hosts import without_colons
from cluster.settings import NO_TOKEN

OTHER_TOKEN: Final = "it has a different cluster-token"
PEER_HAS_NONE: Final = "it presented no cluster-token. Redis and Valkey do not support one"
PEER_DEMANDS: Final = "it requires a cluster-token that this node lacks"
LOG_PERIOD_MS: Final = 60_000
LINES_MAX: Final = 10
"""The maximum number of log lines per period, with at most one for each address."""
RECENT_MS: Final = 2000


class AuthFailures:
    """One node's authentication failures, with a rate limit for their log lines."""

    def __init__(self) -> None:
        self.count = 0
        self._logged: set[str] = set()
        self._period_end_ms = 0
        self._called_ms: dict[str, int] = {}
        """The time of the last refusal, by the bus address to which this node has connected."""

    def note(self, host: str, port: int | None, cause: str, now_ms: int) -> list[Log]:
        """Count a link to ``port``, or for None a link from ``host``. Return the line for the log, if one is due."""
        self.count += 1
        peer = f"from {host}" if port is None else f"to {host}:{port}"
        if port is not None:
            self._called_ms = self._recent(now_ms) | {f"{host}:{port}": now_ms}
        if now_ms >= self._period_end_ms:
            self._period_end_ms = now_ms + LOG_PERIOD_MS
            self._logged.clear()
        if peer in self._logged or len(self._logged) == LINES_MAX:
            return []
        self._logged.add(peer)
        return [Log(LogLevel.WARNING, f"Refused a link of the cluster bus {peer}: {cause}.")]

    def info_lines(self, tokens: Sequence[bytes], now_ms: int) -> Iterator[str]:
        """Return the lines for CLUSTER INFO. A node that has never met a token has none."""
        if NO_TOKEN in tokens:
            mode = "optional" if len(tokens) > 1 else "none"
        else:
            mode = "changing" if len(tokens) > 1 else "required"
        if self.count or mode != "none":
            yield f"cluster_token:{mode}"
            yield f"cluster_token_refusals:{self.count}"
            yield f"cluster_token_refused_by:{without_colons(','.join(self._recent(now_ms)))}"

    def _recent(self, now_ms: int) -> dict[str, int]:
        return {address: at_ms for address, at_ms in self._called_ms.items() if now_ms - at_ms < RECENT_MS}
