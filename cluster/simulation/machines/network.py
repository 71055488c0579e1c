"""Virtual time, and simulated TCP connections that can be slow, interrupted by partitions or firewalls, or broken.

Role        :class:`Scheduler` is the clock, and runs actions in the order of their times. :class:`Network` carries
            bus messages and replication data between hosts.
Invariants  As with TCP, the data of one direction arrives once and in order. After lost data none other arrives: the
            kernel sends the lost packet again, and what follows waits for it. A partition therefore delays data until
            it ends or one side closes the connection. Only :attr:`Network.duplicated_percent` breaks this rule, to try
            more than a network does. The same seed gives the same run: there is one source of randomness, and actions
            of the same time run in the order of their creation.
"""

from __future__ import annotations

import functools
import heapq
import random
import sys
from collections.abc import Callable
from typing import Final, Protocol, TypeAlias

import attrs

from cluster.gossip.messages import Message, MessageType
from cluster.gossip.nodes import Link
from cluster.gossip.wire import decode, encode

Action: TypeAlias = Callable[[], None]

EPOCH_MS: Final = 1_000_000
"""The time at which a simulation begins. It is not 0, because that means "never" to the engines."""
RETRANSMIT_MS: Final = 50
"""A packet that cannot pass is sent again after this time."""
LOSS_DELAY_MS: Final = 200
"""The delay of a packet that was lost once: the kernel's shortest retransmission timeout."""


class Scheduler:
    """The virtual clock, with actions that run at given times."""

    def __init__(self) -> None:
        self.now_ms = EPOCH_MS
        self._queue: list[tuple[int, int, Action]] = []
        self._issued = 0
        self.events_max = sys.maxsize
        """The number of actions after which the simulation fails. A loop of messages would not let it end."""

    def after(self, delay_ms: int, action: Action) -> None:
        """Run ``action`` after ``delay_ms``."""
        self._issued += 1
        heapq.heappush(self._queue, (self.now_ms + delay_ms, self._issued, action))

    def run_until(self, end_ms: int) -> None:
        """Run all actions until ``end_ms``, and advance the clock to that time."""
        while self._queue and self._queue[0][0] <= end_ms:
            self.now_ms, _, action = heapq.heappop(self._queue)
            action()
            if self._issued > self.events_max:
                raise AssertionError(f"at {self.now_ms} ms: more than {self.events_max} events")
        self.now_ms = end_ms


@attrs.define(eq=False)
class Socket:
    """One end of a connection to a server's client port, which carries bytes. A bus link is its own end."""

    port: int
    """The port of the server's end."""
    is_open: bool = True
    user: object = None
    """The object that the owner of this end has attached to it."""


@attrs.frozen
class Call:
    """A command of a Sentinel, or the answer to one, in the types of hiredis."""

    value: object
    is_push: bool = False
    """True for a message of a channel, which answers no command."""


End: TypeAlias = Link | Socket
Data: TypeAlias = Message | bytes | Call


class Host(Protocol):
    """The interface of a process to the network, with the part that its kernel plays."""

    ip: str
    is_running: bool
    is_powered: bool
    """False after a power cut: the machine does not even refuse connections."""
    incarnation: int
    """A number that grows with each start. It tells connections of an earlier process apart."""

    @property
    def is_awake(self) -> bool:
        """True if the process runs and is not stopped."""

    def accepted(self, peer_ip: str, port: int) -> End | None:
        """Accept a connection. Return None if the process is not running."""

    def deliver(self, action: Action) -> None:
        """Run ``action`` in the process: at once, or after it is resumed if it is stopped."""

    def on_connected(self, end: End, peer_ip: str) -> None: ...

    def on_connect_failed(self, end: End) -> None: ...

    def on_closed(self, end: End) -> None:
        """React to the end of a connection that the other side has closed."""

    def on_reset(self, end: End) -> None:
        """React to the end of a connection that was broken."""

    def on_message(self, end: End, message: Data) -> None: ...


@attrs.define(eq=False)
class _Stream:
    """One direction of a connection. ``None`` in the queue marks the end of the stream."""

    source: Host
    source_end: End | None
    """The sender's end; None until the target has accepted."""
    target: Host
    end: End | None
    """The receiver's end; None until it has accepted."""
    queue: list[tuple[int, Data | None]] = attrs.field(factory=list)
    """It is short, and a large cluster has millions of these. An empty deque takes ten times the memory."""
    late_ms: int = 0
    """An additional delay of everything in this direction."""
    stalled_until_ms: int = 0
    is_pumping: bool = False
    is_ended: bool = False
    is_reset: bool = False
    """True if the end of the stream is a reset, and not the source's regular end."""


