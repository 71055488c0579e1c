"""Recognises the causes of failure that most applications share, each of which has a standard remedy."""

from __future__ import annotations

import traceback
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from cluster.simulation.application.call_sites import CallSite
from cluster.simulation.application.clients import LIBRARIES
from cluster.simulation.application.instance import AppInstance
from cluster.simulation.application.scheduling import ApplicationThread
from cluster.simulation.recording.anomalies import LOST_IN_RESTART, Anomaly
from cluster.simulation.recording.recorder import Recording
from cluster.simulation.system.network import Endpoint
from cluster.simulation.system.scheduler import EPOCH_MS

_USUAL_TIMEOUT_MS: Final = 6000
"""An event loop hides whether a wait has a timeout. A wait that lasts longer than this is taken to have none."""
_SUBSCRIPTIONS: Final = ("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE")
_OUTAGE_ERRORS: Final = frozenset(
    {"ConnectionError", "TimeoutError", "ReadOnlyError", "ClusterDownError", "TryAgainError"}
)
"""The classes with which a client library reports that it cannot use the servers at present."""


class Cause(NamedTuple):
    title: str
    detail: str
    remedy: str
    sites: tuple[CallSite, ...] = ()


def hung_client(recording: Recording, instances: Collection[AppInstance]) -> Cause | None:
    """Return the cause if an instance is now waiting for a machine that will never answer."""
    remedy = "give the client socket_timeout and socket_connect_timeout, and retry after a timeout"
    for instance in instances:
        for detail, sites in _endless_waits(recording, instance) if instance.is_running else ():
            return Cause("A client has no timeout", f"{instance} {detail}", remedy, sites)
    return None


def _endless_waits(recording: Recording, instance: AppInstance) -> Iterator[tuple[str, tuple[CallSite, ...]]]:
    requests = [each for each in recording.requests if each.lane == instance.name]
    latest = {each.connection.client_end: each for each in requests}
    for end in instance.process.descriptors.values():
        if not isinstance(end, Endpoint) or end.is_broken or end.has_input_ended:
            continue
        has_no_timeout = any(isinstance(each, ApplicationThread) and each.waits_forever for each in end.watchers)
        if end.is_connecting and has_no_timeout:
            yield "is still connecting to a machine that does not answer", ()
        if end.peer is None or not end.peer.is_broken or (request := latest.get(end)) is None:
            continue
        # A dead subscription explains nothing if the instance works on, as RQ does without its control channel.
        is_idle = requests[-1].at_ms <= request.node.ended_ms - EPOCH_MS
        is_waiting = request.answered_ms is None or (request.text.startswith(_SUBSCRIPTIONS) and is_idle)
        is_overdue = instance.process.loops and recording.now_ms - request.at_ms > _USUAL_TIMEOUT_MS
        if is_waiting and (has_no_timeout or is_overdue):
            command = request.text.partition(" ")[0].rstrip(";")
            yield f"still waits after {command}, on a connection that {request.node} lost unnoticed", request.call_sites


def stopped_worker(name: str, allow: str = "") -> Cause:
    """Return the cause for a worker that a fault has ended. ``allow`` covers its exception, if it has raised one."""
    action = f"pass allow={allow} to world.start" if allow else "call it in a `while True:` loop"
    detail = f"{name} {'raised an exception' if allow else 'returned'} after the fault, and nothing restarted it"
    return Cause("A worker expects a supervisor", detail, f"{action}, and let a supervisor restart it in production")


def of_exception(failure: BaseException, place: str, *, is_worker: bool) -> Cause | None:
    """Return the cause if an outage has ended an instance, thread or task. ``is_worker`` means its main function."""
    if is_worker and isinstance(failure, SystemExit):
        return stopped_worker(place, "SystemExit")
    if not (allow := _outage_class(failure)):
        return None
    if is_worker:
        return stopped_worker(place, allow)
    remedy = f"retry in the application, or pass allow={allow} to world.run or world.start if it may end"
    return Cause("A connection error is not handled", f"it has ended {place}", remedy)


def _outage_class(failure: BaseException) -> str:
    """Return the class to allow if an exception reports an outage, also through a framework's wrapper."""
    for kind in type(failure).__mro__:
        if kind.__name__ in _OUTAGE_ERRORS and (library := kind.__module__.partition(".")[0]) in LIBRARIES:
            return f"{library}.{library.title()}Error"
    modules = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_tb(failure.__traceback__))
    if isinstance(failure, ConnectionError) and any(name.partition(".")[0] in LIBRARIES for name in modules):
        return "OSError"  # Old versions of redis-py do not wrap every error of a socket.
    wrapped = failure.__cause__
    is_wrapper = wrapped is not None and wrapped.__cause__ is None and _outage_class(wrapped)
    return type(failure).__name__ if is_wrapper else ""


def unsynced_write(recording: Recording, anomaly: Anomaly) -> Cause | None:
    """Return the cause if a power cut has lost this write before its fsync."""
    node = anomaly.request.node
    policy = recording.world.settings.get("appendfsync")
    if anomaly.kind != "lost" or LOST_IN_RESTART not in anomaly.sentence or not node.power_cuts:
        return None
    if policy == "always" or recording.world.settings.get("appendonly") == "no":
        return None
    detail = f"with appendfsync {policy}, {node} acknowledges a write before it is on disk"
    remedy = 'use directives={"appendfsync": "always"}, also in production, or omit "cut_power" from faults'
    return Cause("A power failure lost writes", detail, remedy)
