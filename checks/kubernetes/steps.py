"""The events in the life of the example. Units: seconds.

A step causes faults, and types only what the page says. In `scale_without_the_list`, the typed mistake is the fault.
"""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from checks.kubernetes.deployment import SETTLING_MAX, Deployment
from checks.kubernetes.pod import CORE, Pod
from checks.kubernetes.terminal import blocks
from tests.support.containers import PORT
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

PLANNED_PAUSE_MAX: Final = 10
"""This is less than `cluster-node-timeout`, so a step fails if the nodes have to find an unresponsive master by
themselves.
"""
FAILOVER_PAUSE_MAX: Final = 40
STEP_SECONDS_MAX: Final = 400
_ABSENCE: Final = 20
"""The time for which a pod stays down after its partner's SIGTERM. It exceeds `shutdown-timeout`."""


def first_start(deployment: Deployment) -> None:
    """Make the secret, and apply the manifest."""
    terminal = deployment.terminal
    terminal.follow("Secrets")
    terminal.follow("First start")
    deployment.view.password = terminal.variable("REDISCLI_AUTH")
    deployment.settle()
    assert set(deployment.masters_by_zone().values()) == {1}, f"the masters are in {deployment.masters_by_zone()}"
    for master, (replica,) in deployment.shards().items():
        assert master.zone != replica.zone, f"{master.name} and its replica are in {master.zone}"


def update(deployment: Deployment) -> None:
    """Replace all pods."""
    with _updating(deployment):
        pass


def update_beside_a_missing_pod(deployment: Deployment) -> None:
    """Update while the first pod is down. The controller then stops the last copy of that pod's shard."""
    missing = deployment.running()[0]
    (shard,) = (
        {master, *replicas} for master, replicas in deployment.shards().items() if missing in (master, *replicas)
    )
    (partner,) = shard - {missing}
    _evict(deployment, missing, blocks_start=True)
    with _updating(deployment):
        eventually(
            lambda: partner.is_stopping or partner not in deployment.running(),
            2 * SETTLING_MAX,
            message=f"the controller to stop {partner.name}",
        )
        time.sleep(_ABSENCE)
        assert partner in deployment.running(), f"{partner.name} has stopped as the last copy of its shard"
        deployment.site.blocked.clear()


def lost_zone(deployment: Deployment) -> None:
    """Cut the power of the zone with the most masters, until the other zones serve all slots."""
    _wait_for_even_zones(deployment)
    ((zone, _),) = deployment.masters_by_zone().most_common(1)
    count = len(deployment.shards())
    deployment.site.blocked.add(zone)
    deployment.cut_power(*(pod for pod in deployment.running() if pod.zone == zone))
    _wait_for_failover(deployment, count)
    deployment.site.blocked.clear()
    deployment.wait_until_ready()
    _wait_for_even_zones(deployment)


def scale_without_the_list(deployment: Deployment) -> None:
    """Make the mistake of raising only `replicas`, and undo it. The new pods must get ready, or they block updates."""
    for replicas in (8, 6):
        deployment.terminal.type(
            f"kubectl scale statefulset/hashslot --replicas={replicas}\nkubectl rollout status statefulset/hashslot"
        )
    deployment.terminal.type("kubectl delete pvc data-hashslot-6 data-hashslot-7")


def grow(deployment: Deployment) -> None:
    """Add a shard."""
    deployment.terminal.edit("More shards")
    deployment.terminal.follow("More shards")
    assert len(deployment.shards()) == 4, "the new shard has no slots"


def shrink(deployment: Deployment) -> None:
    """Remove the shard that `grow` has added. Its volumes stay."""
    before_the_edit, after_the_edit = blocks("Fewer shards")
    deployment.terminal.type(before_the_edit)
    deployment.terminal.edit("More shards", undo=True)
    deployment.terminal.type(after_the_edit)


