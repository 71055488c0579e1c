"""The stand-in for the kubelets of six machines in three zones, for their disks, and for DNS.

The real scheduler chooses the machine and the volume of each pod. The real controller of endpoint slices decides which
names exist, and which pods get clients.
"""

from __future__ import annotations

import threading
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, Self

from checks.kubernetes.control_plane import Api, Object
from checks.kubernetes.pod import CORE, TURN, ZONE, Pod, Site
from tests.support.machines import Network

ZONES: Final = {f"machine-{zone}{number}": f"zone-{zone}" for zone in "abc" for number in (1, 2)}
_VOLUMES_PER_ZONE: Final = 8


class Kubelet:
    """All machines. Leaving the block kills their containers."""

    def __init__(self, api: Api, network: Network, directory: Path, spare_volumes: int) -> None:
        self.site = Site(api, network, directory, api.mirror(f"{CORE}/pods"), api.mirror(f"{CORE}/secrets"), ZONES)
        self.pods: dict[str, Pod] = {}
        """The latest pod of each name."""
        self._slices = api.mirror("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices")
        self._threads: list[threading.Thread] = []
        self._volumes_per_zone = _VOLUMES_PER_ZONE + spare_volumes

    def __enter__(self) -> Self:
        for path, body in _inventory(self._volumes_per_zone):
            self.site.api.send("POST", path, body)
        self._start_thread(self._follow)
        return self

    def __exit__(self, *_error: object) -> None:
        self.site.is_closing = True
        for thread in self._threads:  # The first thread makes the others.
            thread.join()

    def endpoints(self, service: str) -> list[Object]:
        """Return the endpoints that a service publishes."""
        return [endpoint for name, endpoint in self._endpoints() if name == service]

    def _endpoints(self) -> Iterator[tuple[str, Object]]:
        for part in list(self._slices.values()):
            for endpoint in part.get("endpoints") or ():
                if endpoint["conditions"]["ready"]:
                    yield part["metadata"]["labels"]["kubernetes.io/service-name"], endpoint

    def _follow(self) -> None:
        """Start each pod that the scheduler has bound, and publish the names."""
        while not self.site.is_closing:
            for name, found in list(self.site.pods.items()):
                known = self.pods.get(name)
                if found["spec"].get("nodeName") and (known is None or known.uid != found["metadata"]["uid"]):
                    self.pods[name] = Pod(self.site, found)
                    self._start_thread(self.pods[name].live)
            self.site.names = sorted(
                f"{endpoint['addresses'][0]} {endpoint['hostname']}.{service}"
                for service, endpoint in self._endpoints()
                if "hostname" in endpoint
            )
            time.sleep(TURN)

    def _start_thread(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:
                self.site.faults.append(f"the fake kubelet has failed: {traceback.format_exc()}")

        self._threads.append(thread := threading.Thread(target=guarded, daemon=True))
        thread.start()


def _inventory(volumes_per_zone: int) -> Iterator[tuple[str, Object]]:
    """Yield the machines, and the volumes that are bound to their zones, each with the path of its collection."""
    room = {"cpu": "4", "memory": "16Gi", "pods": "20"}
    status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
    for name, zone in ZONES.items():
        labels = {ZONE: zone, "kubernetes.io/hostname": name}
        yield "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status}
    default = {"name": "zonal", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    kind = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    yield "/apis/storage.k8s.io/v1/storageclasses", {"metadata": default, **kind}
    for zone in sorted(set(ZONES.values())):
        in_zone = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
        for number in range(volumes_per_zone):
            name = f"volume-{zone}-{number}"
            spec = {
                "storageClassName": "zonal",
                "capacity": {"storage": "100Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": f"/{name}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [in_zone]}},
            }
            yield "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec}
