"""Simulated TCP: connections that can be slow, interrupted by partitions or firewalls, or broken.

The bytes of one direction arrive once and in order. After lost data none other arrives: the kernel sends the lost
packet again, and what follows waits for it. A partition therefore delays data until it ends or one side closes the
connection. Only :attr:`Network.tamper` may break this rule. Within one machine, data arrives at once.
"""

from __future__ import annotations

import enum
import errno
from collections.abc import Callable, Iterable
from random import Random
from typing import TYPE_CHECKING, Final, Protocol

from cluster.simulation.system.descriptors import BROKEN, READ, WRITE, Descriptor, os_error
from cluster.simulation.system.scheduler import Scheduler

if TYPE_CHECKING:
    from cluster.simulation.system.host import Host

LOOPBACK: Final = "127.0.0.1"
LOCAL_PORTS: Final = range(32768, 61000)
"""The ports that the kernel gives to outgoing connections."""
RETRANSMIT_MS: Final = 50
"""A packet that cannot pass is sent again after this time."""
LOSS_DELAY_MS: Final = 200
"""The delay of a packet that was lost once: the kernel's shortest retransmission timeout."""
SPLIT_SHARE: Final = 0.05
"""The share of sends of which a reader gets only a part at first."""


class Control(enum.Enum):
    """A packet without data."""

    FIN = enum.auto()
    RESET = enum.auto()


class Endpoint(Descriptor):
    """The kernel's side of a socket: a listener, or one end of a connection."""

    def __init__(self, host: Host) -> None:
        super().__init__()
        self.host = host
        self.address = (host.ip, 0)
        self.peer: Endpoint | None = None
        self.is_connecting = False
        self.is_outbound = False
        self.backlog: list[Endpoint] | None = None
        """The connections that wait to be accepted; None unless the socket listens."""
        self.received = bytearray()
        self.has_input_ended = self.has_output_ended = self.is_broken = self.is_gone = False
        self.has_fin = False
        """True if the peer's FIN has arrived."""
        self.resets_at_close = False
        """True while SO_LINGER is zero."""
        self.is_proxied = False
        """True if the connection passes a proxy, which has its own source port and turns a reset into a FIN."""
        self.error = 0
        self.queue: list[tuple[int, bytes | Control]] = []
        """The packets on their way to the peer, each with the earliest time of its arrival."""
        self.queued_bytes = 0
        self.late_ms = 0
        """An additional delay of everything in this direction."""
        self.stalled_until_ms = 0
        self.stuck_since_ms: int | None = None
        """The time since which the first packet of the queue cannot pass."""
        self.keepalive_ms = 0
        """The time in which TCP keepalive notices that the peer's machine has lost the connection; 0: never."""

    @property
    def port(self) -> int:
        """The port of the connection's listening side."""
        return self.peer.address[1] if self.peer is not None and self.is_outbound else self.address[1]

    @property
    def peer_address(self) -> tuple[str, int]:
        """The address of the other end, as this end sees it."""
        assert self.peer is not None
        ip, port = self.peer.address
        if self.is_outbound or self.peer.host is self.host:
            return ip, port
        return self.host.network.shown_source or ip, port - len(LOCAL_PORTS) if self.is_proxied else port

    def _room(self) -> int:
        assert self.peer is not None
        return self.host.network.buffer_bytes - self.queued_bytes - len(self.peer.received)

    def events(self) -> int:
        if self.backlog is not None:
            return READ if self.backlog else 0
        if self.is_connecting:
            return 0
        if self.is_broken or self.peer is None:
            return READ | WRITE | BROKEN
        return (READ if self.received or self.has_input_ended else 0) | (WRITE if self._room() > 0 else 0)

    def take_error(self) -> int:
        error, self.error = self.error, 0
        return error

    def read(self, size: int) -> bytes:
        if not self.received:
            if self.error:
                raise os_error(self.take_error())
            if self.has_input_ended or self.is_broken:
                return b""
            raise os_error(errno.EAGAIN)
        assert self.peer is not None
        was_full = self.peer._room() <= 0
        data = bytes(self.received[:size])
        del self.received[:size]
        if was_full:
            self.peer.notify()
        return data

    def write(self, data: bytes) -> int:
        if self.is_connecting:
            raise os_error(errno.EAGAIN)
        if self.is_broken or self.has_output_ended or self.peer is None:
            raise os_error(self.take_error() or errno.EPIPE)
        if self._room() <= 0:
            raise os_error(errno.EAGAIN)
        if self.peer.host is not self.host:
            data = self.host.failing_calls.apply("send", data[: self._room()], self._stall)
        if data:
            self.host.network.send(self, data)
        return len(data)

    def _stall(self, duration_ms: int) -> None:
        self.stalled_until_ms = max(self.stalled_until_ms, self.host.scheduler.now_ms + duration_ms)

    def end_output(self, control: Control = Control.FIN) -> None:
        """Tell the peer, after all earlier data, that no more follows."""
        if self.peer is not None and not self.is_broken and (control is Control.RESET or not self.has_output_ended):
            self.has_output_ended = True
            self.host.network.push(self, control)

    def stop_listening(self) -> None:
        if self.backlog is not None:
            del self.host.listeners[self.address[1]]
            for waiting in self.backlog:
                waiting.end_output(Control.RESET)
                waiting.close()
            self.backlog = None

    def close(self) -> None:
        self.stop_listening()
        self.is_gone, self.is_connecting = True, False
        self.host.endpoints.pop(self, None)
        self.end_output(Control.RESET if self.received or self.resets_at_close else Control.FIN)
        self.received.clear()

    def fail(self, error: int) -> None:
        """Break this end. Data that it has yet to send is lost."""
        self.error = 0 if self.is_broken else error
        self.is_broken, self.is_connecting, self.queued_bytes = True, False, 0
        self.queue.clear()
        self.notify()

    def vanish(self) -> None:
        """Break this end without a word to the peer, which only notices that if it sends data or keepalive probes.

        The model has probes only for the end that has connected.
        """
        self.fail(0)
        if self.peer is not None and self.peer.is_outbound and self.peer.keepalive_ms:
            self.host.scheduler.after(self.peer.keepalive_ms, self.peer._time_out)

    def _time_out(self) -> None:
        if not (self.is_gone or self.is_broken or self.queue):  # TCP sends no probes while it repeats data.
            self.fail(errno.ETIMEDOUT)