class Network:
    """The simulated network. Faults: ``cut`` and ``rejected`` (directed pairs of addresses), ``delay_ms`` (bounds),
    ``reset_link``.
    """

    def __init__(self, scheduler: Scheduler, rng: random.Random) -> None:
        self.scheduler = scheduler
        self.rng = rng
        self.hosts: dict[tuple[str, int], Host] = {}
        self.cut: set[tuple[str, str]] = set()
        self.rejected: dict[tuple[str, str], bool] = {}
        """The pairs whose packets a firewall rejects. Connections are refused. True: it also resets existing ones;
        False: it drops their data."""
        self.delay_ms = (0, 3)
        self.lost_percent = 0
        """The share of packets that have to be sent again."""
        self.duplicated_percent = 0
        """The share of bus messages that arrive twice."""
        self.late_ms: dict[MessageType, int] = {}
        """An additional delay for types of bus messages. What follows them on the connection waits too."""
        self.uneven_ms = 0
        """The greatest additional delay of a bus link. Each direction of each link has its own: see :meth:`skew`."""
        self.on_send: Callable[[Host, Host, Data], None] | None = None
        """Called with every piece of data that leaves a host, to count it."""
        self.encodes = False
        """True: bus messages are encoded and decoded again, as between real nodes. That takes most of the time."""
        self._streams: dict[End, _Stream] = {}
        """The stream of each end that can send."""

    def connect(self, host: Host, end: End, ip: str, port: int) -> None:
        """Begin to connect ``end`` of ``host``. The host is told the result later."""
        begun_by = host.incarnation

        def finish() -> None:
            if end.is_open and host.is_running and host.incarnation == begun_by:
                self._finish_connecting(host, end, ip, port, finish)

        self.scheduler.after(2 * self._delay(), finish)

    def join(self, host: Host, end: End, target: Host, port: int) -> None:
        """Connect ``end`` of ``host`` without a delay, and without telling the host."""
        self._streams[end] = there = _Stream(host, end, target, None)
        self._accept(there, _Stream(target, None, host, end), port)

    def send(self, end: End, message: Data) -> None:
        """Send ``message``. Nothing happens if the connection is closed."""
        stream = self._streams.get(end)
        if stream is not None and not stream.is_ended:
            if self.on_send is not None:
                self.on_send(stream.source, stream.target, message)
            if self.encodes and isinstance(message, Message):
                decoded = decode(encode(message))
                assert isinstance(decoded, Message)
                message = decoded
            if isinstance(message, bytes) and len(message) > 1 and self.rng.randrange(4) == 0:
                # A reader may get any part of the bytes at first.
                size = self.rng.randrange(1, len(message))
                self._push(stream, message[:size])
                message = message[size:]
            self._push(stream, message, self.late_ms.get(message.header.type, 0) if isinstance(message, Message) else 0)
            if self.duplicated_percent and isinstance(message, Message):
                if self.rng.randrange(100) < self.duplicated_percent:
                    self._push(stream, message)

    def close(self, end: End, *, is_reset: bool = False) -> None:
        """Close ``end`` from its owner's side. The other end notices that after it has read all earlier data."""
        stream = self._streams.pop(end, None)
        if stream is not None and not stream.is_ended:
            stream.is_ended, stream.is_reset = True, is_reset
            self._push(stream, None)

    def vanish(self, host: Host) -> None:
        """Forget all connections of a machine that has lost its power. Their other ends notice nothing."""
        for end in self.links_of(host):
            self._streams.pop(end).is_ended = True

    def links_of(self, host: Host) -> list[End]:
        """Return the open ends of ``host``."""
        return [end for end, stream in self._streams.items() if stream.source is host]

    def reset_link(self, end: End) -> None:
        """Break a connection. Data on its way is lost, and both ends are told."""
        stream = self._streams.get(end)
        if stream is None:
            return
        stream.queue.clear()
        self.close(end, is_reset=True)
        owner = stream.source
        owner.deliver(lambda: owner.on_reset(end))

    def end_proxy(self, end: End) -> None:
        """End a connection that passes a proxy. To each end it looks as if the other one had closed it."""
        stream = self._streams.get(end)
        if stream is None:
            return
        for host, one in ((stream.source, end), (stream.target, stream.end)):
            sending = self._streams.pop(one, None) if one is not None else None
            if one is not None and sending is not None:
                sending.queue.clear()
                sending.is_ended = True
                host.deliver(functools.partial(host.on_closed, one))

    def skew(self, late_ms_max: int) -> None:
        """Give each direction of the present bus links a delay of its own.

        Two nodes have two links, one made by each of them. So later messages on one overtake earlier ones on the other.
        """
        self.uneven_ms = late_ms_max
        for end, stream in self._streams.items():
            if isinstance(end, Link):
                stream.late_ms = self.rng.randint(0, late_ms_max)

    def stall(self, end: End, late_ms: int) -> None:
        """Hold back all that ``end`` sends in the next ``late_ms``, as TCP does between two retransmissions."""
        if (stream := self._streams.get(end)) is not None:
            stream.stalled_until_ms = self.scheduler.now_ms + late_ms

    def passes(self, source: Host, target: Host) -> bool:
        """Return whether packets pass in this direction."""
        pair = (source.ip, target.ip)
        return pair not in self.cut and pair not in self.rejected

    def is_reachable(self, one: Host, other: Host) -> bool:
        """Return whether packets pass in both directions."""
        return self.passes(one, other) and self.passes(other, one)

    @property
    def typical_delay_ms(self) -> int:
        """The time within which nearly all data arrives."""
        return self.usual_delay_ms + max(self.late_ms.values(), default=0)

    @property
    def usual_delay_ms(self) -> int:
        """The same for types of messages that are not delayed in particular."""
        return self.delay_ms[1] + LOSS_DELAY_MS * self.lost_percent // 10 + self.uneven_ms

    def _delay(self) -> int:
        shortest_ms, longest_ms = self.delay_ms
        delay_ms = shortest_ms + int(self.rng.random() * (longest_ms - shortest_ms + 1))  # Faster than randint().
        if self.lost_percent:
            while self.rng.randrange(100) < self.lost_percent:
                delay_ms += LOSS_DELAY_MS
        return delay_ms

    def _finish_connecting(self, host: Host, end: End, ip: str, port: int, again: Action) -> None:
        target = self.hosts.get((ip, port))
        is_rejected = target is not None and (host.ip, target.ip) in self.rejected
        if target is not None and not is_rejected and not (target.is_powered and self.is_reachable(host, target)):
            self.scheduler.after(RETRANSMIT_MS, again)
            return
        if target is None or is_rejected or not target.is_running:
            host.deliver(lambda: host.on_connect_failed(end))
            return
        there = _Stream(host, end, target, None)
        back = _Stream(target, None, host, end)
        self._streams[end] = there
        # The kernel of a stopped process makes the connection, and the process accepts it later.
        target.deliver(lambda: self._accept(there, back, port))
        host.deliver(lambda: host.on_connected(end, target.ip))

    def _accept(self, there: _Stream, back: _Stream, port: int) -> None:
        end = there.target.accepted(there.source.ip, port)
        if end is None:
            return
        there.end = back.source_end = end
        self._streams[end] = back

    def _push(self, stream: _Stream, item: Data | None, late_ms: int = 0) -> None:
        ready_ms = max(self.scheduler.now_ms, stream.stalled_until_ms) + self._delay() + stream.late_ms + late_ms
        if stream.queue:
            ready_ms = max(ready_ms, stream.queue[-1][0])
        stream.queue.append((ready_ms, item))
        if not stream.is_pumping:
            stream.is_pumping = True
            self.scheduler.after(ready_ms - self.scheduler.now_ms, lambda: self._pump(stream))

    def _pump(self, stream: _Stream) -> None:
        """Deliver data whose time has come, in order. During a partition, try again later."""
        target = stream.target
        while stream.queue and stream.queue[0][0] <= self.scheduler.now_ms:
            if self.rejected.get((stream.source.ip, target.ip)):
                stream.queue.clear()
                self._refuse(stream, by_firewall=True)
                break
            if not self.passes(stream.source, target) or not target.is_powered:
                self.scheduler.after(RETRANSMIT_MS, lambda: self._pump(stream))
                return
            _, item = stream.queue.pop(0)
            if target.is_running:
                target.deliver(functools.partial(self._receive, stream, item))
            else:
                self._refuse(stream)
        if stream.queue:
            self.scheduler.after(stream.queue[0][0] - self.scheduler.now_ms, lambda: self._pump(stream))
        else:
            stream.is_pumping = False

    def _receive(self, stream: _Stream, item: Data | None) -> None:
        end = stream.end
        if end is None or end not in self._streams:
            self._refuse(stream)
        elif item is None:
            del self._streams[end]
            if stream.is_reset:
                stream.target.on_reset(end)
            else:
                stream.target.on_closed(end)
        else:
            stream.target.on_message(end, item)

    def _refuse(self, stream: _Stream, *, by_firewall: bool = False) -> None:
        """Tell the sender that the receiving end is closed, unless the sender has closed its own end."""
        if not by_firewall and (stream.target.ip, stream.source.ip) in self.rejected:
            return  # The answer of the receiver's kernel does not arrive.
        end = stream.source_end
        if end is not None and self._streams.get(end) is stream:
            del self._streams[end]
            stream.source.deliver(lambda: stream.source.on_reset(end))
