"""The state of a Sentinel set for ``watch``.

The Sentinels name the masters, the replicas and one another. The figures come from the servers themselves. A server's
address is its id, because its run id changes with each start.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping

import attrs

from cluster.admin.address import Address
from cluster.admin.watch.live_answers import Answer, Instance, Monitored
from cluster.admin.watch.live_model import EMPTY, ClusterSnapshot, Group, LiveModel, NodeState, Severity

_CLUSTER_FLAGS = {"s_down": "fail?", "o_down": "fail"}


@attrs.define
class SentinelModel(LiveModel):
    """The latest picture of the masters that the contact and its fellow Sentinels monitor."""

    _monitored: dict[str, Monitored] = attrs.field(factory=dict)  # By name. Kept while no Sentinel answers.
    _sentinels: dict[str, list[Address]] = attrs.field(factory=dict)  # By the name of the master.

    def addresses(self) -> list[Address]:
        sentinels = [address for addresses in self._sentinels.values() for address in addresses]
        return list(dict.fromkeys([*sentinels, *self._addresses.values()])) or [self.contact]

    def _merge(self, answers: Mapping[Address, Answer]) -> ClusterSnapshot:
        self._read_sentinels(answers)
        flags: dict[Address, Counter[str]] = defaultdict(Counter)
        for answer in answers.values():
            for report in answer.monitored:
                for server in (report.master, *report.replicas):
                    flags[server.address].update(_CLUSTER_FLAGS.get(flag, flag) for flag in server.flags)
        offsets = {str(address): answer.number("master_repl_offset") for address, answer in answers.items()}
        nodes: dict[str, NodeState] = {}
        groups = []
        for colour, (name, report) in enumerate(sorted(self._monitored.items())):
            master_id = str(report.master.address)
            for server in (*report.replicas, report.master):
                address = server.address
                node = NodeState(str(address), address, None if server is report.master else master_id, 0, colour)
                node = self._measured(node, answers.get(address), flags[address], offsets)
                nodes[node.node_id] = attrs.evolve(node, is_link_up=server.is_link_up) if node.is_locked else node
            sentinels = {address: address in answers for address in self._sentinels[name]}
            groups.append(Group(name, master_id, report.quorum, sentinels))
        self._addresses = {node_id: node.address for node_id, node in nodes.items()}
        return attrs.evolve(EMPTY, nodes=nodes, is_serving=True, groups=tuple(groups))

    def _read_sentinels(self, answers: Mapping[Address, Answer]) -> None:
        """Keep the newest report on each master, and the addresses of its Sentinels."""
        reports: dict[str, dict[Instance, Monitored]] = defaultdict(dict)
        for address, answer in answers.items():
            for report in answer.monitored:
                reports[report.name][Instance(address, answer.sentinel_id)] = report
        for name in self._monitored.keys() - reports.keys():
            if any(answers[address].sentinel_id for address in self._sentinels[name] if address in answers):
                del self._monitored[name], self._sentinels[name]  # SENTINEL REMOVE
        for name, by_sentinel in reports.items():
            # The leader of a failover has the new epoch, but lists the old master until the failover ends.
            self._monitored[name] = max(
                by_sentinel.values(),
                key=lambda report: (report.config_epoch, "failover_in_progress" not in report.master.flags),
            )
            # The contact may have another name than the others know. The name under which it answers wins.
            listed = [sentinel for report in by_sentinel.values() for sentinel in report.sentinels]
            by_id = {sentinel.run_id: sentinel.address for sentinel in (*listed, *by_sentinel)}
            self._sentinels[name] = sorted(set(by_id.values()))

    def _health(self, before: ClusterSnapshot, after: ClusterSnapshot) -> Iterator[tuple[Severity, str]]:
        yield from super()._health(before, after)
        earlier = before.sentinels()
        for address, is_answering in after.sentinels().items():
            if earlier.get(address) and not is_answering:
                yield Severity.BAD, f"Sentinel {address} does not answer"
            elif is_answering and not earlier.get(address) and address in self._seen:
                yield Severity.GOOD, f"Sentinel {address} answers again"
