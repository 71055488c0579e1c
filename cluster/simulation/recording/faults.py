"""The faults that last, each with its time span: partitions, firewalls, delays and bad disks."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator

import attrs

from cluster.simulation.world import USUAL_DELAY_MS, World


@attrs.define
class Span:
    """One fault from its beginning to its end."""

    text: str
    lanes: tuple[str, ...]
    """The machines that it cuts off from the others."""
    from_ms: int
    to_ms: int | None = None


class Faults:
    """The spans of one world. They come from its state, so it does not matter which step or test has caused them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.spans: list[Span] = []
        self._open: dict[str, Span] = {}
        self._barriers: tuple[set[tuple[str, str]], set[tuple[str, str]]] = set(), set()
        self._of_barriers: dict[str, tuple[str, ...]] = {}

    def sample(self, now_ms: int) -> None:
        """Begin and end the spans of the faults that have changed."""
        network = self._world.network
        if self._barriers != (network.cut, set(network.rejected)):
            self._barriers = set(network.cut), set(network.rejected)
            self._of_barriers = dict([*self._sides("cut", network.cut), *self._sides("firewall", network.rejected)])
        present = self._of_barriers | dict.fromkeys(self._others(), ())
        for text in [text for text in self._open if text not in present]:
            span = self._open.pop(text)
            span.to_ms = max(now_ms, span.from_ms)
        for text, lanes in present.items():
            if text not in self._open:
                self._open[text] = Span(text, lanes, now_ms)
                self.spans.append(self._open[text])

    def _sides(self, name: str, pairs: Collection[tuple[str, str]]) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield a text for each group of machines that cannot send to the same others, and the smaller side."""
        names = {ip: host.name for ip, host in self._world.network.hosts.items()}
        unreachable: dict[str, list[str]] = defaultdict(list)
        for source, target in sorted((names.get(one, one), names.get(other, other)) for one, other in pairs):
            unreachable[source].append(target)
        groups: dict[tuple[str, ...], tuple[str, ...]] = defaultdict(tuple)
        for source, targets in unreachable.items():
            groups[tuple(targets)] += (source,)
        for others, side in groups.items():
            if groups.get(side) != others:
                yield f"{name} from {' '.join(side)} to {' '.join(others)}", min(side, others, key=len)
            elif (len(side), side) < (len(others), others):
                yield f"{name} between {' '.join(side)} and {' '.join(others)}", side

    def _others(self) -> Iterator[str]:
        world, network = self._world, self._world.network
        if network.delay_ms[1] > USUAL_DELAY_MS[1]:
            yield f"delays of up to {network.delay_ms[1]} ms"
        if network.lost_percent:
            yield f"{network.lost_percent} % of the packets are retransmitted"
        if world.bus.duplicated_percent:
            yield f"{world.bus.duplicated_percent} % of the bus messages arrive twice"
        if world.bus.uneven_ms:
            yield f"bus links are delayed by up to {world.bus.uneven_ms} ms"
        for kind, late_ms in world.bus.late_ms.items():
            yield f"{kind.name} is delayed by {late_ms} ms"
        for ip, port in sorted(network.closed_ports):
            yield f"port {port} of {network.hosts.get(ip, ip)} is closed"
        for node in world.machines:
            if node.disk.is_failing or node.disk.free_bytes is not None or node.disk.sync_ms:
                state = "fails" if node.disk.is_failing else "is slow" if node.disk.free_bytes is None else "is full"
                yield f"the disk of {node} {state}"
