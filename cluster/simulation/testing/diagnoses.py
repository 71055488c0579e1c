"""Recognises mistakes in a test's setup from the traffic of its runs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.simulation.testing.traffic import Send

_CLUSTER_ERRORS: Final = (b"-MOVED ", b"-CROSSSLOT ", b"-ERR SELECT is not allowed in cluster mode")


def of_application(sends: Sequence[Send]) -> list[Send]:
    """Return what the test and its instances have sent."""
    return [send for send in sends if not send.source.startswith(("node", "sentinel"))]


def payloads(sends: Sequence[Send]) -> set[int]:
    """Return the checksums of what the application has sent, regardless of time, order and retries."""
    return {send.checksum for send in of_application(sends)}


def standalone_hint(sends: Sequence[Send]) -> str:
    """Return a hint if a cluster has refused a client that never asked for the slot map."""
    own = of_application(sends)
    aware = {send.source for send in own if b"\r\nCLUSTER\r\n" in send.beginning.upper()}
    unaware = {send.source for send in own} - aware
    for send in sends:
        if send.target in unaware and any(error in send.beginning for error in _CLUSTER_ERRORS):
            return (
                f"Hint: {send.target} seems to use a standalone client, but the servers are a cluster. "
                'Choose servers="node", "replication" or "shard", or use a cluster client such as redis.RedisCluster.'
            )
    return ""
