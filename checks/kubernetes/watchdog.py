"""The deadline of a step, and the report of a step that fails. Units: seconds, monotonic."""

from __future__ import annotations

import contextlib
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from checks.kubernetes.deployment import Deployment

_LOOK: Final = 0.5
_OBJECTS: Final = "kubectl --request-timeout=10s get statefulsets,pods,pvc,endpointslices -o wide"
_EVENTS: Final = "kubectl --request-timeout=10s get events --sort-by=.metadata.resourceVersion | tail -n 20"
_LOG_LINES: Final = 12


class StepError(Exception):
    """The end of a step that is late, or whose stand-in has failed. `eventually` would ignore an AssertionError."""


@contextlib.contextmanager
def deadline(name: str, seconds: float, faults: Sequence[str]) -> Iterator[None]:
    """Interrupt the main thread after this time, or as soon as another thread has added a fault."""
    end = time.monotonic() + seconds

    def look(_number: int, _frame: object) -> None:
        if faults or time.monotonic() >= end:
            signal.setitimer(signal.ITIMER_REAL, 0)
            raise StepError(f"{name}: {faults[0] if faults else f'did not finish within {seconds} s'}")

    former = signal.signal(signal.SIGALRM, look)
    signal.setitimer(signal.ITIMER_REAL, _LOOK, _LOOK)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, former)


def report(deployment: Deployment) -> str:
    """Return the state of the pods and nodes, as Kubernetes, the stand-in and each node see it."""
    parts = [_part(command, partial(deployment.terminal.type, command)) for command in (_OBJECTS, _EVENTS)]
    parts.append(f"--- the stand-in\nblocked: {sorted(deployment.site.blocked)}\nnames: {deployment.site.names}")
    for name, pod in sorted(deployment.kubelet.pods.items()):
        state = f"ready: {pod.is_ready}, stopping: {pod.is_stopping}, power: {pod.has_power}"
        parts.append(f"--- {name} in {pod.zone}, {state}")
        if (node := pod.container) is None:
            continue
        for what in ("INFO", "NODES") if pod in deployment.running() else ():
            parts.append(_part(f"CLUSTER {what}", partial(deployment.view.call, node, "CLUSTER", what)))
        parts.append(_part(str(node.log), node.log.read_text, _LOG_LINES))
    return "\n".join(parts)


def _part(title: str, read: Callable[[], str | bytes], last_lines: int = 0) -> str:
    """Return a part of the report. A source that fails must not hide the others."""
    try:
        found = read()
    except Exception as error:
        found = f"no answer: {error!r}"
    lines = (found.decode() if isinstance(found, bytes) else found).splitlines()
    return "\n".join([f"$ {title}", *[line for line in lines if "_stats_" not in line][-last_lines:]])
