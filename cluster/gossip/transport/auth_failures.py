"""Counts and logs the bus connections that failed authentication, and reports them in CLUSTER INFO."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.base.net.hosts import without_colons
from cluster.base.settings import NO_TOKEN
from cluster.gossip.effects import Log, LogLevel

OTHER_TOKEN: Final = "it has a different cluster-token"
PEER_HAS_NONE: Final = "it presented no cluster-token. Redis and Valkey do not support one"
PEER_DEMANDS: Final = "it requires a cluster-token or an administrator's password that this node lacks"
OTHER_PASSWORD: Final = (
    "it shares no administrator's password or cluster-token with this node. Give both the same one, for example with "
    "CONFIG SET requirepass"
)
MEMBER_LACKS_KEY: Final = (
    "it has not proved an administrator's password, although this member has done so before. Give it a current "
    "password. If it has become Redis or Valkey, send this node CONFIG SET cluster-bus-open yes"
)
PROTECTED_MODE: Final = (
    "protected mode refuses other machines while the default user has no password. Give all nodes the same "
    "requirepass, or on a trusted network send this node CONFIG SET protected-mode no"
)
LOG_PERIOD_MS: Final = 60_000
"""A refusal is logged again only after it has not occurred for this long."""
LINES_MAX: Final = 10
"""The maximum number of log lines in such a period."""
REMEMBERED_MAX: Final = 2000
RECENT_MS: Final = 2000


def stranger(meet_command: str, *, has_certificate: bool) -> str:
    """Return the cause for a node that is no member."""
    certificate = ", and its certificate names no user with +cluster|meet" if has_certificate else ""
    return (
        f"it is not a member and has not proved an administrator's password{certificate}. "
        f"To admit it, send this node {meet_command}"
    )


class AuthFailures:
    """One node's authentication failures, with a rate limit for their log lines."""

    def __init__(self) -> None:
        self.count = 0
        self._logged: dict[str, int] = {}
        """For each logged line, the last time at which its refusal occurred."""
        self._lines_left = self._period_end_ms = 0
        self._called_ms: dict[str, int] = {}
        """The time of the last refusal, by the bus address to which this node has connected."""

    def note(self, host: str, port: int | None, cause: str, now_ms: int) -> list[Log]:
        """Count a link to ``port``, or for None a link from ``host``. Return the line for the log, if one is due."""
        self.count += 1
        peer = f"from {host}" if port is None else f"to {host}:{port}"
        if port is not None and cause in (OTHER_TOKEN, PEER_HAS_NONE, PEER_DEMANDS):
            self._called_ms = self._recent(now_ms) | {f"{host}:{port}": now_ms}
        if now_ms >= self._period_end_ms:
            self._lines_left, self._period_end_ms = LINES_MAX, now_ms + LOG_PERIOD_MS
            recent = [item for item in self._logged.items() if now_ms - item[1] < LOG_PERIOD_MS]
            self._logged = dict(recent[-REMEMBERED_MAX:])
        line = f"Refused a link of the cluster bus {peer}: {cause}."
        is_due = line not in self._logged and self._lines_left > 0
        if is_due or line in self._logged:
            self._logged[line] = now_ms
        self._lines_left -= is_due
        return [Log(LogLevel.WARNING, line)] if is_due else []

    def info_lines(self, tokens: Sequence[bytes], now_ms: int) -> Iterator[str]:
        """Return the lines for CLUSTER INFO. A node without a token has none before its first refusal."""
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
