"""The proof that a replica has every write that its crashed master has acknowledged: the *whole stream*.

Master A keeps ``SO_LINGER`` at zero on the socket of replica B while its kernel lacks any byte of the stream, and sets
the option before replies leave (node/clients/output.py). It also resets every replica that it disconnects. So B
receives a FIN only if A's process has ended and A's kernel had every acknowledged write, and the FIN arrives behind
those writes. B has the proof if it has applied all that it has received, and its socket is in CLOSE_WAIT
(node/replication/master_link.py). An empty read is not enough, because it also follows a reset whose error a failed
send has consumed.

The FIN of Redis proves nothing, and neither does that of a proxy, which may turn a reset into a FIN.
B therefore names its source port in the handshake, and A promises the above only if it sees the same port.

A reset discards the megabytes that the kernel would still deliver to a lagging replica. So A omits it if those end
within a command, which B cannot apply. And A promises nothing unless an early failover is requested, by its own
settings or by a Sentinel. If that happens later, B must connect again.
"""

from __future__ import annotations

from typing import Final

SOURCE_PORT_PREFIX: Final = b"source-port="
"""The beginning of the value of REPLCONF capa that asks for the promise."""
SENTINEL_REQUEST: Final = "whole-stream"
"""The section of INFO by which a Sentinel with ``crash-timeout`` requests the promise. It is empty on every server."""
_PROMISE: Final = b"+OK whole-stream "


def promise(run_id: int) -> bytes:
    """Return the master's reply to that REPLCONF. ``run_id`` names its process on the cluster bus, or is 0."""
    return b"%b%d\r\n" % (_PROMISE, run_id)


def promising_run_id(line: bytes) -> int | None:
    """Return the run id in a promise, or None for another reply."""
    digits = line.removeprefix(_PROMISE)
    return int(digits) if line.startswith(_PROMISE) and digits.isdigit() and len(digits) <= 5 else None