class Tap(Protocol):
    """A listener to the data of all connections, also of those within one machine. It changes nothing."""

    def sent(self, end: Endpoint, data: bytes) -> None:
        """Called when ``end`` sends data."""

    def arrived(self, end: Endpoint, size: int) -> None:
        """Called when further bytes of ``end`` have reached its peer, which has not read them yet."""


class Network:
    """The network between all machines. ``cut`` and ``rejected`` hold directed pairs of addresses."""

    def __init__(self, scheduler: Scheduler, rng: Random) -> None:
        self.scheduler = scheduler
        self.rng = rng
        self.hosts: dict[str, Host] = {}
        self.names: dict[str, str] = {}
        """The address that the resolver gives for each name."""
        self.shown_source = ""
        """The address from which all calls of other machines seem to come, as behind a proxy; empty: their own."""
        self.proxied: set[str] = set()
        """The machines whose new connections pass a proxy."""
        self.lookup_ms = 0
        """The time that the resolver takes."""
        self.cut: set[tuple[str, str]] = set()
        self.rejected: dict[tuple[str, str], bool] = {}
        """The pairs whose packets a firewall rejects. Connections are refused. True: it also resets existing ones;
        False: it drops their data."""
        self.closed_ports: set[tuple[str, int]] = set()
        """The addresses at which a firewall refuses new connections from other machines."""
        self.delay_ms = (0, 3)
        self.lost_percent = 0
        """The share of packets that have to be sent again."""
        self.buffer_bytes = 1 << 20
        """The most that one direction of a connection holds before its sender has to wait."""
        self.on_send: Callable[[Endpoint, bytes], None] = lambda _end, _data: None
        """Called with all data that leaves for another machine."""
        self.tamper: Callable[[Endpoint, bytes], Iterable[tuple[bytes, int]]] | None = None
        """A function that turns such data into packets, each with an additional delay."""
        self.tap: Tap | None = None

    def passes(self, source: Host, target: Host) -> bool:
        """Return whether packets pass in this direction."""
        pair = (source.ip, target.ip)
        return pair not in self.cut and pair not in self.rejected

    def is_reachable(self, one: Host, other: Host) -> bool:
        """Return whether packets pass in both directions."""
        return self.passes(one, other) and self.passes(other, one)

    def reset(self, end: Endpoint) -> None:
        """Break a connection. Data on its way from ``end`` is lost, and both ends are told."""
        if end.peer is not None and not end.is_broken:
            end.fail(errno.ECONNRESET)
            self.push(end, Control.RESET)

    def end_proxy(self, end: Endpoint) -> None:
        """End a connection that passes a proxy. To each end it looks as if the other one had closed it."""
        for one in (end, end.peer) if end.peer is not None else ():
            one.fail(0)

    def connect(self, end: Endpoint, ip: str, port: int) -> None:
        """Begin to connect ``end``. Its events tell the result."""
        end.is_connecting = end.is_outbound = True
        end.address = (LOOPBACK if ip == LOOPBACK else end.host.ip, end.address[1] or next(end.host.ports))
        if ip in (LOOPBACK, end.host.ip):
            self._finish_connecting(end, ip, port)
        else:
            self.scheduler.after(2 * self._delay(), lambda: self._finish_connecting(end, ip, port))

    def _finish_connecting(self, end: Endpoint, ip: str, port: int) -> None:
        if not end.is_connecting:
            return
        source = end.host
        target = source if ip == LOOPBACK else self.hosts.get(ip)
        is_rejected = target is not source and ((source.ip, ip) in self.rejected or (ip, port) in self.closed_ports)
        if target is not None and not is_rejected and not (target.is_powered and self.is_reachable(source, target)):
            self.scheduler.after(RETRANSMIT_MS, lambda: self._finish_connecting(end, ip, port))
        elif target is None or is_rejected or (listener := target.listeners.get(port)) is None:
            end.fail(errno.ECONNREFUSED)
        else:
            assert listener.backlog is not None
            other = end.peer = Endpoint(target)
            other.address, other.peer, end.is_connecting = (ip, port), end, False
            if target is not source:
                source.endpoints[end] = target.endpoints[other] = None
                end.is_proxied = other.is_proxied = not self.proxied.isdisjoint((source.ip, ip))
            listener.backlog.append(other)
            listener.notify()
            end.notify()

    def send(self, end: Endpoint, data: bytes) -> None:
        assert end.peer is not None
        if end.peer.host is end.host:
            if self.tap is not None:
                self.scheduler.guarded(self.tap.sent, end, data)
            self.push(end, data)
            return
        self.scheduler.guarded(self.on_send, end, data)
        for packet, late_ms in self.tamper(end, data) if self.tamper is not None else ((data, 0),):
            if self.tap is not None:
                self.scheduler.guarded(self.tap.sent, end, packet)
            chance = self.rng.random()
            size = int(len(packet) * chance / SPLIT_SHARE) if chance < SPLIT_SHARE else 0
            if size:
                self.push(end, packet[:size], late_ms)
            self.push(end, packet[size:], late_ms)

    def push(self, end: Endpoint, packet: bytes | Control, late_ms: int = 0) -> None:
        assert end.peer is not None
        if end.peer.host is end.host:
            self._arrive(end, packet)
            return
        now_ms = self.scheduler.now_ms
        ready_ms = max(now_ms, end.stalled_until_ms) + self._delay() + end.late_ms + late_ms
        if not end.queue:
            self.scheduler.after(ready_ms - now_ms, lambda: self._pump(end))
        end.queue.append((ready_ms, packet))
        end.queued_bytes += len(packet) if isinstance(packet, bytes) else 0

    def _delay(self) -> int:
        shortest_ms, longest_ms = self.delay_ms
        delay_ms = shortest_ms + int(self.rng.random() * (longest_ms - shortest_ms + 1))  # Faster than randint().
        while self.lost_percent and self.rng.randrange(100) < self.lost_percent:
            delay_ms += LOSS_DELAY_MS
        return delay_ms

    def _pump(self, end: Endpoint) -> None:
        """Deliver the packets whose time has come, in order. During a partition, try again later."""
        assert end.peer is not None
        source, target, now_ms = end.host, end.peer.host, self.scheduler.now_ms
        while end.queue and end.queue[0][0] <= now_ms:
            if self.rejected.get((source.ip, target.ip)):
                end.fail(errno.ECONNRESET)
            elif not self.passes(source, target) or not target.is_powered:
                end.stuck_since_ms = end.stuck_since_ms or now_ms
                self.scheduler.after(RETRANSMIT_MS, lambda: self._pump(end))
                return
            else:
                packet, end.stuck_since_ms = end.queue.pop(0)[1], None
                end.queued_bytes -= len(packet) if isinstance(packet, bytes) else 0
                self._arrive(end, packet)
        if end.queue:
            self.scheduler.after(end.queue[0][0] - now_ms, lambda: self._pump(end))

    def _arrive(self, end: Endpoint, packet: bytes | Control) -> None:
        peer = end.peer
        assert peer is not None
        if packet is Control.RESET and end.is_proxied and not peer.is_broken:
            packet = Control.FIN
        if packet is Control.RESET:
            peer.fail(errno.ECONNRESET)
        elif peer.is_gone or peer.is_broken:
            if self.passes(peer.host, end.host):  # The answer of the receiver's kernel arrives.
                end.fail(errno.ECONNRESET)
        else:
            if packet is Control.FIN:
                peer.has_input_ended = peer.has_fin = True
            else:
                peer.received += packet
                if self.tap is not None:
                    self.scheduler.guarded(self.tap.arrived, end, len(packet))
            peer.notify()
