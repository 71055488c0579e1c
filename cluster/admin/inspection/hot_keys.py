"""``hotkeys``: run HOTKEYS on all masters at the same time, and merge their results.

A node has only one tracking, and HOTKEYS START discards earlier results. The command therefore leaves out a master that
is in use, and recognises its own tracking by the start time. DURATION ends the tracking even if the CLI is killed.
"""

from __future__ import annotations

import contextlib
import re
from typing import Final, NamedTuple

from cluster.admin.address import Address
from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.connection import Link, call
from cluster.admin.errors import AdminError, Refused, ReplyError, UnexpectedReply
from cluster.admin.inspection.listing import left_out_on_error, node_fields, report_missing_masters, show_table
from cluster.admin.interrupt import interrupted_by_signals
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.admin.printable import printable_name
from cluster.slots.hashing import key_slot

_TIMEOUT_S: Final = 10
_UNSUPPORTED: Final = "it lacks HOTKEYS, which needs Redis 8.6, or Hashslot without strict-compatibility"
_TRUNCATED_NAME: Final = re.compile(rb".{16384}\.\.\. \(\d+ bytes, crc32 \w{8}, slot (\d{1,5})\)", re.DOTALL)
_REPLY_FIELDS: Final = {"cpu": b"by-cpu-time-us", "net": b"by-net-bytes"}
_JSON_FIELDS: Final = {"cpu": "cpu_us", "net": "net_bytes"}


class _Tracking(NamedTuple):
    is_active: bool
    started_ms: int
    weights: dict[bytes, int]


def _slot_of(name: bytes) -> int:
    truncated = _TRUNCATED_NAME.fullmatch(name)
    return int(truncated[1]) if truncated else key_slot(name)


def show_hot_keys(context: Context, view: ClusterView, *, by: str, seconds: int, count: int, replace: bool) -> bool:
    """Sample the masters for ``seconds``, and print the ``count`` hottest keys."""
    console = context.console
    report_missing_masters(context, view)
    sampler = _Sampler(context, by)
    started: list[ClusterNode] = []
    weights: dict[tuple[bytes, ClusterNode], int] = {}
    with interrupted_by_signals(), contextlib.closing(sampler):
        for node in view.masters:
            with left_out_on_error(console, node, _UNSUPPORTED):
                sampler.start(node.link, seconds, count, replace=replace)
                started.append(node)
        if not started:
            raise Refused("[ERR] No master can be sampled.")
        console.info(f">>> Sampling {counted(len(started), 'master')} for {seconds} s")
        console.flush()
        context.sleep_s(seconds)
        for node in started:
            with left_out_on_error(console, node, _UNSUPPORTED):
                weights |= {(name, node): weight for name, weight in sampler.results(node.link).items()}
    metric = _JSON_FIELDS[by]
    rows = [
        {"key": printable_name(name), metric: weights[name, node], "slot": _slot_of(name), **node_fields(node)}
        for name, node in sorted(weights, key=lambda key: (-weights[key], key[0]))[:count]
    ]
    console.result({"by": by, "seconds": seconds, "keys": rows})
    show_table(
        console,
        (metric, "slot", "node", "key"),
        rows,
        "No key that this user may read was used.",
    )
    return True


class _Sampler:
    """The trackings that this run has started."""

    def __init__(self, context: Context, by: str) -> None:
        self._context = context
        self._by = by
        self._started_ms: dict[Address, int | None] = {}
        """None from just before HOTKEYS START until the node has reported the start time."""

    def start(self, link: Link, seconds: int, count: int, *, replace: bool) -> None:
        earlier = self._read(link)
        if earlier is not None and earlier.is_active:
            raise Refused("someone else is tracking hot keys there")
        if earlier is not None and not replace:
            raise Refused("it holds the results of an earlier tracking, which --replace discards")
        options = ("METRICS", 1, self._by.upper(), "COUNT", count, "DURATION", seconds)
        self._started_ms[link.address] = None
        try:
            call(link, "HOTKEYS", "START", *options, timeout_s=_TIMEOUT_S)
        except ReplyError:
            del self._started_ms[link.address]
            raise
        own = self._read(link)
        self._started_ms[link.address] = 0 if own is None else own.started_ms

    def results(self, link: Link) -> dict[bytes, int]:
        own = self._read_own(link)
        if own is None:
            raise Refused("its tracking was reset or replaced in the meantime")
        return own.weights

    def close(self) -> None:
        """Remove the trackings over new connections, because Ctrl-C may have left a reply unread on the old ones."""
        for address in self._started_ms:
            try:
                link = self._context.connect(address)
                if (own := self._read_own(link)) is not None:
                    if own.is_active:
                        call(link, "HOTKEYS", "STOP", timeout_s=_TIMEOUT_S)
                    call(link, "HOTKEYS", "RESET", timeout_s=_TIMEOUT_S)
            except AdminError as error:
                self._context.console.warn(f"*** WARNING: Could not reset HOTKEYS on {address}: {error}")

    def _read_own(self, link: Link) -> _Tracking | None:
        tracking, started_ms = self._read(link), self._started_ms[link.address]
        return tracking if tracking is not None and started_ms in (None, tracking.started_ms) else None

    def _read(self, link: Link) -> _Tracking | None:
        reply = call(link, "HOTKEYS", "GET", timeout_s=_TIMEOUT_S)
        if reply is None:
            return None
        fields = _pairs(link, reply[0] if isinstance(reply, list) and reply else None)
        started_ms = fields.get(b"collection-start-time-unix-ms")
        listed = _pairs(link, fields.get(_REPLY_FIELDS[self._by], []))
        weights = {name: weight for name, weight in listed.items() if isinstance(weight, int)}
        if not isinstance(started_ms, int) or len(weights) < len(listed):
            raise UnexpectedReply(link.address, "HOTKEYS GET")
        return _Tracking(fields.get(b"tracking-active") == 1, started_ms, weights)


def _pairs(link: Link, flat: object) -> dict[bytes, object]:
    if not isinstance(flat, list) or len(flat) % 2 or not all(isinstance(name, bytes) for name in flat[::2]):
        raise UnexpectedReply(link.address, "HOTKEYS GET")
    return dict(zip(flat[::2], flat[1::2], strict=True))