def lost_volume(deployment: Deployment) -> None:
    """Destroy the volume of a master, so that its pod cannot start."""
    shards = deployment.shards()
    master = max(shards, key=lambda pod: pod.name)
    volume = master.volumes["data"]
    deployment.site.blocked.add(volume.name)
    deployment.cut_power(master)
    eventually(lambda: deployment.status()["readyReplicas"] < 2 * len(shards), interval=0.2)
    shutil.rmtree(volume)
    (block,) = blocks("A lost volume")
    deployment.terminal.type(block.replace("hashslot-1", master.name))
    successor = deployment.kubelet.pods[master.name]
    assert successor is not master and successor.is_ready, "the commands have ended before the new pod is ready"
    _wait_for_failover(deployment, len(shards))


def new_password(deployment: Deployment) -> None:
    """Change the password, and restart a pod with the new secret."""
    view, terminal = deployment.view, deployment.terminal
    old = view.password
    accept_both, forget_the_old = blocks("A new password")
    terminal.type(accept_both)
    view.password = terminal.variable("NEW")
    terminal.type(forget_the_old)
    _evict(deployment, restarted := deployment.running()[-1])
    eventually(lambda: (pod := deployment.kubelet.pods[restarted.name]) is not restarted and pod.is_ready)
    secret = (deployment.kubelet.pods[restarted.name].volumes["secrets"] / "hashslot.conf").read_text()
    assert view.password in secret and old not in secret, "the secret has the old password"
    for pod in deployment.running():
        assert "WRONGPASS" in str(_log_in(deployment, pod, old)), f"{pod.name} takes the old password"


def _log_in(deployment: Deployment, pod: Pod, password: str) -> object:
    """Return a pod's reply to AUTH."""
    assert pod.container
    ip = pod.container.machine.ip
    with deployment.view.client.call(lambda: RawConnection(PORT, ip)) as connection:
        return connection.ask("AUTH", password)


@contextlib.contextmanager
def _updating(deployment: Deployment) -> Iterator[None]:
    """Type the commands of an update beside the caller. They must replace all pods."""
    before = deployment.running()
    with deployment.terminal.typing("".join(blocks("Updates"))):
        yield
    assert not set(before) & set(deployment.running()), "the commands have ended before the update"


def _evict(deployment: Deployment, pod: Pod, *, blocks_start: bool = False) -> None:
    """Remove a pod as a drain does, within the disruption budget."""
    if blocks_start:
        deployment.site.blocked.add(pod.name)
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
    eventually(lambda: deployment.site.api.send("POST", f"{CORE}/pods/{pod.name}/eviction", eviction), interval=0.5)
    eventually(lambda: deployment.kubelet.pods[pod.name] is not pod, message=f"{pod.name} to be replaced")


def _wait_for_even_zones(deployment: Deployment) -> None:
    eventually(
        lambda: max(deployment.masters_by_zone().values()) * 2 < len(deployment.shards()),
        interval=0.5,
        message=lambda: f"no zone to have half of the masters: {deployment.masters_by_zone()}",
    )


def _wait_for_failover(deployment: Deployment, shards: int) -> None:
    eventually(lambda: len(deployment.shards()) == shards, interval=0.5, message="a running master for each shard")
    deployment.wait_for_writes()


class Step(NamedTuple):
    """An event, the longest pause of writes that it may cause, the step that must come before it, and its deadline."""

    play: Callable[[Deployment], None]
    pause_max: float = PLANNED_PAUSE_MAX
    needs: str | None = None
    seconds_max: float = STEP_SECONDS_MAX


STEPS: Final = {
    "update-beside-a-missing-pod": Step(update_beside_a_missing_pod),
    "update": Step(update),
    "lost-zone": Step(lost_zone, FAILOVER_PAUSE_MAX),
    "scale-without-the-list": Step(scale_without_the_list),
    "grow": Step(grow),
    "shrink": Step(shrink, needs="grow"),
    "grow-again": Step(grow, needs="shrink"),
    "lost-volume": Step(lost_volume, FAILOVER_PAUSE_MAX, seconds_max=SETTLING_MAX),
    "new-password": Step(new_password),
}
