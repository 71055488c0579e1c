"""The running example, as its clients and its operator see it. Units: seconds."""

from __future__ import annotations

import contextlib
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final

from checks.kubernetes.control_plane import Object
from checks.kubernetes.kubelet import Kubelet
from checks.kubernetes.pod import Pod
from checks.kubernetes.terminal import Terminal
from tests.support.clusters import key_slot
from tests.support.containers import PORT, Containers
from tests.support.waiting import eventually
from tests.support.wire import RawConnection
from tests.support.writers import Account, ContinuousWriter, RedirectingClient

_STATEFUL_SET: Final = "/apis/apps/v1/namespaces/default/statefulsets/hashslot"
_TAGS: Final = 256
"""The keys have so few slots that reading all of them back is quick."""
_WRITES_MAX: Final = 40_000
"""A step writes each key once, so that no later write hides a lost one."""
_WRITE_PAUSE: Final = 0.02
_CLIENT_TIMEOUT: Final = 2
_LOSS_WINDOW: Final = 1
"""Replication is asynchronous, so a master's crash can lose the writes of its last moment."""
SETTLING_MAX: Final = 120


class PodClient(RedirectingClient):
    """A cluster client that begins at the pods behind the clients' service. A node's number ends its address."""

    def __init__(self, kubelet: Kubelet, view: Containers) -> None:
        super().__init__([], timeout=_CLIENT_TIMEOUT)
        self._kubelet, self._view = kubelet, view
        self._turn = 0
        self.try_another_seed()

    def node_at(self, address: str) -> int:
        node = int(address.partition(":")[0].rpartition(".")[2])
        assert address == f"{self._host(node)}:{PORT}", f"{address} is not the address of a pod"
        return node

    def connect(self, node: int) -> RawConnection:
        connection = self._view.client.call(lambda: RawConnection(PORT, self._host(node), timeout=self.timeout))
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(connection.close)
            connection.call("AUTH", self._view.password)
            on_failure.pop_all()
        return connection

    def try_another_seed(self) -> None:
        hosts = sorted(endpoint["addresses"][0] for endpoint in self._kubelet.endpoints("hashslot-clients"))
        self._turn += 1
        if hosts:
            self.seeds = [self.node_at(f"{hosts[self._turn % len(hosts)]}:{PORT}")]
        super().try_another_seed()

    def _host(self, node: int) -> str:
        return f"{self._view.client.ip.rpartition('.')[0]}.{node}"


class Deployment:
    """The pods, the operator's terminal, and the record of all acknowledged writes."""

    def __init__(self, kubelet: Kubelet, terminal: Terminal, view: Containers) -> None:
        self.kubelet, self.terminal, self.view = kubelet, terminal, view
        self.site = kubelet.site
        self._written: dict[str, str] = {}
        self._at_risk: set[str] = set()
        self._account = Account()

    # The pods ---------------------------------------------------------------------------------------------------------

    def running(self) -> list[Pod]:
        """Return the pods that can answer. A pod without power keeps its process until its thread sees the end."""
        pods = [pod for _, pod in sorted(self.kubelet.pods.items())]
        return [pod for pod in pods if pod.has_power and pod.container and pod.container.process]

    def rows(self, pod: Pod) -> list[list[str]]:
        """Return the lines of a pod's CLUSTER NODES as words."""
        assert pod.container
        return [line.split() for line in self.view.call(pod.container, "CLUSTER", "NODES").decode().splitlines()]

    def shards(self) -> dict[Pod, list[Pod]]:
        """Return the replicas of each master with slots, as the first running pod sees them."""
        at = {pod.container.machine.ip: pod for pod in self.running() if pod.container}
        rows = [(at[ip], row) for row in self.rows(self.running()[0]) if (ip := row[1].partition(":")[0]) in at]
        return {master: [pod for pod, other in rows if other[3] == row[0]] for master, row in rows if row[8:]}

    def masters_by_zone(self) -> Counter[str]:
        return Counter(master.zone for master in self.shards())

    def status(self) -> Object:
        """Return the status of the StatefulSet, which `kubectl rollout status` reads."""
        status: Object = self.site.api.get(_STATEFUL_SET)["status"]
        return status

    def wait_until_ready(self) -> None:
        """Wait until the controller has finished, and all pods are ready in shards with one replica each."""

        def is_ready() -> bool:
            found = self.site.api.get(_STATEFUL_SET)
            status, count = found["status"], found["spec"]["replicas"]
            assert status["observedGeneration"] == found["metadata"]["generation"]
            assert {status.get(name) for name in ("replicas", "readyReplicas", "updatedReplicas")} == {count}, status
            assert len(self.running()) == count and all(pod.is_ready for pod in self.running())
            assert [len(replicas) for replicas in self.shards().values()] == [1] * (count // 2), "the shards"
            return True

        eventually(is_ready, SETTLING_MAX, interval=0.5, message="all pods to be ready and in shards with slots")

    def settle(self) -> None:
        """Wait until all pods are ready, know just one another, and have as many keys as their masters."""
        self.wait_until_ready()
        self.view.nodes = [pod.container for pod in self.running() if pod.container]
        self.view.wait_until_whole(self.view.nodes)

    def cut_power(self, *pods: Pod) -> None:
        """Let these pods crash without a sign. The writes of the last moment may be lost."""
        first = self._account.writes
        time.sleep(_LOSS_WINDOW)
        for pod in pods:
            pod.cut_power()
        self._at_risk.update(list(self._account.acknowledged)[first:])

    # The writes -------------------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def writing(self) -> Iterator[ContinuousWriter]:
        """Write new keys until the end of the block."""
        first = len(self._written)
        keys = (f"{{{number % _TAGS}}}{number}" for number in range(first, first + _WRITES_MAX))
        client = PodClient(self.kubelet, self.view)
        with ContinuousWriter((), keys, key_slot, pause=_WRITE_PAUSE, client=client) as writer:
            self._account = writer.account
            yield writer
            writer.wait_for_writes(20)
        assert writer.account.writes <= _WRITES_MAX, "the step has written keys twice"
        self._written |= writer.account.acknowledged

    def wait_for_writes(self) -> None:
        """Wait until each shard has taken further writes."""
        goal = self._account.writes + 20
        eventually(lambda: self._account.writes >= goal, message=lambda: f"writes: {self._account.failures[-3:]}")

    def lost_writes(self) -> tuple[list[str], list[str]]:
        """Read all acknowledged writes. Return the keys that are lost outside the windows, and those inside."""
        by_slot = defaultdict(list)
        for key in self._written:
            by_slot[key_slot(key.encode())].append(key)
        lost = []
        with contextlib.closing(PodClient(self.kubelet, self.view)) as client:
            client.timeout = SETTLING_MAX
            for slot, keys in by_slot.items():
                values = client.call(keys[0], "MGET", *keys, slot=slot)
                lost += [key for key, value in zip(keys, values, strict=True) if value != self._written[key].encode()]
        return [key for key in lost if key not in self._at_risk], [key for key in lost if key in self._at_risk]
